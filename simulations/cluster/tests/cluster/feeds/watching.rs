//! Reads of lanes.

use quoit_core::Effect;
use quoit_core::event::{ConnectionId, Event};
use quoit_core::peer::PeerMessage;
use quoit_protocol::feed::{
    KeyFilter, LaneOutcome, LanePage, LanePosition, ReadLane, lane_partition,
};
use quoit_protocol::{ChangeTables, ClientResponse, Failure, FailureCode, TableChange};
use quoit_ring::tracking::{Feed, FeedId, FeedOptions, Lane, TrackingChange};
use quoit_ring::{ConflictPolicy, NodeId};

use super::{Tracked, feed, shown};
use crate::closings::{begin, finish, often, recover_without};
use crate::removals::accept_losses;
use crate::world::{World, named, node, put};

impl Tracked {
    /// A read of the only lane of the latest feed.
    fn lane_read(&self, from: LanePosition) -> ReadLane {
        let feed = self.tracking().feeds.last().expect("the table has had a feed").id;
        ReadLane::new(self.table, feed, Lane(0), from)
    }

    fn send_read(&mut self, at: NodeId, mut read: ReadLane) -> u64 {
        read.head = self.world.head(at, self.table, &read.partition);
        read.head.deadline_ms += read.wait_ms;
        self.world.send(at, Box::new(read))
    }

    fn lane_page(&mut self, request: u64) -> Result<LanePage, Failure> {
        match self.world.wait(request) {
            ClientResponse::Lane(page) => Ok(page),
            ClientResponse::Failure(failure) => Err(failure),
            other => panic!("{other:?}"),
        }
    }

    fn read_page(&mut self, at: NodeId, read: ReadLane) -> LanePage {
        let request = self.send_read(at, read);
        self.lane_page(request).expect("a majority runs")
    }

    /// The nodes in the order in which they become the lane's publisher.
    fn publishers_in_order(&self) -> Vec<NodeId> {
        self.world.coordinators(self.table, &lane_partition(self.table, Lane(0)))
    }

    /// Writes these keys, so that each has a batch of its own.
    fn write_apart(&mut self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            self.world.put(node(1), self.table, put(named(number), "v")).expect("all nodes run");
            self.world.run_ms(30);
        }
    }
}

fn waiting(read: ReadLane) -> ReadLane {
    ReadLane { wait_ms: 10_000, ..read }
}

fn numbers(page: &LanePage) -> Vec<u64> {
    page.events.iter().map(|(number, _)| *number).collect()
}

#[test]
fn a_parked_read_gets_a_write_within_three_times_its_latency_and_other_nodes_follow() {
    let mut it = Tracked::new(1, vec![feed(1)]);
    it.write_apart(0..1);
    it.world.run_ms(500);
    let (nodes, read) = (it.publishers_in_order(), waiting(it.lane_read(LanePosition::Number(2))));
    let requests: Vec<u64> = nodes.iter().map(|at| it.send_read(*at, read.clone())).collect();
    it.world.run_ms(2_550);
    assert!(requests.iter().all(|request| it.world.answer(*request).is_none()));

    let (began, at) = (it.world.time_us(), it.world.primaries(it.table, "k")[0]);
    it.world.put(at, it.table, put("k", "a")).expect("all nodes run");
    let acknowledged = it.world.time_us();
    for (request, limit_us) in
        requests.into_iter().zip([3 * (acknowledged - began), 150_000, 150_000])
    {
        let page = it.lane_page(request).expect("all nodes run");
        assert_eq!((shown(&page.events[0].1).as_str(), page.next), ("put k:  -> a", 3));
        assert!(it.world.time_us() - acknowledged <= limit_us);
    }
}

#[test]
fn every_node_returns_all_events_page_by_page_whatever_the_limits() {
    let mut it = Tracked::new(2, vec![feed(1)]);
    for number in 0..60 {
        it.world.send_put(node(1), it.table, put(named(number % 7), &number.to_string()));
        it.world.run_us(700);
    }
    it.world.run_ms(500);
    let stored = it.stored_events();
    for (at, limit, bytes_max) in [(1, 1_000, 1 << 20), (2, 7, 1 << 20), (3, 1_000, 1)] {
        let (mut events, mut from) = (Vec::new(), LanePosition::Oldest);
        while events.len() < 60 {
            let page = it.read_page(node(at), ReadLane { limit, bytes_max, ..it.lane_read(from) });
            assert_eq!(numbers(&page), Vec::from_iter(events.len() as u64 + 1..page.next));
            assert!((1..=limit.min(bytes_max) as usize).contains(&page.events.len()));
            from = LanePosition::Number(page.next);
            events.extend(page.events.into_iter().map(|(_, event)| event));
        }
        assert_eq!(events, stored);
    }
}

