//! Merging a mutation into its key: the step between a request and the next commit.
//!
//! [`Writer::prepare`] reads the state of the key ([`Held`]), computes the new one ([`NewState`]), and adds the change
//! to the batch. Later mutations of the batch see it at once, readers only after [`Writer::commit`].

mod forgetting;
mod learning;
mod merging;
mod prefetching;
mod relabelling;
mod staging;

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, Placement};

use super::heads::Head;
use super::held::Held;
use super::mutation::UNREADABLE;
use super::vnodes::Vnodes;
use super::writer::Writer;
use super::{Change, Mutation, MutationOutcome, Saving};
use crate::codec;
use crate::engine::{EngineError, Pressure};
use crate::layout::StoredKey;
use crate::stored::{Era, Flag};
use crate::version::{Dot, Older, OutOfLineValue, SiblingSet, Version, VersionVector};
use merging::Incoming;

/// Maximum number of siblings by which the copy of a key may exceed the limit. Each coordinator enforces the limit only for
/// the siblings that it knows, so a key can have a multiple of the limit after an outage.
const COPIED_EXCESS_MAX: usize = 4_096;

/// Maximum size of a set without its out-of-line values, which travels in one message. Each of N coordinators may add
/// siblings without knowing of the others, so a coordinator stops at an N-th of this size.
const MESSAGE_SET_BYTES_MAX: usize = 16 << 20;

/// The state of a key after a mutation.
pub(super) struct NewState {
    pub(super) set: SiblingSet,
    /// Whether the key is complete after the mutation. If not, its mark and its era stay as they were.
    pub(super) completes: bool,
    /// Out-of-line values of the set that must be stored with it.
    pub(super) new_values: Vec<OutOfLineValue>,
    /// Whether the key gets a mark, because the mutation has shown that writes under it are lost.
    pub(super) is_marked: bool,
    /// Whether the set is the state of a key in a `register` table, as a coordinator has sent it.
    pub(super) is_accepted: bool,
    /// Whether the key needs an event afterwards (see `flags`).
    pub(super) flag: Option<Flag>,
    /// Whether the log may do without the set (see `ingestion`).
    pub(super) may_ingest: bool,
    /// Whether the log needs the set even if it is the same as before.
    pub(super) must_log: bool,
}

impl NewState {
    /// A complete key without new out-of-line values.
    pub(super) fn of(set: SiblingSet) -> Self {
        Self {
            set,
            completes: true,
            new_values: Vec::new(),
            is_marked: false,
            is_accepted: false,
            flag: None,
            may_ingest: false,
            must_log: false,
        }
    }
}

impl Writer {
    /// Merges one mutation with what its key holds, after all mutations before it. Nothing may be
    /// acknowledged before [`Writer::commit`] has returned, not even a mutation that changed nothing: its answer may
    /// rest on an uncommitted change of the same batch.
    pub fn prepare(&mut self, mutation: Mutation) -> MutationOutcome {
        self.prepare_as(mutation, Saving::Usual)
    }

    /// Does [`Writer::prepare`] for each mutation.
    pub fn prepare_all(
        &mut self,
        mutations: Vec<Mutation>,
        saving: Saving,
    ) -> Vec<MutationOutcome> {
        if saving == Saving::Synced {
            self.sync_next();
        }
        mutations.into_iter().map(|mutation| self.prepare_as(mutation, saving)).collect()
    }

    fn prepare_as(&mut self, mutation: Mutation, saving: Saving) -> MutationOutcome {
        if let Err(reason) = self.check_writable() {
            return MutationOutcome::Refused(reason);
        }
        if self.synced_tables.contains(&mutation.key.table()) {
            self.sync_next();
        }
        match mutation.change {
            Change::KeepValues => return self.keep_values(mutation),
            Change::DropValue(dot) => return self.drop_value(&mutation, dot),
            Change::Relabel => return self.relabel(mutation),
            Change::Write { .. }
            | Change::Merge { .. }
            | Change::Collect
            | Change::Drop
            | Change::DropDamaged => {}
        }
        if let Some(outcome) = self.prepare_by_head(&mutation) {
            return outcome;
        }
        let Ok(held) = self.held(&mutation.key, mutation.placement) else {
            return MutationOutcome::Refused(UNREADABLE);
        };
        let may_ingest = saving == Saving::Ingested && self.may_ingest(&mutation, &held);
        let must_log = saving != Saving::Ingested && self.may_be_unlogged(&held);
        match self.admitted_state(&mutation, &held) {
            Ok(new_state) => {
                self.stage(&mutation, &held, NewState { may_ingest, must_log, ..new_state })
            }
            Err(outcome) => outcome,
        }
    }

