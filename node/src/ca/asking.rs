//! Connects a command of `quoit ca` to the cluster, with a certificate that the authority issues for this purpose.

use std::net::SocketAddr;
use std::time::SystemTime;

use quoit_certificates::authority::{Authority, AuthorityError, Subject};
use quoit_cli::{CommandError, ConnectionOptions};
use quoit_client::{Client, ClientBuilder, Identity, with_sources};
use quoit_ring::access::{Grant, Role};
use quoit_ring::canonical;

/// Validity of the certificate, in days. Its key is never written to a file.
const ASKING_DAYS: u32 = 1;

pub(super) fn parse_address(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() != 0 && !address.ip().is_unspecified() => {
            Ok(canonical(address))
        }
        _ => Err("write an IP address and a port that others reach, such as 10.0.0.4:7101".into()),
    }
}

/// Connects as a client with the name of a command and this role: to `contacts`, or without any to those of `--client`.
pub(super) async fn connect(
    contacts: &[SocketAddr],
    authority: &Authority,
    (command, role): (&str, Role),
    options: &ConnectionOptions,
) -> Result<Client, CommandError> {
    let builder = match contacts {
        [] => ClientBuilder::from_directory(options.directory())?,
        _ => ClientBuilder::new().contact_points(contacts.iter().copied()),
    };
    let identity = identity(authority, command, role)
        .map_err(|error| CommandError::NotDone(with_sources(&error)))?;
    let mut builder =
        builder.cluster(authority.cluster()).identity(identity).name(format!("quoit ca {command}"));
    if let Some(timeout) = options.timeout() {
        builder = builder.request_timeout(timeout).connect_timeout(timeout);
    }
    Ok(builder.connect().await?)
}

fn identity(authority: &Authority, name: &str, role: Role) -> Result<Identity, AuthorityError> {
    let subject = Subject::client(name, Some(Grant { role, tables: Vec::new() }))?;
    let issued = authority.issue(&subject, ASKING_DAYS, SystemTime::now())?;
    Ok(Identity {
        authority_pem: authority.certificate_pem().as_bytes().to_vec(),
        certificate_pem: issued.certificate_pem.into_bytes(),
        key_pem: issued.key_pem.into_bytes(),
    })
}
