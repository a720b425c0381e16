//! The coordinator of a page of a local index. It merges the rows of a majority of the replicas, and then reads the items that
//! these **candidates** name (see `candidates`).
//!
//! Invariant: a query returns every matching item that does not change meanwhile. A majority holds the item's decided state, so
//! one of the replicas that answer has that state or a later one. A later state may be undecided, but it keeps the rows of the values
//! in its outbox.
//!
//! As in a scan, the rows of all replicas are known only up to the first end of a replica's page, and the learner of a joint
//! configuration may answer without data.

mod candidates;

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_protocol::{ClientResponse, Failure};
use quoit_ring::tracking::IndexDefinition;
use quoit_ring::{Level, NodeId, RingKey};

use self::candidates::Candidates;
use crate::admission;
use crate::cluster::quorum::Tally;
use crate::coordinator::{
    OTHER_RECORD_MS, describe_refusal, is_of_other_record, may_send_rows, reading_order,
    too_few_answers,
};
use crate::messages::operation::{OperationId, Origin, Progress, Routing};
use crate::messages::peer::Refusal;
use crate::messages::rows::{PeerRows, RowRange, WireIndexRow};
use crate::replica::{ReplicaAnswer, ReplicaRequest};
use crate::time::Instant;
use crate::turn::Turn;

/// A query of a local index that has not been answered.
#[derive(Debug)]
pub(crate) struct LocalQuery {
    parts: QueryParts,
    step: Step,
    /// When the query goes on even if no answer comes: asks more replicas, begins again, or returns the items that it has.
    wake_at: Instant,
    /// The latest problem with a replica, for the error message.
    trouble: Option<String>,
    /// Whether a replica has refused because it follows another cluster record.
    is_other_record: bool,
}

/// The arguments of [`LocalQuery::begin`], already checked.
#[derive(Debug)]
pub(crate) struct QueryParts {
    pub(crate) id: OperationId,
    pub(crate) origin: Origin,
    pub(crate) deadline: Instant,
    pub(crate) routing: Routing,
    pub(crate) tally: Tally,
    pub(crate) range: RowRange,
    pub(crate) limit: u32,
    /// The index, with the projection that the client wants.
    pub(crate) definition: IndexDefinition,
    pub(crate) has_schema: bool,
    pub(crate) ring_key: RingKey,
    pub(crate) lag_ms: u64,
}

#[derive(Debug)]
enum Step {
    /// The pages that have come, each with whether the range goes on after it.
    Gathering(BTreeMap<NodeId, (Vec<WireIndexRow>, bool)>),
    Reading(Candidates),
    /// The query begins again after a pause, or under the next configuration.
    Waiting,
    /// The query has ended, and a new one takes its place.
    Replaced,
}

impl LocalQuery {
    /// Begins a query by asking a majority for their rows.
    pub(crate) fn begin(parts: QueryParts, turn: &mut Turn<'_>) -> (Self, Progress) {
        let wake_at = turn.instant().plus_ms(turn.cluster.patience_ms(&parts.tally));
        let step = Step::Gathering(BTreeMap::new());
        let mut query = Self { parts, step, wake_at, trouble: None, is_other_record: false };
        for _ in 0..query.parts.tally.required() {
            query.ask_next(turn);
        }
        let progress = query.advance(turn);
        (query, progress)
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.wake_at.min(self.parts.deadline)
    }

    pub(crate) fn routing(&self) -> Routing {
        self.parts.routing
    }

    pub(crate) fn origin(&self) -> Origin {
        self.parts.origin
    }

    /// Whether the query has ended only to begin again.
    pub(crate) fn begins_again(&self) -> bool {
        matches!(self.step, Step::Replaced)
    }

    /// The parts with which the query begins again, under the record in force.
    pub(crate) fn again(self, id: OperationId, turn: &Turn<'_>) -> Result<QueryParts, Failure> {
        let QueryParts { routing, ref range, .. } = self.parts;
        admission::active_index(routing.table, range.index, turn.cluster)?;
        let (routing, tally) = admission::reroute_scan(routing, Level::Quorum, turn.cluster)?;
        Ok(QueryParts { id, routing, tally, ..self.parts })
    }

    /// All answers must be given under one configuration, so the query begins again.
    pub(crate) fn on_new_configuration(&mut self) -> Progress {
        self.step = Step::Replaced;
        Progress::Done
    }

