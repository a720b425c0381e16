//! The rack rule for each N in use, at the end of a plan and at each of its steps.

use std::collections::BTreeMap;

use crate::Placement;

use super::datacenters::planned;
use super::*;

/// Members n1, n2, ... in these racks, three owners in each virtual node, and a table with each N.
pub(super) fn in_racks(racks: &[u64], vnodes: u32, tables: &[u8]) -> ClusterRecord {
    let members = racks.iter().zip(1..).map(|(rack, id)| member(id, *rack)).collect();
    let vnodes = VnodeCount::new(vnodes).expect("a power of two");
    let record = initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
    let mut record = record.expect("good arguments");
    tables.iter().for_each(|replication| add_table(&mut record, *replication));
    record
}

/// The same with a layout, in which each of four virtual nodes has these owners.
pub(super) fn seated(racks: &[u64], row: &[u16], tables: &[u8]) -> ClusterRecord {
    let owners = vec![row.iter().map(|id| id - 1).collect(); 4];
    ClusterRecord { owners, layout: Some(Layout::default()), ..in_racks(racks, 4, tables) }
}

/// For each N the number of virtual nodes that are not even over the racks.
pub(super) fn uneven(record: &ClusterRecord) -> Vec<usize> {
    after_moves(record).rack_counts().into_iter().map(|count| count.uneven).collect()
}

/// The record once all moves of a plan without staged changes have finished.
pub(super) fn balanced(record: &ClusterRecord) -> ClusterRecord {
    let started = after(record, &Change::Apply(plan(record, &[]).expect("nothing is staged")));
    assert_eq!(started.rack_cycles(), []);
    after_moves(&started)
}

/// Number of a table's replicas in each rack.
pub(super) fn per_rack(
    record: &ClusterRecord,
    vnode: VnodeIndex,
    table: &Table,
) -> BTreeMap<Zone, usize> {
    let mut counts = BTreeMap::new();
    for node in record.primaries(vnode, table.options.replication) {
        *counts.entry(record.member(node).expect("a member").zone.clone()).or_default() += 1;
    }
    counts
}

/// Checks that the members' numbers of the first `width` seats differ from their mean by at most this many percent.
#[track_caller]
fn assert_shares(record: &ClusterRecord, width: usize, percent: usize) {
    let mut counts: BTreeMap<u16, usize> = BTreeMap::new();
    for owner in record.owners.iter().flat_map(|row| &row[..width]) {
        *counts.entry(*owner).or_default() += 1;
    }
    let mean = record.owners.len() * width / counts.len();
    let is_fair = |count: &usize| 100 * count.abs_diff(mean) <= 100 + percent * mean;
    assert!(counts.values().all(is_fair), "{width} seats: {counts:?}");
}

#[test]
fn a_plan_keeps_the_replicas_of_a_narrower_table_in_different_racks() {
    let before = in_racks(&[1, 2, 3, 1, 2, 3], 1_024, &[3, 5]);
    let started = planned(&before, vec![join(7, 1), join(8, 2), join(9, 3)]);
    assert_eq!((uneven(&started), started.rack_cycles()), (vec![0, 0], Vec::new()));
    let done = after_moves(&started);
    assert_shares(&done, 5, 0);
    assert_shares(&done, 3, 5);
    assert_shares(&done, 1, 2);
    assert_eq!(plan(&done, &[]), Ok(Plan::default()));

    let started = planned(&done, vec![leave(1), leave(2), leave(3)]);
    assert_eq!((uneven(&started), started.rack_cycles()), (vec![0, 0], Vec::new()));
    assert_shares(&after_moves(&started), 5, 0);
}

#[test]
fn two_racks_stay_even_for_tables_that_come_later_without_further_moves() {
    for tables in [&[2][..], &[3], &[2, 3]] {
        let before = in_racks(&[1, 2, 1, 2], 1_024, tables);
        let staged = [join(5, 1), join(6, 2)];
        let moves = plan(&before, &staged).expect("possible changes").moves.len();
        assert_eq!(moves, 1_024, "the shares of the new members");
        let started = planned(&before, staged.to_vec());
        assert_eq!(plan(&started, &[]).expect("it runs").moves.len(), layout(&started).moves.len());
        let mut done = after_moves(&started);
        assert_shares(&done, 3, 0);
        assert_shares(&done, 1, 1);
        add_table(&mut done, 2);
        assert!(uneven(&done).iter().all(|count| *count == 0));
    }
}

