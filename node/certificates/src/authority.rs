//! The cluster's authority (`quoit ca`): a self-signed certificate that names the cluster, and the certificates that
//! it signs for nodes and clients.
//!
//! All names are DNS names under `<cluster id>.quoit`, which no resolver knows. Node 7 has `n7.<cluster>.quoit` and
//! `node.<cluster>.quoit`, the name that clients expect of any node. A client has `<name>.client.<cluster>.quoit`,
//! and a URI for each of its roles (see [`bearer`](crate::bearer)). The authority's certificate permits no DNS name
//! outside its cluster.
//!
//! A cluster has several authorities while one replaces another. Their common names contain a hash of their keys, so
//! that their lists of revoked certificates can be told apart.
//!
//! An authority may also be derived from a secret ([`SharedSecret`]).
//!
//! Other keys are P-256, in files that only their owner may read. Only two kinds of files are ever overwritten: renewed
//! certificates, and lists of revoked certificates.

pub(crate) mod check;
pub(crate) mod file;
mod https;
mod parsed;
mod renewal;
mod secret;
mod shared;
mod shown;
mod subject;

#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use quoit_ring::ClusterId;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, PublicKeyData, SanType, SerialNumber,
};
use time::OffsetDateTime;

pub use check::cluster_of;
pub use https::{HTTPS_AUTHORITY, create_https};
pub use parsed::{Parsed, ParsedList, date};
pub use renewal::{REVOKED, Renewed, parse_serial, put_renewed};
pub use secret::{CLUSTER_SECRET, ClusterSecret, hand_out_secret, token_hash};
pub use shared::SharedSecret;
pub use shown::{Description, show};
pub use subject::Subject;

use crate::toml_text::address_list;
use file::{read, unusable, write_new};
use parsed::hex;

/// File name of the authority's certificate.
pub const AUTHORITY_CERTIFICATE: &str = "authority.pem";
/// File name of the authority's private key.
pub const AUTHORITY_KEY: &str = "authority.key";
/// File name of the shared secret in a directory that has it in place of an authority's key.
pub const SHARED_SECRET: &str = "secret";
/// File name of a node's configuration.
pub const NODE_CONFIGURATION: &str = "quoit.toml";
/// File name of a client's configuration.
pub const CLIENT_CONFIGURATION: &str = "client.toml";
/// Default validity of an authority, in days.
pub const AUTHORITY_DAYS: u32 = 3_653;
/// Default validity of a node's or a client's certificate, in days.
pub const LEAF_DAYS: u32 = 365;
/// Maximum validity of a certificate, in days.
pub const DAYS_MAX: u32 = 36_525;

/// How long before its creation a certificate becomes valid: the clocks of hosts differ.
const BACKDATED: Duration = Duration::from_secs(3_600);
const SECONDS_PER_DAY: u64 = 86_400;
/// File mode of a key that only its owner may read.
const OWNER_ONLY: u32 = 0o600;

/// The DNS name in the certificates of all nodes of a cluster.
pub fn any_node_name(cluster: ClusterId) -> String {
    format!("node.{cluster}.quoit")
}

