//! How a host reaches the object store, and where it finds the backup key. The settings only name files with secrets. These
//! files are read anew for each step, so new keys and credentials need no reload.

pub(crate) mod secrets;

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use quoit_ring::backup::Destination;

use crate::bucket::{Bucket, S3Bucket};
use crate::error::BackupError;
use crate::key::Protection;

/// The default limit of a node's uploads, in MiB a second.
pub const MIB_PER_SECOND: u64 = 32;
/// The region if neither the settings nor the environment name one. Servers other than Amazon's accept it.
const REGION: &str = "us-east-1";

/// `[backup]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSettings {
    /// `key_file`: the file with the backup key.
    pub key_file: Option<PathBuf>,
    /// `encrypt`: whether objects are encrypted. That needs `key_file`.
    pub encrypt: bool,
    /// `endpoint`: the server. Default: `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`, or else Amazon's.
    pub endpoint: Option<Endpoint>,
    /// `region`: the bucket's region. Default: `AWS_REGION`, `AWS_DEFAULT_REGION`, or else `us-east-1`.
    pub region: Option<String>,
    /// `authority`: a file with further certificates of authorities, for a server of one's own.
    pub authority: Option<PathBuf>,
    /// `credentials_file`: the file with the access key. Default: `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    pub credentials_file: Option<PathBuf>,
    /// `cloud_credentials`: whether to get credentials from the cloud, by a web identity or from its metadata address.
    pub cloud_credentials: bool,
    /// `mib_per_second`: limit of uploads, and of a node's verifications, in bytes a second.
    pub bytes_per_second: u64,
}

/// The URL of an S3 server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint(String);

/// A text that is no endpoint. The error does not repeat the text, because that may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "write the server's URL as https://HOST, https://HOST:PORT or http://HOST:PORT, without credentials and without the bucket"
)]
pub struct EndpointError;

/// All that is needed to send requests to the object store. It has no `Debug`, so that no log gets the credentials.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Connection {
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) region: String,
    pub(crate) authority_pem: Option<Vec<u8>>,
    pub(crate) credentials: Credentials,
}

/// Where the credentials for the bucket come from.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Credentials {
    Static { id: String, secret: String, token: Option<String> },
    Cloud,
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            key_file: None,
            encrypt: true,
            endpoint: None,
            region: None,
            authority: None,
            credentials_file: None,
            cloud_credentials: false,
            bytes_per_second: MIB_PER_SECOND << 20,
        }
    }
}

impl BackupSettings {
    /// Checks the files that the settings name. Sends no request.
    ///
    /// # Errors
    /// [`BackupError::Settings`] or [`BackupError::Io`].
    pub fn check_files(&self) -> Result<(), BackupError> {
        self.key_file.as_deref().map(secrets::read_key).transpose()?;
        self.credentials_file.as_deref().map(secrets::read_credentials).transpose()?;
        self.authority.as_deref().map(secrets::read).transpose().map(drop)
    }

    pub(crate) fn protection(&self) -> Result<Protection, BackupError> {
        match &self.key_file {
            Some(path) => secrets::read_key(path).map(Protection::Key),
            None if !self.encrypt => Ok(Protection::Plain),
            None => Err(BackupError::Settings(
                "there is no backup key: put the output of `openssl rand -hex 32` into a file, and name it in [backup] \
                 key_file on all nodes; or set [backup] encrypt = false"
                    .to_owned(),
            )),
        }
    }

    /// Reads the credentials, and prepares the connections to a destination.
    pub(crate) fn bucket(&self, destination: &Destination) -> Result<Arc<dyn Bucket>, BackupError> {
        let connection = self.connection(&|name| std::env::var(name).ok())?;
        Ok(Arc::new(S3Bucket::new(destination, &connection)?))
    }

    /// `variable` looks a variable of the environment up.
    fn connection(
        &self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Connection, BackupError> {
        let first =
            |names: [&str; 2]| names.into_iter().filter_map(variable).find(|it| !it.is_empty());
        let endpoint = match (&self.endpoint, first(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])) {
            (None, Some(text)) => Some(text.parse().map_err(|error| {
                BackupError::Settings(format!("AWS_ENDPOINT_URL is not understood: {error}"))
            })?),
            (endpoint, _) => endpoint.clone(),
        };
        let region = self.region.clone().or_else(|| first(["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let region = region.map_or_else(|| REGION.to_owned(), |it| it.trim().to_owned());
        // The region becomes part of a host's name and of a header.
        if region.is_empty() || !region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
            let text = "a region has only letters, digits and '-', such as eu-west-1";
            return Err(BackupError::Settings(text.to_owned()));
        }
        let credentials = match &self.credentials_file {
            Some(path) => secrets::read_credentials(path)?,
            None if self.cloud_credentials => Credentials::Cloud,
            None => secrets::credentials_of(variable).map_err(|why| {
                BackupError::Settings(format!(
                    "there are no credentials for the bucket, because the variable {why}: set it, or name a file in \
                     [backup] credentials_file (--credentials-file), or use the role of this machine with [backup] \
                     cloud_credentials = true (--cloud-credentials)"
                ))
            })?,
        };
        let authority_pem = self.authority.as_deref().map(secrets::read).transpose()?;
        Ok(Connection { endpoint, region, authority_pem, credentials })
    }
}

impl Endpoint {
    pub(crate) fn has_tls(&self) -> bool {
        self.0.starts_with("https:")
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let url = text.trim().trim_end_matches('/').to_ascii_lowercase();
        let server = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let server = server.ok_or(EndpointError)?;
        // The colons of an IPv6 address are inside its brackets.
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port),
            _ => (server, "0"),
        };
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => is_host_name(host) || host.parse::<std::net::Ipv4Addr>().is_ok(),
        };
        let is_port = port.parse::<u16>().is_ok() && !port.starts_with('+');
        if is_host && is_port { Ok(Self(url)) } else { Err(EndpointError) }
    }
}

/// The last label of a name is no number: URLs take such a name for an IPv4 address.
fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    let last = host.rsplit('.').next().unwrap_or_default();
    host.split('.').all(is_label)
        && !last.starts_with("0x")
        && !last.bytes().all(|it| it.is_ascii_digit())
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_only_a_server() {
        for good in
            ["HTTP://Minio:9000/", "https://s3.example.org", "http://[::1]:80", "http://[::1]"]
        {
            assert!(good.parse::<Endpoint>().is_ok(), "{good}");
        }
        for wrong in [
            "minio:9000",
            "https://",
            "https://a:b@c",
            "http://a/bucket",
            "http://a:99999",
            "http://1.2.3.400",
        ] {
            assert_eq!(wrong.parse::<Endpoint>(), Err(EndpointError), "{wrong}");
        }
    }

    /// No client is made here, so no request can be sent.
    #[test]
    fn missing_credentials_are_an_error_and_no_reason_to_ask_the_cloud() {
        let connection = |variables: &[(&str, &str)]| {
            let find =
                |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            BackupSettings::default().connection(&find).map_err(|error| error.to_string())
        };
        let (id, secret) = (("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret\n"));
        let role = ("AWS_ROLE_ARN", "role");
        assert!(connection(&[role]).is_err_and(|it| it.contains("AWS_ACCESS_KEY_ID is missing")));
        assert!(connection(&[id]).is_err_and(|it| it.contains("AWS_SECRET_ACCESS_KEY is missing")));
        let found = connection(&[id, secret, role]).expect("both variables are set").credentials;
        assert!(matches!(found, Credentials::Static { secret, .. } if secret == "secret"));
    }
}
