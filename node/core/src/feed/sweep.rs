//! Sweeps: they go through all keys of a table, so that its feed and its indexes can begin their next phase
//! ([`quoit_ring::tracking::SweepKind`]).
//!
//! The **sweeper** of a table is the first coordinator of the key with the sweeps' progress that is up. If a table has two sweepers,
//! or if one stops at any point, no result is wrong: rounds may be repeated, and an outdated step has no effect on the record.
//! Each shard of the sweeper goes through its own keys.
//!
//! | file | job |
//! |---|---|
//! | this one | starts the sweeps that the record asks for, and derives the steps that this node proposes |
//! | `walk` | the steps of one sweep |
//! | `clearance` | decides in which virtual nodes the replicas have all states that can still take effect |
//! | `member` | answers the questions of sweepers |
//! | `comparison` | compares the lists of the replicas |
//! | `dates` | lets a sweep write entries of global indexes without rounds for their items |
//! | `rounds` | has rounds made for keys, and waits for the trims of their events |
//! | `progress` | what another node needs to continue a sweep |
//! | `waits` | tells operators why a sweep cannot go on |

mod clearance;
mod comparison;
mod dates;
pub(crate) mod member;
pub(crate) mod progress;
mod rounds;
mod waits;
mod walk;

use std::collections::BTreeMap;

use quoit_protocol::feed::sweep_entry;
use quoit_ring::tracking::{Sweep, SweepKind, TrackingStep};
use quoit_ring::{ClusterRecord, NodeId, ShardCount, ShardId, Table, TableId};

use self::walk::{Surroundings, Walk};
use crate::event::Effect;
use crate::messages::peer::PeerMessage;
use crate::messages::sweeps::SweepAnswer;
use crate::shard::pacing::Pacing;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;
use crate::turn::own_requests::{OwnAnswer, OwnMessage};

/// Maximum number of sweeps that one node runs at a time. A sweep with a [`Walk::long_wait`] does not count: it may never end.
const WALKS_MAX: usize = 16;
/// Least number of virtual nodes that get a walk of their own.
const PART_VNODES_MIN: usize = 64;
/// How often a node checks whether it has become a sweeper while sweeps are needed, in milliseconds.
const LOOK_MS: u64 = 500;
/// The same while feeds have ended, and only wait for the expiry of their events.
const AGE_LOOK_MS: u64 = 60_000;

/// The sweeps that this node runs.
#[derive(Default)]
pub(crate) struct Sweeps {
    walks: BTreeMap<(TableId, Sweep), Vec<Walk>>,
    /// When [`Sweeps::look`] is to be called.
    look_at: Option<Instant>,
    /// The number of the latest request.
    number: u64,
}

