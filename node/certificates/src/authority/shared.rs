//! An authority that all nodes derive from one shared secret (`[tls] secret_file`), so that each issues its own certificate.
//!
//! HKDF-SHA256 (RFC 5869) gives the cluster's id, the Ed25519 keys of the authority and of the nodes, and the secret of
//! access tokens. Ed25519 signatures need no random numbers, so all hosts compute the same certificates. The derivations
//! must never change.
//!
//! The secret is enough to issue any certificate. While it is replaced, the file has two secrets: nodes trust the authorities of
//! both, and issue with the first.

use std::fmt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use quoit_ring::ClusterId;
use rcgen::{KeyPair, date_time_ymd};
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::file::{read_bytes, write_new};
use super::secret::hkdf;
use super::{
    Authority, AuthorityError, ClusterSecret, Issued, OWNER_ONLY, SECONDS_PER_DAY, Subject,
    authority_params, common_name, hex, random, serial_number, since_1970, validity,
};

/// Length of a secret, in bytes.
const SECRET_BYTES: usize = 32;
/// Maximum number of secrets in the file.
const SECRETS_MAX: usize = 2;
/// How often a node's own certificate changes, in days.
const RENEWAL_DAYS: u64 = 10;
/// Validity of a node's own certificate, in days. It begins a day before the renewal, because clocks differ.
const OWN_DAYS: u32 = 30;
/// PKCS #8 encoding of an Ed25519 key, up to the seed (RFC 8410, section 7).
const ED25519_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

type Secret = [u8; SECRET_BYTES];

/// The one or two secrets of a file.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedSecret(Vec<Secret>);

impl fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedSecret").finish_non_exhaustive()
    }
}

impl SharedSecret {
    /// Writes a new secret, unless the file exists. Returns whether it has written one.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn create(path: &Path) -> Result<bool, AuthorityError> {
        // The folder of an existing secret may be read-only.
        if path.exists() {
            return Ok(false);
        }
        match write_new(path, &format!("{}\n", hex(&random::<SECRET_BYTES>()?)), OWNER_ONLY) {
            Err(AuthorityError::Exists(_)) => Ok(false),
            written => written.map(|()| true),
        }
    }

    /// Reads a file.
    ///
    /// # Errors
    /// [`AuthorityError::Unusable`], or that the file cannot be read.
    pub fn read(path: &Path) -> Result<Self, AuthorityError> {
        Self::parse(&read_bytes(path)?).map_err(|cause| {
            let message = format!(
                "{cause}; a secret is {SECRET_BYTES} random bytes, raw or on a line as 64 hexadecimal digits or base64, \
                 and `quoit ca secret FILE` makes one"
            );
            AuthorityError::Unusable { path: path.to_owned(), message }
        })
    }

    /// Whether a path leads to no file, and is a secret itself. No message may show such a path.
    pub fn is_given_as(path: &Path) -> bool {
        // A directory may have been put before the secret, and base64 has slashes of its own.
        let text = path.to_string_lossy();
        let mut ends = text.match_indices('/').map(|(at, _)| &text[at + 1..]).chain([&*text]);
        ends.any(|end| end.is_ascii() && Self::parse(end.as_bytes()).is_ok()) && !path.exists()
    }

    /// Reads the content of a file.
    ///
    /// # Errors
    /// What is wrong, as text for people. It contains no part of the content.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let secrets = match text_of(bytes) {
            Some(text) => {
                let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
                lines.take(SECRETS_MAX + 1).map(parse_line).collect::<Result<_, _>>()?
            }
            None => match bytes.split_first_chunk() {
                Some((raw, b"" | b"\n" | b"\r\n")) => vec![*raw],
                _ => return Err(format!("it has {} bytes, and is no text", bytes.len())),
            },
        };
        match secrets.len() {
            0 => Err("it is empty".to_owned()),
            count if count > SECRETS_MAX => Err(format!("it has more than {SECRETS_MAX} lines")),
            _ if secrets.iter().any(|it| it.iter().all(|byte| *byte == it[0])) => {
                Err("all its bytes are the same".to_owned())
            }
            _ => Ok(Self(secrets)),
        }
    }

    /// The bytes of the only secret; `None` if the file has two. A backup key has the same forms as a secret.
    pub fn only(&self) -> Option<[u8; SECRET_BYTES]> {
        self.0.first().copied().filter(|_| self.0.len() == 1)
    }

    /// The id of a cluster that is created with the first secret.
    pub fn cluster(&self) -> ClusterId {
        let derived = derive(&self.0[0], "cluster id");
        ClusterId(u128::from_be_bytes(*derived.first_chunk().expect("it has 32 bytes")))
    }

    /// The authority of the first secret. Its [`Authority::certificate_pem`] has the certificates of both.
    ///
    /// # Errors
    /// [`AuthorityError::Making`].
    pub fn authority(&self, cluster: ClusterId) -> Result<Authority, AuthorityError> {
        let mut authority = authority_of(&self.0[0], cluster)?;
        for other in &self.0[1..] {
            authority.certificate_pem += &authority_of(other, cluster)?.certificate_pem;
        }
        Ok(authority)
    }

    /// The certificate that a node uses at the time `now`. It stays the same for [`RENEWAL_DAYS`], so a node that calls
    /// this regularly renews it.
    ///
    /// The key never changes. So a node that has restarted recognises packets of its former connections, and tells the
    /// other side at once that these are gone.
    ///
    /// # Errors
    /// [`AuthorityError::Clock`], [`AuthorityError::Making`].
    pub fn issue_own(
        &self,
        cluster: ClusterId,
        node: &Subject,
        now: SystemTime,
    ) -> Result<Issued, AuthorityError> {
        let day = since_1970(now)?.as_secs() / SECONDS_PER_DAY;
        let first_day = (day - day % RENEWAL_DAYS).saturating_sub(1);
        let valid =
            validity(OWN_DAYS, UNIX_EPOCH + Duration::from_secs(first_day * SECONDS_PER_DAY))?;
        let names = node.names(cluster);
        let key = ed25519(&self.0[0], &format!("key of {}", names[0]))?;
        let serial = derive(&self.0[0], &format!("serial of {} {first_day}", names.join(" ")));
        let serial = serial_number(&serial);
        let certificate_pem = self.authority(cluster)?.sign_as(node, valid, serial, &key)?;
        Ok(Issued { certificate_pem, key_pem: key.serialize_pem() })
    }

    /// The secret from which nodes derive access tokens, unless `[access] secret_file` names another one.
    pub fn token_secret(&self) -> ClusterSecret {
        ClusterSecret(self.0.iter().map(|secret| hex(&derive(secret, "tokens"))).collect())
    }
}

