//! Datacenters that are added to a cluster, or removed from it.

use std::collections::BTreeMap;

use crate::Placement;

use super::properties::rows;
use super::separate::{member_in, two_datacenters};
use super::*;

/// The record after these changes were staged, and their plan was started.
#[track_caller]
pub(super) fn planned(record: &ClusterRecord, staged: Vec<Staged>) -> ClusterRecord {
    let staged = after(record, &Change::Stage(staged));
    let plan = plan(&staged, &layout(&staged).staged).expect("possible changes");
    after(&staged, &Change::Apply(plan))
}

/// The unfinished moves of a virtual node, as a plan names them: those with a learner, and then the others.
fn moves_of(record: &ClusterRecord, vnode: u32) -> Vec<PlannedMove> {
    let moves = record.running_moves().map(|it| it.planned());
    let closings = record.closings().map(|it| it.planned());
    moves.chain(closings).filter(|it| it.vnode.0 == vnode).collect()
}

fn entered(record: &ClusterRecord, it: PlannedMove) -> Result<ClusterRecord, Rejected> {
    apply(record, &Change::Enter(vec![(it, record.configuration(it.vnode))]))
}

/// Finishes the next move of a virtual node. `None` if there is none.
pub(super) fn step(record: &ClusterRecord, vnode: u32) -> Option<ClusterRecord> {
    let moves = moves_of(record, vnode);
    let next = moves.iter().find(|it| record.is_next(it.vnode, it.seat));
    let Some(next) = next else {
        assert_eq!(moves, [], "one of them is next");
        return None;
    };
    let joint = entered(record, *next).expect("it is next");
    Some(after(&joint, &Change::Finish(vec![number(&joint, vnode)])))
}

/// The record once all moves have finished.
pub(super) fn finished(mut record: ClusterRecord) -> ClusterRecord {
    for vnode in 0..record.vnodes.get() {
        while let Some(next) = step(&record, vnode) {
            record = next;
        }
    }
    record
}

pub(super) fn join_in(id: u64, datacenter: &str) -> Staged {
    Staged::Join(member_in(id, datacenter, id))
}

/// The datacenters of a virtual node's owners.
fn places(record: &ClusterRecord, vnode: u32) -> Vec<&str> {
    let owners = owners(record, vnode).into_iter();
    owners.map(|owner| record.datacenter(NodeId(owner)).expect("a member")).collect()
}

#[test]
fn a_second_datacenter_gets_seats_of_its_own_one_after_the_other() {
    let staged = ["b", "c", "b", "b", "c"].into_iter().zip(4..);
    let staged: Vec<Staged> = staged.map(|(datacenter, id)| join_in(id, datacenter)).collect();
    let before = cluster();
    let started = planned(&before, staged);
    assert!(!before.is_separate() && started.is_separate());
    assert_eq!(rows(&started), rows(&before), "nothing has moved yet");
    // Three seats in b and two in c.
    assert_eq!((started.running_moves().count(), started.closings().count()), (4 * 5, 0));
    assert!(started.running_moves().all(|it| it.source.is_none()));
    let next: Vec<bool> =
        moves_of(&started, 0).iter().map(|it| started.is_next(it.vnode, it.seat)).collect();
    assert_eq!(next, [true, false, false, false, false]);
    let last = moves_of(&started, 0)[4];
    assert_eq!(entered(&started, last), Err(Rejected::OutOfOrder(VnodeIndex(0))));

    let first = step(&started, 0).expect("five seats open");
    assert_eq!(places(&first, 0), ["d1", "d1", "d1", "b"]);
    assert_eq!(first.replica_count(VnodeIndex(0), 3), 4);
    let finished = finished(first);
    for vnode in 0..4 {
        assert_eq!(places(&finished, vnode), ["d1", "d1", "d1", "b", "b", "b", "c", "c"]);
        assert_eq!(owners(&finished, vnode)[..3], owners(&before, vnode)[..3]);
        assert_eq!(finished.replica_count(VnodeIndex(vnode), 1), 3);
    }
    assert_eq!(plan(&finished, &[]), Ok(Plan::default()), "nothing is left to do");
}

#[test]
fn datacenters_that_were_one_unit_before_stay_one() {
    let mut record = cluster();
    record.members[2].zone.datacenter = "d2".to_owned();
    assert!(!planned(&record, vec![join_in(4, "d3")]).is_separate());
    assert!(!planned(&cluster(), vec![join(4, 4)]).is_separate());
}

#[test]
fn a_member_that_joins_a_small_datacenter_gets_new_seats() {
    let first = finished(planned(&cluster(), vec![join_in(4, "b"), join_in(5, "b")]));
    assert_eq!(first.replica_count(VnodeIndex(0), 3), 5);
    let second = planned(&first, vec![join_in(6, "b")]);
    assert!(second.running_moves().all(|it| (it.source, it.rank) == (None, 2)));
    let third = finished(second);
    assert!((0..4).all(|vnode| places(&third, vnode) == ["d1", "d1", "d1", "b", "b", "b"]));
}

