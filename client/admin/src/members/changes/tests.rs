use std::cell::Cell;
use std::future::ready;

use futures_util::FutureExt;
use quoit_ring::{ConfigurationNumber, VnodeIndex};

use super::*;

fn changes() -> Changes {
    let learner = |vnode, source, learner| RunningMove {
        only: None,
        vnode: VnodeIndex(vnode),
        seat: 0,
        rank: 0,
        source: Some(NodeId(source)),
        learner: NodeId(learner),
        is_joint: false,
        configuration: ConfigurationNumber(1),
    };
    let copying =
        CopyingStatus { bytes: 3 << 30, recent_bytes: 20 << 20, ..CopyingStatus::default() };
    Changes {
        epoch: Epoch(7),
        names: Names::default(),
        staged: vec![Staged::Leave(NodeId(1))],
        joining: vec![NodeId(4), NodeId(5)],
        leaving: vec![NodeId(2)],
        dead: vec![NodeId(3)],
        moves: vec![learner(0, 2, 4), learner(1, 3, 4), learner(2, 2, 5)],
        removals: Vec::new(),
        replicas: Vec::new(),
        lacks: Vec::new(),
        copying: [(NodeId(4), copying)].into(),
        disks: Disks::default(),
    }
}

#[test]
fn a_running_plan_is_golden() {
    assert_eq!(
        changes().render(),
        "staged: n1 leaves; `quoit plan` shows what follows\n\
         running plan: n4 and n5 join, n2 leaves, n3 is removed; moves left: 3\n  \
           moves from n2 and n3 to n4: 2 left, 3.0 GiB copied, 2.0 MiB/s\n  \
           moves from n2 to n5: 1 left, 0 B copied, 0 B/s\n"
    );
    assert_eq!(Changes::default().render(), "");
    let json = changes().json();
    assert_eq!((&json["moves_left"], &json["removed"][0]), (&3.into(), &"n3".into()));
    assert_eq!(json["learners"][0]["bytes_per_second"], 2 << 20);
    assert_eq!(json["learners"][0]["from"], json!(["n2", "n3"]));
    assert_eq!(json["staged"][0]["change"], "leave");
}

#[test]
fn the_time_left_is_that_of_the_slowest_learner_and_unknown_while_one_copies_nothing() {
    let disks = |bytes| Disks { mean_vnode_bytes: Some(bytes), ..Disks::default() };
    let mut changes = Changes { disks: disks(300 << 20), ..changes() };
    assert_eq!(changes.seconds_left(), None);
    let copying = CopyingStatus { recent_bytes: 10 << 20, ..CopyingStatus::default() };
    changes.copying.insert(NodeId(5), copying);
    // n4 gets 600 MiB at 2 MiB/s, and n5 gets 300 MiB at 1 MiB/s.
    assert_eq!(changes.json()["seconds_left_estimate"], 300);
    let text = changes.render();
    assert!(text.contains("n3 is removed; moves left: 3; time left: about 5m0s\n"), "{text}");
    changes.disks = disks(20 << 20);
    assert_eq!(changes.seconds_left(), None, "the moves take longer than the copies");
}

#[test]
fn many_sources_are_counted() {
    let from = |sources: u64| {
        let it = changes().moves[0];
        let moves =
            (1..=sources).map(|id| RunningMove { source: Some(NodeId(id)), ..it }).collect();
        Changes { moves, ..Changes::default() }.sources_text(it.learner)
    };
    assert_eq!([from(3), from(4)], ["n1, n2 and n3", "4 members"]);
}

#[test]
fn a_learner_that_does_not_answer_in_time_keeps_its_progress() {
    let earlier = changes();
    let silent = Changes { copying: BTreeMap::new(), ..changes() };
    assert_eq!(silent.learners()[0].copied_bytes, 0);
    assert_eq!(silent.silent_learners(), BTreeSet::from([NodeId(4), NodeId(5)]));
    assert_eq!(changes().silent_learners(), BTreeSet::from([NodeId(5)]));
    assert_eq!(silent.with_progress_of(&earlier).learners()[0].copied_bytes, 3 << 30);
}

#[test]
fn a_learner_that_did_not_report_its_status_is_not_waited_for_again() {
    let all = changes().learners_except(|_| false);
    assert_eq!(all, BTreeSet::from([NodeId(4), NodeId(5)]));
    let some = changes().learners_except(|node| node == NodeId(5));
    assert_eq!(some, BTreeSet::from([NodeId(4)]));
}

#[test]
fn the_record_is_fetched_only_if_its_epoch_has_changed() {
    let (mut known, fetched) = (KnownChanges::default(), Cell::new(0));
    let mut refresh = |newest: u64| {
        let fetch = || {
            fetched.set(fetched.get() + 1);
            ready(Some(Changes { epoch: Epoch(newest), ..Changes::default() }))
        };
        known.update(Epoch(newest), fetch).now_or_never().expect("nothing waits");
        fetched.get()
    };
    assert_eq!([7, 7, 7, 8, 8].map(&mut refresh), [1, 1, 1, 2, 2]);
}

#[test]
fn moves_are_counted_for_each_part_of_the_ring() {
    let parts = |vnodes| changes().moves_by_part(VnodeCount::new(vnodes).unwrap());
    assert_eq!(parts(1_024)[..2], [3, 0]);
    assert_eq!(parts(64)[..4], [1, 1, 1, 0]);
    // Each of 4 virtual nodes covers 16 parts, and counts in the first of them.
    assert_eq!((parts(4)[0], parts(4)[16], parts(4)[32]), (1, 1, 1));
    assert!(changes().is_known() && !Changes::default().is_known());
}

#[test]
fn a_member_that_moves_wait_for_is_named_unless_it_was_declared_dead() {
    let problem = changes().problem(|node| node == NodeId(5)).unwrap();
    assert_eq!(problem.what, "n5 is down, and 1 move waits for it");
    let remedy = problem.remedy.as_deref();
    assert_eq!(remedy, Some("start n5. If it never comes back, run `quoit remove n5`"));
    let problem = changes().problem(|node| node != NodeId(4)).unwrap();
    assert_eq!(problem.what, "n2 and n5 are down, and 2 moves wait for them");
    assert_eq!(changes().problem(|node| node == NodeId(3)), None);
}