#[test]
fn a_filtered_read_waits_for_its_key_and_passes_the_others() {
    let mut it = Tracked::new(3, vec![feed(1)]);
    let filter = Some(KeyFilter { partition: named(2).into(), sort: None });
    let (at, read) = (it.publishers_in_order()[0], waiting(it.lane_read(LanePosition::End)));
    let request = it.send_read(at, ReadLane { filter: filter.clone(), ..read });
    it.world.run_ms(50);
    it.write_apart(0..5);
    assert_eq!(numbers(&it.lane_page(request).expect("all nodes run")), [3]);
    let page = it
        .read_page(at, ReadLane { filter, wait_ms: 300, ..it.lane_read(LanePosition::Number(4)) });
    assert_eq!((page.events.len(), page.next), (0, 6));
}

#[test]
fn a_node_with_an_outdated_tail_reads_the_state_before_it_refuses_a_number() {
    let mut it = Tracked::new(4, vec![feed(1)]);
    let at = it.publishers_in_order()[2];
    assert_eq!(it.read_page(at, it.lane_read(LanePosition::End)).first, 1);
    it.write_apart(0..3);
    assert_eq!(numbers(&it.read_page(at, it.lane_read(LanePosition::Number(3)))), [3]);
    it.write_apart(3..4);
    assert_eq!(it.read_page(at, it.lane_read(LanePosition::End)).first, 5);
    for beyond in [6, u64::MAX] {
        let page = it.read_page(at, waiting(it.lane_read(LanePosition::Number(beyond))));
        assert_eq!(page.outcome, LaneOutcome::BeyondEnd);
    }
}

#[test]
fn discarded_events_end_their_reads_and_the_next_feed_is_read_at_once() {
    let mut it = Tracked::new(11, vec![feed(1)]);
    it.write_apart(0..3);
    let (nodes, read) = (it.publishers_in_order(), waiting(it.lane_read(LanePosition::Number(4))));
    let parked = it.send_read(nodes[0], read);
    // This node keeps the tail, and has no reason to read the state again.
    assert_eq!(it.read_page(nodes[1], it.lane_read(LanePosition::End)).first, 4);
    for change in [TrackingChange::DiscardEvents, feed(1)] {
        let (name, since) = ("t".to_owned(), it.world.record(node(1)).epoch);
        let change = TableChange::Track { name, tracking: vec![change], since };
        it.world.change_tables(node(1), change);
        it.world.run_ms(2_000);
    }
    assert_eq!(it.lane_page(parked).map(|page| page.outcome), Ok(LaneOutcome::Expired));
    it.write_apart(3..4);
    for at in nodes {
        assert_eq!(numbers(&it.read_page(at, it.lane_read(LanePosition::Oldest))), [1]);
    }
}

#[test]
fn a_publisher_that_is_cut_off_sends_its_readers_to_other_nodes() {
    let mut it = Tracked::new(5, vec![feed(1)]);
    let (nodes, read) = (it.publishers_in_order(), waiting(it.lane_read(LanePosition::Number(1))));
    let request = it.send_read(nodes[0], read.clone());
    it.world.run_ms(100);
    it.world.isolate(nodes[0]);
    assert_eq!(it.lane_page(request).map_err(|it| it.code), Err(FailureCode::Unavailable));
    it.world.put(nodes[1], it.table, put("k", "a")).expect("a majority runs");
    assert_eq!(numbers(&it.read_page(nodes[1], read)), [1]);
}

