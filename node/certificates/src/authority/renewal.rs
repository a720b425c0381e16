//! Renews and revokes certificates.
//!
//! A renewed certificate has the same names, rights and key as the old one. So only one file changes, in one step,
//! and no private key is sent to the authority. Its serial number is new: to revoke one of the two does not revoke
//! the other.
//!
//! The authority signs a list of revoked certificates (CRL, RFC 5280) and keeps it in its directory. Nodes have
//! copies of this list (`[tls] revoked`).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quoit_ring::WallTime;
use quoit_ring::access::{Revocation, SERIAL_BYTES_MAX};
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};

use super::file::{read, replace};
use super::parsed::{Parsed, ParsedList};
use super::{
    AUTHORITY_CERTIFICATE, Authority, AuthorityError, DAYS_MAX, Subject, check, date_time,
    since_1970, validity,
};
use crate::bearer::bearer;

/// File name of the list of revoked certificates.
pub const REVOKED: &str = "revoked.pem";
/// Maximum number of certificates in a list.
const REVOKED_MAX: usize = 100_000;

/// The result of [`Authority::renew`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewed {
    /// The new certificate, as PEM text.
    pub certificate_pem: String,
    /// The node or client of the certificate.
    pub subject: Subject,
    /// The new serial number, as hexadecimal digits.
    pub serial: String,
}

impl Authority {
    /// Renews a certificate: the same names, rights and key, with a new validity. The certificate must have been
    /// signed by the authority in the directory `former`, and must not be in the list of revoked certificates there.
    /// `former` is this authority's own directory, unless this authority replaces another one.
    ///
    /// # Errors
    /// [`AuthorityError::NotIssued`] if the certificate cannot be renewed.
    pub fn renew(
        &self,
        path: &Path,
        former: &Path,
        days: u32,
        now: SystemTime,
    ) -> Result<Renewed, AuthorityError> {
        let parsed = read_issued(path, || read(&former.join(AUTHORITY_CERTIFICATE)))?;
        let not_issued = &not_issued(path);
        if revoked(former)?.0.iter().any(|(serial, _)| *serial == parsed.serial) {
            return Err(not_issued("it is revoked".to_owned()));
        }
        let subject = bearer(&parsed.der, self.cluster)
            .map_err(|error| not_issued(error.to_string()))
            .map(Subject::from)?;
        let key = parsed.public_key().map_err(not_issued)?;
        let (certificate_pem, serial) = self.sign(&subject, days, now, &key)?;
        Ok(Renewed { certificate_pem, subject, serial })
    }

