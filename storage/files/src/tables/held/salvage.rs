//! Opens the tables of a snapshot although some files are damaged, missing, or not wanted.
//!
//! Without a block or a file, its keys look absent or show older versions. So each loss is returned as a **gap**: a range of keys for
//! which these tables do not count as a copy. A blob file leaves no gap, because the read of each lost value fails.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use lsm_tree::Table;
use quoit_ring::TableId;
use quoit_storage::engine::Scope;
use quoit_storage::file_list::{Border, FamilyId, FileList, KeyRange, ListedFile, overlap};

use super::LIST_FILE;
use crate::file_operations::FileSystem;
use crate::tables::blobs::pointer_of;
use crate::tables::blocks::{Unread, damaged_blocks};
use crate::tables::excision::{keys_of, next_key, write_copy};
use crate::tables::failure::caught;
use crate::tables::files::describe;
use crate::tables::guard::{Flaw, open_table};
use crate::tables::open::{Contents, Opened, TablesPaths};
use crate::tables::pinned::BlockReader;
use crate::tables::{Tables, TablesError, TablesOptions, list_copies, migration};

/// The gaps of each family.
type Gaps = Vec<(FamilyId, KeyRange)>;

impl Tables {
    /// Like [`Tables::open_frozen`], but reads only what `scope` needs. `damaged` has the names of the files that do not match their
    /// checksums. The intact blocks of these files are copied into `scratch`, which must outlive the tables.
    pub(crate) fn open_intact(
        directory: &Path,
        options: &TablesOptions,
        scope: Scope<'_>,
        damaged: &BTreeSet<&str>,
        scratch: &Path,
    ) -> Result<(Tables, Gaps), TablesError> {
        let paths = TablesPaths { directory: directory.to_owned() };
        let copies = TablesPaths { directory: scratch.to_owned() };
        let blocks = BlockReader::new(options);
        let salvage = Salvage { paths: &paths, copies, blocks: &blocks, damaged };
        let opened = salvage.list().and_then(|list| match list {
            Some(list) => salvage.open(list, scope),
            None => Ok((Contents::default(), vec![(FamilyId::Shared, Border::START..Border::END)])),
        });
        let (contents, gaps) = opened.map_err(|flaw| flaw.into_error(directory))?;
        let opened = Opened { contents, blocks, lock: None };
        Ok((Tables::new(paths, opened, options.clone(), Arc::new(FileSystem)), gaps))
    }

    /// The names of the table files that a snapshot needs for these tables; `None` if it has no intact list.
    pub(crate) fn table_files_for(directory: &Path, tables: &[TableId]) -> Option<Vec<String>> {
        let list = list_copies::read(&directory.join(LIST_FILE)).ok()?;
        let files = needed_files(&list, Scope::Tables(tables));
        Some(files.map(|(_, file)| TablesPaths::table_name(file.number)).collect())
    }

    /// The same for blob files. Reads the table files that tables share, because only their pointers tell whose values a blob file has.
    pub(crate) fn blob_files_for(directory: &Path, tables: &[TableId]) -> Option<Vec<String>> {
        let list = list_copies::read(&directory.join(LIST_FILE)).ok()?;
        let paths = TablesPaths { directory: directory.to_owned() };
        let scope = Scope::Tables(tables);
        let mut numbers = BTreeSet::new();
        for (id, file) in needed_files(&list, scope).filter(|(_, file)| file.blobs.bytes() > 0) {
            let used = if id == FamilyId::Shared { used_blobs(&paths, file, scope) } else { None };
            numbers
                .extend(used.unwrap_or_else(|| file.blobs.by_number().keys().copied().collect()));
        }
        Some(numbers.into_iter().map(TablesPaths::table_name).collect())
    }
}

struct Salvage<'a> {
    paths: &'a TablesPaths,
    /// The place for the copies of damaged files.
    copies: TablesPaths,
    blocks: &'a BlockReader,
    damaged: &'a BTreeSet<&'a str>,
}

