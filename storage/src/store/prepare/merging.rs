//! Merging a set from another replica into its key.
//!
//! A sibling set alone does not tell whether a missing pair was deleted or never arrived: deletions up to a virtual
//! node's floor have been garbage-collected, and leave no trace. The floors of both sides tell it instead. A replica
//! that is complete up to its floor has seen every dot up to there, so a pair that it lacks was deleted. This module
//! decides which side may say so, and up to which time.

use quoit_ring::{ConflictPolicy, HybridTime};

use super::{Held, MutationOutcome, NewState, Writer};
use crate::codec;
use crate::layout::StoredKey;
use crate::version::{Dot, OutOfLineValue, SiblingSet, Version};

/// Maximum size of a merged set, which must fit into one record of the log.
const MERGED_BYTES_MAX: usize = 512 << 20;

/// A set from elsewhere, and how much its sender knows.
pub(super) struct Incoming<'a> {
    pub(super) set: &'a SiblingSet,
    pub(super) policy: ConflictPolicy,
    /// The set is merged from enough replicas to replace an incomplete key.
    pub(super) rebuild: bool,
    /// The floor of the complete replica that sent the set; zero if the sender may have lost writes.
    pub(super) authority: HybridTime,
    /// The floor of the key's virtual node on this replica.
    pub(super) floor: HybridTime,
    /// The virtual node is distrusted here, so the key may hold pairs from replicas that may have lost writes.
    pub(super) is_refilled: bool,
    /// The replica has lost no state of a `register` table in the virtual node.
    pub(super) has_all_states: bool,
}

impl Incoming<'_> {
    /// The time up to which the sender has seen every dot. A pair that is held here, is not later than this time, and
    /// is missing in the incoming set was deleted.
    fn seen_by_sender(&self, held: &Held) -> HybridTime {
        // The replicas that rebuild a key together share this replica's floor.
        let shared = if self.rebuild { self.floor } else { HybridTime::ZERO };
        // Two complete replicas with the same floor may still differ below it: one of them may have received an
        // unacknowledged write late, just before it raised its floor. Neither takes the other's gap for a deletion.
        // But a replica that may have lost writes follows the complete one.
        let is_behind = held.is_incomplete || self.is_refilled;
        let knows_more = self.authority > self.floor || (is_behind && self.authority == self.floor);
        if knows_more { self.authority } else { shared }
    }

    /// The time up to which this replica has seen every dot. An incoming pair that is not later than this time and is
    /// not held was deleted here.
    fn seen_here(&self, held: &Held) -> HybridTime {
        // An incomplete key may lack anything, and a sender with the same or a higher floor knows as much or more.
        let is_behind = self.authority >= self.floor;
        if held.is_incomplete || is_behind { HybridTime::ZERO } else { self.floor }
    }

    /// Whether the newest incoming pair is not later than `time`, and no set here ever contained it.
    fn is_unseen_until(&self, time: HybridTime, held: &Held) -> bool {
        self.set.greatest_dot().is_some_and(|new| {
            new.time <= time && !held.set.holds(new) && !held.set.vector().has_entry_for(new)
        })
    }

    /// Whether the set may bring a deleted pair back to an incomplete key: it contains an unseen pair up to the floor,
    /// and its sender does not know whether the pair was deleted. Late messages and other replicas that are being
    /// refilled have such pairs. If the pair was not deleted, a complete replica sends it as well.
    ///
    /// The whole set is refused then. Leaving out the pair alone would claim that it was deleted.
    fn may_revive_deleted(&self, held: &Held) -> bool {
        let is_unseen = |version: &Version| {
            let dot = version.dot;
            dot.time <= self.floor && !held.set.holds(dot) && !held.set.vector().has_entry_for(dot)
        };
        let is_trusted_merge = self.rebuild || self.authority >= self.floor;
        held.is_incomplete && !is_trusted_merge && self.set.versions().iter().any(is_unseen)
    }
}

