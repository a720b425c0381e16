//! AWS Signature Version 4, in the header `Authorization`. A client uses [`Signer`]. A server reads the
//! [`Authorization`], turns it into a [`Claim`], and verifies that with a [`SigningKey`].
//!
//! A signature is an HMAC of the request in a canonical form. Its key is derived from the secret and from a scope: day,
//! region and service. So both sides can keep a key for a day.
//!
//! Requests to S3 have further forms, which [`s3`] reads.
//!
//! AWS's own library only signs, and derives the key again for each request.
//!
//! **Absent by design:** clocks, I/O, and the knowledge of who has which secret.

mod authorization;
mod canonical;
mod claim;
pub mod decoding;
mod key;
pub mod s3;
mod signer;
#[cfg(test)]
mod tests;
mod timestamp;

pub use authorization::Authorization;
pub use claim::{Claim, MISMATCH, SignatureError, StringToSign};
pub use key::SigningKey;
pub use signer::{Credentials, Signer, UnusableCredentials};
pub use timestamp::Timestamp;

/// The only algorithm: the first word of the header `Authorization`.
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The last part of each scope.
const TERMINATOR: &str = "aws4_request";
/// The header with the time of signing.
const DATE: http::HeaderName = http::HeaderName::from_static("x-amz-date");
