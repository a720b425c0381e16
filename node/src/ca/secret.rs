//! `quoit ca secret`, and the credentials of commands that are run with `--secret-file`.

use std::path::{Path, PathBuf};

use clap::Args;
use quoit_certificates::authority::{Authority, SharedSecret};
use quoit_cli::{ConnectionOptions, Origin, note};
use quoit_ring::ClusterId;
use serde_json::json;

use super::asking::administrator;
use super::{CaError, tell, tell_json};

/// How messages name the secret.
const SECRET: &str = "--secret-file (or QUOIT_SECRET_FILE)";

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
        return tell_json(&json!({ "cluster": cluster.to_string(), "created": is_new }));
    }
    tell(&format!("cluster {cluster}"))?;
    note(&match is_new {
        true => format!("the secret is in {file}: give it to all nodes, and keep it safe"),
        false => format!("{file} has a secret already, which is kept"),
    });
    Ok(())
}

/// The authority in `directory`, or else that of `--secret-file`. Also returns the options that go with this authority.
pub(super) fn authority(
    directory: Option<&Path>,
    options: &ConnectionOptions,
) -> Result<(Authority, ConnectionOptions), CaError> {
    let mut options = options.clone();
    let Some(directory) = directory else {
        let authority = authority_of_secret(&options)?;
        if !options.uses_secret() {
            check_directory(&options, SECRET, authority.cluster())?;
        }
        return Ok((authority, options));
    };
    let authority = Authority::open(directory)?;
    match options.origins.secret {
        Origin::CommandLine => {
            let other = authority_of_secret(&options)?.cluster();
            check_same(("--dir", authority.cluster()), (SECRET, other))?;
        }
        // --dir overrules the secret in a variable, and so the addresses that go with this secret.
        Origin::Variable if options.origins.contact == Origin::Variable => options.contact.clear(),
        Origin::Variable | Origin::Default => {}
    }
    options.origins.secret = Origin::Default;
    Ok((authority, options))
}

/// Gives a client command the certificate of an administrator, if the command is run with `--secret-file`.
///
/// # Errors
/// The secret or `--cluster-id` cannot be used, or names another cluster than a client's directory that does not overrule it.
pub fn identify(options: &mut ConnectionOptions) -> Result<(), CaError> {
    let origins = options.origins;
    if options.uses_secret() {
        let authority = authority_of_secret(options)?;
        options.issued = Some((authority.cluster(), administrator(&authority)?));
    } else if options.secret_file.is_some() && origins.secret == origins.client {
        check_directory(options, SECRET, authority_of_secret(options)?.cluster())?;
    } else if origins.cluster_id >= origins.client
        && let Some(cluster) = named_id(options)?
    {
        check_directory(options, "--cluster-id (or QUOIT_CLUSTER_ID)", cluster)?;
    }
    Ok(())
}

fn authority_of_secret(options: &ConnectionOptions) -> Result<Authority, CaError> {
    let secret = SharedSecret::read(options.secret_file.as_deref().ok_or(CaError::NoAuthority)?)?;
    Ok(secret.authority(named_id(options)?.unwrap_or_else(|| secret.cluster()))?)
}

fn named_id(options: &ConnectionOptions) -> Result<Option<ClusterId>, CaError> {
    Ok(options.cluster_id.as_deref().filter(|id| !id.is_empty()).map(str::parse).transpose()?)
}

/// Refuses a client's directory of another cluster than the one that `setting` names.
pub(super) fn check_directory(
    options: &ConnectionOptions,
    setting: &str,
    cluster: ClusterId,
) -> Result<(), CaError> {
    let Some(other) = options.cluster_of_directory() else { return Ok(()) };
    let directory = format!("{} (--client or QUOIT_CLIENT)", options.directory().display());
    check_same((setting, cluster), (&directory, other))
}

fn check_same(first: (&str, ClusterId), second: (&str, ClusterId)) -> Result<(), CaError> {
    if first.1 == second.1 {
        return Ok(());
    }
    let [first, second] = [first, second].map(|(setting, id)| format!("{setting} is for {id}"));
    Err(CaError::TwoClusters(format!("{first}, but {second}")))
}
