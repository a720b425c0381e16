//! The node's parts that wait for their upload: snapshots in a folder of their own, named like their backups. They survive a
//! restart, so the upload continues with the files that the bucket still lacks.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quoit_ring::backup::BackupTime;
use quoit_ring::with_sources;
use quoit_storage_files::snapshot::{
    MANIFEST_FILE, Manifest, Snapshot, SnapshotError, SnapshotFile, SnapshotName, Snapshots,
    checksum_text,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::agent::{Held, Spool};
use crate::error::BackupError;
use crate::log_target;
use crate::name::{name_of, parse_name};
use crate::part::{Distrust, Part, object_of};
use crate::rules;
use crate::service::Host;

/// The pending parts of a running node.
pub(crate) struct SnapshotSpool {
    snapshots: Snapshots,
    host: Arc<dyn Host>,
    /// Locked while a part is made. Its files may have left the tables already, and are not in the folder yet.
    /// Holds the time of the part whose upload has begun last.
    making: Mutex<BackupTime>,
}

impl SnapshotSpool {
    pub(crate) fn new(directory: &Path, host: Arc<dyn Host>) -> Self {
        Self {
            snapshots: Snapshots::new(directory).in_directories(&host.data_directories()),
            host,
            making: Mutex::new(BackupTime(0)),
        }
    }

    /// Removes the unfinished snapshots that a crash has left. Only for the start.
    pub(crate) fn clean(&self) -> Result<(), BackupError> {
        self.snapshots.clean().map_err(|error| failed(&error))
    }

    /// Makes a part. `is_valid` is asked afterwards whether the part may be kept, given how long the store took to freeze.
    pub(crate) fn make(
        &self,
        time: BackupTime,
        is_valid: impl FnOnce(Duration) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let in_use = self.lock();
        if self.times()?.contains(&time) {
            return Ok(());
        }
        let made = self.host.snapshot(&self.snapshots, snapshot_name(time), time.0);
        if let Err(error) = is_valid(made.map_err(BackupError::Snapshot)?) {
            return self.discard(time).and(Err(error));
        }
        while let Some(surplus) = rules::surplus(&self.times()?, *in_use) {
            let backup = name_of(surplus);
            tracing::warn!(target: log_target::BACKUPS, backup, "uploads are behind, so a part is given up");
            self.discard(surplus)?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BackupTime> {
        self.making.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn times(&self) -> Result<Vec<BackupTime>, BackupError> {
        let names = self.snapshots.names().map_err(|error| failed(&error))?;
        Ok(names.iter().filter_map(|name| parse_name(&name.to_string()).ok()).collect())
    }
}

impl Spool for SnapshotSpool {
    fn pending(&self) -> Result<Vec<BackupTime>, BackupError> {
        let _making = self.lock();
        self.times()
    }

    fn open(&self, time: BackupTime) -> Result<(Part, PathBuf), BackupError> {
        let folder = self.snapshots.folder(&snapshot_name(time));
        let snapshot =
            Snapshot::open(&folder).map_err(|error| BackupError::unreadable(&folder, &error))?;
        let is_trusted =
            snapshot.trust().map_err(|error| BackupError::unreadable(&folder, &error))?;
        let path = folder.join(MANIFEST_FILE);
        let own = fs::read(&path).map_err(|error| BackupError::unreadable(&path, &error))?;
        let (node, manifest) = (snapshot.manifest.node(), snapshot.manifest);
        let checksum = checksum_text(xxh3_128(&own));
        let own =
            SnapshotFile { name: MANIFEST_FILE.to_owned(), bytes: own.len() as u64, checksum };
        let part = Part {
            time,
            node: node.expect("the manifest was checked"),
            distrust: Distrust::new(manifest.record.vnodes, is_trusted),
            record: manifest.record,
            files: manifest.files.into_iter().chain([own]).collect(),
            hold: manifest.hold,
            claim: None,
        };
        Ok((part, folder))
    }

    fn keep(&self, time: BackupTime) {
        *self.lock() = time;
    }

    fn takes_space(&self, time: BackupTime) -> bool {
        // A part that cannot be read will never be uploaded.
        let Ok((_, folder)) = self.open(time) else { return true };
        let Ok(manifest) = Manifest::read(&folder) else { return true };
        manifest.own_files(&folder).iter().any(|file| file.is_table())
            || self.host.hold_tables().iter().any(|it| it.is_disk_full)
    }

    fn discard(&self, time: BackupTime) -> Result<(), BackupError> {
        match self.snapshots.delete(&snapshot_name(time)) {
            Ok(()) | Err(SnapshotError::Unknown(_)) => Ok(()),
            Err(error) => Err(failed(&error)),
        }
    }

    fn report_damage(&self, file: &SnapshotFile) {
        self.host.report_damage(&file.name, &file.checksum);
    }

    fn hold(&self) -> Result<Held, BackupError> {
        let _making = self.lock();
        let mut held = Held::default();
        for time in self.times()? {
            let (part, folder) = match self.open(time) {
                // A damaged part will never be uploaded.
                Err(BackupError::Snapshot(_)) => continue,
                opened => opened?,
            };
            held.paths.extend(part.objects().map(|(object, it)| (object, folder.join(&it.name))));
        }
        let shards = self.host.hold_tables();
        for tables in &shards {
            for table in &tables.tables {
                let (name, checksum) = (table.name.clone(), checksum_text(table.checksum));
                // The object of a table file has the same name in all backups and all shards.
                let object = object_of(&SnapshotFile { name, bytes: 0, checksum }, BackupTime(0));
                held.paths.insert(object, tables.directory.join(&table.name));
            }
        }
        Ok(Held { _guard: Some(Box::new(shards)), ..held })
    }
}

fn snapshot_name(time: BackupTime) -> SnapshotName {
    name_of(time).parse().expect("the name of a backup has only letters and digits")
}

fn failed(error: &dyn std::error::Error) -> BackupError {
    BackupError::Snapshot(with_sources(error))
}

#[cfg(test)]
mod tests {
    use quoit_ring::backup::LineageChange;
    use quoit_ring::{Epoch, WallTime};
    use quoit_storage_files::tables::HeldTables;

    use super::*;

    /// A node with these data directories, and without a store.
    struct Disks(Vec<PathBuf>);

    impl Host for Disks {
        fn data_directories(&self) -> Vec<PathBuf> {
            self.0.clone()
        }

        fn now(&self) -> WallTime {
            WallTime(0)
        }

        fn snapshot(&self, _: &Snapshots, _: SnapshotName, _: u64) -> Result<Duration, String> {
            Err("there is no store".to_owned())
        }

        fn change_lineage(&self, _: LineageChange) -> Result<Epoch, String> {
            Err("there is no cluster".to_owned())
        }

        fn hold_tables(&self) -> Vec<HeldTables> {
            Vec::new()
        }
    }

    #[test]
    fn a_waiting_part_is_found_and_discarded_after_the_order_of_the_disks_has_changed() {
        let top = tempfile::tempdir().expect("a temporary directory");
        let time = BackupTime(1_800_000_000);
        let folder = top.path().join("a/backups").join(snapshot_name(time).to_string());
        fs::create_dir_all(&folder).expect("ours");
        let disks = Disks(vec![top.path().join("b"), top.path().join("a")]);
        let spool = SnapshotSpool::new(&top.path().join("b/backups"), Arc::new(disks));
        assert_eq!(spool.pending().expect("ours"), [time]);
        spool.discard(time).expect("ours");
        assert!(!folder.exists());
    }
}