    /// A replica has answered the request for its rows.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        answer: ReplicaAnswer,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let QueryParts { tally, range, routing, .. } = &mut self.parts;
        let (Step::Gathering(pages), ReplicaAnswer::Rows(page), true) =
            (&mut self.step, answer, tally.is_waiting(from))
        else {
            return Progress::Continue;
        };
        match page.and_then(|page| checked(page, range)) {
            Ok(page) => {
                tally.count(from);
                pages.insert(from, page);
            }
            Err(Refusal::Learning) if tally.learn(from) => {}
            Err(refusal) => {
                tally.refuse(from);
                self.is_other_record |= is_of_other_record(&refusal, *routing, turn);
                self.trouble = Some(describe_refusal(from, &refusal));
                self.ask_next(turn);
            }
        }
        self.advance(turn)
    }

    /// The read of a candidate's item has ended.
    pub(crate) fn on_key_read(
        &mut self,
        slot: u16,
        response: ClientResponse,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let Step::Reading(candidates) = &mut self.step else { return Progress::Continue };
        candidates.on_read(slot, response, &self.parts);
        self.advance(turn)
    }

    /// The connection to a peer is lost. As in a scan, its rows no longer count.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) -> Progress {
        let Step::Gathering(pages) = &mut self.step else { return Progress::Continue };
        if pages.remove(&node).is_some() || self.parts.tally.is_waiting(node) {
            self.parts.tally.lose(node);
            self.trouble = Some(format!("the connection to {node} was lost"));
            self.ask_next(turn);
        }
        self.advance(turn)
    }

    /// The time of [`LocalQuery::next_deadline`] has come.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.wake_at = self.parts.deadline;
        match self.step {
            Step::Reading(_) => self.advance(turn),
            _ if turn.instant() >= self.parts.deadline => self.fail(turn),
            Step::Gathering(_) => {
                turn.observer.counters.hedged_reads += 1;
                while self.ask_next(turn) {}
                self.advance(turn)
            }
            Step::Waiting | Step::Replaced => self.on_new_configuration(),
        }
    }

    /// Asks one more replica for its rows. Returns whether there was one.
    fn ask_next(&mut self, turn: &mut Turn<'_>) -> bool {
        let QueryParts { id, tally, routing, deadline, range, limit, .. } = &mut self.parts;
        let cluster = turn.cluster;
        let mut free = reading_order(tally, id.number(), turn);
        free.retain(|it| {
            tally.is_unasked(*it)
                && may_send_rows(*it, tally, Level::Quorum, cluster)
                && cluster.is_reachable(*it)
        });
        let Some(node) = tally.most_helpful(free.into_iter()) else { return false };
        tally.ask(node);
        let slot = tally.slot(node).and_then(|slot| slot.try_into().ok()).expect("N has 8 bits");
        let head = routing.head(turn.time(), turn.instant(), *deadline);
        let rows = PeerRows { head, range: range.clone(), rows_max: *limit };
        turn.ask(node, id.request(slot), ReplicaRequest::Rows(rows));
        true
    }

    /// Decides how the query goes on, after every event.
    fn advance(&mut self, turn: &mut Turn<'_>) -> Progress {
        while self.parts.tally.needs_more_requests() && self.ask_next(turn) {}
        let (tally, now) = (&self.parts.tally, turn.instant());
        match &mut self.step {
            Step::Gathering(pages) if tally.is_reached() => {
                // After half of the time, the client gets the items that are ready, and continues with a new deadline.
                self.wake_at = now.plus_ms(self.parts.deadline.ms_since(now) / 2);
                let pages = std::mem::take(pages).into_values().collect();
                self.step =
                    Step::Reading(Candidates::merge(pages, &self.parts.range, self.wake_at));
                self.advance(turn)
            }
            Step::Gathering(_) if tally.can_be_reached() && tally.has_waiting() => {
                Progress::Continue
            }
            Step::Gathering(_) if self.is_other_record => {
                self.wait_until(now.plus_ms(OTHER_RECORD_MS))
            }
            // Only the new list of a joint configuration lacks answers. The end of the move ends the pause.
            Step::Gathering(_) if tally.is_reached_in_old_list() => {
                self.trouble
                    .get_or_insert_with(|| "an owner of the keys is being replaced".to_owned());
                self.wait_until(self.parts.deadline)
            }
            Step::Gathering(_) => self.fail(turn),
            Step::Reading(candidates) => candidates.advance(&self.parts, turn),
            Step::Waiting | Step::Replaced => Progress::Continue,
        }
    }

    fn wait_until(&mut self, wake_at: Instant) -> Progress {
        (self.step, self.wake_at) = (Step::Waiting, wake_at);
        Progress::Continue
    }

    fn fail(&mut self, turn: &mut Turn<'_>) -> Progress {
        let (what, is_late) =
            ("sent their rows of the index", turn.instant() >= self.parts.deadline);
        let failure =
            too_few_answers(&self.parts.tally, what, self.trouble.take(), is_late, turn.cluster);
        turn.refuse(self.parts.origin, failure);
        Progress::Done
    }
}

/// Checks that a replica's page is in the range and in order, and that the query advances.
fn checked(
    (rows, has_more): (Vec<WireIndexRow>, bool),
    range: &RowRange,
) -> Result<(Vec<WireIndexRow>, bool), Refusal> {
    let is_before = |a: &Bytes, b: &Bytes| range.direction().compare(a, b).is_lt();
    let is_valid = rows.is_sorted_by(|a, b| is_before(&a.0, &b.0))
        && rows.iter().all(|(row, _)| range.contains(row))
        && !(has_more && rows.is_empty());
    if is_valid { Ok((rows, has_more)) } else { Err(Refusal::Invalid) }
}