#[test]
fn an_expired_event_is_never_skipped_and_the_oldest_is_the_first_that_stays() {
    let mut it = Tracked::new(6, vec![feed(1)]);
    let set_clocks = |it: &mut Tracked, ms: u64| {
        it.world.run_ms(500);
        it.world.ids().into_iter().for_each(|id| it.world.skew(id, ms as i64));
        it.world.run_ms(11_000);
    };
    let bounds = |it: &mut Tracked| {
        let page =
            it.read_page(node(2), ReadLane { limit: 0, ..it.lane_read(LanePosition::Oldest) });
        (page.first, page.end)
    };
    it.write_apart(0..11);
    set_clocks(&mut it, 600_000);
    it.write_apart(11..16);
    assert_eq!(bounds(&mut it), (1, 17));

    // The first events have less than a minute left.
    set_clocks(&mut it, Feed::RETENTION_MS - 70_000);
    assert_eq!(bounds(&mut it), (12, 17));
    assert_eq!(it.read_page(node(3), it.lane_read(LanePosition::Number(1))).events.len(), 16);

    set_clocks(&mut it, Feed::RETENTION_MS);
    for expired in [1, 11] {
        let page = it.read_page(node(3), it.lane_read(LanePosition::Number(expired)));
        assert_eq!((page.outcome, page.events.len()), (LaneOutcome::Expired, 0));
    }
    assert_eq!(
        numbers(&it.read_page(node(1), it.lane_read(LanePosition::Oldest))).first(),
        Some(&12)
    );
    set_clocks(&mut it, 2 * Feed::RETENTION_MS);
    assert_eq!(bounds(&mut it), (17, 17));
}

#[test]
fn parked_reads_are_limited_leave_room_for_operations_and_end_with_their_connection() {
    let mut it = Tracked::new(7, vec![feed(1)]);
    let read = waiting(it.lane_read(LanePosition::Number(1)));
    let requests: Vec<u64> = (0..10_000).map(|_| it.send_read(node(1), read.clone())).collect();
    it.world.run_ms(50);
    let core = it.world.core(node(1));
    assert_eq!((core.watch_count(), core.operation_count_of(ConnectionId(1))), (4_096, 0));
    let failure = it.lane_page(requests[4_096]).expect_err("it is one too many");
    assert!(failure.message.contains("watches 4096 lanes"), "{failure:?}");

    it.world.pass_event(node(1), Event::ClientClosed { connection: ConnectionId(1) });
    it.world.run_ms(1);
    assert_eq!(it.world.core(node(1)).watch_count(), 0);
    let request = it.send_read(node(1), read);
    it.world.run_ms(50);
    it.world.core_mut(node(1)).drain();
    assert_eq!(it.lane_page(request).map_err(|it| it.code), Err(FailureCode::NotServing));
}

#[test]
fn a_read_of_an_unknown_lane_number_or_feed_is_refused() {
    let mut it = Tracked::new(8, vec![feed(1)]);
    let read = it.lane_read(LanePosition::End);
    for (wrong, code) in [
        (ReadLane::new(it.table, read.feed, Lane(1), read.from), FailureCode::Invalid),
        (ReadLane { partition: "k".into(), ..read.clone() }, FailureCode::Invalid),
        (it.lane_read(LanePosition::Number(0)), FailureCode::Invalid),
        (ReadLane { feed: FeedId(99), ..read.clone() }, FailureCode::NotServing),
    ] {
        let request = it.send_read(node(1), wrong);
        assert_eq!(it.lane_page(request).map_err(|it| it.code), Err(code));
    }
    assert_eq!(
        it.read_page(node(1), ReadLane { feed: FeedId(0), ..read }).outcome,
        LaneOutcome::Expired
    );
}

#[test]
fn a_feed_that_is_turned_off_gives_its_last_events_and_then_its_end() {
    let mut it = Tracked::new(9, vec![feed(1)]);
    it.write_apart(0..2);
    let parked = it.send_read(node(3), waiting(it.lane_read(LanePosition::Number(3))));
    let (tracking, since) = (vec![TrackingChange::DisableFeed], it.world.record(node(1)).epoch);
    let change = TableChange::Track { name: "t".to_owned(), tracking, since };
    it.world.send(node(1), ChangeTables::new(change).within_ms(10_000));
    assert_eq!(it.lane_page(parked).map(|page| page.outcome), Ok(LaneOutcome::Ended));
    for (from, outcome) in [(1, LaneOutcome::Open), (2, LaneOutcome::Ended)] {
        let read = ReadLane { limit: 1, ..it.lane_read(LanePosition::Number(from)) };
        let page = it.read_page(node(3), read);
        assert_eq!((numbers(&page), page.outcome), (vec![from], outcome));
    }
}

#[test]
fn the_readers_of_many_lanes_cause_few_operations_at_a_time() {
    let mut it = Tracked::new(10, vec![feed(256)]);
    let (table, feed) = (it.table, it.lane_read(LanePosition::End).feed);
    let read = |lane| ReadLane::new(table, feed, Lane(lane), LanePosition::End);
    let requests: Vec<u64> = (0..=255).map(|lane| it.send_read(node(1), read(lane))).collect();
    it.world.run_until("all are answered", |world| {
        assert!(world.core(node(1)).operation_count() <= 64);
        requests.iter().all(|request| world.answer(*request).is_some())
    });
    assert!(requests.into_iter().all(|request| it.lane_page(request).is_ok()));
}

