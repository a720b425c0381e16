mod openings;

use quoit_ring::layout::{MOVES_PER_CHANGE_MAX, PlannedMove};
use quoit_ring::{ConflictPolicy, HybridTime, Member, Placement};

use quoit_storage::store::Cause;
use quoit_storage::stored::Era;

use super::super::joint::{COMPLETE_AGAIN_MS, JOINT_MS_MAX, VERSION_MS};
use super::*;
use crate::messages::peer::PeerMessage;
use crate::repair::anti_entropy::Pulled;
use crate::repair::anti_entropy::transfer::{JobResult, TransferId};
use crate::turn::bench::{Bench, OWN, WHOLE, move_of, record};

const VNODE: VnodeIndex = VnodeIndex(0);
const SOURCE: NodeId = NodeId(3);
const FLOOR: HybridTime = HybridTime(9);
const MOVE: PlannedMove = PlannedMove { vnode: VNODE, seat: 2, to: OWN };

/// The configuration numbers of the tests: before, in and after the joint configuration.
const BEFORE: ConfigurationNumber = ConfigurationNumber(7);
const JOINT: ConfigurationNumber = ConfigurationNumber(8);
const AFTER: ConfigurationNumber = ConfigurationNumber(9);

/// A node that is to get the seat of [`SOURCE`] in [`VNODE`].
struct Node {
    bench: Bench,
    learner: Learner,
}

/// The record with the move, under this configuration number.
fn moving(number: ConfigurationNumber) -> ClusterRecord {
    let mut record = record(1, vec![move_of(0, 2, number == JOINT)]);
    record.configurations = vec![number];
    record
}

impl Node {
    fn waits(&self) -> Vec<Reason> {
        let (record, cluster) = (self.bench.record(), &self.bench.cluster);
        self.learner
            .waits(record, &Rule::new(record, OWN, self.bench.now()), cluster)
            .into_iter()
            .collect()
    }

    fn new(record: ClusterRecord) -> Self {
        Self { bench: Bench::new(record), learner: Learner::default() }
    }

    fn advance(&mut self) -> Vec<Change> {
        let Self { bench, learner } = self;
        bench.call(|state, turn| {
            learner.advance(&mut state.refill, &mut state.transfers, turn, &state.floors)
        })
    }

    fn is_copying_from(&self, peer: NodeId) -> bool {
        self.bench.state.transfers.has(TransferId {
            vnode: VNODE,
            placement: Placement::new(3),
            peer,
        })
    }

    /// Ends the transfer from a peer.
    #[track_caller]
    fn copied(&mut self, purpose: Purpose, peer: NodeId, bytes: u64, result: JobResult) {
        assert!(self.is_copying_from(peer));
        let id = TransferId { vnode: VNODE, placement: Placement::new(3), peer };
        let ended = self.bench.end(id, purpose, result, bytes);
        self.learner.on_ended(&ended, self.bench.now());
    }

    /// Whether the store was asked to trust the virtual node.
    fn is_trusting(&mut self) -> bool {
        let trust = StorageRequest::Trust { vnode: VNODE, except: PlacementSet::EMPTY };
        self.bench.asked().contains(&trust)
    }

    /// The store trusts the virtual node.
    fn trust(&mut self) {
        let Self { bench, learner } = self;
        bench.call(|state, turn| {
            state.refill.on_trusted(VNODE, true);
            assert!(learner.on_trusted(VNODE, true, turn, &mut state.dots));
        });
    }

    /// The request to the source to hand over the coordination of writes.
    #[track_caller]
    fn take_over(&mut self) -> u64 {
        let sent = self.bench.sent();
        let [(SOURCE, request, PeerMessage::TakeOver(message))] = &sent[..] else {
            panic!("{sent:?}")
        };
        assert_eq!(message.vnodes, [(VNODE, JOINT)]);
        *request
    }
}

/// A node in a joint configuration that has copied everything.
fn completed() -> Node {
    let mut node = Node::new(moving(BEFORE));
    node.advance();
    node.bench.follow(moving(JOINT));
    node.advance();
    node.copied(Purpose::Complete, SOURCE, 5, WHOLE);
    node.advance();
    assert!(node.is_trusting());
    node.trust();
    node
}

#[test]
fn nothing_is_copied_before_the_store_distrusts_the_virtual_node() {
    let mut node = Node::new(moving(BEFORE));
    node.bench.state.refill = Refill::default();
    assert_eq!(node.advance(), []);
    assert_eq!(node.bench.asked(), []);
    let to_distrust: Vec<_> = node.learner.to_distrust(&node.bench.state.refill, None).collect();
    assert_eq!(to_distrust, [VNODE]);
    node.bench.state.refill.lose(&[VNODE], Era(1));
    assert_eq!(node.learner.to_distrust(&node.bench.state.refill, None).count(), 0);
    node.advance();
    assert!(node.is_copying_from(NodeId(1)));
}