/// Why an authority or a certificate could not be created or read. Existing files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The file exists already. Choose another place, or remove the file if it is no longer needed.
    #[error("{} exists already and is not overwritten", .0.display())]
    Exists(PathBuf),
    /// The certificate for HTTPS that exists already lacks a name. Nothing was created.
    #[error("{} is not valid for {name}: move http.pem, http.key and http-authority.pem away, or choose another directory", path.display())]
    OtherNames {
        /// The certificate.
        path: PathBuf,
        /// The name that the certificate lacks.
        name: String,
    },
    /// There is no authority. Create one, or name its directory.
    #[error("{} does not exist: make an authority with `quoit ca init`, or name its directory", .0.display())]
    Missing(PathBuf),
    /// A certificate or a key does not exist. Name another file.
    #[error("{} does not exist", .0.display())]
    NoFile(PathBuf),
    /// A path leads to no file, and has the form of a secret. So it is not shown.
    #[error("a secret is given in place of a path: put it into a file, and name that file")]
    SecretAsPath,
    /// A file does not contain what its name says. Restore the file from a backup.
    #[error("{} cannot be used: {message}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        message: String,
    },
    /// A file cannot be read or written. Other files may have been created before.
    #[error("{} cannot be {action}", path.display())]
    File {
        /// The failed action, as a participle.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The validity is out of range. Nothing was created.
    #[error("a validity of {0} days: choose from 1 to {DAYS_MAX}")]
    Validity(u32),
    /// This authority cannot renew or revoke the certificate. Nothing was created.
    #[error("{}: {message}", path.display())]
    NotIssued {
        /// The certificate's file.
        path: PathBuf,
        /// The reason.
        message: String,
    },
    /// The name is not allowed for a client. Nothing was created.
    #[error("a client's name is 1 to 63 lower-case letters, digits and '-', not {0:?}")]
    Name(String),
    /// The text cannot be the name of a server. Nothing was created.
    #[error("{0:?} is neither a host name nor an IP address: write it without scheme and port")]
    HostName(String),
    /// The role cannot be written into a certificate. Nothing was created.
    #[error("the role cannot be given: {0}")]
    Grant(String),
    /// The text is not a serial number. Nothing was created.
    #[error(
        "{0:?} is no serial number: write its bytes as hexadecimal digits, as `quoit ca show` does"
    )]
    Serial(String),
    /// The system's clock is before 1970 or far in the future. Nothing was created.
    #[error("the system's clock is set to an impossible time")]
    Clock,
    /// The system has no random numbers, or the library for certificates failed. Nothing was created.
    #[error("a key or certificate cannot be made: {0}")]
    Making(String),
}

impl AuthorityError {
    /// Whether the request itself is wrong, so that it would always be refused. Otherwise the system failed.
    pub fn is_bad_input(&self) -> bool {
        match self {
            Self::Exists(_)
            | Self::OtherNames { .. }
            | Self::Missing(_)
            | Self::SecretAsPath
            | Self::NoFile(_)
            | Self::Unusable { .. }
            | Self::Validity(_)
            | Self::NotIssued { .. }
            | Self::Name(_)
            | Self::HostName(_)
            | Self::Grant(_)
            | Self::Serial(_) => true,
            Self::File { .. } | Self::Clock | Self::Making(_) => false,
        }
    }
}

impl From<rcgen::Error> for AuthorityError {
    fn from(error: rcgen::Error) -> Self {
        Self::Making(error.to_string())
    }
}

/// A new certificate and its key, as PEM texts. No file is written yet.
pub struct Issued {
    /// The certificate.
    pub certificate_pem: String,
    /// The private key.
    pub key_pem: String,
}

impl Issued {
    /// Writes `STEM.pem` and `STEM.key` (mode 0600) to a directory, which is created if it is missing.
    ///
    /// # Errors
    /// [`AuthorityError::Exists`] if one of the files exists.
    pub fn write(&self, directory: &Path, stem: &str) -> Result<(), AuthorityError> {
        let certificate = directory.join(format!("{stem}.pem"));
        let key = directory.join(format!("{stem}.key"));
        if let Some(path) = [&certificate, &key].into_iter().find(|path| path.exists()) {
            return Err(AuthorityError::Exists(path.clone()));
        }
        // The certificate is written last: if it exists, so does its key.
        write_new(&key, &self.key_pem, OWNER_ONLY)?;
        write_new(&certificate, &self.certificate_pem, 0o644)
    }
}

/// A cluster's authority with its private key.
pub struct Authority {
    cluster: ClusterId,
    common_name: String,
    certificate_pem: String,
    key: KeyPair,
}

impl Authority {
    /// Creates an authority with a new random cluster id, and writes its two files to `directory`.
    ///
    /// # Errors
    /// See [`AuthorityError`]; an existing authority is never overwritten.
    pub fn create(directory: &Path, days: u32, now: SystemTime) -> Result<Self, AuthorityError> {
        Self::create_for(ClusterId(u128::from_be_bytes(random()?)), directory, days, now)
    }

