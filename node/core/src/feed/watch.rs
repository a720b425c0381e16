//! Serves the reads of lanes ([`ReadLane`](quoit_protocol::feed::ReadLane)).
//!
//! A node keeps the **tail** of each lane that is being read: the latest state that it knows. A read at the end of the lane is
//! **parked**. The publisher learns the next state as it appends it. All nodes also read the state again at intervals, because
//! any of them may be asked, and because a publisher may have been replaced without knowing it.
//!
//! Invariant: a page has no gap, and an event is reported as expired only if a majority lacks it. A batch is stored before the
//! next state is appended. So a scan that begins after a state was decided finds all earlier batches that have not expired.
//!
//! | file | job |
//! |---|---|
//! | this one | keeps the reads, their timers and their limits, and asks for states and batches |
//! | `read` | the decisions of one read |
//! | `memory` | tails, and the batches that were seen lately |

mod memory;
mod read;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use quoit_protocol::feed::{LaneOutcome, LanePage};
use quoit_protocol::rights::Rights;
use quoit_protocol::share::{SHARE_IS_USED, Tenant};
use quoit_protocol::{ClientResponse, Failure, FailureCode};
use quoit_ring::TableId;
use quoit_ring::tracking::{FeedId, Phase};
use quoit_storage::engine::Direction;

use self::memory::{RecentBatches, Tail};
pub(crate) use self::read::LaneRead;
use self::read::{Step, Wanted};
use crate::event::ConnectionId;
use crate::messages::lane::{LaneId, LaneState};
use crate::messages::operation::{Job, Origin, not_done};
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::in_flight::InFlight;
use crate::turn::own_requests::{OwnAction, OwnAnswer, OwnRequest};

/// Maximum number of unanswered reads of lanes at a node.
const READS_MAX: usize = 16_384;
/// Maximum number of unanswered reads of lanes on one connection.
const READS_PER_CLIENT_MAX: usize = 4_096;
/// Maximum number of reads of states that are in progress. These and the scans are operations, which clients need room for.
const STATE_READS_MAX: usize = 64;
/// Maximum number of scans of stored batches that are in progress.
const SCANS_MAX: usize = 32;
/// Interval at which the publisher reads the state of a lane with parked reads, in milliseconds.
const PUBLISHER_POLL_MS: u64 = 1_000;
/// Interval at which other nodes read the state of a lane with parked reads, in milliseconds.
const POLL_MS: u64 = 100;
/// Deadline of the read of a lane's state, in milliseconds.
const STATE_READ_MS: u64 = 3_000;
/// How long a tail is kept without parked reads, in milliseconds.
const IDLE_MS: u64 = 10_000;
/// Maximum size of the events that one new state sends to waiting reads. Further reads get an empty page and ask again, at the
/// pace of their connections.
const WAKE_BYTES_MAX: usize = 16 << 20;

/// All reads of lanes at this node.
#[derive(Default)]
pub(crate) struct Watches {
    reads: BTreeMap<u64, LaneRead>,
    of_client: InFlight,
    lanes: BTreeMap<LaneId, WatchedLane>,
    batches: RecentBatches,
    timers: BTreeSet<(Instant, Timer)>,
    /// The reads that wait for room to scan, oldest first.
    queued: VecDeque<u64>,
    /// The lanes that wait for room to read their states, oldest first.
    queued_lanes: VecDeque<LaneId>,
    /// The unanswered requests for the states of lanes, by their numbers.
    state_reads: BTreeMap<u64, LaneId>,
    /// The reads whose scans are in progress. A scan has the number of its read.
    scans: BTreeSet<u64>,
    /// The latest number of a read or of a request for a state.
    number: u64,
}

