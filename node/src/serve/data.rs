//! Opens a node's data directories: the identity, the cluster record, the tables and the store.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quoit_core::continuity::{CONTINUITY_FILE, ContinuityState};
use quoit_core::record::{RECORD_FILE, RecordState, load_record};
use quoit_core::{REFILL_FILE, Recovered, RefillMeter, SCRUB_FILE, ScrubState};
use quoit_ring::{ClusterRecord, ShardCount, ShardId, VnodeCount};
use quoit_server::clock::Clock;
use quoit_server::storage_worker::compaction_threads;
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFile;
use quoit_storage::store::{self, BootId, OpenError, Opened, StoreOptions};
use quoit_storage_files::tables::{Budget, OpenReport, Tables, TablesOptions, remove_leftovers};

use super::ServeError;
use super::parts::{random, vnodes};
use crate::config::Config;
use crate::descriptors::Descriptors;
use crate::disks::{DISKS_FILE, DataDirectories, DisksError, failed_in, lock};
use crate::identity::{DATA_DIRECTORIES, IDENTITY_FILE, Identity, is_own_file};
use crate::shard_folders::{ShardFolders, folder_of, remove_folder};

/// The folder with the empty stores of stopped shards, in a data directory.
const PLACEHOLDERS: &str = "placeholders";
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

/// The contents of the open data directories.
pub(super) struct Data {
    pub(super) identity: Identity,
    pub(super) directories: DataDirectories,
    pub(super) shards: Vec<ShardData>,
}

/// The open store of one shard, and what its core starts from.
pub(super) struct ShardData {
    pub(super) shard: ShardId,
    pub(super) opened: Opened,
    pub(super) tables: Arc<Tables>,
    pub(super) recovered: Recovered,
}

/// The identity of this start: that of the directory with the most starts. Fails if a directory belongs to another node.
fn identity_of(
    config: &Config,
    clock: &Clock,
    directories: &mut DataDirectories,
) -> Result<Identity, ServeError> {
    let (mut found, mut foreign) = (Vec::new(), None);
    directories.try_each(|_, _, disk| {
        match Identity::check(disk.clone(), config.cluster.id, config.node.id, clock.wall()) {
            Err(error) if error.is_of_another() => foreign = Some(error),
            checked => found.push(checked?),
        }
        Ok(())
    })?;
    if let Some(error) = foreign {
        return Err(error.into());
    }
    found.iter().filter_map(|it| it.repaired.as_ref()).for_each(|line| tracing::warn!("{line}"));
    Ok(found.into_iter().max_by_key(|it| it.boot_count).expect("one directory works"))
}

/// What `read` finds in each shard of a directory.
fn found_in<T>(
    directories: &DataDirectories,
    top: &Path,
    read: impl Fn(&Arc<dyn Disk>) -> Result<Option<T>, ServeError>,
) -> Result<Vec<T>, ServeError> {
    let mut found = Vec::new();
    for shard in directories.shards_in(top).map_err(failed_in(top))? {
        found.extend(read(&directories.lock_shard(top, shard)?)?);
    }
    Ok(found)
}

/// Whether the node has a cluster record. Fails if a directory does not belong to this node.
pub(super) fn has_record(
    config: &Config,
    clock: &Clock,
    directories: &mut DataDirectories,
) -> Result<bool, ServeError> {
    identity_of(config, clock, directories)?;
    let mut has_any = false;
    directories.try_each(|all, top, _| {
        has_any |= !found_in(all, top, |disk| read_small(disk, RECORD_FILE))?.is_empty();
        Ok(())
    })?;
    Ok(has_any)
}

/// Deletes the store and the documents of a node that has left the cluster. Snapshots, the audit log and the assignments
/// of the disks stay.
///
/// The record and the identity go last. After an interruption, the next start therefore knows that the rest is not needed.
pub(super) fn empty_directories(directories: &DataDirectories) -> Result<(), ServeError> {
    // A disk that returns later would claim that the node has its former id.
    if !directories.do_all_work() {
        return Err(DisksError::CannotEmpty.into());
    }
    directories.working().try_for_each(|(top, _)| empty_directory(top))
}

