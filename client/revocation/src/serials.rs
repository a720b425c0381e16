//! Certificates that are revoked by their issuer and serial number, and the verifiers of TLS that refuse them.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

/// For each certificate: the [`common_name`] of its issuer, and its [`trimmed`] serial number.
type Serials = BTreeSet<(String, Vec<u8>)>;

/// A set of revoked certificates. Clones share the set, so a change reaches all verifiers at once.
#[derive(Debug, Clone, Default)]
pub struct RevokedSerials(Arc<RwLock<Serials>>);

impl RevokedSerials {
    /// Replaces the set by these issuers and serial numbers. Returns whether a certificate was added.
    pub fn replace<'a>(&self, certificates: impl Iterator<Item = (&'a str, &'a [u8])>) -> bool {
        let new: Serials =
            certificates.map(|(issuer, serial)| (issuer.into(), serial.into())).collect();
        let mut serials = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let has_grown = !new.is_subset(&serials);
        *serials = new;
        has_grown
    }

    /// Refuses a certificate of the set, with the error that a signed list would cause.
    pub fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let serials = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if serials.is_empty() {
            return Ok(());
        }
        let parsed = x509_parser::parse_x509_certificate(certificate);
        let (_, parsed) = parsed.map_err(|_| CertificateError::BadEncoding)?;
        match serials.contains(&(common_name(parsed.issuer()), trimmed(parsed.raw_serial()))) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }

    /// A verifier that accepts what `inner` accepts, except the certificates of this set.
    pub fn refusing<V: ?Sized>(&self, inner: Arc<V>) -> Arc<Refusing<V>> {
        Arc::new(Refusing { revoked: self.clone(), inner })
    }
}

/// See [`RevokedSerials::refusing`].
#[derive(Debug)]
pub struct Refusing<V: ?Sized> {
    revoked: RevokedSerials,
    inner: Arc<V>,
}

impl<V: ServerCertVerifier + ?Sized> ServerCertVerifier for Refusing<V> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified =
            self.inner.verify_server_cert(certificate, intermediates, name, ocsp, now)?;
        self.revoked.check(certificate).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

impl<V: ClientCertVerifier + ?Sized> ClientCertVerifier for Refusing<V> {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.inner.verify_client_cert(certificate, intermediates, now)?;
        self.revoked.check(certificate).map(|()| verified)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// The common name in a distinguished name, or the whole name if it has none.
pub fn common_name(name: &x509_parser::x509::X509Name<'_>) -> String {
    let first = name.iter_common_name().next().and_then(|name| name.as_str().ok());
    first.map_or_else(|| name.to_string(), str::to_owned)
}

/// A serial number without leading zeros. DER adds a zero byte in front of some numbers.
pub fn trimmed(serial: &[u8]) -> Vec<u8> {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    serial[zeros..].to_vec()
}