/// A lane that was read lately.
struct WatchedLane {
    log: TableId,
    tail: Option<Tail>,
    /// When the tail was last known to be the lane's state.
    confirmed: Instant,
    /// Whether this node was the lane's publisher when the latest read arrived.
    is_publisher: bool,
    /// Whether another node has appended the latest batch.
    is_published_elsewhere: bool,
    parked: BTreeSet<u64>,
    /// The reads that need a state which is read after their arrival.
    waiting: Vec<u64>,
    refresh: Option<Refresh>,
    timer: Option<Instant>,
}

/// A read of a lane's state that is queued or in progress.
struct Refresh {
    /// The reads that had arrived when it began.
    waiting: Vec<u64>,
    /// The latest feed that had ended when it began. The state has all events of that feed.
    ended: Option<FeedId>,
    /// Whether this node has appended a batch since it began.
    is_overtaken: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// A parked read has waited for long enough.
    Read(u64),
    /// A lane's state is read again or, without parked reads, its tail is forgotten.
    Lane(LaneId),
}

impl Watches {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Number of unanswered reads.
    pub(crate) fn count(&self) -> usize {
        self.reads.len()
    }

    /// The failure for a client whose read would exceed a limit.
    pub(crate) fn refusal(&self, connection: ConnectionId, rights: &Rights) -> Option<Failure> {
        let of_client = self.of_client.count(connection);
        let reason = if self.reads.len() >= READS_MAX {
            format!("this node serves {READS_MAX} watched lanes, its maximum: end other watches")
        } else if of_client >= READS_PER_CLIENT_MAX {
            format!(
                "this client watches {READS_PER_CLIENT_MAX} lanes at this node, its maximum: end other watches"
            )
        } else if !self.of_client.has_room_for(rights.tenant(), self.reads.len(), READS_MAX) {
            format!("{} has its share of this node's watches, and {SHARE_IS_USED}", rights.name())
        } else {
            return None;
        };
        Some(Failure { retry_after_ms: 1_000, ..not_done(FailureCode::Overloaded, reason) })
    }

    pub(crate) fn on_read(
        &mut self,
        read: LaneRead,
        tenant: Tenant,
        is_publisher: bool,
        turn: &mut Turn<'_>,
    ) {
        self.number += 1;
        let (id, lane) = (self.number, read.lane);
        self.forget_if_discarded(lane, turn);
        self.lanes.entry(lane).or_insert_with(|| WatchedLane::new(read.log)).is_publisher =
            is_publisher;
        self.of_client.begin(tenant, read.client.0, id);
        self.reads.insert(id, read);
        self.advance(id, turn);
        self.tend(lane, turn);
    }

    /// Ends the reads of a client that has disconnected. Each is answered, because the driver counts requests until then.
    pub(crate) fn on_client_closed(&mut self, connection: ConnectionId, turn: &mut Turn<'_>) {
        for id in self.of_client.take(connection) {
            self.answer_empty(id, LaneOutcome::Open, turn);
        }
    }

    /// This node has appended a batch.
    pub(crate) fn on_appended(&mut self, id: LaneId, state: &LaneState, turn: &mut Turn<'_>) {
        self.forget_if_discarded(id, turn);
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        lane.is_published_elsewhere = false;
        if lane.tail.as_ref().is_none_or(|tail| tail.sequence < state.sequence) {
            lane.refresh.iter_mut().for_each(|refresh| refresh.is_overtaken = true);
            lane.adopt(id, state, &mut self.batches, turn.instant());
            self.wake(id, Vec::new(), turn);
        }
        self.tend(id, turn);
    }

