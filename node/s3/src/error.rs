//! The errors of S3, and which of them stands for each failure of the gateway and of the client library.

use hyper::StatusCode;
use hyper::header::HeaderName;
use quoit_client::objects::{BucketError, ObjectError};
use quoit_client::{Cause, Class};
use quoit_client::{ReadError, TableChangeError, TableError, with_sources};
use quoit_gateway::{HeadRefusal, Refusal, SignatureRefusal};
use quoit_signature::s3::Mistake;

use crate::xml::Document;

/// The codes of errors, spelled as in S3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    AccessDenied,
    AccessForbidden,
    AuthorizationHeaderMalformed,
    AuthorizationQueryParametersError,
    BadDigest,
    BadRequest,
    BucketAlreadyExists,
    BucketNotEmpty,
    EntityTooLarge,
    EntityTooSmall,
    IncompleteBody,
    InternalError,
    InvalidAccessKeyId,
    InvalidArgument,
    InvalidBucketName,
    InvalidDigest,
    InvalidPart,
    InvalidPartOrder,
    InvalidRange,
    InvalidRequest,
    InvalidStorageClass,
    InvalidURI,
    KeyTooLongError,
    MalformedXML,
    MaxMessageLengthExceeded,
    MetadataTooLarge,
    MethodNotAllowed,
    MissingContentLength,
    NoSuchBucket,
    NoSuchBucketPolicy,
    NoSuchCORSConfiguration,
    NoSuchKey,
    NoSuchLifecycleConfiguration,
    NoSuchPublicAccessBlockConfiguration,
    NoSuchTagSet,
    NoSuchUpload,
    NoSuchWebsiteConfiguration,
    NotImplemented,
    ObjectLockConfigurationNotFoundError,
    OwnershipControlsNotFoundError,
    PreconditionFailed,
    QuotaExceeded,
    ReplicationConfigurationNotFoundError,
    RequestTimeTooSkewed,
    RequestTimeout,
    ServerSideEncryptionConfigurationNotFoundError,
    ServiceUnavailable,
    SignatureDoesNotMatch,
    SlowDown,
    TooManyBuckets,
    XAmzContentSHA256Mismatch,
}

/// The answer to a request that has failed. Only after [`Code::InternalError`] may it be done nonetheless.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
    /// A header that the answer needs.
    pub(crate) header: Option<(HeaderName, String)>,
}

impl Code {
    /// The code for a failure that has no special one.
    fn of(class: Class) -> Self {
        match class.cause {
            _ if class.is_unknown => Self::InternalError,
            Cause::Invalid | Cause::Conflict => Self::InvalidRequest,
            Cause::Forbidden => Self::AccessDenied,
            Cause::Missing => Self::NoSuchBucket,
            Cause::Overloaded | Cause::Throttled => Self::SlowDown,
            // AWS has no limit of size. This is the answer of Ceph's gateway.
            Cause::Full => Self::QuotaExceeded,
            Cause::Unsupported | Cause::Closed | Cause::Contended | Cause::Unavailable => {
                Self::ServiceUnavailable
            }
            Cause::Damaged => Self::InternalError,
        }
    }

    pub(crate) fn with(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into(), header: None }
    }

    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::AccessDenied
            | Self::AccessForbidden
            | Self::InvalidAccessKeyId
            | Self::QuotaExceeded
            | Self::RequestTimeTooSkewed
            | Self::SignatureDoesNotMatch => StatusCode::FORBIDDEN,
            Self::NoSuchBucket
            | Self::NoSuchCORSConfiguration
            | Self::NoSuchKey
            | Self::NoSuchLifecycleConfiguration
            | Self::NoSuchTagSet
            | Self::NoSuchUpload
            | Self::NoSuchBucketPolicy
            | Self::NoSuchPublicAccessBlockConfiguration
            | Self::NoSuchWebsiteConfiguration
            | Self::ObjectLockConfigurationNotFoundError
            | Self::OwnershipControlsNotFoundError
            | Self::ReplicationConfigurationNotFoundError
            | Self::ServerSideEncryptionConfigurationNotFoundError => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::BucketAlreadyExists | Self::BucketNotEmpty => StatusCode::CONFLICT,
            Self::MissingContentLength => StatusCode::LENGTH_REQUIRED,
            Self::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
            Self::InvalidRange => StatusCode::RANGE_NOT_SATISFIABLE,
            Self::InternalError => StatusCode::INTERNAL_SERVER_ERROR,
            Self::NotImplemented => StatusCode::NOT_IMPLEMENTED,
            Self::ServiceUnavailable | Self::SlowDown => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    /// The label in metrics.
    pub(crate) fn outcome(self) -> &'static str {
        match self {
            // Clients ask for an object to learn whether it exists.
            Self::NoSuchKey => "done",
            Self::PreconditionFailed => "condition_false",
            Self::SlowDown => "overloaded",
            Self::ServiceUnavailable => "unavailable",
            Self::InternalError => "unknown",
            _ => "refused",
        }
    }
}

