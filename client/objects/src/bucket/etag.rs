//! The ETag of an object, as S3 computes it.

use std::fmt;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::Id;

/// The MD5 of an object's bytes. For an object that was uploaded in parts, it is the MD5 of the parts' MD5s, with their number. Its
/// text has no quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Etag {
    md5: Id,
    parts: u16,
}

/// Computes the ETag of bytes that arrive piece by piece.
#[derive(Debug, Clone, Default)]
pub struct EtagHasher(Md5);

impl Etag {
    /// The ETag of these bytes.
    pub fn of(bytes: &[u8]) -> Self {
        let mut hasher = EtagHasher::default();
        hasher.update(bytes);
        hasher.finish()
    }

    /// The ETag of an object that consists of parts with these ETags.
    pub fn of_parts(parts: impl IntoIterator<Item = Self>) -> Self {
        let (mut hasher, mut count) = (EtagHasher::default(), 0_u16);
        for part in parts {
            hasher.update(&part.md5());
            count = count.saturating_add(1);
        }
        Self { parts: count, ..hasher.finish() }
    }

    /// Reads the text of an ETag, with or without quotes.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_matches('"');
        let (md5, parts) = text.split_once('-').unwrap_or((text, "0"));
        Some(Self { md5: Id::parse(md5)?, parts: parts.parse().ok()? })
    }

    /// The bytes of the hash.
    pub fn md5(&self) -> [u8; 16] {
        self.md5.to_bytes()
    }

    /// Number of parts; `None` unless the object was uploaded in parts.
    pub fn parts(&self) -> Option<u16> {
        (self.parts > 0).then_some(self.parts)
    }
}

impl fmt::Display for Etag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            None => write!(f, "{}", self.md5),
            Some(parts) => write!(f, "{}-{parts}", self.md5),
        }
    }
}

impl EtagHasher {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The ETag of all bytes.
    pub fn finish(self) -> Etag {
        Etag { md5: Id::from_bytes(&self.0.finalize()).expect("an MD5 has 16 bytes"), parts: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etags_are_those_of_s3() {
        assert_eq!(Etag::of(b"bar").to_string(), "37b51d194a7513e45b56f6524f2d51f2");
        let whole = Etag::of_parts([Etag::of(b"a"), Etag::of(b"b")]);
        assert_eq!(whole.to_string(), "96e024ba2074fe77e8e965ba43a704be-2");
        assert_eq!(Etag::parse(&format!("\"{whole}\"")), Some(whole));
        assert_eq!(
            ["", "-1", "37b51d19", "+7b51d194a7513e45b56f6524f2d51f2"].map(Etag::parse),
            [None; 4]
        );
    }
}
