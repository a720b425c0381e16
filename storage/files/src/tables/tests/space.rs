//! The budget of a file system, on a disk of a simulated size.

use std::os::unix::fs::MetadataExt;

use quoit_storage::engine::Room;

use super::super::Budget;
use super::blobs::{VALUE_BYTES, assert_has, drain, key, scaled, value, write};
use super::crashes::open_unsynced_with;
use super::*;

/// A file system with a folder for each shard.
struct SmallDisk {
    root: tempfile::TempDir,
    budget: Arc<Budget>,
    options: TablesOptions,
}

/// The size of all files below a folder. A file with several names counts once.
pub(in super::super) fn used_bytes(folder: &Path) -> u64 {
    let (mut folders, mut files) = (vec![folder.to_owned()], BTreeMap::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let found = entry.metadata().unwrap();
            if found.is_dir() {
                folders.push(entry.path());
            } else {
                files.insert(found.ino(), found.len());
            }
        }
    }
    files.values().sum()
}

impl SmallDisk {
    /// A disk with the size of this many values.
    fn new(values: u64, options: TablesOptions) -> Self {
        let budget = Budget::with_size(values * VALUE_BYTES);
        let options = TablesOptions { budget: Some(budget.clone()), ..options };
        let disk = Self { root: tempfile::tempdir().unwrap(), budget, options };
        disk.leave(values);
        disk
    }

    /// Leaves room for this many values, as if another program had taken the rest.
    fn leave(&self, values: u64) {
        let size_bytes = used_bytes(self.root.path()) + values * VALUE_BYTES;
        *self.budget.simulated.lock().unwrap() = Some((self.root.path().to_owned(), size_bytes));
    }

    fn used_values(&self) -> u64 {
        used_bytes(self.root.path()) / VALUE_BYTES
    }

    fn open(&self, shard: u64) -> Tables {
        let folder = self.root.path().join(shard.to_string());
        fs::create_dir_all(&folder).unwrap();
        open_unsynced_with(&folder, self.options.clone()).0
    }

    /// Links the files of shard 0 into another folder, as a split or a snapshot does.
    fn link(&self, shard: u64) {
        let [from, to] = [0, shard].map(|it| self.root.path().join(it.to_string()));
        fs::create_dir_all(to.join("tables/tables")).unwrap();
        for name in super::crashes::image_of(&from).into_keys() {
            if name.starts_with("tables/tables") {
                fs::hard_link(from.join(&name), to.join(&name)).unwrap();
            } else {
                fs::copy(from.join(&name), to.join(&name)).unwrap();
            }
        }
    }
}

/// Options with which values lie in blob files, and options with which they lie in table files.
fn both_kinds() -> [TablesOptions; 2] {
    [VALUE_BYTES, u64::MAX].map(|blob_bytes_min| TablesOptions { blob_bytes_min, ..scaled() })
}

/// Writes or removes values, and closes the memtable.
fn close_with(tables: &Tables, numbers: impl Iterator<Item = u64>, is_removal: bool) {
    let changes =
        numbers.map(|it| Change { key: key(it), value: (!is_removal).then(|| value(it)) });
    tables.insert(changes.collect(), Sequence(tables.highest_sequence().0 + 1)).unwrap();
    tables.rotate();
}

fn reclaim(tables: &Tables) -> Reclaim {
    tables.begin_reclaim(FamilyId::Shared);
    while let Reclaim::Running(..) = tables.reclaim() {
        // Single jobs may find no room.
        let _ = tables.compact();
    }
    tables.reclaim()
}

#[test]
fn directories_of_one_file_system_have_one_budget() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [one, other] = directories.each_ref().map(|it| Budget::of(it.path()).unwrap());
    assert!(Arc::ptr_eq(&one, &other));
}

#[test]
fn the_memory_of_one_shard_takes_the_room_of_all() {
    let disk = SmallDisk::new(40, scaled());
    let [one, other] = [0, 1].map(|shard| disk.open(shard));
    close_with(&one, 0..16, false);
    assert_eq!(one.balance().room(), Room::Ample);
    close_with(&other, 0..16, false);
    assert_eq!([&other, &one].map(|it| it.balance().room()), [Room::Scarce; 2]);
    assert!(one.flush().is_ok() && other.flush().is_ok());
}

