//! The coordinator of a page of keys. It asks R primaries for their pages of one range and merges these key by key.
//! Read repair comes before the answer, as in a read of one key.
//!
//! A replica's page may end before the range does. All replicas' rows are known only up to the first of these
//! ends. The answer stops there, or at its limit, and the next page begins after it.
//!
//! If the siblings of a key are too large for one message, the page contains those that fit (see
//! [`super::portion`]), with a context if a majority holds the whole set. If replicas differ in such a key, the
//! scan does not repair them: it requests a rebuild, for which the node reads the key separately.
//!
//! **Deleted items** are rows of the replicas' pages, because replicas may differ in them, but not items of the
//! answer. So the client's limit says little about how many rows are necessary where most items are deleted, as in
//! a queue. The range is read in **stretches**: the first one has as many rows as the client wants items, and
//! while a stretch holds no item, the next one has several times as many rows. A long run of dead rows is passed without
//! them (see `dead_runs`).
//!
//! **`register` tables** have no read repair. A key in which the replicas differ is read separately (see `registers`).
//!
//! **Descending pages** begin at the end of the range. "First", "next" and "after" then refer to that order.
//!
//! **Joint configurations** (see [`crate::cluster::quorum`]). A learner may answer without data, and then holds a row only after read
//! repair. If the new list has too few answers, the scan waits for the end of the move (see `repetition`).

mod asking;
mod dead_runs;
mod direction;
mod folders;
mod merging;
mod past;
mod read_repair;
mod registers;
mod repetition;

use bytes::Bytes;
use quoit_protocol::index::IndexPage;
use quoit_protocol::{Got, Item, Page};
use quoit_ring::{ConflictPolicy, Epoch, HybridTime, Level, NodeId, WallTime};
use quoit_storage::engine::Direction;
use quoit_storage::layout::StoredKey;

use self::dead_runs::Passing;
use self::merging::{MergedRow, Merging, Unmerged};
use self::registers::KeyReads;
use super::floors::Floors;
use super::{
    Repetition, describe_refusal, is_of_other_record, live_siblings, portion, reading_order,
    too_few_answers,
};
use crate::cluster::quorum::Tally;
use crate::messages::operation::{OperationId, Origin, Progress, Routing};
use crate::messages::parts::client_key;
use crate::messages::peer::{Refusal, WireRow};
use crate::replica::{PAGE_ROWS_MAX, ReplicaAnswer};
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry;

/// Maximum number of rounds in one stretch. Each round asks the replicas for their pages: a second one is
/// necessary if a value is missing, or if a replica's floor has refused a row.
const STRETCH_ROUNDS_MAX: u16 = 6;
/// Maximum number of rounds of a whole operation.
const ROUNDS_MAX: u16 = 128;
/// Number of slots for the pages of one round.
const ROUND_SLOTS: u16 = 256;
/// First slot of the write-backs. Lower slots are pages.
const WRITE_BACK_SLOT: u16 = ROUNDS_MAX * ROUND_SLOTS;
/// Factor by which the number of rows grows after a stretch without an item.
const STRETCH_GROWTH: u32 = 4;
/// Number of write-backs after which no further stretch begins, so that slots are left for those of the last one.
const WRITE_BACKS_BEFORE_STRETCH_MAX: usize = 16_384;

/// A scan that has not been answered.
#[derive(Debug)]
pub(crate) struct ScanOperation {
    parts: ScanParts,
    /// When the scan goes on even if no answer comes: asks more replicas, or begins again after a pause.
    wake_at: Instant,
    /// Primaries in the order in which they are asked.
    order: Vec<NodeId>,
    /// Each replica's rows, and whether the range goes on after them.
    pages: Vec<(NodeId, Vec<WireRow>, bool)>,
    floors: Floors,
    /// The greatest floor of the pages that were merged.
    floor: HybridTime,
    /// Number of the round. The slots of its requests for pages contain it.
    round: u16,
    /// The first round of the current stretch.
    stretch_began: u16,
    /// Maximum number of rows of each replica's page in the current stretch.
    stretch_rows: u32,
    /// `Some` if the current round asks for runs of dead rows, and not for pages.
    passing: Option<Passing>,
    /// Number of deleted and expired rows that the scan has passed. Only operators see it.
    dead_rows: u64,
    /// After this time the client gets its answer, even without an item. It can then go on with a new deadline.
    stretches_end: Instant,
    /// The row and the replica of each write-back; `None` once the replica has answered. The slot of the request is the
    /// index here plus [`WRITE_BACK_SLOT`].
    write_backs: Vec<Option<(usize, NodeId)>>,
    /// The rows of the current stretch, once they are merged.
    merged: Vec<MergedRow>,
    /// The key bytes after which the next stretch or page begins; `None` at the range's end.
    after: Option<Bytes>,
    /// Whether the pages are merged and read repair or the reads of single keys have begun.
    writing_back: bool,
    /// In a `register` table: the reads of the rows in which the replicas differ.
    key_reads: KeyReads,
    /// Whether all replicas are asked for all their values, because one was missing.
    wants_all_values: bool,
    /// The pages of the current stretch have no values that have expired by this time (see [`crate::messages::expired`]).
    expired_at: Option<HybridTime>,
    /// The latest problem with a replica, for the error message.
    trouble: Option<String>,
    /// Whether a replica has refused because it follows another cluster record.
    is_other_record: bool,
    repetition: Repetition,
}

