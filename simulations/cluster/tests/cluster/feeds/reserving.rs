//! The brief reservations by which trims need no promises.

use quoit_core::Effect;
use quoit_core::peer::PeerMessage;
use quoit_ring::NodeId;

use super::{Tracked, feed};
use crate::world::{key, named, node, put};

impl Tracked {
    /// The coordinator of the key "k", and another node.
    fn coordinator_and_other(&self) -> (NodeId, NodeId) {
        let coordinator = self.first_coordinator(b"k");
        (coordinator, node(coordinator.0 % 3 + 1))
    }

    /// The steps for the key "k" that a replica was sent since the world began to keep its effects.
    fn steps_at(&mut self, replica: NodeId) -> Vec<&'static str> {
        let effects = self.world.seen.take().into_iter().flatten();
        let step = |(_, effect)| match effect {
            Effect::ToPeer { to, message, .. } if to == replica => match message {
                PeerMessage::PromiseKey(it) if it.key == key("k") => Some("promise"),
                PeerMessage::AcceptKey(it) if it.key == key("k") => Some("accept"),
                _ => None,
            },
            _ => None,
        };
        effects.filter_map(step).collect()
    }

    /// Number of attempts that all nodes have repeated because their ballots were too low.
    fn refused_attempts(&self) -> u64 {
        self.world.ids().into_iter().map(|id| self.world.core(id).counters().older).sum()
    }
}

#[test]
fn a_write_and_its_trim_take_three_steps() {
    let mut it = Tracked::new(1, vec![feed(1)]);
    let (coordinator, other) = it.coordinator_and_other();
    it.world.seen = Some(Vec::new());
    it.put_at(coordinator, "a");
    it.world.run_ms(300);
    assert_eq!(it.steps_at(other), ["promise", "accept", "accept"]);
    assert_eq!(it.outbox_length("k"), 0);
}

#[test]
fn a_trim_releases_its_key_so_that_another_coordinator_is_not_refused() {
    let mut it = Tracked::new(2, vec![feed(1)]);
    // The lane's state must stay with its coordinator, for which it may be reserved.
    let (publisher, coordinator) = it.publisher_and_other();
    let mut names = (0..).map(named);
    let name =
        names.find(|name| it.first_coordinator(name.as_bytes()) == coordinator).expect("some key");
    it.world.put(coordinator, it.table, put(name, "a")).expect("all nodes run");
    it.world.run_ms(100);
    it.world.isolate(coordinator);
    it.world.run_ms(10);
    it.world.put(publisher, it.table, put(name, "b")).expect("a majority runs");
    assert_eq!(it.refused_attempts(), 0);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_trim_replaces_no_write_that_a_rival_has_made_since_the_reservation() {
    let mut refused = 0;
    for seed in 0..24 {
        let mut it = Tracked::new(seed, vec![feed(1)]);
        let (coordinator, other) = it.coordinator_and_other();
        it.put_at(coordinator, "a");
        // The coordinator is cut off before the trim, during it, or after it.
        it.world.run_us(seed * 500);
        it.world.isolate(coordinator);
        it.world.run_ms(10);
        it.put_at(other, "b");
        refused += it.refused_attempts();
        it.world.recover_all();
        it.world.run_ms(5_000);
        assert_eq!(it.shown_events(), ["put k:  -> a", "put k: a -> b"], "seed {seed}");
        assert_eq!(it.world.read(coordinator, it.table, "k"), ["b"], "seed {seed}");
        assert_eq!(it.outbox_length("k"), 0, "seed {seed}");
    }
    assert!(refused > 0, "some rival has met the reservation");
}
