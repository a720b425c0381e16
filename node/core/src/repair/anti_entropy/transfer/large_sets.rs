//! Sibling sets that are too large for a row of an exchange, which may happen after concurrent writes.
//!
//! Between owners, a read with a rebuild repairs such keys. Learners and former owners take part in no reads, so a
//! transfer copies these sets after its job. A learner reads each set and its out-of-line values in several messages,
//! and a former owner sends them in several messages.

use std::collections::VecDeque;

use bytes::Bytes;
use quoit_ring::HybridTime;
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{MutationOutcome, Row, Saving};

use super::{Purpose, Transfer, TransferId, Transfers};
use crate::event::{StorageAnswer, StorageRequest};
use crate::messages::parts::client_key;
use crate::messages::peer::{
    Detail, MergeAnswer, PeerHead, PeerMerge, PeerMessage, PeerRead, ReadAnswer, Refusal,
    WireValue, wire_values,
};
use crate::repair::anti_entropy::job::{Failure, JobResult, Pulled};
use crate::repair::anti_entropy::serve::{is_merged, mutation_of};
use crate::repair::anti_entropy::{ROW_BYTES_MAX, STEP_MS};
use crate::shard::pacing::Pacing;
use crate::turn::Turn;

/// Maximum number of sets that a transfer copies after its job. The next transfer copies the others.
pub(super) const LARGE_SETS_MAX: usize = 64;
/// Maximum size of the values in a message, in bytes. A single value may be larger.
const PART_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a set with all its values, in bytes.
const SET_BYTES_MAX: usize = 512 << 20;

/// The sets that a transfer copies after its job.
pub(super) struct LargeSets {
    /// The result of the transfer, if all these sets are copied.
    result: JobResult,
    /// The keys that are left. The first one is being copied.
    left: VecDeque<StoredKey>,
    /// The out-of-line values of the first set that have arrived.
    received: Vec<WireValue>,
    /// The messages with the first set that are not sent yet.
    to_send: VecDeque<PeerMerge>,
}

impl Transfers {
    /// The job of a transfer has ended. Continues with the sets that were too large for it.
    pub(super) fn begin_large_sets(
        &mut self,
        id: TransferId,
        mut result: JobResult,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let Some(transfer) = self.running.get_mut(&id) else { return };
        let mut left = std::mem::take(&mut transfer.large_keys);
        let has_all = left.len() <= LARGE_SETS_MAX;
        left.truncate(LARGE_SETS_MAX);
        result.pulled.unless(has_all, Pulled::Part);
        result.is_scattered &= has_all;
        let (received, to_send) = (Vec::new(), VecDeque::new());
        transfer.large_sets = Some(LargeSets { result, left, received, to_send });
        self.copy_next_set(id, turn, pacing);
    }

    fn copy_next_set(&mut self, id: TransferId, turn: &mut Turn<'_>, pacing: &mut Pacing) {
        let Some(Transfer { purpose, large_sets: Some(sets), .. }) = self.running.get_mut(&id)
        else {
            return;
        };
        sets.received.clear();
        sets.to_send.clear();
        let Some(key) = sets.left.front().cloned() else {
            let result = sets.result;
            return self.end(id, Ok(result), turn);
        };
        if !purpose.is_copy() {
            let (keys, bytes_max) = (vec![key], ROW_BYTES_MAX);
            let request = StorageRequest::Gather { stand_in_for: None, keys, bytes_max };
            self.ask_storage(id, request, turn);
        } else {
            self.read_set(id, &key, None, turn, pacing);
        }
    }

    /// The first set was copied, or cannot be copied now.
    fn end_set(
        &mut self,
        id: TransferId,
        is_copied: bool,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let running = self.running.get_mut(&id);
        if let Some(sets) = running.and_then(|transfer| transfer.large_sets.as_mut()) {
            sets.left.pop_front();
            sets.result.pulled.unless(is_copied, Pulled::Part);
            sets.result.is_scattered &= is_copied;
        }
        self.copy_next_set(id, turn, pacing);
    }

    /// Asks the peer for a set, with the out-of-line values after a dot as far as one message has room for them.
    fn read_set(
        &mut self,
        id: TransferId,
        key: &StoredKey,
        after: Option<(HybridTime, u64)>,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let Some(transfer) = self.running.get(&id) else { return };
        let message = PeerRead {
            head: transfer.replica_head(id, key, turn),
            key: client_key(key),
            detail: Detail::Values,
            expired_at: None,
            after,
            part: None,
        };
        let ready = self.ready_at(id, turn, pacing);
        self.send_at(id, message.into(), ready, turn, pacing);
    }

    /// Handles an answer of the storage worker.
    pub(super) fn on_set_stored(
        &mut self,
        id: TransferId,
        answer: StorageAnswer,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        match answer {
            StorageAnswer::AppliedMany(outcomes) => {
                // An earlier promise of this node may keep it from storing a state. Only a replica can take part in the
                // round that settles the key, so the joint configuration completes such a copy.
                let is_fill = self.running.get(&id).is_some_and(|it| it.purpose == Purpose::Fill);
                let is_copied = |outcome: &MutationOutcome| {
                    is_merged(outcome)
                        || (is_fill && matches!(outcome, MutationOutcome::Blocked(_)))
                };
                self.end_set(id, outcomes.iter().all(is_copied), turn, pacing);
            }
            StorageAnswer::Gathered(_, rows, _) => match rows.into_iter().next() {
                Some(row) => self.send_set(id, row, turn, pacing),
                // Nothing is left of the key.
                None => self.end_set(id, true, turn, pacing),
            },
            _ => {
                let reason = "the storage worker is overloaded";
                return Err(Failure::Refused(reason.to_owned()));
            }
        }
        Ok(())
    }

