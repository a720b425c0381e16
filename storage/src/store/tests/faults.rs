//! A disk that fails or fills up while the store runs.

use super::*;
use crate::engine::Pressure;

fn is_refused(outcome: &MutationOutcome) -> bool {
    matches!(outcome, MutationOutcome::Refused(_))
}

/// Number of segments of the commit log on the disk.
fn segment_count(rig: &Rig) -> usize {
    rig.disk.paths().iter().filter(|path| path.ends_with(".log")).count()
}

#[test]
fn after_a_failed_sync_nothing_is_acknowledged_and_reads_continue() {
    let mut rig = Rig::new(1);
    rig.apply(write(&key(0), 1, "one"));
    assert!(matches!(rig.writer.prepare(write(&key(0), 2, "two")), MutationOutcome::Merged(_)));
    rig.disk.fail_syncs(1);
    assert!(matches!(rig.writer.commit(), Err(CommitError::Poisoned(_))));
    assert_eq!(rig.read(&key(0)), value("one", &key(0), 1));
    // This includes mutations without effect, and other kinds of writes.
    let same = SiblingSet::of(version(&key(0), 1, 1, "one"));
    assert!(is_refused(&rig.writer.prepare(merge(&key(0), same))));
    assert!(matches!(rig.writer.commit(), Err(CommitError::Poisoned(_))));
    rig.writer.extend_lease(HybridTime(9));
    assert!(matches!(rig.writer.commit(), Err(CommitError::Poisoned(_))));
    assert!(matches!(rig.writer.sync(), Err(CommitError::Poisoned(_))));
    assert!(matches!(rig.writer.save("vote", b"yes"), Err(CommitError::Poisoned(_))));
    assert_eq!(rig.read(&key(0)), value("one", &key(0), 1));
    let after = rig.crash();
    let found = after.read(&key(0));
    assert!(found == value("one", &key(0), 1) || found == value("two", &key(0), 2));
    assert_eq!(after.writer.lease(), HybridTime::ZERO);
}

#[test]
fn a_failed_write_poisons_the_store_and_may_have_stored_its_batch() {
    for seed in 0..20 {
        let mut rig = Rig::new(seed);
        rig.apply(write(&key(0), 1, "one"));
        rig.disk.fail_writes(1);
        rig.writer.prepare(write(&key(0), 2, "two"));
        rig.writer.prepare(write(&key(1), 2, "two"));
        assert!(matches!(rig.writer.commit(), Err(CommitError::Poisoned(_))));
        assert_eq!(rig.read(&key(1)), absent());
        let after = rig.crash();
        // A write that ended in the middle of a sector looks like damage, and is reported as damage.
        let doubt = |found: &Found| *found == Found::Unreadable && !after.report.damage.is_empty();
        let (zero, one) = (after.read(&key(0)), after.read(&key(1)));
        let (old, new) = (value("one", &key(0), 1), value("two", &key(0), 2));
        assert!(zero == old || zero == new || doubt(&zero));
        assert!(one == absent() || zero != old && one == value("two", &key(1), 2) || doubt(&one));
    }
}

#[test]
fn a_batch_that_found_the_disk_full_is_dropped_and_writes_continue_when_there_is_space() {
    let mut rig = Rig::new(1);
    rig.apply(write(&key(0), 1, "before"));
    rig.disk.limit(Some(rig.disk.used_bytes()));
    let mut time = 1;
    let mut last = (1, "before".to_owned());
    let refused = loop {
        time += 1;
        let text = format!("{time} {}", "x".repeat(500));
        rig.writer.extend_lease(HybridTime(time));
        assert!(matches!(
            rig.writer.prepare(write(&key(0), time, &text)),
            MutationOutcome::Merged(_)
        ));
        match rig.writer.commit() {
            Ok(()) => last = (time, text),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, CommitError::Full(_)), "{refused:?}");
    let now = |rig: &Rig| {
        assert_eq!(rig.read(&key(0)), value(&last.1, &key(0), last.0));
        assert_eq!(rig.writer.lease(), HybridTime(if last.0 == 1 { 0 } else { last.0 }));
    };
    now(&rig);
    // The next batch is refused as well, and a restart finds nothing of either.
    rig.writer.prepare(write(&key(1), time + 1, &"y".repeat(3000)));
    assert!(matches!(rig.writer.commit(), Err(CommitError::Full(_))));
    assert_eq!(rig.read(&key(1)), absent());
    let (disk, tables) = rig.copy_killed();
    let again = try_open(&disk, &tables, &options(), None).unwrap();
    assert!(again.is_clean(), "{:?}", again.report);
    now(&again);
    assert_eq!(again.read(&key(1)), absent());

    rig.disk.limit(None);
    rig.apply(write(&key(0), time + 2, "after"));
    assert_eq!(rig.read(&key(0)), value("after", &key(0), time + 2));
    assert_eq!(rig.crash().read(&key(0)), value("after", &key(0), time + 2));
}