impl Salvage<'_> {
    /// The file list; `None` if it is lost.
    fn list(&self) -> Result<Option<FileList>, Flaw> {
        if self.damaged.iter().any(|name| !name.starts_with("tables/")) {
            return Ok(None);
        }
        let path = self.paths.directory.join(LIST_FILE);
        if path.try_exists().map_err(|error| Flaw::Io(path.clone(), error))? {
            return list_copies::read(&path).map(Some);
        }
        match migration::open(self.paths, &uncached()) {
            Err(Flaw::Damaged(_)) if !self.damaged.is_empty() => Ok(None),
            opened => opened.map(|contents| Some(contents.list)),
        }
    }

    fn open(&self, mut list: FileList, scope: Scope<'_>) -> Result<(Contents, Gaps), Flaw> {
        let mut tables = Vec::new();
        let mut gaps = Gaps::new();
        for (id, file) in needed_files(&list, scope) {
            if !self.damaged.contains(&*TablesPaths::table_name(file.number)) {
                tables.push(open_table(self.paths, self.blocks, file.number)?.0);
                continue;
            }
            let (table, lost) = self.copy_intact_blocks(file)?.unzip();
            tables.extend(table);
            let lost = lost.unwrap_or_else(|| vec![all_keys(file)]);
            for piece in list.families()[&id].pieces().filter(|it| it.file.number == file.number) {
                gaps.extend(lost.iter().filter_map(|it| Some((id, overlap(it, &piece.range)?))));
            }
        }
        let open: BTreeSet<u64> = tables.iter().map(Table::id).collect();
        for (id, former) in list.families().clone() {
            let family = list.family_mut(id).expect("the id is from this list");
            for run in former.runs() {
                // A merge without a result takes a piece out of its run.
                for piece in run.pieces.iter().rev().filter(|it| !open.contains(&it.file.number)) {
                    family.add_merge(&piece.range, run.age..=run.age, Vec::new());
                }
            }
        }
        Ok((Contents { list, tables }, gaps))
    }

    /// Opens a copy of a damaged file, and returns the ranges that the copy lacks. `None` if all of the file is lost.
    fn copy_intact_blocks(
        &self,
        file: &ListedFile,
    ) -> Result<Option<(Table, Vec<KeyRange>)>, Flaw> {
        let Ok((table, bytes)) = open_table(self.paths, &uncached(), file.number) else {
            return Ok(None);
        };
        let Ok(damaged) = damaged_blocks(&table) else { return Ok(None) };
        // If no block explains the wrong checksum, this may be an intact file of another node.
        let found = describe(&table, file.checksum, bytes);
        if damaged.is_empty() || bytes != file.bytes || all_keys(&found) != all_keys(file) {
            return Ok(None);
        }
        let copy = self.copies.table(file.number);
        let failed = |error| Flaw::Io(copy.clone(), error);
        copy.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
        match write_copy(&table.path, &copy, &damaged, table.metadata.data_block_compression) {
            Ok(_) => {}
            Err(Unread::Damaged(_)) => return Ok(None),
            Err(Unread::Failed(error)) => return Err(failed(error)),
        }
        let lost = damaged.iter().filter_map(|block| keys_of(block, &table));
        Ok(Some((open_table(&self.copies, self.blocks, file.number)?.0, lost.collect())))
    }
}

/// The shared family is always needed, because it has the writes that the node kept for others.
fn needed_files<'a>(
    list: &'a FileList,
    scope: Scope<'a>,
) -> impl Iterator<Item = (FamilyId, &'a ListedFile)> {
    let is_needed = move |id| id == FamilyId::Shared || list.is_needed(id, scope);
    let families = list.families().iter().filter(move |(id, _)| is_needed(**id));
    families.flat_map(|(id, family)| family.files().into_values().map(move |file| (*id, &**file)))
}

/// The blob files into which the entries of a scope point; `None` if the table file cannot be read.
fn used_blobs(paths: &TablesPaths, file: &ListedFile, scope: Scope<'_>) -> Option<BTreeSet<u64>> {
    let (table, _) = open_table(paths, &uncached(), file.number).ok()?;
    let mut used = BTreeSet::new();
    let read = caught(|| {
        for entry in table.iter() {
            let entry = entry?;
            let pointer = pointer_of(&entry).filter(|_| scope.has(&entry.key.user_key));
            used.extend(pointer.map(|pointer| pointer.number));
        }
        Ok(())
    });
    read.ok().map(|()| used)
}

/// A reader for one look at a file. The caches of the tables must not have the original of a copy, which has the same number.
fn uncached() -> BlockReader {
    BlockReader::new(&TablesOptions {
        block_cache_bytes: 0,
        open_files_max: 0,
        ..TablesOptions::default()
    })
}

fn all_keys(file: &ListedFile) -> KeyRange {
    file.first.clone()..file.last.key().map_or(Border::END, |key| Border::before(&next_key(key)))
}
