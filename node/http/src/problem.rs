//! Error answers: problem documents (RFC 9457). Each has a type by which programs recognise the problem. The problem
//! of a write also says whether the write may have been done.

use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use quoit_client::Context;
use serde::Serialize;
use serde_json::Value as Json;

use crate::response::{self, Response};
use crate::tag::context_header;

const PROBLEM_JSON: HeaderValue = HeaderValue::from_static("application/problem+json");
/// The authentication scheme that `WWW-Authenticate` names.
const SCHEME: HeaderValue = HeaderValue::from_static("Bearer realm=\"quoit\"");
/// Value of `Retry-After` for problems that pass, in seconds.
const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("1");
/// Header with the id of a change whose outcome is unknown.
const CHANGE_ID: HeaderName = HeaderName::from_static("quoit-change-id");

/// The kinds of problems. Each has a status, a type and a title: see [`Kind::parts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The request is malformed.
    Invalid,
    /// The request has no valid token, and its client no valid certificate.
    Unauthorized,
    /// The client is known, but lacks the right to do this.
    Forbidden,
    /// The connection is not encrypted, and must be.
    HttpsRequired,
    /// `Host` names another host.
    ForeignHost,
    /// This node has no such path.
    NoSuchPath,
    /// The cluster has no such table.
    UnknownTable,
    /// The table has no index with this name.
    UnknownIndex,
    /// An index with this name has another definition.
    IndexDiffers,
    /// The index does not answer queries yet.
    IndexNotActive,
    /// The key has no value.
    Absent,
    /// The path does not support the method.
    MethodNotAllowed,
    /// HTTP has no such method.
    UnknownMethod,
    /// The answer has none of the media types that the request accepts.
    NotAcceptable,
    /// The request body did not arrive in time.
    TooSlow,
    /// A table of this name exists with other options.
    TableDiffers,
    /// The key has the maximum number of siblings already.
    TooManySiblings,
    /// The table has no feed.
    NoFeed,
    /// The next event of a cursor is not kept any more.
    CursorExpired,
    /// The feed was turned off, and has no event after the cursor.
    FeedEnded,
    /// The condition of the request is false.
    PreconditionFailed,
    /// Other transactions have had the keys in each try of a transaction.
    TransactionConflict,
    /// Another transaction has used the idempotency id.
    IdempotencyMismatch,
    /// The request body exceeds a limit.
    TooLarge,
    /// The key exceeds its limit.
    KeyTooLong,
    /// The range of a read begins after the end of the object.
    BeyondEnd,
    /// The media type or the encoding of the request body is not supported.
    UnsupportedMediaType,
    /// The request is well-formed, but this table or cluster, or any, cannot satisfy it. An example is a level that
    /// needs more replicas than the table has.
    CannotBeHad,
    /// The key, the item or the edit does not fit the schema of the table, or the edit does not fit the present item.
    Unfit,
    /// The request needs a context.
    ContextRequired,
    /// Too many requests are in progress. The request is certainly not done.
    Overloaded,
    /// The table exceeds its rate. The request is certainly not done.
    Throttled,
    /// The table has reached the limit of its size. The write is certainly not done.
    TableFull,
    /// Too few replicas, or no node at all, can be reached. A write is certainly not done.
    Unavailable,
    /// The time of the request is over. If it was a write, it is certainly not done, and will not be.
    TimedOut,
    /// A write may have been done, or may still be.
    UnknownOutcome,
    /// The stored value is damaged on the replicas.
    Damaged,
    /// A bug in the node.
    Internal,
}

