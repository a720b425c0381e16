//! The cleanup of dropped tables and of virtual nodes that were handed over: key by key, and by masks of separate tables.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quoit_ring::NodeId;

use super::*;
use crate::engine::{Engine, Pressure};
use crate::layout::due_lists;
use crate::version::BUCKET_MS_BITS;

/// The virtual node of the keys 2 to 5.
const MOVED: VnodeIndex = VnodeIndex(1);
/// The virtual node with the greatest tokens, which data for other nodes has too.
const LAST: VnodeIndex = VnodeIndex(7);
const BOTH: [TableId; 2] = [TableId(1), TableId(2)];

fn with_tables(are_separate: bool) -> StoreOptions {
    let separate_bytes_min = if are_separate { 1 } else { u64::MAX };
    StoreOptions {
        separate_bytes_min,
        memory_bytes_max: 1 << 20,
        segment_bytes: 1 << 20,
        ..options()
    }
}

/// A store with a write of each key in its files, and a later one in memory.
fn filled(are_separate: bool) -> Rig {
    let mut rig = Rig::with(2, with_tables(are_separate));
    (0..KEYS).for_each(|number| _ = rig.apply(merge(&key(number), set(&key(number), 1, "old"))));
    rig.flush();
    rig.separate();
    (0..KEYS).for_each(|number| _ = rig.apply(merge(&key(number), set(&key(number), 2, "new"))));
    rig
}

/// The sets of some keys of [`filled`].
fn held(numbers: &[u64]) -> BTreeMap<StoredKey, SiblingSet> {
    numbers.iter().map(|number| (key(*number), set(&key(*number), 2, "new"))).collect()
}

impl Rig {
    /// Takes all steps by which large tables become separate.
    fn separate(&mut self) {
        self.writer.continue_separating();
        self.maintainer.compact().unwrap();
        while self.writer.continue_separating() {
            self.writer.commit().unwrap();
        }
    }

    /// Takes a whole pass. Returns the number of keys of dropped tables that it has removed.
    fn clean(&mut self, unwanted: &Unwanted) -> u64 {
        let (mut position, mut dropped) = (Some(CleanupPosition::Start([].into())), 0);
        while let Some(at) = position {
            let cleaned = self.writer.clean(unwanted.clone(), at).unwrap();
            self.writer.commit().unwrap();
            (position, dropped) = (cleaned.next, dropped + cleaned.dropped_keys);
        }
        dropped
    }

    fn hand_over(&mut self, vnode: VnodeIndex) -> Unwanted {
        self.writer.distrust(&[vnode], Cause::Learning, Scope::All);
        self.writer.commit().unwrap();
        all_but(&BOTH, &[vnode])
    }

    /// The keys of all entries.
    fn stored_keys(&self) -> Vec<StoredKey> {
        let mut keys = Vec::new();
        self.writer.engine.scan(&[], None, &mut |entry| {
            keys.push(StoredKey::from_bytes(entry.unwrap().0).unwrap());
            true
        });
        keys
    }

    /// Checks that the store has these sets and no other entry: now, after a crash, and after a flush and another crash.
    fn check_holds(mut self, held: &BTreeMap<StoredKey, SiblingSet>) {
        for is_flushed in [false, true, true] {
            let mut stored = self.stored_keys();
            stored.retain(|it| it.garbage_key().is_none_or(|(_, key)| !held.contains_key(&key)));
            assert_eq!(stored, Vec::from_iter(held.keys().cloned()));
            self.check_digests(held);
            self.maintainer.flush().unwrap();
            if is_flushed {
                self.flush();
            }
            self = self.crash();
            assert_eq!(self.report.damage, Vec::<String>::new());
        }
    }

    fn scrub(&self, unwanted: &Unwanted) -> Scrubbed {
        let (from, unwanted) = (Bytes::new(), unwanted.clone());
        self.reader.scrub(&ScrubStep {
            listed: Default::default(),
            from,
            entries_max: 100,
            bytes_max: 1 << 20,
            unwanted,
        })
    }
}