#[test]
fn a_disk_that_was_filled_to_its_reserve_gets_back_the_space_of_scattered_removals() {
    for options in both_kinds() {
        let disk = SmallDisk::new(300, TablesOptions { file_bytes: 4 * VALUE_BYTES, ..options });
        let tables = disk.open(0);
        let mut count = 0;
        while tables.balance().room() == Room::Ample {
            write(&tables, count..count + 8, []);
            drain(&tables);
            count += 8;
        }
        assert!(count > 220, "{count}");
        write(&tables, [], (0..count).step_by(3));
        assert_eq!(reclaim(&tables), Reclaim::Done);
        drain(&tables);
        assert!(disk.used_values() < count * 5 / 6, "{} of {count}", disk.used_values());
        assert_eq!(tables.balance().room(), Room::Ample);
        assert_has(&tables, (0..count).filter(|it| it % 3 > 0));
    }
}

#[test]
fn removals_return_space_although_no_flush_finds_room() {
    for options in both_kinds() {
        let disk = SmallDisk::new(100, options);
        let tables = disk.open(0);
        (0..3).for_each(|flush| write(&tables, flush * 16..(flush + 1) * 16, []));
        disk.leave(2);
        let replay = |tables: &Tables| {
            [48..61, 61..62, 62..63, 63..64]
                .into_iter()
                .for_each(|part| close_with(tables, part, false));
            close_with(tables, 16..48, true);
        };
        replay(&tables);
        assert!(tables.flush().is_err() && tables.is_starved());
        assert_eq!(tables.pressure(), Pressure::Slow, "further deletions are taken");
        assert_eq!(reclaim(&tables), Reclaim::Done);
        assert_eq!(disk.used_values(), 16);
        drop(tables);
        let tables = disk.open(0);
        assert_eq!([tables.persisted_sequence(), tables.masked_sequence()], [3, 8].map(Sequence));
        replay(&tables);
        tables.flush().unwrap();
        assert_has(&tables, (0..16).chain(48..64));
        assert_eq!(read_all(&tables).len(), 32);
    }
}

#[test]
fn a_flush_without_room_leaves_out_what_later_memtables_remove() {
    let disk = SmallDisk::new(4, scaled());
    let tables = disk.open(0);
    close_with(&tables, 0..16, false);
    assert!(tables.flush().is_err());
    close_with(&tables, 1..16, true);
    assert_eq!(tables.flush().unwrap(), Sequence(2));
    assert_eq!(read_all(&tables), [(key(0), value(0))]);
    assert!(!tables.is_starved());
}

#[test]
fn wide_files_are_purged_one_by_one_if_their_merge_finds_no_room() {
    let disk = SmallDisk::new(100, TablesOptions { blob_bytes_min: u64::MAX, ..scaled() });
    let tables = disk.open(0);
    (0..4).for_each(|flush| write(&tables, flush * 16..(flush + 1) * 16, []));
    write(&tables, [], (0..64).step_by(2));
    disk.leave(12);
    assert_eq!((reclaim(&tables), disk.used_values()), (Reclaim::Done, 32));
    assert_has(&tables, (1..64).step_by(2));
}

#[test]
fn shards_leave_their_common_blob_files_in_step_and_not_while_a_snapshot_has_them() {
    let disk = SmallDisk::new(160, scaled());
    let whole = disk.open(0);
    (0..8).for_each(|flush| write(&whole, flush * 16..(flush + 1) * 16, []));
    drop(whole);
    (1..=4).for_each(|folder| disk.link(folder));
    let shards = [0, 1, 2, 3].map(|shard| disk.open(shard));
    for (shard, tables) in (0..).zip(&shards) {
        write(tables, [], (0..128).filter(|it| it % 4 != shard));
        compact_all(tables);
    }
    let before = disk.used_values();
    shards.iter().for_each(drain);
    assert_eq!(disk.used_values(), before);
    fs::remove_dir_all(disk.root.path().join("4")).unwrap();
    shards.iter().for_each(|tables| tables.evacuations.end_pause());
    for tables in shards.iter().cycle().take(60) {
        drain(tables);
        assert!(disk.used_values() <= before + 17, "{}", disk.used_values());
    }
    for (shard, tables) in (0..).zip(&shards) {
        assert_eq!(bytes_on_disk(tables) / VALUE_BYTES, 32);
        assert_has(tables, (shard..128).step_by(4));
    }
}
