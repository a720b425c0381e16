//! The API of Amazon S3, over the buckets of the client library. `node/docs/s3.md` says what works and what is refused.
//!
//! A request passes these steps:
//!
//! | file | job |
//! |---|---|
//! | `host`, `address`, `operation` | find the bucket, the key and the operation |
//! | `endpoint` | has the client authenticated, runs the operation, and counts it |
//! | `unsupported` | refuses headers that ask for what Quoit lacks |
//! | `call` | gives the operation its parameters and its bucket |
//! | `payload`, `checksum`, `xml` | read and verify the body |
//! | `buckets`, `objects`, `listing`, `multipart`, `cors`, `lifecycle` | the operations |
//! | `reply`, `error` | write the answer |
//!
//! **Absent by design:** any state. Each node answers each request, also the next one of a listing or of a multipart upload.

mod address;
mod buckets;
mod call;
mod checksum;
mod cors;
mod date;
pub mod decoding;
mod endpoint;
mod error;
mod host;
pub mod lifecycle;
mod listing;
mod multipart;
mod objects;
mod operation;
mod payload;
mod probe;
mod reply;
mod unsupported;
mod xml;

pub use endpoint::S3;

/// The answer to a failure, for the test that compares all front ends.
#[doc(hidden)]
#[expect(private_bounds, reason = "the test needs only the name of the answer")]
pub fn answer_to(error: impl Into<error::Error>) -> String {
    format!("{:?}", error.into().code)
}
