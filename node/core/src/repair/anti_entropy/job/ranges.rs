//! The last step of a job: compares keys, range by range, and merges the differences in both directions.
//!
//! For each part of a range:
//! 1. The storage worker reads a digest of every key here, and the peer compares the digests with its own.
//! 2. The peer answers with the rows that it holds differently, and these are merged here.
//! 3. Keys that the peer lacks, or that changed by the merge, are pushed to the peer.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quoit_ring::{ClusterRecord, HybridTime};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{KeySpan, MutationOutcome, Range, Row, Saving, Survey};

use super::{Failure, Job, JobContext, Pulled, Role, State, Step, bytes_of_row};
use crate::event::StorageRequest;
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::{Push, RangeDifferences, Reconcile};
use crate::repair::anti_entropy::serve::{is_merged, mutation_of, wire_row};
use crate::repair::anti_entropy::{ITEMS_MAX, ROWS_MAX};

/// Least number of keys for which a survey asks.
const ITEMS_MIN: usize = 16;

/// What this replica holds of a part of a range.
pub(super) struct Surveyed {
    /// The keys, each with a digest of what it holds.
    items: Vec<(StoredKey, u64)>,
    /// This replica's floor.
    floor: HybridTime,
    /// The part's first key (included).
    from: Bytes,
    /// The part's end (excluded).
    to: Option<Bytes>,
}

/// What is being merged here.
pub(super) struct Merging {
    /// Each key, the peer's encoded set, and whether this replica held something under the key before.
    merged: Vec<(StoredKey, Bytes, bool)>,
    /// Keys that the peer lacks.
    to_push: VecDeque<StoredKey>,
}

impl Job {
    /// Reads the digests of the next part of the ranges. After the last one the job is done.
    pub(super) fn survey(&mut self, context: &JobContext<'_>) -> Step {
        self.part_count = self.items_max;
        let Some(((from, to), parts)) = self.step_range() else {
            if !self.leaves.is_empty() {
                return self.continue_search(context);
            }
            return Step::Done(self.result);
        };
        self.state = State::Surveying;
        let (vnode, placement, floor) = (self.vnode, self.placement, self.floor);
        let range = Range {
            vnode,
            placement,
            rescaled: context.record.rescaled_placements(),
            floor,
            from,
            to,
            parts,
            newest: None,
        };
        Step::Storage(StorageRequest::Survey { range, items_max: self.items_max })
    }

    /// The keys from the first to the last range of the present step, and these ranges if there are several.
    fn step_range(&self) -> Option<(KeySpan, Vec<KeySpan>)> {
        let parts: Vec<KeySpan> = self.ranges.iter().take(self.part_count).cloned().collect();
        let whole = (parts.first()?.0.clone(), parts.last()?.1.clone());
        Some((whole, if parts.len() > 1 { parts } else { Vec::new() }))
    }

