//! Where the shards have their data within one data directory, and how it is split.
//!
//! | folder in the data directory | contents |
//! |---|---|
//! | (the directory itself) | the identity; in a node with one shard, also the store and the documents |
//! | `shards-4/0` to `shards-4/3` | the store and the documents of each of four shards, or of those that lie in this directory |
//! | `shards-8.new` | a split into eight shards that is wanted, or was interrupted |
//!
//! A split gives each new shard a copy of the store that had its keys. Table files never change, so they are linked, and the
//! log was emptied before (`serve::split`). Renaming the folder completes the split.
//! So after a crash it begins again, or only the former data is left to delete.

pub(crate) mod copying;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quoit_core::continuity::CONTINUITY_FILE;
use quoit_core::record::{CHANGES_FILE, RECORD_FILE, VOTE_FILE};
use quoit_core::{REFILL_FILE, SCRUB_FILE};
use quoit_ring::{ShardCount, ShardId};
use quoit_storage::store::{CHECKPOINT_FILE, RUN_FILE};

use self::copying::complete_copy;
use crate::identity::DATA_DIRECTORIES;

/// How the names of the folders begin, and how that of an unfinished one ends.
const PREFIX: &str = "shards-";
const UNFINISHED: &str = ".new";
/// The documents of a shard. Each has two copies, and perhaps an unfinished third one.
const DOCUMENTS: [&str; 8] = [
    CHECKPOINT_FILE,
    RUN_FILE,
    RECORD_FILE,
    CHANGES_FILE,
    VOTE_FILE,
    CONTINUITY_FILE,
    SCRUB_FILE,
    REFILL_FILE,
];
/// What the tables note beside their folder.
const TABLE_NOTES: [&str; 4] =
    ["tables.marker", "tables.lock", "tables.condemned", "tables.rebuilt"];

/// The folders of a node's shards.
#[derive(Debug, Clone)]
pub(crate) struct ShardFolders {
    top: PathBuf,
    count: ShardCount,
}

impl ShardFolders {
    /// Finds out how many shards a data directory has.
    pub(crate) fn of(top: &Path) -> io::Result<Self> {
        let count = counts(top, "")?.into_iter().max().unwrap_or(ShardCount::ONE);
        Ok(Self { top: top.to_owned(), count })
    }

    pub(crate) fn count(&self) -> ShardCount {
        self.count
    }