    /// Handles an answer of the peer.
    pub(super) fn on_set_answer(
        &mut self,
        id: TransferId,
        message: PeerMessage,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        match message {
            PeerMessage::ReadAnswer(ReadAnswer { found: Ok((set, values)), floor, .. }) => {
                let bytes = values.iter().map(|(.., bytes)| bytes.len()).sum::<usize>();
                self.note_received(id, set.len() + bytes, turn, pacing);
                self.on_part(id, (set, values), floor.unwrap_or_default(), turn, pacing)
            }
            // The peer refuses a set as older if it knows that the set was replaced or deleted.
            PeerMessage::MergeAnswer(MergeAnswer {
                merged: Ok(()) | Err(Refusal::Older(_)),
                ..
            }) => {
                self.send_next_part(id, turn, pacing);
                Ok(())
            }
            PeerMessage::ReadAnswer(ReadAnswer { found: Err(refusal), .. })
            | PeerMessage::MergeAnswer(MergeAnswer { merged: Err(refusal), .. }) => match refusal {
                Refusal::WrongConfiguration | Refusal::Overloaded => {
                    self.on_refused(id, refusal, turn.instant())
                }
                _ => {
                    self.end_set(id, false, turn, pacing);
                    Ok(())
                }
            },
            _ => Err(Failure::Malformed("an answer that was not asked for")),
        }
    }

    /// The peer has sent the set, and some of its values. Once all values are there, they are merged here.
    fn on_part(
        &mut self,
        id: TransferId,
        (set, values): (Bytes, Vec<WireValue>),
        floor: HybridTime,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        let Some(Transfer { own_floor, large_sets: Some(sets), .. }) = self.running.get_mut(&id)
        else {
            return Ok(());
        };
        let Some(key) = sets.left.front().cloned() else { return Ok(()) };
        let decoded = codec::decode(&set).map_err(|_| Failure::Malformed("an invalid set"))?;
        let has_more = !values.is_empty();
        sets.received.extend(values);
        let dots = || decoded.out_of_line().map(|version| (version.dot.time, version.dot.actor.0));
        let is_missing = |dot: &(HybridTime, u64)| {
            !sets.received.iter().any(|(time, actor, _)| (*time, *actor) == *dot)
        };
        if let Some(missing) = dots().find(is_missing) {
            let bytes = sets.received.iter().map(|(.., bytes)| bytes.len()).sum::<usize>();
            if has_more && bytes <= SET_BYTES_MAX {
                let after = dots().take_while(|dot| *dot < missing).last();
                self.read_set(id, &key, after, turn, pacing);
            } else {
                self.end_set(id, false, turn, pacing);
            }
            return Ok(());
        }
        let row = (key.bytes().clone(), (set, std::mem::take(&mut sets.received)));
        // As in a job: at the time of any replica's floor, the peer had everything.
        let authority = Some(floor.max(*own_floor));
        match mutation_of(record, id.vnode, id.placement, row, authority) {
            Some(mutation) => {
                let mutations = vec![mutation];
                let request = StorageRequest::ApplyMany { mutations, saving: Saving::Usual };
                self.ask_storage(id, request, turn);
            }
            None => self.end_set(id, false, turn, pacing),
        }
        Ok(())
    }

    /// Sends a set of this node to the peer: first its values, then the set itself.
    fn send_set(&mut self, id: TransferId, row: Row, turn: &mut Turn<'_>, pacing: &mut Pacing) {
        let Some(transfer) = self.running.get_mut(&id) else { return };
        let head = transfer.replica_head(id, &row.key, turn);
        let key = client_key(&row.key);
        let message = |set, values| PeerMerge {
            head,
            key: key.clone(),
            set,
            rebuild: false,
            values,
            stands_in_for: None,
            floor: None,
        };
        let mut parts: Vec<Vec<WireValue>> = Vec::new();
        let mut bytes = PART_BYTES_MAX;
        for value in wire_values(row.values) {
            bytes += value.2.len();
            match parts.last_mut() {
                Some(part) if bytes <= PART_BYTES_MAX => part.push(value),
                Some(_) | None => {
                    bytes = value.2.len();
                    parts.push(vec![value]);
                }
            }
        }
        let parts = parts.into_iter().map(|values| message(Bytes::new(), values));
        let to_send = parts.chain([message(row.set, Vec::new())]).collect();
        if let Some(sets) = &mut transfer.large_sets {
            sets.to_send = to_send;
        }
        self.send_next_part(id, turn, pacing);
    }

    /// Sends the next message with the first set. After the last one, the peer has the set.
    fn send_next_part(&mut self, id: TransferId, turn: &mut Turn<'_>, pacing: &mut Pacing) {
        let running = self.running.get_mut(&id);
        let sets = running.and_then(|transfer| transfer.large_sets.as_mut());
        let Some(message) = sets.and_then(|sets| sets.to_send.pop_front()) else {
            return self.end_set(id, true, turn, pacing);
        };
        let ready = self.ready_at(id, turn, pacing);
        self.charge(message.values.iter().map(|(.., bytes)| bytes.len()).sum());
        self.send_at(id, message.into(), ready, turn, pacing);
    }
}

impl Transfer {
    /// The common fields of a coordinator's request to the peer.
    fn replica_head(&self, id: TransferId, key: &StoredKey, turn: &Turn<'_>) -> PeerHead {
        PeerHead {
            table: key.table(),
            vnode: id.vnode,
            configuration: self.configuration,
            time: turn.time(),
            deadline_ms: u32::try_from(STEP_MS).unwrap_or(u32::MAX),
            trace: None,
        }
    }
}
