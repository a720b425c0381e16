//! lsm-tree's list of files. `current` has the number of a version file and its checksum. That file has the runs:
//!
//! ```text
//! u8 levels, for each: u8 runs, for each: u32 tables, for each: u64 number | u8 0 | u128 checksum | u64 first sequence
//! ```
//! lsm-tree writes all runs of a level, but only the lowest byte of their number. So a version with more than 255 runs in
//! level 0 lacks nothing, although lsm-tree cannot read it.

use std::path::Path;

use bytes::Buf;
use xxhash_rust::xxh3::xxh3_128;

use crate::tables::guard::{Archive, Flaw, read_bounded};

pub(super) const CURRENT_FILE: &str = "current";
const CURRENT_BYTES: usize = 8 + 16 + 1;
/// The format version that lsm-tree 3.x writes.
const LSM_FORMAT: u8 = 3;
/// Maximum size of a version file: room for eight million tables of 33 bytes each.
const VERSION_BYTES_MAX: u64 = 256 << 20;
/// Size of a run with one table.
const RUN_BYTES_MIN: usize = 4 + 8 + 1 + 16 + 8;

/// A table in a version file.
pub(super) struct Listed {
    pub(super) number: u64,
    /// The xxh3-128 of the table's file when it was written.
    pub(super) checksum: u128,
}

/// The content of a version file.
pub(super) struct VersionFile {
    pub(super) number: u64,
    /// The runs of all levels, the newest first.
    pub(super) runs: Vec<Vec<Listed>>,
}

impl VersionFile {
    /// Reads and verifies the version that `current` names.
    pub(super) fn read(directory: &Path) -> Result<Self, Flaw> {
        let path = directory.join(CURRENT_FILE);
        let current = read_bounded(&path, CURRENT_BYTES as u64)?;
        // The last byte is the kind of the checksum.
        let fields = current.strip_suffix(&[0]).filter(|_| current.len() == CURRENT_BYTES);
        let mut fields = fields.ok_or_else(|| Flaw::of_file(&path, "is damaged"))?;
        let (number, checksum) = (fields.get_u64_le(), fields.get_u128_le());
        let path = directory.join(format!("v{number}"));
        let bytes = read_bounded(&path, VERSION_BYTES_MAX)?;
        if xxh3_128(&bytes) != checksum {
            return Err(Flaw::of_file(&path, "does not check"));
        }
        let archive = Archive::open(&path)?;
        let section = |name| {
            let (start, length) = archive.section(name)?;
            let range = start as usize..(start + length) as usize;
            bytes.get(range).ok_or_else(|| Flaw::of_file(&path, "is cut short"))
        };
        if section("format_version")? != [LSM_FORMAT] {
            return Err(Flaw::of_file(&path, "has an unknown format"));
        }
        let runs = decode_runs(section("tables")?);
        let runs = runs.ok_or_else(|| Flaw::of_file(&path, "has a malformed list of tables"))?;
        Ok(Self { number, runs })
    }
}

/// Decodes the section with the runs; `None` if it is malformed. Level 0 has the smallest number of runs that agrees
/// with its byte, and with which the list fills the section exactly.
fn decode_runs(section: &[u8]) -> Option<Vec<Vec<Listed>>> {
    let mut uncounted = (0..=section.len() / RUN_BYTES_MIN).step_by(1 << u8::BITS);
    uncounted.find_map(|uncounted| decode_with(section, uncounted))
}

/// Decodes the runs, where level 0 has `uncounted` more than its byte says.
fn decode_with(mut input: &[u8], mut uncounted: usize) -> Option<Vec<Vec<Listed>>> {
    let mut runs = Vec::new();
    for _level in 0..input.try_get_u8().ok()? {
        for _ in 0..usize::from(input.try_get_u8().ok()?) + std::mem::take(&mut uncounted) {
            runs.push(decode_run(&mut input)?);
        }
    }
    input.is_empty().then_some(runs)
}

fn decode_run(input: &mut &[u8]) -> Option<Vec<Listed>> {
    let count = input.try_get_u32_le().ok().filter(|count| *count > 0)?;
    let table = |_| {
        let number = input.try_get_u64_le().ok()?;
        input.try_get_u8().ok().filter(|checksum_kind| *checksum_kind == 0)?;
        let checksum = input.try_get_u128_le().ok()?;
        input.try_get_u64_le().ok().filter(|first_sequence| *first_sequence == 0)?;
        Some(Listed { number, checksum })
    };
    (0..count).map(table).collect()
}
