use quoit_ring::layout::{RunningMove, Staged, apply, plan, separated};
use quoit_ring::{
    ClusterId, Member, RingKey, Table, TableId, TableOptions, VnodeCount, Zone, assignment,
};

use super::*;
use crate::turn::bench::member;

fn join(id: u64) -> Staged {
    Staged::Join(member(id))
}

/// n1, n2 and n3 own all virtual nodes, and a table uses all seats.
fn cluster() -> ClusterRecord {
    let vnodes = VnodeCount::new(8).expect("a power of two");
    let members = (1..=3).map(member).collect();
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
    let mut record = record.expect("three members");
    record.tables.push(Table::new(TableId(1), "t", TableOptions::default()));
    record.table_id_next = TableId(2);
    record
}

fn after(record: &ClusterRecord, change: &Change) -> ClusterRecord {
    apply(record, change).expect("a valid change")
}

/// The record after these changes were staged, and their plan was started.
fn planned(record: &ClusterRecord, staged: &[Staged]) -> ClusterRecord {
    let record = after(record, &Change::Stage(staged.to_vec()));
    let layout = record.layout.as_ref().expect("something is staged");
    let plan = plan(&record, &layout.staged).expect("possible changes");
    after(&record, &Change::Apply(plan))
}

fn entered(record: &ClusterRecord, it: RunningMove) -> ClusterRecord {
    after(record, &Change::Enter(vec![(it.planned(), it.configuration)]))
}

fn first_move(record: &ClusterRecord) -> Option<RunningMove> {
    record.running_moves().next()
}

/// The record once all moves have finished.
fn finished(mut record: ClusterRecord) -> ClusterRecord {
    while let Some(it) = first_move(&record) {
        record = entered(&record, it);
        let number = (it.vnode, record.configuration(it.vnode));
        record = after(&record, &Change::Finish(vec![number]));
    }
    record
}

/// What a node wants at a time while the members `up` are up, itself included.
fn wanted(
    upkeep: &mut Upkeep,
    record: &ClusterRecord,
    own: u64,
    up: &[u64],
    at_ms: u64,
) -> Vec<Change> {
    let layout = record.layout.as_ref().expect("members have changed");
    let is_up = |node: NodeId| up.contains(&node.0);
    let view = View { record, layout, own: NodeId(own), is_up };
    upkeep.changes(&view, true, Instant(0).plus_ms(at_ms))
}

fn wanted_now(record: &ClusterRecord, own: u64, up: &[u64]) -> Vec<Change> {
    wanted(&mut Upkeep::default(), record, own, up, 0)
}

fn voters(ids: &[u64]) -> Vec<Change> {
    vec![Change::Voters(ids.iter().copied().map(NodeId).collect())]
}

#[test]
fn the_owners_abandon_the_move_of_a_lost_learner_one_after_the_other() {
    let planned = planned(&cluster(), &[join(4)]);
    let it = planned.running_moves().next().expect("n4 gets seats");
    let joint = entered(&planned, it);
    let owners: Vec<u64> = joint.primaries(it.vnode, 3).map(|node| node.0).collect();
    let abandon = vec![Change::Abandon(vec![(it.vnode, joint.configuration(it.vnode))])];
    for (own, up, lost_ms) in [
        (owners[0], vec![1, 2, 3], 2_000),
        (owners[1], vec![1, 2, 3], 2_300),
        (owners[2], vec![1, 2, 3], 2_600),
        (owners[2], vec![owners[1], owners[2]], 2_300),
    ] {
        let mut upkeep = Upkeep::default();
        assert_eq!(wanted(&mut upkeep, &joint, own, &[1, 2, 3, 4], 0), []);
        assert_eq!(upkeep.next_due(), None);
        assert_eq!(wanted(&mut upkeep, &joint, own, &up, 1_000), []);
        assert_eq!(upkeep.next_due(), Some(Instant(0).plus_ms(1_000 + lost_ms)));
        assert_eq!(wanted(&mut upkeep, &joint, own, &up, 999 + lost_ms), []);
        assert_eq!(wanted(&mut upkeep, &joint, own, &up, 1_000 + lost_ms), abandon);
        // Each look returns the whole list again, until the record has the change.
        assert_eq!(wanted(&mut upkeep, &joint, own, &up, 2_000 + lost_ms), abandon);
        assert_eq!(wanted(&mut upkeep, &joint, own, &[1, 2, 3, 4], 5_000), []);
        assert_eq!(wanted(&mut upkeep, &joint, own, &up, 6_000), [], "the learner was back");
    }
}

