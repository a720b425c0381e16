//! The unfinished moves, and several changes in one version.

use super::*;

#[test]
fn a_running_move_names_both_nodes_and_the_configuration() {
    let record = joining();
    assert_eq!(cluster().running_moves().count(), 0);
    let moves: Vec<RunningMove> = record.running_moves().collect();
    let expected = [0, 1].map(|vnode| RunningMove {
        vnode: VnodeIndex(vnode),
        seat: seat_of(&record, vnode, 1),
        rank: seat_of(&record, vnode, 1),
        source: Some(NodeId(1)),
        learner: NodeId(4),
        is_joint: false,
        configuration: record.configuration(VnodeIndex(vnode)),
        only: None,
    });
    assert_eq!(moves, expected);
    assert_eq!(record.moves_to(NodeId(4)).collect::<Vec<_>>(), expected);
    assert_eq!(record.moves_to(NodeId(1)).count(), 0);
    assert_eq!(record.joint_move(VnodeIndex(0)), None);
    let joint = after(&record, &enter(&record, 0, 1));
    let configuration = joint.configuration(VnodeIndex(0));
    let entered = RunningMove { is_joint: true, configuration, ..expected[0] };
    assert_eq!(joint.joint_move(VnodeIndex(0)), Some(entered));
}

#[test]
fn a_learner_is_a_replica_only_in_a_joint_configuration_and_where_its_seat_is_used() {
    let record = joining();
    let (vnode, learner) = (VnodeIndex(0), NodeId(4));
    let joint = after(&record, &enter(&record, 0, 1));
    let seat = seat_of(&joint, 0, 1);
    for replication in 1..=3 {
        assert!(!record.is_replica(learner, vnode, replication));
        assert_eq!(joint.is_replica(learner, vnode, replication), seat < replication);
        assert!(!joint.is_primary(learner, vnode, replication));
    }
    assert!(joint.is_replica(NodeId(1), vnode, 3) && joint.has_seat(NodeId(1), vnode));
    assert!(!joint.has_seat(learner, vnode));
}

#[test]
fn one_version_has_all_changes_that_are_valid() {
    let record = joining();
    let changes = [
        enter(&record, 0, 1),
        Change::Depart(NodeId(1)),
        enter(&record, 1, 1),
        enter(&record, 0, 1),
    ];
    let next = apply_valid(&record, &changes).expect("two are valid");
    assert_eq!(next.epoch, Epoch(record.epoch.0 + 1));
    assert_eq!(next.check(), Ok(()));
    assert!(next.running_moves().all(|it| it.is_joint));
    assert_eq!(apply_valid(&next, &changes), None);
}