#[test]
fn the_joint_configuration_begins_once_the_source_has_little_that_is_new() {
    let mut node = Node::new(moving(BEFORE));
    let enter = [Change::Enter(vec![(MOVE, BEFORE)])];
    // Any owner, then the source: (peer, bytes, result, whether the joint configuration may begin).
    let higher_floor = JobResult { catches_up_to: Some(FLOOR), ..WHOLE };
    for (peer, bytes, result, is_ready) in [
        (NodeId(1), 10, WHOLE, false),
        (SOURCE, 90 << 20, higher_floor, false),
        (SOURCE, 80 << 20, WHOLE, false),
        (SOURCE, 10, WHOLE, true),
    ] {
        assert_eq!(node.advance(), []);
        node.copied(Purpose::Fill, peer, bytes, result);
        // The floor is raised at once.
        node.bench.state.floors.raise(VNODE, FLOOR);
        let changes = node.advance();
        assert_eq!(changes, if is_ready { &enter[..] } else { &[] });
    }
    // The same changes are wanted until they are made.
    node.bench.at_ms += 500;
    assert_eq!(node.advance(), enter);
    node.bench.cluster.liveness.on_disconnected(SOURCE);
    assert_eq!(node.advance(), [], "the source could not complete the copy");
}

#[test]
fn a_virtual_node_with_many_writes_enters_when_passes_get_no_shorter() {
    let mut node = Node::new(moving(BEFORE));
    for (peer, mebibytes) in [(NodeId(1), 900_u64), (SOURCE, 50), (SOURCE, 20)] {
        assert_eq!(node.advance(), []);
        node.copied(Purpose::Fill, peer, mebibytes << 20, WHOLE);
    }
    assert_eq!(node.advance(), []);
    node.copied(Purpose::Fill, SOURCE, 20 << 20, WHOLE);
    assert_eq!(node.advance(), [Change::Enter(vec![(MOVE, BEFORE)])]);
}

#[test]
fn only_a_whole_copy_from_a_trusted_source_without_a_higher_floor_is_trusted() {
    for (result, is_whole) in [
        (WHOLE, true),
        (JobResult { pulled: Pulled::Part, ..WHOLE }, false),
        (JobResult { is_trusted: false, ..WHOLE }, false),
        (JobResult { catches_up_to: Some(FLOOR), ..WHOLE }, false),
    ] {
        let mut node = Node::new(moving(JOINT));
        node.advance();
        node.copied(Purpose::Complete, SOURCE, 5, result);
        node.advance();
        assert_eq!(node.is_trusting(), is_whole, "{result:?}");
    }
}

#[test]
fn copies_from_before_a_joint_configuration_do_not_complete_it() {
    let mut node = Node::new(moving(BEFORE));
    for peer in [NodeId(1), SOURCE] {
        node.advance();
        node.copied(Purpose::Fill, peer, 5, WHOLE);
    }
    node.advance();
    node.bench.follow(moving(JOINT));
    node.advance();
    assert!(!node.is_trusting());
    node.copied(Purpose::Complete, SOURCE, 5, WHOLE);
    node.advance();
    assert!(node.is_trusting());
}

#[test]
fn with_register_tables_the_data_of_all_living_owners_is_needed() {
    for is_dead in [false, true] {
        let with_registers = |number| {
            let mut record = moving(number);
            record.tables[0].options.policy = ConflictPolicy::Register;
            let dead = if is_dead { vec![NodeId(2)] } else { Vec::new() };
            record.layout.as_mut().expect("it has one").dead = dead;
            record
        };
        let mut node = Node::new(with_registers(BEFORE));
        node.advance();
        node.bench.follow(with_registers(JOINT));
        let mut owners = vec![SOURCE, NodeId(1), NodeId(2)];
        owners.truncate(if is_dead { 2 } else { 3 });
        // Beside a dead owner, the others then get what they lack.
        for purpose in [Purpose::Complete].into_iter().chain(is_dead.then_some(Purpose::Share)) {
            for owner in &owners {
                node.advance();
                assert!(!node.is_trusting());
                node.copied(purpose, *owner, 5, JobResult { is_scattered: true, ..WHOLE });
            }
        }
        node.advance();
        assert!(node.is_trusting());
    }
}

#[test]
fn with_register_tables_a_learner_that_restarts_gives_up_the_joint_configuration() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Register] {
        let mut record = moving(JOINT);
        record.tables[0].options.policy = policy;
        let abandoned = vec![Change::Abandon(vec![(VNODE, JOINT)])];
        let expected = if policy == ConflictPolicy::Register { abandoned } else { Vec::new() };
        assert_eq!(Node::new(record).advance(), expected);
    }
}

