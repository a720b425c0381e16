//! The one list of everything in a shard that waits for a time or for a peer.
//!
//! Three matches have an arm for each [`Duty`]. So the compiler asks of a new one when it is due, what it does then, and what it
//! does when a peer is lost.

use quoit_ring::NodeId;

use super::{NodeCore, turn};
use crate::event::Effects;
use crate::shard::Shard;
use crate::time::{Instant, Now};
use crate::turn::relays;

macro_rules! duties {
    ($($duty:ident),*) => {
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        enum Duty { $($duty),* }

        const DUTIES: &[Duty] = &[$(Duty::$duty),*];

        impl NodeCore {
            /// Latest instant for the next event: if nothing else happens before, pass [`crate::Event::Tick`] then.
            pub fn next_deadline(&self) -> Option<Instant> {
                // Every batch of events ends here. Without a loop, each match shrinks to its arm.
                let all = [$(self.deadline_of(Duty::$duty).filter(|_| self.may_do(Duty::$duty))),*];
                all.into_iter().flatten().min()
            }
        }
    };
}

// In the order in which they take their turns. Those from `AntiEntropy` to `Settling` repair.
duties! {
    Operations, KeyQueues, CostlyRequests, UnacknowledgedWrites, Relays, Vigil,
    Publishers, Watches, DueKeys, SyncedTables, StateTasks, Intents, Transactions,
    Record, Holds, KeptTables, Continuity,
    AntiEntropy, Membership, Sweeps, Scrub, Cleanup, Handoff, Transfers, Settling,
    Pings
}

impl NodeCore {
    /// Does everything that is due.
    pub(super) fn on_deadline(&mut self, now: Now, effects: &mut Effects) {
        for &duty in DUTIES {
            if self.may_do(duty) {
                self.take_turn(duty, now, effects);
            }
        }
    }

    /// Ends all that waits for a peer which counts as disconnected.
    pub(super) fn give_up_on(&mut self, node: NodeId, now: Now, effects: &mut Effects) {
        // These two hold what the others leave behind: writes that need hints, and requests that are sent again.
        let last = [Duty::UnacknowledgedWrites, Duty::Relays];
        for &duty in DUTIES.iter().filter(|it| !last.contains(it)).chain(&last) {
            self.tell_of_lost_peer(duty, node, now, effects);
        }
    }

    /// A node that may have lost data does not repair. It might spread an old state, or promise what its lost state contradicts.
    fn may_do(&self, duty: Duty) -> bool {
        !(Duty::AntiEntropy..=Duty::Settling).contains(&duty)
            || self.cluster.continuity.is_confirmed()
    }

    #[inline(always)]
    fn deadline_of(&self, duty: Duty) -> Option<Instant> {
        let shard = &self.shard;
        match duty {
            Duty::Operations => shard.operations.next_deadline(),
            Duty::KeyQueues => shard.key_queues.next_deadline(),
            Duty::UnacknowledgedWrites => shard.unacknowledged_writes.next_deadline(),
            Duty::Relays => shard.pending.relays.next_deadline(),
            Duty::CostlyRequests => shard.pending.costly.next_deadline(),
            Duty::Vigil => shard.pending.vigil.look_at,
            Duty::Publishers => shard.publishers.next_deadline(),
            Duty::Watches => shard.watches.next_deadline(),
            Duty::DueKeys => shard.due.next_deadline(),
            Duty::SyncedTables => None,
            Duty::StateTasks => shard.state_tasks.next_deadline(),
            Duty::Intents => shard.register_keys.intents.next_deadline(),
            Duty::Transactions => shard.transactions.next_deadline(),
            Duty::Record => self.cluster.consensus.next_deadline(),
            Duty::Holds => shard.holds.look_at,
            Duty::KeptTables => shard.kept_tables_due,
            Duty::Continuity => self.cluster.continuity.next_deadline(),
            Duty::AntiEntropy => shard
                .anti_entropy
                .next_deadline()
                .into_iter()
                .chain(shard.pacing.next_deadline())
                .min(),
            Duty::Membership => shard.membership.next_deadline(),
            Duty::Sweeps => shard.sweeps.next_deadline(),
            Duty::Scrub => shard.scrub.next_deadline(),
            Duty::Cleanup => shard.cleanup.next_deadline(),
            Duty::Handoff => shard.handoff.next_deadline(),
            Duty::Transfers => shard.membership.next_transfer(),
            Duty::Settling => shard.settling.next_deadline(),
            Duty::Pings => Some(self.cluster.process.next_ping),
        }
    }

