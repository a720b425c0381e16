//! The two steps by which a coordinator changes a key of a `register` table: a promise, and the acceptance of the new
//! state. They are the two phases of Paxos, for each key (Rystsov, "CASPaxos: Replicated State Machines without logs",
//! 2018). A state is a sibling set with one version at most, and the dot of this version is the ballot (see
//! `version::register`).
//!
//! A replica serves a ballot only if it is later than
//! - the floor of the virtual node, up to which deleted keys may have been garbage-collected,
//! - the lease that the store found at its start, because an earlier run may have promised more (see `promises`),
//! - every ballot that it has promised for the key, and the ballot of the state that it holds.
//!
//! Exchanges between replicas merge states as well. A merge never stores a state that a promise forbids
//! ([`MutationOutcome::Blocked`]).

use std::collections::BTreeSet;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, Placement, TableId, VnodeIndex};

use super::held::Held;
use super::mutation::UNREADABLE;
use super::prepare::NewState;
use super::{Change, Mutation, MutationOutcome, Writer};
use crate::codec;
use crate::engine::EngineError;
use crate::layout::StoredKey;
use crate::stored::Era;
use crate::version::{Dot, OutOfLineValue, SiblingSet};

/// How far beyond a ballot the lease is extended, in milliseconds. So a series of ballots needs few extensions.
const LEASE_AHEAD_MS: u64 = 1_000;
/// How far a ballot may be above the lease, in milliseconds. The node itself refuses ballots from wrong clocks before,
/// and this is twice the difference that it tolerates by default. A later ballot must not extend the lease in any case,
/// because a lease cannot be taken back.
const BALLOT_AHEAD_MS_MAX: u64 = 600_000;

/// What a replica knows of a key for which it has made a promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Promised {
    /// The encoded state; empty if the key is absent.
    pub set: Bytes,
    /// The out-of-line value of the state, if it was asked for.
    pub values: Vec<OutOfLineValue>,
    /// The floor of the key's virtual node. Zero if this replica lacks other data there, so that what it lacks does not
    /// count as deleted.
    pub floor: HybridTime,
}

impl Writer {
    /// Promises to accept no ballot below `ballot` for this key, and returns its state. The answer may be sent once the
    /// next [`Writer::commit`] has returned.
    ///
    /// `with_values`: the answer contains the out-of-line value of the state as well.
    ///
    /// `learns`: this node is the learner of a joint configuration. It returns what it holds, because this state may
    /// reach a majority, although other states may be missing here.
    ///
    /// # Errors
    /// [`MutationOutcome::Older`] with the time that the next ballot must exceed. [`MutationOutcome::Incomplete`]: this
    /// replica does not know the whole state, and has promised nothing.
    pub fn promise(
        &mut self,
        key: &StoredKey,
        placement: Placement,
        ballot: Dot,
        with_values: bool,
        learns: bool,
    ) -> Result<Promised, MutationOutcome> {
        self.check_serving()?;
        let held = self.held_after_damage(key, placement)?;
        let floor = self.pending_vnodes().floor_of(key.token());
        let closed = floor.max(self.promises.found_lease());
        let greatest = self.promises.greatest(key, ballot.actor).max(held.set.ballot());
        // An equal ballot is refused too: each ballot is promised only once.
        if ballot.time <= closed || greatest >= Some(ballot) {
            return Err(older(closed, greatest));
        }
        let values = if with_values { self.all_values(key, &held.set)? } else { Some(Vec::new()) };
        let is_complete = !held.is_incomplete
            || (!held.is_marked && self.has_kept_states(key, placement, learns));
        let promised = match values {
            Some(values) if is_complete => Promised { set: held.encoded, values, floor },
            Some(values) if learns && !held.is_marked => {
                Promised { set: held.encoded, values, floor: HybridTime::ZERO }
            }
            // No coordinator counts an answer without the state, so none relies on a promise of this replica. Every
            // majority that holds a lower ballot contains a replica whose promise the coordinator has counted. That
            // one has returned the lower ballot, or refuses it.
            //
            // A promise would do harm: if no round succeeds without this replica, nothing ends the promise, and it
            // would keep the replica from copying the states of the others for ever.
            Some(_) | None => return Err(MutationOutcome::Incomplete),
        };
        // The lease comes first. If it cannot be extended, nothing is promised, because a restart would forget the
        // promise (invariant 27).
        self.extend_lease_beyond(ballot.time)?;
        self.promises.add(key, ballot);
        Ok(promised)
    }

