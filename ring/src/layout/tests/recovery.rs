//! Examples of records of recovered clusters.

use crate::Placement;

use super::*;

#[test]
fn lost_members_keep_their_seats_until_a_plan_moves_them() {
    let record = recover(&cluster(), &[NodeId(2), NodeId(3)], &[]).expect("n1 is left");
    assert_eq!(record.owners, cluster().owners);
    assert_eq!(
        (layout(&record).dead.as_slice(), &record.voters),
        (&[2, 3].map(NodeId)[..], &vec![NodeId(1)])
    );

    let staged = after(&record, &Change::Stage(vec![join(4, 2), join(5, 3)]));
    let moves = plan(&staged, &layout(&staged).staged).expect("three members stay");
    let planned = after(&staged, &Change::Apply(moves));
    assert!(planned.running_moves().all(|it| it.source != Some(NodeId(1))));
    assert_eq!(planned.running_moves().count(), 8, "both other seats of four virtual nodes");
}

#[test]
fn new_hosts_join_a_recovered_cluster_one_after_the_other() {
    let record = recover(&cluster(), &[2, 3].map(NodeId), &[]).expect("n1 is left");
    let first = after(&record, &Change::Stage(vec![join(4, 2)]));
    let too_few = |staying| Rejected::TooFewMembers { staying, needed: 3 };
    assert_eq!(plan(&first, &layout(&first).staged), Err(too_few(2)));
    refused(&first, &Change::Stage(vec![leave(1)]), &too_few(1));

    let second = after(&first, &Change::Stage(vec![join(5, 3)]));
    let moves = plan(&second, &layout(&second).staged).expect("three members stay");
    after(&second, &Change::Apply(moves));
}

#[test]
fn a_lost_member_that_comes_back_can_stay_if_the_others_are_too_few() {
    let staged = after(&cluster(), &Change::Stage(vec![join(4, 1)]));
    let four = after(&staged, &plan_of(&staged, &[]));
    let record = recover(&four, &[2, 3].map(NodeId), &[]).expect("others are left");
    assert_eq!(plan(&record, &[]), Err(Rejected::TooFewMembers { staying: 2, needed: 3 }));

    let cancelled = after(&record, &Change::Cancel);
    assert_eq!((layout(&cancelled).dead.as_slice(), &cancelled.owners), (&[][..], &four.owners));
    refused(&cancelled, &Change::Cancel, &Rejected::NothingToDo);
    // n3 is back, and n2 is not.
    let staged = after(&cancelled, &Change::Stage(vec![Staged::Remove(NodeId(2))]));
    let moves = plan(&staged, &layout(&staged).staged).expect("three members stay");
    let planned = after(&staged, &Change::Apply(moves));
    assert!(planned.running_moves().all(|it| it.source == Some(NodeId(2))));
    assert_eq!(planned.running_moves().count(), 4, "n4 gets all its seats");
}

#[test]
fn moves_to_lost_members_and_joint_configurations_end() {
    let joining = joining();
    let joint = after(&joining, &enter(&joining, 0, 1));
    let without_source = recover(&joint, &[NodeId(1)], &[]).expect("others are left");
    let running: Vec<RunningMove> = without_source.running_moves().collect();
    assert_eq!(running.len(), 2);
    assert!(running.iter().all(|it| !it.is_joint && it.learner == NodeId(4)));

    let without_learner = recover(&joint, &[NodeId(4)], &[]).expect("others are left");
    assert_eq!(without_learner.running_moves().count(), 0);
    assert_eq!(without_learner.owners, joint.owners);
    assert!(layout(&without_learner).joining.is_empty(), "the plan has ended");
}

#[test]
fn changes_that_were_staged_for_a_lost_member_do_not_block_others() {
    let staged = after(&cluster_of(4, 3, 1), &Change::Stage(vec![leave(1), join(4, 1)]));
    let record = recover(&staged, &[NodeId(1)], &[]).expect("others are left");
    assert_eq!(layout(&record).staged, [join(4, 1)]);
    after(&record, &Change::Stage(vec![join(5, 2)]));
}

#[test]
fn a_voter_that_has_lost_its_data_votes_under_its_new_incarnation() {
    let mut record = cluster();
    record.set_incarnation(NodeId(2), 7);
    let incarnations = [(NodeId(1), 9), (NodeId(2), 5), (NodeId(8), 1)];
    let next = recover(&record, &[NodeId(3)], &incarnations).expect("others are left");
    let named = [1, 2, 3].map(|id| next.incarnation(NodeId(id)));
    assert_eq!(named, [9, 7, 0], "an earlier incarnation does not replace a later one");
}

#[test]
fn a_cluster_recovers_with_members_that_were_to_leave_if_no_others_are_left() {
    let staged = after(&cluster(), &Change::Stage(vec![join(4, 1), leave(1)]));
    let all = [0, 1, 2, 3].map(|vnode| (vnode, 1, 4));
    let leaving = after(&staged, &plan_of(&staged, &all));
    let record = recover(&leaving, &[2, 3, 4].map(NodeId), &[]).expect("n1 is left");
    assert_eq!((record.voters.as_slice(), layout(&record).leaving.len()), (&[NodeId(1)][..], 0));
}

#[test]
fn a_cluster_without_any_owner_cannot_recover() {
    let none = Rejected::TooFewMembers { staying: 0, needed: 1 };
    assert_eq!(recover(&joining(), &[1, 2, 3].map(NodeId), &[]), Err(none));
    assert_eq!(recover(&cluster(), &[NodeId(9)], &[]), Err(Rejected::NotMember(NodeId(9))));
}

#[test]
fn a_second_recovery_continues_above_the_numbers_of_the_first() {
    let first = recover(&cluster(), &[NodeId(3)], &[]).expect("others are left");
    let second = recover(&first, &[NodeId(2)], &[]).expect("n1 is left");
    assert_eq!((first.epoch, second.epoch), (Epoch(1 << 32), Epoch(2 << 32)));
    assert_eq!(layout(&second).recovered, [cluster().epoch, first.epoch]);
    let numbers = [&first, &second].map(|record| record.configuration(VnodeIndex(0)).0);
    assert_eq!(numbers, [1 << 20, 2 << 20]);
    assert_eq!(second.table_id_next, TableId(2 << 20));
    assert_eq!(layout(&second).dead, [2, 3].map(NodeId));
}

#[test]
fn a_record_that_was_only_accepted_is_no_version_to_continue_from() {
    let record = ClusterRecord { epoch: Epoch(8), ..cluster() };
    let lost = [NodeId(3)];
    let mut expected = recover(&record, &lost, &[]).expect("others are left");
    assert_eq!(layout(&expected).recovered, [Epoch(8)]);
    expected.layout.as_mut().expect("it has one").recovered = vec![Epoch(7)];
    assert_eq!(recover_accepted(&record, &lost, &[]), Ok(expected));
}

#[test]
fn a_new_table_with_more_replicas_leaves_the_seats_of_lost_members_alone() {
    let staged = after(&cluster(), &Change::Stage(vec![join(4, 4), join(5, 5)]));
    let joined = after(&staged, &plan_of(&staged, &[]));
    let record = recover(&joined, &[NodeId(2)], &[]).expect("others are left");
    let wide = widen(&record, Placement::new(4)).expect("four members stay");
    assert_eq!(wide.check(), Ok(()));
    for (row, before) in wide.owners.iter().zip(&record.owners) {
        assert_eq!((row.len(), &row[..3]), (4, before.as_slice()));
    }
}
