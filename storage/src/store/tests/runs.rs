//! Starts after a power failure.

use super::*;
use crate::small_file::SmallFile;

const FIRST: BootId = BootId(1);
const SECOND: BootId = BootId(2);

fn rig(durability: Durability) -> Rig {
    Rig::with(1, StoreOptions { durability, ..options() })
}

fn is_only_unsynced(rig: &Rig, vnode: u32) -> bool {
    rig.reader.distrust_list().is_only_unsynced(VnodeIndex(vnode), None)
}

#[test]
fn another_boot_after_unsynced_writes_begins_an_era() {
    let mut rig = rig(Durability::Periodic);
    assert_eq!(rig.writer.begin_run(FIRST), Ok(false));
    rig.apply(write(&key(0), 1, "one"));
    let mut rig = rig.kill();
    assert_eq!(rig.writer.begin_run(FIRST), Ok(false), "only the process ended");
    assert_eq!(rig.read(&key(0)), value("one", &key(0), 1));
    let mut rig = rig.crash();
    assert_eq!(rig.writer.begin_run(SECOND), Ok(true));
    assert_eq!(rig.read(&key(0)), Found::Unreadable);
    assert_eq!(rig.read(&key(1)), Found::Unreadable);
    // Later starts know the cause too, until the replica is trusted again.
    let mut rig = rig.kill();
    assert_eq!(rig.writer.begin_run(SECOND), Ok(false));
    assert!(is_only_unsynced(&rig, 0));
    rig.writer.trust(VnodeIndex(0));
    rig.writer.commit().unwrap();
    assert!(!is_only_unsynced(&rig.kill(), 0));
}

#[test]
fn another_loss_is_not_taken_for_a_power_failure() {
    let mut rig = rig(Durability::Periodic);
    rig.writer.begin_run(FIRST).unwrap();
    rig.writer.distrust(&[VnodeIndex(0)], Cause::Lost, Scope::All);
    rig.writer.commit().unwrap();
    let mut rig = rig.crash();
    rig.writer.begin_run(SECOND).unwrap();
    assert_eq!([0, 1].map(|vnode| is_only_unsynced(&rig, vnode)), [false, true]);
}

#[test]
fn a_start_that_fails_at_any_point_does_not_change_the_cause() {
    for tables_lost in [None, Some("they are damaged".to_owned())] {
        for operations in 0.. {
            let mut rig = rig(Durability::Periodic);
            rig.writer.begin_run(FIRST).unwrap();
            let mut rig = rig.crash();
            rig.disk.crash_after_operations(operations);
            if rig.writer.begin_run(SECOND).is_ok() {
                break;
            }
            rig.disk.crash();
            let mut rig =
                try_open(&rig.disk, &rig.tables, &rig.options, tables_lost.clone()).unwrap();
            rig.writer.begin_run(BootId(3)).unwrap();
            assert_eq!(is_only_unsynced(&rig, 0), tables_lost.is_none(), "after {operations}");
        }
    }
}

#[test]
fn a_move_during_the_refill_does_not_change_the_cause_elsewhere() {
    let mut rig = rig(Durability::Periodic);
    rig.writer.begin_run(FIRST).unwrap();
    let mut rig = rig.crash();
    rig.writer.begin_run(SECOND).unwrap();
    assert!(!rig.writer.may_forget(VnodeIndex(1)), "its states of `register` tables still count");
    rig.writer.distrust(&[VnodeIndex(1)], Cause::HandedOver, Scope::All);
    rig.writer.commit().unwrap();
    let rig = rig.kill();
    assert_eq!([0, 1].map(|vnode| is_only_unsynced(&rig, vnode)), [true, false]);
    assert!(rig.writer.may_forget(VnodeIndex(1)));
}

#[test]
fn after_an_upgrade_from_a_program_without_notes_writes_count_as_lost_once() {
    let mut rig = rig(Durability::Periodic);
    rig.apply(write(&key(0), 1, "one"));
    let mut rig = rig.kill();
    assert_eq!(rig.writer.begin_run(FIRST), Ok(true));
}

#[test]
fn a_failed_sync_is_a_loss_under_the_same_boot_too() {
    let mut rig = rig(Durability::Periodic);
    rig.writer.begin_run(FIRST).unwrap();
    rig.apply(write(&key(0), 1, "one"));
    rig.disk.fail_syncs(1);
    rig.writer.sync().unwrap_err();
    let mut rig = rig.kill();
    assert_eq!(rig.writer.begin_run(FIRST), Ok(true));
    assert_eq!(rig.read(&key(0)), Found::Unreadable);
}

#[test]
fn a_run_that_ended_regularly_or_synced_every_commit_has_lost_nothing() {
    let mut ended = rig(Durability::Periodic);
    ended.writer.begin_run(FIRST).unwrap();
    ended.apply(write(&key(0), 1, "one"));
    ended.writer.end_run().unwrap();
    let mut group = rig(Durability::Group);
    group.writer.begin_run(FIRST).unwrap();
    group.apply(write(&key(0), 1, "one"));
    for rig in [ended, group] {
        let mut rig = rig.crash();
        assert_eq!(rig.writer.begin_run(SECOND), Ok(false));
        assert_eq!(rig.read(&key(0)), value("one", &key(0), 1));
    }
}

#[test]
fn an_unchanged_note_is_not_written_again() {
    for durability in [Durability::Periodic, Durability::Group] {
        let mut rig = rig(durability);
        rig.writer.begin_run(FIRST).unwrap();
        let mut rig = rig.kill();
        let file = SmallFile::new(rig.writer.disk.clone(), "run");
        let before = file.load().unwrap().expect("the first run noted its boot");
        assert_eq!(rig.writer.begin_run(FIRST), Ok(false));
        assert_eq!(file.load().unwrap(), Some(before));
    }
}