/// The arguments of [`ScanOperation::begin`], already checked.
#[derive(Debug)]
pub(crate) struct ScanParts {
    pub(crate) id: OperationId,
    pub(crate) origin: Origin,
    pub(crate) deadline: Instant,
    pub(crate) routing: Routing,
    pub(crate) policy: ConflictPolicy,
    pub(crate) from: Bytes,
    pub(crate) to: Option<Bytes>,
    pub(crate) direction: Direction,
    pub(crate) limit: u32,
    /// For a scan of a global index: the lag that its answer shows.
    pub(crate) index_lag_ms: Option<u64>,
    /// Whether the client wants no values. Then no replica is repaired.
    pub(crate) has_only_keys: bool,
    /// See [`quoit_protocol::ScanFolders`].
    pub(crate) folders: Option<(usize, Bytes)>,
    /// For a restore: its point in time, and the epoch in which it began (see `past`).
    pub(crate) past: Option<(WallTime, Epoch)>,
    pub(crate) level: Level,
    pub(crate) tally: Tally,
}

impl ScanOperation {
    /// Begins a scan by asking R primaries for their pages.
    pub(crate) fn begin(parts: ScanParts, turn: &mut Turn<'_>) -> (Self, Progress) {
        let order = reading_order(&parts.tally, parts.id.number(), turn);
        let now = turn.instant();
        let wake_at = now.plus_ms(turn.cluster.patience_ms(&parts.tally));
        let mut scan = Self {
            stretch_began: 0,
            stretch_rows: parts.limit,
            passing: None,
            dead_rows: 0,
            stretches_end: now.plus_ms(parts.deadline.ms_since(now) / 2),
            expired_at: parts.expired_at(turn),
            parts,
            wake_at,
            order,
            pages: Vec::new(),
            floors: Floors::default(),
            floor: HybridTime::ZERO,
            round: 0,
            write_backs: Vec::new(),
            merged: Vec::new(),
            after: None,
            writing_back: false,
            key_reads: KeyReads::default(),
            wants_all_values: false,
            trouble: None,
            is_other_record: false,
            repetition: Repetition::No,
        };
        scan.ask_first(turn);
        let progress = scan.conclude(turn);
        (scan, progress)
    }