#[test]
fn a_full_disk_that_takes_neither_flush_nor_checkpoint_stops_writes_and_not_reads() {
    for tables_full in [false, true] {
        let mut rig = Rig::new(1);
        rig.apply(write(&key(0), 1, "before"));
        // Removing the log's spare does not give enough space.
        rig.disk.limit(Some(rig.disk.used_bytes() - rig.options.segment_bytes));
        if tables_full {
            rig.tables.fail_flushes(u32::MAX);
        }
        let (mut time, mut last) = (1, (1, "before".to_owned()));
        let mut refused = 0;
        while refused < 20 {
            time += 1;
            let text = format!("{time} {}", "x".repeat(700));
            let merged = rig.writer.prepare(write(&key(0), time, &text));
            let committed = rig.writer.commit();
            match (&merged, &committed) {
                (MutationOutcome::Merged(_), Ok(())) => last = (time, text),
                (MutationOutcome::Merged(_), Err(CommitError::Full(_))) => refused += 1,
                (MutationOutcome::Refused(_), Ok(())) => refused += 1,
                other => panic!("{other:?}"),
            }
            if time % 5 == 0 {
                rig.writer.rotate();
            }
            let _ = rig.maintainer.flush();
            assert_eq!(rig.read(&key(0)), value(&last.1, &key(0), last.0));
        }
        let failure = rig.maintainer.flush().unwrap_err();
        assert_eq!(rig.reader.figures().flush_failure, Some(failure));
        let (disk, tables) = rig.copy_killed();
        let again = try_open(&disk, &tables, &options(), None).unwrap();
        assert!(again.is_clean(), "{:?}", again.report);
        assert_eq!(again.read(&key(0)), value(&last.1, &key(0), last.0));

        rig.disk.limit(None);
        rig.tables.fail_flushes(0);
        rig.maintainer.flush().unwrap();
        assert_eq!(rig.reader.figures().flush_failure, None);
        assert_eq!(rig.writer.pressure(), Pressure::None);
        rig.apply(write(&key(0), time + 1, "after"));
        rig.flush();
        let rig = rig.crash();
        assert!(rig.is_clean(), "{:?}", rig.report);
        assert_eq!(rig.read(&key(0)), value("after", &key(0), time + 1));
    }
}

#[test]
fn a_start_needs_no_space_for_the_records_of_the_log() {
    let mut rig = Rig::new(1);
    let written = |time: u64| (key(2 * (time % 3)), format!("{time} {}", "x".repeat(900)));
    for time in 1..=12 {
        let (key, text) = written(time);
        rig.apply(write(&key, time, &text));
    }
    let check = |rig: &Rig| {
        for time in 10..=12 {
            let (key, text) = written(time);
            assert_eq!(rig.read(&key), value(&text, &key, time));
        }
    };
    rig.disk.kill();
    rig.tables.fail_flushes(u32::MAX);
    let mut rig = rig.open_again();
    assert!(rig.is_clean(), "{:?}", rig.report);
    assert!(rig.report.notes.iter().any(|note| note.contains("stays in memory")));
    check(&rig);
    rig.maintainer.flush().unwrap_err();

    rig.tables.fail_flushes(0);
    rig.maintainer.flush().unwrap();
    assert_eq!(rig.writer.pressure(), Pressure::None);
    let before = segment_count(&rig);
    rig.apply(write(&key(1), 13, "after"));
    assert!(segment_count(&rig) < before, "what was flushed is not replayed again");
    let rig = rig.crash();
    assert!(rig.is_clean(), "{:?}", rig.report);
    check(&rig);
}

/// The sets that the writes below lead to.
struct Written {
    held: BTreeMap<StoredKey, SiblingSet>,
    lease: HybridTime,
}