    /// The folders of all shards, in their order.
    pub(crate) fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.count.all().map(|shard| folder_of(&self.top, shard))
    }

    fn folder(&self, count: ShardCount, suffix: &str) -> PathBuf {
        self.top.join(format!("{PREFIX}{count}{suffix}"))
    }

    /// Notes that the next start is to split the data.
    pub(crate) fn want(&self, count: ShardCount) -> io::Result<()> {
        make_folder(&self.folder(count, UNFINISHED))
    }

    /// The number of shards after [`Self::split_to`].
    pub(crate) fn count_after(&self, least: ShardCount) -> io::Result<ShardCount> {
        Ok(counts(&self.top, UNFINISHED)?.into_iter().fold(least.max(self.count), ShardCount::max))
    }

    /// Splits the data if that was wanted, or if `least` is more than there are shards. `is_here` says which of the new
    /// shards lie in this directory. No store may be open.
    pub(crate) fn split_to(
        &mut self,
        least: ShardCount,
        is_here: impl Fn(ShardId) -> bool,
    ) -> io::Result<()> {
        let wanted = self.count_after(least)?;
        if wanted > self.count {
            tracing::info!(from = %self.count, to = %wanted, "splitting the shards");
            let new = self.folder(wanted, UNFINISHED);
            remove_folder(&new)?;
            make_folder(&new)?;
            let copy = |shard: ShardId| {
                complete_copy(
                    &folder_of(&self.top, shard.parent(self.count)),
                    &new.join(shard.to_string()),
                )
            };
            // The time goes into syncs, and all keys wait.
            std::thread::scope(|scope| {
                let copies: Vec<_> = wanted
                    .all()
                    .filter(|it| is_here(*it))
                    .map(|it| scope.spawn(move || copy(it)))
                    .collect();
                copies.into_iter().try_for_each(|it| it.join().expect("a copy does not panic"))
            })?;
            sync(&new)?;
            fs::rename(&new, self.folder(wanted, ""))?;
            sync(&self.top)?;
            self.count = wanted;
        }
        self.remove_former()
    }

    /// Frees the space that an interrupted split takes. The split stays wanted.
    pub(crate) fn remove_leftovers(&self) -> io::Result<()> {
        let wanted = self.count_after(self.count)?;
        self.remove_former()?;
        // After a crash at this point, the cluster record or a peer asks for the split again.
        if wanted > self.count { self.want(wanted) } else { Ok(()) }
    }

    /// Deletes the data from before the last split, and what interrupted splits have left.
    fn remove_former(&self) -> io::Result<()> {
        for count in counts(&self.top, UNFINISHED)? {
            remove_folder(&self.folder(count, UNFINISHED))?;
        }
        for count in counts(&self.top, "")?.into_iter().filter(|it| *it < self.count) {
            remove_folder(&self.folder(count, ""))?;
        }
        if self.count > ShardCount::ONE {
            DATA_DIRECTORIES.iter().try_for_each(|it| remove_folder(&self.top.join(it)))?;
            let documents = names_in(&self.top)?.into_iter().filter(|name| is_document(name));
            documents.into_iter().try_for_each(|name| fs::remove_file(self.top.join(name)))?;
        }
        Ok(())
    }

    /// Deletes the data of several shards, at one moment.
    pub(crate) fn remove_all(&self) -> io::Result<()> {
        self.remove_former()?;
        if self.count > ShardCount::ONE {
            let doomed = self.folder(self.count, UNFINISHED);
            fs::rename(self.folder(self.count, ""), &doomed)?;
            sync(&self.top)?;
            remove_folder(&doomed)?;
        }
        Ok(())
    }
}

/// The folder with the store and the documents of a shard, in a data directory.
pub(crate) fn folder_of(top: &Path, shard: ShardId) -> PathBuf {
    match shard.is_whole() {
        true => top.to_owned(),
        false => top.join(format!("{PREFIX}{}/{shard}", shard.count())),
    }
}

/// The folders that several shards may have in a data directory.
pub(crate) fn possible_folders() -> impl Iterator<Item = String> {
    let counts = (1..=ShardCount::MAX.get().ilog2()).map(|bits| 1_u32 << bits);
    counts.flat_map(|count| (0..count).map(move |index| format!("{PREFIX}{count}/{index}")))
}

/// The numbers of shards of the folders whose names have a suffix.
fn counts(top: &Path, suffix: &str) -> io::Result<Vec<ShardCount>> {
    Ok(names_in(top)?.iter().filter_map(|name| count_of(name, suffix)).collect())
}

fn count_of(name: &str, suffix: &str) -> Option<ShardCount> {
    let digits = name.strip_prefix(PREFIX)?.strip_suffix(suffix)?;
    let count = ShardCount::new(digits.parse().ok()?).ok()?;
    (count > ShardCount::ONE && count.to_string() == digits).then_some(count)
}

/// Whether a file beside the folders of a store belongs to its shard.
fn is_document(name: &str) -> bool {
    let is_copy =
        |(document, copy)| DOCUMENTS.contains(&document) && ["a", "b", "new"].contains(&copy);
    name.rsplit_once('.').is_some_and(is_copy) || TABLE_NOTES.contains(&name)
}

/// Those of the two copies of a document that a folder has.
pub(crate) fn copies_of(folder: &Path, document: &str) -> impl Iterator<Item = PathBuf> {
    let copies = ["a", "b"].map(|copy| folder.join(document).with_extension(copy));
    copies.into_iter().filter(|it| it.exists())
}

/// The names in a folder; none if it is missing.
pub(crate) fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.file_name().into_string());
    }
    names.retain(|name| name != "lost+found");
    Ok(names)
}

