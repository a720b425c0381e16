//! The keys whose data the files lack, although all checksums are right: incomplete sets, and sets whose out-of-line value was emptied by
//! an evacuation or cut out with a block.
//!
//! No upload and no comparison of digests notices a lost value. So the tables look for such keys in their `suspects`. A snapshot does
//! not count for them, and the node has them rebuilt.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::Table;
use lsm_tree::table::filter::standard_bloom::Builder;
use quoit_storage::codec;
use quoit_storage::engine::EngineError;
use quoit_storage::file_list::FileList;
use quoit_storage::layout::StoredKey;
use quoit_storage::stored::Stored;

use super::blobs::BlobFiles;
use super::failure::contained;
use super::files::Files;
use super::pinned::Reach;
use super::salvage::key_span;
use super::suspects::is_suspicious;
use super::view::into_bytes;
use super::{HeldTables, Tables};

/// The data for which some files are no copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gaps {
    /// The keys that have lost data.
    pub keys: BTreeSet<StoredKey>,
    /// The ranges of keys in which damage has prevented the search.
    pub ranges: Vec<Range<Bytes>>,
    /// The ranges of keys with damage that is known, and not repaired yet. An earlier copy of these files may be intact.
    pub damaged: Vec<Range<Bytes>>,
}

/// The value under a key, or the bytes of its pointer.
type Entry = Result<Option<Bytes>, EngineError>;

impl Tables {
    /// The data that held files lack. Slow if suspects still wait for their inspection. Also reports files with a wrong length.
    ///
    /// # Errors
    /// The files cannot be read now.
    pub fn gaps(&self, held: &HeldTables) -> Result<Gaps, EngineError> {
        let (files, mut gaps) = (&*held.files, Gaps::default());
        gaps.damaged = self.damaged_ranges(files);
        let tables = files.tables();
        for number in self.suspects.among(&files.list).into_keys() {
            let table = tables[&number];
            match self.suspects.findings(number).map_or_else(|| self.inspect(table, files), Ok) {
                Ok(keys) => {
                    for key in keys.iter() {
                        if lacks_data(key, |at| self.entry_in(files, at))? {
                            gaps.keys.insert(key.clone());
                        }
                    }
                }
                Err(EngineError::Damaged(_)) => gaps.ranges.push(key_span(table)),
                Err(error @ EngineError::Io(_)) => return Err(error),
            }
        }
        Ok(gaps)
    }

    /// Inspects the next suspect, and returns whether there was one. Slow: reads a whole file.
    ///
    /// # Errors
    /// The disk failed. Call again later.
    pub fn inspect_next(&self) -> Result<bool, EngineError> {
        let files = self.views.files();
        // The newest first, because compactions soon pass their suspicion on.
        let mut suspects = self.suspects.among(&files.list).into_iter().rev();
        let next = suspects.find(|(it, findings)| findings.is_none() && !self.reported.has(*it));
        let inspected = next.map(|(number, _)| self.inspect(files.tables()[&number], &files));
        // A damaged file is inspected again after its repair.
        if let Some(Err(error @ EngineError::Io(_))) = inspected {
            return Err(error);
        }
        self.save_suspects().map_err(|error| EngineError::Io(error.to_string()))?;
        Ok(inspected.is_some())
    }

    /// Up to `count_max` keys that are known to need a rebuild.
    pub fn keys_to_rebuild(&self, count_max: usize) -> Vec<StoredKey> {
        let newest = |at: &[u8]| {
            let view = self.views.current();
            let unflushed = view.unflushed(at).map(|entry| entry.owned_value());
            unflushed.map_or_else(|| self.entry_in(&view.files, at), Ok)
        };
        let suspects = self.suspects.among(&self.views.files().list);
        let keys = suspects.values().flatten().flat_map(|keys| keys.iter());
        let lacking = keys.filter(|key| lacks_data(key, newest).unwrap_or(false)).cloned();
        self.reported.take_keys().into_iter().chain(lacking).take(count_max).collect()
    }

    /// Like [`Tables::hold`], but as if there were no files. Never waits for the disk.
    pub fn hold_nothing(&self) -> HeldTables {
        let (list, mut held) = (FileList::default(), self.hold());
        held.tables.clear();
        // The list is the only small file.
        held.small[0].1 = list.encode();
        held.files = Arc::new(Files::new(list, Vec::new(), BlobFiles::new(), &self.options));
        held
    }

    /// Reads one of these table files, and notes its keys that may lack data.
    pub(super) fn inspect(
        &self,
        table: &Table,
        files: &Files,
    ) -> Result<Arc<[StoredKey]>, EngineError> {
        let _inspection = self.suspects.lock_inspection();
        let keys = self.doubtful_keys(table, files).inspect_err(|error| {
            if let EngineError::Damaged(_) = error {
                self.reported.doubt([table.id()]);
            }
        })?;
        self.suspects.set_findings(table.id(), keys.clone());
        Ok(keys)
    }

    fn doubtful_keys(&self, table: &Table, files: &Files) -> Result<Arc<[StoredKey]>, EngineError> {
        // The findings also serve later lists, which may have lost more than the files of a snapshot.
        let present = self.views.files();
        let lacks_in = |files: &Files, key: &_| lacks_data(key, |at| self.entry_in(files, at));
        let (mut entries, mut keys) = (contained(|| table.scan())?, Vec::new());
        while let Some(entry) = contained(|| entries.next().transpose())? {
            let key = StoredKey::from_bytes(Bytes::copy_from_slice(&entry.key.user_key));
            let Some(key) = key.ok().filter(|_| !entry.key.is_tombstone()) else { continue };
            if is_suspicious(&entry) {
                keys.push(key.owner().map_or(key, |(owner, _)| owner));
            } else if !key.is_out_of_line() {
                let stored = Stored::open(key.bytes(), &into_bytes(entry.value));
                let is_whole = stored.is_ok_and(|it| !codec::has_out_of_line(&it.set));
                if !is_whole && (lacks_in(files, &key)? || lacks_in(&present, &key)?) {
                    keys.push(key);
                }
            }
        }
        // An emptied value and its set name the same key.
        keys.sort_unstable();
        keys.dedup();
        Ok(keys.into())
    }

    fn entry_in(&self, files: &Files, key: &[u8]) -> Entry {
        let hashed = (key, Builder::get_hash(key));
        let found = contained(|| files.find(hashed, &self.blocks, Reach::Disk))?;
        Ok(found.filter(|it| !it.key.is_tombstone()).map(|it| into_bytes(it.value)))
    }
}

/// Whether a key's set is incomplete or damaged, or refers to a value that is gone. Reads no blob file.
fn lacks_data(key: &StoredKey, entry: impl Fn(&[u8]) -> Entry) -> Result<bool, EngineError> {
    let entry = |at: &StoredKey| match entry(at.bytes()) {
        Err(EngineError::Damaged(_)) => Ok(Some(Bytes::new())),
        found => found,
    };
    let Some(sealed) = entry(key)? else { return Ok(false) };
    let complete = Stored::open(key.bytes(), &sealed).ok().filter(|it| !it.standing.incomplete);
    let Some(set) = complete.and_then(|it| codec::decode(&it.set).ok()) else { return Ok(true) };
    for version in set.out_of_line() {
        if entry(&key.value_key(version.dot))?.is_none_or(|value| value.is_empty()) {
            return Ok(true);
        }
    }
    Ok(false)
}
