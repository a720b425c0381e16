//! Snapshots of a node's tables: folders with hard links to the table files.
//!
//! ```text
//! snapshots/NAME/manifest.json   the node, the time, and the files with their checksums; written last
//!                flushed         the state of the virtual nodes (floors, losses) at that moment
//!                list            the file list; earlier releases have `current` and a version file instead
//!                tables/17 ...   the table files: links to the node's own files, which never change
//! ```
//!
//! A node with several shards has one manifest, and the other files once for each shard, in `shard-0`, `shard-1` and so on. These
//! may be links to other disks (`annexes`).
//!
//! A snapshot is created under the name `.making-NAME`, and renamed once everything is durable. Before it is deleted,
//! it is renamed to `.deleting-NAME`. So a folder with a plain name is always complete, and the next start removes
//! the folders that a crash has left. Links need no space at first. But files that the node's compactions replace
//! later stay on the disk for the snapshot.

mod annexes;
mod manifest;
mod read;
mod shards;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoit_ring::{ShardCount, ShardId};
use xxhash_rust::xxh3::xxh3_128;

pub use annexes::remove_orphans;
pub use manifest::{
    MANIFEST_FILE, Manifest, ManifestError, NameError, SnapshotFile, SnapshotName, TablePolicy,
    checksum_text,
};
pub use quoit_storage::store::FrozenShards;
pub use read::{FileDamage, ReadError, Snapshot};
pub use shards::split_file_name;

use crate::file_operations::{FileOperations, FileSystem};
use crate::tables::HeldTables;
use manifest::SHARDED_FORMAT;
use shards::{count_of, folder_of};

/// Maximum number of snapshots.
pub const SNAPSHOTS_MAX: usize = 64;
/// Space that a snapshot leaves free on the disk, for the node's own writes.
const FREE_BYTES_MIN: u64 = 64 << 20;
const FLUSHED_FILE: &str = "flushed";
const MAKING: &str = ".making-";
const DELETING: &str = ".deleting-";

/// Why a snapshot was not created, listed or deleted. Nothing changed. If the disk has failed there may be a partial
/// folder, which the next start removes.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A snapshot with this name exists.
    #[error("there is a snapshot {0} already: choose another name, or delete it first")]
    Exists(SnapshotName),
    /// There is no snapshot with this name.
    #[error("there is no snapshot {0}; `quoit snapshot list` shows the existing ones")]
    Unknown(SnapshotName),
    /// The number of snapshots has reached its limit.
    #[error("there are {SNAPSHOTS_MAX} snapshots already: delete one first")]
    TooMany,
    /// The disk has too little space.
    #[error(
        "{directory} has {free_bytes} bytes free, and the snapshot needs {needed_bytes}: delete an \
         older one, or free some space"
    )]
    NoSpace {
        /// The directory of the snapshots.
        directory: PathBuf,
        /// The free space.
        free_bytes: u64,
        /// The space that the snapshot needs.
        needed_bytes: u64,
    },
    /// The disk failed.
    #[error("{path} cannot be {action}")]
    Io {
        /// The operation, as a participle.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

impl SnapshotError {
    fn io(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::Io { action, path: path.clone(), source }
    }
}

/// An existing snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The snapshot's name.
    pub name: SnapshotName,
    /// The manifest, or the reason why it cannot be read.
    pub manifest: Result<Manifest, String>,
    /// The space that deleting the snapshot frees: the size of the files that only the snapshot uses.
    pub own_bytes: u64,
}

/// The state of one shard's store, of which a snapshot is created.
#[derive(Clone, Copy)]
pub struct HeldStore<'a> {
    /// The files of the tables.
    pub tables: &'a HeldTables,
    /// The encoded state of the virtual nodes that belongs to these files.
    pub flushed: &'a [u8],
    /// The absolute path of a folder of snapshots on this store's disk, if its files are to stay there.
    pub annex: Option<&'a Path>,
}

