//! Opens a node's data directory: the identity, the cluster record, the tables and the store.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quoit_core::continuity::{CONTINUITY_FILE, ContinuityState};
use quoit_core::record::{RECORD_FILE, RecordState, VOTE_FILE};
use quoit_core::{Recovered, SCRUB_FILE, ScrubState};
use quoit_ring::{ClusterRecord, ShardCount, ShardId, VnodeCount};
use quoit_server::clock::Clock;
use quoit_server::storage_worker::compaction_threads;
use quoit_storage::disk::Disk;
use quoit_storage::small_file::{SmallFile, SmallFileError};
use quoit_storage::store::{self, BootId, OpenError, Opened, StoreOptions};
use quoit_storage_files::disk::FileDisk;
use quoit_storage_files::tables::{OpenReport, Tables, TablesOptions, remove_leftovers};
use rustix::process::{Resource, getrlimit};

use super::ServeError;
use super::parts::random;
use crate::config::Config;
use crate::identity::{DATA_DIRECTORIES, IDENTITY_FILE, Identity, is_own_file};
use crate::shard_folders::{ShardFolders, remove_folder};

/// No shard gets less of a size, unless the whole node has less.
const SHARE_BYTES_MIN: u64 = 1 << 20;
/// Bits of a file mode for the group and for everybody else.
const OTHERS_MODE: u32 = 0o077;
/// Bits of a file mode for everybody else.
const EVERYBODY_MODE: u32 = 0o007;

/// Identifies the current boot of the machine. The systemd units hide the system's file, and pass the id in a variable.
/// Without either, each start of the node counts as a boot.
fn boot_id() -> BootId {
    let of_system = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
    let named = of_system.or_else(|| std::env::var("QUOIT_BOOT_ID").ok()).unwrap_or_default();
    let number = u128::from_str_radix(&named.trim().replace('-', ""), 16);
    BootId(number.unwrap_or_else(|_| u128::from(random())).max(1))
}

/// The contents of an open data directory.
pub(super) struct Data {
    pub(super) identity: Identity,
    pub(super) folders: ShardFolders,
    pub(super) shards: Vec<ShardData>,
}

/// The open store of one shard, and what its core starts from.
pub(super) struct ShardData {
    pub(super) shard: ShardId,
    pub(super) opened: Opened,
    pub(super) tables: Arc<Tables>,
    pub(super) recovered: Recovered,
}

/// Locks the data directory, and creates it if it is missing.
pub(super) fn open_disk(config: &Config) -> Result<Arc<dyn Disk>, ServeError> {
    open_folder(&config.node.data_directory)
}

fn open_folder(path: &Path) -> Result<Arc<dyn Disk>, ServeError> {
    Ok(Arc::new(FileDisk::open(path).map_err(failed_in(path))?))
}

fn failed_in(path: &Path) -> impl FnOnce(io::Error) -> ServeError {
    |source| ServeError::DataDirectory { path: path.to_owned(), source }
}

/// The disks of all shards, in their order. `disk` is that of the data directory.
fn shard_disks(config: &Config, disk: &Arc<dyn Disk>) -> Result<Vec<Arc<dyn Disk>>, ServeError> {
    let top = &config.node.data_directory;
    match ShardFolders::of(top).map_err(failed_in(top))? {
        folders if folders.count() == ShardCount::ONE => Ok(vec![disk.clone()]),
        folders => folders.paths().map(|path| open_folder(&path)).collect(),
    }
}

/// Whether the data directory has a cluster record. Fails if the directory does not belong to this node.
pub(super) fn has_record(
    config: &Config,
    clock: &Clock,
    disk: &Arc<dyn Disk>,
) -> Result<bool, ServeError> {
    let identity = Identity::check(disk.clone(), config.cluster.id, config.node.id, clock.wall())?;
    if let Some(repaired) = &identity.repaired {
        tracing::warn!("{repaired}");
    }
    let mut has_any = false;
    for disk in shard_disks(config, disk)? {
        has_any |= read_small(&disk, RECORD_FILE)?.is_some();
    }
    Ok(has_any)
}

