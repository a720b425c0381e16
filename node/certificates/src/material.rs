//! The contents of a node's certificate files, from which the transport and the gateway make their TLS settings.

use quoit_revocation::newest_lists;
use quoit_ring::NodeId;
use rustls::pki_types::CertificateRevocationListDer;

use crate::authority::{Parsed, ParsedList};
use crate::bearer::BearerError;

/// The certificates and the key of a node, as PEM text.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsMaterial {
    /// The certificate of the cluster's authority (several while it is being replaced).
    pub authority_pem: Vec<u8>,
    /// The node's certificate, followed by intermediates, if any.
    pub certificate_pem: Vec<u8>,
    /// The private key of the node's certificate.
    pub key_pem: Vec<u8>,
    /// The authorities' lists of revoked certificates; empty where there are none.
    pub revoked_pem: Vec<u8>,
    /// The authorities of HTTP clients, if any are configured. `revoked_pem` may contain their lists too.
    pub http_authority_pem: Vec<u8>,
}

impl std::fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsMaterial").finish_non_exhaustive()
    }
}

/// Why a node cannot use its certificates or key. Nothing was changed; correct the files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A PEM text cannot be read.
    #[error("{what} cannot be read: {why}")]
    Pem {
        /// Which text.
        what: &'static str,
        /// What is wrong with the text.
        why: String,
    },
    /// The key does not belong to the certificate.
    #[error(
        "the node's key does not belong to its certificate: use the pair that was made together"
    )]
    KeyMismatch,
    /// The certificate was not issued by the configured authority.
    #[error(
        "the node's certificate was not issued by the authority that is given: use the certificate \
         and the authority of one cluster"
    )]
    ForeignAuthority,
    /// The certificate has expired.
    #[error("the node's certificate expired {0} ago: have the authority issue a new one")]
    Expired(
        /// How long ago, for people.
        String,
    ),
    /// The certificate is not valid yet.
    #[error(
        "the node's certificate becomes valid only in {0}: see whether this machine's clock is right"
    )]
    NotYetValid(
        /// How long until it is valid, for people.
        String,
    ),
    /// A revocation list was issued by an authority that is not configured.
    #[error(
        "the list of revoked certificates of {0:?} cannot be used, because no authority of that name is \
         trusted: take it out, or trust that authority"
    )]
    ForeignList(
        /// The name of the authority that issued the list.
        String,
    ),
    /// The certificate is on a revocation list.
    #[error("the node's certificate is revoked: have the authority issue a new one")]
    Revoked,
    /// The certificate is valid, but not for this purpose.
    #[error("the node's certificate cannot be used: {0}")]
    Unusable(
        /// The reason.
        String,
    ),
    /// The certificate names no node or client of this cluster.
    #[error("the node's certificate is not one of this cluster: {0}")]
    Bearer(#[source] BearerError),
    /// The certificate belongs to another node, or to a client.
    #[error("the certificate belongs to {found}, not to node {wanted}: give each node its own")]
    WrongNode {
        /// The bearer of the certificate.
        found: String,
        /// The node that should be the bearer.
        wanted: NodeId,
    },
}

/// The newest revocation list of each authority. Fails if a list was issued by an authority that is not
/// configured.
pub fn revocation_lists(
    material: &TlsMaterial,
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let TlsMaterial { revoked_pem, authority_pem, http_authority_pem, .. } = material;
    let wrong = |why: String| TlsError::Pem { what: "the list of revoked certificates", why };
    if revoked_pem.is_empty() {
        return Ok(Vec::new());
    }
    let mut authorities = Parsed::read_pem(authority_pem).map_err(wrong)?;
    if !http_authority_pem.is_empty() {
        authorities.extend(Parsed::read_pem(http_authority_pem).map_err(wrong)?);
    }
    let foreign = |list: &ParsedList| !authorities.iter().any(|one| one.subject == list.issuer);
    if let Some(list) = ParsedList::read_pem(revoked_pem).map_err(wrong)?.into_iter().find(foreign)
    {
        return Err(TlsError::ForeignList(list.issuer));
    }
    newest_lists(revoked_pem).map_err(wrong)
}
