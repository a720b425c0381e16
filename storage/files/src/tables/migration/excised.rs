//! The checksums of the files of format 1 that were rewritten without a damaged block. The version file has those of the originals.
//!
//! ```text
//! "QTEXCI01", for each table: u64 number | u128 checksum in the version file | u128 new checksum; then u64 checksum
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Buf;

use crate::tables::marker::unsealed;

const MAGIC: &[u8; 8] = b"QTEXCI01";
const ENTRY_BYTES: usize = 8 + 16 + 16;

/// The new checksums, by the numbers and the original checksums of their tables.
pub(super) struct Excised(BTreeMap<(u64, u128), u128>);

impl Excised {
    /// Reads the file. Without an intact one, snapshots of the rewritten tables seem to be damaged until a compaction has
    /// replaced these tables.
    pub(super) fn read(path: &Path) -> Self {
        let bytes = fs::read(path).unwrap_or_default();
        let entries = unsealed(&bytes).and_then(|it| it.strip_prefix(MAGIC)).unwrap_or_default();
        let entry = |mut it: &[u8]| ((it.get_u64_le(), it.get_u128_le()), it.get_u128_le());
        Self(entries.as_chunks::<ENTRY_BYTES>().0.iter().map(|it| entry(it)).collect())
    }

    /// The checksum of a table's file, which is `original` according to the version file.
    pub(super) fn checksum(&self, number: u64, original: u128) -> u128 {
        self.0.get(&(number, original)).copied().unwrap_or(original)
    }
}
