//! Publishers that are behind, because their nodes are far apart.

use quoit_protocol::quota::Exceeded;
use quoit_ring::ConflictPolicy;
use quoit_ring::tracking::TrackingChange;

use crate::feeds::indexes::{by_user, order, tracking};
use crate::feeds::{Tracked, feed};
use crate::transactions::Bank;
use crate::world::{Put, World, named, node, put};

impl Tracked {
    fn far_apart(world: World, policy: ConflictPolicy, tracking: Vec<TrackingChange>) -> Self {
        let mut it = Self::in_world(world, policy, tracking);
        it.world.move_away(node(2), 125_000);
        it.world.machine_mut(node(3)).layout.datacenter = 2;
        it.world.measure_distances();
        it
    }

    /// Puts new keys at this rate. Returns the number of acknowledged puts.
    fn offer_puts(&mut self, per_second: usize, seconds: usize) -> u64 {
        let send = |name: &'static str| {
            self.world.run_us(1_000_000 / per_second as u64);
            let at = self.world.coordinators(self.table, name.as_bytes())[0];
            let put = Put { deadline_ms: Some(5_000), ..put(name, &order(name, 1)) };
            self.world.send_put(at, self.table, put)
        };
        let requests: Vec<u64> = (0..per_second * seconds).map(named).map(send).collect();
        let is_done = |request| {
            let written = self.world.written(request);
            u64::from(
                written.inspect_err(|it| assert_eq!(it.exceeded(), Some(Exceeded::Rate))).is_ok(),
            )
        };
        requests.into_iter().map(is_done).sum()
    }

    /// The seconds until this many events are published.
    fn seconds_until_published(&mut self, count: u64) -> u64 {
        let is_published = |_: &u64| {
            self.world.run_ms(1_000);
            (1..=3).map(|id| self.world.core(node(id)).counters().published_events).sum::<u64>()
                >= count
        };
        (1..600).find(is_published).expect("the lane advances")
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn lag_causes_no_rounds_and_one_lane_uses_its_node() {
    let mut it = Tracked::far_apart(World::new(1, 3), ConflictPolicy::Register, vec![feed(1)]);
    assert_eq!(it.offer_puts(2_000, 2), 4_000);
    let seconds = it.seconds_until_published(4_000);
    // With 64 tasks at a time, the trims would take 40 s.
    assert!((3..15).contains(&seconds), "{seconds} s");
    it.world.run_ms(5_000);
    let rounds: u64 = (1..=3).map(|id| it.world.core(node(id)).counters().rounds).sum();
    assert!(rounds <= 4_000 * 22 / 10, "{rounds} rounds");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn writers_are_slowed_so_that_the_lag_is_bounded() {
    for (policy, tracking, rate) in [
        (ConflictPolicy::Register, tracking(by_user()), 600),
        (ConflictPolicy::Latest, vec![feed(1)], 100),
        (ConflictPolicy::Siblings, vec![feed(1)], 100),
    ] {
        let mut it = Tracked::far_apart(World::new(1, 3), policy, tracking);
        let done = it.offer_puts(rate, 40);
        let seconds = it.seconds_until_published(done);
        assert!(
            (8 * rate..30 * rate).contains(&(done as usize)) && seconds < 20,
            "{policy:?}: {done} puts, {seconds} s"
        );
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn transactions_are_slowed_too_and_a_refused_one_writes_nothing() {
    let Tracked { world, table } =
        Tracked::far_apart(World::new(1, 3), ConflictPolicy::Register, tracking(by_user()));
    let mut it = Bank { world, table, calls: 0 };
    it.run(node(1), vec![it.put("first", "1")]);
    let send = |call: usize| {
        it.world.run_ms(15);
        let steps =
            (8 * call..8 * call + 8).map(named).map(|name| it.put(name, &order(name, 1))).collect();
        (named(8 * call), it.send(node(1 + call as u64 % 3), steps))
    };
    let mut calls: Vec<_> = (0..1_500).map(send).collect();
    calls.retain(|(_, request)| {
        it.wait(*request).is_err_and(|it| it.exceeded() == Some(Exceeded::Rate))
    });
    assert!((100..1_300).contains(&calls.len()), "{} were throttled", calls.len());
    assert!(calls.iter().take(10).all(|(name, _)| it.read(name).is_empty()));
}

#[test]
fn the_tasks_of_a_lane_leave_the_room_of_clients_free() {
    let world = World::with(2, 3, |config| config.operations_max = 64);
    let mut it = Tracked::far_apart(world, ConflictPolicy::Register, tracking(by_user()));
    assert_eq!(it.offer_puts(80, 4), 320);
}
