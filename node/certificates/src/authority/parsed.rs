//! Parses certificates and lists of revoked certificates. Signatures are not checked here.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use quoit_revocation::{common_name, trimmed};
use quoit_ring::access::Hex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use time::OffsetDateTime;

/// DER encoding of the SubjectPublicKeyInfo of a P-256 key, up to the point itself.
const P256_PREFIX: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];

/// The public key of a certificate that is to be renewed.
pub(super) struct PublicKey(Vec<u8>);

impl rcgen::PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

/// The contents of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parsed {
    /// The whole certificate.
    pub der: CertificateDer<'static>,
    /// The common name.
    pub subject: String,
    /// The common name of the authority that the certificate claims as its issuer.
    pub issuer: String,
    /// The serial number, without leading zeros.
    pub serial: Vec<u8>,
    pub(crate) not_before: SystemTime,
    /// When the certificate expires.
    pub not_after: SystemTime,
    pub(crate) is_authority: bool,
    public_key: Vec<u8>,
}

impl Parsed {
    /// Parses DER, without checking the signature. The error is a message for people.
    pub fn read(der: &CertificateDer<'_>) -> Result<Self, String> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der)
            .map_err(|error| format!("it holds no readable certificate ({error})"))?;
        let validity = parsed.validity();
        Ok(Self {
            der: der.clone().into_owned(),
            subject: common_name(parsed.subject()),
            issuer: common_name(parsed.issuer()),
            serial: trimmed(parsed.raw_serial()),
            not_before: moment(validity.not_before.timestamp()),
            not_after: moment(validity.not_after.timestamp()),
            is_authority: parsed.is_ca(),
            public_key: parsed.public_key().raw.to_vec(),
        })
    }

    /// All certificates in a PEM text. A text without any is an error.
    pub fn read_pem(pem: &[u8]) -> Result<Vec<Self>, String> {
        certificates(pem)?.iter().map(Self::read).collect()
    }

    /// The public key. Only P-256 keys, the kind that this program creates, are supported.
    pub(super) fn public_key(&self) -> Result<PublicKey, String> {
        match self.public_key.strip_prefix(&P256_PREFIX) {
            Some(point) => Ok(PublicKey(point.to_vec())),
            None => Err("its key is no P-256 key: issue a new certificate instead".to_owned()),
        }
    }

    /// SHA-256 of the whole certificate, as hexadecimal digits.
    pub(crate) fn fingerprint(&self) -> String {
        hex(digest(&SHA256, &self.der).as_ref())
    }
}

/// A list of revoked certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedList {
    /// The common name of the authority that claims to have signed the list.
    pub issuer: String,
    /// The number of the list, which grows with each list of an authority; 0 if the list has none.
    pub(crate) number: u64,
    /// Serial numbers, without leading zeros, with the time of revocation.
    pub revoked: Vec<(Vec<u8>, SystemTime)>,
}

impl ParsedList {
    /// All lists in a PEM text, perhaps none.
    pub fn read_pem(pem: &[u8]) -> Result<Vec<Self>, String> {
        CertificateRevocationListDer::pem_slice_iter(pem)
            .map(|der| {
                Self::read(&der.map_err(|error| format!("it is not in PEM format ({error})"))?)
            })
            .collect()
    }

    /// Parses DER, without checking the signature. The error is a message for people.
    pub fn read(der: &CertificateRevocationListDer<'_>) -> Result<Self, String> {
        let (_, list) = x509_parser::parse_x509_crl(der)
            .map_err(|error| format!("it holds no readable list ({error})"))?;
        let revoked = list
            .iter_revoked_certificates()
            .map(|one| (trimmed(one.raw_serial()), moment(one.revocation_date.timestamp())));
        let number = list.crl_number().and_then(|number| number.try_into().ok());
        Ok(Self {
            issuer: common_name(list.issuer()),
            number: number.unwrap_or_default(),
            revoked: revoked.collect(),
        })
    }
}

/// The certificates in a PEM text. A text without any is an error.
pub(super) fn certificates(pem: impl AsRef<[u8]>) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_ref())
        .collect::<Result<_, _>>()
        .map_err(|error| format!("it is not in PEM format ({error})"))?;
    if all.is_empty() {
        return Err("it holds no certificate in PEM format".to_owned());
    }
    Ok(all)
}

fn moment(timestamp: i64) -> SystemTime {
    let seconds = Duration::from_secs(timestamp.unsigned_abs());
    let moment = if timestamp < 0 {
        UNIX_EPOCH.checked_sub(seconds)
    } else {
        UNIX_EPOCH.checked_add(seconds)
    };
    moment.unwrap_or(UNIX_EPOCH)
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    Hex(bytes).to_string()
}

/// Formats a time by RFC 3339, to the second.
pub fn date(moment: SystemTime) -> String {
    let seconds = match moment.duration_since(UNIX_EPOCH) {
        Ok(after) => i64::try_from(after.as_secs()).unwrap_or(i64::MAX),
        Err(error) => -i64::try_from(error.duration().as_secs()).unwrap_or(i64::MAX),
    };
    let Ok(date) = OffsetDateTime::from_unix_timestamp(seconds) else {
        return format!("{seconds} s since 1970");
    };
    format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}Z",
        date.year(),
        u8::from(date.month()),
        date.day(),
        date.hour(),
        date.minute(),
        date.second()
    )
}
