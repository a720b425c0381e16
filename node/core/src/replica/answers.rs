//! Turns what the storage worker has found or done into a replica's answer, within the size of a message.

use quoit_ring::HybridTime;
use quoit_storage::codec;
use quoit_storage::store::{DeadRun, Found, MutationOutcome, PageRow, Promised, ReadResult};

use super::ReplicaAnswer;
use crate::event::StorageAnswer;
use crate::messages::expired::omit_expired;
use crate::messages::parts::SET_BYTES_MAX;
use crate::messages::peer::{Recalled, Refusal, WireRow, WireRun, WireSet, wire_values};

/// Turns the storage worker's answer into the replica's. `None` if the answer does not belong to a
/// [`ReplicaRequest`](super::ReplicaRequest).
pub fn answer(answer: StorageAnswer) -> Option<ReplicaAnswer> {
    Some(match answer {
        StorageAnswer::Found(read) if is_too_large(&read) => {
            let reason = "the key's siblings together are too large to be sent".to_owned();
            ReplicaAnswer::Read(Err(Refusal::Storage(reason)), HybridTime::ZERO)
        }
        StorageAnswer::Found(read) => {
            let floor = read.floor;
            ReplicaAnswer::Read(wire_set(read).ok_or(Refusal::Unreadable), floor)
        }
        StorageAnswer::Page(None, _) => {
            ReplicaAnswer::Page(Err(Refusal::Unreadable), HybridTime::ZERO)
        }
        StorageAnswer::Page(Some((mut rows, more)), floor) => {
            rows.iter_mut().for_each(|row| cut(&mut row.read));
            let rows = rows.into_iter().map(wire_row).collect();
            ReplicaAnswer::Page(Ok((rows, more)), floor)
        }
        StorageAnswer::DeadRun(run) => {
            let run = run.map(|DeadRun { last, rows, digest }| WireRun { last, rows, digest });
            ReplicaAnswer::DeadRun(run.ok_or(Refusal::Unreadable))
        }
        StorageAnswer::IndexRows(rows) => ReplicaAnswer::Rows(rows.ok_or(Refusal::Unreadable)),
        StorageAnswer::EmptyVnodes(empty) => ReplicaAnswer::EmptyVnodes(Ok(empty)),
        StorageAnswer::Promised(Ok(promised), recollection) => {
            let Promised { set, values, floor } = *promised;
            let (time, found) = (HybridTime::ZERO, (set, wire_values(values)));
            match recollection {
                Some(it) => ReplicaAnswer::Recalled(Box::new(Recalled {
                    time,
                    found,
                    floor,
                    recollection: *it,
                })),
                None => ReplicaAnswer::Read(Ok(found), floor),
            }
        }
        StorageAnswer::Promised(Err(outcome), _) => {
            // A promise is never merged, so there is a reason.
            let refusal = merged(outcome).err().unwrap_or(Refusal::Invalid);
            ReplicaAnswer::Read(Err(refusal), HybridTime::ZERO)
        }
        StorageAnswer::Applied(outcome) => ReplicaAnswer::Merge(merged(outcome)),
        StorageAnswer::NotCommitted(reason) => ReplicaAnswer::Merge(Err(Refusal::Storage(reason))),
        StorageAnswer::Prepared(_)
        | StorageAnswer::FallbackWritten { .. }
        | StorageAnswer::AppliedMany(_)
        | StorageAnswer::Roots(_)
        | StorageAnswer::RootsCompared(_)
        | StorageAnswer::Nodes(_)
        | StorageAnswer::NodesCompared(_)
        | StorageAnswer::Changes(..)
        | StorageAnswer::Surveyed(_)
        | StorageAnswer::Reconciled(_)
        | StorageAnswer::Gathered(..)
        | StorageAnswer::Hints(_)
        | StorageAnswer::Scrubbed(_)
        | StorageAnswer::Cleaned(_)
        | StorageAnswer::Mislabelled(_)
        | StorageAnswer::Listed(_)
        | StorageAnswer::Recounted { .. }
        | StorageAnswer::Due(_)
        | StorageAnswer::CallsKept { .. }
        | StorageAnswer::FlagRead(_)
        | StorageAnswer::FlagChanged(_)
        | StorageAnswer::Saved(_)
        | StorageAnswer::Distrusted(_)
        | StorageAnswer::Collectible(_)
        | StorageAnswer::Durable { .. }
        | StorageAnswer::TooLate
        | StorageAnswer::Figures(_) => {
            return None;
        }
    })
}

fn is_too_large(read: &ReadResult) -> bool {
    let values: usize = read.values.iter().map(|value| value.bytes.len()).sum();
    matches!(&read.found, Found::Set(set) if set.len() + values > SET_BYTES_MAX)
}

/// Removes out-of-line values for which the message has no room.
fn cut(read: &mut ReadResult) {
    let Found::Set(set) = &read.found else { return };
    let mut bytes = set.len();
    read.values.retain(|value| {
        bytes += value.bytes.len();
        bytes <= SET_BYTES_MAX
    });
}

fn wire_set(read: ReadResult) -> Option<WireSet> {
    match read.found {
        Found::Set(set) => Some((set, wire_values(read.values))),
        Found::Unreadable => None,
    }
}

fn wire_row(row: PageRow) -> WireRow {
    (row.key.bytes().clone(), wire_set(row.read))
}

/// A replica's answer to a merge, by the outcome of the mutation.
pub(crate) fn merged(outcome: MutationOutcome) -> Result<(), Refusal> {
    match outcome {
        MutationOutcome::Merged(_) => Ok(()),
        MutationOutcome::Older(time) => Err(Refusal::Older(time)),
        MutationOutcome::Incomplete => Err(Refusal::Unreadable),
        MutationOutcome::Lacks => Err(Refusal::Lacks),
        // The coordinator then has the key rebuilt, which for a `register` table is a round.
        MutationOutcome::Blocked(_) => Err(Refusal::Unreadable),
        MutationOutcome::TooManySiblings | MutationOutcome::TooLarge | MutationOutcome::Corrupt => {
            Err(Refusal::Invalid)
        }
        MutationOutcome::Refused(reason) => Err(Refusal::Storage(reason.to_owned())),
    }
}

/// Abridges each set of an answer, if this saves at least `saved_bytes_min` bytes.
pub(crate) fn abridge(answer: &mut ReplicaAnswer, saved_bytes_min: usize) {
    answer.change_sets(|(set, _)| {
        if let Some(abridged) = codec::abridge(set, saved_bytes_min) {
            *set = abridged;
        }
    });
}

impl ReplicaAnswer {
    /// Leaves out the values that have expired by this time (see [`crate::messages::expired`]).
    pub(crate) fn omit_expired(&mut self, at: Option<HybridTime>) {
        if let Some(at) = at {
            self.change_sets(|set| omit_expired(set, at));
        }
    }

    fn change_sets(&mut self, mut change: impl FnMut(&mut WireSet)) {
        match self {
            Self::Read(found, _) => found.iter_mut().for_each(change),
            Self::Recalled(recalled) => change(&mut recalled.found),
            Self::Page(Ok((rows, _)), _) => {
                rows.iter_mut().flat_map(|(_, set)| set).for_each(change)
            }
            Self::Page(Err(_), _)
            | Self::Merge(_)
            | Self::DeadRun(_)
            | Self::Rows(_)
            | Self::EmptyVnodes(_) => {}
        }
    }
}