impl Kind {
    /// The status, the last part of the type, and the title. The types are part of the API and never change.
    fn parts(self) -> (StatusCode, &'static str, &'static str) {
        use StatusCode as S;
        match self {
            Self::Invalid => (S::BAD_REQUEST, "invalid", "Invalid request"),
            Self::Unauthorized => (S::UNAUTHORIZED, "unauthorized", "Authentication required"),
            Self::Forbidden => (S::FORBIDDEN, "forbidden", "Not allowed for this role"),
            Self::HttpsRequired => (S::FORBIDDEN, "https-required", "HTTPS required"),
            Self::ForeignHost => (S::MISDIRECTED_REQUEST, "foreign-host", "Host name not accepted"),
            Self::NoSuchPath => (S::NOT_FOUND, "no-such-path", "No such path"),
            Self::UnknownTable => (S::NOT_FOUND, "unknown-table", "No such table"),
            Self::UnknownIndex => (S::NOT_FOUND, "unknown-index", "No such index"),
            Self::IndexDiffers => {
                (S::CONFLICT, "index-differs", "The index exists with another definition")
            }
            Self::IndexNotActive => {
                (S::CONFLICT, "index-not-active", "The index is not active yet")
            }
            Self::Absent => (S::NOT_FOUND, "absent", "The key has no value"),
            Self::MethodNotAllowed => {
                (S::METHOD_NOT_ALLOWED, "method-not-allowed", "Method not allowed")
            }
            Self::UnknownMethod => (S::NOT_IMPLEMENTED, "unknown-method", "Unknown method"),
            Self::NotAcceptable => (S::NOT_ACCEPTABLE, "not-acceptable", "No acceptable format"),
            Self::TooSlow => (S::REQUEST_TIMEOUT, "too-slow", "Request body timed out"),
            Self::TableDiffers => {
                (S::CONFLICT, "table-differs", "The table exists with other options")
            }
            Self::TooManySiblings => (S::CONFLICT, "too-many-siblings", "Too many siblings"),
            Self::NoFeed => (S::CONFLICT, "no-feed", "The table has no feed"),
            Self::CursorExpired => (S::GONE, "cursor-expired", "The cursor has expired"),
            Self::FeedEnded => (S::GONE, "feed-ended", "The feed has ended"),
            Self::PreconditionFailed => {
                (S::PRECONDITION_FAILED, "precondition-failed", "Condition not met")
            }
            Self::TransactionConflict => {
                (S::CONFLICT, "transaction-conflict", "Conflict with other transactions")
            }
            Self::IdempotencyMismatch => (
                S::UNPROCESSABLE_ENTITY,
                "idempotency-mismatch",
                "The idempotency key belongs to another transaction",
            ),
            Self::TooLarge => (S::PAYLOAD_TOO_LARGE, "too-large", "Request body too large"),
            Self::KeyTooLong => (S::URI_TOO_LONG, "key-too-long", "Key too long"),
            Self::BeyondEnd => (
                S::RANGE_NOT_SATISFIABLE,
                "beyond-end",
                "The range is beyond the end of the object",
            ),
            Self::UnsupportedMediaType => {
                (S::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type", "Unsupported media type")
            }
            Self::CannotBeHad => (
                S::UNPROCESSABLE_ENTITY,
                "cannot-be-had",
                "This table or cluster cannot satisfy the request",
            ),
            Self::Unfit => (
                S::UNPROCESSABLE_ENTITY,
                "unfit",
                "The request does not fit the table's schema or the item",
            ),
            Self::ContextRequired => {
                (S::PRECONDITION_REQUIRED, "context-required", "Context required")
            }
            Self::Overloaded => (S::SERVICE_UNAVAILABLE, "overloaded", "Overloaded"),
            Self::Throttled => (S::TOO_MANY_REQUESTS, "throttled", "The table exceeds its rate"),
            Self::TableFull => (S::INSUFFICIENT_STORAGE, "table-full", "The table is full"),
            Self::Unavailable => {
                (S::SERVICE_UNAVAILABLE, "unavailable", "Not enough replicas available")
            }
            Self::TimedOut => (S::GATEWAY_TIMEOUT, "timed-out", "Timed out"),
            Self::UnknownOutcome => {
                (S::GATEWAY_TIMEOUT, "unknown-outcome", "Unknown whether the write is done")
            }
            Self::Damaged => (S::BAD_GATEWAY, "damaged", "The stored value is damaged"),
            Self::Internal => (S::INTERNAL_SERVER_ERROR, "internal", "Internal error"),
        }
    }
}

/// Whether a failed write may have changed the data. In JSON: `not_done` or `unknown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum WriteOutcome {
    /// The write is certainly not done, and will not be.
    NotDone,
    /// The write may have been done, or may still be.
    Unknown,
}

/// An error answer that is being built. Send it as its [`Document`].
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Problem {
    #[serde(skip)]
    pub(crate) kind: Kind,
    /// Whether a node has searched the key for the change, so that the outcome holds for its earlier attempts too.
    #[serde(skip)]
    pub(crate) is_searched: bool,
    detail: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<WriteOutcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    answered: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    required: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    change_id: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<Box<Json>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reasons: Option<Box<Json>>,
    #[serde(skip)]
    headers: Vec<(HeaderName, HeaderValue)>,
}

/// The problem document, as JSON.
#[derive(Debug, Serialize)]
pub(crate) struct Document<'a> {
    #[serde(rename = "type")]
    kind: String,
    title: &'static str,
    status: u16,
    #[serde(flatten)]
    problem: &'a Problem,
}