    /// When [`ScanOperation::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Instant {
        self.wake_at.min(self.parts.deadline)
    }

    /// A replica has answered a request for its page, or a write-back.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        slot: u16,
        mut answer: ReplicaAnswer,
        turn: &mut Turn<'_>,
    ) -> Progress {
        if self.repetition != Repetition::No {
            return Progress::Continue;
        }
        let is_of_round = slot / ROUND_SLOTS == self.round
            && self.parts.tally.node(usize::from(slot % ROUND_SLOTS)) == Some(from);
        answer.omit_expired(self.expired_at);
        match answer {
            ReplicaAnswer::DeadRun(run) if is_of_round => self.on_run(from, run, turn),
            ReplicaAnswer::Page(page, floor) if is_of_round && self.passing.is_none() => {
                self.floors.note(from, floor);
                self.on_page(from, page, turn)
            }
            ReplicaAnswer::Merge(merged) if slot >= WRITE_BACK_SLOT => {
                let number = usize::from(slot - WRITE_BACK_SLOT);
                self.on_written_back(from, number, &merged, turn)
            }
            ReplicaAnswer::Read(..)
            | ReplicaAnswer::Merge(_)
            | ReplicaAnswer::Page(..)
            | ReplicaAnswer::DeadRun(_)
            | ReplicaAnswer::Rows(_)
            | ReplicaAnswer::Recalled(_)
            | ReplicaAnswer::EmptyVnodes(_) => Progress::Continue,
        }
    }

    fn on_page(
        &mut self,
        node: NodeId,
        page: Result<(Vec<WireRow>, bool), Refusal>,
        turn: &mut Turn<'_>,
    ) -> Progress {
        // The rows are merged already, and a late page cannot be added to them. Its replica is left to later reads and
        // to anti-entropy.
        if self.writing_back {
            return Progress::Continue;
        }
        let page = page.and_then(|(rows, more)| self.check_page(node, rows, more, turn));
        match page {
            Ok((rows, more)) => {
                if self.parts.tally.count(node) {
                    self.pages.push((node, rows, more));
                }
            }
            Err(Refusal::Learning) if self.parts.tally.learn(node) => {}
            Err(refusal) => {
                self.is_other_record |= is_of_other_record(&refusal, self.parts.routing, turn);
                self.trouble = Some(describe_refusal(node, &refusal));
                self.parts.tally.refuse(node);
                self.ask_next(turn);
            }
        }
        self.conclude(turn)
    }

    /// Checks a replica's page. A page with an incomplete key does not count as an answer, and the key's rebuild is
    /// requested.
    fn check_page(
        &self,
        node: NodeId,
        rows: Vec<WireRow>,
        more: bool,
        turn: &mut Turn<'_>,
    ) -> Result<(Vec<WireRow>, bool), Refusal> {
        let mut readable = true;
        for (key, _) in rows.iter().filter(|(_, set)| set.is_none()) {
            readable = false;
            if let Ok(key) = StoredKey::from_bytes(key.clone()) {
                let key = client_key(&key);
                turn.outbox.request_rebuild(self.parts.routing, key, node);
            }
        }
        // If the range goes on after the page, the page must have at least one row. Otherwise the scan would not
        // advance.
        let moves = !more || !rows.is_empty();
        let ordered = rows.is_sorted_by(|a, b| self.parts.direction.compare(&a.0, &b.0).is_lt());
        if !readable {
            Err(Refusal::Unreadable)
        } else if moves && ordered {
            Ok((rows, more))
        } else {
            Err(Refusal::Invalid)
        }
    }

    /// Decides how the scan goes on, after every event.
    fn conclude(&mut self, turn: &mut Turn<'_>) -> Progress {
        while !self.writing_back && self.parts.tally.needs_more_requests() && self.ask_next(turn) {}
        let tally = &self.parts.tally;
        if !self.writing_back {
            if tally.is_reached() {
                return match self.passing.take() {
                    Some(passing) => self.pass(passing, turn),
                    None => self.merge(turn),
                };
            }
            return if tally.can_be_reached() && tally.has_waiting() {
                Progress::Continue
            } else {
                self.give_up(turn)
            };
        }
        if self.parts.policy == ConflictPolicy::Register {
            return self.continue_key_reads(turn);
        }
        self.write_back_to_both_lists(turn);
        if self.merged.iter().any(|row| self.lacks_expired_value(row) && self.lacks_holders(row)) {
            return self.read_whole(turn);
        }
        let is_short = |row: &&MergedRow| self.lacks_holders(row);
        let mut short = self.merged.iter().filter(is_short).peekable();
        if short.peek().is_none() {
            return self.answer_client(turn);
        }
        // Each row needs its own quorum of holders. One row that lacks holders and awaits no answer fails the whole
        // page.
        if short.all(|row| row.unanswered > 0) { Progress::Continue } else { self.give_up(turn) }
    }

    /// Whether too few primaries hold a row for the answer.
    fn lacks_holders(&self, row: &MergedRow) -> bool {
        !self.parts.tally.is_held(&row.holders, 0)
    }

    /// Merges the pages of R replicas, and writes rows back to replicas that lack a part of them.
    fn merge(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.wake_at = turn.instant().plus_ms(turn.cluster.patience_ms(&self.parts.tally));
        let pages = std::mem::take(&mut self.pages);
        if self.parts.folders.is_some() {
            return self.answer_folders(&pages, turn);
        }
        self.floor = self.floors.greatest(pages.iter().map(|(node, ..)| *node));
        let merging = Merging {
            floors: &self.floors,
            policy: self.parts.policy,
            direction: self.parts.direction,
            items_max: usize::try_from(self.parts.limit).unwrap_or(usize::MAX),
            at: expiry::judging_time(self.parts.policy, turn),
            message_bytes_max: turn.cluster.config.message_bytes_max,
            needs_values: !self.parts.has_only_keys,
        };
        let at = merging.at;
        let (merged, after) = match merging.merge(pages) {
            Ok(merged) => merged,
            Err(Unmerged::Lacks) if !self.wants_all_values => return self.ask_for_all_values(turn),
            Err(unmerged) => {
                self.trouble = Some(unmerged.to_string());
                return self.give_up(turn);
            }
        };
        self.count_dead_rows(merged.iter().filter(|(row, _)| !row.set.is_live(at)).count(), turn);
        if let Some((at, _)) = self.parts.past {
            turn.reply(self.parts.origin, self.past_page(&merged, after, at).into());
            return Progress::Done;
        }
        if self.parts.has_only_keys {
            let doubting = expiry::rules::doubting_schema(self.parts.routing.table, turn.cluster);
            turn.reply(self.parts.origin, merging::key_page(&merged, after, at, doubting).into());
            return Progress::Done;
        }
        (self.writing_back, self.after) = (true, after);
        if self.parts.policy == ConflictPolicy::Register {
            self.merged = merged.into_iter().map(|(row, _)| row).collect();
            return self.begin_key_reads(turn);
        }
        for (row, behind) in merged {
            self.merged.push(row);
            let row = self.merged.len() - 1;
            if self.merged[row].is_too_large {
                behind.iter().for_each(|(node, _)| self.request_row_rebuild(row, *node, turn));
                continue;
            }
            behind.into_iter().for_each(|(node, has)| self.write_back(row, node, Some(&has), turn));
        }
        self.conclude(turn)
    }

    /// Begins another round in which all replicas send all their values, because no replica that was asked
    /// for them had all of them.
    fn ask_for_all_values(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.wants_all_values = true;
        self.begin_round(turn)
    }

    /// Begins another round of requests for pages.
    fn begin_round(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.round += 1;
        self.parts.tally.restart();
        self.ask_first(turn);
        self.conclude(turn)
    }

    /// Begins another round, because a replica's floor has refused a row. This replica is asked first, so that its
    /// floor is among those that the rows are merged under.
    fn begin_round_with(&mut self, node: NodeId, turn: &mut Turn<'_>) -> Progress {
        self.order.retain(|other| *other != node);
        self.order.insert(0, node);
        self.read_whole(turn)
    }

    /// Reads the stretch again, also with the expired values.
    fn read_whole(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.expired_at = None;
        self.forget_merged();
        self.ask_for_all_values(turn)
    }

    /// Whether this stretch may have another round.
    fn may_begin_round(&self) -> bool {
        self.round + 1 < self.stretch_began + STRETCH_ROUNDS_MAX
    }

    fn forget_merged(&mut self) {
        self.writing_back = false;
        self.merged.clear();
        // Answers to these write-backs say nothing about the rows that are merged next.
        self.write_backs.fill(None);
    }

    /// Answers the client or, if no item was found and time is left, begins the next stretch.
    fn answer_client(&mut self, turn: &mut Turn<'_>) -> Progress {
        let at = self.judging_time(turn);
        let mut items = Vec::with_capacity(self.merged.len());
        for row in &mut self.merged {
            if let Some(Got { siblings, context, .. }) = row.reading.take() {
                let key = client_key(&row.key);
                items.extend((!siblings.is_empty()).then_some(Item { key, siblings, context }));
                continue;
            }
            let returned = portion::siblings_until(&row.set, row.last_returned);
            let siblings = live_siblings(returned, &row.values, at);
            // The next write erases what the context covers, so a majority must hold the siblings that did not fit.
            let context = match row.last_returned {
                Some(_) if !self.parts.tally.is_majority(&row.holders, 0) => Bytes::new(),
                last => {
                    let seen = portion::context_until(&row.set, last, self.parts.policy);
                    turn.cluster.seal_context(&row.key, &seen)
                }
            };
            if !siblings.is_empty() {
                items.push(Item { key: client_key(&row.key), siblings, context });
            }
        }
        let after = self.after.take();
        if items.is_empty()
            && let Some(after) = &after
            && self.may_stretch(turn)
        {
            return self.stretch(after, turn);
        }
        self.reply(items, after, turn)
    }

    /// Ends the scan with a page. The range goes on after the key with the bytes `after`.
    fn reply(&self, items: Vec<Item>, after: Option<Bytes>, turn: &mut Turn<'_>) -> Progress {
        let after = after.and_then(|after| StoredKey::from_bytes(after).ok());
        let after = after.map(|key| client_key(&key));
        let mut page = Page { time: HybridTime::ZERO, items, after };
        let response = match self.parts.index_lag_ms {
            Some(lag_ms) => {
                // No client can write an entry, so its context is of no use.
                page.items.iter_mut().for_each(|entry| entry.context = Bytes::new());
                IndexPage { page, lag_ms }.into()
            }
            None => page.into(),
        };
        turn.reply(self.parts.origin, response);
        Progress::Done
    }

    /// Whether time and slots are left for one more run of dead rows, and a stretch after it.
    fn may_stretch(&self, turn: &Turn<'_>) -> bool {
        turn.instant() < self.stretches_end
            && self.round + 1 + STRETCH_ROUNDS_MAX < ROUNDS_MAX
            && self.write_backs.len() < WRITE_BACKS_BEFORE_STRETCH_MAX
    }

    /// Begins the next stretch, because the last one contained no item.
    fn stretch(&mut self, after: &Bytes, turn: &mut Turn<'_>) -> Progress {
        self.parts.continue_after(after);
        self.passing = self.first_passing(turn);
        let rows_max = u32::try_from(PAGE_ROWS_MAX).expect("a small number");
        self.stretch_rows = self.stretch_rows.saturating_mul(STRETCH_GROWTH).min(rows_max);
        self.begin_stretch(turn)
    }

    /// Asks for the rows, or for the runs of dead rows, with which the rest of the range begins.
    fn begin_stretch(&mut self, turn: &mut Turn<'_>) -> Progress {
        self.stretch_began = self.round + 1;
        self.wants_all_values = false;
        self.expired_at = self.parts.expired_at(turn);
        self.wake_at = turn.instant().plus_ms(turn.cluster.patience_ms(&self.parts.tally));
        self.forget_merged();
        self.begin_round(turn)
    }

    /// The connection to a peer is lost. As in a read of one key, its answers no longer count.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) -> Progress {
        // A state of a `register` table that a majority has held stays decided, whatever happens to the replicas.
        let is_decided = self.writing_back && self.parts.policy == ConflictPolicy::Register;
        if self.repetition != Repetition::No || is_decided {
            return Progress::Continue;
        }
        if self.writing_back {
            for number in 0..self.write_backs.len() {
                if let Some((row, to)) = self.write_backs[number]
                    && to == node
                {
                    self.trouble = Some(format!("the connection to {node} was lost"));
                    self.write_backs[number] = None;
                    self.merged[row].unanswered -= 1;
                    self.write_back_elsewhere(row, turn);
                }
            }
            // The peer may have lost its disk, so it no longer counts as a holder.
            for row in 0..self.merged.len() {
                self.merged[row].holders.retain(|holder| *holder != node);
                if self.lacks_holders(&self.merged[row]) && self.merged[row].unanswered == 0 {
                    self.write_back_elsewhere(row, turn);
                }
            }
        } else if self.parts.tally.is_waiting(node)
            || self.pages.iter().any(|(other, ..)| *other == node)
        {
            self.pages.retain(|(other, ..)| *other != node);
            self.parts.tally.lose(node);
            self.trouble = Some(format!("the connection to {node} was lost"));
            self.ask_next(turn);
        }
        self.conclude(turn)
    }

    /// The time of [`ScanOperation::next_deadline`] has come: the deadline, or the time to ask more replicas.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) -> Progress {
        if turn.instant() >= self.parts.deadline {
            return self.give_up(turn);
        }
        if self.repetition == Repetition::Waiting {
            return self.repetition.end_pause(self.wake_at, turn);
        }
        if let Some(at) = turn.outbox.costly().hedge_at(self.parts.origin, turn.instant()) {
            self.wake_at = self.wake_at.max(at);
        }
        if turn.instant() >= self.wake_at {
            self.wake_at = self.parts.deadline;
            if self.writing_back && self.parts.policy == ConflictPolicy::Register {
                return self.continue_key_reads(turn);
            }
            turn.observer.counters.hedged_reads += 1;
            if self.writing_back {
                for row in 0..self.merged.len() {
                    if self.merged[row].unanswered > 0 {
                        self.write_back_elsewhere(row, turn);
                    }
                }
            } else {
                while self.ask_next(turn) {}
            }
        }
        self.conclude(turn)
    }

    /// Ends the scan with an error for the client, unless it may succeed under another cluster record.
    fn give_up(&mut self, turn: &mut Turn<'_>) -> Progress {
        if self.waits_for_record(turn) {
            return Progress::Continue;
        }
        let is_late = turn.instant() >= self.parts.deadline;
        let what = match self.writing_back {
            true => "sent their items, but they differ, and too few could be repaired",
            false => "sent their items",
        };
        let trouble = self.trouble.take();
        let failure = too_few_answers(&self.parts.tally, what, trouble, is_late, turn.cluster);
        turn.refuse(self.parts.origin, failure);
        Progress::Done
    }
}
