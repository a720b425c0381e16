//! The way of an event from its round to the stored batches.

use quoit_core::lane::LaneId;
use quoit_core::tasks::{LaneEvent, Offer};
use quoit_protocol::change::{ChangeId, ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{ClientResponse, FailureCode, WriteId};
use quoit_ring::tracking::{IndexDefinition, IndexField, IndexKind, Lane, TrackingChange};
use quoit_ring::{ConflictPolicy, NodeId};

use super::{Tracked, feed};
use crate::world::{Put, World, delete, key, named, node, put};

impl Tracked {
    /// The node that coordinates a partition key while all nodes run.
    pub(super) fn first_coordinator(&self, partition: &[u8]) -> NodeId {
        self.world.coordinators(self.table, partition)[0]
    }

    /// The node that publishes the first lane while all nodes run, and another one.
    pub(super) fn publisher_and_other(&self) -> (NodeId, NodeId) {
        let lane = LaneId { table: self.table, lane: Lane(0) };
        let publisher = self.first_coordinator(&lane.state_key().partition);
        (publisher, node(publisher.0 % 3 + 1))
    }

    /// Lets time pass until the state of the first lane has a batch, and returns its events.
    fn wait_for_batch(&mut self) -> Vec<LaneEvent> {
        let batches = (0..5_000).map(|_| {
            self.world.run_us(100);
            self.lane_state(Lane(0)).events
        });
        let batch = { batches }.find(|events| !events.is_empty()).expect("a batch is appended");
        batch.into_iter().map(|(event, _)| event).collect()
    }

    /// Tells the publisher of the first lane that the key "k" has events: these, or some that it must read.
    fn offer_to_publisher(&mut self, events: Vec<LaneEvent>) {
        let (publisher, from) = self.publisher_and_other();
        let offer = Offer { table: self.table, lane: Lane(0), key: Some(key("k")), events };
        self.world.tell(from, publisher, Box::new(offer));
    }

    /// Writes the key "k".
    pub(super) fn put_at(&mut self, at: NodeId, value: &str) {
        self.world.put(at, self.table, put("k", value)).expect("a majority runs");
    }
}

#[test]
fn each_write_that_changes_a_key_has_one_event_with_its_old_and_new_value() {
    let mut it = Tracked::new(1, vec![feed(1)]);
    let writes =
        [delete("k"), put("k", "a"), put("k", "b"), delete("k"), delete("k"), put("k", "c")];
    for (number, write) in (0..).zip(writes) {
        it.world.put(node(1 + number % 3), it.table, write).expect("all nodes run");
        if number == 1 {
            // After the trim the key is not reserved, so the next write must read it.
            it.world.run_ms(100);
        }
    }
    it.world.run_ms(500);
    assert_eq!(
        it.shown_events(),
        ["put k:  -> a", "put k: a -> b", "delete k: b -> ", "put k:  -> c"]
    );
    assert_eq!((it.outbox_length("k"), it.lane_state(Lane(0)).events.len()), (0, 0));
}

#[test]
fn concurrent_writes_of_many_keys_are_published_once_and_in_the_order_of_each_key() {
    let mut it = Tracked::new(2, vec![feed(4)]);
    let mut requests = Vec::new();
    for number in 0..300 {
        let write = put(named(number % 20), &number.to_string());
        requests.push(it.world.send_put(node(1 + number as u64 % 3), it.table, write));
        it.world.run_us(150);
    }
    requests
        .into_iter()
        .for_each(|request| drop(it.world.written(request).expect("all nodes run")));
    it.world.run_ms(500);
    let events = it.stored_events();
    assert_eq!(events.len(), 300);
    for name in (0..20).map(named) {
        let mut held = None;
        for event in events.iter().filter(|event| event.key == key(name)) {
            assert_eq!(event.old, std::mem::replace(&mut held, event.new.first().cloned()));
        }
        assert_eq!(
            it.world.get(node(1), it.table, name).expect("all nodes run").siblings.pop(),
            held
        );
    }
}

#[test]
fn a_context_stays_valid_while_its_event_is_trimmed() {
    let mut it = Tracked::new(3, vec![feed(1)]);
    let written = it.world.put(node(1), it.table, put("k", "a")).expect("all nodes run");
    it.world.run_ms(500);
    assert_eq!(it.outbox_length("k"), 0);
    assert_eq!(
        it.world.get(node(2), it.table, "k").expect("all nodes run").context,
        written.context
    );
    for is_first in [true, false] {
        let change = ChangeKey {
            head: it.world.head(node(2), it.table, b"k"),
            key: key("k"),
            condition: KeyCondition::Context(written.context.clone()),
            action: KeyAction::Delete,
            id: ChangeId { write: WriteId(7, is_first.into()), begun: written.time },
            is_repeated: false,
            is_listed: false,
        };
        let request = it.world.send(node(2), Box::new(change));
        let ClientResponse::Changed(changed) = it.world.wait(request) else { panic!("no answer") };
        assert_eq!(changed.is_done, is_first);
    }
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put k:  -> a", "delete k: a -> "]);
}

#[test]
fn a_write_that_finds_an_expired_value_follows_its_expiry() {
    let mut it = Tracked::new(4, vec![feed(1)]);
    it.world
        .put(node(1), it.table, Put { ttl_ms: Some(50), ..put("k", "a") })
        .expect("all nodes run");
    it.world.run_ms(400);
    it.world.put(node(1), it.table, put("k", "b")).expect("all nodes run");
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put k:  -> a", "expire k: a -> ", "put k:  -> b"]);
}

#[test]
fn an_expiry_and_the_write_after_it_may_be_in_two_batches() {
    let mut it = Tracked::new(6, vec![feed(1)]);
    // The event of its expiry is so large that the publisher reads it alone.
    let large = Put { ttl_ms: Some(300), ..put("k", &"a".repeat(300_000)) };
    it.world.put(node(1), it.table, large).expect("all nodes run");
    it.world.run_ms(400);
    it.put_at(node(1), "b");
    it.world.run_ms(500);
    let feed = it.tracking().feeds[0].id;
    assert_eq!(it.lane_state(Lane(0)).next_number(feed), 4, "put, expire and put");
}

#[test]
fn a_new_publisher_finishes_the_last_batch_and_trims_no_later_event() {
    let mut lengths = std::collections::BTreeSet::new();
    // After some of the short times, both other nodes hold the batch, and no trim has been accepted.
    for (seed, wait_us) in (1..=6).flat_map(|it| [(it, 1_000), (it, 2_000), (it, 100_000)]) {
        let mut it = Tracked::new(seed, vec![feed(1)]);
        let (publisher, other) = it.publisher_and_other();
        it.put_at(other, "a");
        it.wait_for_batch();
        it.world.run_us(wait_us);
        lengths.insert(it.outbox_length("k"));
        it.world.crash(publisher, false);
        it.put_at(other, "b");
        it.world.run_ms(500);
        assert_eq!(
            it.shown_events(),
            ["put k:  -> a", "put k: a -> b"],
            "seed {seed}, {wait_us} µs"
        );
    }
    assert_eq!(lengths, [0, 1].into(), "publishers have crashed before and after their trims");
}

#[test]
fn a_publisher_that_was_away_replaces_no_batch_of_another_one() {
    let mut it = Tracked::new(8, vec![feed(1)]);
    let (publisher, other) = it.publisher_and_other();
    it.put_at(other, "a");
    it.world.run_ms(500);
    it.world.isolate(publisher);
    it.put_at(other, "b");
    it.world.run_ms(500);
    it.world.recover_all();
    it.world.run_ms(100);
    it.put_at(other, "c");
    it.world.run_ms(3_000);
    assert_eq!(it.shown_events(), ["put k:  -> a", "put k: a -> b", "put k: b -> c"]);
}

#[test]
fn a_late_offer_of_a_published_event_makes_no_second_one() {
    for restarts in [false, true] {
        let mut it = Tracked::new(9, vec![feed(1)]);
        let (publisher, other) = it.publisher_and_other();
        it.put_at(other, "a");
        let events = it.wait_for_batch();
        it.world.run_ms(500);
        if restarts {
            it.world.restart(publisher, false);
            it.world.run_ms(500);
        }
        it.offer_to_publisher(events);
        it.world.run_ms(1_000);
        assert_eq!(it.shown_events(), ["put k:  -> a"], "restarted: {restarts}");
    }
}

#[test]
fn an_event_is_published_only_once_a_majority_holds_its_write() {
    let mut it = Tracked::new(10, vec![feed(1)]);
    let coordinator = it.first_coordinator(b"k");
    it.world.seen = Some(Vec::new());
    let request = it.world.send_put(coordinator, it.table, put("k", "a"));
    it.wait_for_proposal();
    it.world.isolate(coordinator);
    assert!(it.world.written(request).is_err_and(|failure| failure.unknown));
    it.world.recover_all();
    it.world.run_ms(50);
    let holders = |it: &mut Tracked| {
        let holds = |id: &NodeId| {
            it.world.stored(*id, it.table, "k").is_some_and(|set| set.ballot().is_some())
        };
        [1, 2, 3].map(node).into_iter().filter(holds).count()
    };
    assert_eq!(holders(&mut it), 1);
    it.offer_to_publisher(Vec::new());
    it.wait_for_batch();
    assert!(holders(&mut it) >= 2, "a later round could continue without the write");
}

#[test]
fn a_publisher_without_a_majority_pauses_between_its_attempts() {
    let mut it = Tracked::new(11, vec![feed(1)]);
    let (publisher, _) = it.publisher_and_other();
    it.world.isolate(publisher);
    it.offer_to_publisher(Vec::new());
    it.world.run_ms(50);
    let failures = it.world.core(publisher).counters().publisher_failures;
    assert!((2..10).contains(&failures), "{failures} attempts in 50 ms");
}

#[test]
fn trims_stay_with_a_coordinator_that_is_merely_slow() {
    (12..18).for_each(trim_over_slow_links);
}

fn trim_over_slow_links(seed: u64) {
    let mut it = Tracked::new(seed, vec![feed(1)]);
    let (_, coordinator) = it.publisher_and_other();
    let mut names = (0..).map(named);
    let name =
        names.find(|name| it.first_coordinator(name.as_bytes()) == coordinator).expect("some key");
    it.world.set_delay_us(80_000);
    for number in 0..20 {
        it.world.put(coordinator, it.table, put(name, &number.to_string())).expect("all nodes run");
        it.world.run_ms(300);
    }
    it.world.run_ms(1_000);
    let refused = [1, 2, 3].map(|number| it.world.core(node(number)).counters().older);
    assert_eq!((it.stored_events().len(), refused), (20, [0; 3]), "no two nodes compete for a key");
}

#[test]
fn a_batch_is_finished_although_busy_nodes_take_few_chores_at_a_time() {
    let index = |number| {
        let kind = IndexKind::Global(IndexField::Pointer("/user".to_owned()));
        TrackingChange::CreateIndex(IndexDefinition::new(format!("i{number}"), kind, None))
    };
    let world = World::with(13, 3, |config| config.operations_max = 1);
    let mut it = Tracked::in_world(world, ConflictPolicy::Register, (0..20).map(index).collect());
    let coordinator = it.first_coordinator(b"k");
    // The second write deletes 20 entries and writes 20.
    for value in [r#"{"user":"a"}"#, r#"{"user":"b"}"#] {
        it.put_at(coordinator, value);
        it.world.run_ms(10_000);
        assert_eq!(it.outbox_length("k"), 0, "after {value}");
    }
}

#[test]
fn clients_cannot_reach_the_hidden_tables() {
    let mut it = Tracked::new(5, vec![feed(1)]);
    let log = it.tracking().log;
    let failures =
        [it.world.put(node(1), log, put("k", "a")).err(), it.world.get(node(1), log, "k").err()];
    assert_eq!(
        failures.map(|it| it.map(|failure| failure.code)),
        [Some(FailureCode::UnknownTable); 2]
    );
    assert_eq!(it.world.record(node(1)).for_clients().tables.len(), 1);
}

#[test]
fn a_key_that_a_lower_limit_would_refuse_is_still_published() {
    let mut it = Tracked::new(6, vec![feed(1)]);
    it.world
        .put(node(1), it.table, Put { ttl_ms: Some(500), ..put("long", "a") })
        .expect("all nodes run");
    for id in it.world.ids() {
        let limits = quoit_protocol::Limits { key_bytes_max: 1, ..Default::default() };
        it.world.core_mut(id).set_limits(limits, 1_000, 1_000);
    }
    it.world.run_ms(4_000);
    it.world.put(node(1), it.table, put("k", "b")).expect("the key is short enough");
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put long:  -> a", "expire long: a -> ", "put k:  -> b"]);
}

#[test]
fn a_table_that_exists_satisfies_a_creation_only_with_the_same_lanes() {
    let mut it = Tracked::new(7, vec![feed(2)]);
    for (lanes, is_same) in [(2, true), (4, false)] {
        let options = it.world.record(node(1)).table("t").expect("it exists").options.clone();
        let (name, datacenters, tracking) = ("t".to_owned(), Vec::new(), vec![feed(lanes)]);
        let change =
            quoit_protocol::TableChange::CreateTracked { name, options, datacenters, tracking };
        let request =
            it.world.send(node(1), quoit_protocol::ChangeTables::new(change).within_ms(5_000));
        assert_eq!(matches!(it.world.wait(request), ClientResponse::Record(_)), is_same);
    }
}