    /// Returns the reason why the store accepts no changes now, if it accepts none.
    pub(super) fn check_writable(&self) -> Result<(), &'static str> {
        if self.poisoned.is_some() {
            return Err("the disk failed: nothing is acknowledged before a restart");
        }
        match self.engine.pressure() {
            Pressure::Halt => Err(self.halt_reason()),
            Pressure::None | Pressure::Slow => Ok(()),
        }
    }

    /// Does what [`Writer::prepare`] does, but without a read of the tables: uses the cached head of the key. `None` if
    /// there is none, or if the mutation needs the values as well.
    fn prepare_by_head(&mut self, mutation: &Mutation) -> Option<MutationOutcome> {
        match mutation.change {
            Change::Write { .. } | Change::Merge { rebuild: false, .. } => {}
            Change::Merge { rebuild: true, .. }
            | Change::Collect
            | Change::Drop
            | Change::DropDamaged
            | Change::Relabel
            | Change::KeepValues
            | Change::DropValue(_) => return None,
        }
        let held = self.held_by_head(&mutation.key, mutation.placement, |head| head.is_whole)?;
        match self.admitted_state(mutation, &held) {
            // A pair that stays would have to be written again, with a value that is not in memory. So the head is
            // enough only if the new set replaces every pair that the key holds.
            Ok(new_state)
                if !new_state.set.versions().is_empty()
                    && !new_state
                        .set
                        .versions()
                        .iter()
                        .any(|version| held.set.holds(version.dot)) =>
            {
                Some(self.stage(mutation, &held, new_state))
            }
            Err(older @ MutationOutcome::Older(_)) => Some(older),
            // Other refusals may depend on sizes, and a head has no values: decide with the whole set.
            Ok(_) | Err(_) => None,
        }
    }

    /// As [`Writer::new_state`], but also rejects a state for which the disk has no room.
    fn admitted_state(
        &mut self,
        mutation: &Mutation,
        held: &Held,
    ) -> Result<NewState, MutationOutcome> {
        let new_state = self.new_state(mutation, held)?;
        self.check_room(&mutation.key, mutation.policy, &held.set, &new_state.set)?;
        Ok(new_state)
    }

    /// Computes the key's state after a mutation, or the reason why the mutation is rejected.
    fn new_state(&mut self, mutation: &Mutation, held: &Held) -> Result<NewState, MutationOutcome> {
        let Mutation { key, placement, policy, change, values } = mutation;
        let floor = self.pending_vnodes().floor_of(key.token());
        match change {
            // A new dot claims all earlier dots of its actor, and garbage collection claims all dots up to the floor.
            // Both would erase, on the other replicas, writes that this replica has lost.
            Change::Write { .. } | Change::Collect if held.is_incomplete => {
                Err(MutationOutcome::Incomplete)
            }
            Change::Write { context, version, .. } => {
                let dot = version.dot;
                let set = self.write(mutation, held, context, version.clone(), floor)?;
                let new_values = self.new_values(key, held, &set, &[dot], values, false)?;
                Ok(NewState { new_values, ..NewState::of(set) })
            }
            Change::Merge { set, rebuild, authority } => {
                // Reads rely on every replica that holds a state, however the state got there.
                if *policy == ConflictPolicy::Register {
                    self.sync_next();
                }
                let trusted_from = self.pending_vnodes().trusted_from(key, Some(*placement));
                let incoming = Incoming {
                    set,
                    policy: *policy,
                    // A read cannot rebuild a key of a `register` table: a write that this replica acknowledged before
                    // the damage may still be under way to the others. Only a round of the coordinator ends that.
                    rebuild: *rebuild && *policy != ConflictPolicy::Register,
                    authority: authority.unwrap_or_default(),
                    floor,
                    is_refilled: trusted_from > Era(0),
                    has_all_states: trusted_from == Era(0)
                        || self.pending_vnodes().is_only_unsynced(key, *placement),
                };
                self.merge(key, held, &incoming, values)
            }
            // Distrust is no damage: after a power failure, all members distrust intact fragments.
            Change::DropDamaged
                if !held.is_marked && self.has_values(key, &held.set, |_| true)? =>
            {
                Err(MutationOutcome::Refused("the key is intact"))
            }
            // A marked key may lack a write that has deleted or replaced what is left.
            Change::DropDamaged if !held.is_marked && *policy == ConflictPolicy::Siblings => {
                self.intact_pairs(key, &held.set).map(NewState::of)
            }
            Change::Drop | Change::DropDamaged => Ok(NewState::of(SiblingSet::default())),
            Change::KeepValues | Change::DropValue(_) | Change::Relabel => {
                unreachable!("they change no set")
            }
            Change::Collect => {
                Ok(NewState::of(held.set.clone().without_collectible(floor).packed(floor)))
            }
        }
    }

    /// The set without the pairs whose values are lost. It still claims their dots, so the other replicas drop them too.
    fn intact_pairs(
        &self,
        key: &StoredKey,
        set: &SiblingSet,
    ) -> Result<SiblingSet, MutationOutcome> {
        let mut intact = Vec::new();
        for version in set.versions() {
            if !version.is_out_of_line() || self.intact_value(key, version)?.is_some() {
                intact.push(version.clone());
            }
        }
        let left = SiblingSet::new(set.vector().clone(), intact);
        Ok(left.filter(|it| !it.versions().is_empty()).unwrap_or_default())
    }

    /// Whether the set's out-of-line values, of the dots that `of` selects, are stored and intact after all mutations
    /// that were prepared.
    ///
    /// # Errors
    /// The tables cannot be read now. The values may still be there.
    fn has_values(
        &self,
        key: &StoredKey,
        set: &SiblingSet,
        of: impl Fn(Dot) -> bool,
    ) -> Result<bool, MutationOutcome> {
        for version in set.out_of_line().filter(|version| of(version.dot)) {
            if self.intact_value(key, version)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the out-of-line value of a version as it is after all mutations that were prepared; `None` if the value is
    /// missing or damaged.
    ///
    /// # Errors
    /// The tables cannot be read now. The value may still be there.
    pub(super) fn intact_value(
        &self,
        key: &StoredKey,
        version: &Version,
    ) -> Result<Option<Bytes>, MutationOutcome> {
        let value = match self.value(&key.value_key(version.dot)) {
            Ok(value) => value,
            Err(EngineError::Damaged(_)) => None,
            Err(EngineError::Io(_)) => {
                return Err(MutationOutcome::Refused(UNREADABLE));
            }
        };
        Ok(value.filter(|bytes| version.is_value(bytes, key.token())))
    }

    /// Selects the out-of-line values to store with the new set: those of the dots that the mutation brought.
    /// A value that is stored already is not written again, except by a rebuild. A value that did not come with the
    /// set may have come before it (see [`Change::KeepValues`]).
    pub(super) fn new_values(
        &self,
        key: &StoredKey,
        held: &Held,
        set: &SiblingSet,
        brought: &[Dot],
        values: &[OutOfLineValue],
        rebuild: bool,
    ) -> Result<Vec<OutOfLineValue>, MutationOutcome> {
        // If the key is incomplete or is being rebuilt, a dot in the stored set does not prove that its value is
        // intact.
        let is_held = |dot: Dot| !held.is_incomplete && held.set.holds(dot) && !rebuild;
        let mut new = Vec::new();
        for version in set.out_of_line().filter(|version| brought.contains(&version.dot)) {
            match values.iter().find(|value| value.dot == version.dot) {
                _ if is_held(version.dot) => {}
                Some(value) if version.is_value(&value.bytes, key.token()) => {
                    new.push(value.clone());
                }
                Some(_) => return Err(MutationOutcome::Corrupt),
                None if self.intact_value(key, version)?.is_some() => {}
                None => return Err(MutationOutcome::Lacks),
            }
        }
        Ok(new)
    }

    /// Reads an out-of-line value as it is after all mutations that were prepared: this batch may have written or
    /// removed it since the last commit.
    pub(super) fn value(&self, at: &StoredKey) -> Result<Option<Bytes>, EngineError> {
        match self.batch.values.get(at) {
            Some(value) => Ok(value.clone()),
            None => self.engine.get(at.bytes()),
        }
    }

    /// Computes the set after a coordinator's write, or the reason why the write is rejected.
    fn write(
        &mut self,
        mutation: &Mutation,
        held: &Held,
        context: &VersionVector,
        version: Version,
        floor: HybridTime,
    ) -> Result<SiblingSet, MutationOutcome> {
        let Mutation { key, policy, .. } = mutation;
        let policy = *policy;
        if !version.is_intact(key.token()) {
            return Err(MutationOutcome::Corrupt);
        }
        let actor = version.dot.actor;
        // The safety rule of `internals/versions.md`: an actor whose earlier dots were forgotten makes no more. A
        // `latest` table is exempt, because its vectors claim no dot but the one that they hold.
        let claims = policy == ConflictPolicy::Siblings;
        if claims && self.lost_actors.contains(&actor) {
            return Err(MutationOutcome::Refused("an earlier write was not committed: try again"));
        }
        // Every replica takes an unknown dot up to the floor for a deleted one, so the write would be lost.
        if version.dot.time <= floor {
            return Err(MutationOutcome::Older(floor));
        }
        let written = held.set.write(policy, context, version);
        let set = written.map_err(|Older(time)| MutationOutcome::Older(time))?;
        let set = set.without_collectible(floor).packed(floor);
        let set = self.check_limits(held, set, mutation)?;
        if claims {
            // If a full disk drops the batch, `commit` retires this actor.
            self.batch.actors.insert(actor);
        }
        Ok(set)
    }

    /// The state of the virtual nodes after all changes that were prepared.
    pub(super) fn pending_vnodes(&self) -> &Vnodes {
        self.batch.vnodes.as_ref().unwrap_or(&self.vnodes)
    }

    /// Reads a key as it is after all mutations that were prepared. Damaged bytes become an incomplete key of which
    /// nothing is known.
    ///
    /// # Errors
    /// The tables cannot be read now. This says nothing about the key.
    pub(super) fn held(&self, key: &StoredKey, placement: Placement) -> Result<Held, EngineError> {
        match self.batch.overlay.get(key) {
            Some(held) => Ok(self.with_trust(key, placement, held.clone())),
            None => self.held_in_tables(key, placement),
        }
    }

    /// As [`Writer::held`], but as the key was after the last commit.
    fn held_in_tables(&self, key: &StoredKey, placement: Placement) -> Result<Held, EngineError> {
        let vnodes = self.pending_vnodes();
        let held = match self.engine.get(key.bytes()) {
            Ok(None) => Held::nothing(false, vnodes.absent_era(key, placement)),
            Ok(Some(sealed)) => {
                Held::open(key, &sealed).unwrap_or_else(|| Held::damaged(vnodes.era()))
            }
            Err(EngineError::Damaged(_)) => Held::damaged(vnodes.era()),
            Err(error @ EngineError::Io(_)) => return Err(error),
        };
        Ok(self.with_trust(key, placement, held))
    }

    /// The state of a key without its values, from the cache of heads. `None` if no head is there that `is_enough`, or if
    /// the key is incomplete.
    pub(super) fn held_by_head(
        &self,
        key: &StoredKey,
        placement: Placement,
        is_enough: impl Fn(&Head) -> bool,
    ) -> Option<Held> {
        // The cache has the last commit. A key that this batch has changed is newer in the overlay.
        if self.batch.overlay.contains_key(key) {
            return None;
        }
        let head = self.heads.get(key).filter(|head| is_enough(head))?;
        let held = self.with_trust(key, placement, Held::of_head(head));
        (!held.is_incomplete).then_some(held)
    }

    /// Computes anew whether a key is incomplete: this batch may have changed the trust in its virtual node.
    fn with_trust(&self, key: &StoredKey, placement: Placement, held: Held) -> Held {
        let trusted_from = self.pending_vnodes().trusted_from(key, Some(placement));
        Held { is_incomplete: held.is_marked || held.era < trusted_from, ..held }
    }

    /// Checks the limits on siblings. A set that is above a limit already (merges ignore the limits) may still
    /// shrink, so that a writer can replace its siblings.
    fn check_limits(
        &self,
        before: &Held,
        after: SiblingSet,
        Mutation { placement, change, .. }: &Mutation,
    ) -> Result<SiblingSet, MutationOutcome> {
        let (count, before_count) = (after.versions().len(), before.set.versions().len());
        let siblings_max = match change {
            Change::Write { is_copy: true, .. } => self.options.siblings_max + COPIED_EXCESS_MAX,
            _ => self.options.siblings_max,
        };
        if count > siblings_max && count > before_count {
            return Err(MutationOutcome::TooManySiblings);
        }
        if after.vector().entries().len() > codec::ENTRIES_MAX {
            return Err(MutationOutcome::TooLarge);
        }
        let set_bytes = codec::encoded_bytes(&after);
        let coordinators = match self.shared.coordinators_max.load(Ordering::Relaxed) {
            // No driver has counted yet. Numbers for each datacenter are unknown here.
            0 => placement.replicas().map_or(1, |replicas| usize::from(replicas.max(1))),
            count => count,
        };
        if set_bytes > MESSAGE_SET_BYTES_MAX / coordinators
            && set_bytes > codec::encoded_bytes(&before.set)
        {
            return Err(MutationOutcome::TooLarge);
        }
        let bytes = codec::whole_bytes(&after);
        if bytes > self.options.set_bytes_max && bytes > codec::whole_bytes(&before.set) {
            return Err(MutationOutcome::TooLarge);
        }
        Ok(after)
    }
}