#[test]
fn a_dropped_table_leaves_nothing_behind_and_a_separate_one_takes_one_record() {
    for are_separate in [false, true] {
        let mut rig = filled(are_separate);
        let (before, unwanted) = (rig.writer.log.last_sequence().0, all_but(&[TableId(2)], &[]));
        assert_eq!(rig.scrub(&unwanted).dropped, [TableId(1)].into());
        assert_eq!(rig.clean(&unwanted), 4);
        assert_eq!(rig.writer.log.last_sequence().0 - before, if are_separate { 1 } else { 4 });
        assert!(rig.reader.figures().tables.iter().all(|(table, _)| *table == TableId(2)));
        // A late write, which the cache of heads must not take for a replacement.
        rig.apply(merge(&key(6), set(&key(6), 3, "late")));
        assert_eq!(rig.clean(&unwanted), 1);
        assert_eq!(rig.scrub(&unwanted).dropped, BTreeSet::new());
        rig.check_holds(&held(&[1, 3, 5]));
    }
}

#[test]
fn a_virtual_node_is_deleted_only_while_it_is_distrusted_and_its_keys_are_unknown_then() {
    for are_separate in [false, true] {
        let mut rig = filled(are_separate);
        rig.clean(&all_but(&BOTH, &[MOVED]));
        assert_eq!(rig.stored_keys().len() as u64, KEYS);
        let unwanted = rig.hand_over(MOVED);
        // Keys that are complete or marked, in spite of the distrust, go like the others.
        rig.apply(rebuild(&key(3), set(&key(3), 2, "new")));
        rig.writer.mark_incomplete(key(4), placement(&key(4))).unwrap();
        rig.writer.commit().unwrap();
        let found = rig.scrub(&unwanted);
        assert_eq!((found.foreign, found.damaged), ([MOVED].into(), Vec::new()));
        rig.clean(&unwanted);
        assert!((2..=5).all(|number| rig.read(&key(number)) == Found::Unreadable));
        rig.check_holds(&held(&[0, 1, 6]));
    }
}

#[test]
fn a_replay_masks_nothing_that_came_after_the_mask() {
    for is_flushed in [false, true] {
        let mut rig = filled(true);
        let unwanted = rig.hand_over(MOVED);
        rig.clean(&unwanted);
        rig.apply(merge(&key(2), set(&key(2), 2, "new")));
        if is_flushed {
            // The files get the later write, but the checkpoint stays, so the next start replays the mask.
            rig.writer.engine.rotate();
            rig.writer.engine.flush().unwrap();
        }
        rig.crash().check_holds(&held(&[0, 1, 2, 6]));
    }
}

#[test]
fn a_write_after_the_request_in_the_same_batch_is_not_masked() {
    let mut rig = filled(true);
    let unwanted = rig.hand_over(MOVED);
    rig.writer.clean(unwanted, CleanupPosition::Start([].into())).unwrap();
    rig.apply(merge(&key(2), set(&key(2), 3, "copied")));
    assert!(rig.stored_keys().contains(&key(2)));
}

#[test]
fn the_last_virtual_node_takes_neither_due_lists_nor_data_for_other_nodes_along() {
    for are_separate in [false, true] {
        let last = StoredKey::new(Token(u64::MAX), TableId(1), b"k", b"").unwrap();
        let mut rig = filled(are_separate);
        rig.writer.flag_tables([(TableId(1), HybridTime(u64::MAX))].into());
        for key in [&last, &key(0)] {
            rig.apply(merge(key, set(key, 3, "due")));
        }
        let (primary, mutation) = (NodeId(2), write(&last, 9, "for another node"));
        rig.writer.write_as_fallback(FallbackWrite { primary, time: HybridTime(1), mutation });
        let unwanted = rig.hand_over(LAST);
        let mut expected = rig.stored_keys();
        assert_eq!(expected.iter().filter(|it| due_lists().contains(it.bytes())).count(), 2);
        expected.retain(|it| *it != last && it.due_key().is_none_or(|(_, key)| key != last));
        // A crash right after the mask leaves the due list to the next pass.
        rig.writer.clean(unwanted.clone(), CleanupPosition::Start([].into())).unwrap();
        rig.writer.commit().unwrap();
        let mut rig = rig.crash();
        rig.clean(&unwanted);
        assert_eq!((rig.stored_keys(), rig.scrub(&unwanted).foreign), (expected, BTreeSet::new()));
    }
}

