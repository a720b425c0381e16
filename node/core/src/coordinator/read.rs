//! The coordinator of a read of one key.
//!
//! | file | job |
//! |---|---|
//! | this one | asks R replicas, and others in place of those that refuse or are lost |
//! | `hedging` | asks more replicas if the first ones are slow |
//! | `evaluation` | merges the answers and decides whether they are enough for an answer to the client |
//! | `registers` | the same for `register` tables, whose answers are not merged |
//! | `out_of_line` | obtains out-of-line values that no answer contained |
//! | `part` | reads only some bytes of a value |
//! | `read_repair` | before the answer: writes the merged set to replicas that lack a part of it |
//! | `background_repair` | after the answer: repairs late replicas, and rebuilds the key at replicas that lost it |
//! | `merge_requests` | sends the merged set to a replica, in any of these repairs |
//! | `repetition` | begins the read again under another configuration |
//!
//! To **write back** is to send the merged set to a replica in one of these repairs. Scans have a read repair of their
//! own, in `scan/read_repair.rs`.
//!
//! Dynamo, section 4.4, describes the repairs. Attiya, Bar-Noy and Dolev, 1995, show why read repair must come
//! before the answer: otherwise a later read may return an older value.
//!
//! **Sloppy tables.** Fallbacks are asked in place of primaries that are slow or cannot be reached. A fallback that
//! holds nothing for the key counts only when no primary may still answer. The answer does not wait for read repair,
//! since sloppy quorums need not intersect.
//!
//! **Sessions** (Terry et al., "Session guarantees for weakly consistent replicated data", 1994). A client may name
//! the versions that its session has seen. If the merged answers do not include them, the coordinator reads one more
//! replica at a time until they do, or until all are read.
//!
//! **Floors.** Answers are merged under the floors that they were read under. A replica that refuses the merged set
//! because of its own floor is read again (see [`super::floors`]).
//!
//! **Out-of-line values.** Only the first replica is asked for them. A value that is still missing is fetched from a
//! replica whose set contains its dot. Values that are too large for one message come in several, and the client
//! then gets a partial answer (see [`super::portion`]).
//!
//! **Joint configurations** (see [`crate::cluster::quorum`]). A learner may answer without data. Such a learner holds the merged
//! set only after read repair.

mod asking;
mod background_repair;
mod evaluation;
mod hedging;
mod merge_requests;
mod out_of_line;
mod part;
mod read_repair;
mod registers;
mod repetition;

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::{ConflictPolicy, HybridTime, Level, NodeId};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Dot, OutOfLineValue, VersionVector};
use smallvec::SmallVec;

use self::registers::Dissent;
use super::abridged::AbridgedAnswers;
use super::floors::Floors;
use super::portion::SplitMerge;
use super::{Repetition, describe_refusal, is_of_other_record, reading_order, too_few_answers};
use crate::cluster::quorum::Tally;
use crate::messages::operation::{OperationId, Origin, Progress, Routing};
use crate::messages::peer::{Detail, PeerRead, Refusal, WireSet};
use crate::replica::{ReplicaAnswer, ReplicaRequest};
use crate::shard::hedge_delay::HedgeDelays;
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;

// Each request has a slot, by which its answer is recognised. The low 8 bits are the replica's position in the
// preference list. The high 8 bits are 0 for reads, 2 for fetches, and 1, 3, 5 ... for the write-backs of each round.

/// First slot of the reads.
const READ_SLOT: u16 = 0;
/// First slot of the first round's write-backs.
const WRITE_BACK_SLOT: u16 = 256;
/// First slot of the reads that fetch a missing value, or read a replica again.
const FETCH_SLOT: u16 = 512;
/// Distance between the slots of one round's write-backs and those of the next round.
const ROUND_SLOTS: u16 = 512;
/// Maximum number of fetches and repeated reads of one operation. Several may be necessary, because writers may
/// replace a value while it is being fetched.
const FETCHES_MAX: u8 = 8;
/// How long a read goes on after its answer to the client. Replicas that answer within this time are repaired if they
/// lack something. Slower ones are left to the next read and to anti-entropy.
const LATE_ANSWERS_MS: u64 = 500;
/// How long a read that has answered its client waits for a replica to answer one of several merge messages. After
/// that, it does not send the remaining ones.
const MERGE_MESSAGE_MS: u64 = 5_000;
/// Deadline of a background repair. It outlives the read, because a replica with a slow disk would otherwise never
/// catch up.
const BACKGROUND_REPAIR_MS: u64 = 60_000;

