//! The configuration of a node: a TOML file with few settings. Each setting has its unit in its name, a default where
//! one is possible, and an override in the environment.
//!
//! `QUOIT_<SECTION>_<KEY>` overrides `[section] key`; only lists of entries, such as the members, have none. An unknown key
//! or variable is an error, because a setting that is silently ignored is worse than a node that does not start. All
//! mistakes are reported at once, each with its line.

mod access;
mod backup;
mod directories;
mod document;
mod http;
mod limits;
mod logs;
mod members;
mod memory;
mod render;
mod resources;
mod s3;
mod source;
mod storage;
mod telemetry;
mod tls;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use quoit_backup::BackupSettings;
use quoit_certificates::credentials::CredentialSource;
use quoit_certificates::roles::AccessSettings;
use quoit_ring::{Address, ClusterId, Member, Names, Naming, NodeId, NodeName};
use quoit_server::audit::AuditSettings;
use quoit_server::clock::OFFSET_MS_LIMIT;
use quoit_server::telemetry::TelemetrySettings;

pub use document::{Place, Problem};
pub use http::HttpSettings;
pub use limits::LimitSettings;
pub use logs::{LogFormat, LogSettings};
pub use memory::MemoryBounds;
pub use resources::Resources;
pub use s3::S3Settings;
pub use source::Source;
pub use storage::{RepairSettings, StorageSettings};

use crate::dev::DevSettings;
use document::Document;
use members::{http_listen, read_cluster, read_node};

/// The UDP address on which a node listens for peers and clients, if neither `[node]` nor the list of members has
/// one.
pub const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 7101);
/// The default HTTP port of a node is its UDP port plus this.
pub const HTTP_PORT_OFFSET: u16 = 100;
/// Maximum of `[node] distance_ms`.
pub const DISTANCE_MS_MAX: u32 = 2_000;

/// Stands for the id of a node with a name, until the node has found it.
pub const NO_ID: NodeId = NodeId(0);

/// The default name of the audit log, in the data directory.
pub const AUDIT_FILE: &str = "audit.jsonl";
/// The default folder of the snapshots, in the first data directory.
pub(crate) const SNAPSHOTS_FOLDER: &str = "snapshots";
/// Maximum length of a configuration file, in bytes.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// All settings of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// `[node]`: the node's id, data directory and addresses.
    pub node: NodeSettings,
    /// `[http]`: the HTTP server.
    pub http: HttpSettings,
    /// `[s3]`: the S3 endpoint.
    pub s3: S3Settings,
    /// `[cluster]`: the cluster's id, and where its members are.
    pub cluster: ClusterSettings,
    /// `[tls]`: the source of the node's credentials.
    pub tls: CredentialSource,
    /// `[access]`: the roles of clients.
    pub access: AccessSettings,
    /// `[audit]`: the audit log.
    pub audit: AuditSettings,
    /// `[storage]`: the commit log, the caches and snapshots.
    pub storage: StorageSettings,
    /// `[backup]`: the backup key, and the object store.
    pub backup: BackupSettings,
    /// `[repair]`: hints, anti-entropy and the scrub.
    pub repair: RepairSettings,
    /// `[limits]`: sizes, requests, connections and memory.
    pub limits: LimitSettings,
    /// `[clock]`: the allowed clock offset, and wrong clocks for tests.
    pub clock: ClockSettings,
    /// `[log]`: the program's log.
    pub log: LogSettings,
    /// `[telemetry]`: the collector of traces.
    pub telemetry: TelemetrySettings,
    /// Names of the environment variables that overrode settings of the file.
    pub overrides: Vec<String>,
    /// Set only by `quoit dev`, never by a file or a variable.
    pub dev: Option<DevSettings>,
}

/// The environment variables of this process that may override settings.
pub fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value))
        .filter(|(name, _)| name.starts_with(document::ENVIRONMENT_PREFIX))
        .map(|(name, value)| (name, value.to_string_lossy().into_owned()))
        .collect()
}

/// `[node]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSettings {
    /// `id`: the node's id, which never changes. A node with a name has [`NO_ID`] until [`Config::with_id`].
    pub id: NodeId,
    /// `name`: takes the place of `id`. The cluster then gives the node its id.
    pub name: Option<NodeName>,
    /// `data_directory`: the directory of the node's data; or the first of `data_directories`.
    pub data_directory: PathBuf,
    /// `data_directories`: one directory for each disk, with absolute paths. Empty if only `data_directory` is set.
    pub data_directories: Vec<PathBuf>,
    /// `listen`: the UDP address for peers and clients (QUIC). Default: the node's address in the list of members.
    pub listen: Address,
    /// `advertise`: the address at which others reach the node. Default: `listen`.
    pub advertise: Address,
    /// `shard_port`: the UDP port of the second shard. The others follow it. Default: the port after that of `listen`.
    pub shard_port: Option<u16>,
    /// `distance_ms`: added to the round trip between this node and those in other datacenters, for tests. All nodes
    /// need the same value, because each one delays only the packets that it sends.
    pub distance_ms: u64,
}