#[test]
fn out_of_line_values_and_damaged_keys_are_deleted_too() {
    let long = StoredKey::new(Token(2 << 60), TableId(2), b"k", b"").unwrap();
    for is_dropped in [false, true] {
        let mut rig = out_of_line::rig();
        rig.apply(out_of_line::write_long(&long, VersionVector::default(), 1, 1));
        rig.apply(write(&key(0), 1, "kept"));
        rig.flush();
        rig.tables.misplace(long.bytes(), key(0).bytes());
        let unwanted = if is_dropped { all_but(&[TableId(1)], &[]) } else { rig.hand_over(MOVED) };
        rig.clean(&unwanted);
        assert_eq!(rig.stored_keys(), [key(0)]);
    }
}

#[test]
fn a_drop_frees_the_files_although_the_log_is_full_and_no_flush_succeeds() {
    let options = StoreOptions { separate_bytes_min: 1, ..options() };
    let mut rig = Rig::with(3, options);
    rig.apply(write(&key(0), 1, "flushed"));
    rig.flush();
    rig.separate();
    rig.tables.fail_flushes(u32::MAX);
    rig.disk.limit(Some(rig.disk.used_bytes() + 5_000));
    for time in 2.. {
        rig.writer.prepare(write(&key(0), time, "more"));
        if rig.writer.commit().is_err() || rig.writer.pressure() == Pressure::Halt {
            break;
        }
    }
    rig.writer.clean(all_but(&[], &[]), CleanupPosition::Start([].into())).unwrap();
    rig.writer.commit().unwrap();
    assert!(rig.maintainer.flush().is_err());
    assert_eq!(rig.tables.copy().open().size().disk_bytes, 0);
}

#[test]
fn a_snapshot_never_trusts_what_a_later_mask_has_taken() {
    let mut rig = filled(true);
    let from = rig.writer.begin_freeze().unwrap();
    let unwanted = rig.hand_over(MOVED);
    rig.clean(&unwanted);
    assert_eq!(rig.maintainer.freeze(from, || Ok(())), Ok(None));
    let from = rig.writer.begin_freeze().unwrap();
    assert!(rig.maintainer.freeze(from, || Ok(())).unwrap().is_some());
}

#[test]
fn masks_wait_until_an_exact_freeze_has_its_files() {
    let mut rig = filled(true);
    let (sender, sizes) = std::sync::mpsc::channel();
    let tables = rig.tables.clone();
    let measure = move |_| sender.send(tables.copy().open().size().disk_bytes).unwrap();
    rig.writer.begin_exact_freeze(measure).unwrap();
    let drop_all = |rig: &mut Rig| {
        rig.writer.clean(all_but(&[], &[]), CleanupPosition::Start([].into())).unwrap();
        rig.writer.commit().unwrap();
        rig.maintainer.flush().unwrap();
    };
    drop_all(&mut rig);
    assert!(sizes.recv().unwrap() > 0);
    drop_all(&mut rig);
    assert_eq!(rig.tables.copy().open().size().disk_bytes, 0);
}

#[test]
fn an_older_log_beside_masked_files_is_a_loss() {
    let mut rig = filled(true);
    let (older, _) = rig.copy_killed();
    let unwanted = rig.hand_over(MOVED);
    rig.clean(&unwanted);
    rig.maintainer.flush().unwrap();
    let rig = try_open(&older, &rig.tables, &rig.options, None).unwrap();
    assert_eq!(rig.read(&key(2)), Found::Unreadable);
}