    pub(crate) fn on_answer(&mut self, number: u64, answer: OwnAnswer, turn: &mut Turn<'_>) {
        let OwnAnswer::Response(response) = answer else { unreachable!("watches give no tasks") };
        if let Some(&lane) = self.state_reads.get(&number) {
            self.forget_if_discarded(lane, turn);
        }
        if let Some(lane) = self.state_reads.remove(&number) {
            self.on_state(lane, response, turn);
            self.tend(lane, turn);
            return self.read_states(turn);
        }
        self.scans.remove(&number);
        self.on_batches(number, response, turn);
        while self.scans.len() < SCANS_MAX
            && let Some(id) = self.queued.pop_front()
        {
            self.resume(id, turn);
        }
    }

    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        while let Some(&(at, timer)) = self.timers.first().filter(|(at, _)| *at <= turn.instant()) {
            self.timers.remove(&(at, timer));
            match timer {
                Timer::Read(id) => self.resume(id, turn),
                Timer::Lane(lane) => self.tend(lane, turn),
            }
        }
    }

    fn on_state(&mut self, id: LaneId, response: ClientResponse, turn: &mut Turn<'_>) {
        let lane = self.lanes.get_mut(&id).expect("a lane is kept while its state is read");
        let refresh = lane.refresh.take().expect("the state was being read");
        let state = match response {
            ClientResponse::Got(got) => {
                LaneState::decode(got.siblings.first().map(|it| &it.value[..])).ok_or_else(damaged)
            }
            ClientResponse::Failure(failure) => Err(failure),
            other => unreachable!("a read is not answered by {other:?}"),
        };
        let state = match state {
            Ok(state) => state.unless_interrupted(
                turn.cluster.table(id.table).and_then(|it| it.tracking.as_deref()),
            ),
            // Parked reads are refused too: this node may be stopping or cut off, and another one may have events for them.
            Err(failure) => {
                for read in mem::take(&mut lane.parked).into_iter().chain(refresh.waiting) {
                    self.answer(read, failure.clone().into(), turn);
                }
                return;
            }
        };
        let known = lane.tail.as_ref().map(|tail| tail.sequence);
        let is_later = known.is_none_or(|known| known < state.sequence);
        lane.is_published_elsewhere |= is_later && known.is_some();
        // After an accepted loss, the lane's state may be an earlier one than the tail.
        if is_later || !refresh.is_overtaken {
            lane.adopt(id, &state, &mut self.batches, turn.instant());
        }
        lane.tail.iter_mut().for_each(|tail| tail.ended = refresh.ended);
        self.wake(id, refresh.waiting, turn);
    }

    /// Continues the parked reads of a lane, and those for which its state was read.
    fn wake(&mut self, lane: LaneId, refreshed: Vec<u64>, turn: &mut Turn<'_>) {
        let parked = self.lanes.get_mut(&lane).map(|lane| mem::take(&mut lane.parked));
        let mut bytes = 0;
        for id in parked.into_iter().flatten().chain(refreshed) {
            let Some(read) = self.reads.get_mut(&id) else { continue };
            read.is_fresh = true;
            if bytes >= WAKE_BYTES_MAX {
                read.limit = 0;
            }
            bytes += self.advance(id, turn);
        }
    }

    fn on_batches(&mut self, id: u64, response: ClientResponse, turn: &mut Turn<'_>) {
        let Some(read) = self.reads.get_mut(&id) else { return };
        if is_discarded(read.lane.table, read.log, turn) {
            return self.answer_empty(id, LaneOutcome::Expired, turn);
        }
        let page = match response {
            ClientResponse::Page(page) => page,
            failure => return self.answer(id, failure, turn),
        };
        // The scan has judged by this clock which batches have expired.
        if let Some(problem) = turn.cluster.clocks.problem.clone() {
            return self.answer(id, not_done(FailureCode::NotServing, problem).into(), turn);
        }
        match read.on_scanned(page, &mut self.batches, turn) {
            Some(true) => self.resume(id, turn),
            Some(false) => self.answer_empty(id, LaneOutcome::Expired, turn),
            None => self.answer(id, damaged().into(), turn),
        }
    }

    /// Continues a read, if it has not ended.
    fn resume(&mut self, id: u64, turn: &mut Turn<'_>) {
        let Some(read) = self.reads.get(&id) else { return };
        let (lane, log) = (read.lane, read.log);
        if is_discarded(lane.table, log, turn) {
            return self.answer_empty(id, LaneOutcome::Expired, turn);
        }
        // The tail may have been forgotten during a long scan.
        self.lanes.entry(lane).or_insert_with(|| WatchedLane::new(log)).parked.remove(&id);
        self.advance(id, turn);
        self.tend(lane, turn);
    }

    /// Takes the next step of a read that is not parked. Returns the size of the events that were sent.
    fn advance(&mut self, id: u64, turn: &mut Turn<'_>) -> usize {
        let read = self.reads.get_mut(&id).expect("the caller has looked it up");
        let lane = self.lanes.get_mut(&read.lane).expect("the caller has looked it up");
        let step = read.next_step(lane.tail.as_ref(), &self.batches, turn);
        let timer = (read.wait_until, Timer::Read(id));
        if !matches!(step, Step::Park) {
            self.timers.remove(&timer);
        }
        match step {
            Step::Answer(page) => {
                let bytes = page.events.iter().map(|(_, event)| event.size_bytes()).sum();
                self.send_page(id, page, turn);
                return bytes;
            }
            Step::Park => {
                lane.parked.insert(id);
                self.timers.insert(timer);
            }
            Step::Refresh => lane.waiting.push(id),
            Step::Scan(_) if turn.instant() >= read.deadline => {
                let reason = "time ran out while earlier events were being read: try again";
                self.answer(id, not_done(FailureCode::Overloaded, reason).into(), turn);
            }
            Step::Scan(_) if self.scans.len() >= SCANS_MAX => self.queued.push_back(id),
            Step::Scan(Wanted { from, to, limit }) => {
                let to = Some(read.lane.batch_key(read.feed, to).sort);
                let action = OwnAction::Scan { to, limit, direction: Direction::Ascending };
                let key = read.lane.batch_key(read.feed, from);
                let request = OwnRequest { table: read.log, key, deadline: read.deadline, action };
                self.scans.insert(id);
                turn.outbox.ask_own(Job::Watch, id, request);
            }
        }
        0
    }

    /// Reads the state of a lane if that is due, sets the lane's timer, or forgets the lane.
    fn tend(&mut self, id: LaneId, turn: &mut Turn<'_>) {
        self.forget_if_discarded(id, turn);
        let (now, Some(lane)) = (turn.instant(), self.lanes.get_mut(&id)) else { return };
        if let Some(at) = lane.timer.take() {
            self.timers.remove(&(at, Timer::Lane(id)));
        }
        self.batches.forget_oldest(now);
        if lane.refresh.is_some() {
            return;
        }
        let due = lane.confirmed.plus_ms(lane.interval_ms());
        if lane.waiting.is_empty() && now < due {
            lane.timer = Some(due);
            self.timers.insert((due, Timer::Lane(id)));
        } else if lane.waiting.is_empty() && lane.parked.is_empty() {
            self.lanes.remove(&id);
            if self.lanes.is_empty() {
                self.batches = RecentBatches::default();
            }
        } else {
            let (waiting, ended) = (mem::take(&mut lane.waiting), ended_feed(id.table, turn));
            lane.refresh = Some(Refresh { waiting, ended, is_overtaken: false });
            self.queued_lanes.push_back(id);
            self.read_states(turn);
        }
    }

    /// Forgets a lane and ends its reads if its table has got a new log, in which the lane begins anew.
    fn forget_if_discarded(&mut self, id: LaneId, turn: &mut Turn<'_>) {
        let Entry::Occupied(entry) = self.lanes.entry(id) else { return };
        if !is_discarded(id.table, entry.get().log, turn) {
            return;
        }
        if let Some(at) = entry.remove().timer {
            self.timers.remove(&(at, Timer::Lane(id)));
        }
        let reads = self.reads.iter().filter(|(_, read)| read.lane == id);
        for read in Vec::from_iter(reads.map(|(number, _)| *number)) {
            self.answer_empty(read, LaneOutcome::Expired, turn);
        }
        self.queued_lanes.retain(|lane| *lane != id);
        // The answer is then ignored, like that to the scan of a read that has ended.
        self.state_reads.retain(|_, lane| *lane != id);
        if self.lanes.is_empty() {
            self.batches = RecentBatches::default();
        }
        self.read_states(turn);
    }

    fn read_states(&mut self, turn: &mut Turn<'_>) {
        while self.state_reads.len() < STATE_READS_MAX
            && let Some(id) = self.queued_lanes.pop_front()
        {
            self.number += 1;
            self.state_reads.insert(self.number, id);
            let (deadline, action) = (turn.instant().plus_ms(STATE_READ_MS), OwnAction::Get(None));
            let request =
                OwnRequest { table: self.lanes[&id].log, key: id.state_key(), deadline, action };
            turn.outbox.ask_own(Job::Watch, self.number, request);
        }
    }

    fn answer_empty(&mut self, id: u64, outcome: LaneOutcome, turn: &mut Turn<'_>) {
        if let Some(read) = self.reads.get(&id) {
            self.send_page(id, read.empty_page(outcome), turn);
        }
    }

    fn send_page(&mut self, id: u64, page: LanePage, turn: &mut Turn<'_>) {
        let epoch = turn.cluster.consensus.epoch();
        self.answer(id, LanePage { epoch, ..page }.into(), turn);
    }

    /// Ends a read, if it has not ended. Lists and queues may still have its number, which is never used again.
    fn answer(&mut self, id: u64, response: ClientResponse, turn: &mut Turn<'_>) {
        let Some(read) = self.reads.remove(&id) else { return };
        let (connection, request) = read.client;
        self.timers.remove(&(read.wait_until, Timer::Read(id)));
        if let Some(lane) = self.lanes.get_mut(&read.lane) {
            lane.parked.remove(&id);
        }
        self.of_client.end(connection, id);
        turn.reply(Origin::Client { connection, request }, response);
    }
}

