//! The due job: it finds the work that no message announces, and measures the lag.

use bytes::Bytes;
use quoit_core::lane::LaneId;
use quoit_core::peer::PeerMessage;
use quoit_core::tasks::{KeyTask, PeerTask, PutCondition};
use quoit_core::{Effect, StorageRequest};
use quoit_protocol::feed::{EventKind, lag_entry};
use quoit_protocol::{Expiry, Write};
use quoit_ring::tracking::Lane;
use quoit_ring::{ConflictPolicy, TableId};

use super::{Tracked, feed};
use crate::world::{Callers, Put, World, key, named, node, options, plain_put_of, put};

impl Tracked {
    /// The lag in the status of each running node.
    pub(super) fn lags_ms(&mut self) -> Vec<u64> {
        let (world, name) = (&mut self.world, lag_entry(self.table));
        let running = world.running_ids();
        let lag = |id| {
            let now = world.machine(id).now(world.time_us());
            let counters = world.core_mut(id).status(Default::default(), now).counters;
            counters.into_iter().find(|(it, _)| *it == name).expect("the table is tracked").1
        };
        running.into_iter().map(lag).collect()
    }

    /// Stops a lane without events, by a state that no publisher can read; or lets the lane go on.
    pub fn set_lane_stopped(&mut self, lane: Lane, is_stopped: bool) {
        let key = LaneId { table: self.table, lane }.state_key();
        let head = self.world.head(node(1), self.tracking().log, &key.partition);
        let value = is_stopped.then(|| Bytes::from_static(b"\0 no state"));
        let task = KeyTask::Put { value, expires: None, condition: PutCondition::Any };
        self.world.tell(node(2), node(1), Box::new(PeerTask { head, key, task }));
        self.world.run_ms(100);
    }