impl Error {
    pub(crate) fn no_bucket() -> Self {
        Code::NoSuchBucket.with("The specified bucket does not exist.")
    }

    pub(crate) fn condition_false() -> Self {
        Code::PreconditionFailed
            .with("At least one of the pre-conditions you specified did not hold.")
    }

    /// Adds the code and the message to a document.
    pub(crate) fn write(&self, document: &mut Document) {
        document.text("Code", format_args!("{:?}", self.code)).text("Message", &self.message);
    }
}

/// As much of a client's text as an error repeats.
pub(crate) fn excerpt(text: &str) -> String {
    text.chars().take(100).flat_map(char::escape_debug).collect()
}

impl From<ObjectError> for Error {
    fn from(error: ObjectError) -> Self {
        let code = match &error {
            ObjectError::Dropped => return Self::no_bucket(),
            ObjectError::ConditionFalse => return Self::condition_false(),
            ObjectError::NoObject => {
                return Code::NoSuchKey.with("The specified key does not exist.");
            }
            ObjectError::Invalid(_) => Code::InvalidArgument,
            ObjectError::NoUpload => Code::NoSuchUpload,
            ObjectError::NoPart(_) => Code::InvalidPart,
            ObjectError::PartOrder => Code::InvalidPartOrder,
            ObjectError::PartTooSmall(_) => Code::EntityTooSmall,
            ObjectError::NotEmpty => Code::BucketNotEmpty,
            ObjectError::Contended => Code::SlowDown,
            error => Code::of(error.class()),
        };
        code.with(error.to_string())
    }
}

impl From<TableChangeError> for Error {
    fn from(error: TableChangeError) -> Self {
        let code = match &error {
            TableChangeError::UnknownTable { .. } => return Self::no_bucket(),
            TableChangeError::Exists => Code::BucketAlreadyExists,
            TableChangeError::Full => Code::TooManyBuckets,
            error => Code::of(error.class()),
        };
        code.with(error.to_string())
    }
}

impl From<BucketError> for Error {
    fn from(error: BucketError) -> Self {
        match error {
            BucketError::Table(error) => Refusal::Table(error).into(),
            BucketError::Read(ReadError::UnknownTable { .. }) => Self::no_bucket(),
            BucketError::Change(error) => error.into(),
            BucketError::Objects(error) => error.into(),
            error => Code::of(error.class()).with(error.to_string()),
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal {
            // The text of this error has the names of all tables.
            Refusal::Table(TableError::Unknown { .. }) => return Self::no_bucket(),
            Refusal::ForeignHost => {
                let advice = "set [s3] domain to the host name of the endpoint";
                return Code::AccessDenied.with(format!("{refusal}: {advice}"));
            }
            Refusal::HttpsRequired
            | Refusal::ForeignOrigin
            | Refusal::Unauthenticated(_)
            | Refusal::Forbidden { .. } => Code::AccessDenied,
            Refusal::NoRoom(_) | Refusal::TooManyTransfers => Code::SlowDown,
            Refusal::BodyTooLarge(_) => Code::MaxMessageLengthExceeded,
            Refusal::BodyTooSlow => Code::RequestTimeout,
            Refusal::BodyBroken(_) => Code::IncompleteBody,
            Refusal::KeyTooLong { .. } => Code::KeyTooLongError,
            Refusal::RulesUnknown(_)
            | Refusal::Unreachable
            | Refusal::TablesTimedOut
            | Refusal::Table(_) => Code::ServiceUnavailable,
        };
        code.with(with_sources(&refusal))
    }
}

impl From<HeadRefusal> for Error {
    fn from(refusal: HeadRefusal) -> Self {
        match refusal {
            HeadRefusal::Mistake(Mistake::Header(text)) | HeadRefusal::Other(SignatureRefusal::Incomplete(text)) => {
                Code::AuthorizationHeaderMalformed.with(text)
            }
            HeadRefusal::Mistake(Mistake::Query(text)) => Code::AuthorizationQueryParametersError.with(text),
            HeadRefusal::Mistake(Mistake::Skewed(text)) => Code::RequestTimeTooSkewed.with(text),
            HeadRefusal::Mistake(Mistake::Denied(text)) => Code::AccessDenied.with(text),
            HeadRefusal::Other(SignatureRefusal::Missing) => Code::AccessDenied.with("Access Denied: sign the request, or use a presigned URL."),
            HeadRefusal::Other(SignatureRefusal::UnknownId) => {
                Code::InvalidAccessKeyId.with("The access key id does not exist: it must be the name of a client that has a token.")
            }
            HeadRefusal::Other(SignatureRefusal::Invalid(text)) => Code::SignatureDoesNotMatch.with(text),
            HeadRefusal::Other(SignatureRefusal::Other(refusal)) => refusal.into(),
        }
    }
}
