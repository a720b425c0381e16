//! `quoit ca secret`, and the credentials of commands that are run with `--secret-file`.

use std::path::{Path, PathBuf};

use clap::Args;
use quoit_certificates::authority::{Authority, SharedSecret};
use quoit_cli::{ConnectionOptions, note, say};
use serde_json::json;

use super::CaError;
use super::asking::administrator;

/// Create the secret that all nodes of a cluster share, unless the file exists.
///
/// Nodes with `[tls] secret_file` need no other credentials. Whoever has the secret can do everything in the cluster. The
/// command shows the id that a cluster with this secret has.
#[derive(Debug, Args)]
pub struct SecretArguments {
    /// The file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(super) fn create(arguments: &SecretArguments, json: bool) -> Result<(), CaError> {
    let is_new = SharedSecret::create(&arguments.file)?;
    let (cluster, file) =
        (SharedSecret::read(&arguments.file)?.cluster(), arguments.file.display());
    if json {
        say(&json!({ "cluster": cluster.to_string(), "created": is_new }).to_string());
        return Ok(());
    }
    say(&format!("cluster {cluster}"));
    note(&match is_new {
        true => format!("the secret is in {file}: give it to all nodes, and keep it safe"),
        false => format!("{file} has a secret already, which is kept"),
    });
    Ok(())
}

/// The authority in `directory`, or else that of `--secret-file`.
pub(super) fn authority(
    directory: Option<&Path>,
    options: &ConnectionOptions,
) -> Result<Authority, CaError> {
    if let Some(directory) = directory {
        return Ok(Authority::open(directory)?);
    }
    let secret = SharedSecret::read(options.secret_file.as_deref().ok_or(CaError::NoAuthority)?)?;
    let cluster = options.cluster_id.as_deref().map(str::parse).transpose()?;
    Ok(secret.authority(cluster.unwrap_or_else(|| secret.cluster()))?)
}

/// Gives a client command the certificate of an administrator, if the command is run with `--secret-file`.
///
/// # Errors
/// The secret or `--cluster-id` cannot be used.
pub fn identify(options: &mut ConnectionOptions) -> Result<(), CaError> {
    if options.uses_secret() {
        let authority = authority(None, options)?;
        options.issued = Some((authority.cluster(), administrator(&authority)?));
    }
    Ok(())
}
