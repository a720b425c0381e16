//! The files of one version of the tree, and the search for a key in them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use lsm_tree::{AbstractTree, InternalValue, SeqNo, Table, Tree};
use quoit_storage::engine::EngineSize;

use super::TablesOptions;
use super::key_filter::KeyFilter;
use super::pinned::{BlockReader, PinnedIndex};
use super::strategy::LevelZero;

/// The files to which the oldest closed memtable was flushed.
pub(super) struct Flushed {
    /// The numbers of the new files.
    pub(super) tables: Vec<u64>,
    /// The keys of all these files.
    pub(super) keys: KeyFilter,
}

/// The files of one version of the tree. While they are held, none of them is deleted.
pub(super) struct Files {
    /// lsm-tree's number for the version.
    pub(super) version: u64,
    /// Later files have this number or a greater one.
    pub(super) next_number: u64,
    pub(super) level_0: LevelZero,
    pub(super) size: EngineSize,
    /// The runs of all levels, the newest first. The files of a run have ascending ranges of keys.
    runs: Vec<Vec<TableFile>>,
    reader: BlockReader,
    /// Maximum size of all pinned indexes.
    pinned_bytes_max: u64,
}

/// A file, and what is in memory for it.
#[derive(Clone)]
pub(super) struct TableFile {
    table: Table,
    /// `None` unless the file was flushed since the tables were opened.
    keys: Option<Arc<KeyFilter>>,
    /// `None` if there is no room for the index. Empty until [`TableFile::pin`].
    pinned: Option<Arc<OnceLock<Option<PinnedIndex>>>>,
}

impl Files {
    /// The current files of a tree that was just opened. Takes lsm-tree's lock.
    pub(super) fn of(tree: &Tree, options: &TablesOptions) -> Self {
        let reader = BlockReader::new(tree, options.row_bytes_max());
        Self::with(tree, reader, options.pinned_bytes(), &BTreeMap::new(), None)
    }

    /// The current files, which keep what is in memory for these earlier ones. Takes lsm-tree's lock.
    pub(super) fn renewed(&self, tree: &Tree, flushed: Option<Flushed>) -> Self {
        let known = self.runs.iter().flatten().map(|file| (file.table.id(), file)).collect();
        Self::with(tree, self.reader.clone(), self.pinned_bytes_max, &known, flushed)
    }

    fn with(
        tree: &Tree,
        reader: BlockReader,
        pinned_bytes_max: u64,
        known: &BTreeMap<u64, &TableFile>,
        flushed: Option<Flushed>,
    ) -> Self {
        let version = tree.current_version();
        let flushed = flushed.map(|Flushed { tables, keys }| (tables, Arc::new(keys)));
        // The newest files get the memory, because every get looks into them first.
        let mut pinned_bytes = 0;
        let mut file_of = |table: &Table| {
            let known = known.get(&table.id());
            let keys = match &flushed {
                Some((tables, keys)) if tables.contains(&table.id()) => Some(keys.clone()),
                _ => known.and_then(|known| known.keys.clone()),
            };
            pinned_bytes += PinnedIndex::bytes_of(table);
            let pinned = (pinned_bytes <= pinned_bytes_max)
                .then(|| known.and_then(|known| known.pinned.clone()).unwrap_or_default());
            TableFile { table: table.clone(), keys, pinned }
        };
        let runs = version.iter_levels().flat_map(|level| level.iter());
        Self {
            version: version.id(),
            next_number: version.iter_tables().map(|table| table.id() + 1).max().unwrap_or(0),
            level_0: LevelZero::of(tree),
            size: EngineSize {
                disk_bytes: version.iter_levels().map(|level| level.size()).sum(),
                keys_estimate: version.iter_tables().map(|table| table.metadata.item_count).sum(),
            },
            runs: runs.map(|run| run.iter().map(&mut file_of).collect()).collect(),
            reader,
            pinned_bytes_max,
        }
    }

    /// The newest version of a key. `hash` is that of lsm-tree's filters.
    pub(super) fn find(&self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
        for run in &self.runs {
            // A run of level 0 has a file or two. Their filters are cheaper to ask than their ranges of keys.
            if run.iter().all(|file| file.keys.as_ref().is_some_and(|keys| !keys.may_have(hash))) {
                continue;
            }
            let at = run.partition_point(|file| file.table.metadata.key_range.max() < &key);
            let file = run.get(at).filter(|file| file.table.metadata.key_range.min() <= &key);
            let Some(TableFile { table, pinned, .. }) = file else { continue };
            let found = match pinned.as_deref().and_then(OnceLock::get) {
                Some(Some(index)) => index.get(table, &self.reader, key, hash)?,
                Some(None) | None => table.get(key, SeqNo::MAX, hash)?,
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The files whose index is to be pinned, the newest first.
    pub(super) fn to_pin(&self) -> impl Iterator<Item = &TableFile> {
        let is_due = |file: &&TableFile| file.pinned.as_ref().is_some_and(|it| it.get().is_none());
        self.runs.iter().flatten().filter(is_due)
    }

    /// The numbers of the files whose index is pinned.
    #[cfg(test)]
    pub(super) fn pinned(&self) -> Vec<u64> {
        let is_pinned = |file: &&TableFile| {
            matches!(file.pinned.as_deref().and_then(OnceLock::get), Some(Some(_)))
        };
        self.runs.iter().flatten().filter(is_pinned).map(|file| file.table.id()).collect()
    }
}

impl TableFile {
    /// Loads the index of the file, if there is room for it. Takes some milliseconds.
    pub(super) fn pin(&self) {
        if let Some(pinned) = &self.pinned {
            pinned.get_or_init(|| PinnedIndex::load(&self.table));
        }
    }
}