pub(super) fn empty_directory(top: &Path) -> Result<(), ServeError> {
    let is_copy_of =
        |name: &str, document| name.rsplit_once('.').is_some_and(|it| it.0 == document);
    let empty = || -> io::Result<()> {
        ShardFolders::of(top)?.remove_all()?;
        let mut names = Vec::new();
        for entry in fs::read_dir(top)? {
            names.extend(entry?.file_name().into_string());
        }
        names.retain(|name| is_own_file(name) || DATA_DIRECTORIES.contains(&name.as_str()));
        names.retain(|name| !is_copy_of(name, DISKS_FILE));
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
    empty().map_err(failed_in(top))
}

/// The latest cluster record that any shard has stored. `None` without a readable record: [`open_data`] reports what is wrong.
pub(super) fn stored_record(directories: &DataDirectories) -> Option<ClusterRecord> {
    let read = |disk: &Arc<dyn Disk>| Ok(load_record(|name| read_small(disk, name)).ok().flatten());
    let stored = directories.working().filter_map(|(top, _)| found_in(directories, top, read).ok());
    stored.flatten().max_by_key(|it| it.epoch)
}

/// Opens the stores and the tables, after the splits and moves that are due. This may take long, because the commit logs are replayed.
/// `joined` is the cluster record of a node that has just joined, whose directories have none yet.
pub(super) fn open_data(
    config: &Config,
    clock: &Clock,
    mut directories: DataDirectories,
    joined: Option<ClusterRecord>,
) -> Result<Data, ServeError> {
    let mut identity = identity_of(config, clock, &mut directories)?;
    directories.working().for_each(|(top, _)| tidy(config, top));
    // A shard whose folder was emptied must know its peers too, or it would not ask them whether it has lost data.
    let known = stored_record(&directories).or(joined);
    let least = known.as_ref().map_or(ShardCount::ONE, ClusterRecord::shard_count);
    let count = directories.shard_count(least)?;
    identity.has_shards |= count > ShardCount::ONE || directories.is_spread();
    directories.settle(count)?;
    directories.try_each(|_, _, disk| Ok(identity.count_start(disk.clone())?))?;
    if let Some(record) = &known {
        super::split::empty_logs(config, &directories, record.vnodes, count);
    }
    directories.split_to(count)?;
    // To stay quick, a start copies at most as many bytes as one memtable holds.
    // Larger shards wait for `quoit disks balance`.
    directories.move_shards(count, config.storage.memtable_bytes)?;
    let open = |shard, place, disk| {
        open_shard(config, (shard, place), disk, known.clone(), identity.boot_count)
    };
    let shards = open_shards(&mut directories, count, open)?;
    Ok(Data { identity, directories, shards })
}

/// Prepares a directory for the start. Nothing here is a reason not to start.
fn tidy(config: &Config, top: &Path) {
    if let Err(error) = close_to_others(top, &config.snapshot_directory_in(top)) {
        tracing::warn!(%error, directory = %top.display(), "other users of this host may read the data");
    }
    if let Err(error) = remove_folder(&top.join(PLACEHOLDERS)) {
        tracing::warn!(%error, "cannot delete the placeholders of stopped shards");
    }
    // Do this before the first write: files left by failed splits, flushes and compactions may fill the disk.
    if let Err(error) = ShardFolders::of(top).and_then(|it| it.remove_leftovers()) {
        tracing::warn!(%error, "cannot delete files that an interrupted split has left");
    }
    for folder in ShardFolders::of(top).iter().flat_map(ShardFolders::paths) {
        if let Err(error) = remove_leftovers(&folder.join("tables")) {
            tracing::warn!(%error, "cannot delete files that failed flushes and compactions have left");
        }
    }
}

/// Opens all shards at the same time. A shard whose directory does not work gets a placeholder in another directory.
fn open_shards(
    directories: &mut DataDirectories,
    count: ShardCount,
    open: impl Fn(ShardId, Location, Arc<dyn Disk>) -> Result<ShardData, ServeError> + Sync,
) -> Result<Vec<ShardData>, ServeError> {
    let open_own = |shard| {
        let top = directories.top_of(shard)?.to_owned();
        let place = Location::Own(folder_of(&top, shard));
        let opened = directories.lock_shard(&top, shard).and_then(|disk| open(shard, place, disk));
        Some((top, opened))
    };
    let opened: Vec<_> = std::thread::scope(|scope| {
        let threads = Vec::from_iter(count.all().map(|it| scope.spawn(move || open_own(it))));
        threads
            .into_iter()
            .map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)))
            .collect()
    });
    let mut shards = Vec::new();
    for opened in opened {
        shards.push(match opened {
            Some((top, Err(error))) => directories.fail(&top, error).map(|()| None)?,
            other => other.and_then(|(_, opened)| opened.ok()),
        });
    }
    let placeholder = |shard: ShardId| {
        let folders =
            directories.working().map(|(top, _)| top.join(PLACEHOLDERS).join(shard.to_string()));
        let mut attempts =
            folders.map(|it| open(shard, Location::Placeholder(it.clone()), lock(&it)?));
        let first = attempts.next().expect("one directory works");
        first.or_else(|error| attempts.find(Result::is_ok).unwrap_or(Err(error)))
    };
    let complete = |(shard, own): (ShardId, Option<ShardData>)| {
        own.filter(|_| directories.top_of(shard).is_some()).map_or_else(|| placeholder(shard), Ok)
    };
    count.all().zip(shards).map(complete).collect()
}

