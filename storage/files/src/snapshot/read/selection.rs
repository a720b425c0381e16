//! Finds the files of a snapshot that some of its tables need, so that a restore neither downloads nor verifies the others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quoit_storage::engine::Scope;

use crate::snapshot::{Snapshot, split_file_name};
use crate::tables::Tables;

impl Snapshot {
    /// Calls `provide` with those of a folder's files that `scope` needs, each once. There may be several calls, because the files of one
    /// call tell which are needed next. So these files must be in the folder when the call returns, unless they are lost.
    ///
    /// # Errors
    /// The first error of `provide`.
    pub fn select<'a, F, E>(
        folder: &Path,
        files: &'a [F],
        name_of: fn(&F) -> &str,
        scope: Scope<'_>,
        mut provide: impl FnMut(Vec<&'a F>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Scope::Tables(tables) = scope else { return provide(files.iter().collect()) };
        let is_numbered = |file: &&F| split_file_name(name_of(file)).1.starts_with("tables/");
        let (mut rest, small): (Vec<&F>, Vec<&F>) = files.iter().partition(is_numbered);
        provide(small)?;
        for files_for in [Tables::table_files_for, Tables::blob_files_for] {
            let mut by_store = BTreeMap::new();
            let needed = rest.extract_if(.., |file| {
                let (store, name) = split_file_name(name_of(file));
                let find = || files_for(&folder.join(store), tables).map(BTreeSet::from_iter);
                // The first releases have no list, and all their tables share all files.
                by_store
                    .entry(store)
                    .or_insert_with(find)
                    .as_ref()
                    .is_none_or(|it| it.contains(name))
            });
            provide(needed.collect())?;
        }
        Ok(())
    }
}
