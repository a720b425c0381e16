//! The signatures of a body's chunks. Each covers the one before it, and the first covers that of the request. So no chunk can be left
//! out or moved.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256, digest};

use super::Proof;
use crate::canonical::hexadecimal;
use crate::{ALGORITHM, SigningKey, StringToSign};

/// Verifies the chunks of one body, and then its trailer, in constant memory.
pub struct ChunkSignatures {
    key: Arc<SigningKey>,
    /// The request's proof, with the last signature that was verified.
    proof: Proof,
    hash: Context,
}

impl fmt::Debug for ChunkSignatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChunkSignatures").finish_non_exhaustive()
    }
}

impl ChunkSignatures {
    /// For a request whose proof this key has confirmed.
    pub fn new(proof: Proof, key: Arc<SigningKey>) -> Self {
        Self { key, proof, hash: Context::new(&SHA256) }
    }

    /// Adds bytes of the present chunk, or of the trailer.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    /// Ends a chunk. Returns whether this is its signature.
    pub fn end_chunk(&mut self, signature: &str) -> bool {
        let no_headers = hexadecimal(digest(&SHA256, b"").as_ref());
        self.end("PAYLOAD", &[&no_headers[..], b"\n"].concat(), signature)
    }

    /// Ends the trailer, whose lines are `name:value` and a line feed. Returns whether this is its signature.
    pub fn end_trailer(&mut self, signature: &str) -> bool {
        self.end("TRAILER", b"", signature)
    }

    fn end(&mut self, kind: &str, before_hash: &[u8], signature: &str) -> bool {
        let hash = std::mem::replace(&mut self.hash, Context::new(&SHA256)).finish();
        let Proof { time, scope, signature: previous, .. } = &mut self.proof;
        let head = format!("{ALGORITHM}-{kind}\n{time}\n{scope}\n{previous}\n");
        signature.clone_into(previous);
        self.key.has_signed(
            &StringToSign([head.as_bytes(), before_hash, &hexadecimal(hash.as_ref())].concat()),
            signature,
        )
    }
}