    /// Adds serial numbers to the list of revoked certificates in this authority's directory. Returns the number of
    /// certificates in the list.
    ///
    /// # Errors
    /// [`AuthorityError::Unusable`] if the existing list cannot be read.
    pub fn revoke(
        &self,
        directory: &Path,
        serials: &[Vec<u8>],
        now: SystemTime,
    ) -> Result<usize, AuthorityError> {
        let (mut list, number) = revoked(directory)?;
        for serial in serials {
            if !list.iter().any(|(there, _)| there == serial) {
                list.push((serial.clone(), now));
            }
        }
        if list.len() > REVOKED_MAX {
            return Err(AuthorityError::Making(format!("a list holds at most {REVOKED_MAX}")));
        }
        let (_, next_update) = validity(DAYS_MAX, now)?;
        let revoked_certs = list.iter().map(|(serial, at)| {
            Ok(RevokedCertParams {
                serial_number: SerialNumber::from(serial.clone()),
                revocation_time: date_time(since_1970(*at)?)?,
                reason_code: None,
                invalidity_date: None,
            })
        });
        let now = since_1970(now)?;
        let params = CertificateRevocationListParams {
            this_update: date_time(now)?,
            next_update,
            // The greater number is the newer list, also if two lists are made within a second.
            crl_number: SerialNumber::from(now.as_secs().max(number.saturating_add(1))),
            issuing_distribution_point: None,
            revoked_certs: revoked_certs.collect::<Result<_, AuthorityError>>()?,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let pem = params.signed_by(&self.issuer()?)?.pem()?;
        replace(&directory.join(REVOKED), &pem, 0o644)?;
        Ok(list.len())
    }

    /// The revocation of a certificate of this authority, of which only the serial number is known.
    pub fn revocation(&self, serial: Vec<u8>) -> Revocation {
        Revocation { issuer: self.common_name.clone(), serial, expires: None }
    }

    /// The subject of a certificate, and its revocation.
    ///
    /// # Errors
    /// [`AuthorityError::NotIssued`] if another authority signed the certificate.
    pub fn revocation_of(&self, path: &Path) -> Result<(Subject, Revocation), AuthorityError> {
        let parsed = read_issued(path, || Ok(self.certificate_pem.clone()))?;
        let subject = bearer(&parsed.der, self.cluster)
            .map_err(|error| not_issued(path)(error.to_string()))?;
        let expires = parsed.not_after.duration_since(UNIX_EPOCH).ok();
        let expires = expires.and_then(|since| since.as_millis().try_into().ok()).map(WallTime);
        Ok((subject.into(), Revocation { issuer: parsed.issuer, serial: parsed.serial, expires }))
    }
}

/// Replaces the old certificate's file by the renewed certificate, in one step.
///
/// # Errors
/// [`AuthorityError::File`].
pub fn put_renewed(path: &Path, renewed: &Renewed) -> Result<(), AuthorityError> {
    replace(path, &renewed.certificate_pem, 0o644)
}

/// Parses a serial number in the format of `quoit ca show`. Colons between the digits are allowed.
///
/// # Errors
/// [`AuthorityError::Serial`].
pub fn parse_serial(text: &str) -> Result<Vec<u8>, AuthorityError> {
    let wrong = || AuthorityError::Serial(text.chars().take(64).collect());
    let digits: Vec<char> = text.chars().filter(|c| *c != ':').collect();
    if digits.is_empty() || digits.len() % 2 == 1 || digits.len() > 2 * SERIAL_BYTES_MAX {
        return Err(wrong());
    }
    let digit = |c: char| c.to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let bytes: Option<Vec<u8>> =
        digits.chunks(2).map(|pair| Some(digit(pair[0])? << 4 | digit(pair[1])?)).collect();
    let bytes = bytes.ok_or_else(wrong)?;
    Ok(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// The serial number of a revoked certificate, and the time of revocation.
type Revoked = (Vec<u8>, SystemTime);

/// The revoked certificates in the list of an authority, and the number of the list. Empty and 0 if there is no list
/// yet.
fn revoked(directory: &Path) -> Result<(Vec<Revoked>, u64), AuthorityError> {
    let path: PathBuf = directory.join(REVOKED);
    let pem = match fs::metadata(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok((Vec::new(), 0)),
        _ => read(&path)?,
    };
    let lists = ParsedList::read_pem(pem.as_bytes());
    let lists = lists.map_err(|message| AuthorityError::Unusable { path, message })?;
    let number = lists.iter().map(|list| list.number).max().unwrap_or_default();
    Ok((lists.into_iter().flat_map(|list| list.revoked).collect(), number))
}

/// The first certificate in a file. One of the authorities in the PEM text of `trusted` must have signed it.
fn read_issued(
    path: &Path,
    trusted: impl FnOnce() -> Result<String, AuthorityError>,
) -> Result<Parsed, AuthorityError> {
    let pem = read(path)?;
    let parsed = Parsed::read_pem(pem.as_bytes()).map_err(not_issued(path))?.swap_remove(0);
    // Check the signature at the beginning of the validity: an expired certificate can be renewed and revoked too.
    let valid_then = parsed.not_before + Duration::from_secs(1);
    check::is_issued(&trusted()?, &pem, since_1970(valid_then)?).map_err(not_issued(path))?;
    Ok(parsed)
}

fn not_issued(path: &Path) -> impl Fn(String) -> AuthorityError {
    |message| AuthorityError::NotIssued { path: path.to_owned(), message }
}