/// Deletes the store and the documents of a node that has left the cluster. Snapshots and the audit log stay.
///
/// The record and the identity go last. After an interruption, the next start therefore knows that the rest is not needed.
pub(super) fn empty_directory(config: &Config) -> Result<(), ServeError> {
    let top = &config.node.data_directory;
    let is_copy_of =
        |name: &str, document| name.rsplit_once('.').is_some_and(|it| it.0 == document);
    let empty = || -> io::Result<()> {
        ShardFolders::of(top)?.remove_all()?;
        let mut names = Vec::new();
        for entry in fs::read_dir(top)? {
            names.extend(entry?.file_name().into_string());
        }
        names.retain(|name| is_own_file(name) || DATA_DIRECTORIES.contains(&name.as_str()));
        names.sort_by_key(|name| (is_copy_of(name, IDENTITY_FILE), is_copy_of(name, RECORD_FILE)));
        for path in names.iter().map(|name| top.join(name)) {
            match path.is_dir() {
                true => remove_folder(&path)?,
                false => fs::remove_file(&path)?,
            }
            fs::File::open(top)?.sync_all()?;
        }
        Ok(())
    };
    empty().map_err(|source| ServeError::DataDirectory { path: top.clone(), source })
}

/// The latest cluster record that any shard has stored. `None` without a readable record: [`open_data`] reports what is wrong.
pub(super) fn stored_record(config: &Config, disk: &Arc<dyn Disk>) -> Option<ClusterRecord> {
    let stored = |disk: Arc<dyn Disk>| {
        let bytes = read_small(&disk, RECORD_FILE).ok().flatten()?;
        RecordState::read(Some(&bytes[..]), None).ok()?.record
    };
    shard_disks(config, disk).ok()?.into_iter().filter_map(stored).max_by_key(|it| it.epoch)
}

/// Opens the stores and the tables, after a split if one is due. This may take long, because the commit logs are replayed. `joined`
/// is the cluster record of a node that has just joined, whose directory has none yet.
pub(super) fn open_data(
    config: &Config,
    clock: &Clock,
    disk: &Arc<dyn Disk>,
    joined: Option<ClusterRecord>,
) -> Result<Data, ServeError> {
    let path = &config.node.data_directory;
    let mut identity =
        Identity::check(disk.clone(), config.cluster.id, config.node.id, clock.wall())?;
    if let Err(error) = close_to_others(path, &config.snapshot_directory()) {
        tracing::warn!(%error, directory = %path.display(), "other users of this host may read the data");
    }
    let mut folders = ShardFolders::of(path).map_err(failed_in(path))?;
    // Do this before the first write: files left by failed flushes and compactions may fill the disk.
    for folder in folders.paths() {
        if let Err(error) = remove_leftovers(&folder.join("tables")) {
            tracing::warn!(%error, "cannot delete files that failed flushes and compactions have left");
        }
    }
    // A shard whose folder was emptied must know its peers too, or it would not ask them whether it has lost data.
    let known = stored_record(config, disk).or(joined);
    let least = known.as_ref().map_or(ShardCount::ONE, ClusterRecord::shard_count);
    identity.has_shards |= folders.count_after(least).map_err(failed_in(path))? > ShardCount::ONE;
    identity.count_start(disk.clone())?;
    if let Some(repaired) = &identity.repaired {
        tracing::warn!("{repaired}");
    }
    folders.split_to(least).map_err(|source| ServeError::Split { path: path.clone(), source })?;
    let disks = folders.count().all().zip(shard_disks(config, disk)?);
    let (folders_of, known, boot_count) = (&folders, &known, identity.boot_count);
    let shards = std::thread::scope(|scope| {
        let open = |(shard, disk)| {
            let place = (shard, folders_of.path(shard));
            scope.spawn(move || open_shard(config, place, disk, known.clone(), boot_count))
        };
        let opening: Vec<_> = disks.map(open).collect();
        let joined = opening.into_iter().map(|thread| thread.join());
        joined.map(|it| it.unwrap_or_else(|panic| resume_unwind(panic))).collect::<Result<_, _>>()
    })?;
    Ok(Data { identity, folders, shards })
}