#[test]
fn a_datacenter_is_removed_from_each_virtual_node_as_a_whole() {
    let record = two_datacenters(64, 3);
    let leaving = planned(&record, vec![leave(4), leave(5), leave(6)]);
    assert_eq!((leaving.running_moves().count(), leaving.closings().count()), (0, 64));
    let mut drivers: BTreeMap<NodeId, usize> = BTreeMap::new();
    for it in leaving.closings() {
        assert_eq!(leaving.primaries(it.vnode, 1).next(), Some(it.driver), "all tables use it");
        let mut closed = leaving.closed_owners(&it);
        closed.sort_unstable();
        assert_eq!(closed, [4, 5, 6].map(NodeId));
        *drivers.entry(it.driver).or_default() += 1;
    }
    assert!(drivers.len() == 3 && drivers.values().all(|count| (21..=22).contains(count)));
    refused(&leaving, &Change::Depart(NodeId(4)), &Rejected::StillOwner(NodeId(4)));

    let half = step(&leaving, 0).expect("it is to be removed");
    assert_eq!((places(&half, 0), places(&half, 1).len()), (vec!["a", "a", "a"], 6));
    let left = finished(half.clone());
    assert!((0..64).all(|vnode| places(&left, vnode) == ["a", "a", "a"]));
    let staying = after(&left, &Change::Voters([1, 2, 3].map(NodeId).to_vec()));
    after(&staying, &Change::Depart(NodeId(4)));

    // A cancelled plan leaves whole datacenters, and the next one completes them.
    let joint = entered(&half, moves_of(&half, 1)[0]).expect("it is next");
    let cancelled = after(&joint, &Change::Cancel);
    assert_eq!((rows(&cancelled), layout(&cancelled).moves.len()), (rows(&half), 0));
    assert_eq!(cancelled.configuration(VnodeIndex(1)).0, 3, "the joint configuration has ended");
    assert!(layout(&cancelled).leaving.is_empty());
    let completed = finished(planned_again(&cancelled));
    assert!((0..64).all(|vnode| places(&completed, vnode).len() == 6));
}

/// The record after the start of a plan without staged changes.
fn planned_again(record: &ClusterRecord) -> ClusterRecord {
    after(record, &Change::Apply(plan(record, &[]).expect("possible")))
}

#[test]
fn a_dead_datacenter_goes_first_and_a_living_one_last() {
    let record = two_datacenters(4, 3);
    let joining = [7, 8, 9].map(|id| join_in(id, "c"));
    for is_dead in [true, false] {
        let going = [4, 5, 6].map(NodeId).map(if is_dead { Staged::Remove } else { Staged::Leave });
        let mut record = planned(&record, joining.iter().cloned().chain(going).collect());
        let mut seen = Vec::new();
        while let Some(next) = step(&record, 0) {
            seen.push(places(&next, 0).concat());
            record = next;
        }
        let expected = match is_dead {
            true => ["aaa", "aaac", "aaacc", "aaaccc"],
            false => ["aaabbbc", "aaabbbcc", "aaabbbccc", "aaaccc"],
        };
        assert_eq!(seen, expected);
    }
}

#[test]
fn a_whole_cluster_moves_to_another_datacenter() {
    let staged = [4, 5, 6].map(|id| join_in(id, "b")).into_iter().chain([1, 2, 3].map(leave));
    let started = planned(&cluster(), staged.collect());
    let driver = started.closings().next().expect("d1 is removed").driver;
    assert!(!started.has_seat(driver, VnodeIndex(0)), "it learns its seat first");
    let finished = finished(started);
    assert!((0..4).all(|vnode| places(&finished, vnode) == ["b", "b", "b"]));
}

#[test]
fn a_joint_configuration_continues_with_a_later_plan() {
    let started = planned(&cluster(), [5, 6, 7].map(|id| join_in(id, "c")).to_vec());
    let joint = entered(&started, moves_of(&started, 0)[0]).expect("it is next");
    let configuration = joint.configuration(VnodeIndex(0));
    // Datacenter b comes before c in the new plan, so the seats of c get other numbers.
    let later = planned(&joint, [8, 9].map(|id| join_in(id, "b")).to_vec());
    let it = later.joint_move(VnodeIndex(0)).expect("it continues");
    assert_eq!((it.rank, it.configuration), (0, configuration));
    assert_eq!(later.joint_lists(VnodeIndex(0), 3), joint.joint_lists(VnodeIndex(0), 3));
    let next = after(&later, &Change::Finish(vec![number(&later, 0)]));
    assert_eq!(places(&next, 0), ["d1", "d1", "d1", "c"]);
    assert!((0..4).all(|vnode| places(&finished(next.clone()), vnode).len() == 8));
}

#[test]
fn a_new_table_opens_no_seats_that_other_tables_use() {
    let mut record = planned(&cluster(), [4, 5, 6].map(|id| join_in(id, "b")).to_vec());
    for vnode in 0..4 {
        record = step(&record, vnode).expect("seats open");
    }
    let mut cancelled = after(&record, &Change::Cancel);
    assert!(layout(&cancelled).leaving.is_empty(), "each new member has a seat");
    assert!((0..4).all(|vnode| places(&cancelled, vnode) == ["d1", "d1", "d1", "b"]));
    add_table(&mut cancelled, 3);
    assert_eq!(widen(&cancelled, Placement::new(3)).as_ref(), Ok(&cancelled));
}

#[test]
fn plans_with_too_many_replicas_or_without_the_seats_of_a_datacenter_are_refused() {
    let many = (4..=128).map(|id| join_in(id, &format!("dc{id}"))).collect();
    let staged = after(&cluster(), &Change::Stage(many));
    assert_eq!(plan(&staged, &layout(&staged).staged), Err(Rejected::TooManyReplicas(128)));
    let staged = after(&cluster(), &Change::Stage(vec![join_in(4, "b")]));
    let empty = Plan { staged: layout(&staged).staged.clone(), moves: Vec::new() };
    let reason = Rejected::OutdatedPlan("a datacenter would have too few seats");
    refused(&staged, &Change::Apply(empty), &reason);
}