impl NodeSettings {
    /// The node's id; `None` while a node with a name has not found it.
    pub fn known_id(&self) -> Option<NodeId> {
        (self.name.is_none() || self.id != NO_ID).then_some(self.id)
    }

    /// All data directories.
    pub fn directories(&self) -> &[PathBuf] {
        match self.data_directories.is_empty() {
            true => std::slice::from_ref(&self.data_directory),
            false => &self.data_directories,
        }
    }

    /// The node's name, or else its id.
    pub fn label(&self) -> String {
        self.name.as_ref().map_or_else(|| self.id.to_string(), NodeName::to_string)
    }

    /// What the cluster record is to call this node.
    fn naming(&self) -> Naming {
        Naming { name: self.name.clone(), host: self.advertise.if_named() }
    }
}

/// `[cluster]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSettings {
    /// `id`: the cluster's id. Default: the id in the certificate of the cluster's authority, or that of the secret.
    pub id: ClusterId,
    /// With `contacts`: only this node, with its zone and capacity from `[node]`. Otherwise `[[cluster.members]]`, ascending by
    /// id: the list from which an earlier release has created the cluster.
    pub members: Vec<Member>,
    /// The names and host names of `members`. Until the node has resolved a host name, the member has the address that says
    /// "any".
    pub names: Names,
    /// `contacts`: addresses of some members. Empty if the file lists members instead: see [`Config::known_addresses`].
    pub contacts: Vec<Address>,
}

/// `[clock]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockSettings {
    /// `offset_bound_ms`: maximum difference between the node's clock and the median of its peers' clocks.
    pub offset_bound_ms: u64,
    /// `offset_ms`: added to the system's clock, for tests.
    pub offset_ms: i64,
    /// `offset_file`: a file with a number of milliseconds that is added too, for tests. The number may change while
    /// the node runs.
    pub offset_file: Option<PathBuf>,
}

/// A configuration that cannot be used. Nothing was started or changed.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read. Check its path and its permissions.
    #[error("the configuration {} cannot be read", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Settings are wrong. Correct those that are listed.
    #[error("the configuration {} is wrong:{}", path.display(), listed(problems))]
    Wrong {
        /// The file.
        path: PathBuf,
        /// All mistakes, in the order of their lines.
        problems: Vec<Problem>,
    },
    /// There is no file, and variables are wrong or missing. Correct those that are listed, or name a file.
    #[error(
        "without --config, variables must have all settings, and these are wrong:{}",
        listed(problems)
    )]
    WrongVariables {
        /// All mistakes.
        problems: Vec<Problem>,
    },
}

fn listed(problems: &[Problem]) -> String {
    problems.iter().fold(String::new(), |mut text, problem| {
        let _ = write!(text, "\n  {problem}");
        text
    })
}

impl Config {
    /// Reads a configuration file, and applies the overrides in `environment`. Other variables in `environment` are
    /// ignored.
    ///
    /// Paths in the file are relative to the file's directory.
    ///
    /// # Errors
    /// See [`ConfigError`]; all mistakes are listed.
    pub fn load(path: &Path, environment: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        Source::file(path).load(environment)
    }

    /// As [`Config::load`], for a text. Relative paths in the text are relative to `directory`.
    ///
    /// # Errors
    /// All mistakes, in the order of their lines.
    pub fn parse(
        text: &str,
        directory: &Path,
        environment: &BTreeMap<String, String>,
    ) -> Result<Self, Vec<Problem>> {
        Self::parse_within(text, directory, environment, Resources::default())
    }

