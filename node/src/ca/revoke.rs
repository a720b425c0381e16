//! `quoit ca revoke`: adds certificates to the authority's list, and to the cluster record.

use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use quoit_certificates::authority::{Authority, REVOKED, Subject, parse_serial};
use quoit_cli::{CommandError, ConnectionOptions, change_access, note};
use quoit_ring::access::{Access, AccessChange, Revocation, Role};

use super::asking::connect;
use super::secret;
use super::{CaError, tell};

/// Revoke certificates.
///
/// Adds the certificates to the cluster record: all nodes then refuse them, and close their connections. Also adds them
/// to the list DIR/revoked.pem, for clients, and for nodes while the cluster cannot change its record.
///
/// The command fails unless all members refuse the certificates. A node with such a certificate is cut off at once, so give the
/// node a new one first.
#[derive(Debug, Args)]
pub struct RevokeArguments {
    /// The directory of the authority, or of `quoit up`. Without it, --secret-file is the authority, and no list is written.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The certificates.
    #[arg(value_name = "FILE", required_unless_present = "serial")]
    certificates: Vec<PathBuf>,
    /// The serial number of a certificate that is lost (may be repeated).
    #[arg(long, value_name = "HEX")]
    serial: Vec<String>,
    /// Has no effect: the command always fails unless all members refuse the certificates.
    #[arg(long, hide = true)]
    strict: bool,
    /// Only write the list, and leave the cluster alone. Nodes accept the certificates until they have a copy of the list.
    #[arg(long, conflicts_with = "strict", requires = "dir")]
    file_only: bool,
}

pub(super) fn revoke(
    arguments: &RevokeArguments,
    options: &ConnectionOptions,
) -> Result<(), CaError> {
    let (authority, options) = secret::authority(arguments.dir.as_deref(), options)?;
    if !arguments.file_only && options.contact.is_empty() {
        secret::check_directory(&options, "the authority", authority.cluster())?;
    }
    let (mut revoked, mut subjects, mut told) = (Vec::new(), Vec::new(), Vec::new());
    for path in &arguments.certificates {
        let (subject, revocation) = authority.revocation_of(path)?;
        told.push(format!("{}: {subject}", path.display()));
        revoked.push(revocation);
        subjects.push(subject);
    }
    for text in &arguments.serial {
        revoked.push(authority.revocation(parse_serial(text)?));
        told.push(text.clone());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(CaError::Runtime)?;
    // The list comes first: it is the remedy if the cluster cannot be changed.
    let mut remedy = "run this command again when all members can be reached".to_owned();
    if let Some(directory) = &arguments.dir {
        let serials: Vec<_> = revoked.iter().map(|revocation| revocation.serial.clone()).collect();
        let count = authority.revoke(directory, &serials, SystemTime::now())?;
        let list = directory.join(REVOKED);
        note(&format!("revoked certificates in {}: {count}", list.display()));
        let by_hand = format!(
            "copy {} to every node, name it there in [tls] revoked, and reload the nodes",
            list.display()
        );
        if arguments.file_only {
            told.iter().try_for_each(|line| tell(&format!("listed {line}")))?;
            note(&format!("nodes accept the certificates until you {by_hand}"));
            return Ok(());
        }
        remedy = format!("{remedy}, or {by_hand}");
    }
    runtime.block_on(record(revoked, &subjects, &authority, &options)).map_err(|error| {
        let error = error.prefixed("nodes may still accept these certificates");
        CaError::NotInForce(error.advised(&remedy))
    })?;
    told.iter().try_for_each(|line| tell(&format!("revoked {line}")))
}

async fn record(
    revoked: Vec<Revocation>,
    subjects: &[Subject],
    authority: &Authority,
    options: &ConnectionOptions,
) -> Result<(), CommandError> {
    // The certificate of --client may be the one that is revoked. A fixed name could have a lesser role in the record.
    let name = format!("revoke-{}", std::process::id());
    let client = connect(authority, (&name, Role::Admin), options).await?;
    // A node with a revoked certificate is cut off, and cannot confirm the change.
    let record = client.members(None).await.ok().and_then(|members| members.record);
    let nodes = Vec::from_iter(subjects.iter().filter_map(|subject| match subject {
        Subject::Node(node) => Some(*node),
        Subject::Named(name, _) => record.as_ref()?.names().id_of(name),
        Subject::Client(_) => None,
    }));
    let result =
        change_access(&client, AccessChange::Add(Access { revoked, ..Access::default() }), &nodes)
            .await;
    client.close().await;
    result
}