#[test]
fn a_count_waits_at_damage_and_further_tables_must_be_larger() {
    let options =
        StoreOptions { separate_bytes_min: 30, memory_bytes_max: 128 << 20, ..with_tables(true) };
    let mut rig = Rig::with(4, options);
    let of_table = |id| StoredKey::new(Token(1), TableId(id), b"k", b"").unwrap();
    for (id, bytes) in (1..).zip([20, 30, 30, 30, 30, 200, 1]) {
        rig.apply(write(&of_table(id), 1, &"v".repeat(bytes)));
    }
    rig.flush();
    rig.tables.damage(of_table(6).bytes());
    rig.separate();
    let digests = rig.writer.digests();
    assert_eq!(digests.separate_tables(), [3, 4, 5, 6].map(TableId).into());
    assert!(digests.is_separate(TableId(3)) && !digests.is_separate(TableId(6)));
    assert!(rig.writer.paused_counts.keys().eq(&[TableId(6)]));
}

#[test]
fn a_count_is_synced_because_a_flush_may_take_its_sequence() {
    let mut rig =
        Rig::with(4, StoreOptions { durability: Durability::Periodic, ..with_tables(true) });
    rig.apply(write(&key(0), 1, "one"));
    rig.flush();
    rig.separate();
    assert!(rig.writer.digests().is_separate(TableId(1)));
    assert_eq!(rig.writer.log.synced_sequence(), rig.writer.log.last_sequence());
}

/// The key with this number of 2,500. A count takes several steps for the table 1, and has many keys in one leaf.
fn one_of_many(number: u64) -> StoredKey {
    let token = if number < 300 { 5 } else { number.wrapping_mul(0x9e37_79b9_7f4a_7c15) };
    let table = TableId(if number % 10 == 9 { 2 } else { 1 });
    StoredKey::new(Token(token), table, &number.to_be_bytes(), b"").unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn digests_follow_the_data_through_counts_writes_masks_and_crashes(
        steps in prop::collection::vec((0..12_u8, 0..2_500_u64), 10..40),
    ) {
        let mut rig = Rig::with(5, with_tables(true));
        let mut model = BTreeMap::new();
        let put = |rig: &mut Rig, model: &mut BTreeMap<_, _>, number: u64, time: u64| {
            let key = one_of_many(number % 2_500);
            let expires = number.is_multiple_of(3).then_some(HybridTime(time << (BUCKET_MS_BITS + 16)));
            let Version { dot, content, .. } = version(&key, time, 1, "v");
            let set = SiblingSet::of(Version::new(dot, content, expires));
            rig.writer.prepare(merge(&key, set.clone()));
            model.insert(key, set);
        };
        (0..2_500).for_each(|number| put(&mut rig, &mut model, number, 1));
        rig.writer.commit().unwrap();
        rig.flush();
        for (time, (kind, number)) in (2..).zip(steps) {
            match kind {
                0..=6 => {
                    rig.writer.continue_separating();
                    (number..number + 30).for_each(|it| put(&mut rig, &mut model, it, time));
                    rig.writer.commit().unwrap();
                }
                7 => rig.flush(),
                8 => rig = rig.crash(),
                9 => _ = rig.writer.recount_leaves(0..number as usize * 20),
                10 => {
                    let unwanted = rig.hand_over(VnodeIndex(number as u32 % 8));
                    rig.clean(&unwanted);
                    model.retain(|key, _| unwanted.vnode_of(key, options().vnodes).is_none());
                }
                _ => rig.maintainer.flush().unwrap(),
            }
        }
        rig.check_digests(&model);
        rig.separate();
        rig.clean(&all_but(&[TableId(2)], &[]));
        model.retain(|key, _| key.table() == TableId(2));
        rig.check_holds(&model);
    }
}

#[test]
fn one_step_cleans_adjacent_virtual_nodes_and_stops_before_a_wanted_one() {
    let mut rig = filled(false);
    let vnodes = [0, 1, 3].map(VnodeIndex);
    rig.writer.distrust(&vnodes, Cause::Learning, Scope::All);
    rig.writer.commit().unwrap();
    rig.writer.clean(all_but(&BOTH, &vnodes), CleanupPosition::Vnodes(Bytes::new())).unwrap();
    rig.writer.commit().unwrap();
    assert_eq!(rig.stored_keys(), [key(6)]);
}
