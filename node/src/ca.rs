//! `quoit ca`: creates a cluster's authority, and issues, renews, shows and revokes certificates.

mod asking;
mod https;
mod revoke;
mod secret;

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::SystemTime;

use clap::{Args, Subcommand};
use quoit_certificates::authority::{
    AUTHORITY_DAYS, Authority, AuthorityError, LEAF_DAYS, Subject, hand_out_secret, put_renewed,
    show,
};
use quoit_certificates::bearer::UNNAMED;
use quoit_cli::{CommandError, ConnectionOptions, Output, note, write_out};
use quoit_protocol::rights::{Grant, ParseRoleError, Role};
use quoit_ring::{Address, ClusterId, NodeId, NodeName, ParseClusterIdError};

pub use https::HttpsArguments;
pub use revoke::RevokeArguments;
pub use secret::{SecretArguments, identify};

/// The commands of `quoit ca`.
#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "each variant is documented by its arguments")]
pub enum CaCommand {
    Init(InitArguments),
    Secret(SecretArguments),
    Issue(IssueArguments),
    Renew(RenewArguments),
    Revoke(RevokeArguments),
    Show(ShowArguments),
    Https(HttpsArguments),
    #[command(hide = true, disable_help_flag = true)]
    Invite(RemovedArguments),
    #[command(hide = true, disable_help_flag = true)]
    Members(RemovedArguments),
}

/// Create an authority, with a new cluster id.
#[derive(Debug, Args)]
pub struct InitArguments {
    /// The directory for authority.pem and authority.key.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Create another authority for this existing cluster, to replace the first one.
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterId>,
    /// How long the authority is valid, in days.
    #[arg(long, default_value_t = AUTHORITY_DAYS)]
    days: u32,
}

/// Create the certificate of a node or a client.
///
/// Writes authority.pem, and node.pem, node.key and cluster.secret or client.pem and client.key.
#[derive(Debug, Args)]
pub struct IssueArguments {
    /// The directory of the authority, or of `quoit up`. Without it, --secret-file is the authority.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The id of an existing member without a name, such as n1.
    #[arg(long, value_name = "ID", required_unless_present_any = ["for_client", "node_name"])]
    node: Option<NodeId>,
    /// The node's name, for a node with `[node] name`.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["node", "for_client", "role", "contact_point"])]
    node_name: Option<NodeName>,
    /// Create the certificate of a client with this name. `quoit access grant` can give the name a role.
    #[arg(
        long,
        value_name = "NAME",
        num_args = 0..=1,
        default_missing_value = UNNAMED,
        conflicts_with = "node"
    )]
    for_client: Option<String>,
    /// The role in the certificate: monitor, read-only, read-write or admin.
    #[arg(long, value_parser = parse_role, conflicts_with = "node")]
    role: Option<Role>,
    /// Limit the role to this table, or to all with a beginning such as 'shop-*' (may be repeated).
    #[arg(long, value_name = "NAME", requires = "role", value_parser = parse_table)]
    table: Vec<String>,
    /// The address of a node, for client.toml (may be repeated) [default: those of --contact].
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "node")]
    contact_point: Vec<Address>,
    /// The directory for the files.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// How long the certificate is valid, in days.
    #[arg(long, default_value_t = LEAF_DAYS)]
    days: u32,
}

/// Extend the validity of certificates.
///
/// Names, roles and private keys stay the same, and the private keys are not needed. For a new key, issue a new
/// certificate.
#[derive(Debug, Args)]
pub struct RenewArguments {
    /// The authority's directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The directory of the authority that issued the certificates, if another one renews them.
    #[arg(long, value_name = "DIR")]
    former: Option<PathBuf>,
    /// The certificates.
    #[arg(value_name = "FILE", required = true)]
    certificates: Vec<PathBuf>,
    /// How long the certificates are valid from now on, in days.
    #[arg(long, default_value_t = LEAF_DAYS)]
    days: u32,
}

