//! Checks open connections again after a change of certificates. Connections that would be refused now are
//! closed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quoit_certificates::authority::Parsed;
use quoit_certificates::bearer::chain_of;
use quoit_quic::with_dates;
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};

use super::closing::Close;
use super::link::Link;
use super::shared::Shared;
use crate::audit::{AuditOutcome, Entry, Via};
use crate::log_target;

/// How often the wall clock is read while a certificate is valid. The clock may be set meanwhile.
const CLOCK_LOOK: Duration = Duration::from_secs(60);

/// Checks the certificates of all connections. A check takes a tenth of a millisecond, so other tasks may run
/// after each one.
pub(super) async fn revalidate_all(shared: Arc<Shared>) {
    for link in shared.links() {
        revalidate(&shared, &link);
        tokio::task::yield_now().await;
    }
}

/// Checks a new connection, if certificates were ever replaced: its handshake may have used the former ones.
/// Call it after the connection was registered. Then either this check or [`revalidate_all`] compares the
/// connection with the new certificates.
pub(super) fn revalidate_new(shared: &Shared, link: &Arc<Link>) {
    close_if_revoked(shared, link);
    if shared.tls().has_replaced {
        revalidate(shared, link);
    }
}

/// Closes a connection whose certificate the cluster record revokes. This verifies no signature, so it is quick.
pub(super) fn close_if_revoked(shared: &Shared, link: &Link) {
    let chain = chain_of(link.connection.peer_identity());
    if let Some(Err(error)) = chain.first().map(|own| shared.tls().revoked.check(own)) {
        close(shared, link, &error);
    }
}

/// Closes the connection of a client when its certificate expires.
pub(super) async fn close_when_expired(shared: Arc<Shared>, link: Arc<Link>) {
    let chain = chain_of(link.connection.peer_identity());
    let Some(Ok(own)) = chain.first().filter(|_| link.client_name().is_some()).map(Parsed::read)
    else {
        return;
    };
    // A certificate is valid during its last second.
    while let Ok(left) = (own.not_after + Duration::from_secs(1)).duration_since(SystemTime::now())
    {
        tokio::time::sleep(left.min(CLOCK_LOOK)).await;
    }
    revalidate(&shared, &link);
}

/// Notes a certificate that is not accepted in the audit log. TLS does not give out the name in one that fails its handshake.
pub(super) fn audit_stranger(
    shared: &Shared,
    name: Option<&str>,
    address: SocketAddr,
    reason: &str,
) {
    let Some((audit, _)) = shared.witnesses.get() else { return };
    audit.note(&Entry {
        who: name.unwrap_or("unknown").to_owned(),
        address: Some(address),
        via: Via::Quic,
        action: "authenticate",
        target: None,
        outcome: AuditOutcome::Unauthenticated,
        reason: Some(reason.to_owned()),
    });
}

fn revalidate(shared: &Shared, link: &Arc<Link>) {
    let chain = chain_of(link.connection.peer_identity());
    let Some((first, rest)) = chain.split_first() else { return };
    let Err(error) = shared.tls().verifier.verify_client_cert(first, rest, UnixTime::now()) else {
        return;
    };
    let is_revoked = matches!(error, Error::InvalidCertificate(CertificateError::Revoked));
    if !is_revoked && shared.is_dialled(link) {
        // The dialler replaces this connection with one that uses the new certificates. The old one stays
        // open only until its requests are answered.
        return;
    }
    close(shared, link, &error);
}

fn close(shared: &Shared, link: &Link, error: &Error) {
    let (address, error) = (link.address, error.to_string());
    let error = with_dates(&error);
    tracing::warn!(
        target: log_target::TRANSPORT_REVALIDATION,
        %address, %error, "closing a connection whose certificate is no longer accepted"
    );
    let reason = format!("its certificate is no longer accepted: {error}");
    Close::Refused.close(&link.connection, &reason);
    audit_stranger(shared, link.client_name(), address, &reason);
    shared.record_refusal(address, &reason);
}
