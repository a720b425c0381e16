//! Downloads one part into the folder of a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use quoit_ring::ShardCount;
use quoit_storage::engine::Scope;
use quoit_storage_files::snapshot::{
    MANIFEST_FILE, Manifest, Snapshot, SnapshotFile, Snapshots, split_file_name,
};

use crate::error::BackupError;
use crate::name::name_of;
use crate::part::{Part, object_of};
use crate::series::Series;

/// The download of one part.
pub(super) struct Transfer<'a> {
    pub(super) series: &'a Series,
    pub(super) part: &'a Part,
    pub(super) folder: PathBuf,
    pub(super) room: &'a Room,
    pub(super) on_bytes: &'a (dyn Fn(u64) + Sync),
}

/// The free space of the disk that no download has claimed yet, in bytes.
pub(super) struct Room(AtomicU64);

impl Transfer<'_> {
    /// Downloads the files that these tables need. Returns the first damage, if there is any.
    pub(super) fn run(&self, tables: Scope<'_>) -> Result<Option<String>, BackupError> {
        for store in self.stores() {
            // A store has this folder even if it has no table file.
            let path = self.folder.join(store).join("tables");
            fs::create_dir_all(&path).map_err(BackupError::io("made", &path))?;
        }
        let mut downloaded = BTreeMap::<String, PathBuf>::new();
        let mut damage = None;
        let provide = |files: Vec<&SnapshotFile>| {
            let sizes = BTreeMap::from_iter(
                files.iter().map(|it| (object_of(it, self.part.time), it.bytes)),
            );
            let bytes = sizes.into_values().fold(0, u64::saturating_add);
            self.room.claim(bytes).map_err(BackupError::io("filled", &self.folder))?;
            for file in files {
                let path = self.folder.join(&file.name);
                // Shards share the files from before their split.
                if let Some(twin) = downloaded.insert(object_of(file, self.part.time), path.clone())
                {
                    let linked =
                        fs::hard_link(&twin, &path).or_else(|_| fs::copy(&twin, &path).map(drop));
                    linked.map_err(BackupError::io("written", &path))?;
                } else if let Some(reason) = self.fetch(file, &path)? {
                    damage.get_or_insert(reason);
                }
            }
            Ok::<(), BackupError>(())
        };
        Snapshot::select(&self.folder, &self.part.files, |it| &it.name, tables, provide)?;
        Ok(damage)
    }

    fn stores(&self) -> BTreeSet<&str> {
        self.part.files.iter().map(|it| split_file_name(&it.name).0).collect()
    }

    /// Writes as much of a file as its object has. Returns the damage of the object, if there is any.
    fn fetch(&self, file: &SnapshotFile, path: &Path) -> Result<Option<String>, BackupError> {
        let unwritable = BackupError::io("written", path);
        let mut target = File::create(path).map_err(&unwritable)?;
        let object = object_of(file, self.part.time);
        let fetched = self.series.get_file((self.part.node, &object), file, &mut |piece| {
            (self.on_bytes)(piece.len() as u64);
            target.write_all(piece).map_err(&unwritable)
        });
        match fetched {
            Err(error) if error.is_of_object() => {
                if file.name == MANIFEST_FILE {
                    self.manifest().and_then(|bytes| fs::write(path, bytes)).map_err(unwritable)?;
                }
                Ok(Some(error.to_string()))
            }
            fetched => fetched.map(|()| None),
        }
    }

    /// A replacement for the snapshot's manifest. The part's own manifest has all that a restore needs of it.
    fn manifest(&self) -> io::Result<Vec<u8>> {
        let part = self.part;
        let files = part.files.iter().filter(|file| file.name != MANIFEST_FILE).cloned();
        let shards = self.stores().iter().filter(|store| !store.is_empty()).count();
        let manifest = Manifest {
            format: Manifest::FORMAT,
            program: String::new(),
            name: name_of(part.time).parse().map_err(io::Error::other)?,
            id: Some(part.time.0),
            hold: part.hold,
            made_ms: part.time.wall().0,
            node: part.node.to_string(),
            cluster: part.record.cluster.to_string(),
            shards: ShardCount::at_most(shards.max(1)),
            sequence: 0,
            durability: String::new(),
            tables: Manifest::tables_of(&part.record),
            files: files.collect(),
            record: part.record.clone(),
        };
        manifest.seal()
    }
}

impl Room {
    pub(super) fn of(directory: &Path) -> Self {
        Self(AtomicU64::new(Snapshots::new(directory).free_bytes()))
    }

    fn claim(&self, bytes: u64) -> io::Result<()> {
        let claimed = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(bytes));
        claimed.map(drop).map_err(|free| {
            io::Error::other(format!(
                "it needs {bytes} more bytes, and only {free} are left: name another folder with --temporary-dir"
            ))
        })
    }
}
