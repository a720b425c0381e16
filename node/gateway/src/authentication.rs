//! Authentication of HTTP requests: which client sent a request, and what that client may do.
//!
//! [`Authentication`] holds what the files of `[http]` say: tokens, the server's certificate, and the
//! authority of clients' certificates. A reload replaces all of it at once; connections stay open.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quoit_certificates::authority::ClusterSecret;
use quoit_certificates::material::{TlsError, TlsMaterial, revocation_lists};
use quoit_certificates::roles::AccessRules;
use quoit_ring::ClusterId;
use quoit_ring::access::{Access as Recorded, AccessToken};
use rustls::pki_types::UnixTime;
use tokio_rustls::TlsAcceptor;

use crate::access::{Access, Remote, TokenError};
use crate::connections::OpenConnection;
use crate::signing_keys::SigningKeys;
use crate::tls::{self, Accepting, HttpsError};
use crate::{GatewaySettings, Host, Refusal};

/// Tokens or certificates that cannot be used. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum AuthenticationError {
    /// The file of tokens.
    #[error(transparent)]
    Tokens(#[from] TokenError),
    /// The server's certificate or key, or the authority of clients' certificates.
    #[error(transparent)]
    Https(#[from] HttpsError),
    /// The lists of revoked certificates.
    #[error(transparent)]
    Revoked(#[from] TlsError),
}

/// The tokens, certificates and rules by which HTTP requests are authenticated.
pub struct Authentication {
    pub(crate) access: Access,
    pub(crate) keys: SigningKeys,
    tls: Option<Accepting>,
    /// The number that tells this value from those before and after a reload.
    pub(crate) generation: u64,
}

/// The client of a connection, and the generation of [`Authentication`] that accepted the connection.
#[derive(Debug, Clone)]
pub struct Caller {
    pub(crate) connection: Arc<OpenConnection>,
    pub(crate) remote: Remote,
    pub(crate) generation: u64,
    pub(crate) is_of_s3: bool,
}

impl Caller {
    /// Whether the connection uses TLS, or comes from a proxy that has ended TLS.
    pub fn is_encrypted(&self) -> bool {
        self.remote.encrypted
    }

    /// Whether the client has connected to the port of the S3 endpoint.
    pub fn is_of_s3(&self) -> bool {
        self.is_of_s3
    }
}

/// Number of [`Authentication`]s that this process has opened; numbers their generations.
static GENERATIONS: AtomicU64 = AtomicU64::new(1);

impl std::fmt::Debug for Authentication {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authentication").finish_non_exhaustive()
    }
}

impl Authentication {
    /// Reads the files that `settings` names. Without the cluster `secret`, the tokens that are derived from it are refused.
    ///
    /// # Errors
    /// See [`AuthenticationError`], which names the file and the setting.
    pub fn open(
        settings: &GatewaySettings,
        rules: &AccessRules,
        cluster: ClusterId,
        own: &TlsMaterial,
        secret: Option<ClusterSecret>,
    ) -> Result<Self, AuthenticationError> {
        let revoked = revocation_lists(own)?;
        let tls = settings.tls.as_ref().map(|tls| tls::accepting(tls, &revoked)).transpose()?;
        let by_certificate =
            settings.tls.as_ref().is_some_and(|tls| tls.client_authority.is_some());
        let access = Access::new(
            settings.token_file.as_deref(),
            by_certificate,
            tls.is_some() || settings.plain_from_proxies,
        )?;
        let mut access = access.with_rules(rules.clone(), cluster);
        access.requires_token = settings.require_token || settings.plain_from_proxies;
        let keys = SigningKeys::new(std::mem::take(&mut access.texts), secret);
        Ok(Self { access, keys, tls, generation: GENERATIONS.fetch_add(1, Ordering::Relaxed) })
    }

    /// The lines of the file of tokens.
    pub fn tokens(&self) -> &[AccessToken] {
        &self.access.tokens
    }

    /// Accepts TLS connections; `None` if HTTPS is not configured.
    pub(crate) fn acceptor(&self) -> Option<TlsAcceptor> {
        self.tls.as_ref().map(|tls| tls.acceptor.clone())
    }

    /// Refuses a connection over which no request is accepted. Otherwise returns the rules of the cluster record.
    pub(crate) fn check_connection(
        &self,
        caller: &Caller,
        host: &dyn Host,
    ) -> Result<Arc<Recorded>, Refusal> {
        // The certificate was verified in the TLS handshake, with the files of that time. If they have
        // been reloaded since, it may be revoked now, or its authority removed: verify it again.
        if caller.generation != self.generation
            && let Some((certificate, others)) = caller.remote.certificates.split_first()
        {
            let verifier = self.tls.as_ref().and_then(|tls| tls.verifier.as_ref());
            let is_good = verifier.is_some_and(|verifier| {
                verifier.verify_client_cert(certificate, others, UnixTime::now()).is_ok()
            });
            if !is_good {
                let detail = "the certificate of this connection is no longer accepted";
                return Err(Refusal::Unauthenticated(detail));
            }
        }
        let recorded = host.access()?;
        if caller.remote.certificates.first().is_some_and(|own| host.revoked().check(own).is_err())
        {
            let detail = "the certificate of this connection is revoked";
            return Err(Refusal::Unauthenticated(detail));
        }
        self.access.check_encryption(&caller.remote)?;
        Ok(recorded)
    }
}
