//! Checks open connections again after a change of certificates. Connections that would be refused now are
//! closed.

use std::sync::Arc;

use quoit_certificates::bearer::chain_of;
use quoit_quic::with_dates;
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};

use super::closing::Close;
use super::link::Link;
use super::shared::Shared;
use crate::log_target;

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
    shared.record_refusal(address, &reason);
}
