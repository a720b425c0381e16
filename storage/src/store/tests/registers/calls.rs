//! Receipts, fences and gaps.

use super::*;
use crate::version::ChangeName;

const CALL: ChangeName = ChangeName(7);
const FENCE: CallFence = CallFence { call: CALL, attempt: 2, vnode: VnodeIndex(0), age_seconds: 0 };

fn with_call(time: u64) -> SiblingSet {
    SiblingSet::default().after_calls(version(&register(), time, 1, "v"), &[CALL], true)
}

fn receipts(rig: &Rig) -> (usize, bool) {
    let found = rig.writer.receipts(&register(), Placement::new(3), CALL);
    (found.ballots.len(), found.is_complete)
}

fn run_until(rig: &mut Rig, uptime_seconds: u64) {
    loop {
        let has_more = rig.writer.keep_calls(uptime_seconds);
        rig.writer.commit().unwrap();
        if !has_more {
            return;
        }
    }
}

#[test]
fn receipts_and_fences_last_for_their_running_time_and_are_removed_then() {
    let mut rig = Rig::new(1);
    assert_eq!(rig.writer.fences(), None);
    run_until(&mut rig, 0);
    // More than one step of the sweep takes.
    for time in 1..=1_100 {
        rig.writer.accept(merge_state(with_call(time)), None, false);
    }
    rig.writer.put_fence(FENCE);
    assert_eq!(receipts(&rig), (1_100, true), "a promise of the same batch sees them");
    run_until(&mut rig, 100);
    let mut rig = rig.crash();
    assert_eq!(rig.writer.fences(), Some(vec![CallFence { age_seconds: 100, ..FENCE }]));
    run_until(&mut rig, CALL_SECONDS - 100);
    assert_eq!(receipts(&rig), (1_100, true));
    run_until(&mut rig, CALL_SECONDS + 1_024);
    let mut entries = 0;
    rig.writer.engine.scan(&[], None, &mut |_| {
        entries += 1;
        true
    });
    assert_eq!(entries, 2, "the key and the running time are left");
}

#[test]
fn a_refilled_replica_has_no_receipts_and_is_new_until_they_would_have_expired() {
    let mut rig = Rig::new(1);
    run_until(&mut rig, 0);
    accept(&mut rig, with_call(5));
    rig.writer.distrust(&[vnode()], Cause::Learning, Scope::All);
    rig.apply(merge_state(with_call(6)));
    assert_eq!(receipts(&rig), (0, false));
    rig.writer.trust(vnode());
    rig.writer.commit().unwrap();
    let mut rig = rig.crash();
    assert_eq!(receipts(&rig), (0, false));
    run_until(&mut rig, CALL_SECONDS + 1);
    assert_eq!(receipts(&rig), (0, true));
}

#[test]
fn a_state_without_calls_leaves_no_receipt() {
    let mut rig = Rig::new(1);
    accept(&mut rig, SiblingSet::blind(version(&register(), 5, 1, "v"), &[CALL]));
    assert_eq!(receipts(&rig), (0, true));
}