    fn take_turn(&mut self, duty: Duty, now: Now, effects: &mut Effects) {
        // Most duties also follow changes of the record here, so they get every tick.
        let only_when_due = matches!(
            duty,
            Duty::CostlyRequests
                | Duty::Vigil
                | Duty::Holds
                | Duty::KeptTables
                | Duty::Scrub
                | Duty::Cleanup
                | Duty::Handoff
                | Duty::Transfers
                | Duty::Settling
                | Duty::Pings
        );
        if only_when_due && self.deadline_of(duty).is_none_or(|at| at > now.instant) {
            return;
        }
        let turn = &mut turn!(self, now, effects);
        let Shard { ref mut hints, ref mut dots, ref mut pacing, ref leftover_vnodes, .. } =
            self.shard;
        match duty {
            Duty::Operations => {
                while let Some(id) = self.shard.operations.due(now.instant) {
                    self.with_operation(id, now, effects, |it, turn, lent| {
                        it.on_deadline(turn, lent)
                    });
                }
            }
            Duty::KeyQueues => self.refuse_late_requests(now, effects),
            Duty::UnacknowledgedWrites => self.shard.unacknowledged_writes.on_deadline(turn, hints),
            Duty::Relays => {
                let unanswered = self.shard.pending.relays.on_deadline(now.instant);
                relays::ask_unanswered(unanswered, &mut turn!(self, now, effects));
            }
            Duty::CostlyRequests => {
                let late = self.shard.pending.costly.take_late(now.instant);
                self.refuse_costly(late, now, effects);
            }
            Duty::Vigil => self.look_at_awaited(now, effects),
            Duty::Publishers => self.shard.publishers.on_deadline(turn),
            Duty::Watches => self.shard.watches.on_deadline(turn),
            Duty::DueKeys => self.shard.due.on_deadline(turn),
            Duty::SyncedTables => self.shard.synced_tables.follow(turn),
            Duty::StateTasks => self.shard.state_tasks.on_deadline(turn),
            Duty::Intents => self.shard.register_keys.intents.on_deadline(turn),
            Duty::Transactions => self.shard.transactions.on_deadline(dots, turn),
            Duty::Record => {
                let config = &self.cluster.config;
                let is_upgraded = config.begins_upgraded && !self.cluster.has_previous_release();
                self.cluster.consensus.first = (config.first_shards, is_upgraded);
                self.cluster.consensus.on_deadline(now.instant, effects);
                self.on_record_events(now, effects);
            }
            Duty::Holds => self.advance_holds(now, effects),
            Duty::KeptTables => self.end_kept_tables(now, effects),
            Duty::Continuity => self.on_continuity_due(now, effects),
            Duty::AntiEntropy => {
                pacing.on_deadline(turn);
                self.shard.anti_entropy.on_deadline(self.shard.refill.is_under_way(), turn, pacing);
            }
            // It advances at the end of every event.
            Duty::Membership => {}
            Duty::Sweeps => self.shard.sweeps.on_deadline(turn, pacing),
            Duty::Scrub => self.shard.scrub.on_deadline(turn, pacing, leftover_vnodes),
            Duty::Cleanup => self.shard.cleanup.on_deadline(turn),
            Duty::Handoff => self.shard.handoff.on_deadline(turn, dots, hints, pacing),
            Duty::Transfers => self.shard.membership.on_deadline(turn, pacing),
            Duty::Settling => {
                let dot = self.shard.operations.oldest_dot();
                let flag = self.shard.due.earliest_flag();
                self.shard.settling.on_deadline(dot, flag, turn, hints, leftover_vnodes);
            }
            Duty::Pings => self.on_ping_due(now, effects),
        }
    }

    fn tell_of_lost_peer(&mut self, duty: Duty, node: NodeId, now: Now, effects: &mut Effects) {
        let turn = &mut turn!(self, now, effects);
        let hints = &mut self.shard.hints;
        match duty {
            Duty::Operations => {
                self.shard.pending.silences.end(node);
                self.shard.register_keys.in_transit.on_peer_lost(node);
                for id in self.shard.operations.ids() {
                    self.with_operation(id, now, effects, |it, turn, lent| {
                        it.on_peer_lost(node, turn, lent)
                    });
                }
            }
            Duty::UnacknowledgedWrites => {
                self.shard.unacknowledged_writes.on_peer_lost(node, turn, hints)
            }
            Duty::Relays => {
                let unanswered = self.shard.pending.relays.on_peer_lost(node);
                relays::ask_unanswered(unanswered, &mut turn!(self, now, effects));
            }
            Duty::Intents => self.shard.register_keys.intents.on_peer_lost(node, turn),
            Duty::Holds => self.shard.holds.parts.on_peer_lost(node),
            Duty::AntiEntropy => self.shard.anti_entropy.on_peer_lost(node, turn),
            Duty::Membership => self.shard.membership.on_peer_lost(node, turn),
            Duty::Sweeps => self.shard.sweeps.on_peer_lost(node, turn, &self.shard.pacing),
            Duty::Handoff => self.shard.handoff.on_peer_lost(node, turn, hints),
            // If the node is a learner, its moves are abandoned after a while.
            Duty::Transfers => self.wake_membership(now),
            // These ask no peer, ask through operations, or ask again at their next deadline.
            Duty::KeyQueues
            | Duty::CostlyRequests
            | Duty::Vigil
            | Duty::Publishers
            | Duty::Watches
            | Duty::DueKeys
            | Duty::SyncedTables
            | Duty::StateTasks
            | Duty::Transactions
            | Duty::Record
            | Duty::KeptTables
            | Duty::Continuity
            | Duty::Scrub
            | Duty::Cleanup
            | Duty::Settling
            | Duty::Pings => {}
        }
    }
}
