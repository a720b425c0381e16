use quoit_ring::{NodeId, TableId};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::Survey;
use quoit_storage::stored::Era;

use super::*;
use crate::repair::anti_entropy::transfer::JobResult;
use crate::turn::bench::{Bench, WHOLE, move_of, record};

const VNODE: VnodeIndex = VnodeIndex(0);

/// A node that has no seat in the only virtual node.
struct Node {
    bench: Bench,
    leftovers: Leftovers,
}

impl Node {
    /// The store trusts the virtual node, as that of a former owner does.
    fn new(record: ClusterRecord) -> Self {
        let mut bench = Bench::new(record);
        bench.state.refill = Refill::default();
        Self { bench, leftovers: Leftovers::default() }
    }

    fn advance(&mut self) -> Vec<VnodeIndex> {
        let Self { bench, leftovers } = self;
        bench.call(|state, turn| {
            leftovers.advance(&state.refill, &mut state.transfers, turn, &mut state.leftover_vnodes)
        })
    }

    /// The storage worker has done all earlier writes.
    fn finish_writes(&mut self) {
        let Self { bench, leftovers } = self;
        let (number, answer) = (leftovers.barrier, StorageAnswer::Saved(Ok(())));
        let number = number.expect("it waits for earlier writes");
        bench.call(|state, turn| leftovers.on_looked(number, answer, &mut state.transfers, turn));
    }

    /// Answers the search for keys. Returns whether all searches have ended.
    fn look(&mut self, has_keys: bool) -> bool {
        self.finish_writes();
        let Self { bench, leftovers } = self;
        let token = bench.record().token(b"k");
        let key = StoredKey::new(token, TableId(1), b"k", b"").expect("short");
        let items = if has_keys { vec![(key, 5)] } else { Vec::new() };
        let answer = StorageAnswer::Surveyed(Survey { items, ..Survey::default() });
        let (number, _) = leftovers.looks.first_key_value().expect("it is looking");
        let number = *number;
        bench.call(|state, turn| leftovers.on_looked(number, answer, &mut state.transfers, turn))
    }

    /// The owner to which data is being sent.
    fn receiver(&self) -> Option<NodeId> {
        let id = |peer| TransferId { vnode: VNODE, placement: Placement::new(3), peer };
        (1..=3).map(NodeId).find(|peer| self.bench.state.transfers.has(id(*peer)))
    }

    /// Ends the final exchange.
    fn sent(&mut self, result: JobResult) {
        let peer = self.receiver().expect("data is being sent");
        let id = TransferId { vnode: VNODE, placement: Placement::new(3), peer };
        let ended = self.bench.end(id, Purpose::GiveUp, result, 5);
        self.leftovers.on_ended(&ended, self.bench.now());
    }
}

#[test]
fn a_former_owner_deletes_its_data_only_after_the_present_owners_have_it() {
    let mut node = Node::new(record(1, Vec::new()));
    let kept_ms = node.bench.cluster.config.leftover_ms;
    assert_eq!(node.advance(), []);
    assert!(node.bench.state.leftover_vnodes.has_any, "it is not known yet");
    assert!(node.look(true) && !node.leftovers.is_sent(VNODE));
    assert_eq!(node.advance(), []);
    let first = node.receiver();
    let accepted = JobResult { is_scattered: true, ..WHOLE };
    // An owner that is being refilled does not count.
    node.sent(JobResult { is_trusted: false, ..accepted });
    node.bench.at_ms += kept_ms;
    assert_eq!(node.advance(), []);
    assert_ne!(node.receiver(), first);
    assert!(node.bench.state.leftover_vnodes.has_any);
    node.sent(accepted);
    assert_eq!(node.advance(), []);
    assert!(!node.bench.state.leftover_vnodes.has_any && node.leftovers.is_sent(VNODE));
    // The data is kept for a while, and deleted once the store distrusts it.
    node.bench.at_ms += kept_ms;
    assert_eq!(node.advance(), [VNODE]);
    assert_eq!(node.bench.state.leftover_vnodes.to_delete, BTreeSet::new());
    node.bench.state.refill.lose(&[VNODE], Era(1));
    assert_eq!(node.advance(), []);
    assert_eq!(node.bench.state.leftover_vnodes.to_delete, BTreeSet::from([VNODE]));
}

#[test]
fn distrusted_data_of_a_former_owner_is_deleted_only_after_an_owner_has_it() {
    let mut node = Node::new(record(1, Vec::new()));
    node.bench.state.refill.lose(&[VNODE], Era(1));
    assert_eq!(node.advance(), []);
    assert!(node.look(true));
    assert_eq!(node.advance(), []);
    assert_eq!(node.bench.state.leftover_vnodes.to_delete, BTreeSet::new());
    node.sent(JobResult { is_scattered: true, ..WHOLE });
    assert_eq!(node.advance(), [], "the store distrusts it already");
    assert_eq!(node.bench.state.leftover_vnodes.to_delete, BTreeSet::from([VNODE]));
}

