//! Begins a write at this node, or forwards it to the node that coordinates it.

use quoit_protocol::{Failure, FailureCode, StageKind, Write};
use quoit_ring::NodeId;

use super::{NodeCore, turn};
use crate::admission::{self, KeyMessage, RoutedWrite};
use crate::cluster::quorum::Tally;
use crate::coordinator::forward::ForwardOperation;
use crate::coordinator::write::WriteOperation;
use crate::event::{Effect, Effects};
use crate::messages::operation::{OperationId, Origin, not_done};
use crate::messages::peer::{Forward, PeerMessage};
use crate::shard::known_writes::{self, KnownWrite};
use crate::shard::operations::Operation;
use crate::time::Now;

impl NodeCore {
    /// Begins a write of a client, or one that a peer has forwarded. A primary of the key coordinates the write; any
    /// other node forwards it to a primary. Sloppy tables, `register` tables and changes of members are exceptions.
    pub(super) fn begin_write(
        &mut self,
        origin: Origin,
        mut write: Write,
        now: Now,
        effects: &mut Effects,
    ) {
        let mut turn = turn!(self, now, effects);
        let write_id = known_writes::id_of(&write);
        // A repetition must not become a second write. It gets the result of the first attempt, or waits for it.
        if let Some(known) = write_id.and_then(|id| self.shard.known_writes.get(id)) {
            turn.observer.counters.repeated_writes += 1;
            match known {
                KnownWrite::Done(written) => return turn.reply(origin, written.clone().into()),
                KnownWrite::Running(id) => {
                    let Some(Operation::Write(running)) = self.shard.operations.get_mut(*id) else {
                        unreachable!("a write that has ended is done or forgotten");
                    };
                    return running.join(origin, &mut turn);
                }
            }
        }
        let id = self.shard.operations.new_id();
        turn.observer.traces.name(origin, id);
        let routed = match admission::route_write(&write.head, &write.key, &mut turn) {
            Ok(routed) => routed,
            Err(failure) => return turn.refuse(origin, failure),
        };
        if let Origin::Client { .. } = origin {
            turn.observer.count_request(&routed.stored_key, true, now.instant);
        }
        if routed.is_register() {
            let message = KeyMessage::Write(write);
            return self.coordinate_or_forward(id, origin, message, routed, now, effects);
        }
        let tally = match admission::write_tally(&routed, turn.cluster) {
            Ok(tally) => tally,
            Err(failure) => return turn.refuse(origin, failure),
        };
        let own = turn.own();
        let may_coordinate = match tally.is_learner(own) {
            // A learner coordinates once it has all data.
            true => self.shard.refill.distrust(routed.routing.vnode).is_none(),
            false => {
                tally.primaries().any(|node| node == own)
                    && !self.shard.membership.coordination.is_handed_over(&routed, &tally, &turn)
            }
        };
        // In a sloppy table, a fallback coordinates if no primary can be reached. If a peer has forwarded the write
        // to this fallback, the peer has found no primary either, and this node must not forward the write again.
        let stands_in = tally.is_fallback(turn.own())
            && tally.is_sloppy()
            && (matches!(origin, Origin::Peer { .. })
                || !tally.primaries().any(|node| {
                    turn.cluster.is_reachable(node)
                        && turn.cluster.may_coordinate(node, routed.level)
                }));
        // The client may reach no other node, so a node whose disk hangs or has failed passes its writes on. With a slow
        // disk, it could not finish them after a change of the owners.
        let has_stopped = turn.cluster.continuity.stop_reason().is_some();
        let passes_on = (turn.outbox.is_disk_hanging()
            || turn.cluster.is_slower_than_most(own, tally.old_list())
            || has_stopped)
            && matches!(origin, Origin::Client { .. })
            && tally.old_list().any(|node| {
                node != own
                    && turn.cluster.is_reachable(node)
                    && turn.cluster.may_coordinate(node, routed.level)
            });
        if passes_on || (!may_coordinate && !stands_in) {
            return self.forward(id, origin, write, (&routed, &tally), now, effects);
        }
        let problem = self.coordination_problem();
        let problem =
            problem.or_else(|| self.cluster.outdated_owners_refusal(routed.routing, &tally));
        let mut turn = turn!(self, now, effects);
        let problem = problem.or_else(|| {
            self.shard.back_pressure.refusal(&routed.stored_key, &self.shard.due, &turn)
        });
        if let Some(failure) = problem {
            return turn.refuse(origin, failure);
        }
        write.write_id = write_id;
        let begun =
            admission::admit_write(id, origin, write, routed, tally, &mut turn).and_then(|parts| {
                WriteOperation::begin(parts, &mut turn, &mut self.shard.dots, &mut self.shard.hints)
            });
        match begun {
            Ok(write) => {
                if let Some(write_id) = write_id {
                    self.shard.known_writes.remember(write_id, KnownWrite::Running(id));
                }
                self.shard.operations.keep(id, Operation::Write(write));
            }
            Err(failure) => turn.refuse(origin, failure),
        }
    }

