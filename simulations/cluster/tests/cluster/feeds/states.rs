//! The feeds of `latest` and `siblings` tables.

use quoit_core::peer::{AskPromise, PeerMessage};
use quoit_core::tasks::Offer;
use quoit_protocol::TableChange;
use quoit_protocol::feed::EventKind;
use quoit_ring::tracking::Lane;
use quoit_ring::{ConflictPolicy, HybridTime, Level, TableOptions};

use super::{Tracked, feed};
use crate::closings::{finish, often};
use crate::removals::begin_joining;
use crate::world::{POLICIES, Put, World, delete, keep_hints, key, named, node, options, put};

fn tracked(seed: u64, policy: ConflictPolicy) -> Tracked {
    Tracked::in_world(World::new(seed, 3), policy, vec![feed(1)])
}

impl Tracked {
    /// Writes over everything that the key holds, and waits far less than the due job would.
    fn replace(&mut self, write: Put) {
        let context =
            self.world.get(node(1), self.table, write.key).expect("a quorum runs").context;
        self.world.put(node(1), self.table, Put { context, ..write }).expect("a quorum runs");
        self.world.run_ms(100);
    }

    /// Writes "v" under "k" on node 3 alone, and restores the links. No hint and no exchange spreads the write.
    fn write_on_one_replica(&mut self) {
        self.world.isolate(node(3));
        let write = Put { level: Some(Level::One), ..put("k", "v") };
        self.world.put(node(3), self.table, write).expect("one replica is enough");
        self.world.run_ms(200);
        self.world.recover_all();
    }
}

#[test]
fn each_write_is_published_at_once_and_only_once() {
    for policy in POLICIES {
        let mut it = tracked(1, policy);
        let at_one = Put { level: Some(Level::One), ..put("k", "b") };
        let expected = ["put k:  -> a", "put k:  -> b", "delete k:  -> "];
        for (count, write) in (1..).zip([put("k", "a"), at_one, delete("k")]) {
            it.replace(write);
            assert_eq!(it.shown_events(), expected[..count], "{policy}");
        }
        it.world.end();
        assert_eq!((it.stored_events().len(), it.lags_ms()), (3, vec![0; 3]));
    }
}

/// A batch is stored at the moment at which its flags are to be cleared, and fills the queue. A publisher runs two tasks at least.
#[test]
fn a_full_queue_of_the_only_replica_does_not_repeat_events_for_ever() {
    for policy in POLICIES {
        let world = World::with(1, 1, |config| config.storage_requests_max = 1);
        let single = TableOptions { replication: 1, ..options(policy) };
        let mut it = Tracked::with_options(world, single, vec![feed(1)]);
        it.replace(put("k", "v"));
        it.world.run_ms(10_000);
        assert_eq!(it.shown_events(), ["put k:  -> v"], "{policy}");
        assert_eq!(it.lags_ms(), [0]);
    }
}

#[test]
fn a_publisher_waits_for_the_flag_of_a_replica_in_another_datacenter() {
    let world = World::placed(20, &["west", "west", "west", "east"], 8, |_| {});
    let mut it = Tracked::in_world(world, ConflictPolicy::Latest, vec![feed(1)]);
    it.world.move_away(node(4), 30_000);
    it.world.isolate(node(4));
    let write = Put { level: Some(Level::One), ..put("k", "v") };
    it.world.put(node(4), it.table, write).expect("one replica is enough");
    // The restart ends the node's own attempts to publish the write.
    it.world.crash(node(4), false);
    it.world.recover_all();
    it.world.run_ms(300);
    let offer = Offer { table: it.table, lane: Lane(0), key: Some(key("k")), events: Vec::new() };
    it.world.tell(node(4), node(1), Box::new(offer));
    // No due job reports the key yet.
    it.world.run_ms(650);
    assert_eq!(it.shown_events(), ["put k:  -> v"]);
}

#[test]
fn an_event_has_all_siblings_and_each_expiry_has_an_event() {
    let mut it = tracked(2, ConflictPolicy::Siblings);
    for (value, ttl_ms) in [("a", 1_000), ("b", 5_000)] {
        let write = Put { ttl_ms: Some(ttl_ms), ..put("k", value) };
        it.world.put(node(1), it.table, write).expect("all nodes run");
        it.world.run_ms(100);
    }
    it.world.run_ms(3_500);
    it.world.put(node(2), it.table, put("k", "c")).expect("all nodes run");
    it.world.end();
    assert_eq!(
        it.shown_events(),
        ["put k:  -> a", "put k:  -> a,b", "expire k:  -> b", "put k:  -> b,c", "expire k:  -> c"]
    );
    assert_eq!(it.lags_ms(), [0; 3]);
}

#[test]
fn the_events_of_a_busy_key_never_go_back_and_end_with_its_last_value() {
    let mut it = tracked(3, ConflictPolicy::Latest);
    for number in 0..150 {
        it.world.send_put(node(1 + number % 3), it.table, put("k", &number.to_string()));
        it.world.run_us(900);
    }
    it.world.run_ms(300);
    let events = it.stored_events();
    let stamps: Vec<_> = events.iter().map(|event| (event.stamp.1, event.stamp.0)).collect();
    assert!(stamps.len() > 3 && stamps.is_sorted_by(|a, b| a < b), "{stamps:?}");
    let got = it.world.get(node(1), it.table, "k").expect("all nodes run");
    assert_eq!(events.last().map(|event| &event.new), Some(&got.siblings));
}

