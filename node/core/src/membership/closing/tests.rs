use quoit_ring::ConfigurationNumber;
use quoit_ring::layout::{Move, PlannedMove};

use quoit_storage::store::{Cause, Scope};
use quoit_storage::stored::Era;

use super::super::joint::{ENTER_AGAIN_MS, JOINT_MS_MAX, VERSION_MS};
use super::*;
use crate::repair::anti_entropy::transfer::{JobResult, TransferId};
use crate::turn::bench::{Bench, OWN, WHOLE, record};

const VNODE: VnodeIndex = VnodeIndex(0);
const REMOVAL: PlannedMove = PlannedMove { vnode: VNODE, seat: 2, to: OWN };
/// The configuration numbers of the tests: before, in and after the joint configuration.
const BEFORE: ConfigurationNumber = ConfigurationNumber(7);
const JOINT: ConfigurationNumber = ConfigurationNumber(8);
const AFTER: ConfigurationNumber = ConfigurationNumber(9);

/// A comparison after which both replicas have everything.
const EQUAL: JobResult = JobResult { is_scattered: true, ..WHOLE };

/// The driver of a removal.
struct Node {
    bench: Bench,
    closings: Closings,
}

/// n4 (this node) and n3 stay, and the datacenter of n1 and n2 is removed.
fn removing(number: ConfigurationNumber) -> ClusterRecord {
    let is_joint = number == JOINT;
    let mut record = record(1, vec![Move { vnode: VNODE, seat: 2, to: 3, is_joint }]);
    for member in &mut record.members[..2] {
        member.zone.datacenter = "other".to_owned();
    }
    record.owners = vec![vec![3, 2, 0, 1]];
    record.configurations = vec![number];
    let layout = record.layout.as_mut().expect("it has one");
    (layout.is_separate, layout.leaving) = (true, vec![NodeId(1), NodeId(2)]);
    record
}

impl Node {
    fn new(record: ClusterRecord) -> Self {
        let mut bench = Bench::new(record);
        bench.state.refill = Refill::default();
        Self { bench, closings: Closings::default() }
    }

    /// Looks at the removal a second later.
    fn advance(&mut self) -> Vec<Change> {
        let Self { bench, closings } = self;
        bench.at_ms += VERSION_MS;
        bench.call(|state, turn| closings.advance(&state.refill, &mut state.transfers, turn))
    }

    /// The owners with which this node compares.
    fn comparing(&self) -> Vec<u64> {
        let is_compared = |peer: &u64| {
            let id = TransferId { vnode: VNODE, placement: Placement::new(3), peer: NodeId(*peer) };
            self.bench.state.transfers.has(id)
        };
        (1..=3).filter(is_compared).collect()
    }

    /// Ends the comparisons with these owners.
    #[track_caller]
    fn compared(&mut self, peers: &[u64], result: JobResult) {
        assert_eq!(self.comparing(), peers);
        for peer in peers {
            let id = TransferId { vnode: VNODE, placement: Placement::new(3), peer: NodeId(*peer) };
            let ended = self.bench.end(id, Purpose::Close, result, 5);
            self.closings.on_ended(&ended, self.bench.now());
        }
    }
}

#[test]
fn the_record_of_the_tests_is_valid() {
    for number in [BEFORE, JOINT] {
        assert_eq!(removing(number).check(), Ok(()));
    }
}

#[test]
fn the_owners_that_stay_get_everything_before_the_others_lose_their_seats() {
    let mut node = Node::new(removing(BEFORE));
    assert_eq!(node.advance(), [Change::Enter(vec![(REMOVAL, BEFORE)])]);
    assert_eq!(node.comparing(), [0; 0]);
    node.bench.follow(removing(JOINT));
    assert_eq!(node.advance(), []);
    node.compared(&[1, 2, 3], WHOLE);
    assert_eq!(node.advance(), []);
    // What n1 and n2 had may have arrived after the comparison with n3.
    node.compared(&[3], WHOLE);
    assert_eq!(node.advance(), [], "n3 lacks something");
    node.compared(&[3], EQUAL);
    assert_eq!(node.advance(), [Change::Finish(vec![(VNODE, JOINT)])]);
}

