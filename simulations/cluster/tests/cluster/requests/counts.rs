//! The steps and bytes of each kind of request, while nothing fails.

use std::collections::BTreeSet;

use quoit_core::Effect;
use quoit_core::peer::PeerMessage;
use quoit_protocol::change::{ChangeId, ChangeKey, KeyCondition};
use quoit_protocol::transaction::Work;
use quoit_protocol::{ClientResponse, Export, ExportSpan, Head, WriteId};
use quoit_ring::tracking::{IndexProjection, TrackingChange};
use quoit_ring::{ConflictPolicy, Level, NodeId, TableId, VnodeIndex};

use super::{POLICIES, kibibyte};
use crate::feeds::indexes::{by_user, order};
use crate::feeds::{Tracked, feed};
use crate::transactions::Bank;
use crate::world::{World, key, named, node, options, put};

/// Writes items of 1 KiB under one partition key.
fn fill(world: &mut World, table: TableId, partition: &'static str, count: u8) {
    for number in 0..count {
        let mut write = world.write(node(1), table, put(partition, &kibibyte("a")));
        write.key.sort = vec![number].into();
        let request = world.send(node(1), write);
        world.written(request).expect("all nodes run");
    }
}

impl Bank {
    /// Replaces the value of the key "k", on a condition that must be true.
    pub(super) fn replace(&mut self, at: NodeId, condition: KeyCondition, new: &str) {
        let Work::Change { action, .. } = self.put("k", new).work else { unreachable!("a put") };
        let begun = self.time_of(at);
        let change = ChangeKey {
            head: self.world.head(at, self.table, b"k"),
            key: key("k"),
            condition,
            action,
            id: ChangeId { write: WriteId(begun.0, 1), begun },
            is_repeated: false,
            is_listed: false,
        };
        let answer = self.world.ask(at, Box::new(change));
        assert!(matches!(&answer, ClientResponse::Changed(it) if it.is_done), "{answer:?}");
    }
}

#[test]
fn replicas_send_no_values_that_the_coordinator_has() {
    for policy in POLICIES {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        world.put(node(1), table, put("k", &kibibyte("a"))).expect("all nodes run");
        fill(&mut world, table, "p", 100);
        world.begin_counting();
        assert_eq!(world.read(node(1), table, "k"), [kibibyte("a")]);
        let get = world.cost();
        world.begin_counting();
        assert_eq!(world.scan(node(1), table, "p", b"", 100).expect("a page").items.len(), 100);
        let page = world.cost();
        assert!(get.bytes <= 300 && page.bytes <= 15 << 10, "{policy:?}: {get:?}, {page:?}");
    }
}

#[test]
fn the_reads_of_one_batch_ask_one_peer_and_batches_take_turns() {
    let (mut world, table) = World::with_table(1, 3, options(POLICIES[0]));
    let mut all = BTreeSet::new();
    for batch in 0..12 {
        world.begin_counting();
        for name in (batch..batch + 10).map(named) {
            world.send_get(node(1), table, name, Level::Quorum);
        }
        world.run_ms(5);
        let asked = |(_, effect)| match effect {
            Effect::ToPeer { to, message: PeerMessage::Read(_), .. } => Some(to),
            _ => None,
        };
        let peers: BTreeSet<_> =
            world.seen.take().into_iter().flatten().filter_map(asked).collect();
        assert_eq!(peers.len(), 1);
        all.extend(peers);
    }
    assert_eq!(all.len(), 2);
}

#[test]
fn a_span_reads_no_partitions_that_its_page_has_no_room_for() {
    let (mut world, table) =
        World::sized(2, 3, 64, |_| {}).and_table(options(ConflictPolicy::Latest));
    let names = (0..).map(named).filter(|name| world.vnode_of(name) != VnodeIndex(0));
    for name in names.take(8).collect::<Vec<_>>() {
        fill(&mut world, table, name, 20);
    }
    world.begin_counting();
    let head = Head { vnode: VnodeIndex(0), ..world.head(node(1), table, b"") };
    let span = ExportSpan { export: Export { head, after: None, limit: 20 }, index: None, end: 64 };
    let answer = world.ask(node(1), Box::new(span));
    assert!(matches!(answer, ClientResponse::SpanPage(it) if it.page.items.len() == 20));
    let cost = world.cost();
    assert!(cost.bytes <= 20 * 150, "{cost:?}");
}

#[test]
fn a_conditional_put_takes_five_steps_and_sends_its_value_twice() {
    let mut it = Bank::new(3);
    let at = it.world.coordinators(it.table, b"k")[0];
    it.world.put(at, it.table, put("k", &kibibyte("a"))).expect("all nodes run");
    it.world.begin_counting();
    it.replace(at, KeyCondition::Present, &kibibyte("b"));
    let cost = it.world.cost();
    assert!(cost.steps == 5 && cost.bytes <= 2_764, "{cost:?}");
}

#[test]
fn a_transaction_of_two_keys_takes_26_steps() {
    let mut it = Bank::new(4);
    it.run(node(1), vec![it.add("first", 1)]);
    it.world.begin_counting();
    it.run(node(1), vec![it.add("a", 1), it.add("b", 1)]);
    assert_eq!(it.world.cost().steps, 26);
}

impl Tracked {
    /// A table with a feed and indexes of keys, and 200 items of "ann".
    fn with_orders(world: World, index_count: usize) -> Self {
        let index = |number| {
            let mut index = by_user();
            index.name = format!("index-{number}");
            index.projection = IndexProjection::Keys;
            TrackingChange::CreateIndex(index)
        };
        let tracking = [feed(1)].into_iter().chain((0..index_count).map(index)).collect();
        let mut it = Self::in_world(world, ConflictPolicy::Register, tracking);
        it.steps_to_give("ann");
        it
    }

    /// The steps for each of 200 puts at once, which give the items to `user`. The steps of their lane are rounded off.
    fn steps_to_give(&mut self, user: &str) -> usize {
        let value = order(user, 1).replace("note", &self.world.time_us().to_string());
        self.world.begin_counting();
        let send = |name| self.world.send_put(node(1), self.table, put(name, &value));
        for request in (0..200).map(named).map(send).collect::<Vec<_>>() {
            self.world.written(request).expect("all nodes run");
        }
        let steps = self.world.cost().steps;
        assert_eq!(self.found(node(1), user).len(), 200);
        (steps + 100) / 200
    }
}

#[test]
fn a_tracked_put_takes_eight_steps_and_three_for_each_entry_that_changes() {
    for (index_count, user, steps) in [(2, "ann", 8), (1, "bob", 14), (2, "bob", 20)] {
        assert_eq!(Tracked::with_orders(World::new(5, 3), index_count).steps_to_give(user), steps);
    }
}
