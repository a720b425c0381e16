//! The open files of one file list, and the search for keys in them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use lsm_tree::{InternalValue, Table};
use quoit_storage::compaction::{Backlog, Backlogs, Chosen, Limits};
use quoit_storage::engine::{EngineSize, Scope};
use quoit_storage::file_list::{
    BlobShares, Border, Family, FamilyId, FileList, KeyRange, ListedFile, Run,
};

use super::TablesOptions;
use super::blobs::BlobFiles;
use super::key_filter::KeyFilter;
use super::merge::{Inputs, Part};
use super::pinned::{BlockReader, PinnedIndex, Reach};

/// A file list with its open files. While they are held, none of them is deleted.
pub(super) struct Files {
    pub(super) list: FileList,
    pub(super) backlogs: Backlogs,
    /// The total of `backlogs`.
    pub(super) backlog: Backlog,
    pub(super) size: EngineSize,
    pub(super) blobs: BlobFiles,
    /// Number of pairs of a table file and a blob file into which it points.
    pub(super) blob_share_count: usize,
    /// The file of each piece, in the order of the list.
    runs: BTreeMap<FamilyId, Vec<Vec<TableFile>>>,
    /// The size of each run, in the same order.
    run_bytes: OnceLock<BTreeMap<FamilyId, Vec<f64>>>,
    limits: Limits,
    /// Maximum size of all pinned indexes.
    pinned_bytes_max: u64,
}

/// Durable files that are in no list yet. They are deleted if they are dropped without a commit.
#[derive(Default)]
pub(super) struct NewFiles {
    pub(super) tables: Vec<TableFile>,
    pub(super) blobs: BlobFiles,
}

/// A file, and what is in memory for it.
#[derive(Clone)]
pub(super) struct TableFile {
    pub(super) table: Table,
    /// `None` unless the file was flushed since the tables were opened.
    pub(super) keys: Option<Arc<KeyFilter>>,
    /// `None` if there is no room for the index. Empty until [`TableFile::pin`].
    pinned: Option<Arc<OnceLock<Option<PinnedIndex>>>>,
    /// Whether there is room for more than the filter.
    pins_blocks: bool,
}

impl Files {
    /// The files of a list. `tables` and `blobs` have all of them.
    pub(super) fn new(
        list: FileList,
        tables: Vec<Table>,
        blobs: BlobFiles,
        options: &TablesOptions,
    ) -> Self {
        let files = tables.into_iter().map(TableFile::of);
        Self::with(list, files, blobs, options.limits(), options.pinned_bytes())
    }

    /// The files of the next list, which keep what is in memory for the present ones.
    pub(super) fn followed_by(&self, list: FileList, added: NewFiles) -> Self {
        let files = self.all().cloned().chain(added.tables);
        let blobs = self.blobs.clone().into_iter().chain(added.blobs);
        let blobs = blobs.filter(|(number, _)| list.blobs().contains_key(number)).collect();
        Self::with(list, files, blobs, self.limits, self.pinned_bytes_max)
    }