    fn lane_of(&self, name: &str) -> Lane {
        self.tracking().lanes.lane_of(self.world.record(node(1)).token(name.as_bytes()))
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_mass_expiry_is_published_once_and_each_key_is_settled_by_one_replica() {
    const KEYS: usize = 400;
    let mut it = Tracked::new(1, vec![feed(2)]);
    let write = |number| Put { ttl_ms: Some(3_000), ..put(named(number), "v") };
    for first in (0..KEYS).step_by(50) {
        let send = |number| it.world.send_put(node(1), it.table, write(number));
        for request in (first..first + 50).map(send).collect::<Vec<_>>() {
            it.world.written(request).expect("all nodes run");
        }
    }
    it.world.run_ms(2_000);
    assert_eq!(it.lags_ms(), [0; 3], "a value that will expire is no lag");
    let rounds =
        |world: &World| (1..=3).map(|id| world.core(node(id)).counters().rounds).sum::<u64>();
    let before = rounds(&it.world);
    it.world.run_ms(4_000);
    let expired = it.stored_events().into_iter().filter(|event| event.kind == EventKind::Expire);
    assert_eq!((expired.count(), it.lags_ms()), (KEYS, vec![0; 3]));
    // Each key needs one round for its expiry, and one for its trim.
    assert!(rounds(&it.world) - before < 3 * KEYS as u64, "{}", rounds(&it.world) - before);
}

#[test]
fn events_are_published_although_every_node_crashes_at_any_moment_after_the_write() {
    for delay_us in (0..12_000).step_by(1_500) {
        let mut it = Tracked::new(2, vec![feed(1)]);
        it.world.put(node(1), it.table, put("k", "a")).expect("all nodes run");
        it.world.run_us(delay_us);
        (1..=3).for_each(|id| it.world.crash(node(id), false));
        it.world.recover_all();
        it.world.run_ms(9_000);
        assert_eq!(it.shown_events(), ["put k:  -> a"], "{delay_us}");
        assert_eq!((it.lane_state(Lane(0)).events.len(), it.lags_ms()), (0, vec![0; 3]));
    }
}

#[test]
fn a_lane_that_is_stuck_shows_as_lag_and_hides_no_other_lane() {
    let mut it = Tracked::new(3, vec![feed(2)]);
    it.set_lane_stopped(Lane(0), true);
    let (stuck, free): (Vec<_>, Vec<_>) =
        (0..40).map(named).partition(|name| it.lane_of(name) == Lane(0));
    for name in &stuck {
        it.world.put(node(1), it.table, put(name, "v")).expect("all nodes run");
    }
    let expiring = Put { ttl_ms: Some(100), ..put(free[0], "v") };
    it.world.put(node(1), it.table, expiring).expect("all nodes run");
    it.world.run_ms(4_000);
    let feed = it.tracking().feeds[0].id;
    assert_eq!(it.lane_state(Lane(1)).next_number(feed), 3, "the put and the expiry");
    assert!(it.lags_ms().iter().all(|lag| (3_400..4_500).contains(lag)), "{:?}", it.lags_ms());
    it.set_lane_stopped(Lane(0), false);
    it.world.run_ms(5_000);
    assert_eq!((it.stored_events().len(), it.lags_ms()), (stuck.len() + 2, vec![0; 3]));
}

#[test]
fn a_replica_that_has_missed_a_trim_leaves_the_due_list_without_repair() {
    let mut it = Tracked::new(4, vec![feed(1)]);
    it.set_lane_stopped(Lane(0), true);
    for number in 0..6 {
        it.world.put(node(1), it.table, put(named(number), "v")).expect("all nodes run");
    }
    it.world.run_ms(100);
    it.world.isolate(node(3));
    it.set_lane_stopped(Lane(0), false);
    it.world.run_ms(8_000);
    assert!(matches!(it.lags_ms()[..], [0, 0, lag] if lag > 7_000), "{:?}", it.lags_ms());
    it.world.recover_all();
    it.world.run_ms(8_000);
    assert_eq!((it.stored_events().len(), it.lags_ms()), (6, vec![0; 3]));
}

#[test]
fn a_cluster_without_a_tracked_table_searches_no_due_list_and_offers_nothing() {
    let (mut world, table) = World::with_table(5, 3, options(ConflictPolicy::Latest));
    world.seen = Some(Vec::new());
    world.put(node(1), table, put("k", "a")).expect("all nodes run");
    world.run_ms(3_000);
    for (_, effect) in world.seen.take().expect("set above") {
        let is_for_feeds = matches!(
            effect,
            Effect::ToStorage {
                request: StorageRequest::Due(_) | StorageRequest::FlagTables(_),
                ..
            } | Effect::ToPeer { message: PeerMessage::Offer(_) | PeerMessage::AskFlag(_), .. }
        );
        assert!(!is_for_feeds, "{effect:?}");
    }
}

/// Number of the values that expire together.
const EXPIRING: usize = 2_000;

/// A table with a feed whose values expire at this moment, and a table without a feed. The disks take 8,000 writes a second, and tell
/// their cores that requests wait too long.
fn at_a_mass_expiry() -> (Tracked, TableId) {
    let mut it = Tracked::new(1, vec![feed(2)]);
    let other = it.world.table("other", options(ConflictPolicy::Register));
    it.world.start_sessions();
    for id in it.world.ids() {
        let layout = &mut it.world.machine_mut(id).layout;
        (layout.batch_requests_max, layout.reported_step_us) = (4, Some(10_000));
    }
    let at_ms = it.world.get(node(1), other, "k").expect("all nodes run").time.wall().0 + 5_000;
    let ends_us = it.world.time_us() + 5_000_000;
    for first in (0..EXPIRING).step_by(100) {
        let write = |number| Put { expiry: Expiry::AtMs(at_ms), ..put(named(number), "v") };
        let send = |number| it.world.send_put(node(1), it.table, write(number));
        for request in (first..first + 100).map(send).collect::<Vec<_>>() {
            it.world.written(request).expect("all nodes run");
        }
    }
    it.world.run_us(ends_us - it.world.time_us());
    (it, other)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_mass_expiry_leaves_most_of_the_time_to_clients() {
    let (mut it, other) = at_a_mass_expiry();
    let mut callers = Callers::new(4, 0, move |number| plain_put_of(other, &number.to_string()));
    let done_in = |milliseconds| {
        callers.run_ms(&mut it.world, milliseconds);
        callers.finish(&mut it.world).done
    };
    // The due job begins a second after the expiry.
    let [before, _, beside] = [1_000, 500, 1_000].map(done_in);
    assert!(before > 500 && 4 * beside >= 3 * before, "{before} puts a second, then {beside}");
    it.world.run_ms(20_000);
    assert_eq!((it.stored_events().len(), it.lags_ms()), (2 * EXPIRING, vec![0; 3]));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn expiry_keeps_up_with_clients_that_write_values_which_expire() {
    for (expiry, keeps_up) in [(Expiry::AfterMs(60_000), true), (Expiry::Never, false)] {
        let (mut it, _) = at_a_mass_expiry();
        let table = it.table;
        let mut callers = Callers::new(24, 0, move |number| {
            let key = key(&number.to_string());
            Write::new(table, key, Some("v".into()), Bytes::new(), expiry, false).into()
        });
        // The due job begins a second after the expiry, with its next search.
        it.world.run_ms(1_400);
        callers.run_ms(&mut it.world, 800);
        let sets = it.world.sets(node(1), table);
        let deleted = sets.iter().filter(|(_, set)| set.value_bytes() == 0).count();
        let written = callers.seen.done;
        assert_eq!(deleted >= written, keeps_up, "{expiry:?}: {deleted} for {written} writes");
    }
}