#[test]
fn a_move_that_has_not_begun_waits_for_its_learner() {
    let planned = planned(&cluster(), &[join(4)]);
    let mut upkeep = Upkeep::default();
    for at_ms in [0, 60_000] {
        assert_eq!(wanted(&mut upkeep, &planned, 1, &[1, 2, 3], at_ms), []);
        assert_eq!(upkeep.next_due(), None);
    }
}

#[test]
fn voters_that_leave_are_replaced_after_the_plan_and_dead_ones_at_once() {
    let leaving = planned(&cluster(), &[join(4), Staged::Leave(NodeId(1))]);
    let all = [1, 2, 3, 4];
    assert_eq!(wanted_now(&leaving, 2, &all), [], "n4 owns nothing yet");
    let left = finished(leaving);
    assert_eq!(wanted_now(&left, 2, &all), voters(&[2, 3, 4]));
    assert_eq!(wanted_now(&left, 3, &all), [], "the first voter that stays proposes");
    assert_eq!(wanted_now(&left, 3, &[3, 4, 1]), voters(&[2, 3, 4]), "n2 may come back");

    let dead = planned(&cluster(), &[join(4), Staged::Remove(NodeId(1))]);
    assert_eq!(wanted_now(&dead, 2, &[2, 3, 4]), voters(&[2]));
}

#[test]
fn a_larger_cluster_gets_more_voters_and_a_short_outage_changes_none() {
    let grown = finished(planned(&cluster(), &[join(4), join(5)]));
    assert_eq!(wanted_now(&grown, 1, &[1, 2, 3, 4, 5]), voters(&[1, 2, 3, 4, 5]));
    assert_eq!(wanted_now(&grown, 1, &[1, 2, 4, 5]), voters(&[1, 2, 3, 4, 5]));
    assert_eq!(wanted_now(&grown, 1, &[1, 2, 3]), []);
    let chosen = after(&grown, &voters(&[1, 2, 3, 4, 5])[0]);
    assert_eq!(wanted_now(&chosen, 1, &[1, 2, 3, 4, 5]), []);
    assert_eq!(wanted_now(&chosen, 1, &[1, 2, 3]), []);
}

#[test]
fn voters_leave_only_if_the_others_can_lose_as_many() {
    let staged = |joining: &[u64], leaving: &[u64]| -> Vec<Staged> {
        let joining = joining.iter().copied().map(join);
        joining.chain(leaving.iter().map(|id| Staged::Leave(NodeId(*id)))).collect()
    };
    let left = finished(planned(&cluster(), &staged(&[4, 5], &[1, 2])));
    assert_eq!(wanted_now(&left, 3, &[1, 2, 3, 5]), [], "n3 and n5 could lose none");
    assert_eq!(wanted_now(&left, 3, &[1, 2, 3]), []);
    assert_eq!(wanted_now(&left, 3, &[1, 2, 3, 4, 5]), voters(&[3, 4, 5]));

    let five = finished(planned(&cluster(), &staged(&[4, 5], &[])));
    let five = after(&five, &voters(&[1, 2, 3, 4, 5])[0]);
    let left = finished(planned(&five, &staged(&[6], &[1])));
    assert_eq!(wanted_now(&left, 2, &[1, 2, 3, 6]), voters(&[2, 3, 6]), "n4 and n5 are down");
    assert_eq!(wanted_now(&left, 2, &[1, 2, 3, 4, 5, 6]), voters(&[2, 3, 4, 5, 6]));
}