/// A read that has not ended. It goes on for a while after its answer, for background repair.
#[derive(Debug)]
pub(crate) struct ReadOperation {
    id: OperationId,
    origin: Origin,
    deadline: Instant,
    began: Instant,
    /// Replicas that were asked at `began`, and have not answered. Their response times determine when later reads hedge.
    asked_first: SmallVec<[NodeId; 2]>,
    /// When the read goes on even if no answer comes: asks more replicas, or begins again after a pause.
    wake_at: Instant,
    routing: Routing,
    policy: ConflictPolicy,
    key: Key,
    stored_key: StoredKey,
    /// Versions of the key that the client's session has seen. The answer must include them.
    at_least: VersionVector,
    /// The answers have no values that have expired by this time (see [`crate::messages::expired`]).
    expired_at: Option<HybridTime>,
    level: Level,
    /// R, as the client or the table requires it. `tally` may require more.
    required: usize,
    /// Minimum number of other replicas whose answers must be merged before the result may rebuild a replica that
    /// lost this key.
    rebuild_required: usize,
    /// Replicas in the order in which they are asked: the most responsive primary first, fallbacks last.
    order: Vec<NodeId>,
    tally: Tally,
    /// Sets that have not been merged. Sets that arrive during read repair wait here until the client has its answer.
    answers: Vec<(NodeId, Bytes)>,
    abridged: AbridgedAnswers,
    /// Out-of-line values that were received, from any replica.
    values: Vec<OutOfLineValue>,
    /// The bytes of a value for which the client has asked, if they have come without the rest.
    part: Option<Box<OutOfLineValue>>,
    /// Number of fetches and repeated reads; see [`FETCHES_MAX`].
    fetches: u8,
    /// Number of times that all answers were merged again, because a replica's floor had refused the merged set.
    round: u16,
    /// Replicas that could not send a value although their set contains its dot.
    failed_fetches: Vec<NodeId>,
    /// Replicas that were sent all values, after they had refused a merged set because they lacked some.
    sent_all_values: Vec<NodeId>,
    /// Fallbacks that hold nothing for the key. They count as answers only once no answer of a primary is outstanding,
    /// because a fallback holds only the writes that it has stored in place of a missing primary.
    empty_fallbacks: Vec<NodeId>,
    /// Replicas whose answers the merged set includes.
    sources: Vec<NodeId>,
    /// The answers of `sources`, kept during read repair in case that they must be merged again.
    merged_answers: Vec<(NodeId, Bytes)>,
    floors: Floors,
    /// Replicas that have lost the key, or a part of it, and need a rebuild.
    to_rebuild: Vec<NodeId>,
    /// The last sibling in the client's answer, if the answer is partial; `None` if all siblings fit.
    last_returned: Option<Dot>,
    /// Merges of which further messages are to be sent, by replica.
    split_merges: Vec<(NodeId, SplitMerge)>,
    /// Until when the read, once it has answered the client, goes on with `split_merges`.
    merge_deadline: Instant,
    /// Until when the read, once it has answered the client, waits for late replicas.
    late_answers_until: Instant,
    /// The latest problem with a replica, for the error message.
    trouble: Option<String>,
    /// Whether a replica has refused because it follows another cluster record.
    is_other_record: bool,
    dissent: Dissent,
    repetition: Repetition,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// Waiting for R answers.
    Collecting,
    /// Waiting for an out-of-line value: from one replica or, if `None`, from replicas that were not read before.
    Fetching { from: Option<NodeId> },
    /// Read repair: waiting until enough replicas hold the merged set.
    WritingBack { merged: Bytes, holders: Vec<NodeId>, asked: Vec<NodeId> },
    /// The client has its answer. Background repair and rebuilds go on.
    Answered { merged: Bytes },
}

/// The arguments of [`ReadOperation::begin`], already checked.
pub(crate) struct ReadParts {
    pub(crate) id: OperationId,
    pub(crate) origin: Origin,
    pub(crate) deadline: Instant,
    pub(crate) routing: Routing,
    pub(crate) policy: ConflictPolicy,
    pub(crate) key: Key,
    pub(crate) stored_key: StoredKey,
    /// Versions of the key that the client's session has seen.
    pub(crate) at_least: VersionVector,
    /// The time by which the values have expired that the read does not need; `None` if it is to repair them.
    pub(crate) expired_at: Option<HybridTime>,
    pub(crate) rebuild_required: usize,
    /// Replicas that are known to have lost the key.
    pub(crate) to_rebuild: Vec<NodeId>,
    pub(crate) level: Level,
    pub(crate) tally: Tally,
}

