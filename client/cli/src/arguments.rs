//! Arguments that several commands share: connection, keys and consistency levels.

mod origins;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quoit_admin::{Notation, advise_for};
use quoit_client::{
    Address, Client, ClientBuilder, ClusterId, ConnectError, Identity, Key, Level, Profile, Table,
    Throttling,
};

pub use self::origins::{Origin, Origins};
use crate::command;
use crate::failure::{CommandError, one_line};

/// Default directory with `client.toml`.
const CLIENT_DIRECTORY: &str = "quoit-data/client";
/// Environment variable that names the directory with `client.toml`.
const CLIENT_VARIABLE: &str = "QUOIT_CLIENT";
/// Environment variable that names the file with the cluster's secret.
const SECRET_VARIABLE: &str = "QUOIT_SECRET_FILE";
/// Environment variable that names the addresses of nodes.
const CONTACT_VARIABLE: &str = "QUOIT_CONTACT";
/// Environment variable that names the datacenter of the client.
const DATACENTER_VARIABLE: &str = "QUOIT_DATACENTER";

/// Options of all commands: how to reach the cluster, and the output format.
#[derive(Debug, Clone, Args)]
pub struct ConnectionOptions {
    // This comes first, because the other fields take their values out of the matches.
    /// How the user has named the options that choose the cluster.
    #[command(flatten)]
    pub origins: Origins,
    /// The directory with client.toml, or the directory of `quoit up`.
    #[arg(
        long = "client",
        value_name = "DIR",
        env = CLIENT_VARIABLE,
        default_value = CLIENT_DIRECTORY,
        global = true
    )]
    pub client_directory: PathBuf,
    /// The secret of the cluster's nodes, in place of --client. The command then acts as an administrator.
    #[arg(long, value_name = "FILE", env = SECRET_VARIABLE, global = true)]
    pub secret_file: Option<PathBuf>,
    /// The address of a node, or a name for several (may be repeated) [default: the contact points of client.toml].
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = CONTACT_VARIABLE,
        value_delimiter = ',',
        value_parser = parse_address,
        global = true
    )]
    pub contact: Vec<Address>,
    /// With --secret-file: the id of a cluster whose first secret was replaced.
    #[arg(
        long,
        value_name = "ID",
        env = "QUOIT_CLUSTER_ID",
        global = true,
        hide_short_help = true
    )]
    pub cluster_id: Option<String>,
    /// The cluster and the credentials that follow from `secret_file`. The program fills them in.
    #[arg(skip)]
    pub issued: Option<(ClusterId, Identity)>,
    /// Print results as JSON.
    #[arg(long, global = true)]
    pub json: bool,
    /// Timeout of connecting, and then of each request, in milliseconds [default: 5000; 30000 for import and
    /// restore].
    #[arg(
        long,
        value_name = "MS",
        global = true,
        value_parser = clap::value_parser!(u64).range(1..=86_400_000)
    )]
    pub timeout_ms: Option<u64>,
    /// The datacenter of this client: local-one and local-quorum ask only nodes there [default: that of client.toml].
    #[arg(long, value_name = "NAME", env = DATACENTER_VARIABLE, global = true)]
    pub datacenter: Option<String>,
}

impl ConnectionOptions {
    /// Connects to the cluster.
    ///
    /// # Errors
    /// [`CommandError`], if the cluster cannot be reached or refuses this client.
    pub async fn connect(&self) -> Result<Client, CommandError> {
        self.connect_with(Throttling::Wait).await
    }