impl HeldStore<'_> {
    /// The names and contents of the files that are written, and not linked.
    fn small(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let small = self.tables.small.iter().map(|(name, bytes)| (name.as_str(), &bytes[..]));
        small.chain([(FLUSHED_FILE, self.flushed)])
    }

    /// The manifest's entries for the store of this shard.
    fn files(&self, shard: ShardId) -> Result<Vec<SnapshotFile>, SnapshotError> {
        let entry = |name: &str, bytes, checksum| SnapshotFile {
            name: folder_of(shard) + name,
            bytes,
            checksum: checksum_text(checksum),
        };
        let small = self.small().map(|(name, it)| entry(name, it.len() as u64, xxh3_128(it)));
        let mut files: Vec<_> = small.collect();
        for table in &self.tables.tables {
            let path = self.tables.directory.join(&table.name);
            let bytes = fs::metadata(&path).map_err(SnapshotError::io("read", &path))?.len();
            files.push(entry(&table.name, bytes, table.checksum));
        }
        Ok(files)
    }
}

/// The folder of a node's snapshots.
pub struct Snapshots {
    root: PathBuf,
    /// The same folder in the other data directories. These have annexes, and the snapshots from when another directory was the first.
    other_roots: Vec<PathBuf>,
    operations: Arc<dyn FileOperations>,
}

