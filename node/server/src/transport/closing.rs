//! Why connections end: the codes that are sent to the other side, and explanations of the errors of QUIC and
//! TLS.

use quinn::{Connection, ConnectionError, VarInt};
use quoit_quic::with_dates;

/// The code with which a connection is closed. A reason for people is sent with it. Never change a number:
/// other versions know them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum Close {
    /// This node stops.
    Stopping = 0,
    /// The other side sent invalid data, or a message that is not allowed at this point.
    Garbage = 1,
    /// The handshake failed because of the certificate, cluster, protocol version or cluster record.
    Refused = 2,
    /// The other side does not read, and too many messages wait for it.
    NotReading = 3,
    /// A newer connection of the same two nodes replaces this one.
    Replaced = 4,
    /// The other side is not a member any more, or its address has changed.
    NotMember = 5,
    /// This node has the maximum number of clients.
    TooMany = 6,
    /// The other side did not send an expected frame in time.
    TooSlow = 7,
    /// The client was idle, and this node needs the place for another client.
    Idle = 8,
    /// This node has only looked at the certificate, to see which member is at this address.
    Probed = 9,
    /// The two nodes have different numbers of shards, until one of them has split.
    Splitting = 10,
}

impl Close {
    pub(super) fn close(self, connection: &Connection, reason: &str) {
        connection.close(VarInt::from_u32(self as u32), reason.as_bytes());
    }

    /// Whether the other side closed the connection with this code.
    pub(super) fn is(self, error: &ConnectionError) -> bool {
        matches!(error, ConnectionError::ApplicationClosed(close)
            if close.error_code == VarInt::from_u32(self as u32))
    }
}

/// The reason that is sent with [`Close::NotReading`].
pub(super) const NOT_READING: &str = "this client does not read its answers";

/// Why a task ends its connection.
#[derive(Debug)]
pub(super) enum Fault {
    /// The connection has already ended. QUIC knows the reason.
    Lost,
    /// The connection must be closed with this code and reason.
    Close(Close, String),
}

impl Fault {
    pub(super) fn garbage(reason: impl ToString) -> Self {
        Self::Close(Close::Garbage, reason.to_string())
    }
}

/// TLS alerts that are likely in practice, each with an explanation of what is wrong with the certificate.
const ALERTS: &[(u8, &str)] = &[
    (42, "is not valid here (made for another node, or damaged)"),
    (43, "is not meant for this use"),
    (44, "was revoked"),
    (45, "has expired: have the authority issue a new one (or see whether a clock is wrong)"),
    (46, "was not accepted"),
    (48, "was issued by another authority than this cluster's"),
    // The signature is wrong because the other authority has the same name.
    (51, "was issued by another authority than this cluster's"),
    (116, "is missing"),
];
const ALERT_NO_APPLICATION_PROTOCOL: u8 = 120;

/// Explains to people why a connection ended.
pub(super) fn explain(error: &ConnectionError) -> String {
    with_dates(&explanation(error)).into_owned()
}

fn explanation(error: &ConnectionError) -> String {
    match error {
        ConnectionError::TransportError(error) => match alert(error.code.into()) {
            Some(alert) => explain_alert("its certificate", alert, &error.reason),
            None => format!("QUIC failed: {error}"),
        },
        ConnectionError::ConnectionClosed(close) => match alert(close.error_code.into()) {
            Some(alert) => {
                let reason = String::from_utf8_lossy(&close.reason);
                explain_alert("the other side refuses: our certificate", alert, &reason)
            }
            None => format!("the other side's QUIC closed it: {close}"),
        },
        ConnectionError::ApplicationClosed(close) => {
            format!("the other side closed it: {}", String::from_utf8_lossy(&close.reason))
        }
        ConnectionError::TimedOut => "the other side did not answer in time".into(),
        ConnectionError::Reset => "the other side has restarted".into(),
        ConnectionError::LocallyClosed => "closed by this node".into(),
        ConnectionError::VersionMismatch => "the other side speaks another version of QUIC".into(),
        ConnectionError::CidsExhausted => "QUIC ran out of connection ids".into(),
    }
}

/// The TLS alert in a QUIC error code. QUIC adds 0x100 to alerts.
fn alert(code: u64) -> Option<u8> {
    code.checked_sub(0x100).and_then(|alert| u8::try_from(alert).ok())
}

fn explain_alert(whose: &str, alert: u8, reason: &str) -> String {
    if alert == ALERT_NO_APPLICATION_PROTOCOL {
        return "it speaks neither Quoit's protocol for peers nor that for clients".into();
    }
    let words = ALERTS.iter().find(|(code, _)| *code == alert).map(|(_, words)| *words);
    match words {
        Some(words) => format!("{whose} {words} (TLS says: {reason})"),
        None => format!("TLS failed with alert {alert}: {reason}"),
    }
}
