//! The rounds of a write, and their dots. A write needs another dot if a replica holds a greater one. Only
//! acknowledgements of the last dot count. (A round can also repeat the same dot, see `repetition`.)

use quoit_protocol::Failure;
use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::store::{Change, FallbackWrite, Mutation};
use quoit_storage::version::{SiblingSet, Version};

use super::WriteOperation;
use crate::event::{StorageRequest, Tag};
use crate::messages::context::writes_of;
use crate::messages::operation::Progress;
use crate::repair::hints::Hints;
use crate::shard::dots::Dots;
use crate::turn::Turn;
use crate::turn::expiry;

impl WriteOperation {
    /// Begins a round: draws a dot and asks replicas to merge the write under it.
    pub(super) fn begin_round(
        &mut self,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
        hints: &mut Hints,
    ) -> Result<(), Failure> {
        let own = turn.own();
        // A fallback coordinates only if no primary can be reached. It stores the write in place of the first one.
        if self.tally.is_fallback(own) && self.tally.stands_in_for(own).is_none() {
            let is_missed =
                |node: &NodeId| !turn.cluster.is_reachable(*node) && self.tally.helps(*node);
            let missed = self.tally.primaries().find(is_missed);
            if let Some(primary) = missed.or_else(|| self.tally.primaries().next()) {
                self.tally.stand_in(own, primary);
            }
        }
        // A fallback forgets its dots when it hands the data over. So it draws them under an actor for this primary,
        // and not under the actor of the virtual node (invariant 2).
        let dot = dots.draw(self.routing.vnode, self.tally.stands_in_for(own), turn)?;
        let expires = expiry::expires(self.expiry, turn);
        let version = Version::new(dot, self.content.clone(), expires);
        self.was_sent = true;
        self.dot = Some(dot);
        match self.policy {
            // The new version replaces all others, whatever the replicas hold, so all can merge it at once.
            ConflictPolicy::Latest => {
                let set = SiblingSet::of(version);
                self.new_context = Some(set.vector().clone());
                let encoded = codec::encode(&set);
                self.merge_locally(
                    Change::Merge { set, rebuild: false, authority: None },
                    false,
                    turn,
                    hints,
                );
                self.replicate(&encoded, turn);
            }
            // The new set depends on what this replica holds. `on_prepared` sends it to the others.
            ConflictPolicy::Siblings => {
                self.new_context = None;
                let context = writes_of(&self.context);
                let change = Change::Write { context, version, is_copy: self.is_copy };
                self.merge_locally(change, true, turn, hints);
            }
            ConflictPolicy::Register => unreachable!("`register` tables have rounds of their own"),
        }
        Ok(())
    }

    /// Asks this node's own replica. With `wants_prepared`, the storage worker reports the merged set before the
    /// log is synced.
    fn merge_locally(
        &mut self,
        change: Change,
        wants_prepared: bool,
        turn: &mut Turn<'_>,
        hints: &mut Hints,
    ) {
        let mutation = Mutation {
            key: self.stored_key.clone(),
            placement: self.routing.placement,
            policy: self.policy,
            change,
            values: self.own_value().into_iter().collect(),
        };
        let slot = self.slot(turn.own());
        self.own_slot = Some(slot);
        self.tally.ask(turn.own());
        let request = match self.tally.stands_in_for(turn.own()) {
            Some(primary) => {
                let write = Box::new(FallbackWrite { primary, time: HybridTime::ZERO, mutation });
                StorageRequest::FallbackWrite { write, wants_prepared }
            }
            None => StorageRequest::Apply { mutation: Box::new(mutation), wants_prepared },
        };
        let tag = Tag::Operation(self.id.request(slot));
        turn.ask_storage_with_hints(tag, request, self.deadline, hints);
    }

    /// Begins the next round, under a greater dot. Acknowledgements of the former dot no longer count: a quorum
    /// must hold the same dot.
    pub(super) fn next_round(
        &mut self,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
        hints: &mut Hints,
    ) -> Progress {
        // After a change of the configuration, the tally has the former replicas, and this node may be no owner any
        // more.
        if !turn.cluster.is_current(self.routing) {
            self.trouble = Some("the owners of the key have changed".to_owned());
            return self.give_up(turn);
        }
        let Some(round) = self.round.checked_add(1) else {
            self.trouble = Some("the owners of the key have changed too often".to_owned());
            return self.give_up(turn);
        };
        turn.observer.counters.older += 1;
        self.greater_dots += 1;
        self.round = round;
        self.own_slot = None;
        self.new_context = None;
        self.sent_set = None;
        self.postpone_fallbacks(turn);
        self.forget_refusals();
        self.tally.restart();
        // The greater dot may be later than the clock's lease allows. Then the round begins once the lease is longer.
        self.waits_for_lease = self.begin_round(turn, dots, hints).is_err();
        self.conclude(turn)
    }

    /// Whether [`WriteOperation::on_lease`] is to be called once the lease is longer.
    pub(crate) fn waits_for_lease(&self) -> bool {
        self.waits_for_lease
    }

    /// Begins the round that had to wait, since the clock's lease is longer.
    pub(crate) fn on_lease(
        &mut self,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
        hints: &mut Hints,
    ) -> Progress {
        if !turn.cluster.is_current(self.routing) {
            self.trouble = Some("the owners of the key have changed".to_owned());
            return self.give_up(turn);
        }
        self.waits_for_lease = self.begin_round(turn, dots, hints).is_err();
        self.conclude(turn)
    }
}