    /// Whether any of these keys may belong to the job's placement. A store cannot read the label of a damaged key, so
    /// it reports the key to the jobs of all placements. Nobody rebuilds the key on a node that is not its replica, and
    /// the other placements must not wait for that.
    pub(in super::super) fn compares_any<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Bytes>,
        record: &ClusterRecord,
    ) -> bool {
        keys.any(|key| {
            let key = StoredKey::from_bytes(key.clone()).ok();
            let table = key.and_then(|key| record.table_by_id(key.table()));
            table.is_none_or(|table| table.placement() == self.placement)
        })
    }

    /// Sends the digests to the peer.
    pub(super) fn on_surveyed(&mut self, survey: Survey, context: &JobContext<'_>) -> Step {
        let Some(((from, end), mut parts)) = self.step_range() else {
            unreachable!("a range is being gone through");
        };
        let to = survey.until.or(end);
        if self.role == Role::FormerOwner && survey.items.is_empty() {
            // There is nothing to send. The peer would answer with everything that it holds here.
            advance(&mut self.ranges, to);
            return self.survey(context);
        }
        parts.retain(|(from, _)| to.as_ref().is_none_or(|to| from < to));
        // Damaged keys of a former owner cannot be sent, now or later, so they do not keep it from giving up its data.
        if self.role != Role::FormerOwner {
            let unknown = survey.unknown.keys.iter().map(StoredKey::bytes);
            let is_whole =
                !self.compares_any(unknown, context.record) && !survey.unknown.hides_keys;
            self.result.is_scattered &= survey.is_trusted && is_whole;
        }
        self.authority = (survey.is_trusted && self.role == Role::Owner).then_some(survey.floor);
        self.has_incomplete = !survey.unknown.keys.is_empty();
        self.unknown.extend(survey.unknown.keys.into_iter().map(|key| (false, key)));
        let message = Reconcile {
            head: context.head,
            vnode: self.vnode,
            floor: self.floor,
            from: from.clone(),
            to: to.clone(),
            items: survey.items.iter().map(|(_, digest)| *digest).collect(),
            bytes_max: u32::try_from(context.bytes_max).unwrap_or(u32::MAX),
            is_refill: Some(self.role == Role::Owner && !survey.is_trusted),
            parts,
            newest: None,
        };
        let (items, floor) = (survey.items, survey.floor);
        self.state = State::Reconciling(Surveyed { items, floor, from, to });
        Step::Peer { message: message.into(), is_paced: true }
    }

    /// Handles the differences in a part of a range. The peer may have compared it only up to `differences.until`.
    pub(in super::super) fn on_differences(
        &mut self,
        differences: RangeDifferences,
        context: &JobContext<'_>,
    ) -> Result<Step, Failure> {
        let record = context.record;
        let state = std::mem::replace(&mut self.state, State::Surveying);
        if let State::ComparingNewest(range, keys) = state {
            return self.on_newest_compared(&range, &keys, differences, context);
        }
        let State::Reconciling(surveyed) = state else {
            return Err(Failure::Malformed("an answer that was not asked for"));
        };
        let Surveyed { items, floor: own_floor, from, to } = surveyed;
        let until = differences.until;
        // An end that is not after the beginning would make the job compare the same range for ever.
        let is_progress = until
            .as_ref()
            .is_none_or(|until| *until > from && to.as_ref().is_none_or(|to| until < to));
        let end = until.as_ref().or(to.as_ref()).cloned();
        let is_inside = |key: &Bytes| *key >= from && end.as_ref().is_none_or(|end| key < end);
        let has_items = differences.unmatched.iter().all(|at| (*at as usize) < items.len());
        if !is_progress || !has_items || differences.rows.len() > ROWS_MAX {
            return Err(Failure::Malformed("a comparison that makes no progress"));
        }
        if !differences.rows.iter().all(|(key, _)| is_inside(key)) {
            return Err(Failure::Malformed("keys outside the range that was asked for"));
        }
        // A full answer shows how many keys fit into one. Otherwise the next one has room for more.
        let bytes: usize = differences.rows.iter().map(bytes_of_row).sum();
        let fitting = match until {
            Some(_) => usize::max(
                items.partition_point(|(key, _)| is_inside(key.bytes())),
                self.ranges.partition_point(|(first, _)| is_inside(first)),
            ),
            None => self.items_max * (context.bytes_max / bytes.max(1)).clamp(1, 8),
        };
        self.items_max = (fitting + fitting / 8).clamp(ITEMS_MIN, ITEMS_MAX);
        self.result.is_trusted &= differences.is_trusted;
        let has_unknown = self.compares_any(differences.unknown.iter(), record);
        // A learner copies such keys after the job, because rebuilds do not reach it.
        let is_whole = (!has_unknown || self.role == Role::Learner) && !differences.hides_keys;
        self.result.pulled.unless(is_whole, Pulled::Undamaged);
        let unknown: BTreeSet<Bytes> = differences.unknown.into_iter().collect();
        let unknown_keys = unknown.iter().filter_map(|key| StoredKey::from_bytes(key.clone()).ok());
        self.unknown.extend(unknown_keys.map(|key| (true, key)));
        if differences.floor > own_floor {
            self.result.catches_up_to = self.result.catches_up_to.max(Some(differences.floor));
        }
        // A learner copies nothing from a peer that is being refilled: the peer may hold what was deleted long ago.
        if self.role == Role::Learner && !differences.is_trusted {
            return Err(Failure::Refilling);
        }
        if self.role == Role::FormerOwner {
            let unmatched = differences.unmatched.iter().map(|at| items[*at as usize].0.clone());
            let to_push = unmatched.filter(|key| is_inside(key.bytes())).collect();
            advance(&mut self.ranges, end);
            return Ok(self.gather(to_push, context));
        }
        // A replica that distrusts its virtual node is being refilled. Anything that it holds may have come
        // from a late message, so it may be older than a deletion.
        let is_refilled = self.authority.is_none();
        // What this replica holds and the peer lacks was either deleted, or has never reached the peer. If the peer
        // has a higher floor, everything up to that floor was deleted and garbage-collected. If both have the same
        // floor, it is a late message of an unacknowledged write, and the peer receives it too: replicas must become
        // equal.
        let knows_deletions = differences.floor > own_floor || is_refilled;
        // The floor up to which the peer's rows are believed to be all that is left. At the time of any replica's floor
        // every trusted replica had everything, so a replica that is refilled uses its own floor if that is higher.
        let authority = (differences.is_trusted && !differences.hides_keys)
            .then(|| match is_refilled {
                true => differences.floor.max(own_floor),
                false => differences.floor,
            })
            .filter(|floor| *floor >= own_floor);
        let mut unmatched: BTreeSet<StoredKey> = differences
            .unmatched
            .iter()
            .map(|at| items[*at as usize].0.clone())
            .filter(|key| is_inside(key.bytes()))
            .collect();
        let (mut mutations, mut merged) = (Vec::new(), Vec::new());
        for row in differences.rows {
            let (key, set) = (row.0.clone(), row.1.0.clone());
            // The peer has lost writes of its incomplete keys: their rows do not prove deletions.
            let authority = authority.filter(|_| !unknown.contains(&key));
            self.transferred.keys_in += 1;
            self.transferred.bytes_in += bytes_of_row(&row) as u64;
            match mutation_of(record, self.vnode, self.placement, row, authority) {
                Some(mutation) => {
                    let was_here = unmatched.remove(&mutation.key);
                    merged.push((mutation.key.clone(), set, was_here));
                    mutations.push(mutation);
                }
                // The table was dropped. Or it was created after the peer had begun to answer: then only the peer knows
                // it, and the table had no data when this exchange began.
                None if is_of_no_table(record, &key) => {}
                None => return Err(Failure::Malformed("an invalid row")),
            }
        }
        // The peer holds nothing under the keys that are left.
        let mut to_push = VecDeque::new();
        for key in unmatched {
            let authority = authority.filter(|_| !unknown.contains(key.bytes()));
            let nothing = (key.bytes().clone(), (Bytes::new(), Vec::new()));
            match mutation_of(record, self.vnode, self.placement, nothing, authority) {
                // Merging an empty set with the peer's floor removes what was deleted. What is newer than the floor
                // stays, and is pushed after the merge.
                Some(mutation) if authority.is_some() && knows_deletions => {
                    merged.push((key, Bytes::new(), true));
                    mutations.push(mutation);
                }
                Some(_) if !differences.hides_keys => to_push.push_back(key),
                Some(_) | None => {}
            }
        }
        advance(&mut self.ranges, end);
        if mutations.is_empty() {
            return Ok(self.gather(to_push, context));
        }
        self.state = State::Merging(Merging { merged, to_push });
        Ok(Step::Storage(StorageRequest::ApplyMany { mutations, saving: Saving::Ingested }))
    }

    /// The peer's rows were merged here. Where the result is not what the peer has sent, the peer needs it too.
    pub(super) fn on_merged(
        &mut self,
        merging: Merging,
        outcomes: &[MutationOutcome],
        context: &JobContext<'_>,
    ) -> Result<Step, Failure> {
        let Merging { merged, mut to_push } = merging;
        let differing = merged.len() + to_push.len();
        for ((key, theirs, was_here), outcome) in merged.into_iter().zip(outcomes) {
            match outcome {
                MutationOutcome::Merged(set) => {
                    if !codec::has_same_pairs(set, &theirs) {
                        to_push.push_back(key);
                    }
                }
                MutationOutcome::Older(_) => to_push.push_back(key),
                // This replica may have lost writes of the key. What is left of it can still be news to the peer.
                MutationOutcome::Incomplete => {
                    self.result.is_scattered = false;
                    self.has_incomplete = true;
                    if was_here {
                        to_push.push_back(key);
                    }
                }
                // This replica has promised a greater ballot for a key of a `register` table. A round brings the key into
                // one state. A learner copies the key again after the job, as it does with keys that are unknown at the
                // peer.
                MutationOutcome::Blocked(_) => {
                    let is_learner = self.role == Role::Learner;
                    self.transferred.keys_blocked += 1;
                    self.result.pulled.unless(is_learner, Pulled::Part);
                    self.unknown.push((is_learner, key));
                }
                MutationOutcome::Refused(reason) => {
                    return Err(Failure::Refused((*reason).to_owned()));
                }
                other => self.result.pulled.unless(is_merged(other), Pulled::Part),
            }
        }
        self.gained += differing - to_push.len();
        Ok(self.gather(to_push, context))
    }

    /// Reads the next keys that the peer lacks. If there are none, continues with the ranges.
    fn gather(&mut self, left: VecDeque<StoredKey>, context: &JobContext<'_>) -> Step {
        // What only a learner holds was given to the owners before, or was never acknowledged.
        let is_sent = |key: &StoredKey| {
            self.role != Role::Learner && context.record.table_by_id(key.table()).is_some()
        };
        let left: VecDeque<StoredKey> = left.into_iter().filter(is_sent).collect();
        if left.is_empty() {
            return self.survey(context);
        }
        let keys = left.iter().take(ROWS_MAX).cloned().collect();
        self.state = State::Gathering(left);
        let bytes_max = context.bytes_max;
        Step::Storage(StorageRequest::Gather { stand_in_for: None, keys, bytes_max })
    }

    /// Pushes to the peer what the first `read` keys of `left` hold.
    pub(super) fn on_gathered(
        &mut self,
        mut left: VecDeque<StoredKey>,
        read: usize,
        rows: Vec<Row>,
        context: &JobContext<'_>,
    ) -> Step {
        let (rows, too_large): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.bytes() <= SET_BYTES_MAX);
        // A rebuild of the key at the peer sends it in several messages. A former owner sends it after the job, because
        // rebuilds do not read what it holds.
        self.result.is_scattered &= too_large.is_empty() || self.role == Role::FormerOwner;
        self.unknown.extend(too_large.into_iter().map(|row| (true, row.key)));
        if rows.is_empty() {
            left.drain(..read.min(left.len()));
            return self.gather(left, context);
        }
        self.transferred.keys_out += rows.len() as u64;
        self.transferred.bytes_out += rows.iter().map(|row| row.bytes() as u64).sum::<u64>();
        self.state = State::Pushing { left, sent: read };
        let rows = rows.into_iter().map(wire_row).collect();
        // An incomplete key may lack pairs that were never deleted, so its row must not prove deletions.
        let authority = self.authority.filter(|_| !self.has_incomplete);
        let message = Push { head: context.head, vnode: self.vnode, authority, rows };
        Step::Peer { message: message.into(), is_paced: true }
    }

    /// The peer has answered a push: for each row whether it is durable there.
    pub(in super::super) fn on_pushed(
        &mut self,
        merged: &[bool],
        context: &JobContext<'_>,
    ) -> Result<Step, Failure> {
        if let State::Knocking = self.state {
            return Ok(self.begin(context.record));
        }
        self.result.is_scattered &= merged.iter().all(|is_merged| *is_merged);
        let state = std::mem::replace(&mut self.state, State::Surveying);
        let State::Pushing { mut left, sent } = state else {
            return Err(Failure::Malformed("an answer that was not asked for"));
        };
        left.drain(..sent.min(left.len()));
        Ok(self.gather(left, context))
    }
}

/// Removes what was compared, up to `end`, from ascending ranges.
pub(super) fn advance(ranges: &mut VecDeque<KeySpan>, end: Option<Bytes>) {
    let Some(end) = end else { return ranges.clear() };
    ranges.drain(..ranges.partition_point(|(_, to)| to.as_ref().is_some_and(|to| *to <= end)));
    if let Some((from, _)) = ranges.front_mut().filter(|(from, _)| *from < end) {
        *from = end;
    }
}

/// Whether a key belongs to no table of this record.
fn is_of_no_table(record: &ClusterRecord, key: &Bytes) -> bool {
    StoredKey::from_bytes(key.clone()).is_ok_and(|key| record.table_by_id(key.table()).is_none())
}