impl Problem {
    /// A problem of this kind. `detail` tells people what happened and what to do.
    pub(crate) fn new(kind: Kind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            is_searched: false,
            detail: detail.into(),
            outcome: None,
            answered: None,
            required: None,
            change_id: None,
            old: None,
            reasons: None,
            headers: Vec::new(),
        }
    }

    /// A problem of the kind [`Kind::Invalid`].
    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Kind::Invalid, detail)
    }

    /// The problem of a write that is certainly not done.
    pub(crate) fn not_done(kind: Kind, detail: impl Into<String>) -> Self {
        Self::new(kind, detail).with_outcome(WriteOutcome::NotDone)
    }

    /// The problem of a write that may be done.
    pub(crate) fn unknown(detail: impl Into<String>) -> Self {
        Self::new(Kind::UnknownOutcome, detail).with_outcome(WriteOutcome::Unknown)
    }

    /// Adds whether the write may have been done.
    pub(crate) fn with_outcome(mut self, outcome: WriteOutcome) -> Self {
        self.outcome = Some(outcome);
        self
    }

    /// Whether the write may have been done.
    pub(crate) fn is_unknown(&self) -> bool {
        self.outcome == Some(WriteOutcome::Unknown)
    }

    /// The explanation for people.
    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    /// Adds how many replicas have answered, and how many were required.
    pub(crate) fn with_replicas(mut self, answered: Option<u8>, required: Option<u8>) -> Self {
        (self.answered, self.required) = (answered, required);
        self
    }

    /// Adds the id with which a change or a transaction can be repeated whose outcome is unknown. It is in the document and in a header.
    pub(crate) fn with_change_id(mut self, id: impl ToString) -> Self {
        self.change_id = Some(id.to_string().into());
        self
    }

    /// Adds the item for which the condition of an edit is false; `null` if the key has none.
    pub(crate) fn with_old(mut self, item: Json) -> Self {
        self.old = Some(Box::new(item));
        self
    }

    /// Adds the reason for each key of a refused transaction.
    pub(crate) fn with_reasons(mut self, reasons: Json) -> Self {
        self.reasons = Some(Box::new(reasons));
        self
    }

    /// The problem of a request that repeats the change with this id (see `repetition`).
    pub(crate) fn of_repetition(mut self, id: Option<Box<str>>) -> Self {
        if self.is_searched {
            return self;
        }
        if !self.is_unknown() {
            self.detail.push_str(
                "; this says nothing about an earlier attempt: whether a repeated change is done is still unknown",
            );
        }
        Self { outcome: Some(WriteOutcome::Unknown), change_id: id.or(self.change_id), ..self }
    }

    /// Adds a header to the answer.
    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Adds the header with the context of a key, unless the context is empty.
    pub(crate) fn with_context(mut self, context: &Context) -> Self {
        self.headers.extend(context_header(context));
        self
    }

    /// Closes the connection after the answer. Needed wherever the request body may not have been read to its end.
    pub(crate) fn closing(self) -> Self {
        self.with_header(CONNECTION, HeaderValue::from_static("close"))
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.kind.parts().0
    }

    /// The JSON document, also for a line of a longer answer.
    pub(crate) fn document(&self) -> Document<'_> {
        let (status, name, title) = self.kind.parts();
        let kind = format!("urn:quoit:problem:{name}");
        Document { kind, title, status: status.as_u16(), problem: self }
    }

    /// The problem as the answer to a request.
    pub(crate) fn into_response(self) -> Response {
        let body = response::json_text(&self.document());
        let mut response = response::with_body(self.status(), PROBLEM_JSON, body);
        let headers = response.headers_mut();
        if matches!(self.kind, Kind::Overloaded | Kind::Throttled | Kind::Unavailable) {
            headers.insert(RETRY_AFTER, RETRY_AFTER_SECONDS);
        }
        if self.kind == Kind::Unauthorized {
            headers.insert(WWW_AUTHENTICATE, SCHEME);
        }
        if let Some(id) = &self.change_id {
            let id = HeaderValue::from_str(id);
            headers.insert(CHANGE_ID, id.expect("an id is hexadecimal digits"));
        }
        headers.extend(self.headers);
        response
    }
}

#[cfg(test)]
mod tests {
    use quoit_gateway::Refusal;

    use super::*;

    #[test]
    fn a_refused_caller_gets_the_status_of_the_reason_and_is_disconnected() {
        for (refusal, status) in [
            (Refusal::Unauthenticated("send a token"), 401),
            (Refusal::HttpsRequired, 403),
            (Refusal::ForeignHost, 421),
            (Refusal::RulesUnknown("starting"), 503),
        ] {
            let response = Problem::from(refusal).into_response();
            assert_eq!(response.status().as_u16(), status);
            assert_eq!(response.headers()[CONNECTION], "close");
        }
    }

    #[test]
    fn an_unauthorized_answer_names_the_authentication_scheme() {
        let response = Problem::new(Kind::Unauthorized, "show a token").into_response();
        assert_eq!(response.headers()[WWW_AUTHENTICATE], "Bearer realm=\"quoit\"");
    }
}
