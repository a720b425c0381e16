//! The record of format 1 that says up to which sequence the files are complete. Its file has two copies, a page apart.
//!
//! ```text
//! "QTPERS01" | u64 sequence | u64 number of a durable version | u64 checksum
//! ```

use std::path::Path;
use std::{fs, io};

use bytes::Buf;
use quoit_storage::engine::Sequence;

use crate::tables::marker::unsealed;

pub(super) const PERSISTED_FILE: &str = "persisted";
const MAGIC: &[u8; 8] = b"QTPERS01";
const COPY_DISTANCE: usize = 4_096;
const COPY_BYTES: usize = 32;

/// The persisted sequence, as of the last flush.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Persisted {
    pub(super) sequence: Sequence,
    /// If the tables have a lower version, they have gone back in time.
    pub(super) version: u64,
}

impl Persisted {
    /// Reads the newest intact copy. Without one the record is zero: the files themselves give a lower bound of the sequence.
    pub(super) fn read(directory: &Path) -> io::Result<Persisted> {
        let bytes = match fs::read(directory.join(PERSISTED_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        let copies = [0, COPY_DISTANCE].map(|at| Self::decode(bytes.get(at..at + COPY_BYTES)?));
        Ok(copies.into_iter().flatten().max_by_key(|copy| copy.sequence).unwrap_or_default())
    }

    fn decode(bytes: &[u8]) -> Option<Persisted> {
        let mut content = unsealed(bytes)?.strip_prefix(MAGIC)?;
        let sequence = Sequence(content.try_get_u64_le().ok()?);
        Some(Persisted { sequence, version: content.try_get_u64_le().ok()? })
    }
}
