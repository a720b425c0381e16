use super::*;
use crate::assignment::initial_record;
use crate::layout::{Change, MOVES_PER_CHANGE_MAX, RunningMove, apply};
use crate::{ClusterId, Member, NodeId, RingKey, Table, TableOptions, VnodeCount, Zone};

fn member(id: u64, racks: u64, capacity: u32) -> Member {
    Member {
        id: NodeId(id),
        address: "127.0.0.1:7000".parse().expect("an address"),
        zone: Zone { datacenter: "d1".into(), rack: format!("r{}", id % racks) },
        capacity,
    }
}

/// Members n1, n2, ... with capacity 1, and three owners a virtual node.
fn cluster_without_tables(members: u64, racks: u64, vnodes: u32) -> ClusterRecord {
    let members = (1..=members).map(|id| member(id, racks, 1)).collect();
    let vnodes = VnodeCount::new(vnodes).expect("a power of two");
    initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members).expect("good arguments")
}

/// The same with a table that uses all owners.
fn cluster(members: u64, racks: u64, vnodes: u32) -> ClusterRecord {
    let mut record = cluster_without_tables(members, racks, vnodes);
    record.tables.push(Table::new(record.table_id_next, "t", TableOptions::default()));
    record.table_id_next.0 += 1;
    record
}

/// The record after the plan for these changes, with all moves finished, and the number of moves.
#[track_caller]
fn change(record: &ClusterRecord, staged: Vec<Staged>) -> (ClusterRecord, usize) {
    let plan = plan(record, &staged).expect("possible changes");
    let move_count = plan.moves.len();
    let record = apply(record, &Change::Stage(staged)).expect("possible changes");
    let mut next = apply(&record, &Change::Apply(plan)).expect("a plan for this record");
    loop {
        let moves: Vec<RunningMove> = next.running_moves().collect();
        // In each virtual node, one seat moves at a time.
        let by_vnode = moves.chunk_by(|a, b| a.vnode == b.vnode);
        let firsts: Vec<RunningMove> = by_vnode
            .take(MOVES_PER_CHANGE_MAX)
            .filter_map(|moves| moves.iter().copied().find(|it| next.is_next(it.vnode, it.seat)))
            .collect();
        if firsts.is_empty() {
            break;
        }
        let enter = firsts.iter().map(|it| (it.planned(), it.configuration));
        next = apply(&next, &Change::Enter(enter.collect())).expect("the learners may enter");
        let finish = firsts.iter().map(|it| (it.vnode, next.configuration(it.vnode)));
        next = apply(&next, &Change::Finish(finish.collect())).expect("the learners may finish");
    }
    (next, move_count)
}

/// For each member its id, the number of its seats, and of its first seats.
fn loads(record: &ClusterRecord) -> BTreeMap<u64, (usize, usize)> {
    let mut loads: BTreeMap<u64, (usize, usize)> =
        record.members.iter().map(|member| (member.id.0, (0, 0))).collect();
    for row in &record.owners {
        for (at, &owner) in row.iter().enumerate() {
            let id = record.members[usize::from(owner)].id.0;
            let load = loads.get_mut(&id).expect("a member");
            load.0 += 1;
            load.1 += usize::from(at == 0);
        }
    }
    loads
}

/// Checks that each member has the fair number of seats, and a third of them are first ones, up to `firsts_off`.
#[track_caller]
fn assert_balanced(record: &ClusterRecord, members: usize, firsts_off: usize) {
    let seats = record.owners.len() * 3;
    for (id, (load, firsts)) in loads(record) {
        if load == 0 {
            continue;
        }
        let fair = seats / members..=seats.div_ceil(members);
        assert!(fair.contains(&load), "n{id} has {load} seats, not {fair:?}");
        let (least, most) = ((load / 3).saturating_sub(firsts_off), load.div_ceil(3) + firsts_off);
        assert!((least..=most).contains(&firsts), "n{id} has {firsts} first seats of {load}");
    }
}

#[test]
fn without_staged_changes_a_balanced_ring_needs_no_moves() {
    for (members, racks) in [(1, 1), (3, 3), (7, 7), (30, 5)] {
        let record = cluster_without_tables(members, racks, 256);
        assert_eq!(plan(&record, &[]), Ok(Plan::default()));
    }
}