impl Snapshots {
    /// Uses a folder for snapshots. The first snapshot creates it.
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), other_roots: Vec::new(), operations: Arc::new(FileSystem) }
    }

    /// Also finds the snapshots and annexes in the same folder of these data directories. Has no effect if the folder is in none of them.
    #[must_use]
    pub fn in_directories(mut self, tops: &[PathBuf]) -> Self {
        let root = std::path::absolute(&self.root).unwrap_or_else(|_| self.root.clone());
        if let Some(folder) = tops.iter().find_map(|top| root.strip_prefix(top).ok()) {
            self.other_roots =
                tops.iter().map(|top| top.join(folder)).filter(|it| *it != root).collect();
        }
        self
    }

    fn roots(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.root].into_iter().chain(&self.other_roots)
    }

    /// Whether any data directory has the folder of the snapshots.
    pub fn exists(&self) -> bool {
        self.roots().any(|root| root.exists())
    }

    /// Removes snapshots that are incomplete or partly deleted, and corrects the links to disks that are mounted elsewhere. Only for
    /// the start, when no snapshot is being created or deleted.
    ///
    /// # Errors
    /// The disk failed.
    pub fn clean(&self) -> Result<(), SnapshotError> {
        let clean = |(name, path): (String, PathBuf)| match name
            .strip_prefix(MAKING)
            .or(name.strip_prefix(DELETING))
        {
            Some(name) => {
                self.remove_with_annexes(&path, name).map_err(SnapshotError::io("removed", &path))
            }
            None => self.relink(&path, &name).map_err(SnapshotError::io("linked", &path)),
        };
        // Try all folders, even if one fails.
        self.folders()?.into_iter().map(clean).fold(Ok(()), Result::and)
    }

    /// The folder that gets new snapshots.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The free space on the disk of the snapshots; the greatest number if it is unknown.
    pub fn free_bytes(&self) -> u64 {
        let existing = self.root.ancestors().find(|path| path.exists());
        let disk = existing.and_then(|path| rustix::fs::statvfs(path).ok());
        // Some file systems, such as ramfs, have no size, and report no blocks at all.
        let disk = disk.filter(|disk| disk.f_blocks > 0);
        disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn folders(&self) -> Result<Vec<(String, PathBuf)>, SnapshotError> {
        // A disk that has failed costs only its own snapshots.
        let mut folders = match Self::folders_in(&self.root) {
            Err(_) if !self.other_roots.is_empty() => Vec::new(),
            found => found?,
        };
        folders.extend(self.other_roots.iter().flat_map(|root| Self::folders_in(root)).flatten());
        folders.sort_unstable();
        Ok(folders)
    }

    fn folders_in(root: &Path) -> Result<Vec<(String, PathBuf)>, SnapshotError> {
        let failed = SnapshotError::io("read", root);
        let entries = match fs::read_dir(root) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed(error)),
        };
        let mut folders = Vec::new();
        for entry in entries {
            let entry = entry.map_err(&failed)?;
            if let Ok(name) = entry.file_name().into_string()
                && entry.file_type().is_ok_and(|kind| kind.is_dir())
            {
                folders.push((name, entry.path()));
            }
        }
        Ok(folders)
    }

    /// The names of all snapshots, ascending.
    ///
    /// # Errors
    /// The disk failed.
    pub fn names(&self) -> Result<Vec<SnapshotName>, SnapshotError> {
        let folders = self.folders()?.into_iter();
        let mut names: Vec<SnapshotName> =
            folders.filter_map(|(name, _)| name.parse().ok()).collect();
        names.dedup();
        Ok(names)
    }

    /// All snapshots, ascending by name.
    ///
    /// # Errors
    /// The disk failed.
    pub fn list(&self) -> Result<Vec<Listed>, SnapshotError> {
        let listed = |name: SnapshotName| {
            let folder = self.folder(&name);
            let manifest = Manifest::read(&folder).map_err(|error| error.to_string());
            let manifest = manifest.and_then(|it| check_shards(&folder, it));
            let own = manifest.iter().flat_map(|manifest| manifest.own_files(&folder));
            let own_bytes = own.map(|file| file.bytes).sum();
            Listed { name, manifest, own_bytes }
        };
        Ok(self.names()?.into_iter().map(listed).collect())
    }

    /// The folder of a snapshot.
    pub fn folder(&self, name: &SnapshotName) -> PathBuf {
        let mut folders = self.roots().map(|root| root.join(name.to_string()));
        folders.find(|it| it.exists()).unwrap_or_else(|| self.root.join(name.to_string()))
    }

    /// Checks whether a snapshot with this name can be created.
    ///
    /// # Errors
    /// The reason why not.
    pub fn check_new(&self, name: &SnapshotName) -> Result<(), SnapshotError> {
        let names = self.names()?;
        if names.contains(name) || self.folder(name).exists() {
            return Err(SnapshotError::Exists(name.clone()));
        }
        if names.len() >= SNAPSHOTS_MAX { Err(SnapshotError::TooMany) } else { Ok(()) }
    }

    /// Creates a snapshot of the stores of all shards, which are given by shard index. This function adds the list of the files
    /// and the number of shards to `manifest`. One call at a time.
    ///
    /// # Errors
    /// [`SnapshotError`]. The partial snapshot is removed.
    pub fn create(
        &self,
        mut manifest: Manifest,
        stores: &[HeldStore<'_>],
    ) -> Result<Manifest, SnapshotError> {
        self.check_new(&manifest.name)?;
        manifest.shards = count_of(stores);
        if manifest.shards > ShardCount::ONE {
            manifest.format = SHARDED_FORMAT;
        }
        manifest.files.clear();
        for (shard, store) in manifest.shards.all().zip(stores) {
            manifest.files.extend(store.files(shard)?);
        }
        self.check_space(stores, &manifest)?;
        let making = self.root.join(format!("{MAKING}{}", manifest.name));
        let made = self.fill(&making, &manifest, stores);
        let made = made.and_then(|()| {
            let folder = self.folder(&manifest.name);
            self.operations
                .rename(&making, &folder)
                .and_then(|()| self.operations.sync_directory(&self.root))
                .map_err(SnapshotError::io("renamed", &folder))
        });
        if made.is_err() {
            // If this fails, the next start removes the folder.
            let _ = self.remove_with_annexes(&making, &manifest.name.to_string());
        }
        made.map(|()| manifest)
    }

    /// Checks the free space. Links need none; copies to another file system do.
    fn check_space(
        &self,
        stores: &[HeldStore<'_>],
        manifest: &Manifest,
    ) -> Result<(), SnapshotError> {
        self.operations
            .make_directory(&self.root)
            .map_err(SnapshotError::io("made", &self.root))?;
        let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
        let is_linked = |it: &HeldStore<'_>| {
            it.annex.is_some() || device(&self.root) == device(&it.tables.directory)
        };
        let copied_bytes = match stores.iter().all(is_linked) {
            true => 0,
            false => manifest.bytes(),
        };
        let (free_bytes, needed_bytes) = (self.free_bytes(), copied_bytes + FREE_BYTES_MIN);
        match free_bytes < needed_bytes {
            true => {
                let directory = self.root.clone();
                Err(SnapshotError::NoSpace { directory, free_bytes, needed_bytes })
            }
            false => Ok(()),
        }
    }

    /// Durably fills a folder. The manifest comes last, so a folder with a manifest is complete.
    fn fill(
        &self,
        making: &Path,
        manifest: &Manifest,
        stores: &[HeldStore<'_>],
    ) -> Result<(), SnapshotError> {
        let operations = &self.operations;
        let failed = |action, path: &Path| SnapshotError::io(action, path);
        operations.remove(making).map_err(failed("removed", making))?;
        let mut placed = BTreeMap::new();
        for (shard, store) in manifest.shards.all().zip(stores) {
            let folder = making.join(folder_of(shard));
            if let Some(root) = store.annex {
                self.begin_annex(making, (root, &manifest.name), shard)
                    .map_err(failed("made", root))?;
            }
            let tables = folder.join("tables");
            operations.make_directory(&tables).map_err(failed("made", &tables))?;
            for table in &store.tables.tables {
                let to = folder.join(&table.name);
                // A file that several shards have is copied to another file system only once.
                let earlier = placed.insert((store.annex, &table.name, table.checksum), to.clone());
                let from = earlier.unwrap_or_else(|| store.tables.directory.join(&table.name));
                operations.link_or_copy(&from, &to).map_err(failed("linked", &to))?;
            }
            operations.sync_directory(&tables).map_err(failed("synced", &tables))?;
            for (name, bytes) in store.small() {
                let to = folder.join(name);
                operations.write(&to, bytes).map_err(failed("written", &to))?;
            }
            if !shard.is_whole() {
                operations.sync_directory(&folder).map_err(failed("synced", &folder))?;
            }
        }
        let (partial, whole) = (making.join(".manifest"), making.join(MANIFEST_FILE));
        let written = manifest
            .seal()
            .and_then(|bytes| operations.write(&partial, &bytes))
            .and_then(|()| operations.sync_directory(making))
            .and_then(|()| operations.rename(&partial, &whole))
            .and_then(|()| operations.sync_directory(making));
        written.map_err(failed("written", &whole))
    }

    /// Deletes a snapshot, or the annexes that are left of one.
    ///
    /// # Errors
    /// [`SnapshotError`]. If the disk has failed, the next start removes the rest of the snapshot.
    pub fn delete(&self, name: &SnapshotName) -> Result<(), SnapshotError> {
        let text = name.to_string();
        let holders = Vec::from_iter(self.roots().filter(|root| root.join(&text).is_dir()));
        if holders.is_empty() && self.annexes(&text).next().is_none() {
            return Err(SnapshotError::Unknown(name.clone()));
        }
        holders.into_iter().try_for_each(|root| self.delete_in(root, &text))?;
        self.annexes(&text).try_for_each(|annex| {
            self.operations.remove(&annex).map_err(SnapshotError::io("deleted", &annex))
        })
    }

    fn delete_in(&self, root: &Path, name: &str) -> Result<(), SnapshotError> {
        let folder = root.join(name);
        let deleting = root.join(format!("{DELETING}{name}"));
        self.operations
            .remove(&deleting)
            .and_then(|()| self.operations.rename(&folder, &deleting))
            .and_then(|()| self.operations.sync_directory(root))
            .and_then(|()| self.remove_with_annexes(&deleting, name))
            .map_err(SnapshotError::io("deleted", &folder))
    }
}

/// Passes a manifest on if the folders of all its shards are there.
fn check_shards(folder: &Path, manifest: Manifest) -> Result<Manifest, String> {
    let missing = manifest.shards.all().find(|it| !folder.join(folder_of(*it)).is_dir());
    match missing {
        Some(shard) => Err(format!(
            "the files of shard {shard} are missing: their disk has failed or was replaced"
        )),
        None => Ok(manifest),
    }
}