    fn parse_within(
        text: &str,
        directory: &Path,
        environment: &BTreeMap<String, String>,
        resources: Resources,
    ) -> Result<Self, Vec<Problem>> {
        let mut document = Document::parse(text, environment).map_err(|problem| vec![problem])?;
        let mut node = document.section("node", |section| read_node(section, directory));
        let tls = document.section("tls", |section| tls::read(section, directory));
        let cluster = document
            .section("cluster", |section| read_cluster(section, node.as_mut(), tls.as_ref()));
        let node = node.map(|draft| draft.settings);
        let default = http_listen(node.as_ref());
        let limits = document.section("limits", |section| limits::read(section, resources));
        let http = document.section("http", |section| {
            http::read(section, directory, default, limits.memory.limit)
        });
        let s3 = document.section("s3", |section| s3::read(section, &http));
        let access = document.section("access", |section| access::read(section, directory));
        let data = node.as_ref().map(|node| node.data_directory.as_path());
        let data = data.unwrap_or(Path::new(""));
        let audit = document.section("audit", |section| logs::read_audit(section, directory, data));
        let storage = document.section("storage", |section| {
            storage::read(section, directory, &limits.memory, resources)
        });
        let backup = document.section("backup", |section| backup::read(section, directory));
        let repair = document.section("repair", storage::read_repair);
        let clock = document.section("clock", |section| ClockSettings {
            offset_bound_ms: section.number("offset_bound_ms", 1..=86_400_000, 300_000),
            offset_ms: section.number("offset_ms", -OFFSET_MS_LIMIT..=OFFSET_MS_LIMIT, 0),
            offset_file: section.path("offset_file", directory),
        });
        let log = document.section("log", logs::read_log);
        let telemetry = document.section("telemetry", telemetry::read);
        document.finish();
        match (node, cluster, tls) {
            (Some(node), Some(cluster), Some(tls)) if document.problems.is_empty() => {
                let overrides = document.overrides;
                Ok(Self {
                    node,
                    http,
                    s3,
                    cluster,
                    tls,
                    access,
                    audit,
                    storage,
                    backup,
                    repair,
                    limits,
                    clock,
                    log,
                    telemetry,
                    overrides,
                    dev: None,
                })
            }
            _ => Err(document.problems),
        }
    }

    /// The directory of this node's snapshots.
    pub fn snapshot_directory(&self) -> PathBuf {
        self.snapshot_directory_in(&self.node.data_directory)
    }

    /// The same, given the first data directory that works.
    pub(crate) fn snapshot_directory_in(&self, home: &Path) -> PathBuf {
        let own = || home.join(SNAPSHOTS_FOLDER);
        let configured = self.storage.snapshot_directory.as_ref();
        configured.map_or_else(own, |directory| directory.join(self.node.id.to_string()))
    }

    /// The settings of the audit log, given the first data directory that works. By default, the log is there.
    pub fn audit_in(&self, home: &Path) -> AuditSettings {
        match self.audit.file == self.node.data_directory.join(AUDIT_FILE) {
            true => AuditSettings { file: home.join(AUDIT_FILE), ..self.audit.clone() },
            false => self.audit.clone(),
        }
    }

    /// The configuration of a node with a name that has found its id.
    pub fn with_id(mut self, id: NodeId) -> Self {
        self.cluster.names.set(self.node.id, Naming::default());
        self.cluster.names.set(id, self.node.naming());
        self.cluster.members.iter_mut().for_each(|own| own.id = id);
        self.node.id = id;
        self
    }

    /// The settings of the gateway behind all endpoints.
    pub(crate) fn gateway(&self) -> quoit_gateway::GatewaySettings {
        let test_access = self.dev.as_ref().map(|dev| dev.access.clone());
        self.http.gateway(self.s3.listen, self.limits.memory.limit, test_access)
    }

    /// Whether the node has the setting without which it makes no backup.
    pub(crate) fn makes_backups(&self) -> bool {
        self.backup.key_file.is_some() || !self.backup.encrypt
    }

    /// Whether the cluster is only for trying: all its addresses are on loopback, so only this host reaches it.
    pub fn is_local(&self) -> bool {
        let http = self
            .http
            .data
            .then(|| self.http.written_listen())
            .into_iter()
            .chain(self.s3.listen.map(Address::from));
        let own = [self.node.listen.clone(), self.node.advertise.clone()].into_iter().chain(http);
        // Through a proxy, other hosts reach an endpoint on loopback too.
        self.http.trusted_proxies.0.is_empty()
            && self.known_addresses().chain(own).all(|at| at.is_loopback())
    }

    /// The addresses of members that the configuration names.
    pub fn known_addresses(&self) -> impl Iterator<Item = Address> {
        let members =
            self.cluster.members.iter().map(|member| self.cluster.names.address_of(member));
        members.chain(self.cluster.contacts.iter().cloned())
    }

    /// The configuration as a TOML file that contains every default. Parsing this file gives an equal configuration.
    pub fn to_toml(&self) -> String {
        render::render(self)
    }
}

fn read(path: &Path) -> io::Result<String> {
    let length = std::fs::metadata(path)?.len();
    if length > FILE_BYTES_MAX {
        let message = format!("it has {length} bytes, more than {FILE_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    std::fs::read_to_string(path)
}