/// A virtual node without keys.
const EMPTY_VNODE: VnodeIndex = VnodeIndex(7);

/// Writes four memtables of three writes each; a segment of the log has two writes. Before them it raises a floor,
/// and each write extends the lease.
fn write_four_memtables(rig: &mut Rig) -> Written {
    rig.writer.raise_floor(EMPTY_VNODE, HybridTime(5));
    rig.writer.commit().unwrap();
    let (mut held, mut lease) = (BTreeMap::new(), HybridTime::ZERO);
    for time in 1..=12 {
        let key = key(2 * (time % 4));
        let text = format!("{time} {}", "x".repeat(1_300));
        lease = HybridTime(time * 10);
        rig.writer.extend_lease(lease);
        assert!(matches!(rig.apply(write(&key, time, &text)), MutationOutcome::Merged(_)));
        held.insert(key.clone(), set(&key, time, &text));
    }
    Written { held, lease }
}

fn check_written(rig: &Rig, written: &Written) {
    assert!(rig.is_clean(), "{:?}", rig.report);
    for (key, set) in &written.held {
        assert_eq!(rig.read(key), found(set));
    }
    rig.check_digests(&written.held);
    assert_eq!(rig.writer.lease(), written.lease);
    assert_eq!(rig.reader.floor(EMPTY_VNODE), HybridTime(5));
}

#[test]
fn after_a_start_on_a_full_disk_each_memtable_that_is_flushed_lets_the_log_be_cut() {
    let mut rig = Rig::new(1);
    let written = write_four_memtables(&mut rig);
    rig.tables.fail_flushes(u32::MAX);
    let mut rig = rig.kill();
    check_written(&rig, &written);
    assert_eq!(rig.writer.pressure(), Pressure::Halt);

    rig.tables.fail_flushes(0);
    rig.tables.flush_singly(true);
    for unflushed in (0..4).rev() {
        let before = segment_count(&rig);
        assert_eq!(rig.maintainer.flush().is_ok(), unflushed == 0);
        // Cutting the log must not depend on a write, which might be refused.
        rig.writer.commit().unwrap();
        assert!(segment_count(&rig) < before, "{unflushed} are left");
        // After a crash at this point, the next start has all writes, with or without free space.
        for (is_power_failure, is_full) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let (disk, tables) = (rig.disk.copy(), rig.tables.copy());
            if is_power_failure {
                disk.crash();
            } else {
                disk.kill();
            }
            tables.fail_flushes(if is_full { u32::MAX } else { 0 });
            let again = try_open(&disk, &tables, &rig.options, None).unwrap();
            check_written(&again, &written);
        }
    }
    assert!(!rig.maintainer.has_work());
}

#[test]
fn the_log_is_cut_after_a_start_has_flushed_memtables() {
    let mut rig = Rig::new(1);
    let written = write_four_memtables(&mut rig);
    let mut rig = rig.kill();
    let before = segment_count(&rig);
    rig.maintainer.flush().unwrap();
    rig.writer.commit().unwrap();
    assert!(segment_count(&rig) < before);
    check_written(&rig.crash(), &written);
}

#[test]
fn a_log_without_space_reuses_that_of_its_flushed_segments() {
    let mut rig = Rig::new(1);
    let text = "x".repeat(1_300);
    // A segment has two records.
    for time in 1..=6 {
        rig.apply(write(&key(0), time, &text));
    }
    rig.flush();
    crate::log::free_spares(&rig.disk);
    rig.disk.limit(Some(rig.disk.used_bytes()));
    rig.apply(write(&key(0), 7, &text));
    assert_eq!(rig.crash().read(&key(0)), value(&text, &key(0), 7));
}

#[test]
fn a_flush_that_fails_gets_the_space_of_the_log_s_spare() {
    let mut rig = Rig::new(1);
    let has_spare = |rig: &Rig| rig.disk.content("log/spare").is_some();
    rig.apply(write(&key(0), 1, "one"));
    rig.writer.rotate();
    assert!(has_spare(&rig));
    rig.tables.fail_flushes(1);
    rig.maintainer.flush().unwrap_err();
    assert!(!has_spare(&rig));
    // Each call makes a part of the new one.
    let is_made = |_| {
        rig.maintainer.flush().unwrap();
        has_spare(&rig)
    };
    assert!((0..100).any(is_made));
}