pub(crate) fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Deletes everything in a folder, and then the folder itself if that is possible: it may be a mount point or a link.
pub(crate) fn remove_folder(folder: &Path) -> io::Result<()> {
    if !folder.is_dir() {
        return Ok(());
    }
    for path in names_in(folder)?.into_iter().map(|name| folder.join(name)) {
        match fs::symlink_metadata(&path)?.is_dir() {
            true => fs::remove_dir_all(path)?,
            false => fs::remove_file(path)?,
        }
    }
    sync(folder)?;
    let _ = fs::remove_dir(folder);
    Ok(())
}

pub(crate) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn count(count: u32) -> ShardCount {
        ShardCount::new(count).expect("a power of two")
    }

    fn segment() -> Vec<u8> {
        [vec![7; 10], vec![0; 3 << 20], vec![8], vec![0; 2 << 20]].concat()
    }

    /// The data directory of a node with one shard.
    fn directory() -> (tempfile::TempDir, ShardFolders) {
        let top = tempfile::tempdir().expect("a temporary directory");
        let files = [
            "identity.a",
            "record.a",
            "tables.marker",
            "log/spare",
            "tables/list.a",
            "tables/tables/1",
        ];
        for name in files.into_iter().chain(["snapshots/s/manifest"]) {
            make_folder(top.path().join(name).parent().expect("it has one")).expect("ours");
            fs::write(top.path().join(name), name).expect("ours");
        }
        fs::write(top.path().join("log/1.log"), segment()).expect("ours");
        let folders = ShardFolders::of(top.path()).expect("ours");
        (top, folders)
    }

    fn listed(folder: &Path) -> String {
        let mut names = names_in(folder).expect("ours");
        names.sort();
        names.join(" ")
    }

    #[test]
    fn each_shard_gets_the_store_of_its_parent_and_shares_only_the_table_files() {
        let (top, mut folders) = directory();
        folders.split_to(count(2), |_| true).expect("ours");
        fs::write(top.path().join("shards-2/1/record.a"), "later").expect("ours");
        fs::write(top.path().join("shards-2/0/tables.condemned"), "damaged").expect("ours");
        folders.want(count(4)).expect("ours");
        folders.split_to(ShardCount::ONE, |_| true).expect("ours");
        assert_eq!(listed(top.path()), "identity.a shards-4 snapshots");
        let read = |name: &str| {
            folders.paths().map(|it| fs::read(it.join(name)).expect("copied")).collect::<Vec<_>>()
        };
        assert_eq!(read("record.a"), ["record.a", "record.a", "later", "later"].map(str::as_bytes));
        assert!(read("log/1.log").iter().all(|it| *it == segment()));
        let first = top.path().join("shards-4/0");
        let links = |name| fs::metadata(first.join(name)).expect("copied").nlink();
        assert_eq!((links("tables/tables/1"), links("tables/list.a")), (4, 1));
        assert_eq!(listed(&first.join("log")), "1.log");
        assert_eq!(listed(&first), "log record.a tables tables.condemned tables.marker");
    }

    #[test]
    fn a_split_that_was_interrupted_begins_again_or_is_complete() {
        let (top, mut folders) = directory();
        make_folder(&top.path().join("shards-2.new/0")).expect("ours");
        fs::write(top.path().join("shards-2.new/0/record.a"), "torn").expect("ours");
        assert_eq!(ShardFolders::of(top.path()).expect("ours").count(), ShardCount::ONE);
        folders.remove_leftovers().expect("ours");
        assert_eq!(listed(&top.path().join("shards-2.new")), "");
        folders.split_to(ShardCount::ONE, |_| true).expect("ours");
        let record = top.path().join("shards-2/0/record.a");
        assert_eq!(fs::read(&record).expect("copied"), b"record.a");

        fs::write(top.path().join("record.a"), "left by a crash").expect("ours");
        let mut folders = ShardFolders::of(top.path()).expect("ours");
        folders.split_to(count(2), |_| true).expect("ours");
        assert_eq!(fs::read(&record).expect("kept"), b"record.a");
        assert_eq!(listed(top.path()), "identity.a shards-2 snapshots");
        folders.remove_all().expect("ours");
        assert_eq!(listed(top.path()), "identity.a snapshots");
    }
}
