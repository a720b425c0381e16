//! Checks certificates: who signed them, whose they are, and whether a key belongs to them.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use quoit_ring::ClusterId;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::file::unusable;
use super::parsed::certificates;
use super::{AuthorityError, Parsed, read};

/// When the first certificate in a PEM text becomes valid, as the time since 1970.
pub(crate) fn valid_from(certificate_pem: &str) -> Option<Duration> {
    let leaf = certificates(certificate_pem).ok()?.into_iter().next()?;
    Parsed::read(&leaf).ok()?.not_before.duration_since(UNIX_EPOCH).ok()
}

/// The cluster that the authority's certificate in a file names.
///
/// # Errors
/// [`AuthorityError::Unusable`], or that the file cannot be read.
pub fn cluster_of(path: &Path) -> Result<ClusterId, AuthorityError> {
    cluster_of_authority(&read(path)?).map_err(unusable(path))
}

/// Checks that one of the authorities signed a node's certificate, and that the certificate is valid for all of the
/// names at the time `now` (since 1970).
pub(crate) fn prove(
    authority_pem: &str,
    certificate_pem: &str,
    names: &[String],
    now: Duration,
) -> Result<(), String> {
    let authorities = certificates(authority_pem)?;
    let chain = certificates(certificate_pem)?;
    // A node is both server and client. A certificate that names no usages is good for both, as in a TLS handshake.
    verify(&authorities, &chain, now, KeyUsage::server_auth())?;
    verify(&authorities, &chain, now, KeyUsage::client_auth())?;
    let leaf = EndEntityCert::try_from(&chain[0]).map_err(|error| error.to_string())?;
    for name in names {
        let server = ServerName::try_from(name.as_str()).map_err(|error| error.to_string())?;
        leaf.verify_is_valid_for_subject_name(&server)
            .map_err(|_| format!("it is not the certificate of {name}"))?;
    }
    Ok(())
}

/// Checks that one of the authorities signed a certificate of a node or a client, and that the certificate was valid
/// at the time `then`.
pub(super) fn is_issued(
    authority_pem: &str,
    certificate_pem: &str,
    then: Duration,
) -> Result<(), String> {
    let (authorities, chain) = (certificates(authority_pem)?, certificates(certificate_pem)?);
    verify(&authorities, &chain, then, KeyUsage::client_auth())
}

/// The authority that signed a certificate, even if the certificate has expired.
pub(super) fn signer_of(authority_pem: &str, leaf: &CertificateDer<'static>) -> Option<Parsed> {
    let parsed = Parsed::read(leaf).ok()?;
    let then = (parsed.not_before + Duration::from_secs(1)).duration_since(UNIX_EPOCH).ok()?;
    let signed = |authority: &CertificateDer<'static>| {
        let (authority, chain) = (std::slice::from_ref(authority), std::slice::from_ref(leaf));
        verify(authority, chain, then, KeyUsage::client_auth()).is_ok()
    };
    let authority = certificates(authority_pem).ok()?.into_iter().find(signed)?;
    Parsed::read(&authority).ok()
}

fn verify(
    authorities: &[CertificateDer<'static>],
    chain: &[CertificateDer<'static>],
    now: Duration,
    usage: KeyUsage,
) -> Result<(), String> {
    let anchors: Vec<_> = authorities
        .iter()
        .map(anchor_from_trusted_cert)
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())?;
    let leaf = EndEntityCert::try_from(&chain[0]).map_err(|error| error.to_string())?;
    leaf.verify_for_usage(
        aws_lc_rs::default_provider().signature_verification_algorithms.all,
        &anchors,
        &chain[1..],
        UnixTime::since_unix_epoch(now),
        usage,
        None,
        None,
    )
    .map(drop)
    .map_err(in_words)
}

/// The cluster in the names of a certificate of a node, a client or an authority.
pub(super) fn cluster_named(certificate: &CertificateDer<'_>) -> Option<ClusterId> {
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    parsed.valid_dns_names().find_map(|name| {
        let name = name.strip_suffix(".quoit")?;
        name.rsplit_once('.')?.1.parse().ok()
    })
}

/// The DNS name in an authority's certificate. No other certificate has it.
pub(super) fn authority_name(cluster: ClusterId) -> String {
    format!("authority.{cluster}.quoit")
}

/// The cluster of the authorities in a PEM text. All of them must belong to the same one.
pub(crate) fn cluster_of_authority(pem: &str) -> Result<ClusterId, String> {
    let mut found = None;
    for certificate in certificates(pem)? {
        let parsed = EndEntityCert::try_from(&certificate).map_err(|error| error.to_string())?;
        let cluster: ClusterId = parsed
            .valid_dns_names()
            .find_map(|name| name.strip_prefix("authority.")?.strip_suffix(".quoit")?.parse().ok())
            .ok_or_else(|| "it is not the certificate of a cluster's authority".to_owned())?;
        match found {
            Some(other) if other != cluster => {
                return Err(format!("it has authorities of two clusters, {other} and {cluster}"));
            }
            _ => found = Some(cluster),
        }
    }
    Ok(found.expect("there is one certificate at least"))
}

/// Checks that a private key belongs to a certificate.
pub(crate) fn keys_match(certificate_pem: &str, key_pem: &str) -> Result<(), String> {
    let chain = certificates(certificate_pem)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
        .map_err(|error| format!("it holds no private key ({error})"))?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    match CertifiedKey::from_der(chain, key, &provider) {
        Ok(_) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err("it is not the key of the certificate".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}

fn in_words(error: webpki::Error) -> String {
    match error {
        webpki::Error::CertExpired { .. } => "it has expired".to_owned(),
        webpki::Error::CertNotValidYet { .. } => {
            "it is not valid yet (is this host's clock right?)".to_owned()
        }
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
            "another authority has signed it".to_owned()
        }
        webpki::Error::RequiredEkuNotFoundContext(context) => {
            if context.required.oid_values().eq(KeyUsage::client_auth().oid_values()) {
                "its extended key usage lacks clientAuth".to_owned()
            } else {
                "it is a client's certificate, not a node's".to_owned()
            }
        }
        error => error.to_string(),
    }
}
