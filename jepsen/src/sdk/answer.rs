//! What the answer to one attempt means.

use quoit_signature::Timestamp;
use serde_json::Value as Json;

/// The end of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Done(Json),
    ConditionFalse(Json),
    /// This attempt has no effect, and another one may succeed.
    Refused {
        reason: String,
        /// The node's time, if the time of the signature was too far from it.
        node_time: Option<Timestamp>,
    },
    /// This attempt may have an effect.
    Unknown(String),
    /// An error that no fault justifies, such as a missing table. An SDK would pass it to its program.
    Unexpected(String),
}

impl Answer {
    pub(super) fn of(status: u16, body: &[u8]) -> Self {
        let Ok(json) = serde_json::from_slice::<Json>(body) else {
            return Self::Unexpected(format!("{status} {}", String::from_utf8_lossy(body)));
        };
        let kind = json["__type"].as_str().and_then(|name| name.rsplit('#').next()).unwrap_or("");
        let message = json["message"].as_str().or(json["Message"].as_str()).unwrap_or("");
        let reason = format!("{status} {kind}: {message}");
        match (status, kind) {
            (200, _) => Self::Done(json),
            (400, "ConditionalCheckFailedException") => Self::ConditionFalse(json),
            (400, "ThrottlingException") | (503, _) => Self::Refused { reason, node_time: None },
            (400, "InvalidSignatureException") => match node_time(message) {
                None => Self::Unexpected(reason),
                node_time => Self::Refused { reason, node_time },
            },
            (500, _) => Self::Unknown(reason),
            _ => Self::Unexpected(reason),
        }
    }

    pub(super) fn not_sent(reason: &str) -> Self {
        Self::Refused { reason: format!("not sent: {reason}"), node_time: None }
    }
}

/// The node's time in a message such as `Signature expired: ... (20150830T123600Z - 15 min.)`.
fn node_time(message: &str) -> Option<Timestamp> {
    let (_, rest) = message.split_once('(')?;
    Timestamp::parse(rest.split(' ').next()?)
}
