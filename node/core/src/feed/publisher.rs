//! The publishers of this node, one for each lane that has had work lately.
//!
//! Nodes offer work to the coordinator of the lane's state, so a lane usually has one publisher. If it has several, or if one
//! stops at any point, no result is wrong: a publisher keeps nothing that another one could not read.
//!
//! | file | job |
//! |---|---|
//! | this one | passes events to the lanes, and limits their requests |
//! | `steps` | the steps of one publisher |
//! | `backlog` | the keys and events that wait for a batch |
//! | `batch` | makes the next batch |
//! | `chores` | what must be done with a batch before the next one |
//! | `parking` | keeps a key that cannot be published from stopping its lane |

mod backlog;
mod batch;
mod chores;
mod parking;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quoit_protocol::Key;
use quoit_ring::TableId;

pub(crate) use self::parking::full_outbox;
use self::steps::{Publisher, Purpose, Surroundings};
use crate::messages::lane::LaneId;
use crate::messages::operation::Job;
use crate::messages::tasks::{KeyTask, Offer};
use crate::random::Random;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::own_requests::{OwnAction, OwnAnswer, OwnRequest};

/// Maximum number of tasks of all publishers that are in progress.
const RUNNING_MAX: usize = 512;
/// Number of unanswered tasks that a lane may have in any case. With more, it must leave this much room for other lanes.
const LANE_TASKS_MIN: usize = 64;
/// Deadline of a task, in milliseconds.
const TASK_MS: u64 = 5_000;
/// Maximum size of the keys and events that wait in all lanes together. Further offers are dropped, and due lists repeat them.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Size up to which a lane takes offers in any case, so that lanes which are stopped cannot stop the others.
const LANE_BYTES_MIN: usize = 16 << 10;

/// All publishers of a node.
pub(crate) struct Publishers {
    lanes: BTreeMap<LaneId, Publisher>,
    /// When each publisher that waits goes on.
    wakes: BTreeSet<(Instant, LaneId)>,
    /// The size of all backlogs.
    backlog_bytes: usize,
    tasks: Tasks,
    random: Random,
}

/// The unanswered tasks of all publishers.
#[derive(Default)]
struct Tasks {
    purposes: BTreeMap<u64, (LaneId, Purpose)>,
    /// Those that have not begun, oldest first.
    waiting: VecDeque<(u64, TableId, Key, KeyTask)>,
    number: u64,
}

impl Publishers {
    pub(crate) fn new(random: Random) -> Self {
        let (lanes, wakes, tasks) = Default::default();
        Self { lanes, wakes, backlog_bytes: 0, tasks, random }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// A lane has work, and this node is to publish it.
    pub(crate) fn on_offer(&mut self, offer: Offer, turn: &mut Turn<'_>) {
        let Offer { table, lane, key, events } = offer;
        let lane = LaneId { table, lane };
        let publisher = self.lanes.entry(lane).or_insert_with(|| Publisher::new(turn.instant()));
        if self.backlog_bytes >= BACKLOG_BYTES_MAX && publisher.backlog_bytes() >= LANE_BYTES_MIN {
            return;
        }
        self.step(lane, turn, |publisher, around| publisher.on_offer(key, events, around));
    }

    /// The lane whose state a task reads or writes.
    pub(crate) fn lane_of_state_task(&self, number: u64) -> Option<LaneId> {
        let (lane, purpose) = self.tasks.purposes.get(&number)?;
        matches!(purpose, Purpose::Read | Purpose::Write(_)).then_some(*lane)
    }

    /// Notes whether another node is to publish a lane.
    pub(crate) fn set_replaced(&mut self, lane: LaneId, is_replaced: bool) {
        self.lanes.entry(lane).and_modify(|it| it.is_replaced = is_replaced);
    }

    pub(crate) fn on_answer(&mut self, number: u64, answer: OwnAnswer, turn: &mut Turn<'_>) {
        let Some((lane, purpose)) = self.tasks.purposes.remove(&number) else { return };
        let done = match answer {
            OwnAnswer::Task(done) => Some(*done),
            OwnAnswer::State(_) | OwnAnswer::Response(_) => None,
        };
        // The next date must be later than the ballots that this publisher has met, however far ahead they are.
        turn.outbox.clock.observe(done.as_ref().map(|done| done.time).unwrap_or_default());
        self.step(lane, turn, |publisher, around| publisher.on_answer(purpose, done, around));
    }

    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        while let Some(&(_, lane)) = self.wakes.first().filter(|(at, _)| *at <= turn.instant()) {
            self.step(lane, turn, Publisher::on_deadline);
        }
    }

    /// Runs a step of a lane's publisher, and removes the publisher if it has ended or its table was dropped.
    fn step(
        &mut self,
        lane: LaneId,
        turn: &mut Turn<'_>,
        step: impl FnOnce(&mut Publisher, &mut Surroundings<'_, '_>),
    ) {
        if let Some(publisher) = self.lanes.get_mut(&lane) {
            self.backlog_bytes -= publisher.backlog_bytes();
            if let Some(at) = publisher.wake_at() {
                self.wakes.remove(&(at, lane));
            }
            let mut around = Surroundings::of(lane, turn, &mut self.tasks, &mut self.random);
            if let Some(around) = &mut around {
                step(publisher, around);
            }
            if around.is_none() || publisher.has_ended() {
                self.lanes.remove(&lane);
                self.tasks.forget(lane);
            } else {
                self.backlog_bytes += publisher.backlog_bytes();
                self.wakes.extend(publisher.wake_at().map(|at| (at, lane)));
            }
        }
        self.tasks.begin_waiting(turn);
    }
}

impl Tasks {
    /// Whether a lane with `open` unanswered tasks may add one. Their bytes are bounded by those of the lane's batch.
    fn has_room(&self, open: usize) -> bool {
        open < LANE_TASKS_MIN || self.purposes.len() + LANE_TASKS_MIN < RUNNING_MAX
    }

    fn add(&mut self, lane: LaneId, purpose: Purpose, (table, key, task): (TableId, Key, KeyTask)) {
        self.number += 1;
        self.purposes.insert(self.number, (lane, purpose));
        self.waiting.push_back((self.number, table, key, task));
    }

    /// Forgets the tasks of a publisher that was removed, so that no later one gets their answers.
    fn forget(&mut self, lane: LaneId) {
        self.purposes.retain(|_, (other, _)| *other != lane);
        self.waiting.retain(|(number, ..)| self.purposes.contains_key(number));
    }

    fn begin_waiting(&mut self, turn: &mut Turn<'_>) {
        // If a burst exceeds the replicas' queues, each replica takes different tasks, and no task gets a majority.
        let running_max = turn.cluster.config.storage_requests_max.clamp(2, RUNNING_MAX);
        while self.purposes.len() - self.waiting.len() < running_max
            && let Some((number, table, key, task)) = self.waiting.pop_front()
        {
            let (deadline, action) = (turn.instant().plus_ms(TASK_MS), OwnAction::Task(task));
            turn.outbox.ask_own(
                Job::Publisher,
                number,
                OwnRequest { table, key, deadline, action },
            );
        }
    }
}
