//! The feeds of `latest` and `siblings` tables, whose events report the states of keys.
//!
//! These tables have no rounds, so they have no outboxes. Instead each replica flags the keys whose sets change
//! (`quoit_storage::store::flags`), and the tasks of the publisher and the other jobs have another meaning. The node that has a
//! task carries it out itself.
//!
//! | task | what it does |
//! |---|---|
//! | `Collect` | reads a quorum of the primaries, with read repair, and makes an event of the set unless a replica knows that the set is published |
//! | `Clear` | tells all primaries that an event is in the feed, so that they clear the flags which the event covers |
//! | `Settle` | clears this replica's overdue flag if another replica knows that the set is published, and offers the key otherwise |
//! | `Refresh` | has all primaries flag the key for its next expiry |
//!
//! A key's events never go back: a majority holds the set of each event, and the next event comes from a later read of a majority.
//!
//! | file | job |
//! |---|---|
//! | this one | passes answers to the tasks |
//! | `task` | the steps of a task |
//! | `event` | decides whether a set needs an event, and makes it |
//! | `replica` | answers questions about this replica's flags |

pub(crate) mod event;
pub(crate) mod replica;
mod task;

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::Key;
use quoit_ring::tracking::Phase;
use quoit_ring::{NodeId, TableId, Token};

use self::task::StateTask;
use crate::event::Effect;
use crate::messages::flags::FlagAnswer;
use crate::messages::operation::{Origin, Progress};
use crate::messages::peer::PeerMessage;
use crate::messages::tasks::{Offer, PeerTask};
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::own_requests::{OwnAnswer, OwnMessage};

/// The tasks for keys of `latest` and `siblings` tables that are in progress. The jobs that give them limit their number.
#[derive(Default)]
pub(crate) struct StateTasks {
    /// By the number that all requests of a task have.
    tasks: BTreeMap<u64, StateTask>,
    /// When each task stops waiting for replicas.
    wakes: BTreeSet<(Instant, u64)>,
}

impl StateTasks {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Begins a task. No earlier request of this node, also before a restart, has had `number`.
    pub(crate) fn begin(
        &mut self,
        number: u64,
        origin: Origin,
        task: PeerTask,
        turn: &mut Turn<'_>,
    ) {
        match StateTask::begin(number, origin, task, turn) {
            Ok(task) => {
                self.tasks.insert(number, task);
                self.step(number, turn, StateTask::go_on);
            }
            Err(failure) => turn.refuse(origin, failure),
        }
    }

    pub(crate) fn on_flag(
        &mut self,
        from: NodeId,
        number: u64,
        answer: FlagAnswer,
        turn: &mut Turn<'_>,
    ) {
        self.step(number, turn, |task, turn| task.on_flag(from, answer, turn));
    }

    pub(crate) fn on_read(&mut self, number: u64, answer: OwnAnswer, turn: &mut Turn<'_>) {
        self.step(number, turn, |task, turn| task.on_read(answer, turn));
    }

    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        while let Some(&(_, number)) = self.wakes.first().filter(|(at, _)| *at <= turn.instant()) {
            self.step(number, turn, StateTask::on_deadline);
        }
    }

    fn step(
        &mut self,
        number: u64,
        turn: &mut Turn<'_>,
        step: impl FnOnce(&mut StateTask, &mut Turn<'_>) -> Progress,
    ) {
        let Some(task) = self.tasks.get_mut(&number) else { return };
        if let Some(at) = task.wake_at() {
            self.wakes.remove(&(at, number));
        }
        match step(task, turn) {
            Progress::Continue => self.wakes.extend(task.wake_at().map(|at| (at, number))),
            Progress::Done => drop(self.tasks.remove(&number)),
        }
    }
}

/// Tells the publisher of a key's lane that the key was written, if its table has a feed that is on.
pub(crate) fn offer_write(table: TableId, key: &Key, token: Token, turn: &mut Turn<'_>) {
    let known = turn.cluster.table(table);
    let Some(tracking) = known.and_then(|table| table.tracking.as_ref()) else { return };
    if tracking.feed().is_some_and(|feed| feed.phase != Phase::Draining) {
        let (lane, key) = (tracking.lanes.lane_of(token), Some(key.clone()));
        turn.outbox.offer(Offer { table, lane, key, events: Vec::new() });
    }
}

/// Sends a message to a peer or to this node itself.
fn send(to: NodeId, request: u64, message: impl Into<PeerMessage>, turn: &mut Turn<'_>) {
    let message = message.into();
    match to == turn.own() {
        true => turn.outbox.tell_own(OwnMessage::Flag(request, message)),
        false => turn.outbox.push(Effect::ToPeer { to, request, message }),
    }
}