impl ReadOperation {
    /// Begins a read by asking R replicas.
    pub(crate) fn begin(
        parts: ReadParts,
        turn: &mut Turn<'_>,
        hedge_delays: &HedgeDelays,
        floors: &RaisedFloors,
    ) -> (Box<Self>, Progress) {
        // The reads of one batch prefer the same peer, so that they and their answers share packets.
        let asked = turn.outbox.silences().first_asked(turn.instant());
        let place = parts.tally.primaries().position(|node| Some(node) == asked);
        let rotation = place.map_or(parts.id.number(), |place| place as u64);
        let mut order = reading_order(&parts.tally, rotation, turn);
        order.extend(parts.tally.nodes().filter(|node| parts.tally.is_fallback(*node)));
        let began = turn.instant();
        let wake_at = hedge_delays.hedge_at(&parts.tally, turn);
        let mut read = Box::new(Self {
            id: parts.id,
            origin: parts.origin,
            deadline: parts.deadline,
            began,
            asked_first: SmallVec::new(),
            wake_at,
            routing: parts.routing,
            policy: parts.policy,
            key: parts.key,
            stored_key: parts.stored_key,
            at_least: parts.at_least,
            expired_at: parts.expired_at,
            level: parts.level,
            required: parts.tally.required(),
            rebuild_required: parts.rebuild_required,
            order,
            answers: Vec::with_capacity(parts.tally.required()),
            tally: parts.tally,
            abridged: AbridgedAnswers::default(),
            values: Vec::new(),
            part: None,
            fetches: 0,
            round: 0,
            failed_fetches: Vec::new(),
            sent_all_values: Vec::new(),
            empty_fallbacks: Vec::new(),
            sources: Vec::new(),
            merged_answers: Vec::new(),
            floors: Floors::default(),
            to_rebuild: parts.to_rebuild,
            last_returned: None,
            split_merges: Vec::new(),
            merge_deadline: began,
            late_answers_until: began,
            trouble: None,
            is_other_record: false,
            dissent: Dissent::No,
            repetition: Repetition::No,
            phase: Phase::Collecting,
        });
        read.ask_first(turn);
        read.ask_for_all_parts(turn);
        let progress = read.conclude(turn, floors);
        (read, progress)
    }

    /// Whether no client waits: the node itself began this read, to rebuild the key at a replica.
    pub(crate) fn is_rebuild(&self) -> bool {
        self.origin == Origin::Nobody
    }