    fn with(
        list: FileList,
        files: impl Iterator<Item = TableFile>,
        blobs: BlobFiles,
        limits: Limits,
        pinned_bytes_max: u64,
    ) -> Self {
        let mut unplaced: BTreeMap<_, _> = files.map(|file| (file.table.id(), file)).collect();
        let listed: BTreeSet<u64> =
            list.families().values().flat_map(Family::pieces).map(|it| it.file.number).collect();
        let (mut placed, mut pinned_bytes) = (BTreeMap::new(), 0);
        let mut with_blocks_bytes: u64 = unplaced
            .values()
            .filter(|it| listed.contains(&it.table.id()))
            .map(TableFile::filter_bytes)
            .sum();
        assert!(blobs.keys().eq(list.blobs().keys()), "each listed blob file is held");
        let disk_bytes = list.blobs().values().map(|blob| blob.bytes).sum();
        let (mut size, mut blob_share_count) = (EngineSize { disk_bytes, keys_estimate: 0 }, 0);
        // The newest files get the memory, because every get looks into them first.
        let from_top = list.families().values().flat_map(|it| it.runs().iter().rev().enumerate());
        let mut from_top: Vec<_> = from_top.collect();
        from_top.sort_by_key(|(depth, _)| *depth);
        for piece in from_top.into_iter().flat_map(|(_, run)| &run.pieces) {
            let Some(mut file) = unplaced.remove(&piece.file.number) else { continue };
            pinned_bytes += file.filter_bytes();
            with_blocks_bytes += PinnedIndex::blocks_bytes(&file.table);
            let pins_blocks = with_blocks_bytes <= pinned_bytes_max;
            if pins_blocks != file.pins_blocks {
                (file.pinned, file.pins_blocks) = (None, pins_blocks);
            }
            file.pinned =
                (pinned_bytes <= pinned_bytes_max).then(|| file.pinned.unwrap_or_default());
            size.disk_bytes += piece.file.bytes;
            blob_share_count += piece.file.blobs.by_number().len();
            size.keys_estimate += file.table.metadata.item_count;
            placed.insert(piece.file.number, file);
        }
        let files_of = |run: &Arc<Run>| -> Vec<TableFile> {
            run.pieces.iter().map(|piece| placed[&piece.file.number].clone()).collect()
        };
        let runs_of = |family: &Family| family.runs().iter().map(files_of).collect();
        let runs = list.families().iter().map(|(id, family)| (*id, runs_of(family))).collect();
        let backlogs = Backlogs::of(&list, limits);
        Self {
            backlog: backlogs.total(),
            backlogs,
            list,
            size,
            blobs,
            blob_share_count,
            runs,
            run_bytes: OnceLock::new(),
            limits,
            pinned_bytes_max,
        }
    }

    /// The newest version of a key. `hash` is that of lsm-tree's filters.
    pub(super) fn find(
        &self,
        (key, hash): (&[u8], u64),
        blocks: &BlockReader,
        reach: Reach,
    ) -> lsm_tree::Result<Option<InternalValue>> {
        let id = self.list.family_of(key);
        match self.find_in(id, (key, hash), blocks, reach)? {
            None if !self.list.families()[&id].shared_from.is_after(key) => {
                self.find_in(FamilyId::Shared, (key, hash), blocks, reach)
            }
            found => Ok(found),
        }
    }