#[test]
fn a_plan_that_takes_many_voters_away_does_not_leave_a_single_one() {
    let five = finished(planned(&cluster(), &[join(4), join(5)]));
    let five = after(&five, &voters(&[1, 2, 3, 4, 5])[0]);
    let mut staged = vec![Staged::Remove(NodeId(1))];
    staged.extend([2, 3].map(|id| Staged::Leave(NodeId(id))));
    staged.extend([6, 7, 8].map(join));
    let planned = planned(&five, &staged);
    assert_eq!(wanted_now(&planned, 4, &[2, 3, 4, 5, 6, 7, 8]), [], "4 of 5 still vote");
    let finished = finished(planned);
    let own = finished.voters.iter().map(|voter| voter.0).find(|id| *id > 3).expect("n4 votes");
    let wanted = wanted_now(&finished, own, &[2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(wanted[..1], voters(&[4, 5, 6, 7, 8]));
}

#[test]
fn a_single_voter_gets_company_while_the_plan_still_runs() {
    let mut record = planned(&cluster(), &[join(4), Staged::Remove(NodeId(1))]);
    record = after(&record, &voters(&[2])[0]);
    assert_eq!(wanted_now(&record, 2, &[2, 3, 4]), [], "n4 owns nothing yet");
    let it = first_move(&record).expect("n4 gets seats");
    record = entered(&record, it);
    let number = (it.vnode, record.configuration(it.vnode));
    record = after(&record, &Change::Finish(vec![number]));
    assert!(first_move(&record).is_some());
    assert_eq!(wanted_now(&record, 2, &[2, 3, 4]), voters(&[2, 3, 4]));
}

#[test]
fn voters_that_all_leave_choose_their_successors() {
    let leave = [1, 2, 3].map(|id| Staged::Leave(NodeId(id)));
    let joining = [4, 5, 6].map(join);
    let staged: Vec<Staged> = leave.into_iter().chain(joining).collect();
    let left = finished(planned(&cluster(), &staged));
    assert_eq!(wanted_now(&left, 1, &[1, 2, 3, 4, 5, 6]), voters(&[4, 5, 6]));
}

#[test]
fn a_member_departs_when_nothing_depends_on_it_any_more() {
    let n1 = NodeId(1);
    let left = finished(planned(&cluster(), &[join(4), Staged::Leave(n1)]));
    assert_eq!(wanted_now(&left, 1, &[1, 2, 3, 4]), [], "it votes");
    let left = after(&left, &voters(&[2, 3, 4])[0]);
    let depart = [Change::Depart(n1)];
    assert_eq!(wanted_now(&left, 1, &[1, 2, 3, 4]), depart);
    assert_eq!(wanted_now(&left, 2, &[1, 2, 3, 4]), [], "it departs by itself");
    let layout = left.layout.as_ref().expect("members have changed");
    let view = View { record: &left, layout, own: n1, is_up: |_: NodeId| true };
    assert_eq!(view.departures(false), [], "others may lack some of its data");

    let removed = finished(planned(&cluster(), &[join(4), Staged::Remove(n1)]));
    let removed = after(&removed, &voters(&[2, 3, 4])[0]);
    assert_eq!(wanted_now(&removed, 2, &[2, 3, 4]), depart);
    assert_eq!(wanted_now(&removed, 3, &[2, 3, 4]), []);
}

#[test]
fn a_node_without_a_seat_does_not_abandon_moves() {
    let planned = planned(&cluster(), &[join(4), join(5)]);
    let it = planned.running_moves().next().expect("both get seats");
    let joint = entered(&planned, it);
    let other = if it.learner == NodeId(4) { 5 } else { 4 };
    assert!(!joint.has_seat(NodeId(other), it.vnode));
    let mut upkeep = Upkeep::default();
    for at_ms in [0, 10_000] {
        assert_eq!(wanted(&mut upkeep, &joint, other, &[1, 2, 3, other], at_ms), []);
    }
}

#[test]
fn the_owners_abandon_the_removal_of_a_datacenter_whose_driver_is_lost() {
    let place = |id: u64| {
        let datacenter = if id <= 3 { "d" } else { "e" }.to_owned();
        Member { zone: Zone { datacenter, ..member(id).zone }, ..member(id) }
    };
    let (vnodes, members) = (VnodeCount::new(8), (1..=6).map(place).collect());
    let vnodes = vnodes.expect("a power of two");
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
    let record = separated(record.expect("six members"), 3).expect("few replicas");
    let planned = planned(&record, &[4, 5, 6].map(|id| Staged::Leave(NodeId(id))));
    let it = planned.closings().next().expect("e is removed");
    let joint = after(&planned, &Change::Enter(vec![(it.planned(), it.configuration)]));
    let owners: Vec<u64> = joint.primaries(it.vnode, 3).map(|node| node.0).collect();
    assert_eq!(owners[0], it.driver.0);
    let (mut upkeep, own, up) = (Upkeep::default(), owners[1], &owners[1..]);
    assert_eq!(wanted(&mut upkeep, &joint, own, &owners, 0), []);
    assert_eq!(wanted(&mut upkeep, &joint, own, up, 1_000), []);
    let abandon = vec![Change::Abandon(vec![(it.vnode, joint.configuration(it.vnode))])];
    assert_eq!(wanted(&mut upkeep, &joint, own, up, 1_000 + LEARNER_LOST_MS), abandon);
}

/// A cluster whose datacenters have these numbers of members, with a table. The ids ascend with the datacenters.
fn in_datacenters(sizes: &[usize]) -> ClusterRecord {
    let names = sizes.iter().enumerate().flat_map(|(at, size)| vec![format!("dc{at}"); *size]);
    let place =
        |(datacenter, id)| Member { zone: Zone { datacenter, ..member(id).zone }, ..member(id) };
    let members = names.zip(1..).map(place).collect();
    let vnodes = VnodeCount::new(16).expect("a power of two");
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
    let record = separated(record.expect("enough members"), 3).expect("few replicas");
    ClusterRecord { tables: cluster().tables, table_id_next: TableId(2), ..record }
}

#[test]
fn voters_are_exchanged_until_no_datacenter_of_three_has_a_majority() {
    let mut record = in_datacenters(&[5, 3, 3]);
    record.voters = (1..=7).map(NodeId).collect();
    let all: Vec<u64> = (1..=11).collect();
    assert_eq!(wanted_now(&record, 1, &all[..8]), [], "the new voters could lose fewer");
    let spread = voters(&[1, 2, 3, 6, 7, 9, 10]);
    assert_eq!(wanted_now(&record, 1, &all), spread);
    assert_eq!(wanted_now(&after(&record, &spread[0]), 1, &all), []);
}

#[test]
fn a_large_datacenter_does_not_get_the_majority_back_while_a_small_one_is_away() {
    let mut record = in_datacenters(&[5, 1, 1]);
    record.voters = (1..=7).map(NodeId).collect();
    let spread = voters(&[1, 6, 7]);
    assert_eq!(wanted_now(&record, 1, &[1, 2, 3, 4, 5, 6, 7]), spread);
    assert_eq!(wanted_now(&after(&record, &spread[0]), 1, &[1, 2, 3, 4, 5, 6]), []);
}

#[test]
fn a_dead_voter_that_runs_again_is_not_the_proposer() {
    let leaving = [Staged::Remove(NodeId(1)), Staged::Leave(NodeId(2)), Staged::Leave(NodeId(3))];
    let record = finished(planned(&cluster(), &[&leaving[..], &[4, 5, 6].map(join)].concat()));
    let changes = wanted(&mut Upkeep::default(), &record, 2, &[1, 2, 3, 4, 5, 6], 0);
    assert!(changes.iter().any(|change| matches!(change, Change::Voters(_))), "{changes:?}");
}