impl Writer {
    /// Merges a set and its out-of-line values, or returns the reason why the merge is rejected.
    pub(super) fn merge(
        &self,
        key: &StoredKey,
        held: &Held,
        incoming: &Incoming<'_>,
        values: &[OutOfLineValue],
    ) -> Result<NewState, MutationOutcome> {
        let rebuild = incoming.rebuild;
        let brought_to = |merged: &SiblingSet| -> Vec<Dot> {
            let dots = incoming.set.out_of_line().map(|version| version.dot);
            dots.filter(|dot| merged.holds(*dot)).collect()
        };
        // Also if the intent is the incoming state: `Older` would count for a refill or a move, and this replica could then give
        // the blind write a majority.
        if incoming.set.overlooks(&held.set) || held.set.overlooks(incoming.set) {
            return Err(MutationOutcome::Blocked(key.clone()));
        }
        let merged = merge(key, held, incoming)?;
        if self.is_blocked(key, held, &merged, incoming) {
            return Err(MutationOutcome::Blocked(key.clone()));
        }
        let brought = brought_to(&merged);
        // A rebuild may end the key's incomplete state only if every out-of-line value is there: those that the
        // rebuild brings, and those that only this replica has.
        if rebuild && !self.has_values(key, &merged, |dot| !brought.contains(&dot))? {
            if self.is_forgettable(key, &merged, &brought)? {
                // No replica has the value any more. Take over the rebuilt set as if this replica held nothing. To drop
                // only the pair without a value would claim its dot, and so erase the pair where it may still arrive.
                let nothing = Held::nothing(true, held.era);
                let merged = merge(key, &nothing, incoming)?;
                match self.new_values(key, &nothing, &merged, &brought_to(&merged), values, true) {
                    // Values that the lost write had replaced came before the set. Only a marked key keeps those.
                    Err(MutationOutcome::Lacks) => {}
                    values => return Ok(NewState { new_values: values?, ..NewState::of(merged) }),
                }
            }
            // The next rebuild brings the value, or finds that no replica has it.
            let new_values = self.new_values(key, held, &merged, &brought, values, true)?;
            let marked = NewState { completes: false, is_marked: true, ..NewState::of(merged) };
            return Ok(NewState { new_values, ..marked });
        }
        let new_values = self.new_values(key, held, &merged, &brought, values, rebuild)?;
        let completes = !held.is_incomplete || rebuild;
        Ok(NewState { completes, new_values, ..NewState::of(merged) })
    }

    /// Whether a merge would store a new state of a `register` table that a promise forbids. A coordinator may rely on
    /// this promise, and be about to write a state that it has computed without the merged one.
    fn is_blocked(
        &self,
        key: &StoredKey,
        held: &Held,
        merged: &SiblingSet,
        incoming: &Incoming<'_>,
    ) -> bool {
        if incoming.policy != ConflictPolicy::Register {
            return false;
        }
        let new = merged.ballot().filter(|ballot| !held.set.holds(*ballot));
        new.is_some_and(|ballot| self.promises.forbid_merge(key, ballot, incoming.has_all_states))
    }

    /// Whether all writes whose values are lost here are so old that the replicas of the rebuild know their fate. A
    /// younger write may have been acknowledged by this replica and another one while the rebuild was under way.
    fn is_forgettable(
        &self,
        key: &StoredKey,
        merged: &SiblingSet,
        brought: &[Dot],
    ) -> Result<bool, MutationOutcome> {
        let is_old = |dot: Dot| dot.time.plus_ms(self.options.forget_after_ms) < self.lease;
        let is_young = |dot: Dot| !brought.contains(&dot) && !is_old(dot);
        self.has_values(key, merged, is_young)
    }
}

/// Merges two sets under the floors of both sides, or returns the reason why the merge is rejected.
fn merge(
    key: &StoredKey,
    held: &Held,
    incoming: &Incoming<'_>,
) -> Result<SiblingSet, MutationOutcome> {
    let Incoming { set, policy, floor, .. } = incoming;
    if !set.versions().iter().all(|version| version.is_intact(key.token())) {
        return Err(MutationOutcome::Corrupt);
    }
    if incoming.may_revive_deleted(held) {
        return Err(MutationOutcome::Incomplete);
    }
    let (seen_here, seen_by_sender) = (incoming.seen_here(held), incoming.seen_by_sender(held));
    // In a `latest` table a greater dot wins, unless the sender knows that its write was deleted.
    if policy.keeps_one()
        && let (Some(greatest), Some(new)) = (held.set.greatest_dot(), set.greatest_dot())
        && greatest > new
        && greatest.time > seen_by_sender
        && !held.is_incomplete
    {
        // The coordinator's next dot must pass the floor as well as the greater dot, or it would be refused once more.
        return Err(MutationOutcome::Older(greatest.time.max(seen_here)));
    }
    // The merge would drop such a pair as deleted. The write must not count as stored, so refuse it.
    // In a `register` table, the base of a vector says since when changes are listed, not which states were seen.
    let claimed = match policy {
        ConflictPolicy::Register => HybridTime::ZERO,
        ConflictPolicy::Latest | ConflictPolicy::Siblings => held.set.vector().base(),
    };
    let seen = seen_here.max(claimed);
    if incoming.is_unseen_until(seen, held) {
        return Err(MutationOutcome::Older(seen));
    }
    let merged = held.set.merge_knowing(seen_here, set, seen_by_sender, *policy);
    // The own floor says nothing about an incomplete key; that of a complete sender does.
    let completes = !held.is_incomplete || incoming.rebuild;
    let floor = if completes { *floor } else { HybridTime::ZERO };
    let merged = merged.without_collectible(floor).packed(floor.max(incoming.authority));
    let counts = merged.vector().entries().len().max(merged.versions().len());
    if counts > codec::ENTRIES_MAX || codec::encoded_bytes(&merged) > MERGED_BYTES_MAX {
        return Err(MutationOutcome::TooLarge);
    }
    Ok(merged)
}