/// The folder in which the store of a shard is opened.
enum Location {
    Own(PathBuf),
    /// An empty store for a stopped shard. Nothing is ever stored in it.
    Placeholder(PathBuf),
}

/// Opens the store of one shard. It gets the record `known` if it has none.
fn open_shard(
    config: &Config,
    (shard, location): (ShardId, Location),
    disk: Arc<dyn Disk>,
    known: Option<ClusterRecord>,
    boot_count: u64,
) -> Result<ShardData, ServeError> {
    let (Location::Own(path) | Location::Placeholder(path)) = &location;
    let mut record = RecordState::load(|name| read_small(&disk, name))?;
    let continuity = read_small(&disk, CONTINUITY_FILE)?;
    let continuity = ContinuityState::read(continuity.as_deref())?;
    // If the scrub's progress cannot be read, the scrub starts from the beginning.
    let scrub = read_small(&disk, SCRUB_FILE).ok().flatten();
    let refills = RefillMeter::read(read_small(&disk, REFILL_FILE).ok().flatten().as_deref());
    let has_served = record.record.is_some();
    let (tables, lost) = open_tables(config, (shard.count(), path), &disk, has_served)?;
    if !has_served {
        record.record = known;
    }
    let record_file = SmallFile::new(disk.clone(), RECORD_FILE);
    let vnodes = vnodes(record.record.as_ref());
    let mut options = store_options(config, vnodes, shard.count());
    if matches!(location, Location::Placeholder(_)) {
        options.segment_bytes = options.segment_bytes.min(SHARE_BYTES_MIN);
    }
    let mut opened = store::open(disk, tables.clone(), options, lost.clone(), random())?;
    if opened.writer.has_oversized_log()
        && let Err(error) = opened.writer.empty_log()
    {
        tracing::warn!(%error, "cannot free the space of long segments of the log");
    }
    opened.writer.keep_only(shard).map_err(OpenError::from)?;
    if opened.writer.begin_run(boot_id()).map_err(OpenError::from)? {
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
        distrusted: opened.reader.distrust_list(),
        hints: opened.reader.count_hints(),
        fences: opened.writer.fences(),
        refills,
        scrub: ScrubState::read(scrub.as_deref()),
    };
    Ok(ShardData { shard, opened, tables, recovered })
}

fn read_small(disk: &Arc<dyn Disk>, name: &str) -> Result<Option<Bytes>, ServeError> {
    let loaded = SmallFile::new(disk.clone(), name).load()?;
    if let Some(repaired) = loaded.as_ref().and_then(|loaded| loaded.repaired.as_ref()) {
        tracing::warn!("{repaired}");
    }
    Ok(loaded.map(|loaded| loaded.bytes))
}

/// Opens the sorted tables. If they were lost or damaged, also returns the reason.
pub(super) fn open_tables(
    config: &Config,
    (shards, path): (ShardCount, &Path),
    disk: &Arc<dyn Disk>,
    has_served: bool,
) -> Result<(Arc<Tables>, Option<String>), ServeError> {
    let listed = disk.list("").map_err(failed_in(path))?;
    let checkpointed = listed.iter().any(|name| name.starts_with(store::CHECKPOINT_FILE));
    let options = TablesOptions {
        expect_existing: has_served,
        budget: Some(Budget::of(path).map_err(failed_in(path))?),
        segment_bytes: share(config.storage.segment_bytes, shards),
        block_cache_bytes: share(config.storage.block_cache_bytes, shards),
        row_cache_bytes: share(config.storage.row_cache_bytes, shards),
        memtable_bytes: share(config.storage.memtable_bytes, shards),
        compaction_bytes: share(config.limits.memory.compaction, shards)
            / compaction_threads(shards) as u64,
        open_files_max: Descriptors::of_process().table_files(shards),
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

/// What one shard gets of a size that is set for the whole node.
fn share(bytes: u64, shards: ShardCount) -> u64 {
    (bytes / shards.get() as u64).max(bytes.min(SHARE_BYTES_MIN))
}

pub(super) fn store_options(
    config: &Config,
    vnodes: VnodeCount,
    shards: ShardCount,
) -> StoreOptions {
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