    /// Like [`ConnectionOptions::connect`], and says what requests do while their table exceeds its rate.
    ///
    /// # Errors
    /// As there.
    pub async fn connect_with(&self, throttling: Throttling) -> Result<Client, CommandError> {
        let mut builder = self.builder()?.profile(Profile::new().throttling(throttling));
        if throttling != Throttling::Wait {
            // Only a fifth of a client's requests may wait for one table. Bulk commands have their own, smaller limits.
            builder = builder.in_flight_max(1 << 16);
        }
        let datacenter = builder.datacenter_name().map(str::to_owned);
        let client = builder.connect().await.map_err(|error| self.explained(error))?;
        let record = client.record();
        let present = record.datacenters();
        if let Some(unknown) = datacenter.as_deref().filter(|name| !present.contains(name)) {
            crate::output::note(&format!(
                "the cluster has no datacenter {unknown:?}, only {present:?}: correct --datacenter or {DATACENTER_VARIABLE}, or else client.toml"
            ));
        }
        Ok(client)
    }

    /// The error of a failed connection, with the advice that fits these options.
    pub(crate) fn explained(&self, error: ConnectError) -> CommandError {
        match error {
            // The usual advice is about `quoit up` and client.toml.
            ConnectError::Unreachable(_) if self.uses_secret() => {
                CommandError::NotDone(one_line(&error))
            }
            error => error.into(),
        }
    }

    /// The settings of a client by these options.
    pub(crate) fn builder(&self) -> Result<ClientBuilder, CommandError> {
        let mut builder = match self.issued.clone() {
            Some(_) if self.contact.is_empty() => {
                let text = "--secret-file needs the address of a node: add --contact HOST:PORT, or set QUOIT_CONTACT";
                return Err(CommandError::BadInput(text.to_owned()));
            }
            Some((cluster, identity)) => ClientBuilder::new().cluster(cluster).identity(identity),
            None => {
                let directory = self.directory();
                directory.parent().into_iter().for_each(advise_for);
                ClientBuilder::from_directory(directory)?
            }
        };
        if !self.contact.is_empty() {
            builder = builder.contacts(self.contact.iter().cloned());
        }
        if let Some(timeout) = self.timeout() {
            builder = builder.request_timeout(timeout).connect_timeout(timeout);
        }
        if let Some(datacenter) = self.datacenter.as_deref().filter(|name| !name.is_empty()) {
            builder = builder.datacenter(datacenter);
        }
        command::suggest_client(self.program());
        Ok(builder.name(format!("quoit {}", env!("CARGO_PKG_VERSION"))))
    }

    /// Whether the credentials follow from the secret. If a client's directory is named in the same way, it comes first: its role
    /// may be a lesser one, and the secret may be there for `quoit ca`.
    pub fn uses_secret(&self) -> bool {
        self.origins.secret > self.origins.client
    }

    /// Forgets the addresses in a variable if `--client` names a directory, which has its own. The variable may lead to a copy of
    /// the cluster, which accepts the same certificates.
    pub fn drop_overruled_contacts(&mut self) {
        if self.origins.client == Origin::CommandLine && self.origins.contact == Origin::Variable {
            self.contact.clear();
        }
    }

    /// The cluster of the client's directory; `None` if the directory cannot be used, which [`Self::connect`] then reports.
    pub fn cluster_of_directory(&self) -> Option<ClusterId> {
        let builder = ClientBuilder::from_directory(self.directory()).ok()?;
        Some(builder.for_founding().ok()?.0.cluster())
    }

    /// The options by which another process of this program connects as this one does.
    pub fn to_arguments(&self) -> Vec<OsString> {
        let mut arguments = Vec::new();
        if !self.uses_secret() {
            arguments.extend(["--client".into(), self.client_directory.clone().into()]);
        }
        arguments.extend(self.contact_arguments());
        arguments.extend(self.datacenter.iter().map(|name| format!("--datacenter={name}").into()));
        arguments.extend(self.timeout_ms.map(|ms| format!("--timeout-ms={ms}").into()));
        arguments
    }