    /// When [`ReadOperation::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Instant {
        self.wake_at.min(self.deadline)
    }

    /// Sends a read to a replica. With [`Detail::Values`], the replica adds its out-of-line values: those after the dot
    /// `after`, as far as one message has room for them. `first_slot` is as in [`ReadOperation::slot`].
    fn send_read(
        &self,
        node: NodeId,
        first_slot: u16,
        detail: Detail,
        after: Option<Dot>,
        turn: &mut Turn<'_>,
    ) {
        let head = self.routing.head(turn.time(), turn.instant(), self.deadline);
        let after = after.map(|dot| (dot.time, dot.actor.0));
        let read = PeerRead {
            head,
            key: self.key.clone(),
            detail,
            expired_at: self.expired_at.filter(|_| !turn.cluster.liveness.is_previous(node)),
            after,
            part: self.wanted_part(turn).filter(|_| node == turn.own() && first_slot == READ_SLOT),
        };
        let request = self.id.request(self.slot(first_slot, node));
        turn.ask(node, request, ReplicaRequest::Read(read));
    }

    /// The slot of a request to a node, among the slots of one kind of request, which begin at `first_slot`.
    fn slot(&self, first_slot: u16, node: NodeId) -> u16 {
        let place = self.tally.slot(node).expect("only nodes of the list are asked");
        first_slot + u16::try_from(place).expect("N has 8 bits")
    }

    /// A replica has answered a read, a fetch or a merge. Answers to write-backs of earlier rounds are ignored: these
    /// replicas hold an earlier merged set.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        slot: u16,
        mut answer: ReplicaAnswer,
        turn: &mut Turn<'_>,
        hedge_delays: &mut HedgeDelays,
        floors: &RaisedFloors,
    ) -> Progress {
        if self.tally.node(usize::from(slot % WRITE_BACK_SLOT)) != Some(from)
            || self.repetition != Repetition::No
        {
            return Progress::Continue;
        }
        answer.omit_expired(self.expired_at);
        match answer {
            ReplicaAnswer::Read(Ok(set), floor) if slot < WRITE_BACK_SLOT => {
                // Late answers count too. Otherwise the hedge delay would be computed from fast answers only, and shrink.
                if let Some(at) = self.asked_first.iter().position(|node| *node == from) {
                    hedge_delays.on_answer(self.asked_first.swap_remove(at), self.began, turn);
                }
                self.on_read(from, set, floor, turn, floors)
            }
            ReplicaAnswer::Read(Err(refusal), _) if slot < WRITE_BACK_SLOT => {
                self.on_refused(from, &refusal, turn, floors)
            }
            ReplicaAnswer::Read(read, floor) if slot >= FETCH_SLOT => {
                self.on_fetched(from, read, floor, turn, floors)
            }
            ReplicaAnswer::Merge(merged)
                if slot / WRITE_BACK_SLOT == self.write_back_slot() / WRITE_BACK_SLOT =>
            {
                self.on_written_back(from, merged, turn, floors)
            }
            ReplicaAnswer::Read(..)
            | ReplicaAnswer::Merge(_)
            | ReplicaAnswer::Page(..)
            | ReplicaAnswer::Rows(_)
            | ReplicaAnswer::Recalled(_)
            | ReplicaAnswer::DeadRun(_)
            | ReplicaAnswer::EmptyVnodes(_) => Progress::Continue,
        }
    }

    /// A replica has sent its set.
    fn on_read(
        &mut self,
        node: NodeId,
        set: WireSet,
        floor: HybridTime,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        if codec::is_abridged(&set.0) {
            self.abridged.add(node, floor, set.0);
            return self.conclude(turn, floors);
        }
        // Only a replica's first set is kept. A set must be merged under the floor that it was read under, so a repeated
        // answer must not change the floor.
        if !self.tally.has_counted(node) {
            self.floors.note(node, floor);
        }
        if set.0.is_empty() && self.tally.is_fallback(node) && self.tally.is_waiting(node) {
            self.empty_fallbacks.push(node);
            return self.conclude(turn, floors);
        }
        if self.tally.count(node) {
            let set = self.take_values(set, node == turn.own());
            match self.phase {
                Phase::Collecting | Phase::WritingBack { .. } => self.answers.push((node, set)),
                Phase::Fetching { .. } => {
                    self.answers.push((node, set));
                    return self.evaluate(turn, floors);
                }
                Phase::Answered { .. } => self.repair_after_late_answer(node, set, turn),
            }
        }
        self.conclude(turn, floors)
    }

    /// A replica has refused a read, so another one is asked. A learner without data has not refused.
    fn on_refused(
        &mut self,
        node: NodeId,
        refusal: &Refusal,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        let is_fetched = matches!(self.phase, Phase::Fetching { from } if from == Some(node));
        // A learner without data counts in the new list, because its answer shows that it follows this configuration.
        // The data comes from the old list, which needs its own quorum.
        if *refusal == Refusal::Learning && self.tally.learn(node) {
            return match is_fetched {
                true => self.evaluate(turn, floors),
                false => self.conclude(turn, floors),
            };
        }
        if *refusal == Refusal::Unreadable
            && self.is_rebuild()
            && (self.tally.is_waiting(node) || is_fetched && self.tally.has_counted(node))
            && turn.cluster.may_salvage(&self.stored_key)
        {
            return self.rebuild_without(node, turn, floors);
        }
        self.is_other_record |= is_of_other_record(refusal, self.routing, turn);
        self.tally.refuse(node);
        if *refusal == Refusal::Unreadable
            && !self.to_rebuild.contains(&node)
            && (self.is_rebuild() || super::deserves_rebuild(&self.tally, turn))
        {
            self.to_rebuild.push(node);
        }
        self.trouble = Some(describe_refusal(node, refusal));
        match self.phase {
            Phase::Collecting => self.ask_instead(turn),
            Phase::Fetching { .. } if is_fetched => return self.evaluate(turn, floors),
            Phase::Fetching { .. } | Phase::WritingBack { .. } | Phase::Answered { .. } => {}
        }
        self.conclude(turn, floors)
    }

    /// Decides how the read goes on, after every event.
    fn conclude(&mut self, turn: &mut Turn<'_>, floors: &RaisedFloors) -> Progress {
        if let Some((node, floor, set)) = self.next_expanded(turn) {
            return self.on_read(node, (set, Vec::new()), floor, turn, floors);
        }
        // All primaries that were asked have answered, refused or been lost. So the fallbacks that hold nothing count
        // now (see `empty_fallbacks`).
        if matches!(self.phase, Phase::Collecting) && !self.tally.has_waiting_primary() {
            for node in std::mem::take(&mut self.empty_fallbacks) {
                if self.tally.count(node) {
                    self.answers.push((node, Bytes::new()));
                }
            }
        }
        match &self.phase {
            Phase::Collecting if self.tally.is_reached() => self.evaluate(turn, floors),
            // `can_be_reached` includes replicas that were not asked, perhaps because they cannot be reached. Without
            // an outstanding request, no answer will come.
            Phase::Collecting if self.tally.can_be_reached() && self.tally.has_waiting() => {
                Progress::Continue
            }
            Phase::Collecting => self.give_up(turn),
            Phase::Fetching { from } if from.is_some() || self.tally.has_waiting() => {
                Progress::Continue
            }
            Phase::Fetching { .. } => self.give_up(turn),
            Phase::WritingBack { merged, holders, .. } if self.is_held(holders, 0) => {
                self.answer_client(merged.clone(), true, turn)
            }
            Phase::WritingBack { asked, .. } if asked.is_empty() => self.give_up(turn),
            Phase::WritingBack { .. } => Progress::Continue,
            Phase::Answered { .. } => self.continue_repairs(turn),
        }
    }

    /// The connection to a peer is lost. Its answer no longer counts: the peer may have lost its disk, and then too
    /// few replicas may hold the versions in its answer. Writes treat acknowledgements in the same way.
    pub(crate) fn on_peer_lost(
        &mut self,
        node: NodeId,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        if self.repetition != Repetition::No {
            return Progress::Continue;
        }
        self.split_merges.retain(|(other, _)| *other != node);
        if self.tally.is_waiting(node) {
            self.trouble = Some(format!("the connection to {node} was lost"));
            self.tally.refuse(node);
            if matches!(self.phase, Phase::Collecting) {
                self.ask_instead(turn);
            }
        }
        let is_reading = matches!(self.phase, Phase::Collecting | Phase::Fetching { .. });
        if is_reading && self.answers.iter().any(|(other, _)| *other == node) {
            self.trouble = Some(format!("the connection to {node} was lost"));
            self.tally.lose(node);
            // `read_more` may have raised the number of required answers while this answer still counted. Require only
            // one more than are left, but at least R. The next evaluation raises the number again if necessary.
            self.tally.require_less(self.required);
            self.answers.retain(|(other, _)| *other != node);
            self.phase = Phase::Collecting;
            self.ask_instead(turn);
            return self.conclude(turn, floors);
        }
        if let Phase::Fetching { from } = self.phase
            && from == Some(node)
        {
            self.failed_fetches.push(node);
            return self.evaluate(turn, floors);
        }
        if let Phase::WritingBack { asked, holders, .. } = &mut self.phase
            && (asked.contains(&node) || holders.contains(&node))
        {
            asked.retain(|other| *other != node);
            // The peer may have lost its disk, and the merged set with it. If it still counted as a holder, a later
            // read could return an earlier state (invariant 6).
            holders.retain(|other| *other != node);
            self.order.retain(|other| *other != node);
            self.write_back_to_others(0, turn);
        }
        self.conclude(turn, floors)
    }

    /// The time of [`ReadOperation::next_deadline`] has come: the deadline, or the time to hedge.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>, floors: &RaisedFloors) -> Progress {
        if turn.instant() >= self.deadline {
            return match self.phase {
                Phase::Answered { .. } => self.continue_repairs(turn),
                Phase::Collecting | Phase::Fetching { .. } | Phase::WritingBack { .. } => {
                    self.give_up(turn)
                }
            };
        }
        if self.repetition == Repetition::Waiting {
            return self.repetition.end_pause(self.wake_at, turn);
        }
        if turn.instant() >= self.wake_at {
            self.hedge(turn);
        }
        self.conclude(turn, floors)
    }

    /// Ends the read with an error for the client, unless it may succeed in a round or under another cluster record.
    fn give_up(&mut self, turn: &mut Turn<'_>) -> Progress {
        if self.ends_for_round(turn) {
            return Progress::Done;
        }
        if self.waits_for_record(turn) {
            return Progress::Continue;
        }
        let what = match self.phase {
            Phase::Collecting => "answered the read",
            Phase::Fetching { .. } => "answered the read, but a value is missing",
            Phase::WritingBack { .. } | Phase::Answered { .. } => {
                "answered the read, but they differ, and too few could be repaired"
            }
        };
        let is_late = turn.instant() >= self.deadline;
        let failure =
            too_few_answers(&self.tally, what, self.trouble.take(), is_late, turn.cluster);
        turn.refuse(self.origin, failure);
        self.request_rebuilds(turn);
        Progress::Done
    }
}
