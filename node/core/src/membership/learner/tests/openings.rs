//! Moves that open a new seat, because a datacenter is added.

use quoit_ring::layout::Move;
use quoit_ring::{Table, TableOptions};

use super::*;
use crate::messages::handshake::PEER_VERSION;

/// The record while these seats open in another datacenter than that of the owners. n1 and n2 have seats, and the
/// members from `first` on are in the new datacenter.
fn opening(number: ConfigurationNumber, first: usize, moves: &[(u8, u16)]) -> ClusterRecord {
    let is_joint = number == JOINT;
    let moves = moves.iter().map(|&(seat, to)| Move { vnode: VNODE, seat, to, is_joint });
    let mut record = record(1, moves.collect());
    for member in &mut record.members[first..] {
        member.zone.datacenter = "new".to_owned();
    }
    record.configurations = vec![number];
    record.layout.as_mut().expect("it has one").is_separate = true;
    record
}

#[test]
fn a_new_seat_counts_after_the_data_of_several_owners_was_copied() {
    let record = opening(JOINT, 3, &[(3, 3)]);
    assert_eq!(record.check(), Ok(()));
    let mut node = Node::new(record);
    node.advance();
    node.copied(Purpose::Complete, NodeId(1), 5, WHOLE);
    node.advance();
    assert!(!node.is_trusting(), "n2 and n3 may have a write alone");
    node.copied(Purpose::Complete, NodeId(2), 5, WHOLE);
    node.advance();
    assert!(node.is_trusting());
}

/// Otherwise the learners of two new datacenters could take turns, and the owner would never be refilled.
#[test]
fn a_joint_configuration_ends_at_once_if_it_needs_an_owner_that_is_being_refilled() {
    let mut node = Node::new(opening(JOINT, 3, &[(3, 3)]));
    let refilling = JobResult { is_trusted: false, ..WHOLE };
    node.advance();
    node.copied(Purpose::Complete, NodeId(1), 0, refilling);
    node.bench.at_ms += COMPLETE_AGAIN_MS;
    assert_eq!(node.advance(), [], "n2 and n3 are enough");
    node.copied(Purpose::Complete, NodeId(2), 0, refilling);
    assert_eq!(node.advance(), [Change::Abandon(vec![(VNODE, JOINT)])]);
}

/// A table with N = 1 uses the first seat of each datacenter. The member with the second one has no data of such tables.
#[test]
fn the_seats_of_a_datacenter_open_in_their_order() {
    let second = PlannedMove { vnode: VNODE, seat: 3, to: OWN };
    let mut record = opening(BEFORE, 2, &[(2, 2), (3, 3)]);
    record.owners = vec![vec![0, 1]];
    assert_eq!(record.check(), Ok(()));
    let mut node = Node::new(record.clone());
    assert_eq!(node.advance(), []);
    node.copied(Purpose::Fill, NodeId(1), 5, WHOLE);
    assert_eq!(node.advance(), []);
    record.owners = vec![vec![0, 1, 2]];
    record.configurations = vec![AFTER];
    record.layout.as_mut().expect("it has one").moves.remove(0);
    node.bench.follow(record);
    assert_eq!(node.advance(), [Change::Enter(vec![(second, AFTER)])]);
}

#[test]
fn a_new_seat_is_filled_from_its_own_datacenter_first() {
    let mut node = Node::new(opening(BEFORE, 2, &[(3, 3)]));
    node.advance();
    assert!(node.is_copying_from(NodeId(3)));
}

/// A floor rises only after all shared placements were compared with one owner. Otherwise the move would never enter.
#[test]
fn a_pass_copies_all_that_one_owner_holds_before_it_turns_to_another() {
    let mut record = opening(BEFORE, 3, &[(3, 3)]);
    for (id, in_old) in [(128, 1), (129, 3)] {
        let options = TableOptions { replication: id, ..TableOptions::default() };
        let mut table = Table::new(record.table_id_next, format!("t{id}"), options);
        table.datacenters = vec![("d".to_owned(), in_old), ("new".to_owned(), 2)];
        record.table_id_next.0 += 1;
        record.tables.push(table);
    }
    let mut node = Node::new(record);
    // The pass begins with n2, which lacks the placement 128.
    node.bench.cluster.liveness.on_disconnected(NodeId(1));
    for (placement, peer) in [(3, 2), (129, 2), (128, 1)] {
        node.advance();
        node.bench.cluster.liveness.on_connected(NodeId(1), PEER_VERSION);
        let id = TransferId { vnode: VNODE, placement: placement.into(), peer: NodeId(peer) };
        assert!(node.bench.state.transfers.has(id), "{id:?}");
        let ended = node.bench.end(id, Purpose::Fill, WHOLE, 5);
        node.learner.on_ended(&ended, node.bench.now());
    }
}