#[test]
fn if_the_source_is_dead_all_data_of_several_owners_is_needed() {
    let mut record = moving(JOINT);
    record.layout.as_mut().expect("it has one").dead = vec![SOURCE];
    let mut node = Node::new(record);
    node.advance();
    assert!(!node.is_copying_from(SOURCE));
    node.copied(Purpose::Complete, NodeId(1), 5, WHOLE);
    node.advance();
    assert!(!node.is_trusting());
    node.copied(Purpose::Complete, NodeId(2), 5, WHOLE);
    node.advance();
    assert!(node.is_trusting());
}

#[test]
fn an_operator_is_asked_to_accept_a_loss_if_too_few_other_owners_are_left() {
    let mut record = moving(BEFORE);
    record.layout.as_mut().expect("it has one").dead = vec![SOURCE];
    let mut node = Node::new(record.clone());
    node.advance();
    assert_eq!(node.waits(), []);
    record.layout.as_mut().expect("it has one").dead = vec![NodeId(2), SOURCE];
    node.bench.follow(record.clone());
    node.advance();
    assert_eq!(node.waits(), [Reason::Returned(NodeId(2))]);
    [NodeId(2), SOURCE].into_iter().for_each(|id| node.bench.cluster.liveness.on_disconnected(id));
    assert_eq!(node.waits(), [Reason::AcceptedLoss], "only n1 has the data");
    node.bench.accept_loss();
    node.advance();
    assert_eq!(node.waits(), []);
}

#[test]
fn an_accepted_loss_does_not_leave_out_an_owner_that_is_away_for_a_moment() {
    let mut record = moving(JOINT);
    record.layout.as_mut().expect("it has one").dead = vec![NodeId(2), SOURCE];
    let mut node = Node::new(record);
    node.bench.accept_loss();
    node.advance();
    for owner in [1, 2] {
        node.bench.cluster.liveness.on_disconnected(NodeId(owner));
    }
    node.advance();
    assert!(!node.is_trusting());
    node.copied(Purpose::Complete, NodeId(1), 5, WHOLE);
    node.advance();
    assert!(node.is_trusting(), "n2 is dead");
}

#[test]
fn the_seat_is_taken_after_the_source_has_handed_over_the_writes() {
    let mut node = completed();
    assert_eq!(node.advance(), []);
    let request = node.take_over();
    let now = node.bench.now();
    assert!(node.learner.on_took_over(SOURCE, request, &Err(Refusal::Overloaded), now));
    node.bench.at_ms += TAKE_OVER_AGAIN_MS;
    assert_eq!(node.advance(), []);
    let request = node.take_over();
    assert!(node.learner.on_took_over(SOURCE, request, &Ok(()), now));
    assert_eq!(node.advance(), [Change::Finish(vec![(VNODE, JOINT)])]);
}

#[test]
fn a_source_that_does_not_hand_over_the_writes_is_not_awaited_forever() {
    let mut node = completed();
    assert_eq!(node.advance(), []);
    node.bench.at_ms += TAKE_OVER_MS - 1;
    assert_eq!(node.advance(), []);
    node.bench.at_ms += 1;
    assert_eq!(node.advance(), [Change::Finish(vec![(VNODE, JOINT)])]);
    let mut node = completed();
    node.bench.cluster.liveness.on_disconnected(SOURCE);
    assert_eq!(node.advance(), [Change::Finish(vec![(VNODE, JOINT)])]);
}

#[test]
fn a_node_that_restarts_with_a_trusted_copy_in_a_joint_configuration_continues() {
    let mut node = Node::new(moving(JOINT));
    node.bench.state.refill = Refill::default();
    assert_eq!(node.advance(), []);
    node.take_over();
}

#[test]
fn a_joint_configuration_that_takes_too_long_is_abandoned_and_tried_again_later() {
    let mut node = Node::new(moving(BEFORE));
    node.advance();
    node.bench.follow(moving(JOINT));
    node.bench.at_ms += 500;
    assert_eq!(node.advance(), []);
    node.bench.at_ms += JOINT_MS_MAX - 1;
    assert_eq!(node.advance(), []);
    node.bench.at_ms += 1;
    assert_eq!(node.advance(), [Change::Abandon(vec![(VNODE, JOINT)])]);
    node.bench.follow(moving(AFTER));
    let abandoned = node.bench.at_ms;
    assert_eq!(node.advance(), []);
    assert_eq!(node.bench.observer.counters.abandoned_moves, 1);
    node.copied(Purpose::Fill, NodeId(1), 5, WHOLE);
    while node.advance().is_empty() {
        // Passes are repeated, so that little is left when the time has come.
        if node.is_copying_from(SOURCE) {
            node.copied(Purpose::Fill, SOURCE, 5, WHOLE);
        }
        node.bench.at_ms += 1_000;
        assert!(node.bench.at_ms < abandoned + 60_000);
    }
    assert!(node.bench.at_ms >= abandoned + 30_000);
}

