//! Segments that consist of large values. The tables keep such a segment as a blob file, so that its values are written only once. Until
//! then it is an ordinary segment, and recovery needs nothing else.

use std::path::PathBuf;

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3Default;

use super::{Log, LogError, segment};
use crate::engine::ValueFile;

/// What the current segment contains, while that is mostly large values.
pub(super) struct Contents {
    path: PathBuf,
    checksum: Xxh3Default,
    values: Vec<(u64, Bytes)>,
    value_bytes: u64,
}

impl Log {
    /// Takes the closed segments that consist of large values. The log never writes to them again, nor reuses their space.
    pub fn take_value_files(&mut self) -> Vec<ValueFile> {
        std::mem::take(&mut self.value_files)
    }

    /// Closes the current segment if it consists of large values. Call this when a memtable ends.
    pub fn end_value_file(&mut self) -> Result<(), LogError> {
        self.contents.take_if(|it| !ValueFile::is_dense(it.value_bytes, self.end));
        if self.contents.is_some() { self.begin_segment() } else { Ok(()) }
    }

    /// Begins to note the contents of the current segment, if it has no records.
    pub(super) fn expect_values(&mut self) {
        if self.is_unused()
            && let Some(path) = self.disk.full_path(&segment::path_of(self.header.first))
        {
            let mut checksum = Xxh3Default::new();
            checksum.update(&self.header.encode());
            self.contents =
                Some(Box::new(Contents { path, checksum, values: Vec::new(), value_bytes: 0 }));
        }
    }

    /// Notes a batch that was written at the end: all its bytes, and its large values, each with the number of other bytes before it.
    pub(super) fn note_contents(&mut self, slices: &[&[u8]], values: &[(usize, &Bytes)]) {
        let Some(contents) = &mut self.contents else { return };
        let other_bytes = self.end - contents.value_bytes;
        if !ValueFile::is_dense(self.header.length - other_bytes, self.header.length) {
            self.contents = None;
            return;
        }
        slices.iter().for_each(|slice| contents.checksum.update(slice));
        for &(at, value) in values {
            contents.values.push((other_bytes + contents.value_bytes + at as u64, value.clone()));
            contents.value_bytes += value.len() as u64;
        }
    }

    /// The current segment is synced, and has a successor. Returns whether it consists of large values.
    pub(super) fn close_contents(&mut self) -> bool {
        let bytes = self.end;
        // After a restart, only its shorter length tells that the tables have the file.
        let is_fit = |it: &Contents| {
            ValueFile::is_dense(it.value_bytes, bytes) && bytes < self.header.length
        };
        let Some(contents) = self.contents.take().filter(|it| is_fit(it)) else { return false };
        let Contents { path, checksum, values, .. } = *contents;
        self.value_files.push(ValueFile { path, bytes, checksum: checksum.digest128(), values });
        self.segments.last_mut().expect("the log has a segment").is_shared = true;
        true
    }
}
