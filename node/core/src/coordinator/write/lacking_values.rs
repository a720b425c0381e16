//! Sends a replica the earlier out-of-line values that it lacks. A write sends its whole sibling set, but of the
//! out-of-line values only the new one. A replica that missed an earlier write refuses the set (`Lacks`), because
//! the set contains the dot of a value that the replica does not have. This node then reads the values from its
//! own replica.

use bytes::Bytes;
use quoit_ring::NodeId;
use quoit_storage::codec;
use quoit_storage::version::{Actor, Dot};

use super::super::describe_refusal;
use super::WriteOperation;
use crate::messages::operation::Progress;
use crate::messages::peer::{Detail, PeerRead, Refusal, WireSet};
use crate::replica::ReplicaRequest;
use crate::turn::Turn;

impl WriteOperation {
    /// Reads the values from this node's replica for all replicas that lack some. This waits until the write is
    /// durable here, because a read returns only what is durable. The read may also return a later set, which
    /// contains the write or what has replaced it. If this replica did not store the write, the values cannot be
    /// supplied, and the replicas that lack them count as refused.
    pub(super) fn read_lacking_values(&mut self, turn: &mut Turn<'_>) {
        if self.tally.is_waiting(turn.own()) {
            return;
        }
        let durable = self.tally.has_counted(turn.own());
        for node in std::mem::take(&mut self.awaiting_values) {
            if !durable {
                self.tally.refuse(node);
                continue;
            }
            self.read_values_for(node, turn);
        }
    }

    /// Reads, from this node's own replica, the values that another replica is sent next.
    pub(super) fn read_values_for(&self, node: NodeId, turn: &mut Turn<'_>) {
        let head = self.routing.head(turn.time(), turn.instant(), self.deadline);
        let after = self.partly_supplied.get(&node).map(|dot| (dot.time, dot.actor.0));
        let read = PeerRead {
            head,
            key: self.key.clone(),
            detail: Detail::Values,
            expired_at: None,
            after,
            part: None,
        };
        let request = self.id.request(self.slot(node));
        turn.ask(turn.own(), request, ReplicaRequest::Read(read));
    }

    /// Sends a replica the values that were read for it. If these are not all, the set itself is left out and follows
    /// with the last values.
    fn send_values(
        &mut self,
        node: NodeId,
        slot: u16,
        (set, values): WireSet,
        turn: &mut Turn<'_>,
    ) {
        let last = values.last().map(|(time, actor, _)| Dot { time: *time, actor: Actor(*actor) });
        let has_later_values = |last: &Dot| {
            codec::decode(&set)
                .is_ok_and(|set| set.out_of_line().any(|version| version.dot > *last))
        };
        let set = match last.filter(has_later_values) {
            Some(last) => {
                self.partly_supplied.insert(node, last);
                Bytes::new()
            }
            None => {
                self.partly_supplied.remove(&node);
                set
            }
        };
        let merge = self.merge_request(self.tally.stands_in_for(node), set, values, turn);
        turn.ask(node, self.id.request(slot), ReplicaRequest::Merge(merge));
    }

    /// This node's replica has answered a read of [`WriteOperation::read_values_for`].
    pub(super) fn on_read(
        &mut self,
        slot: u16,
        read: Result<WireSet, Refusal>,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let Some(node) = self.tally.node(usize::from(slot & 0xff)) else {
            return Progress::Continue;
        };
        if slot >> 8 != u16::from(self.round) || !self.tally.is_waiting(node) {
            return Progress::Continue;
        }
        // The key may have been replaced or rebuilt since. Then the set that was read need not contain this write,
        // and the replica's acknowledgement of it would say nothing about the write.
        let has_write = |set: &Bytes| {
            let seen = |dot| codec::decode(set).is_ok_and(|set| set.vector().has_seen(dot));
            self.dot.is_some_and(seen)
        };
        match read {
            Ok(read) if turn.cluster.is_current(self.routing) && has_write(&read.0) => {
                self.send_values(node, slot, read, turn);
            }
            Ok(_) => {
                self.trouble = Some("the key or its owners have changed".to_owned());
                self.tally.refuse(node);
            }
            Err(refusal) => {
                self.trouble = Some(describe_refusal(turn.own(), &refusal));
                self.tally.refuse(node);
            }
        }
        self.conclude(turn)
    }
}