    /// As [`Authority::create`], for an existing cluster whose authority is to be replaced.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn create_for(
        cluster: ClusterId,
        directory: &Path,
        days: u32,
        now: SystemTime,
    ) -> Result<Self, AuthorityError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let common_name = common_name(cluster, &key);
        let mut params = authority_params(cluster, &common_name)?;
        (params.not_before, params.not_after) = validity(days, now)?;
        let certificate_pem = params.self_signed(&key)?.pem();
        let own = Issued { certificate_pem: certificate_pem.clone(), key_pem: key.serialize_pem() };
        own.write(directory, "authority")?;
        Ok(Self { cluster, common_name, certificate_pem, key })
    }

    /// Reads the authority from `directory`: from its two files, or else from [`SHARED_SECRET`].
    ///
    /// # Errors
    /// See [`AuthorityError`]. This includes a key that does not belong to the certificate.
    pub fn open(directory: &Path) -> Result<Self, AuthorityError> {
        let certificate_path = directory.join(AUTHORITY_CERTIFICATE);
        let key_path = directory.join(AUTHORITY_KEY);
        if !key_path.exists() && directory.join(SHARED_SECRET).exists() {
            let secret = SharedSecret::read(&directory.join(SHARED_SECRET))?;
            let cluster = cluster_of(&certificate_path).unwrap_or_else(|_| secret.cluster());
            return secret.authority(cluster);
        }
        let read = |path: &Path| {
            read(path).map_err(|error| match error {
                AuthorityError::NoFile(path) => AuthorityError::Missing(path),
                error => error,
            })
        };
        let certificate_pem = read(&certificate_path)?;
        let key_pem = read(&key_path)?;
        let cluster =
            check::cluster_of_authority(&certificate_pem).map_err(unusable(&certificate_path))?;
        let parsed =
            Parsed::read_pem(certificate_pem.as_bytes()).map_err(unusable(&certificate_path))?;
        let key =
            KeyPair::from_pem(&key_pem).map_err(|error| unusable(&key_path)(error.to_string()))?;
        check::keys_match(&certificate_pem, &key_pem).map_err(unusable(&key_path))?;
        let common_name = parsed[0].subject.clone();
        Ok(Self { cluster, common_name, certificate_pem, key })
    }

    /// The id of the authority's cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Writes the authority's certificate (not its key) to `directory`, where nodes and clients look for it. Does
    /// nothing if the same certificate is there.
    ///
    /// # Errors
    /// [`AuthorityError::Exists`] if another certificate is there.
    pub fn write_certificate(&self, directory: &Path) -> Result<(), AuthorityError> {
        let path = directory.join(AUTHORITY_CERTIFICATE);
        match read(&path) {
            Ok(there) if there == self.certificate_pem => Ok(()),
            Err(AuthorityError::NoFile(_)) => write_new(&path, &self.certificate_pem, 0o644),
            Ok(_) => Err(AuthorityError::Exists(path)),
            Err(error) => Err(error),
        }
    }

    /// Writes `client.toml` for a client whose files [`Issued::write`] has written to the same directory with the
    /// stem `client`.
    ///
    /// # Errors
    /// [`AuthorityError::Exists`] if there is a `client.toml`.
    pub fn write_client_configuration(
        &self,
        directory: &Path,
        contact_points: &[impl Display],
    ) -> Result<(), AuthorityError> {
        let text = client_configuration(self.cluster, contact_points);
        write_new(&directory.join(CLIENT_CONFIGURATION), &text, 0o644)
    }

    /// The authority's certificate, as PEM text.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Creates a key and its certificate. Writes no file.
    ///
    /// # Errors
    /// [`AuthorityError::Validity`], [`AuthorityError::Clock`], [`AuthorityError::Making`].
    pub fn issue(
        &self,
        subject: &Subject,
        days: u32,
        now: SystemTime,
    ) -> Result<Issued, AuthorityError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let (certificate_pem, _) = self.sign(subject, days, now, &key)?;
        Ok(Issued { certificate_pem, key_pem: key.serialize_pem() })
    }

    /// Signs a certificate for an existing key. Returns the certificate as PEM text, and its serial number.
    fn sign(
        &self,
        subject: &Subject,
        days: u32,
        now: SystemTime,
        key: &impl PublicKeyData,
    ) -> Result<(String, String), AuthorityError> {
        let number = serial_number(&random::<16>()?);
        let serial = hex(number.as_ref());
        Ok((self.sign_as(subject, validity(days, now)?, number, key)?, serial))
    }

    /// As [`Authority::sign`], with the first and last moment of the validity, and with the serial number.
    fn sign_as(
        &self,
        subject: &Subject,
        valid: (OffsetDateTime, OffsetDateTime),
        serial: SerialNumber,
        key: &impl PublicKeyData,
    ) -> Result<String, AuthorityError> {
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) = valid;
        params.serial_number = Some(serial);
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, subject.common_name(self.cluster));
        params.subject_alt_names = subject.alternative_names(self.cluster)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = subject.usages();
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer()?)?.pem())
    }

    fn issuer(&self) -> Result<Issuer<'_, &KeyPair>, AuthorityError> {
        Ok(Issuer::new(authority_params(self.cluster, &self.common_name)?, &self.key))
    }
}