#[test]
fn a_dead_majority_of_a_volume_is_given_up_only_when_all_members_can_read_the_gap() {
    let with_dead = |number| {
        let mut record = removing(number);
        // n3 is lost too, so n4 is the only replica that is left.
        record.members[2].zone.datacenter = "other".to_owned();
        record.owners = vec![vec![3, 0, 1, 2]];
        let layout = record.layout.as_mut().expect("it has one");
        (layout.moves[0].seat, layout.leaving) = (1, Vec::new());
        layout.dead = Vec::from_iter((1..=3).map(NodeId));
        record.members.push(crate::turn::bench::member(5));
        record.tables[0].has_volumes = true;
        record
    };
    let mut node = Node::new(with_dead(BEFORE));
    node.bench.cluster.liveness.on_connected(NodeId(5), quoit_ring::VERSION - 1);
    assert_eq!(node.advance(), []);
    node.bench.cluster.liveness.on_connected(NodeId(5), quoit_ring::VERSION);
    assert!(matches!(node.advance()[..], [Change::Enter(_)]));
}

#[test]
fn a_removal_waits_for_an_owner_that_is_away_unless_it_is_dead() {
    for is_dead in [false, true] {
        let with_dead = |number| {
            let mut record = removing(number);
            let layout = record.layout.as_mut().expect("it has one");
            if is_dead {
                layout.dead = std::mem::take(&mut layout.leaving);
            }
            record
        };
        let mut node = Node::new(with_dead(BEFORE));
        node.bench.cluster.liveness.on_disconnected(NodeId(1));
        let enter = vec![Change::Enter(vec![(REMOVAL, BEFORE)])];
        assert_eq!(node.advance(), if is_dead { enter } else { Vec::new() });
        node.bench.follow(with_dead(JOINT));
        node.advance();
        assert_eq!(node.comparing(), if is_dead { vec![3] } else { Vec::new() });
    }
}

#[test]
fn a_joint_configuration_ends_if_an_owner_is_being_refilled_and_begins_again_later() {
    let mut node = Node::new(removing(JOINT));
    assert_eq!(node.advance(), []);
    node.compared(&[1, 2, 3], JobResult { pulled: Pulled::Part, is_trusted: false, ..WHOLE });
    assert_eq!(node.advance(), [Change::Abandon(vec![(VNODE, JOINT)])]);
    node.bench.follow(removing(AFTER));
    assert_eq!(node.advance(), []);
    assert_eq!(node.bench.observer.counters.abandoned_moves, 1);
    node.bench.at_ms += ENTER_AGAIN_MS;
    assert_eq!(node.advance(), [Change::Enter(vec![(REMOVAL, AFTER)])]);
}

#[test]
fn a_joint_configuration_that_takes_too_long_is_abandoned() {
    let mut node = Node::new(removing(BEFORE));
    node.advance();
    node.bench.follow(removing(JOINT));
    assert_eq!(node.advance(), []);
    node.bench.at_ms += JOINT_MS_MAX;
    assert_eq!(node.advance(), [Change::Abandon(vec![(VNODE, JOINT)])]);
}

#[test]
fn a_driver_that_distrusts_its_data_removes_nothing() {
    let mut node = Node::new(removing(BEFORE));
    node.bench.state.refill.add(&[VNODE], Cause::Learning, Scope::All, Era(2));
    assert_eq!(node.advance(), []);
    let mut node = Node::new(removing(JOINT));
    node.bench.state.refill.add(&[VNODE], Cause::Learning, Scope::All, Era(2));
    assert_eq!(node.advance(), [Change::Abandon(vec![(VNODE, JOINT)])]);
}