#[test]
fn keys_are_searched_for_after_all_earlier_writes() {
    let mut node = Node::new(record(1, Vec::new()));
    node.advance();
    assert_eq!(node.bench.asked(), [StorageRequest::Barrier]);
    node.advance();
    assert_eq!(node.bench.asked(), []);
    node.finish_writes();
    let asked = node.bench.asked();
    assert!(matches!(asked[..], [StorageRequest::Survey { .. }]), "{asked:?}");
    assert!(node.bench.state.leftover_vnodes.has_any);
}

#[test]
fn a_virtual_node_without_keys_stays_trusted() {
    let mut node = Node::new(record(1, Vec::new()));
    node.advance();
    assert!(node.look(false));
    node.bench.at_ms += 10 * node.bench.cluster.config.leftover_ms;
    assert_eq!(node.advance(), []);
    assert!(!node.bench.state.leftover_vnodes.has_any && node.receiver().is_none());
}

#[test]
fn what_this_node_copies_for_a_move_is_not_deleted() {
    let moving = record(1, vec![move_of(0, 2, false)]);
    let mut node = Node::new(moving);
    node.bench.state.refill.lose(&[VNODE], Era(1));
    assert_eq!(node.advance(), []);
    assert_eq!(node.bench.state.leftover_vnodes.to_delete, BTreeSet::new());
    // The plan is cancelled.
    let mut cancelled = record(1, Vec::new());
    cancelled.epoch.0 += 1;
    node.bench.follow(cancelled);
    node.advance();
    node.look(true);
    node.advance();
    assert_eq!(
        node.bench.state.leftover_vnodes.to_delete,
        BTreeSet::new(),
        "it may be the only copy"
    );
    node.sent(JobResult { is_scattered: true, ..WHOLE });
    node.advance();
    assert_eq!(node.bench.state.leftover_vnodes.to_delete, BTreeSet::from([VNODE]));
}

#[test]
fn a_virtual_node_whose_seat_comes_back_is_left_alone() {
    let mut node = Node::new(record(1, Vec::new()));
    node.advance();
    node.look(true);
    node.advance();
    let mut returned = record(1, Vec::new());
    returned.epoch.0 += 1;
    returned.owners = vec![vec![0, 1, 3]];
    node.bench.follow(returned);
    node.bench.at_ms += 10 * node.bench.cluster.config.leftover_ms;
    assert_eq!(node.advance(), []);
    assert!(!node.bench.state.leftover_vnodes.has_any && node.receiver().is_none());
    // The seat is lost again.
    let mut lost = record(1, Vec::new());
    lost.epoch.0 += 2;
    node.bench.follow(lost);
    node.advance();
    assert!(node.bench.state.leftover_vnodes.has_any && node.look(true));
}

#[test]
fn a_former_owner_gets_a_seat_back_without_a_final_exchange_if_dead_owners_prevent_it() {
    for (dead, failures_needed) in [(&[1, 2, 3][..], Some(0)), (&[2, 3], Some(3)), (&[3], None)] {
        let mut moving = record(1, vec![move_of(0, 2, false)]);
        moving.layout.as_mut().expect("it has one").dead =
            dead.iter().copied().map(NodeId).collect();
        let mut node = Node::new(moving.clone());
        node.advance();
        assert!(!node.leftovers.may_learn(VNODE, &moving), "it is not known what the node holds");
        node.look(true);
        let failures = (0..10).find(|_| {
            node.advance();
            let may_learn = node.leftovers.may_learn(VNODE, &moving);
            if !may_learn {
                node.sent(WHOLE);
                node.bench.at_ms += AGAIN_MS;
            }
            may_learn
        });
        assert_eq!(failures, failures_needed, "dead: {dead:?}");
        assert_eq!(node.bench.state.leftover_vnodes.to_delete, BTreeSet::new());
    }
}

#[test]
fn the_data_of_a_sloppy_table_goes_to_a_majority_of_the_owners() {
    let mut sloppy = record(1, Vec::new());
    sloppy.tables[0].options.sloppy = true;
    let mut node = Node::new(sloppy);
    node.advance();
    assert!(node.look(true));
    let mut receivers = BTreeSet::new();
    node.advance();
    while !node.leftovers.is_sent(VNODE) {
        assert!(receivers.insert(node.receiver()), "an owner gets it twice");
        node.sent(JobResult { is_scattered: true, ..WHOLE });
        node.advance();
    }
    assert_eq!(receivers.len(), 2);
}
