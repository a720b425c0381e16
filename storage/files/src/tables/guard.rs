//! Verification of a table's file, before lsm-tree opens it; and the flaws that an open can find.
//!
//! lsm-tree trusts the files that it opens: a wrong count in a table of contents makes it allocate memory until the process
//! aborts. So this module first compares the table of contents with its checksum. Blocks have their own checksums, which
//! lsm-tree verifies at each read.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use bytes::Buf;
use lsm_tree::Table;
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_128;

use super::TablesError;
use super::failure::{Failure, caught};
use super::marker::FORMAT;
use super::open::TablesPaths;
use super::pinned::BlockReader;

const TRAILER_BYTES: u64 = 4 + 1 + 1 + 16 + 8 + 8;
/// Maximum size of a table of contents. Real ones have about ten entries.
const CONTENTS_BYTES_MAX: u64 = 1 << 16;

/// Why the tables must not be opened.
#[derive(Debug)]
pub(super) enum Flaw {
    /// The tables are damaged, for this reason.
    Damaged(String),
    /// A later program wrote the tables, in this format or a later one.
    Newer(u32),
    /// The directory contains a file that is not part of the tables.
    Foreign(PathBuf),
    /// The disk failed in a way that says nothing about the tables.
    Io(PathBuf, io::Error),
}

impl Flaw {
    /// Damage of a file. `what` follows its name.
    pub(super) fn of_file(path: &Path, what: &str) -> Flaw {
        Flaw::Damaged(format!("{} {what}", file_name(path)))
    }

    /// The error of an open that does not rebuild damaged tables.
    pub(super) fn into_error(self, directory: &Path) -> TablesError {
        match self {
            Flaw::Damaged(reason) => {
                TablesError::io(directory)(io::Error::new(io::ErrorKind::InvalidData, reason))
            }
            Flaw::Newer(found) => TablesError::NewerVersion { found, known: FORMAT },
            Flaw::Foreign(path) => TablesError::Foreign(path),
            Flaw::Io(path, source) => TablesError::Io { path, source },
        }
    }

    /// Classifies an error of reading a file that must exist.
    pub(super) fn reading(path: &Path, error: io::Error) -> Flaw {
        match says_damage(&error) {
            true => Flaw::Damaged(format!("{}: {error}", file_name(path))),
            false => Flaw::Io(path.to_owned(), error),
        }
    }
}

/// Whether an error means that a file which must exist is lost or damaged: the file is missing or too short, the disk
/// cannot read a sector (EIO), or the file system has found a wrong checksum (EBADMSG) or a damaged structure
/// (EUCLEAN).
///
/// Only for errors of reads. A write may fail with the same errors, but damages no stored data.
pub(super) fn says_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    let is_unreadable = |code| {
        [Errno::IO, Errno::BADMSG, Errno::UCLEAN].iter().any(|errno| errno.raw_os_error() == code)
    };
    matches!(error.kind(), NotFound | UnexpectedEof | InvalidData)
        || error.raw_os_error().is_some_and(is_unreadable)
}

/// Verifies and opens a table's file. Also returns its length.
pub(super) fn open_table(
    paths: &TablesPaths,
    blocks: &BlockReader,
    number: u64,
) -> Result<(Table, u64), Flaw> {
    let path = paths.table(number);
    let archive = Archive::open(&path)?;
    for section in ["tli", "meta"] {
        archive.section(section)?;
    }
    let bytes = fs::metadata(&path).map_err(|error| Flaw::reading(&path, error))?.len();
    // lsm-tree asserts that metadata is right.
    match caught(|| blocks.open(path.clone())) {
        Ok(table) if table.id() == number => Ok((table, bytes)),
        Ok(table) => Err(Flaw::of_file(&path, &format!("is the file of table {}", table.id()))),
        Err(Failure::Returned(lsm_tree::Error::Io(error))) => Err(Flaw::reading(&path, error)),
        Err(Failure::Returned(error)) => Err(Flaw::of_file(&path, &format!("has {error:?}"))),
        Err(Failure::Panicked) => Err(Flaw::of_file(&path, "has made lsm-tree panic")),
    }
}