#[test]
fn a_second_rack_takes_equally_from_all_members_of_the_first() {
    let started = planned(&in_racks(&[1, 1, 1], 256, &[2, 3]), vec![join(4, 2)]);
    assert_eq!((uneven(&started), layout(&started).moves.len()), (vec![0, 0], 256));
    let done = after_moves(&started);
    assert!((1..=3).all(|id| (170..=171).contains(&done.owned_vnodes(NodeId(id)))));
}

#[test]
fn a_learner_takes_a_seat_from_its_own_rack() {
    let staged = vec![leave(1), leave(2), leave(3), join(4, 3), join(5, 1), join(6, 2)];
    let started = planned(&in_racks(&[1, 2, 3], 64, &[3]), staged);
    let zone = |node: NodeId| &started.member(node).expect("a member").zone;
    assert!(started.running_moves().all(|it| it.source.map(zone) == Some(zone(it.learner))));
}

#[test]
fn moves_out_of_a_rack_go_before_moves_into_it_and_a_cycle_is_named() {
    let staged = vec![join(4, 2), join(5, 4), join(6, 1)];
    let staged = after(&cluster(), &Change::Stage(staged));
    let with_moves = |moves: [(u32, u64, u64); 2]| {
        let mut moves = moves.to_vec();
        moves.sort_by_key(|(_, source, _)| seat_of(&staged, 0, *source));
        after(&staged, &plan_of(&staged, &moves))
    };
    let chain = with_moves([(0, 1, 4), (0, 2, 5)]);
    assert_eq!(chain.rack_cycles(), []);
    refused(&chain, &enter(&chain, 0, 1), &Rejected::OutOfOrder(VnodeIndex(0)));
    let joint = after(&chain, &enter(&chain, 0, 2));
    let half = after(&joint, &Change::Finish(vec![number(&joint, 0)]));
    after(&half, &enter(&half, 0, 1));

    let cycle = with_moves([(0, 1, 4), (0, 2, 6)]);
    assert_eq!(cycle.rack_cycles(), [VnodeIndex(0)]);
    after(&cycle, &enter(&cycle, 0, 1));
}

#[test]
fn a_new_table_gets_seats_in_the_racks_that_have_the_fewest() {
    let before = in_racks(&[1, 2, 3, 1, 2, 3, 1, 2, 3], 64, &[3]);
    let mut record = after(&before, &Change::Stage(vec![leave(1)]));
    for replication in [5, 4, 6] {
        add_table(&mut record, replication);
        record = widen(&record, replication.into()).expect("enough members");
    }
    assert_eq!(uneven(&record), [0; 4]);

    // Seats that no table has used yet change their order.
    let mut record = seated(&[1, 1, 2], &[1, 2, 3], &[1]);
    add_table(&mut record, 2);
    assert_eq!(owners(&widen(&record, Placement::new(2)).expect("enough members"), 0), [1, 3, 2]);
}

#[test]
fn rows_become_shorter_when_the_widest_table_is_dropped() {
    let mut record = seated(&[1, 2, 3, 1, 2, 3], &[1, 2, 3, 4, 5, 6], &[2, 4, 6]);
    for width in [4, 3, 3] {
        let dropped = record.tables.pop().expect("three tables");
        let next = narrow(&record, &dropped);
        assert_eq!((next.check(), changed_without_number(&record, &next)), (Ok(()), None));
        assert_eq!(owners(&next, 0), [1, 2, 3, 4][..width]);
        record = next;
    }
}

#[test]
fn a_majority_in_one_rack_is_counted_also_if_it_cannot_be_avoided() {
    let count = |replication, uneven, majority| RackCount {
        datacenter: None,
        replication,
        racks: 2,
        uneven,
        majority,
    };
    let record = seated(&[1, 1, 2], &[1, 2, 3], &[1, 2, 3]);
    assert_eq!(record.rack_counts(), [count(2, 4, 4), count(3, 0, 4)]);
}

#[test]
fn a_rack_that_a_plan_has_left_without_seats_still_counts_as_missing() {
    let between = balanced(&seated(&[1, 1, 1, 2], &[1, 2, 4], &[2, 3]));
    assert!(between.owners.iter().flatten().all(|owner| *owner != 3));
    assert_eq!(uneven(&between), [4, 4]);
    assert_eq!(uneven(&balanced(&between)), [0, 0]);
}
