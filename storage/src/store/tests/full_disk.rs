//! A store on a full disk that gets a little space: less than a segment of the log, and enough for a short segment and
//! a checkpoint. The simulated tables take no space, so a flush succeeds unless a test makes it fail.

use quoit_ring::NodeId;

use super::*;
use crate::engine::Room;
use crate::layout::HintKind;
use crate::store::room::NO_ROOM;
use crate::version::OutOfLineValue;

/// The space that a full disk gets back. A segment has 4 KiB here, and a short one half of that.
const LITTLE_BYTES: u64 = 3 << 10;

/// A store, and the time of the last acknowledged write of each key.
struct Full {
    rig: Rig,
    written: BTreeMap<u64, u64>,
    /// The time of the last attempt to write.
    time: u64,
}

fn text(time: u64) -> String {
    format!("{time} {}", "x".repeat(600))
}

impl Full {
    /// Writes until the disk is full. The memtable is far from its limit then, so its size does not lead to a flush.
    fn new(seed: u64) -> Self {
        let rig = Rig::with(seed, StoreOptions { memory_bytes_max: 1 << 20, ..options() });
        let mut full = Self { rig, written: BTreeMap::new(), time: 0 };
        // The first syncs extend the log's watermark.
        assert!(full.write().is_ok() && full.write().is_ok());
        full.give(0);
        let refused = loop {
            if let Err(error) = full.write() {
                break error;
            }
        };
        let CommitError::Full(reason) = refused else { panic!("{refused:?}") };
        // A quarter more than the memtable, and the short segment.
        assert!(reason.ends_with("; 3 MiB of free space are enough"), "{reason}");
        assert_eq!(full.rig.writer.log.segment_count(), 2);
        full
    }

    fn give(&self, bytes: u64) {
        self.rig.disk.limit(Some(self.rig.disk.used_bytes() + bytes));
    }

    fn write(&mut self) -> Result<(), CommitError> {
        self.time += 1;
        let number = 2 * (self.time % 3);
        let outcome = self.rig.writer.prepare(write(&key(number), self.time, &text(self.time)));
        self.rig.writer.commit()?;
        assert!(is_merged(&outcome), "{outcome:?}");
        self.written.insert(number, self.time);
        Ok(())
    }

    /// Checks that a start after a power failure finds every acknowledged write, or a later one.
    fn check_after_crash(&self, context: &str) {
        let after = self.rig.crash();
        assert!(after.is_clean(), "{context}: {:?}", after.report);
        for (&number, &time) in &self.written {
            let key = key(number);
            let found = after.read(&key);
            let is_kept = (time..=self.time).any(|time| found == value(&text(time), &key, time));
            assert!(is_kept, "{context}: key {number} lacks the write at {time}");
        }
    }
}

#[test]
fn a_full_disk_that_gets_a_little_space_recovers_without_a_write() {
    let mut full = Full::new(1);
    assert!(full.rig.maintainer.has_work(), "the memtable is closed");
    full.rig.tables.fail_flushes(1);
    full.rig.maintainer.flush().unwrap_err();
    full.give(LITTLE_BYTES);
    full.rig.maintainer.flush().unwrap();
    full.rig.writer.free_log_space();
    assert_eq!(full.rig.writer.log.segment_count(), 1, "the full segments are gone");
    for _ in 0..30 {
        full.write().unwrap();
        full.rig.maintainer.flush().unwrap();
    }
    full.check_after_crash("after 30 writes");
}

#[test]
fn a_store_that_was_started_on_a_full_disk_accepts_writes_with_a_little_space() {
    let mut full = Full::new(1);
    full.rig = full.rig.kill();
    assert!(matches!(full.write(), Err(CommitError::Full(_))));
    full.give(LITTLE_BYTES);
    for _ in 0..30 {
        full.write().unwrap();
        full.rig.maintainer.flush().unwrap();
    }
    full.check_after_crash("after 30 writes");
}

#[test]
fn a_crash_at_any_step_of_the_recovery_from_a_full_disk_loses_no_acknowledged_write() {
    for operations in 0.. {
        let mut full = Full::new(operations);
        full.give(LITTLE_BYTES);
        full.rig.disk.crash_after_operations(operations);
        for _ in 0..6 {
            if full.write().is_err() {
                break;
            }
            // Without space or after the crash, the flush fails. The writes go on until they fail as well.
            let _ = full.rig.maintainer.flush();
            full.rig.writer.free_log_space();
        }
        let is_done = !full.rig.disk.has_crashed();
        full.check_after_crash(&format!("crash after {operations} operations"));
        if is_done {
            break;
        }
    }
}

fn deletion(key: &StoredKey, time: u64) -> Mutation {
    let version = Version { content: Content::Tombstone, ..version(key, time, 1, "") };
    merge(key, SiblingSet::of(version))
}

fn state(key: &StoredKey, time: u64, value: &str) -> Mutation {
    Mutation { policy: ConflictPolicy::Register, ..merge(key, set(key, time, value)) }
}

#[test]
fn no_new_value_takes_the_reserve_whoever_sends_it() {
    let (mut rig, key) = (Rig::new(1), key(0));
    rig.apply(write(&key, 1, "old"));
    rig.tables.set_room(Room::Scarce, None);
    let refused = MutationOutcome::Refused(NO_ROOM);
    let new = || merge(&key, set(&key, 2, "new"));
    assert_eq!(rig.apply(write(&key, 2, "new")), refused);
    assert_eq!(rig.apply(new()), refused);
    assert_eq!(rig.writer.accept(state(&key, 2, "new"), None, false), refused);
    let values = vec![OutOfLineValue { dot: version(&key, 2, 1, "").dot, bytes: "new".into() }];
    assert_eq!(rig.apply(Mutation { values, ..mutation(&key, Change::KeepValues) }), refused);
    let (primary, time) = (NodeId(2), HybridTime(2));
    assert_eq!(
        rig.writer.write_as_fallback(FallbackWrite { primary, time, mutation: new() }).0,
        refused
    );
    let hint = Hint { kind: HintKind::Reference, target: primary, time, key: key.clone() };
    assert_eq!(rig.writer.change_hints([&hint], []), Err(NO_ROOM));
    assert!(!rig.writer.has_prepared());
    rig.writer.lose_all();
    assert_eq!(rig.writer.learn(new()), refused);
}