impl WatchedLane {
    fn new(log: TableId) -> Self {
        Self {
            log,
            tail: None,
            confirmed: Instant(0),
            is_publisher: false,
            is_published_elsewhere: false,
            parked: BTreeSet::new(),
            waiting: Vec::new(),
            refresh: None,
            timer: None,
        }
    }

    /// Makes a decided state the tail.
    fn adopt(&mut self, id: LaneId, state: &LaneState, batches: &mut RecentBatches, now: Instant) {
        let tail = Tail::of(state, self.tail.as_ref().and_then(|tail| tail.ended));
        if let Some((feed, batch)) = &tail.latest {
            batches.insert(id, *feed, batch.clone(), now);
        }
        (self.tail, self.confirmed) = (Some(tail), now);
    }

    /// How long after its confirmation the tail is read again, or forgotten.
    fn interval_ms(&self) -> u64 {
        match (self.parked.is_empty(), self.is_publisher && !self.is_published_elsewhere) {
            (true, _) => IDLE_MS,
            (false, true) => PUBLISHER_POLL_MS,
            (false, false) => POLL_MS,
        }
    }
}

/// The latest feed of a table that has ended.
fn ended_feed(table: TableId, turn: &Turn<'_>) -> Option<FeedId> {
    let tracking = turn.cluster.table(table)?.tracking.as_ref()?;
    tracking.feeds.iter().rfind(|feed| feed.phase == Phase::Ended).map(|feed| feed.id)
}

/// Whether a table has another log than this one now, because its events were discarded.
fn is_discarded(table: TableId, log: TableId, turn: &Turn<'_>) -> bool {
    let tracking = turn.cluster.table(table).and_then(|table| table.tracking.as_ref());
    tracking.is_some_and(|tracking| tracking.log != log)
}

fn damaged() -> Failure {
    not_done(FailureCode::NotServing, "this node cannot decode the events of the lane: upgrade it")
}