/// Show the name, role, validity and issuer of certificates.
#[derive(Debug, Args)]
pub struct ShowArguments {
    /// Certificates, or lists of revoked certificates.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The authorities' certificates [default: authority.pem beside each file].
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
}

/// A command of earlier releases, which only says what to do instead.
#[derive(Debug, Args)]
pub struct RemovedArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    ignored: Vec<OsString>,
}

/// Why a command of `quoit ca` failed.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The authority or a certificate cannot be created or used.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// `quoit ca invite` was called. Nothing was done.
    #[error(
        "`quoit ca invite` was removed: start the new node with [node] name and [cluster] contacts, and the cluster gives \
         it an id; in a cluster without a secret, create its certificate with `quoit ca issue --node-name NAME`"
    )]
    Invite,
    /// `quoit ca members` was called. Nothing was done.
    #[error(
        "`quoit ca members` was removed: create a secret with `quoit ca secret`, start nodes with [node] name and \
         [cluster] contacts, and run `quoit init`; for a member of an existing cluster, use `quoit ca issue --node ID`"
    )]
    Members,
    /// Neither a directory nor a secret is named.
    #[error(
        "name the authority: its directory with --dir, or the cluster's secret with --secret-file"
    )]
    NoAuthority,
    /// `--cluster-id` is wrong.
    #[error("--cluster-id (or QUOIT_CLUSTER_ID) is wrong")]
    ClusterId(#[from] ParseClusterIdError),
    /// Two settings, of which neither overrules the other, name different clusters. Nothing was done.
    #[error("the settings name two clusters: {0}; remove one of them")]
    TwoClusters(String),
    /// The system refuses what a connection needs. No file was written.
    #[error("the system refuses what a connection needs")]
    Runtime(#[source] std::io::Error),
    /// Not all members refuse the certificates yet.
    #[error("{0}")]
    NotInForce(CommandError),
    /// Standard output cannot be written.
    #[error("{0}")]
    Output(CommandError),
}

impl CaError {
    /// Whether the request itself is wrong, so that it would always be refused. Otherwise the system failed.
    pub fn is_bad_input(&self) -> bool {
        match self {
            Self::Authority(error) => error.is_bad_input(),
            Self::Invite
            | Self::Members
            | Self::NoAuthority
            | Self::ClusterId(_)
            | Self::TwoClusters(_) => true,
            Self::NotInForce(_) | Self::Runtime(_) | Self::Output(_) => false,
        }
    }
}

/// Roles refer to a table with a long name by its short one.
fn parse_table(name: &str) -> Result<String, std::convert::Infallible> {
    Ok(quoit_admin::stored_name(name))
}

fn parse_role(text: &str) -> Result<Role, Box<dyn Error + Send + Sync>> {
    match text.parse() {
        Ok(Role::None) => Err("a certificate gives monitor, read-only, read-write or admin".into()),
        Ok(role) => Ok(role),
        Err(error) => Err(ParseRoleError::into(error)),
    }
}

/// Runs a command. Results go to standard output, remarks to standard error.
///
/// # Errors
/// See [`CaError`].
pub fn run(command: &CaCommand, options: &ConnectionOptions) -> Result<(), CaError> {
    match command {
        CaCommand::Init(arguments) => init(arguments),
        CaCommand::Secret(arguments) => secret::create(arguments, options.json),
        CaCommand::Issue(arguments) => issue(arguments, options),
        CaCommand::Invite(_) => Err(CaError::Invite),
        CaCommand::Renew(arguments) => renew(arguments),
        CaCommand::Revoke(arguments) => revoke::revoke(arguments, options),
        CaCommand::Show(arguments) => show_files(arguments, options.json),
        CaCommand::Members(_) => Err(CaError::Members),
        CaCommand::Https(arguments) => https::run(arguments),
    }
}

fn init(arguments: &InitArguments) -> Result<(), CaError> {
    let InitArguments { dir, cluster, days } = arguments;
    let now = SystemTime::now();
    let authority = match cluster {
        Some(cluster) => Authority::create_for(*cluster, dir, *days, now)?,
        None => Authority::create(dir, *days, now)?,
    };
    tell(&format!("cluster {}", authority.cluster()))?;
    note(&format!("authority.pem and authority.key are in {}: keep the key safe", dir.display()));
    Ok(())
}

fn issue(arguments: &IssueArguments, options: &ConnectionOptions) -> Result<(), CaError> {
    let (authority, options) = secret::authority(arguments.dir.as_deref(), options)?;
    let (subject, stem) = match (arguments.node, &arguments.node_name) {
        (Some(node), _) => (Subject::Node(node), "node"),
        (None, Some(name)) => (Subject::Named(name.clone(), None), "node"),
        (None, None) => {
            let name = &arguments.for_client;
            let tables = arguments.table.clone();
            let grant = arguments.role.map(|role| Grant { role, tables });
            (Subject::client(name.as_deref().unwrap_or(UNNAMED), grant)?, "client")
        }
    };
    let issued = authority.issue(&subject, arguments.days, SystemTime::now())?;
    issued.write(&arguments.out, stem)?;
    authority.write_certificate(&arguments.out)?;
    let is_client = matches!(subject, Subject::Client(_));
    if let (Some(directory), false) = (&arguments.dir, is_client) {
        hand_out_secret(directory, &arguments.out)?;
    }
    let contacts =
        [&arguments.contact_point, &options.contact].into_iter().find(|it| !it.is_empty());
    if let (Some(contacts), true) = (contacts, is_client) {
        authority.write_client_configuration(&arguments.out, contacts)?;
    }
    note(&format!("{stem}.pem, {stem}.key and authority.pem are in {}", arguments.out.display()));
    if matches!(&subject, Subject::Client(client) if client.grants.is_none()) {
        note(
            "the certificate contains no role: give it one with `quoit access grant`, or use --role",
        );
    }
    Ok(())
}

fn renew(arguments: &RenewArguments) -> Result<(), CaError> {
    let authority = Authority::open(&arguments.dir)?;
    let former = arguments.former.as_deref().unwrap_or(&arguments.dir);
    // Sign all certificates before any file is replaced: if one is refused, none changes.
    let renewed = arguments
        .certificates
        .iter()
        .map(|path| authority.renew(path, former, arguments.days, SystemTime::now()))
        .collect::<Result<Vec<_>, _>>()?;
    for (path, renewed) in arguments.certificates.iter().zip(renewed) {
        put_renewed(path, &renewed)?;
        tell(&format!(
            "renewed {}: {}, serial {}",
            path.display(),
            renewed.subject,
            renewed.serial
        ))?;
    }
    Ok(())
}

fn show_files(arguments: &ShowArguments, json: bool) -> Result<(), CaError> {
    let now = SystemTime::now();
    let mut documents = Vec::new();
    let mut text = String::new();
    for path in &arguments.files {
        for shown in show(path, arguments.authority.as_deref(), now)? {
            let mut document = shown.json();
            document["file"] = path.display().to_string().into();
            documents.push(document);
            text.push_str(&format!("{}\n{}", path.display(), shown.text()));
        }
    }
    if json {
        text = format!("{}\n", serde_json::Value::Array(documents));
    }
    write_out(text.as_bytes()).map_err(CaError::Output)
}

/// Writes a line about what a command has done.
fn tell(line: &str) -> Result<(), CaError> {
    Output::new(false).of_change().text(&format!("{line}\n")).map_err(CaError::Output)
}

/// Like [`tell`], for `--json`.
fn tell_json(document: &serde_json::Value) -> Result<(), CaError> {
    Output::new(true).of_change().json(document).map_err(CaError::Output)
}
