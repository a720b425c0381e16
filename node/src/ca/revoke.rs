//! `quoit ca revoke`: adds certificates to the authority's list, and to the cluster record.

use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use quoit_certificates::authority::{Authority, REVOKED, Subject, parse_serial};
use quoit_cli::{CommandError, ConnectionOptions, change_access, note, say};
use quoit_ring::NodeId;
use quoit_ring::access::{Access, AccessChange, Revocation, Role};

use super::CaError;
use super::asking::connect;
use super::secret;

/// Revoke certificates.
///
/// Adds the certificates to the cluster record: all nodes then refuse them, and close their connections. Also adds them
/// to the list DIR/revoked.pem, for clients, and for nodes while the cluster cannot change its record.
#[derive(Debug, Args)]
pub struct RevokeArguments {
    /// The authority's directory. Without it, --secret-file is the authority, and no list is written.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The certificates.
    #[arg(value_name = "FILE", required_unless_present = "serial")]
    certificates: Vec<PathBuf>,
    /// The serial number of a certificate that is lost (may be repeated).
    #[arg(long, value_name = "HEX")]
    serial: Vec<String>,
    /// Fail unless all members refuse the certificates. Otherwise the command only warns, and only writes the list
    /// if a file is the certificate of a node.
    #[arg(long)]
    strict: bool,
    /// Only write the list, and leave the cluster alone.
    #[arg(long, conflicts_with = "strict", requires = "dir")]
    file_only: bool,
}

pub(super) fn revoke(
    arguments: &RevokeArguments,
    options: &ConnectionOptions,
) -> Result<(), CaError> {
    let authority = secret::authority(arguments.dir.as_deref(), options)?;
    let (mut revoked, mut nodes, mut told) = (Vec::new(), Vec::new(), Vec::new());
    for path in &arguments.certificates {
        let (subject, revocation) = authority.revocation_of(path)?;
        told.push(format!("revoked {}: {subject}", path.display()));
        revoked.push(revocation);
        if let Subject::Node(node) = subject {
            nodes.push(node);
        }
    }
    for text in &arguments.serial {
        revoked.push(authority.revocation(parse_serial(text)?));
        told.push(format!("revoked {text}"));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(CaError::Runtime)?;
    let Some(directory) = &arguments.dir else {
        runtime
            .block_on(record(revoked, &nodes, &authority, options))
            .map_err(CaError::NotInForce)?;
        told.iter().for_each(|line| say(line));
        return Ok(());
    };
    // The list comes first: it is the remedy if the cluster cannot be changed.
    let serials: Vec<_> = revoked.iter().map(|revocation| revocation.serial.clone()).collect();
    let count = authority.revoke(directory, &serials, SystemTime::now())?;
    told.iter().for_each(|line| say(line));
    let list = format!("revoked certificates in {}: {count}", directory.join(REVOKED).display());
    let by_hand =
        "copy this file to every node, name it there in [tls] revoked, and reload the nodes";
    if arguments.file_only {
        note(&format!("{list}; {by_hand}"));
        return Ok(());
    }
    // Scripts revoke the certificates of running nodes first, and reload the nodes with new ones later.
    if !nodes.is_empty() && !arguments.strict {
        note(&format!(
            "{list}; nothing is in force yet, because that would cut off a node: add --strict, or {by_hand}"
        ));
        return Ok(());
    }
    let Err(error) = runtime.block_on(record(revoked, &nodes, &authority, options)) else {
        note(&list);
        return Ok(());
    };
    note(&format!("{list}; run this command again when all members can be reached, or {by_hand}"));
    let error = error.prefixed("nodes may still accept these certificates");
    if arguments.strict {
        return Err(CaError::NotInForce(error));
    }
    // An authority that is kept offline revokes without any cluster, and its scripts expect success.
    note(&format!("warning: {error}"));
    Ok(())
}

async fn record(
    revoked: Vec<Revocation>,
    nodes: &[NodeId],
    authority: &Authority,
    options: &ConnectionOptions,
) -> Result<(), CommandError> {
    // The certificate of --client may be the one that is revoked. A fixed name could have a lesser role in the record.
    let name = format!("revoke-{}", std::process::id());
    let client = connect(authority, (&name, Role::Admin), options).await?;
    let result =
        change_access(&client, AccessChange::Add(Access { revoked, ..Access::default() }), nodes)
            .await;
    client.close().await;
    result
}