/// The content of a file as text; `None` unless it has only printable ASCII characters and white space. For 32 random
/// bytes, the chance of that is less than 2^-43.
fn text_of(bytes: &[u8]) -> Option<String> {
    let narrowed = |units: &[u8], read: fn([u8; 2]) -> u16| -> Option<Vec<u8>> {
        units.chunks(2).map(|unit| u8::try_from(read(unit.try_into().ok()?)).ok()).collect()
    };
    let bytes = match bytes {
        [0xff, 0xfe, units @ ..] => narrowed(units, u16::from_le_bytes)?,
        [0xfe, 0xff, units @ ..] => narrowed(units, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => rest.to_vec(),
    };
    let is_text = bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    String::from_utf8(bytes).ok().filter(|_| is_text)
}

fn parse_line(line: &str) -> Result<Secret, String> {
    let digits: Option<Vec<u32>> = line.chars().map(|c| c.to_digit(16)).collect();
    let bytes = match digits {
        Some(digits) if digits.len() == 2 * SECRET_BYTES => {
            digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]).to_le_bytes()[0]).collect()
        }
        Some(digits) => {
            return Err(format!("it has a line of {} hexadecimal digits", digits.len()));
        }
        None if line.len() == SECRET_BYTES => {
            return Err(format!(
                "it has a line of {SECRET_BYTES} characters, and so short a text is not random enough"
            ));
        }
        None => {
            let standard = line.trim_end_matches('=').replace('-', "+").replace('_', "/");
            let decoded = STANDARD_NO_PAD.decode(standard);
            decoded.map_err(|_| format!("it has a line of {} characters", line.len()))?
        }
    };
    let length = bytes.len();
    bytes.try_into().map_err(|_| format!("it has a line with the base64 of {length} bytes"))
}

fn authority_of(secret: &Secret, cluster: ClusterId) -> Result<Authority, AuthorityError> {
    let key = ed25519(secret, "authority")?;
    let common_name = common_name(cluster, &key);
    let mut params = authority_params(cluster, &common_name)?;
    // The authority is valid as long as nodes have its secret.
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2220, 1, 1));
    let certificate_pem = params.self_signed(&key)?.pem();
    Ok(Authority { cluster, common_name, certificate_pem, key })
}

fn ed25519(secret: &Secret, purpose: &str) -> Result<KeyPair, AuthorityError> {
    let der = PrivatePkcs8KeyDer::from([&ED25519_PREFIX[..], &derive(secret, purpose)].concat());
    Ok(KeyPair::from_pkcs8_der_and_sign_algo(&der, &rcgen::PKCS_ED25519)?)
}

fn derive(secret: &Secret, purpose: &str) -> [u8; 32] {
    hkdf(b"quoit shared secret", secret, &[purpose.as_bytes()])
}

#[cfg(test)]
mod tests;