#[test]
fn what_deletions_and_reads_need_is_written_without_room() {
    let mut rig = Rig::new(1);
    let [one, other, third] = [0, 2, 4].map(key);
    rig.apply(write(&one, 1, "long value"));
    rig.tables.set_room(Room::Exhausted, None);
    assert!(is_merged(&rig.writer.accept(state(&one, 2, "long value"), None, false)));
    assert!(["long value", "short"].iter().all(|it| !is_merged(&rig.apply(write(&one, 3, it)))));
    rig.tables.set_room(Room::Exhausted, Some(one.table()));
    assert!(is_merged(&rig.apply(write(&one, 4, "short, marked"))));
    assert!(is_merged(&rig.apply(write(&other, 4, ""))));
    assert!(!is_merged(&rig.apply(write(&third, 4, "event"))));
    rig.tables.set_room(Room::Scarce, Some(one.table()));
    assert!(is_merged(&rig.apply(write(&third, 4, "event"))));
    rig.tables.set_room(Room::Scarce, None);
    let expired = Version { expires: Some(HybridTime(6)), ..version(&other, 5, 1, "expired") };
    assert!(is_merged(&rig.apply(merge(&other, SiblingSet::of(expired)))));
    rig.tables.set_room(Room::Exhausted, None);
    assert!(is_merged(&rig.apply(deletion(&one, 5))));
    assert!(is_merged(&rig.apply(mutation(&other, Change::Drop))));
}

#[test]
fn deletions_get_the_space_that_the_log_keeps_for_a_flush_that_cannot_fit() {
    let mut rig = Rig::with(1, StoreOptions { memory_bytes_max: 64 << 20, ..options() });
    rig.disk.limit(Some(rig.disk.used_bytes() + (3 << 20)));
    rig.tables.set_room(Room::Exhausted, None);
    (1..300).for_each(|time| assert!(is_merged(&rig.apply(deletion(&key(0), time)))));
    assert!(rig.writer.log.segment_count() > 4);
}

#[test]
fn expired_values_lose_their_bytes_and_keep_their_digests() {
    let roomy = StoreOptions { set_bytes_max: 1 << 20, segment_bytes: 1 << 20, ..options() };
    let mut rig = Rig::with(1, roomy);
    let end = HybridTime(1 << 40);
    let expiring = |number, length, expires| {
        let key = key(number);
        let bytes = Bytes::from(vec![7; length]);
        let checksum = xxh3_64_with_seed(&bytes, key.token().0);
        let (content, value) = Content::of_value(bytes, checksum);
        let dot = version(&key, 1, 1, "").dot;
        let values = Vec::from_iter(value.map(|bytes| OutOfLineValue { dot, bytes }));
        Mutation {
            values,
            ..merge(&key, SiblingSet::of(Version::new(dot, content, Some(expires))))
        }
    };
    let all = [(0, 100_000, end), (1, 500, end), (2, 500, end), (4, 500, end.plus_ms(1))];
    let all = all.map(|(number, length, expires)| expiring(number, length, expires));
    assert!(all.iter().all(|it| is_merged(&rig.apply(it.clone()))));
    let leaves = figures_and_leaves(rig.writer.digests()).1;
    let expired =
        Expired { until: end, tables: vec![(TableId(1), placement(&key(0)))], full: Vec::new() };
    let mut shedding = Shedding::default();
    while rig.writer.continue_shedding(&mut shedding, &expired) {}
    // A replica that still has the values does not bring them back.
    assert!(all.iter().all(|it| is_merged(&rig.apply(it.clone()))));
    let rig = rig.crash();
    let sets = [0, 1, 2, 4].map(key).map(|key| {
        let set = rig.writer.held(&key, placement(&key)).unwrap().set;
        (key, set)
    });
    assert_eq!(sets.each_ref().map(|(_, set)| set.value_bytes()), [0, 500, 0, 500]);
    assert_eq!(rig.writer.value(&key(0).value_key(all[0].values[0].dot)).unwrap(), None);
    assert_eq!(figures_and_leaves(rig.writer.digests()).1, leaves);
    let folded = fold(&sets.into());
    assert_eq!(folded.collectible(0..LEAVES, end).count(), 0, "a trace stays as long as its value");
}

#[test]
fn a_table_that_has_reached_its_quota_sheds_even_a_short_value() {
    let (mut rig, key, end) = (Rig::with(1, options()), key(0), HybridTime(1 << 40));
    let Version { dot, content, .. } = version(&key, 1, 1, "short");
    assert!(is_merged(
        &rig.apply(merge(&key, SiblingSet::of(Version::new(dot, content, Some(end)))))
    ));
    for (full, bytes_left) in [(vec![], 5), (vec![key.table()], 0)] {
        let expired = Expired { until: end, tables: vec![(key.table(), placement(&key))], full };
        let mut shedding = Shedding::default();
        while rig.writer.continue_shedding(&mut shedding, &expired) {}
        assert_eq!(rig.writer.held(&key, placement(&key)).unwrap().set.value_bytes(), bytes_left);
    }
}
