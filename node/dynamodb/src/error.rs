//! Errors in AWS's form: a status, a type and a message.
//!
//! SDKs repeat a request after [`Kind::Throttling`] and after any status of 500 or more. Invariant: if a write may be
//! done, by this attempt or an earlier one, its temporary failure is [`Kind::InternalServer`].

use std::fmt::Display;

use hyper::StatusCode;
use quoit_items::Item;
use serde::Serialize;

mod causes;

/// The beginning of many of AWS's messages.
pub(crate) const INVALID: &str = "One or more parameter values were invalid: ";

/// Runs a list of rules in order. Each has a condition under which the request is invalid, and AWS's message, as a
/// format string. The first broken rule ends the calling function with a `ValidationException`.
macro_rules! refuse_if {
    ($($is_broken:expr => $message:literal,)+) => {$(
        if $is_broken {
            return Err($crate::error::Error::invalid(format_args!($message)));
        }
    )+};
}
pub(crate) use refuse_if;

/// Why an operation has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) kind: Kind,
    pub(crate) message: String,
    /// The item for which a condition was false, if the request asks for it.
    pub(crate) item: Option<Item>,
}

/// AWS's types of errors. Nothing was changed, except after [`Kind::InternalServer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The body is no JSON, or has a wrong JSON type.
    Serialization,
    /// The request is invalid, or an update does not fit its item.
    Validation,
    /// The endpoint does not have the operation.
    UnknownOperation,
    /// The body is too large to be read.
    RequestTooLarge,
    ConditionalCheckFailed,
    ResourceNotFound,
    /// In place of [`Kind::ResourceNotFound`], for operations on backups.
    TableNotFound,
    ResourceInUse,
    LimitExceeded,
    /// A shard iterator is older than 15 minutes.
    ExpiredIterator,
    /// The records at a position of a stream have expired.
    TrimmedDataAccess,
    MissingAuthenticationToken,
    IncompleteSignature,
    UnrecognizedClient,
    InvalidSignature,
    AccessDenied,
    /// The node or the cluster is overloaded.
    Throttling,
    /// The cluster could not do the operation now.
    ServiceUnavailable,
    /// The outcome of a write is unknown, or an answer cannot be given.
    InternalServer,
}

impl Error {
    pub(crate) fn new(kind: Kind, message: impl Display) -> Self {
        Self { kind, message: message.to_string(), item: None }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(Kind::Validation, message)
    }

    /// The error of operations on items whose table does not exist.
    pub(crate) fn not_found() -> Self {
        Self::new(Kind::ResourceNotFound, "Requested resource not found")
    }

    pub(crate) fn timed_out() -> Self {
        Self::new(Kind::ServiceUnavailable, "The read was not answered in time: try again")
    }

    pub(crate) fn foreign_key() -> Self {
        Self::new(Kind::InternalServer, "A stored key does not match the table's schema")
    }

    /// Whether another attempt may succeed.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self.kind, Kind::Throttling | Kind::ServiceUnavailable | Kind::InternalServer)
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Json<'a> {
            #[serde(rename = "__type")]
            kind: String,
            #[serde(skip_serializing_if = "Option::is_none")]
            message: Option<&'a str>,
            #[serde(rename = "Message", skip_serializing_if = "Option::is_none")]
            capital_message: Option<&'a str>,
            #[serde(rename = "Item", skip_serializing_if = "Option::is_none")]
            item: Option<&'a Item>,
        }
        // AWS spells the member with a capital for these two types.
        let is_capital = matches!(self.kind, Kind::Serialization | Kind::AccessDenied);
        let json = Json {
            kind: format!("{}#{}", self.kind.namespace(), self.kind.name()),
            message: (!is_capital).then_some(&self.message),
            capital_message: is_capital.then_some(&self.message),
            item: self.item.as_ref(),
        };
        serde_json::to_vec(&json).expect("all keys are strings")
    }
}

impl Kind {
    /// The name by which programs recognise the error.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Serialization => "SerializationException",
            Self::Validation => "ValidationException",
            Self::UnknownOperation => "UnknownOperationException",
            Self::RequestTooLarge => "RequestEntityTooLarge",
            Self::ConditionalCheckFailed => "ConditionalCheckFailedException",
            Self::ResourceNotFound => "ResourceNotFoundException",
            Self::TableNotFound => "TableNotFoundException",
            Self::ResourceInUse => "ResourceInUseException",
            Self::LimitExceeded => "LimitExceededException",
            Self::ExpiredIterator => "ExpiredIteratorException",
            Self::TrimmedDataAccess => "TrimmedDataAccessException",
            Self::MissingAuthenticationToken => "MissingAuthenticationTokenException",
            Self::IncompleteSignature => "IncompleteSignatureException",
            Self::UnrecognizedClient => "UnrecognizedClientException",
            Self::InvalidSignature => "InvalidSignatureException",
            Self::AccessDenied => "AccessDeniedException",
            Self::Throttling => "ThrottlingException",
            Self::ServiceUnavailable => "ServiceUnavailable",
            Self::InternalServer => "InternalServerError",
        }
    }

    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::RequestTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::ServiceUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::InternalServer => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    fn namespace(self) -> &'static str {
        match self {
            Self::Validation => "com.amazon.coral.validate",
            Self::Throttling | Self::ServiceUnavailable => "com.amazon.coral.availability",
            Self::ConditionalCheckFailed
            | Self::ResourceNotFound
            | Self::TableNotFound
            | Self::ResourceInUse
            | Self::LimitExceeded
            | Self::ExpiredIterator
            | Self::TrimmedDataAccess
            | Self::InternalServer => "com.amazonaws.dynamodb.v20120810",
            Self::Serialization
            | Self::UnknownOperation
            | Self::RequestTooLarge
            | Self::MissingAuthenticationToken
            | Self::IncompleteSignature
            | Self::UnrecognizedClient
            | Self::InvalidSignature
            | Self::AccessDenied => "com.amazon.coral.service",
        }
    }
}
