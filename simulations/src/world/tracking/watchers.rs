//! Programs that watch feeds. Each follows one lane for a while, stops now and then, and continues from its cursor at any node.

use quoit_core::random::Random;
use quoit_protocol::feed::{FeedEvent, KeyFilter, LaneOutcome, LanePage, LanePosition, ReadLane};
use quoit_protocol::{ClientResponse, value_checksum};
use quoit_ring::ConflictPolicy;
use quoit_ring::tracking::Phase;
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::SimulatedCluster;

use super::{Purpose, TrackingEvent, name};
use crate::invariants::numbers::FeedLane;
use crate::plan::{Tracked, stream};
use crate::workloads;
use crate::world::{Event, World};

/// Maximum time for which a watcher stops, and for which a node holds its request.
const PAUSE_US_MAX: u64 = 2_000_000;
/// Mean number of requests after which a watcher turns to another lane.
const REQUESTS_PER_LANE: u64 = 30;

/// The state of a watcher.
pub(in crate::world) struct Watch {
    /// The table; `None` for a reader of the final phase, which reads one lane to its end.
    table: Option<Tracked>,
    random: Random,
    /// The lane, and the request that continues there.
    cursor: Option<(FeedLane, ReadLane)>,
    /// Selects the session.
    choice: usize,
}

impl Watch {
    pub(super) fn new(table: Tracked, random: Random) -> Self {
        Self { table: Some(table), random, cursor: None, choice: 0 }
    }
}

impl World {
    /// Sends the next request of a watcher.
    pub(super) fn continue_watch(&mut self, cluster: &mut SimulatedCluster, mut watch: Box<Watch>) {
        if watch.cursor.is_none() || watch.random.below(REQUESTS_PER_LANE) == 0 {
            watch.cursor = watch.table.and_then(|table| self.draw_cursor(table, &mut watch.random));
        }
        let Some((_, read)) = &mut watch.cursor else { return self.pause_watch(cluster, watch) };
        read.limit = [1, 5, ReadLane::LIMIT_MAX][watch.random.below(3) as usize];
        read.wait_ms = (watch.random.below(PAUSE_US_MAX) / 1_000) as u32;
        // A session would ask the publisher first.
        let members = &self.newest_record().members;
        let node = members.get(watch.random.below(3 * members.len() as u64) as usize);
        let request = Request::to(node.map(|member| member.id), Box::new(read.clone()));
        self.ask_for_tracking(cluster, watch.choice, Purpose::Watch(watch), request);
    }

    /// Begins to read a lane from its first event to its last one.
    pub(super) fn read_whole_lane(&mut self, cluster: &mut SimulatedCluster, lane: FeedLane) {
        let read = ReadLane::new(lane.table, lane.feed, lane.lane, LanePosition::Oldest);
        let (random, choice) =
            (stream(self.schedule.seed, "last reader", 0), cluster.new_id() as usize);
        let watch = Watch { table: None, random, cursor: Some((lane, read.clone())), choice };
        self.ask_for_tracking(
            cluster,
            choice,
            Purpose::Watch(Box::new(watch)),
            Request::new(Box::new(read)),
        );
    }

    /// A place in the latest feed of a table, in the lane of a key that clients use; `None` if the table has no feed yet.
    fn draw_cursor(&self, table: Tracked, random: &mut Random) -> Option<(FeedLane, ReadLane)> {
        let record = self.newest_record();
        let table = record.table(&name(table))?;
        let tracking = table.tracking.as_ref()?;
        let feed = tracking.feeds.last().filter(|feed| feed.phase != Phase::Preparing)?.id;
        let key = workloads::key(random.below(12) as u32);
        let lane = tracking.lanes.lane_of(record.token(&key.partition));
        let from = [LanePosition::Oldest, LanePosition::End][random.below(2) as usize];
        let filter = (random.below(3) == 0).then(|| KeyFilter {
            partition: key.partition,
            sort: (random.below(2) == 0).then_some(key.sort),
        });
        let read = ReadLane { filter, ..ReadLane::new(table.id, feed, lane, from) };
        Some((FeedLane { table: table.id, feed, lane }, read))
    }