    /// The failure for every write while this node may not coordinate writes; `None` if it may.
    pub(super) fn coordination_problem(&self) -> Option<Failure> {
        if !self.cluster.continuity.is_confirmed() {
            return Some(not_done(FailureCode::NotServing, self.cluster.continuity.refusal()));
        }
        let problem = self.cluster.clocks.problem.as_ref().or(self.shard.storage_problem.as_ref());
        problem.map(|problem| not_done(FailureCode::NotServing, problem.clone()))
    }

    /// Forwards a write to a primary, or to a fallback if the table is sloppy and no primary can be reached. At local levels
    /// only nodes of this datacenter are asked.
    ///
    /// A write is sent to one coordinator only. After a lost answer nobody knows whether the write was done, and a
    /// second coordinator would make a second write of it. A node that is no owner does not forward a write that a peer
    /// has forwarded. An owner does if it has handed over the coordination.
    fn forward(
        &mut self,
        id: OperationId,
        origin: Origin,
        mut write: Write,
        (routed, tally): (&RoutedWrite, &Tally),
        now: Now,
        effects: &mut Effects,
    ) {
        let avoided: Vec<NodeId> = tally.nodes().filter(|it| self.is_avoided(*it, now)).collect();
        let mut turn = turn!(self, now, effects);
        let is_handed_over =
            self.shard.membership.coordination.is_handed_over(routed, tally, &turn);
        let closed = turn.cluster.closed_owners(routed.routing.vnode);
        if let Origin::Peer { .. } = origin
            && !is_handed_over
        {
            let failure = not_done(
                FailureCode::WrongConfiguration,
                "the write was forwarded to a node that is no primary of its key: try again",
            );
            return turn.refuse(origin, failure);
        }
        // The write id decides among equally fast primaries. So a repeated write usually reaches its first coordinator,
        // which recognises it.
        let rotation = write.write_id.map_or(id.number(), |write_id| write_id.0);
        // Other nodes do not know whether a learner has all data. The source does, once the learner has taken over.
        let own = turn.own();
        let may_coordinate = |node: &NodeId| {
            *node != own
                && (is_handed_over || !tally.is_learner(*node))
                && turn.cluster.may_coordinate(*node, routed.level)
        };
        let primaries = tally.primaries().filter(may_coordinate);
        let mut order = turn.by_responsiveness(primaries, rotation);
        order.retain(|node| turn.cluster.is_reachable(*node));
        // Two owners in a datacenter that is removed would pass the write back and forth.
        order.retain(|node| !is_handed_over || !closed.contains(node));
        let is_slow = |node: &NodeId| turn.cluster.liveness.is_slow(*node);
        order.sort_by_key(|node| (avoided.contains(node), closed.contains(node), is_slow(node)));
        if order.is_empty() && tally.is_sloppy() {
            let may_stand_in = |node: &NodeId| {
                tally.is_fallback(*node) && turn.cluster.is_reachable(*node) && may_coordinate(node)
            };
            order.extend(tally.nodes().filter(may_stand_in));
        }
        let Some(&to) = order.first() else {
            let mut primaries = tally.primaries();
            let place = match primaries.all(|node| turn.cluster.may_coordinate(node, routed.level))
            {
                true => String::new(),
                false => turn.cluster.in_datacenter_of(&[own]),
            };
            let message = format!("no primary of the key{place} can be reached");
            return turn.refuse(origin, not_done(FailureCode::Unavailable, message));
        };
        write.head =
            admission::forwarded_head(routed.routing, routed.deadline, write.head.level, &turn);
        let forward = ForwardOperation {
            origin,
            to,
            deadline: routed.deadline,
            is_read: false,
            may_be_left: false,
        };
        self.send_forward(id, forward, Box::new(Forward { write }).into(), now, effects);
    }

    /// Sends a request to the node that is to coordinate it.
    pub(super) fn send_forward(
        &mut self,
        id: OperationId,
        forward: ForwardOperation,
        message: PeerMessage,
        now: Now,
        effects: &mut Effects,
    ) {
        let to = forward.to;
        self.observer.counters.forwards += 1;
        if forward.may_be_left {
            self.shard.pending.vigil.keep(now.instant);
        }
        self.shard.pending.silences.on_asked(to, now.instant);
        self.observer.traces.on_asked(id.request(0), to, StageKind::Forward, now.instant);
        effects.push(Effect::ToPeer { to, request: id.request(0), message });
        self.shard.operations.keep(id, Operation::Forward(forward));
    }
}
