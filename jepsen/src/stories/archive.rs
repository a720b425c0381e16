//! The place of the backups: a bucket in the memory of the suite, which has no faults.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value as Json;

use crate::cluster::{Cluster, ClusterError, ClusterOptions, NetworkKind, Program, file};
use crate::datacenters::Datacenters;
use crate::s3_server::{ACCESS_KEY, Server};
use crate::stories::up::Up;
use crate::stories::{COMMAND_TIMEOUT, STEP_TIMEOUT, cluster_options, wrong};

const PLACE: &str = "s3://bucket/story";

pub(super) struct Archive {
    program: Program,
    server: Server,
    key_file: String,
    credentials_file: String,
}

/// A backup that is listed as complete.
pub(super) struct Backup {
    pub(super) name: String,
    pub(super) time: SystemTime,
    /// Number of nodes whose parts count.
    pub(super) parts: usize,
}

/// The options of three nodes that can reach an archive, which serves plain HTTP only on loopback.
pub(super) fn options_with_archive(program: &Program, directory: &Path) -> ClusterOptions {
    let options = cluster_options(program, directory, Datacenters { count: 1, distance_ms: 0 }, 3);
    ClusterOptions { network: NetworkKind::Loopback, ..options }
}

impl Archive {
    pub(super) fn start(program: &Program, directory: &Path) -> Result<Self, ClusterError> {
        let credentials =
            format!("aws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = any\n");
        let key = format!("{:032x}{:032x}", fastrand::u128(..), fastrand::u128(..));
        Ok(Self {
            program: program.clone(),
            server: Server::start(),
            key_file: write_secret(&directory.join("backup.key"), &key)?,
            credentials_file: write_secret(&directory.join("backup.credentials"), &credentials)?,
        })
    }

    /// The section of a node's configuration with which the node reaches the archive.
    pub(super) fn settings(&self) -> String {
        let Self { server: Server { url: endpoint, .. }, key_file, credentials_file, .. } = self;
        format!(
            "[backup]\nendpoint = {endpoint:?}\nkey_file = {key_file:?}\ncredentials_file = {credentials_file:?}\n"
        )
    }

    pub(super) async fn schedule(
        &self,
        cluster: &Cluster,
        every: Duration,
        keep: Duration,
    ) -> Result<(), ClusterError> {
        let [every, keep] = [every, keep].map(|time| format!("{}s", time.as_secs()));
        let arguments = ["backup", "schedule", "--every", &every, "--keep", &keep, "--to", PLACE];
        cluster.operate(&arguments, COMMAND_TIMEOUT).await
    }

    /// Lists the complete backups without asking the cluster that has made them.
    pub(super) async fn complete_backups(&self) -> Result<Vec<Backup>, ClusterError> {
        let arguments = self.with_place(&["backup", "list", "--json"]);
        let listed = self.program.run(&arguments, COMMAND_TIMEOUT).await?;
        let listed: Json = serde_json::from_str(&listed).map_err(wrong)?;
        let parse = |backup: &Json| {
            Some(Backup {
                name: backup["name"].as_str()?.to_owned(),
                time: UNIX_EPOCH + Duration::from_millis(backup["time_ms"].as_u64()?),
                parts: backup["nodes"].as_array()?.len(),
            })
        };
        let all = listed["backups"].as_array().into_iter().flatten();
        all.filter(|backup| backup["complete"] == true)
            .map(|backup| parse(backup).ok_or_else(|| wrong(format!("not a backup: {backup}"))))
            .collect()
    }

    /// The size of all objects together.
    pub(super) fn size_bytes(&self) -> usize {
        self.server.objects().values().map(Vec::len).sum()
    }

    pub(super) async fn restore(&self, backup: &Backup, target: &Up) -> Result<(), ClusterError> {
        let arguments = self.with_place(&["restore", "--backup", &backup.name]);
        self.program.output(&target.client(), &arguments, STEP_TIMEOUT).await.map(drop)
    }

    fn with_place<'a>(&'a self, command: &[&'a str]) -> Vec<&'a str> {
        let secrets = ["--key-file", &self.key_file, "--credentials-file", &self.credentials_file];
        [command, &[PLACE, "--endpoint", &self.server.url], &secrets].concat()
    }
}

/// Writes a file that only its owner can read, and returns its path.
fn write_secret(path: &Path, text: &str) -> Result<String, ClusterError> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    opened.and_then(|mut it| it.write_all(text.as_bytes())).map_err(file("written", path))?;
    Ok(path.to_string_lossy().into_owned())
}
