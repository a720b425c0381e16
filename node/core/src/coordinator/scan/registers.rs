//! Scans of `register` tables. A row counts only if a majority of the replicas holds the same state (see
//! [`super::super::agreement`]). Any other state may belong to a change that never takes effect, so it is neither returned
//! nor written back. Such a key is read separately, like a key that a client asks for.
//!
//! These reads may take long, fail, or bring large values. Then the page ends before the first row that is still open, and
//! the client continues there. The scan fails only if that is its first row.

use std::collections::{BTreeMap, VecDeque};

use quoit_protocol::{ClientResponse, Failure, Get, Seen};
use quoit_ring::{HybridTime, Level, TableSchema};
use quoit_storage::codec;

use super::super::{Repetition, SET_BYTES_MAX};
use super::ScanOperation;
use super::merging::MergedRow;
use crate::admission;
use crate::messages::operation::Progress;
use crate::replica::PAGE_BYTES_MAX;
use crate::turn::Turn;
use crate::turn::expiry::{self, rules};

/// Maximum number of reads of one scan that are in progress.
const READS_MAX: usize = 16;

/// The separate reads of a scan.
#[derive(Debug, Default)]
pub(super) struct KeyReads {
    /// The rows whose reads have not begun, in the order of the page.
    waiting: VecDeque<usize>,
    /// The row of each read in progress, by the slot of its request.
    running: BTreeMap<u16, usize>,
    /// The slot of the last read. A stretch has far fewer rows than there are slots.
    slot: u16,
    /// Total size of the values that the reads of this stretch have returned.
    bytes: usize,
    /// The first row whose read has failed, and the failure.
    failed: Option<(usize, Failure)>,
    /// While the table's expiries are in doubt: when the rows were chosen. No other row may count as expired later.
    chosen_at: Option<HybridTime>,
}

impl ScanOperation {
    /// Begins to read the merged rows that no majority holds, that a transaction may have changed, or whose expiry a round must judge.
    pub(super) fn begin_key_reads(&mut self, turn: &mut Turn<'_>) -> Progress {
        let doubting = rules::doubting_schema(self.parts.routing.table, turn.cluster);
        let at = expiry::judging_time(self.parts.policy, turn);
        if doubting.is_some_and(|schema| self.rebuild_outdated_minorities(schema, turn)) {
            return self.give_up(turn);
        }
        let rule_ended = doubting.and_then(TableSchema::doubts_expiries_after);
        let is_in_doubt = |row: &usize| {
            self.merged[*row]
                .set
                .versions()
                .iter()
                .any(|it| rules::outlives(it, rule_ended) && !it.is_live(at))
        };
        let is_open = |row: &usize| {
            let MergedRow { holders, set, .. } = &self.merged[*row];
            !self.parts.tally.is_majority(holders, 0) || set.has_intended_write()
        };
        let waiting =
            (0..self.merged.len()).filter(|row| is_open(row) || is_in_doubt(row)).collect();
        self.key_reads = KeyReads { waiting, slot: self.key_reads.slot, ..KeyReads::default() };
        self.key_reads.chosen_at = doubting.map(|_| at);
        self.wake_at = self.stretches_end;
        self.continue_key_reads(turn)
    }

    /// For a scan of all replicas: requests a round for each undecided state with an outdated expiry, and returns whether there was
    /// one. No page shows such a state, but repair could make it take effect after the expiry pass.
    fn rebuild_outdated_minorities(&mut self, schema: &TableSchema, turn: &mut Turn<'_>) -> bool {
        if self.parts.level != Level::All {
            return false;
        }
        let mut has_any = false;
        for (place, row) in self.merged.iter().enumerate() {
            if !self.parts.tally.is_majority(&row.holders, 0) && row.has_outdated_expiry(schema) {
                let own = turn.own();
                turn.outbox.request_rebuild(self.parts.routing, self.key_of(place), own);
                self.trouble =
                    Some("the expiry of an item is being repaired: try again".to_owned());
                has_any = true;
            }
        }
        has_any
    }