    /// Accepts the state in `mutation`, a [`Change::Merge`], if this replica has promised no higher ballot and holds
    /// none. With [`MutationOutcome::Merged`], the replica holds exactly this state once the next [`Writer::commit`]
    /// has returned. `learns`: this node is the learner of a joint configuration, which accepts states before it has
    /// all data.
    ///
    /// `reserved_until`: the key is reserved until this time for the coordinator that sends the state. So its next
    /// states need no promise. The time of the ballot releases the key.
    ///
    /// [`MutationOutcome::Incomplete`] means that the state is stored, but does not count, because the virtual node is
    /// distrusted. [`MutationOutcome::Blocked`] means that the state is a blind write, and the key has an intent.
    pub fn accept(
        &mut self,
        mutation: Mutation,
        reserved_until: Option<HybridTime>,
        learns: bool,
    ) -> MutationOutcome {
        let Mutation { key, placement, change, values, .. } = mutation;
        let Change::Merge { set, .. } = change else {
            return MutationOutcome::Refused("only a state can be accepted");
        };
        match self.accept_state(&key, placement, set, &values, reserved_until, learns) {
            Ok(encoded) => MutationOutcome::Merged(encoded),
            Err(outcome) => outcome,
        }
    }

    /// Whether [`Writer::accept`] must not be given a state, because it is a blind write and this replica may have lost an intent
    /// for the key. Only tables with transactions need to ask.
    pub fn may_have_lost_intent(&self, mutation: &Mutation) -> bool {
        let Mutation { key, placement, change, .. } = mutation;
        // A distrusted virtual node does not count in any case.
        matches!(change, Change::Merge { set, .. } if set.may_be_blind())
            && self.held_by_head(key, *placement, |_| true).is_none()
            && self.held(key, *placement).is_ok_and(|held| held.is_marked)
    }

    /// Forgets the promises for the keys of virtual nodes in which this node is no replica. They would keep it from
    /// copying older states as a learner, which needs no earlier promises: a new node has none either.
    /// With `only`, the node is no replica of this table alone.
    pub fn forget_promises(&mut self, vnodes: &BTreeSet<VnodeIndex>, only: Option<TableId>) {
        let count = self.options.vnodes;
        self.promises.forget(|key| {
            vnodes.contains(&count.vnode_of(key.token())) && only.is_none_or(|it| it == key.table())
        });
    }

    /// Returns the encoded state, or the outcome if the state does not count as accepted.
    fn accept_state(
        &mut self,
        key: &StoredKey,
        placement: Placement,
        set: SiblingSet,
        values: &[OutOfLineValue],
        reserved_until: Option<HybridTime>,
        learns: bool,
    ) -> Result<Bytes, MutationOutcome> {
        self.check_serving()?;
        let ballot = match set.versions() {
            [version] if version.is_intact(key.token()) => version.dot,
            _ => return Err(MutationOutcome::Corrupt),
        };
        // The new state replaces the old one, whose value and list are not needed.
        let held = match self.held_by_head(key, placement, |_| true) {
            Some(held) => held,
            None => self.held_after_damage(key, placement)?,
        };
        if !held.is_incomplete && held.set.ballot() == Some(ballot) {
            // Accepted before, or copied from another replica. The log may not be synced yet.
            self.sync_next();
            if reserved_until.is_some() {
                self.check_acceptable(key, &held, ballot)?;
                self.reserve(key, ballot, reserved_until)?;
            }
            return Ok(codec::encode(&set));
        }
        self.check_acceptable(key, &held, ballot)?;
        if set.overlooks(&held.set) {
            return Err(MutationOutcome::Blocked(key.clone()));
        }
        // A head lacks the values by which a state may turn out to bring nothing new.
        let check = |held: &Held| self.check_room(key, ConflictPolicy::Register, &held.set, &set);
        check(&held).or_else(|_| check(&self.held(key, placement).map_err(unreadable)?))?;
        let new_values = self.new_values(key, &held, &set, &[ballot], values, false)?;
        self.extend_lease_beyond(ballot.time)?;
        // An acceptance is synced whatever the durability. So a power failure takes no state of a `register` table.
        self.sync_next();
        self.batch.accepting.push(self.options.vnodes.vnode_of(key.token()));
        let vnodes = self.pending_vnodes();
        let is_distrusted = vnodes.trusted_from(key, Some(placement)) > Era(0)
            && !self.has_kept_states(key, placement, learns);
        // The accepted state is all that there is under the key, so it ends the key's own mark. But a replica that has
        // lost its data has lost its promises too. There the key counts only together with its virtual node.
        let before = if is_distrusted {
            Held { is_marked: false, era: vnodes.absent_era(key, placement), ..held }
        } else {
            held
        };
        if !is_distrusted {
            self.reserve(key, ballot, reserved_until)?;
        }
        let new_state = NewState {
            completes: !is_distrusted,
            new_values,
            is_accepted: true,
            ..NewState::of(set)
        };
        let encoded = self.put(key.clone(), placement, &before, new_state);
        if is_distrusted && !learns { Err(MutationOutcome::Incomplete) } else { Ok(encoded) }
    }