#[test]
fn a_write_on_one_replica_is_published_after_a_majority_holds_it() {
    for policy in POLICIES {
        let mut it = tracked(4, policy);
        it.write_on_one_replica();
        it.world.run_ms(8_000);
        assert_eq!(
            (it.shown_events(), it.lags_ms()),
            (vec!["put k:  -> v".to_owned()], vec![0; 3])
        );
        let holds =
            |id: &u64| it.world.stored(node(*id), it.table, "k").is_some_and(|set| !set.is_empty());
        assert!((1..=3).filter(holds).count() >= 2, "the next event could go back");
    }
}

#[test]
fn a_lost_offer_is_replaced_soon_although_a_fast_clock_has_dated_the_write() {
    for policy in POLICIES {
        let mut it = tracked(7, policy);
        it.world.skew(node(3), 200_000);
        it.world.run_ms(1_000);
        it.write_on_one_replica();
        // The restart ends the node's own attempts to publish the write.
        it.world.skew(node(3), -200_000);
        it.world.restart(node(3), false);
        it.world.run_ms(10_000);
        assert_eq!(it.shown_events(), ["put k:  -> v"], "{policy}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn neither_repair_nor_a_join_publishes_a_key_again() {
    for seed in 1..=12 {
        let world = World::sized(seed, 3, 16, often);
        let mut it = Tracked::in_world(world, ConflictPolicy::Latest, vec![feed(2)]);
        it.world.crash(node(3), false);
        (0..20).for_each(|number| it.replace(put(named(number), "v")));
        it.world.recover_all();
        begin_joining(&mut it.world, 4..=5, "d");
        finish(&mut it.world, 1, |_| {});
        it.world.run_ms(15_000);
        assert_eq!((it.stored_events().len(), it.lags_ms()), (20, vec![0; 5]), "seed {seed}");
    }
}

#[test]
fn an_old_change_is_not_published_again_if_its_proof_is_slower_than_the_read() {
    for policy in POLICIES {
        let mut it = tracked(1, policy);
        it.world.isolate(node(3));
        (0..20).for_each(|number| it.replace(put(named(number), "v")));
        it.world.run_ms(1_000);
        it.world.recover_all();
        it.world.isolate(node(2));
        it.world.run_ms(100);
        // The reads of the publisher repair node 3, which flags the keys. Its due job would offer them in the same way.
        for _ in 0..4 {
            for number in 0..20 {
                let (lane, key) = (Lane(0), Some(key(named(number))));
                let offer = Offer { table: it.table, lane, key, events: Vec::new() };
                it.world.tell(node(1), node(3), Box::new(offer));
            }
            it.world.run_ms(100);
        }
        assert_eq!(it.stored_events().len(), 20, "{policy}");
    }
}

#[test]
fn a_write_that_only_a_fallback_holds_is_published_after_the_handoff() {
    let mut world = World::with(6, 5, keep_hints);
    world.form();
    let options = TableOptions { sloppy: true, ..options(ConflictPolicy::Siblings) };
    let (name, datacenters, tracking) = ("t".to_owned(), Vec::new(), vec![feed(1)]);
    let change = TableChange::CreateTracked { name, options, datacenters, tracking };
    world.change_tables(node(1), change);
    world.run_ms(1_000);
    let mut it = Tracked { table: world.record(node(1)).table("t").expect("just made").id, world };
    let primaries = it.world.primaries(it.table, "k");
    let fallback = it.world.outsiders(it.table, "k")[0];
    primaries.iter().for_each(|id| it.world.isolate(*id));
    it.world.put(fallback, it.table, put("k", "v")).expect("two fallbacks are a sloppy quorum");
    it.world.run_ms(1_000);
    it.world.recover_all();
    it.world.run_ms(15_000);
    assert_eq!((it.shown_events(), it.lags_ms()), (vec!["put k:  -> v".to_owned()], vec![0; 5]));
}

#[test]
fn siblings_that_are_too_large_together_are_cut() {
    let mut it = tracked(7, ConflictPolicy::Siblings);
    it.set_lane_stopped(Lane(0), true);
    let sizes = [10, 1 << 20, 1 << 20, 1 << 20, 1 << 20];
    for size in sizes {
        it.world.put(node(1), it.table, put("k", &"v".repeat(size))).expect("all nodes run");
    }
    let head = it.world.head(node(1), it.table, b"k");
    let (key, task) = (crate::world::key("k"), quoit_core::tasks::KeyTask::Collect);
    let task = Box::new(quoit_core::tasks::PeerTask { head, key, task }).into();
    let PeerMessage::TaskDone(done) = answer(&mut it.world, task) else { panic!("no event") };
    let event = &done.events[0].event;
    assert_eq!((event.kind, event.is_cut, event.new.len()), (EventKind::Put, true, 4));
}

#[test]
fn a_replica_promises_no_settled_time_after_a_change_that_the_feed_lacks() {
    let mut it = tracked(8, ConflictPolicy::Latest);
    it.set_lane_stopped(Lane(0), true);
    let until = it.world.put(node(1), it.table, put("k", "v")).expect("all nodes run").dot.1;
    let promises = |world: &mut World, until| {
        world.run_ms(5_000);
        let (epoch, time) = (world.record(node(1)).epoch, HybridTime::ZERO);
        let answer = answer(world, AskPromise { epoch, time, until, is_clear: false }.into());
        matches!(answer, PeerMessage::Promised(promised) if promised.result.is_ok())
    };
    assert!(promises(&mut it.world, until.previous()));
    assert!(!promises(&mut it.world, until));
    it.set_lane_stopped(Lane(0), false);
    assert!(promises(&mut it.world, until));
}

/// The answer of node 1 to a message from node 2.
fn answer(world: &mut World, message: PeerMessage) -> PeerMessage {
    let answers = world.answers_to_peer(node(1), message, 500);
    answers.into_iter().find(PeerMessage::is_answer).expect("it is answered")
}