/// The text of `client.toml`.
pub fn client_configuration(cluster: ClusterId, contact_points: &[impl Display]) -> String {
    format!(
        "cluster = \"{cluster}\"\ncontact_points = {}\nauthority = \"{AUTHORITY_CERTIFICATE}\"\n\
         certificate = \"client.pem\"\nkey = \"client.key\"\n",
        address_list(contact_points)
    )
}

fn common_name(cluster: ClusterId, key: &KeyPair) -> String {
    let print = digest(&SHA256, &key.subject_public_key_info());
    format!("quoit authority {cluster} {}", hex(&print.as_ref()[..4]))
}

/// The parameters of the authority's certificate, except its validity. They follow from the cluster's id and the
/// common name. So [`Authority::issuer`] can sign without parsing the certificate.
fn authority_params(
    cluster: ClusterId,
    common_name: &str,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.subject_alt_names = dns_names(vec![check::authority_name(cluster)])?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(format!("{cluster}.quoit"))],
        excluded_subtrees: Vec::new(),
    });
    Ok(params)
}

fn dns_names(names: Vec<String>) -> Result<Vec<SanType>, AuthorityError> {
    names.into_iter().map(|name| Ok(SanType::DnsName(name.try_into()?))).collect()
}

/// The first and last moment of a validity of `days` days.
fn validity(
    days: u32,
    now: SystemTime,
) -> Result<(OffsetDateTime, OffsetDateTime), AuthorityError> {
    if days == 0 || days > DAYS_MAX {
        return Err(AuthorityError::Validity(days));
    }
    let now = since_1970(now)?;
    let length = Duration::from_secs(u64::from(days) * SECONDS_PER_DAY);
    Ok((date_time(now.saturating_sub(BACKDATED))?, date_time(now.saturating_add(length))?))
}

fn since_1970(time: SystemTime) -> Result<Duration, AuthorityError> {
    time.duration_since(UNIX_EPOCH).map_err(|_| AuthorityError::Clock)
}

/// A time since 1970 as certificates have it: to the second.
fn date_time(time: Duration) -> Result<OffsetDateTime, AuthorityError> {
    let seconds = i64::try_from(time.as_secs()).map_err(|_| AuthorityError::Clock)?;
    OffsetDateTime::from_unix_timestamp(seconds).map_err(|_| AuthorityError::Clock)
}

/// A serial number from the first 16 of these bytes. Its first byte is such that DER encodes the number as positive,
/// without leading zeros.
fn serial_number(bytes: &[u8]) -> SerialNumber {
    let mut bytes = bytes[..16].to_vec();
    bytes[0] = bytes[0] & 0x7f | 0x40;
    bytes.into()
}

fn random<const BYTES: usize>() -> Result<[u8; BYTES], AuthorityError> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|error| AuthorityError::Making(error.to_string()))?;
    Ok(bytes)
}