    /// The time by which the rows of the answer are live or expired.
    pub(super) fn judging_time(&self, turn: &Turn<'_>) -> HybridTime {
        self.key_reads.chosen_at.unwrap_or_else(|| expiry::judging_time(self.parts.policy, turn))
    }

    /// A separate read has ended.
    pub(crate) fn on_key_read(
        &mut self,
        slot: u16,
        response: ClientResponse,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let reads = &mut self.key_reads;
        let row = reads.running.remove(&slot).filter(|_| self.repetition == Repetition::No);
        let Some(row) = row else { return Progress::Continue };
        match response {
            ClientResponse::Got(got) => {
                reads.bytes += got.siblings.iter().map(|it| it.value.len()).sum::<usize>();
                self.merged[row].reading = Some(got);
            }
            ClientResponse::Failure(failure) => {
                if reads.failed.as_ref().is_none_or(|(first, _)| row < *first) {
                    reads.failed = Some((row, failure));
                }
            }
            other => unreachable!("a read is not answered by {other:?}"),
        }
        self.continue_key_reads(turn)
    }

    /// Begins further reads, or answers the client.
    pub(super) fn continue_key_reads(&mut self, turn: &mut Turn<'_>) -> Progress {
        let is_late = turn.instant() >= self.stretches_end;
        while self.key_reads.running.len() < READS_MAX
            && self.key_reads.failed.is_none()
            && self.key_reads.bytes < PAGE_BYTES_MAX
            && let Some(&row) = self.key_reads.waiting.front().filter(|row| **row == 0 || !is_late)
        {
            self.key_reads.waiting.pop_front();
            self.read_key(row, turn);
        }
        let KeyReads { waiting, running, failed, .. } = &self.key_reads;
        if let Some((0, failure)) = failed {
            turn.refuse(self.parts.origin, failure.clone());
            return Progress::Done;
        }
        let open = running.values().chain(waiting.front()).chain(failed.as_ref().map(|it| &it.0));
        let first_open = open.copied().min();
        if first_open == Some(0) || !(running.is_empty() || is_late) {
            return Progress::Continue;
        }
        self.key_reads.running.clear();
        self.end_page_before(first_open.unwrap_or(self.merged.len()), self.judging_time(turn));
        self.answer_client(turn)
    }

    fn read_key(&mut self, row: usize, turn: &mut Turn<'_>) {
        let reads = &mut self.key_reads;
        reads.slot = reads.slot.wrapping_add(1);
        reads.running.insert(reads.slot, row);
        let request = self.parts.id.request(reads.slot);
        let mut head =
            admission::forwarded_head(self.parts.routing, self.parts.deadline, None, turn);
        head.trace = None;
        let get = Get { head, key: self.key_of(row), at_least: Seen::default() };
        turn.outbox.read_for_scan(request, get);
    }

    /// Leaves out the rows from `end` on, and those for which the page has no room: the reads may have returned more and
    /// larger values than the merged rows had. The first row stays.
    fn end_page_before(&mut self, end: usize, at: HybridTime) {
        let (mut items, mut bytes) = (0, 0);
        let has_room = |row: &&MergedRow| {
            let (is_item, value_bytes) = match &row.reading {
                Some(got) => {
                    (!got.siblings.is_empty(), got.siblings.iter().map(|it| it.value.len()).sum())
                }
                None => (row.set.is_live(at), codec::whole_bytes(&row.set)),
            };
            items += u32::from(is_item);
            bytes += row.key.bytes().len() + value_bytes;
            items <= self.parts.limit && bytes <= SET_BYTES_MAX
        };
        let count = self.merged[..end].iter().take_while(has_room).count().max(1);
        if count < self.merged.len() {
            self.merged.truncate(count);
            self.after = Some(self.merged[count - 1].key.bytes().clone());
        }
    }
}