/// The numbers of all table files. After a crash there may be more than the list names, but never other names.
pub(super) fn list_tables(folder: &Path) -> Result<Vec<u64>, Flaw> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Flaw::Io(folder.to_owned(), error)),
    };
    let mut tables = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| Flaw::Io(folder.to_owned(), error))?;
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        match number {
            Some(number) if is_file => tables.push(number),
            _ => return Err(Flaw::Foreign(entry.path())),
        }
    }
    Ok(tables)
}

/// A file of named sections, with a table of contents and its checksum at the end. lsm-tree uses this format for
/// version files and tables.
pub(super) struct Archive {
    name: String,
    sections: Vec<(Vec<u8>, u64, u64)>,
}

impl Archive {
    pub(super) fn open(path: &Path) -> Result<Archive, Flaw> {
        let mut archive = Archive { name: file_name(path), sections: Vec::new() };
        let reading = |error| Flaw::reading(path, error);
        let file = File::open(path).map_err(reading)?;
        let length = file.metadata().map_err(reading)?.len();
        let trailer_at =
            length.checked_sub(TRAILER_BYTES).ok_or_else(|| archive.flaw("is cut short"))?;
        let mut trailer = [0; TRAILER_BYTES as usize];
        file.read_exact_at(&mut trailer, trailer_at).map_err(reading)?;
        let Some(mut fields) = trailer.strip_prefix(b"SFA!\x01\x00") else {
            return Err(archive.flaw("does not end as it should"));
        };
        let (checksum, contents_at) = (fields.get_u128_le(), fields.get_u64_le());
        let contents_bytes = trailer_at
            .checked_sub(contents_at)
            .filter(|bytes| *bytes <= CONTENTS_BYTES_MAX)
            .ok_or_else(|| archive.flaw("points to no table of contents"))?;
        let mut contents = vec![0; contents_bytes as usize];
        file.read_exact_at(&mut contents, contents_at).map_err(reading)?;
        if xxh3_128(&contents) != checksum {
            return Err(archive.flaw("has a table of contents that does not check"));
        }
        archive.parse(&contents, contents_at)?;
        Ok(archive)
    }

    fn parse(&mut self, contents: &[u8], end: u64) -> Result<(), Flaw> {
        let Some(mut fields) = contents.strip_prefix(b"TOC!") else {
            return Err(self.flaw("has no table of contents"));
        };
        let cut_short = || Flaw::Damaged("a record ends within a field".into());
        for _section in 0..fields.try_get_u32_le().map_err(|_| cut_short())? {
            let (name, start, length) = take_section(&mut fields).ok_or_else(cut_short)?;
            if start.checked_add(length).is_none_or(|section_end| section_end > end) {
                return Err(self.flaw("has a section beyond its end"));
            }
            self.sections.push((name, start, length));
        }
        Ok(())
    }

    /// Offset and length of a section that must exist.
    pub(super) fn section(&self, name: &str) -> Result<(u64, u64), Flaw> {
        let found = self.sections.iter().find(|(found, ..)| found == name.as_bytes());
        found
            .map(|&(_, start, length)| (start, length))
            .ok_or_else(|| self.flaw(&format!("has no section {name}")))
    }

    fn flaw(&self, what: &str) -> Flaw {
        Flaw::Damaged(format!("{} {what}", self.name))
    }
}

/// Takes the name, the offset and the length of a section from the front of a table of contents.
fn take_section(fields: &mut &[u8]) -> Option<(Vec<u8>, u64, u64)> {
    let start = fields.try_get_u64_le().ok()?;
    let length = fields.try_get_u64_le().ok()?;
    let name_bytes = usize::from(fields.try_get_u16_le().ok()?);
    Some((fields.split_off(..name_bytes)?.to_vec(), start, length))
}

/// Reads a file that must exist, unless it is too long.
pub(super) fn read_bounded(path: &Path, bytes_max: u64) -> Result<Vec<u8>, Flaw> {
    let reading = |error| Flaw::reading(path, error);
    let length = fs::metadata(path).map_err(reading)?.len();
    if length > bytes_max {
        return Err(Flaw::Damaged(format!("{} has {length} bytes", file_name(path))));
    }
    fs::read(path).map_err(reading)
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