    fn find_in(
        &self,
        id: FamilyId,
        (key, hash): (&[u8], u64),
        blocks: &BlockReader,
        reach: Reach,
    ) -> lsm_tree::Result<Option<InternalValue>> {
        for (run, files) in self.runs_of(id).rev() {
            // A flush has a file or two. Their filters are cheaper to ask than their ranges of keys.
            if files.iter().all(|file| file.keys.as_ref().is_some_and(|it| !it.may_have(hash))) {
                continue;
            }
            let Some(TableFile { table, pinned, .. }) = run.index_of(key).map(|at| &files[at])
            else {
                continue;
            };
            let found = match pinned.as_deref().and_then(OnceLock::get) {
                Some(Some(index)) => index.get(table, blocks, (key, hash), reach)?,
                Some(None) | None => reach.get(table, key, hash)?,
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The parts in a range of each run that a scan needs.
    pub(super) fn parts_in<'a>(
        &'a self,
        scope: Scope<'a>,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = impl DoubleEndedIterator<Item = Part>> {
        let needed = self.runs.keys().filter(move |id| self.list.is_needed(**id, scope));
        let runs = needed.flat_map(move |id| self.runs_of(*id).skip(self.left_out(*id, scope)));
        runs.map(|(run, files)| parts_of(run, files, range))
    }

    /// Number of the oldest runs of a family that a scan does not need.
    fn left_out(&self, id: FamilyId, scope: Scope<'_>) -> usize {
        let Scope::Newest(divisor) = scope else { return 0 };
        let sizes = self.run_bytes.get_or_init(|| {
            let bytes_of = |run: &Arc<Run>| {
                run.pieces
                    .iter()
                    .map(|it| it.file.bytes_between(&it.range.start, &it.range.end))
                    .sum()
            };
            let families = self.list.families().iter();
            families
                .map(|(id, family)| (*id, family.runs().iter().map(bytes_of).collect()))
                .collect()
        });
        // A small family counts as an average one. A key that is missed there makes a repair read its leaf in all families.
        let average = sizes.values().flatten().sum::<f64>() / sizes.len() as f64;
        let mut room = average.max(sizes[&id].iter().sum()) / f64::from(divisor);
        let too_old = sizes[&id].iter().rposition(|bytes| {
            room -= bytes;
            room < 0.0
        });
        too_old.map_or(0, |at| at + 1)
    }

    /// What a merge reads.
    pub(super) fn inputs_of(&self, chosen: &Chosen) -> Inputs {
        let present = chosen.iter().filter(|(id, _)| self.runs.contains_key(id));
        let runs = present.flat_map(|(id, job)| {
            let runs = self.runs_of(*id).filter(|(run, _)| job.ages.contains(&run.age));
            runs.map(|(run, files)| parts_of(run, files, &job.range).collect())
        });
        runs.collect()
    }

    /// All files, by their numbers.
    pub(super) fn tables(&self) -> BTreeMap<u64, &Table> {
        self.all().map(|file| (file.table.id(), &file.table)).collect()
    }

    /// The ranges of keys for which a file counts.
    pub(super) fn ranges_of(&self, number: u64) -> impl Iterator<Item = &KeyRange> {
        let pieces = self.list.families().values().flat_map(Family::pieces);
        pieces.filter(move |piece| piece.file.number == number).map(|piece| &piece.range)
    }

    /// The files whose index is to be pinned, the last written first.
    pub(super) fn to_pin(&self) -> impl Iterator<Item = &TableFile> {
        let is_due = |file: &&TableFile| file.pinned.as_ref().is_some_and(|it| it.get().is_none());
        let due = self.all().filter(is_due).map(|file| (file.table.id(), file));
        due.collect::<BTreeMap<_, _>>().into_values().rev()
    }

    /// The numbers of the files whose index is pinned, in each family the newest first.
    #[cfg(test)]
    pub(super) fn pinned(&self) -> Vec<u64> {
        let is_pinned = |file: &&TableFile| {
            matches!(file.pinned.as_deref().and_then(OnceLock::get), Some(Some(_)))
        };
        self.all().filter(is_pinned).map(|file| file.table.id()).collect()
    }

    /// The runs of a family with their files, the oldest first.
    fn runs_of(
        &self,
        id: FamilyId,
    ) -> impl DoubleEndedIterator<Item = (&Arc<Run>, &Vec<TableFile>)> {
        self.list.families()[&id].runs().iter().zip(&self.runs[&id])
    }

    /// The file of each piece.
    fn all(&self) -> impl Iterator<Item = &TableFile> {
        self.runs.values().flat_map(|runs| runs.iter().rev().flatten())
    }
}

fn parts_of<'a>(
    run: &'a Run,
    files: &'a [TableFile],
    range: &'a KeyRange,
) -> impl DoubleEndedIterator<Item = Part> {
    let part =
        move |at: usize| Some((files[at].table.clone(), run.pieces[at].part(range.clone())?.range));
    run.indexes_in(range).filter_map(part)
}

impl TableFile {
    /// A file of which nothing is in memory.
    pub(super) fn of(table: Table) -> Self {
        Self { table, keys: None, pinned: None, pins_blocks: false }
    }

    fn filter_bytes(&self) -> u64 {
        self.table.filter_size().into()
    }

    /// Loads the index of the file, if there is room for it. Takes some milliseconds.
    pub(super) fn pin(&self) {
        if let Some(pinned) = &self.pinned {
            pinned.get_or_init(|| PinnedIndex::load(&self.table, self.pins_blocks));
        }
    }
}

/// The entry in the list for a file with this checksum and this length.
pub(super) fn describe(table: &Table, checksum: u128, bytes: u64) -> ListedFile {
    let metadata = &table.metadata;
    ListedFile {
        number: table.id(),
        checksum,
        bytes,
        block_bytes: metadata.file_size / metadata.data_block_count.max(1),
        first: Border::before(metadata.key_range.min()),
        last: Border::before(metadata.key_range.max()),
        blobs: BlobShares::default(),
    }
}