    /// The options by which another process reaches the same cluster, beside `--client`.
    fn contact_arguments(&self) -> Vec<OsString> {
        let secret_file = self.secret_file.iter().filter(|_| self.uses_secret());
        let cluster_id = self.cluster_id.iter().filter(|_| self.uses_secret());
        let options = secret_file
            .map(|file| ("--secret-file", file.into()))
            .chain(cluster_id.map(|id| ("--cluster-id", id.into())))
            .chain(self.contact.iter().map(|address| ("--contact", address.to_string().into())));
        options.flat_map(|(name, value): (&str, OsString)| [name.into(), value]).collect()
    }

    /// Returns the directory that holds client.toml. If a user names the directory of `quoit up`, this is its
    /// subdirectory `client`. A user may also name client.toml itself.
    pub fn directory(&self) -> PathBuf {
        let has_file = |directory: &Path| directory.join("client.toml").exists();
        let named = self.client_directory.as_path();
        let within = named.join("client");
        match named.parent() {
            Some(parent) if named.ends_with("client.toml") && named.is_file() => parent.to_owned(),
            _ if !has_file(named) && has_file(&within) => within,
            _ => named.to_owned(),
        }
    }

    /// Returns the beginning of a command that a message suggests: the program, and `--client DIR` if the command would
    /// otherwise reach another cluster.
    pub(crate) fn program(&self) -> String {
        let program = match self.origins.client {
            Origin::CommandLine if names_cluster_in_variables() => {
                command::client_in(&self.client_directory)
            }
            Origin::CommandLine => program_for(&self.client_directory, Path::new(CLIENT_DIRECTORY)),
            Origin::Variable | Origin::Default => command::program().to_owned(),
        };
        let arguments = self.contact_arguments();
        let words = arguments.iter().map(|it| command::word(&it.to_string_lossy()).into_owned());
        std::iter::once(program).chain(words).collect::<Vec<_>>().join(" ")
    }

    /// Returns the timeout that `--timeout-ms` sets, if any.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(Duration::from_millis)
    }
}

/// Whether variables lead a command without options away from the default directory.
pub fn names_cluster_in_variables() -> bool {
    [CLIENT_VARIABLE, SECRET_VARIABLE, CONTACT_VARIABLE]
        .iter()
        .any(|it| std::env::var_os(it).is_some())
}

/// Parses the address of a node.
///
/// # Errors
/// The text is no address that others can reach.
fn parse_address(text: &str) -> Result<Address, String> {
    match text.trim().parse::<Address>() {
        Ok(address) if address.is_unspecified() => {
            Err("nobody can reach the address that says \"any\"".to_owned())
        }
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

/// Returns the program, and `--client DIR` unless a command without this option uses the same directory (`implied`).
fn program_for(client_directory: &Path, implied: &Path) -> String {
    if client_directory == implied {
        return command::program().to_owned();
    }
    command::client_in(client_directory)
}

/// The arguments that name an item.
#[derive(Debug, Args)]
pub struct KeyArguments {
    /// The table.
    pub(crate) table: String,
    /// The key: any bytes. In a table with a schema: a text, a number or base64, by the type of the key.
    #[arg(allow_negative_numbers = true)]
    pub(crate) key: OsString,
    /// The sort key: items with the same key are ordered by it.
    #[arg(long, value_name = "SORTKEY", allow_negative_numbers = true)]
    sort: Option<OsString>,
}

impl KeyArguments {
    /// Returns the key as the table stores it.
    pub(crate) fn to_key(&self, notation: &Notation) -> Result<Key, CommandError> {
        Ok(notation.stored_key(self.written_key())?)
    }

    /// Returns the key as the command line has it.
    pub(crate) fn written_key(&self) -> Key {
        let sort = self.sort.clone().unwrap_or_default();
        Key { partition: to_bytes(self.key.clone()), sort: to_bytes(sort) }
    }

    /// Returns the same arguments for a command that a message suggests. A key that is no text, or that begins with a
    /// hyphen, is replaced by a placeholder.
    pub(crate) fn suggested(&self) -> String {
        let word = |key: &OsString, placeholder: &str| match key.to_str() {
            Some(key) if !key.starts_with('-') => command::word(key).into_owned(),
            _ => placeholder.to_owned(),
        };
        let (table, key) = (command::word(&self.table), word(&self.key, "KEY"));
        match &self.sort {
            Some(sort) => format!("{table} {key} --sort {}", word(sort, "SORTKEY")),
            None => format!("{table} {key}"),
        }
    }
}

/// Returns the bytes of an argument, exactly as the shell passed them.
pub(crate) fn to_bytes(text: OsString) -> Bytes {
    Bytes::from(text.into_encoded_bytes())
}

/// How many replicas must answer a read.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct ReadLevelArguments {
    /// How many replicas must answer: one, two, three, quorum, all, local-one, local-quorum,
    /// each-quorum, or a number [default: the table's].
    #[arg(long = "r", visible_alias = "level", value_name = "LEVEL")]
    read: Option<Level>,
}

impl ReadLevelArguments {
    pub(crate) fn apply(self, table: Table) -> Table {
        match self.read {
            Some(level) => table.with_read_level(level),
            None => table,
        }
    }
}

/// How many replicas must answer a read and acknowledge a write.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct LevelArguments {
    /// How many replicas must acknowledge a write: one, two, three, quorum, all, local-one,
    /// local-quorum, each-quorum, or a number [default: the table's].
    #[arg(long = "w", value_name = "LEVEL")]
    pub(crate) write: Option<Level>,
    /// How many replicas must answer a read.
    #[arg(long = "r", value_name = "LEVEL")]
    pub(crate) read: Option<Level>,
    /// Sets both --w and --r.
    #[arg(long, value_name = "LEVEL", conflicts_with_all = ["write", "read"])]
    level: Option<Level>,
}

