//! The key with which the requests of one scope are signed.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256};

use crate::StringToSign;
use crate::canonical::hexadecimal;

/// The scope of Signature Version 2, whose key is the secret itself. No scope of version 4 is equal to it.
pub(crate) const LEGACY_SCOPE: &str = "version 2";

/// The key of a secret for one day, region and service.
#[derive(Clone)]
pub struct SigningKey(hmac::Key);

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SigningKey").finish_non_exhaustive()
    }
}

impl SigningKey {
    /// Derives the key for a scope such as `20150830/us-east-1/dynamodb/aws4_request`.
    pub fn derive(secret: &str, scope: &str) -> Self {
        if scope == LEGACY_SCOPE {
            return Self(hmac::Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()));
        }
        let first = hmac::Key::new(HMAC_SHA256, &[b"AWS4", secret.as_bytes()].concat());
        let next = |key: hmac::Key, part: &str| {
            hmac::Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref())
        };
        Self(scope.split('/').fold(first, next))
    }

    /// Whether this key gives the `signature`, which is in hexadecimal digits. Compares in constant time.
    pub fn has_signed(&self, text: &StringToSign, signature: &str) -> bool {
        let digits = 2 * self.0.algorithm().digest_algorithm().output_len();
        verify_slices_are_equal(&self.sign(text)[..digits], signature.as_bytes()).is_ok()
    }

    pub(crate) fn sign(&self, text: &StringToSign) -> [u8; 64] {
        hexadecimal(hmac::sign(&self.0, &text.0).as_ref())
    }
}
