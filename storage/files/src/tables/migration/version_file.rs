//! The list of runs in lsm-tree's version file: reading it, and writing a version file with another list.
//!
//! ```text
//! u8 levels, for each: u8 runs, for each: u32 tables, for each: u64 number | u8 0 | u128 checksum | u64 first sequence
//! ```
//! lsm-tree writes all runs of a level, but only the lowest byte of their number. So a version with more than
//! [`RUNS_MAX`] runs in level 0 lacks nothing, although lsm-tree cannot read it (see `overflow`).

use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::xxh3_128;

use super::guard::CURRENT_FILE;
use super::record;

/// Maximum number of runs in a level with which lsm-tree can open a tree.
pub(super) const RUNS_MAX: usize = u8::MAX as usize;
/// The name of the section with the runs.
pub(super) const RUNS_SECTION: &str = "tables";
/// Size of a run with one table.
const RUN_BYTES_MIN: usize = 4 + 8 + 1 + 16 + 8;

/// A table in a version file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) number: u64,
    /// The xxh3-128 of the table's file when it was written.
    pub(super) checksum: u128,
    first_sequence: u64,
}

/// The runs of a level, the newest first.
pub(super) type Level = Vec<Vec<Listed>>;

/// The content of a version file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VersionFile {
    pub(super) levels: Vec<Level>,
    /// Names and contents of all sections, in their order. `levels` stands for the content of [`RUNS_SECTION`].
    pub(super) sections: Vec<(Vec<u8>, Vec<u8>)>,
}

impl VersionFile {
    /// The tables of all levels.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Listed> {
        self.levels.iter().flatten().flatten()
    }

    /// Whether level 0 has more runs than lsm-tree can read.
    pub(super) fn has_overflowed(&self) -> bool {
        self.levels.first().is_some_and(|runs| runs.len() > RUNS_MAX)
    }

    /// Durably makes this the current version of the tree in `directory`, under this number.
    pub(super) fn commit(&self, directory: &Path, version: u64) -> io::Result<()> {
        let bytes = self.encode();
        record::replace(&directory.join(format!("v{version}")), &bytes)?;
        let current = [&version.to_le_bytes()[..], &xxh3_128(&bytes).to_le_bytes(), &[0]].concat();
        record::replace(&directory.join(CURRENT_FILE), &current)
    }

    /// The sections, their table of contents, and the trailer that `guard` reads.
    fn encode(&self) -> Vec<u8> {
        let (mut out, mut contents) = (Vec::new(), b"TOC!".to_vec());
        contents.put_u32_le(self.sections.len() as u32);
        for (name, content) in &self.sections {
            let start = out.len();
            match name == RUNS_SECTION.as_bytes() {
                true => encode_levels(&self.levels, &mut out),
                false => out.put_slice(content),
            }
            contents.put_u64_le(start as u64);
            contents.put_u64_le((out.len() - start) as u64);
            contents.put_u16_le(name.len() as u16);
            contents.put_slice(name);
        }
        let contents_at = out.len();
        out.put_slice(&contents);
        out.put_slice(b"SFA!\x01\x00");
        out.put_u128_le(xxh3_128(&contents));
        out.put_u64_le(contents_at as u64);
        out.put_u64_le(contents.len() as u64);
        out
    }
}

fn encode_levels(levels: &[Level], out: &mut Vec<u8>) {
    out.put_u8(levels.len() as u8);
    for runs in levels {
        out.put_u8(runs.len() as u8);
        for run in runs {
            out.put_u32_le(run.len() as u32);
            for table in run {
                out.put_u64_le(table.number);
                out.put_u8(0);
                out.put_u128_le(table.checksum);
                out.put_u64_le(table.first_sequence);
            }
        }
    }
}

/// Decodes the section with the runs; `None` if it is malformed. Level 0 has the smallest number of runs that agrees
/// with its byte, and with which the list fills the section exactly.
pub(super) fn decode_levels(section: &[u8]) -> Option<Vec<Level>> {
    let mut uncounted = (0..=section.len() / RUN_BYTES_MIN).step_by(RUNS_MAX + 1);
    uncounted.find_map(|uncounted| decode_with(section, uncounted))
}

/// Decodes the runs, where level 0 has `uncounted` more than its byte says.
fn decode_with(mut input: &[u8], mut uncounted: usize) -> Option<Vec<Level>> {
    let mut levels = Vec::new();
    for _ in 0..input.try_get_u8().ok()? {
        let count = usize::from(input.try_get_u8().ok()?) + std::mem::take(&mut uncounted);
        levels.push((0..count).map(|_| decode_run(&mut input)).collect::<Option<Level>>()?);
    }
    input.is_empty().then_some(levels)
}

fn decode_run(input: &mut &[u8]) -> Option<Vec<Listed>> {
    let count = input.try_get_u32_le().ok().filter(|count| *count > 0)?;
    let table = |_| {
        let number = input.try_get_u64_le().ok()?;
        input.try_get_u8().ok().filter(|checksum_kind| *checksum_kind == 0)?;
        let checksum = input.try_get_u128_le().ok()?;
        Some(Listed { number, checksum, first_sequence: input.try_get_u64_le().ok()? })
    };
    (0..count).map(table).collect()
}