/// Opens the store of one shard. It gets the record `known` if it has none.
fn open_shard(
    config: &Config,
    (shard, path): (ShardId, PathBuf),
    disk: Arc<dyn Disk>,
    known: Option<ClusterRecord>,
    boot_count: u64,
) -> Result<ShardData, ServeError> {
    let record = read_small(&disk, RECORD_FILE)?;
    let vote = read_small(&disk, VOTE_FILE)?;
    let mut record = RecordState::read(record.as_deref(), vote.as_deref())?;
    let continuity = read_small(&disk, CONTINUITY_FILE)?;
    let continuity = ContinuityState::read(continuity.as_deref())?;
    // If the scrub's progress cannot be read, the scrub starts from the beginning.
    let scrub = read_small(&disk, SCRUB_FILE).ok().flatten();
    let has_served = record.record.is_some();
    let (tables, lost) = open_tables(config, (shard.count(), &path), &disk, has_served)?;
    if !has_served {
        record.record = known;
    }
    let record_file = SmallFile::new(disk.clone(), RECORD_FILE);
    let vnodes = record.record.as_ref().map_or(config.cluster.vnodes, |record| record.vnodes);
    let options = store_options(config, vnodes, shard.count());
    let mut opened = store::open(disk, tables.clone(), options, lost.clone(), random())?;
    let lost_power = record
        .begin_run((config.node.id, shard), &mut opened.writer, boot_id())
        .map_err(OpenError::from)?;
    if lost_power {
        tracing::warn!(
            "the power failed while writes were not synced (storage.durability = \"periodic\"): this \
             node answers as a replica again when it has been compared with the others"
        );
    }
    if lost.is_some() {
        tables.acknowledge_rebuild()?;
    }
    // Save the record only when the store exists: a record without a store would look like a loss of all data.
    if let (false, Some(known)) = (has_served, &record.record) {
        let bytes = rmp_serde::to_vec(known).expect("plain data always encodes");
        record_file.save(&bytes)?;
    }
    for line in &opened.report.damage {
        tracing::error!("{line}");
    }
    for line in &opened.report.notes {
        tracing::warn!("{line}");
    }
    tracing::info!(
        boot_count,
        shard = (!shard.is_whole()).then(|| shard.index()),
        replayed = opened.report.replayed,
        incomplete = opened.report.incomplete_keys,
        distrusted = opened.report.distrusted,
        "the store is open"
    );
    let recovered = Recovered {
        record,
        lease: opened.writer.lease(),
        continuity,
        sequence: opened.report.sequence,
        distrusted: opened.reader.distrusted(),
        lost_power,
        hints: opened.reader.count_hints(),
        scrub: ScrubState::read(scrub.as_deref()),
    };
    Ok(ShardData { shard, opened, tables, recovered })
}

fn read_small(disk: &Arc<dyn Disk>, name: &str) -> Result<Option<Bytes>, SmallFileError> {
    let loaded = SmallFile::new(disk.clone(), name).load()?;
    if let Some(repaired) = loaded.as_ref().and_then(|loaded| loaded.repaired.as_ref()) {
        tracing::warn!("{repaired}");
    }
    Ok(loaded.map(|loaded| loaded.bytes))
}