impl LevelArguments {
    /// Returns the table with the levels of the command line. Levels that it does not name stay as they are.
    pub fn apply(self, mut table: Table) -> Table {
        if let Some(level) = self.write.or(self.level) {
            table = table.with_write_level(level);
        }
        if let Some(level) = self.read.or(self.level) {
            table = table.with_read_level(level);
        }
        table
    }

    /// Returns the write level and the read level of the command line, for reports.
    pub fn asked(self) -> (Option<Level>, Option<Level>) {
        (self.write.or(self.level), self.read.or(self.level))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_suggested_command_names_the_client_unless_it_is_found_without() {
        let implied = Path::new("quoit-data/client");
        assert_eq!(program_for(implied, implied), "quoit");
        let elsewhere = program_for(Path::new("my cluster/client"), implied);
        assert_eq!(elsewhere, "quoit --client 'my cluster/client'");
    }

    #[test]
    fn a_suggested_command_names_the_same_item() {
        let suggested = |key: &str, sort: Option<&str>| {
            let (table, key, sort) = ("carts".to_owned(), key.into(), sort.map(OsString::from));
            KeyArguments { table, key, sort }.suggested()
        };
        assert_eq!(suggested("mine", None), "carts mine");
        assert_eq!(suggested("my cart", Some("a b")), "carts 'my cart' --sort 'a b'");
        assert_eq!(suggested("-1", Some("-2")), "carts KEY --sort SORTKEY");
    }

    #[test]
    fn the_directory_of_a_cluster_leads_to_its_client() {
        let made_by_up = tempfile::tempdir().expect("a temporary directory");
        let client = made_by_up.path().join("client");
        fs::create_dir(&client).expect("it is ours");
        let file = client.join("client.toml");
        fs::write(&file, "").expect("it is ours");
        for named in [made_by_up.path(), &client, &file] {
            let options = ConnectionOptions {
                origins: Origins::default(),
                client_directory: named.to_owned(),
                secret_file: None,
                contact: Vec::new(),
                cluster_id: None,
                issued: None,
                json: false,
                timeout_ms: None,
                datacenter: None,
            };
            assert_eq!(options.directory(), client);
        }
    }
}
