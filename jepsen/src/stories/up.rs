//! A cluster that `quoit up` runs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use quoit_client::{Client, ClientBuilder};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::{COMMAND_TIMEOUT, eventually, wrong};
use crate::cluster::{ClusterError, Program, file};

/// A running `quoit up`. Its nodes end when this value is dropped.
pub(super) struct Up {
    process: Child,
    directory: PathBuf,
}

impl Up {
    /// Starts a new cluster, and waits until it has no problem.
    pub(super) async fn start(
        program: &Program,
        directory: &Path,
        arguments: &[&str],
    ) -> Result<Self, ClusterError> {
        fs::create_dir_all(directory).map_err(file("made", directory))?;
        let path = directory.with_extension("log");
        let log = File::create(&path).map_err(file("written", &path))?;
        let errors = log.try_clone().map_err(file("written", &path))?;
        let process = Command::new(&program.path)
            .args(["up", "--vnodes", "64", "--dir"])
            .arg(directory)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .kill_on_drop(true)
            .spawn()
            .map_err(file("started", &program.path))?;
        let up = Self { process, directory: directory.to_owned() };
        eventually(async || program.output(&up.client(), &["status"], COMMAND_TIMEOUT).await)
            .await?;
        Ok(up)
    }

    /// The directory with the configuration and the certificate of clients.
    pub(super) fn client(&self) -> PathBuf {
        self.directory.join("client")
    }

    pub(super) async fn connect(&self) -> Result<Client, ClusterError> {
        let builder = ClientBuilder::from_directory(self.client()).map_err(wrong)?;
        builder.connect().await.map_err(wrong)
    }

    /// Stops the nodes, and deletes their files. The ports are free afterwards.
    pub(super) async fn remove(mut self) -> Result<(), ClusterError> {
        if let Some(id) = self.process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            // An error means that the process has ended already.
            let _ = kill_process(id, Signal::TERM);
        }
        self.process.wait().await.map_err(file("stopped", &self.directory))?;
        fs::remove_dir_all(&self.directory).map_err(file("removed", &self.directory))
    }
}