#[test]
fn each_event_has_the_retention_of_its_time_and_no_gap_follows_the_oldest() {
    const HOUR_MS: u64 = 3_600_000;
    let mut it = Tracked::new(6, vec![feed(1)]);
    for (hours, keys) in [(720, 0..3), (1, 3..6), (48, 6..9)] {
        let mut options = FeedOptions::default();
        options.retention_ms = Some(hours * HOUR_MS);
        let tracking = vec![TrackingChange::EnableFeed(options)];
        let since = it.world.record(node(1)).epoch;
        let change = TableChange::Track { name: "t".to_owned(), tracking, since };
        it.world.send(node(1), ChangeTables::new(change).within_ms(10_000));
        it.world.run_ms(500);
        it.write_apart(keys);
        it.world.run_ms(500);
    }
    for (hours, oldest) in [(0, 1), (2, 7), (47, 7), (49, 10)] {
        it.world.ids().into_iter().for_each(|id| it.world.skew(id, hours * HOUR_MS as i64));
        it.world.run_ms(11_000);
        assert_eq!(it.read_page(node(2), it.lane_read(LanePosition::Oldest)).first, oldest);
        let brief = it.read_page(node(3), it.lane_read(LanePosition::Number(4)));
        assert_eq!(brief.outcome == LaneOutcome::Expired, hours > 0);
    }
}

#[test]
fn a_side_without_the_voters_keeps_events_for_the_longest_retention() {
    let mut it = Tracked::in_world(World::new(6, 5), ConflictPolicy::Register, vec![feed(1)]);
    let side = it.publishers_in_order()[..2].to_vec();
    let is_on_side =
        |key: &&str| side.iter().all(|id| it.world.primaries(it.table, key).contains(id));
    let key = (0..50).map(named).find(is_on_side).expect("some key has these replicas");
    let write = |it: &mut Tracked| {
        it.world.run_ms(15_000);
        it.world.put(side[0], it.table, put(key, "v")).expect("it has a majority");
        it.world.run_ms(5_000);
        it.world.recover_all();
        let state = it.lane_state(Lane(0));
        (state.expires.wall().0 - state.made_until.wall().0 + 60_000) / Feed::RETENTION_MS
    };
    it.world.cut_off(&side);
    assert_eq!([write(&mut it), write(&mut it)], [30, 1], "days while cut off, and afterwards");
}

/// Only the first publisher has accepted its batch. The others give the number to another event, and then are lost.
#[test]
fn a_batch_that_comes_back_after_a_loss_gives_no_number_again() {
    let world = World::sized(1, 5, 1, often);
    let mut it = Tracked::in_world(world, ConflictPolicy::Register, vec![feed(1)]);
    let [first, second, third] = it.publishers_in_order()[..] else { panic!("N is 3") };
    let log = it.tracking().log;
    it.world.seen = Some(Vec::new());
    it.world.send_put(first, it.table, put("early", "v"));
    it.world.run_until("the batch is proposed", |world| {
        world.seen.iter().flatten().any(|(id, effect)| {
            matches!(effect, Effect::ToPeer { message: PeerMessage::AcceptKey(it), .. }
                if *id == first && it.head.table == log)
        })
    });
    it.world.seen = None;
    it.world.isolate(first);
    it.world.put(second, it.table, put("late", "v")).expect("a majority runs");
    it.world.run_ms(10_000);
    let read = it.lane_read(LanePosition::Number(1));
    let before = it.read_page(second, read.clone()).events;
    assert_eq!(shown(&before[0].1), "put late:  -> v");

    it.world.recover_all();
    [second, third].into_iter().for_each(|id| it.world.crash(id, true));
    let living = it.world.running_ids();
    it.world.run_ms(3_000);
    let living = Vec::from_iter(living.iter().map(|id| id.0));
    recover_without(&mut it.world, &[second.0, third.0], &living);
    begin(&mut it.world, first.0, Vec::new());
    finish(&mut it.world, first.0, |world| accept_losses(world, &living));
    it.world.run_ms(5_000);
    let page = it.read_page(first, read);
    assert_eq!((page.outcome, page.events), (LaneOutcome::Expired, Vec::new()));
}
