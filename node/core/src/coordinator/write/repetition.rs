//! Continues a write while the owners of its key change, and while replicas follow different cluster records.
//!
//! All acknowledgements of a write must be given under one configuration. After a change, the other replicas are asked
//! again in a new round. The dot and the set stay the same. So replicas that have them store nothing new, and the write
//! is never performed twice.

use quoit_ring::NodeId;

use super::super::OTHER_RECORD_MS;
use super::WriteOperation;
use crate::admission;
use crate::cluster::quorum::Tally;
use crate::messages::operation::{Progress, Routing};
use crate::turn::Turn;

/// Pause before a write asks a replica again that it may not need. Most writes end sooner, so a lagging replica gets few repetitions.
const SPARE_REPLICA_MS: u64 = 250;

impl WriteOperation {
    /// The routing that all requests of this round have.
    pub(crate) fn routing(&self) -> Routing {
        self.routing
    }

    /// The configuration of the key's virtual node has changed. The write continues under the new one, unless this node
    /// is no owner any more, or has stored the write only in place of an owner: then its outcome is unknown.
    pub(crate) fn on_new_configuration(&mut self, turn: &mut Turn<'_>) -> Progress {
        let own = turn.own();
        let was_fallback = self.tally.is_fallback(own);
        let is_owner = |(_, tally): &(Routing, Tally)| {
            tally.old_list().any(|node| node == own) && !tally.is_fallback(own) && !was_fallback
        };
        let rerouted =
            admission::reroute_write(self.routing, self.level, turn.cluster).ok().filter(is_owner);
        let (Some((routing, tally)), Some(round)) = (rerouted, self.round.checked_add(1)) else {
            self.trouble = Some("the owners of the key have changed".to_owned());
            return self.give_up(turn);
        };
        let (has_counted, is_waiting) = (self.tally.has_counted(own), self.tally.is_waiting(own));
        self.routing = routing;
        self.tally = tally;
        // This node's own replica is not asked again: a write that it has stored, or is storing, stays there under the
        // new configuration.
        if has_counted {
            self.tally.count(own);
        } else if is_waiting {
            self.tally.ask(own);
        } else if !self.waits_for_lease {
            self.tally.refuse(own);
        }
        // If there is no set yet, no other replica was asked. `on_prepared` asks them once this replica has merged the
        // write, or `on_lease` once there is a dot.
        if let Some(set) = self.sent_set.clone() {
            self.round = round;
            self.forget_refusals();
            self.postpone_fallbacks(turn);
            self.replicate(&set, turn);
        }
        self.conclude(turn)
    }

    /// Forgets what the replicas have refused in this round, because a new one begins.
    pub(super) fn forget_refusals(&mut self) {
        self.awaiting_values.clear();
        self.supplied.clear();
        self.partly_supplied.clear();
        self.other_record.clear();
        self.incomplete.clear();
        self.ask_again_at = None;
    }

    /// If the write would succeed with the replicas that follow another cluster record, it asks them again after a pause, also if it
    /// `can_do_without` them: the others may never answer. Returns whether it waits for that.
    pub(super) fn waits_for_record(&mut self, can_do_without: bool, turn: &Turn<'_>) -> bool {
        let is_possible = !self.other_record.is_empty()
            && self.sent_set.is_some()
            && turn.instant() < self.deadline;
        if !is_possible {
            return self.ask_again_at.is_some();
        }
        // A trial on a copy: waiting is of use only if the write succeeds once these replicas acknowledge it.
        let mut tally = self.tally.clone();
        self.other_record.iter().for_each(|node| tally.ask_again(*node));
        if tally.can_be_reached() {
            let pause_ms = if can_do_without { SPARE_REPLICA_MS } else { OTHER_RECORD_MS };
            let at = turn.instant().plus_ms(pause_ms);
            self.ask_again_at = Some(self.ask_again_at.map_or(at, |earlier| earlier.min(at)));
        }
        self.ask_again_at.is_some()
    }

    /// Asks the replicas again that have followed another cluster record. The round stays the same, because the
    /// configuration and the dot do. So any answer to this round is an acknowledgement of the write.
    pub(super) fn ask_again(&mut self, turn: &mut Turn<'_>) {
        self.ask_again_at = None;
        let nodes: Vec<NodeId> = std::mem::take(&mut self.other_record);
        let Some(set) = self.sent_set.clone() else { return };
        for node in nodes {
            if !turn.cluster.is_reachable(node) {
                continue;
            }
            self.supplied.retain(|other| *other != node);
            self.partly_supplied.remove(&node);
            self.tally.ask_again(node);
            self.send_set(node, set.clone(), turn);
        }
    }
}
