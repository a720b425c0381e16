//! Writes whose client has an answer, but which some primaries have not acknowledged. If a primary does not
//! acknowledge the write by its deadline, a hint is stored for that primary, once the write is durable on this
//! node (see [`crate::repair::hints`]).

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::NodeId;
use quoit_storage::layout::StoredKey;
use smallvec::SmallVec;

use crate::messages::operation::OperationId;
use crate::messages::peer::Refusal;
use crate::repair::hints::Hints;
use crate::replica::ReplicaAnswer;
use crate::time::Instant;
use crate::turn::Turn;

/// A write that has ended for its client, and that some primaries have not acknowledged.
#[derive(Debug)]
pub(crate) struct UnacknowledgedWrite {
    pub(crate) id: OperationId,
    /// The write's last round. Answers to earlier rounds are ignored, because they concern other dots.
    pub(crate) round: u8,
    /// The slot of the request to this node's own replica, which may belong to an earlier round with the same dot.
    pub(crate) own_slot: Option<u16>,
    pub(crate) deadline: Instant,
    pub(crate) key: StoredKey,
    /// Whether the write is durable on this node. Hints are stored only then, because a hint refers to this node's
    /// copy.
    pub(crate) is_durable: bool,
    /// Replicas that may still acknowledge the write; may include this node.
    pub(crate) waiting: SmallVec<[NodeId; 2]>,
    /// Primaries that will not acknowledge the write, and have no hint yet.
    pub(crate) missed: Vec<NodeId>,
}

/// The unacknowledged writes that this node has coordinated, by operation.
pub(crate) struct UnacknowledgedWrites {
    writes: BTreeMap<OperationId, UnacknowledgedWrite>,
    wakes: BTreeSet<(Instant, OperationId)>,
    count_max: usize,
}

impl UnacknowledgedWrite {
    /// Stores hints for the primaries that have missed the write.
    fn note_missed(&mut self, turn: &mut Turn<'_>, hints: &mut Hints) {
        if self.is_durable {
            for node in self.missed.drain(..) {
                hints.note_missed(node, &self.key, turn);
            }
        }
    }

    /// Stores hints for all replicas that have not acknowledged the write.
    fn give_up(mut self, turn: &mut Turn<'_>, hints: &mut Hints) {
        let own = turn.own();
        self.missed.extend(self.waiting.drain(..).filter(|node| *node != own));
        self.note_missed(turn, hints);
    }
}

impl UnacknowledgedWrites {
    /// Keeps at most `count_max` writes. For a write beyond that, hints are stored at once instead of at its
    /// deadline.
    pub(crate) fn new(count_max: usize) -> Self {
        Self { writes: BTreeMap::new(), wakes: BTreeSet::new(), count_max }
    }

    /// When [`UnacknowledgedWrites::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Stores hints for primaries that have refused the write, and waits for the others.
    pub(crate) fn keep(
        &mut self,
        mut write: UnacknowledgedWrite,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        write.note_missed(turn, hints);
        if write.waiting.is_empty() {
            return;
        }
        if self.writes.len() >= self.count_max || write.deadline <= turn.instant() {
            return write.give_up(turn, hints);
        }
        self.wakes.insert((write.deadline, write.id));
        self.writes.insert(write.id, write);
    }

    /// A replica, this node's own among them, has answered a write that has ended.
    pub(crate) fn on_answer(
        &mut self,
        (id, slot): (OperationId, u16),
        from: NodeId,
        answer: &ReplicaAnswer,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        let Some(write) = self.writes.get_mut(&id) else { return };
        let ReplicaAnswer::Merge(merged) = answer else { return };
        let Some(at) = write.waiting.iter().position(|node| *node == from) else { return };
        let is_expected = match from == turn.own() {
            true => Some(slot) == write.own_slot,
            false => slot >> 8 == u16::from(write.round),
        };
        if !is_expected {
            return;
        }
        write.waiting.swap_remove(at);
        // In a `latest` table, a replica that holds a later dot does not need this write.
        let is_there = matches!(merged, Ok(()) | Err(Refusal::Older(_)));
        if from == turn.own() {
            write.is_durable = is_there;
            if !is_there {
                self.forget(id);
                return;
            }
        } else if !is_there && *merged != Err(Refusal::Unreadable) {
            // An incomplete replica stores the write, although it does not count.
            write.missed.push(from);
        }
        write.note_missed(turn, hints);
        if write.waiting.is_empty() {
            self.forget(id);
        }
    }

    /// The connection to a peer is lost. Whether the peer has stored the write is unknown, so it gets a hint.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>, hints: &mut Hints) {
        let mut ended = Vec::new();
        for write in self.writes.values_mut() {
            if let Some(at) = write.waiting.iter().position(|waiting| *waiting == node) {
                write.waiting.swap_remove(at);
                write.missed.push(node);
                write.note_missed(turn, hints);
                if write.waiting.is_empty() {
                    ended.push(write.id);
                }
            }
        }
        for id in ended {
            self.forget(id);
        }
    }

    /// Gives up writes whose deadline has passed.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>, hints: &mut Hints) {
        while let Some((at, id)) = self.wakes.first().copied()
            && at <= turn.instant()
        {
            if let Some(write) = self.forget(id) {
                write.give_up(turn, hints);
            }
        }
    }

    fn forget(&mut self, id: OperationId) -> Option<UnacknowledgedWrite> {
        let write = self.writes.remove(&id)?;
        self.wakes.remove(&(write.deadline, id));
        Some(write)
    }
}