impl Sweeps {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.walks.values().flatten().filter_map(Walk::wake_at).chain(self.look_at).min()
    }

    /// Has the sweeps compared with the record at the end of this event.
    pub(crate) fn wake(&mut self, now: Instant) {
        self.look_at = Some(now);
    }

    pub(crate) fn is_look_due(&self, now: Instant) -> bool {
        self.look_at.is_some_and(|at| at <= now)
    }

    /// Starts and ends sweeps as the record in force asks. Returns all changes of phases that this node is to propose.
    pub(crate) fn look(&mut self, turn: &Turn<'_>) -> Vec<(TableId, TrackingStep)> {
        self.look_at = None;
        let Some(record) = turn.cluster.consensus.current() else { return Vec::new() };
        let (now, wall) = (turn.instant(), corrected_time(turn).wall());
        let (mut before, mut steps) = (std::mem::take(&mut self.walks), Vec::new());
        let mut waiting = Vec::new();
        for table in &record.tables {
            let Some(tracking) = &table.tracking else { continue };
            let ages_at = tracking.ages_at();
            let look_ms =
                tracking.sweeps().next().map(|_| LOOK_MS).or(ages_at.map(|_| AGE_LOOK_MS));
            let Some(look_at) = look_ms.map(|ms| now.plus_ms(ms)) else { continue };
            self.look_at = Some(self.look_at.map_or(look_at, |at| at.min(look_at)));
            if !is_sweeper(record, table, turn) {
                continue;
            }
            // A clock that is ahead would remove a feed whose events can still be read.
            if ages_at.is_some_and(|at| at <= wall) && turn.cluster.clocks.problem.is_none() {
                steps.push((table.id, TrackingStep::Age(wall)));
            }
            for sweep in tracking.sweeps() {
                let Some(walks) = before.remove(&(table.id, sweep)) else {
                    waiting.push((table.id, sweep, tracking.lanes.all().count()));
                    continue;
                };
                let results: Option<Vec<_>> = walks.iter().map(|walk| walk.result(wall)).collect();
                steps.extend(
                    results.and_then(|all| swept_together(&all)).map(|step| (table.id, step)),
                );
                self.walks.insert((table.id, sweep), walks);
            }
        }
        let is_stuck = |walks: &[Walk]| walks.iter().any(|walk| walk.long_wait(now).is_some());
        let busy = self.walks.values().filter(|walks| !is_stuck(walks)).count();
        for (table, sweep, lanes) in waiting.into_iter().take(WALKS_MAX.saturating_sub(busy)) {
            let parts = parts_of(turn.cluster.shard(), sweep, lanes, record);
            let walks = parts.map(|part| Walk::new(sweep, part, record.epoch, now));
            self.walks.insert((table, sweep), walks.collect());
        }
        steps
    }

    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>, pacing: &Pacing) {
        let now = turn.instant();
        let is_due = |walk: &Walk| walk.wake_at().is_some_and(|at| at <= now);
        self.step(is_due, turn, pacing, |walk, around| walk.on_deadline(around));
    }

    /// This node has answered a request for a key.
    pub(crate) fn on_answer(
        &mut self,
        number: u64,
        answer: &OwnAnswer,
        turn: &mut Turn<'_>,
        pacing: &Pacing,
    ) {
        let result = match answer {
            OwnAnswer::Task(done) => Ok(&**done),
            OwnAnswer::Response(response) => Err(waits::reason_of(response)),
            OwnAnswer::State(_) => unreachable!("sweeps make no reads"),
        };
        self.step(
            |walk| walk.awaits(number),
            turn,
            pacing,
            |walk, around| {
                walk.on_task(number, result, around);
            },
        );
    }

    /// A member has answered a question. The member may be this node.
    pub(crate) fn on_member(
        &mut self,
        (from, number): (NodeId, u64),
        answer: SweepAnswer,
        turn: &mut Turn<'_>,
        pacing: &Pacing,
    ) {
        let mut answer = Some(answer);
        self.step(
            |walk| walk.awaits(number),
            turn,
            pacing,
            |walk, around| {
                answer.take().into_iter().for_each(|answer| walk.on_member(from, answer, around));
            },
        );
    }

    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>, pacing: &Pacing) {
        self.step(|_| true, turn, pacing, |walk, around| walk.on_peer_lost(node, around));
    }

    /// Runs a step of each sweep that `is_concerned`.
    fn step(
        &mut self,
        is_concerned: impl Fn(&Walk) -> bool,
        turn: &mut Turn<'_>,
        pacing: &Pacing,
        mut step: impl FnMut(&mut Walk, &mut Surroundings<'_, '_>),
    ) {
        self.walks.retain(|(table, _), walks| {
            for walk in walks.iter_mut().filter(|walk| is_concerned(walk)) {
                let was_done = walk.is_done();
                let Some(mut around) = Surroundings::of(*table, turn, pacing, &mut self.number)
                else {
                    return false;
                };
                step(walk, &mut around);
                if walk.is_done() && !was_done {
                    self.look_at = Some(turn.instant());
                }
            }
            true
        });
    }

    /// The entries of the node's status with the progress of its sweeps. If a table has several, the slowest one counts.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (String, u64)> {
        let mut permilles: BTreeMap<TableId, u64> = BTreeMap::new();
        for ((table, _), walks) in &self.walks {
            let least = permilles.entry(*table).or_insert(u64::MAX);
            *least =
                (walks.iter().map(Walk::permille).sum::<u64>() / walks.len() as u64).min(*least);
        }
        permilles.into_iter().map(|(table, permille)| (sweep_entry(table), permille))
    }

    /// Why sweeps cannot go on, and what to do, as texts for operators.
    pub(crate) fn waits(&self, record: &ClusterRecord, now: Instant) -> Vec<String> {
        let text = |((table, sweep), walks): (&(TableId, Sweep), &Vec<Walk>)| {
            Some(
                walks
                    .iter()
                    .find_map(|walk| walk.long_wait(now))?
                    .text(&record.table_by_id(*table)?.name, sweep.kind),
            )
        };
        self.walks.iter().filter_map(text).collect()
    }
}

/// The parts of a shard that are walked at the same time. Neighbouring keys have one lane, so with a single walk, one publisher at a
/// time would fill an index.
fn parts_of(
    shard: ShardId,
    sweep: Sweep,
    lanes: usize,
    record: &ClusterRecord,
) -> impl Iterator<Item = ShardId> {
    let wanted = if sweep.kind == SweepKind::Indexes { lanes } else { 1 };
    let count = ShardCount::at_most(
        wanted.min(record.vnodes.get() as usize / PART_VNODES_MIN).max(shard.count().get()),
    );
    count.all().filter(move |part| shard.has_token(part.first_token()))
}

/// The end of a sweep, from the ends of all its parts.
pub(crate) fn swept_together<'a>(
    parts: impl IntoIterator<Item = &'a TrackingStep>,
) -> Option<TrackingStep> {
    let (mut whole, mut sums) = (None, BTreeMap::<TableId, u64>::new());
    for part in parts {
        let &TrackingStep::Swept { sweep, began, ref omitted, now } = part else { return None };
        let (_, earliest, latest) = whole.unwrap_or((sweep, began, now));
        whole = Some((sweep, began.min(earliest), now.max(latest)));
        for (index, count) in omitted {
            let sum = sums.entry(*index).or_default();
            *sum = sum.saturating_add(*count);
        }
    }
    let (sweep, began, now) = whole?;
    Some(TrackingStep::Swept { sweep, began, omitted: sums.into_iter().collect(), now })
}

/// Whether this node runs the sweeps of a table. Unlike the choice of a key's coordinator, this one does not skip a node that is
/// up but does not serve: the others might not know that, and then no node would sweep.
fn is_sweeper(record: &ClusterRecord, table: &Table, turn: &Turn<'_>) -> bool {
    let token = record.token(&progress::partition(table.id));
    let mut nodes =
        record.register_coordinators(record.vnodes.vnode_of(token), table.placement(), token);
    nodes.find(|node| *node == turn.own() || turn.cluster.is_alive(*node)) == Some(turn.own())
}

/// Sends a question or an answer to a member, which may be this node.
fn send(to: NodeId, request: u64, message: impl Into<PeerMessage>, turn: &mut Turn<'_>) {
    let message = message.into();
    match to == turn.own() {
        true => turn.outbox.tell_own(OwnMessage::Sweep(request, Box::new(message))),
        false => turn.outbox.push(Effect::ToPeer { to, request, message }),
    }
}