#[test]
fn a_new_member_gets_its_share_of_all_seats_and_of_first_seats() {
    // All racks have one member each, so racks do not force further moves.
    for (members, vnodes) in [(4, 256), (9, 1_024), (60, 2_048)] {
        let record = cluster(members, 1_000, vnodes);
        let new = member(members + 1, 1_000, 1);
        let (after, moves) = change(&record, vec![Staged::Join(new)]);
        assert_balanced(&after, members as usize + 1, 1);
        let fair = f64::from(vnodes) * 3.0 / (members + 1) as f64;
        assert!(moves as f64 <= 1.05 * fair + 1.0, "{moves} moves, {fair} are fair");
    }
}

#[test]
fn a_cluster_doubles_with_few_moves_and_halves_again() {
    let record = cluster(20, 5, 1_024);
    let joining = (21..=40).map(|id| Staged::Join(member(id, 5, 1))).collect();
    let (large, moves) = change(&record, joining);
    assert_balanced(&large, 40, 1);
    assert!(moves as f64 <= 1.05 * 1_536.0, "{moves} moves, 1536 are fair");

    let leaving = (1..=20).map(|id| Staged::Leave(NodeId(id))).collect();
    let (small, moves) = change(&large, leaving);
    assert_balanced(&small, 20, 3);
    assert!(moves as f64 <= 1.05 * 1_536.0, "{moves} moves, 1536 are fair");
    assert!((1..=20).all(|id| loads(&small)[&id] == (0, 0)));
}

#[test]
fn shares_follow_capacities() {
    let record = cluster(6, 1_000, 512);
    let zone = member(1, 1_000, 1).zone;
    let (after, _) = change(&record, vec![Staged::Set { node: NodeId(1), capacity: 2, zone }]);
    let loads = loads(&after);
    // 1,536 seats for a capacity of 7.
    assert!((438..=439).contains(&loads[&1].0), "{loads:?}");
    assert!((2..=6).all(|id| (219..=220).contains(&loads[&id].0)), "{loads:?}");
}

#[test]
fn a_replacement_takes_exactly_the_seats_of_the_old_member() {
    let record = cluster(6, 3, 256);
    // n9 is in the rack of n3.
    let staged = vec![Staged::Leave(NodeId(3)), Staged::Join(member(9, 3, 1))];
    let (after, _) = change(&record, staged);
    let rows = |record: &ClusterRecord| -> Vec<Vec<u64>> {
        let id = |owner: &u16| record.members[usize::from(*owner)].id.0;
        record.owners.iter().map(|row| row.iter().map(id).collect()).collect()
    };
    let replace = |id: u64| if id == 3 { 9 } else { id };
    let expected: Vec<Vec<u64>> =
        rows(&record).into_iter().map(|row| row.into_iter().map(replace).collect()).collect();
    assert_eq!(rows(&after), expected);
}

#[test]
fn a_plan_continues_joint_configurations() {
    let record = cluster(4, 1_000, 64);
    let staged = vec![Staged::Join(member(5, 1_000, 1))];
    let first = plan(&record, &staged).expect("possible changes");
    let record = apply(&record, &Change::Stage(staged)).expect("possible changes");
    let record = apply(&record, &Change::Apply(first.clone())).expect("a plan for this record");
    let vnode = first.moves[0].vnode;
    let enter = Change::Enter(vec![(first.moves[0], record.configuration(vnode))]);
    let joint = apply(&record, &enter).expect("the learner may enter");

    let staged = vec![Staged::Join(member(6, 1_000, 1))];
    let second = plan(&joint, &staged).expect("possible changes");
    assert!(second.moves.contains(&first.moves[0]));
    let joint = apply(&joint, &Change::Stage(staged)).expect("possible changes");
    let next = apply(&joint, &Change::Apply(second)).expect("a plan for this record");
    assert_eq!(next.joint_lists(vnode, 3), joint.joint_lists(vnode, 3));
}

#[test]
fn a_plan_that_is_computed_again_while_it_runs_has_the_remaining_moves() {
    let record = cluster(6, 1_000, 256);
    let staged = vec![Staged::Join(member(7, 1_000, 1)), Staged::Join(member(8, 1_000, 1))];
    let first = plan(&record, &staged).expect("possible changes");
    let record = apply(&record, &Change::Stage(staged)).expect("possible changes");
    let record = apply(&record, &Change::Apply(first.clone())).expect("a plan for this record");
    let again = plan(&record, &[]).expect("possible changes");
    assert_eq!(again.moves, first.moves);
}

#[test]
fn impossible_changes_have_no_plan() {
    let record = cluster(3, 3, 8);
    let error = plan(&record, &[Staged::Leave(NodeId(1))]).expect_err("too few members");
    assert_eq!(error, Rejected::TooFewMembers { staying: 2, needed: 3 });
}
