//! Connects a command of `quoit ca` to the cluster, with a certificate that the authority issues for this purpose.

use std::time::SystemTime;

use quoit_certificates::authority::{Authority, AuthorityError, Subject};
use quoit_cli::{CommandError, ConnectionOptions};
use quoit_client::{Client, ClientBuilder, Identity, with_sources};
use quoit_ring::access::{Grant, Role};

/// Validity of the certificate, in days. Its key is never written to a file.
const ASKING_DAYS: u32 = 1;

/// Validity of the certificate of a client command, in days. Some commands run for long, and connect again meanwhile.
const COMMAND_DAYS: u32 = 365;

/// Connects as a client with the name of a command and this role: to `--contact`, or else to the contact points of
/// `--client`.
pub(super) async fn connect(
    authority: &Authority,
    (command, role): (&str, Role),
    options: &ConnectionOptions,
) -> Result<Client, CommandError> {
    let builder = match options.contact.as_slice() {
        [] => ClientBuilder::from_directory(options.directory())?,
        contacts => ClientBuilder::new().contacts(contacts.iter().cloned()),
    };
    let identity = identity(authority, command, role, ASKING_DAYS)
        .map_err(|error| CommandError::NotDone(with_sources(&error)))?;
    let mut builder =
        builder.cluster(authority.cluster()).identity(identity).name(format!("quoit ca {command}"));
    if let Some(timeout) = options.timeout() {
        builder = builder.request_timeout(timeout).connect_timeout(timeout);
    }
    Ok(builder.connect().await?)
}

/// The credentials of a client command that is run with the cluster's secret.
pub(super) fn administrator(authority: &Authority) -> Result<Identity, AuthorityError> {
    identity(authority, "secret-holder", Role::Admin, COMMAND_DAYS)
}

fn identity(
    authority: &Authority,
    name: &str,
    role: Role,
    days: u32,
) -> Result<Identity, AuthorityError> {
    let subject = Subject::client(name, Some(Grant { role, tables: Vec::new() }))?;
    let issued = authority.issue(&subject, days, SystemTime::now())?;
    Ok(Identity {
        authority_pem: authority.certificate_pem().as_bytes().to_vec(),
        certificate_pem: issued.certificate_pem.into_bytes(),
        key_pem: issued.key_pem.into_bytes(),
    })
}
