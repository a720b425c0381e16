//! Checksums of table files that were rewritten without a damaged block (see `excision`).
//!
//! The tree's version file has the checksums of the original files until a compaction replaces the tables. That may
//! take long, so the new checksums are kept in a file of their own. Snapshots need them.
//!
//! ```text
//! "QTEXCI01", for each table: u64 number | u128 checksum in the version file | u128 new checksum; then u64 checksum
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

use super::record::{replace, sealed, unsealed};

const MAGIC: &[u8; 8] = b"QTEXCI01";
const ENTRY_BYTES: usize = 8 + 16 + 16;

/// The rewritten files, by the numbers of their tables.
pub(super) struct Excised {
    path: PathBuf,
    files: BTreeMap<u64, Checksums>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Checksums {
    /// The one in the version file. It also shows that a later table with the same number is another one: the numbers
    /// begin again when the tables are rebuilt.
    original: u128,
    rewritten: u128,
}

impl Excised {
    /// Reads the file. Without an intact file, snapshots of the rewritten tables seem to be damaged until a compaction
    /// has replaced these tables.
    pub(super) fn read(path: PathBuf) -> Self {
        let files = match fs::read(&path) {
            Ok(bytes) => decode(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(BTreeMap::new()),
            Err(_) => None,
        };
        if files.is_none() {
            tracing::warn!(
                path = %path.display(),
                "cannot read the checksums of tables from which damage was cut out; snapshots may seem damaged"
            );
        }
        Self { path, files: files.unwrap_or_default() }
    }

    /// Notes the checksum of a rewritten file; durable on return. `exists` is whether a table is still in use.
    pub(super) fn insert(
        &mut self,
        number: u64,
        original: u128,
        rewritten: u128,
        exists: impl Fn(u64) -> bool,
    ) -> io::Result<()> {
        self.files.retain(|number, _| exists(*number));
        self.files.insert(number, Checksums { original, rewritten });
        replace(&self.path, &encode(&self.files))
    }

    /// The checksum of a table's file, which is `original` according to the version file.
    pub(super) fn checksum(&self, number: u64, original: u128) -> u128 {
        let rewritten = self.files.get(&number).filter(|file| file.original == original);
        rewritten.map_or(original, |file| file.rewritten)
    }
}

fn encode(files: &BTreeMap<u64, Checksums>) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    for (number, checksums) in files {
        bytes.extend(number.to_le_bytes());
        bytes.extend(checksums.original.to_le_bytes());
        bytes.extend(checksums.rewritten.to_le_bytes());
    }
    sealed(bytes)
}

fn decode(bytes: &[u8]) -> Option<BTreeMap<u64, Checksums>> {
    let (entries, []) = unsealed(bytes)?.strip_prefix(MAGIC)?.as_chunks::<ENTRY_BYTES>() else {
        return None;
    };
    let entry = |bytes: &[u8; ENTRY_BYTES]| {
        let (number, checksums) = bytes.split_first_chunk()?;
        let (original, rewritten) = checksums.split_first_chunk()?;
        let checksums = Checksums {
            original: u128::from_le_bytes(*original),
            rewritten: u128::from_le_bytes(rewritten.try_into().ok()?),
        };
        Some((u64::from_le_bytes(*number), checksums))
    };
    entries.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_are_kept_for_the_same_tables_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("excised");
        let mut excised = Excised::read(path.clone());
        excised.insert(3, 30, 31, |_| true).unwrap();
        excised.insert(4, 40, 41, |_| true).unwrap();
        excised.insert(5, 50, 51, |number| number != 3).unwrap();
        for excised in [&excised, &Excised::read(path.clone())] {
            let checksums = [(3, 30), (4, 40), (5, 50), (5, 99), (6, 60)];
            let found = checksums.map(|(number, original)| excised.checksum(number, original));
            assert_eq!(found, [30, 41, 51, 99, 60]);
        }
        let whole = fs::read(&path).unwrap();
        for length in 0..whole.len() {
            assert_eq!(decode(&whole[..length]), None);
        }
        fs::write(&path, &whole[1..]).unwrap();
        assert_eq!(Excised::read(path).checksum(4, 40), 40);
    }
}