#[test]
fn after_an_abandoned_move_the_store_distrusts_the_copy_again() {
    let mut node = completed();
    node.advance();
    node.bench.follow(moving(AFTER));
    assert_eq!(node.advance(), []);
    assert!(!node.is_copying_from(NodeId(1)));
    let to_distrust: Vec<_> = node.learner.to_distrust(&node.bench.state.refill, None).collect();
    assert_eq!(to_distrust, [VNODE]);
}

/// A learner that has all data wants the seat, but an owner has abandoned the move just before. Until the next joint
/// configuration begins, the learner gets no writes. So it must copy them before it can have the seat.
#[test]
fn a_learner_copies_again_after_an_abandoned_move() {
    let mut node = completed();
    node.advance();
    let (request, now) = (node.take_over(), node.bench.now());
    assert!(node.learner.on_took_over(SOURCE, request, &Ok(()), now));
    assert_eq!(node.advance(), [Change::Finish(vec![(VNODE, JOINT)])]);
    node.bench.follow(moving(AFTER));
    assert_eq!(node.advance(), []);
    let to_distrust: Vec<_> = node.learner.to_distrust(&node.bench.state.refill, None).collect();
    node.bench.state.refill.add(&to_distrust, Cause::Learning, Scope::All, Era(2));
    let mut joint_again = moving(JOINT);
    joint_again.configurations = vec![ConfigurationNumber(AFTER.0 + 1)];
    node.bench.follow(joint_again);
    node.bench.at_ms += VERSION_MS;
    assert_eq!(node.advance(), []);
    assert!(node.is_copying_from(SOURCE));
}

#[test]
fn an_owner_that_loses_data_which_is_needed_ends_the_joint_configuration() {
    let with = |number, policy| {
        let mut record = moving(number);
        record.tables[0].options.policy = policy;
        record
    };
    for (policy, owner) in [(ConflictPolicy::Latest, SOURCE), (ConflictPolicy::Register, NodeId(1))]
    {
        let mut node = Node::new(with(BEFORE, policy));
        node.advance();
        node.bench.follow(with(JOINT, policy));
        node.advance();
        let lost = JobResult { pulled: Pulled::Part, is_trusted: false, ..WHOLE };
        node.copied(Purpose::Complete, owner, 0, lost);
        assert_eq!(node.advance(), [Change::Abandon(vec![(VNODE, JOINT)])]);
    }
}

#[test]
fn a_learner_that_loses_its_data_copies_everything_again() {
    let mut node = completed();
    node.learner.on_loss(node.bench.now());
    node.bench.state.refill.lose(&[VNODE], Era(1));
    node.advance();
    assert!(!node.is_trusting());
    assert!(node.is_copying_from(SOURCE));
}

#[test]
fn a_version_begins_a_limited_number_of_joint_configurations() {
    for (bytes, expected) in [(10, MOVES_PER_CHANGE_MAX), (READY, 16)] {
        let record = record(128, (0..128).map(|vnode| move_of(vnode, 2, false)).collect());
        let mut node = Node::new(record.clone());
        node.learner.set_free_disk(Some(FREE_DISK_PERMILLE_MIN - 1));
        assert_eq!(node.advance(), []);
        assert_eq!(node.waits(), [Reason::FreeDisk]);
        assert_eq!(node.bench.asked(), [], "too little of the disk is free");
        let now = node.bench.now();
        for (vnode, progress) in &mut node.learner.moves {
            progress.on_fill_begun(&record, SOURCE);
            let id = TransferId { vnode: *vnode, placement: Placement::new(3), peer: SOURCE };
            progress.on_ended(&node.bench.end(id, Purpose::Fill, WHOLE, bytes), now);
        }
        let changes = node.advance();
        let [Change::Enter(entered)] = &changes[..] else { panic!("{changes:?}") };
        assert_eq!(entered.len(), expected);
        assert_eq!(node.advance(), changes, "no other version within a second");
    }
}

/// A little less than the greatest pass after which a joint configuration may begin.
const READY: u64 = (1 << 20) - 1;

#[test]
fn moves_to_other_members_are_left_alone() {
    let mut record = moving(BEFORE);
    record.members.push(Member { id: NodeId(5), ..record.members[3].clone() });
    record.layout.as_mut().expect("it has one").moves[0].to = 4;
    let mut node = Node::new(record);
    assert_eq!(node.advance(), []);
    assert_eq!(node.bench.asked(), []);
}