/// Opens the sorted tables. If they were lost or damaged, also returns the reason.
fn open_tables(
    config: &Config,
    (shards, path): (ShardCount, &Path),
    disk: &Arc<dyn Disk>,
    has_served: bool,
) -> Result<(Arc<Tables>, Option<String>), ServeError> {
    let listed = disk.list("").map_err(failed_in(path))?;
    let checkpointed = listed.iter().any(|name| name.starts_with(store::CHECKPOINT_FILE));
    let options = TablesOptions {
        expect_existing: has_served,
        block_cache_bytes: share(config.storage.block_cache_bytes, shards),
        row_cache_bytes: share(config.storage.row_cache_bytes, shards),
        memtable_bytes: share(config.storage.memtable_bytes, shards),
        compaction_bytes: share(config.limits.memory.compaction, shards)
            / compaction_threads(shards) as u64,
        open_files_max: open_files_max().div_ceil(shards.get()),
        ..TablesOptions::default()
    };
    let (tables, report) = Tables::open(&path.join("tables"), options)?;
    let lost = match report {
        // The store writes its checkpoint before the node gets a cluster record. So a node with a record but without a
        // checkpoint has lost the checkpoint.
        OpenReport::Created | OpenReport::Opened if has_served && !checkpointed => {
            Some("the checkpoint is gone".to_owned())
        }
        OpenReport::Created | OpenReport::Opened => None,
        OpenReport::Rebuilt { reason, aside } => Some(match aside {
            Some(aside) => {
                format!("the tables are damaged ({reason}) and were moved to {}", aside.display())
            }
            None => format!("the tables are gone ({reason})"),
        }),
    };
    let lost = lost.map(|loss| {
        format!(
            "{loss}: this node answers for a key only after it has merged enough other replicas"
        )
    });
    Ok((Arc::new(tables), lost))
}

/// Number of table files that may stay open: half of what the process may open. The rest is for HTTP connections.
fn open_files_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current.and_then(|it| usize::try_from(it).ok());
    (limit.unwrap_or(usize::MAX) / 2).clamp(1, 1 << 20)
}

/// What one shard gets of a size that is set for the whole node.
fn share(bytes: u64, shards: ShardCount) -> u64 {
    (bytes / shards.get() as u64).max(bytes.min(SHARE_BYTES_MIN))
}

fn store_options(config: &Config, vnodes: VnodeCount, shards: ShardCount) -> StoreOptions {
    StoreOptions {
        vnodes,
        durability: config.storage.durability,
        siblings_max: usize::from(config.limits.data.siblings_max),
        set_bytes_max: config.limits.data.set_bytes_max as usize,
        memory_bytes_max: share(config.storage.memtable_bytes, shards),
        heads_bytes_max: share(config.storage.head_cache_bytes, shards),
        stand_in_bytes_max: share(config.repair.sloppy_bytes, shards),
        segment_bytes: share(config.storage.segment_bytes, shards),
        ..StoreOptions::default()
    }
}

/// Removes the rights of other users from files and directories that everybody can use: earlier versions left file
/// modes to the umask. The contents of a directory need no change then. Rights that only a group has are kept,
/// because somebody set them on purpose.
fn close_to_others(data: &Path, snapshots: &Path) -> io::Result<()> {
    let mut paths = vec![snapshots.to_owned()];
    for entry in fs::read_dir(data)? {
        paths.push(entry?.path());
    }
    let close = |path: &Path| {
        let found = match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        let mode = found.permissions().mode();
        if found.is_symlink() || mode & EVERYBODY_MODE == 0 {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS_MODE))
    };
    // Try all paths, even if one fails.
    paths.iter().map(|path| close(path)).fold(Ok(()), Result::and)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_for_everybody_are_removed_and_modes_for_a_group_stay() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (data, snapshots) = (directory.path().join("n1"), directory.path().join("snapshots"));
        let modes = [("", 0o755), ("log", 0o755), ("tables", 0o750), ("vote.a", 0o644)];
        fs::create_dir_all(data.join("log")).expect("ours");
        fs::create_dir(data.join("tables")).expect("ours");
        fs::write(data.join("vote.a"), "").expect("ours");
        let missing = snapshots.join("n1");
        for (name, mode) in modes {
            fs::set_permissions(data.join(name), Permissions::from_mode(mode)).expect("ours");
        }
        close_to_others(&data, &missing).expect("ours");
        let mode = |path: &Path| fs::metadata(path).expect("ours").permissions().mode() & 0o777;
        let found = modes.map(|(name, _)| mode(&data.join(name)));
        // The data directory itself is not changed: a package or a person created it.
        assert_eq!(found, [0o755, 0o700, 0o750, 0o600]);

        fs::create_dir_all(&missing).expect("ours");
        fs::set_permissions(&missing, Permissions::from_mode(0o755)).expect("ours");
        close_to_others(&data, &missing).expect("ours");
        assert_eq!(mode(&missing), 0o700);
    }
}
