//! Read repair of a scan: before the client gets its answer, enough primaries must hold each merged row. Replicas
//! that lack a part of a row get the whole row.

use quoit_protocol::Key;
use quoit_ring::NodeId;
use quoit_storage::version::{OutOfLineValue, SiblingSet};

use super::super::describe_refusal;
use super::super::floors::is_refused_by_floor;
use super::merging::MergedRow;
use super::{ScanOperation, WRITE_BACK_SLOT};
use crate::coordinator::floors::stated;
use crate::coordinator::is_of_other_record;
use crate::messages::operation::Progress;
use crate::messages::parts::client_key;
use crate::messages::peer::{PeerMerge, Refusal, wire_values};
use crate::replica::ReplicaRequest;
use crate::turn::Turn;

impl ScanOperation {
    /// Requests the rebuild of a key at a replica that lacks a part of it, because the key is too large for a
    /// write-back.
    pub(super) fn request_row_rebuild(&mut self, row: usize, node: NodeId, turn: &mut Turn<'_>) {
        turn.outbox.request_rebuild(self.parts.routing, self.key_of(row), node);
        let trouble = "replicas differ about a key whose siblings are too large for one message, and are \
                       being repaired: try again soon";
        self.trouble = Some(trouble.to_owned());
    }

    pub(super) fn key_of(&self, row: usize) -> Key {
        client_key(&self.merged[row].key)
    }

    /// Whether a row may have a trace in place of a value that the replicas hold. Such a row is not written back.
    pub(super) fn lacks_expired_value(&self, row: &MergedRow) -> bool {
        self.expired_at.is_some() && row.set.has_trace()
    }

    /// Writes a row back to a replica. `has` is what the replica holds of it; if that is unknown, all out-of-line
    /// values are sent.
    pub(super) fn write_back(
        &mut self,
        row: usize,
        node: NodeId,
        has: Option<&SiblingSet>,
        turn: &mut Turn<'_>,
    ) {
        if self.merged[row].is_too_large {
            // `request_row_rebuild` has requested a rebuild.
            return;
        }
        if self.lacks_expired_value(&self.merged[row]) {
            // The scan reads the stretch again, if the row has too few holders.
            return;
        }
        // If no slot is left, the row does not get enough holders, and the scan fails.
        let Ok(slot) = u16::try_from(self.write_backs.len() + usize::from(WRITE_BACK_SLOT)) else {
            return;
        };
        self.write_backs.push(Some((row, node)));
        let held = &mut self.merged[row];
        held.tried.push(node);
        held.unanswered += 1;
        let lacks = |value: &&OutOfLineValue| {
            held.set.holds(value.dot) && has.is_none_or(|has| !has.holds(value.dot))
        };
        let merge = PeerMerge {
            head: self.parts.routing.head(turn.time(), turn.instant(), self.parts.deadline),
            key: client_key(&held.key),
            set: held.encoded.clone(),
            rebuild: false,
            values: wire_values(held.values.iter().filter(|value| lacks(value)).cloned()),
            stands_in_for: None,
            floor: stated(self.floor),
        };
        turn.ask(node, self.parts.id.request(slot), ReplicaRequest::Merge(merge));
    }

    /// Writes a row back to another primary, because one is slow, lost or full. Any majority may hold the row.
    pub(super) fn write_back_elsewhere(&mut self, row: usize, turn: &mut Turn<'_>) {
        let tried = &self.merged[row].tried;
        let holders = &self.merged[row].holders;
        let free = |node: &&NodeId| {
            !tried.contains(node)
                && turn.cluster.is_reachable(**node)
                && self.parts.tally.lacks_holder(**node, holders, 0)
        };
        // A replica that has not even sent its page is probably slow.
        let is_slow = |node: &&NodeId| self.parts.tally.is_waiting(**node);
        if let Some(&node) = self.order.iter().filter(free).min_by_key(is_slow) {
            self.write_back(row, node, None, turn);
        }
    }

    /// In a joint configuration, a row may have too few holders in one of the two lists although all its write-backs
    /// were answered. Writes such rows back to another primary. Without a joint configuration, the replicas that were
    /// read are enough once all of them hold the row.
    pub(super) fn write_back_to_both_lists(&mut self, turn: &mut Turn<'_>) {
        if !self.parts.tally.is_joint() {
            return;
        }
        for row in 0..self.merged.len() {
            if self.merged[row].unanswered == 0 && self.lacks_holders(&self.merged[row]) {
                self.write_back_elsewhere(row, turn);
            }
        }
    }

    /// A replica has answered the write-back with this number.
    pub(super) fn on_written_back(
        &mut self,
        from: NodeId,
        number: usize,
        merged: &Result<(), Refusal>,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let Some(&Some((row, node))) = self.write_backs.get(number) else {
            return Progress::Continue;
        };
        if node != from {
            return Progress::Continue;
        }
        self.write_backs[number] = None;
        self.merged[row].unanswered -= 1;
        match merged {
            Ok(()) => self.merged[row].holders.push(node),
            // The replica of a `latest` table holds a later write, which replaces the merged set.
            Err(Refusal::Older(time)) if !is_refused_by_floor(self.parts.policy, *time) => {
                self.merged[row].holders.push(node);
            }
            Err(Refusal::Older(_)) if self.may_begin_round() => {
                return self.begin_round_with(node, turn);
            }
            Err(refusal) => {
                self.is_other_record |= is_of_other_record(refusal, self.parts.routing, turn);
                self.trouble = Some(describe_refusal(node, refusal));
                self.write_back_elsewhere(row, turn);
            }
        }
        self.conclude(turn)
    }
}