#[test]
fn checkpoints_and_notes_of_a_run_get_the_space_of_the_log_s_spare() {
    for is_checkpoint in [false, true] {
        let mut rig = Rig::new(1);
        rig.apply(write(&key(0), 1, "one"));
        rig.disk.limit(Some(rig.disk.used_bytes()));
        if is_checkpoint {
            rig.flush();
        } else {
            rig.writer.begin_run(BootId(1)).unwrap();
        }
        assert_eq!(rig.disk.content("log/spare"), None);
        assert_eq!(rig.crash().read(&key(0)), value("one", &key(0), 1));
    }
}

#[test]
fn the_log_is_cut_once_the_checkpoint_is_durable_and_a_failure_to_cut_is_no_failure_to_commit() {
    let mut rig = Rig::new(1);
    for time in 1..=30 {
        rig.apply(write(&key(0), time, &"x".repeat(500)));
    }
    let before = segment_count(&rig);
    assert!(before > 3);
    rig.flush();
    rig.disk.fail_syncs(0);
    rig.apply(write(&key(0), 31, "last"));
    assert!(segment_count(&rig) < before);
    assert_eq!(rig.crash().read(&key(0)), value("last", &key(0), 31));
}

#[test]
fn an_io_error_of_the_tables_is_not_treated_as_a_lost_key() {
    let mut rig = Rig::with(1, without_heads());
    rig.apply(write(&key(0), 1, "one"));
    rig.flush();
    let held = rig.read(&key(0));
    let _other = rig.tables.open();
    // Another engine has opened the tables since, so every call of this one fails with an I/O error.
    assert!(is_refused(&rig.writer.prepare(write(&key(0), 2, "two"))));
    assert_eq!(rig.read(&key(0)), Found::Unreadable);
    assert_eq!(rig.open_again().read(&key(0)), held);
}

#[test]
fn saving_a_document_on_a_full_disk_leaves_the_store_usable() {
    let mut rig = Rig::new(1);
    rig.writer.save("vote", b"first").unwrap();
    rig.disk.limit(Some(rig.disk.used_bytes()));
    rig.writer.save("vote", b"again").unwrap();
    assert!(matches!(rig.writer.save("vote", &[1; 5000]), Err(CommitError::Full(_))));
    rig.disk.limit(None);
    rig.writer.save("vote", b"second").unwrap();
    rig.apply(write(&key(0), 1, "one"));
}

#[test]
fn a_periodic_commit_is_synced_before_the_tables_are_flushed() {
    for seed in 0..30 {
        let mut rig =
            Rig::with(seed, StoreOptions { durability: Durability::Periodic, ..options() });
        for time in 1..=6 {
            rig.apply(write(&key(time % 3), time, &"x".repeat(300)));
        }
        rig.flush();
        rig.apply(write(&key(0), 7, "unsynced"));
        rig.writer.extend_lease(HybridTime(50));
        rig.apply(write(&key(2), 8, "with a lease"));
        rig.apply(write(&key(4), 9, "unsynced"));
        rig.writer.engine.flush().unwrap();
        let rig = rig.crash();
        assert!(rig.is_clean(), "{:?}", rig.report);
        assert_eq!(rig.writer.lease(), HybridTime(50));
        assert_eq!(rig.read(&key(2)), value("with a lease", &key(2), 8));
        let last = rig.read(&key(4));
        assert!(last == absent() || last == value("unsynced", &key(4), 9));
    }
}

#[test]
fn an_emptied_log_is_one_segment_of_the_present_size_and_loses_nothing() {
    let mut rig = Rig::new(1);
    (0..KEYS).for_each(|number| _ = rig.apply(write(&key(number), 1, "unflushed")));
    rig.options.segment_bytes = 1 << 10;
    let mut rig = rig.kill();
    assert!(rig.writer.has_oversized_log());
    rig.writer.empty_log().unwrap();
    let again = rig.crash();
    assert!(again.is_clean());
    assert_eq!((again.report.replayed, again.report.sequence), (0, rig.report.sequence));
    assert_eq!(again.writer.log.size_bytes(), 1 << 10);
    for key in (0..KEYS).map(key) {
        assert_eq!(again.read(&key), value("unflushed", &key, 1));
    }
}