    pub(super) fn on_watch_result(
        &mut self,
        cluster: &mut SimulatedCluster,
        mut watch: Box<Watch>,
        outcome: Result<Answer, OperationError>,
    ) {
        let (lane, read) = watch.cursor.as_mut().expect("the watcher has sent a request");
        let page = match outcome {
            Ok(Answer::Other(ClientResponse::Lane(page))) => page,
            Ok(other) => panic!("{read:?} is answered by {other:?}"),
            Err(error) => {
                (self.tracking.has_failed, self.last_error) = (true, Some(error));
                return self.pause_watch(cluster, watch);
            }
        };
        let (lane, is_judged) = (*lane, self.is_judged_table(lane.table));
        if is_judged {
            self.check_page(lane, read, &page);
        }
        read.from = LanePosition::Number(page.next);
        if watch.table.is_none() {
            if page.events.is_empty() {
                // A value may have expired since the node has answered. The next try gets its event.
                self.tracking.has_failed = page.next < self.checks.numbers.end(lane);
            } else {
                let request = Request::new(Box::new(read.clone()));
                self.ask_for_tracking(cluster, watch.choice, Purpose::Watch(watch), request);
            }
            return;
        }
        self.count_tracking("events watched", page.events.len());
        watch.cursor.take_if(|_| page.outcome != LaneOutcome::Open);
        match watch.cursor.is_none() || watch.random.below(8) == 0 {
            true => self.pause_watch(cluster, watch),
            false => self.plan_in(cluster, 1_000, Event::Tracking(TrackingEvent::Watch(watch))),
        }
    }

    /// Stops a watcher for a while. It continues with another session.
    fn pause_watch(&mut self, cluster: &mut SimulatedCluster, mut watch: Box<Watch>) {
        watch.choice += 1;
        let pause_us = watch.random.below(PAUSE_US_MAX);
        self.plan_in(cluster, pause_us, Event::Tracking(TrackingEvent::Watch(watch)));
    }

    /// Checks the answer to a read. No run is long enough for an event to expire.
    fn check_page(&mut self, lane: FeedLane, read: &ReadLane, page: &LanePage) {
        let record = self.record.as_ref().expect("the cluster has a record");
        let observed = self.tracking.feeds.get(&(lane.table, lane.feed));
        let is_interrupted = observed.is_some_and(|it| it.feed.is_interrupted);
        let numbers = &mut self.checks.numbers;
        numbers.on_events(
            lane,
            page.events.iter().map(|(number, event)| (*number, event)),
            "a reader",
        );
        let begins_right = match read.from {
            LanePosition::Oldest => page.first == 1,
            LanePosition::Number(number) => page.first == number,
            LanePosition::End => page.first <= numbers.end(lane),
        };
        let is_intact = |(_, event): &(u64, FeedEvent)| {
            let token = record.token(&event.key.partition);
            let mut values = event.old.iter().chain(&event.new);
            observed.is_some_and(|it| it.lanes.lane_of(token) == lane.lane)
                && values.all(|it| it.checksum == value_checksum(token, &it.value))
        };
        let is_answered = matches!(page.outcome, LaneOutcome::Open | LaneOutcome::Ended);
        numbers
            .verdict
            .expect(is_answered && begins_right && page.events.iter().all(is_intact), || {
                format!("{:.2000}", format!("{read:?} gets {page:?}"))
            });
        let got = Vec::from_iter(page.events.iter().map(|(number, _)| *number));
        let is_wanted = |event: &FeedEvent| {
            let is_of_key =
                |it: &KeyFilter| it.sort.as_ref().is_none_or(|sort| *sort == event.key.sort);
            read.filter
                .as_ref()
                .is_none_or(|it| it.partition == event.key.partition && is_of_key(it))
        };
        numbers.on_read(lane, (page.first, page.next), &got, is_wanted);
        if page.outcome == LaneOutcome::Ended && !is_interrupted {
            let is_exact = self.tables.policy_of(lane.table) == Some(ConflictPolicy::Register);
            numbers.on_ended(lane, page.next, is_exact);
        }
    }
}