    /// Whether the key's virtual node has all its states although it is distrusted (see `runs`). A learner has never had
    /// all of them.
    fn has_kept_states(&self, key: &StoredKey, placement: Placement, learns: bool) -> bool {
        !learns && self.pending_vnodes().is_only_unsynced(key, placement)
    }

    /// Reserves a key for the coordinator whose state it holds under `ballot`, if the coordinator asks for it.
    fn reserve(
        &mut self,
        key: &StoredKey,
        ballot: Dot,
        until: Option<HybridTime>,
    ) -> Result<(), MutationOutcome> {
        let Some(until) = until else { return Ok(()) };
        self.extend_lease_beyond(until)?;
        self.promises.reserve(key, ballot, until);
        Ok(())
    }

    /// Checks that the store can serve ballots now.
    fn check_serving(&self) -> Result<(), MutationOutcome> {
        self.check_writable().map_err(MutationOutcome::Refused)?;
        if self.promises.is_lease_lost() {
            return Err(MutationOutcome::Refused(
                "the lease of the clock was damaged, and is being renewed",
            ));
        }
        Ok(())
    }

    /// Checks that the floor, the promises and the held state allow a ballot to be accepted. The promised ballot itself
    /// is allowed, because an acceptance follows its own promise.
    fn check_acceptable(
        &self,
        key: &StoredKey,
        held: &Held,
        ballot: Dot,
    ) -> Result<(), MutationOutcome> {
        let floor = self.pending_vnodes().floor_of(key.token());
        let closed = floor.max(self.promises.found_lease());
        let promised = self.promises.greatest(key, ballot.actor);
        let greatest = promised.max(held.set.ballot());
        if ballot.time <= closed || greatest > Some(ballot) {
            return Err(older(closed, greatest));
        }
        Ok(())
    }

    /// Reads a key as [`Writer::held`] does. If the key is damaged, this marks it first: the mark replaces the damaged
    /// bytes, and from then on a promise stands for the lost state.
    fn held_after_damage(
        &mut self,
        key: &StoredKey,
        placement: Placement,
    ) -> Result<Held, MutationOutcome> {
        let held = self.held(key, placement).map_err(unreadable)?;
        if !held.is_damaged {
            return Ok(held);
        }
        self.mark_incomplete(key.clone(), placement).map_err(unreadable)?;
        self.held(key, placement).map_err(unreadable)
    }

    /// Reads the out-of-line values of a set; `None` if one is missing or damaged.
    fn all_values(
        &self,
        key: &StoredKey,
        set: &SiblingSet,
    ) -> Result<Option<Vec<OutOfLineValue>>, MutationOutcome> {
        let mut values = Vec::new();
        for version in set.out_of_line() {
            let Some(bytes) = self.intact_value(key, version)? else { return Ok(None) };
            values.push(OutOfLineValue { dot: version.dot, bytes });
        }
        Ok(Some(values))
    }

    /// Makes sure that the lease is later than the time of a ballot once the next commit has returned. After a restart,
    /// the lease stands for this ballot.
    fn extend_lease_beyond(&mut self, ballot: HybridTime) -> Result<(), MutationOutcome> {
        let lease = self.pending_lease();
        if ballot < lease {
            return Ok(());
        }
        if ballot > lease.plus_ms(BALLOT_AHEAD_MS_MAX) {
            return Err(MutationOutcome::Refused(
                "the coordinator's clock is far ahead of this node's",
            ));
        }
        self.extend_lease(ballot.plus_ms(LEASE_AHEAD_MS));
        Ok(())
    }
}

fn unreadable(_: EngineError) -> MutationOutcome {
    MutationOutcome::Refused(UNREADABLE)
}

/// The refusal of a ballot: the next one must be later than `closed` and than the ballot `greatest`.
fn older(closed: HybridTime, greatest: Option<Dot>) -> MutationOutcome {
    MutationOutcome::Older(greatest.map_or(closed, |dot| dot.time.max(closed)))
}
