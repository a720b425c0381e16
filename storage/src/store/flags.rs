//! The flags of keys in `latest` and `siblings` tables with a feed (see [`Flag`]). A flagged key is on the due list.
//!
//! Invariant: **if a complete key has no flag, its set is published**, or is older than the feed. So each replica flags every
//! change that it merges, however the change has reached it, and only an event that covers the set clears the flag. No flag
//! travels between replicas, and none is lost when data is repaired or moved.
//!
//! The exception are changes up to a floor: no replica promises a settled time at or after one of its flags, so these changes are
//! published. A copy of old data therefore flags nothing.

use std::collections::BTreeMap;

use quoit_ring::{ConflictPolicy, HybridTime, Placement, TableId};

use super::held::Held;
use super::mutation::UNREADABLE;
use super::prepare::NewState;
use super::{Change, Mutation, Reader, Writer};
use crate::layout::StoredKey;
use crate::stored::Flag;
use crate::version::{Actor, Dot, SiblingSet, Version};

/// What a replica is told about a key's events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FlagChange {
    /// The feed has an event with this set, and with the expiries up to this time. Only the dots of the set matter.
    Published(SiblingSet, HybridTime),
    /// The feed is new. Values that were written before it, and expire after this time, need an event then.
    Expiring(HybridTime),
}

/// What a replica knows about a key's events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlagState {
    /// The dots of the key's set.
    pub set: SiblingSet,
    /// The flag.
    pub flag: Option<Flag>,
    /// The floor of the key's virtual node, at or after the moment at which the set was read.
    pub floor: HybridTime,
}

impl Writer {
    /// Names the tables whose changes are flagged from now on, each with the latest time of a change that its feed wants. The
    /// store does not save this: call it after each start, before the first mutation.
    pub fn flag_tables(&mut self, tables: BTreeMap<TableId, HybridTime>) {
        self.flagged_tables = tables;
    }

    /// Clears, moves or sets the flag of a key with the next commit. Returns the flag that the key has then.
    ///
    /// # Errors
    /// A message for the operator. Nothing was added to the batch.
    pub fn change_flag(
        &mut self,
        key: StoredKey,
        placement: Placement,
        policy: ConflictPolicy,
        change: &FlagChange,
    ) -> Result<Option<Flag>, &'static str> {
        self.check_writable()?;
        let held = self.held(&key, placement).map_err(|_| UNREADABLE)?;
        let floor = self.pending_vnodes().floor_of(key.token());
        let flag = match (change, held.flag) {
            (FlagChange::Published(set, at), Some(flag)) => {
                let until = self.flagged_tables.get(&key.table()).copied();
                match (after_event(flag, &held.set, set, *at, policy), until) {
                    // A write from after the end of the feed may have replaced one from before it, which still needs an event.
                    (Some(Flag::Changed(due)), Some(until))
                        if due > until && may_lack_write(set, &held.set, until, policy) =>
                    {
                        Some(Flag::Changed(until))
                    }
                    (flag, _) => flag,
                }
            }
            // If the clock has gone back, an event can show a value again whose expiry was published. It then expires again.
            (FlagChange::Published(_, after) | FlagChange::Expiring(after), None) => {
                next_expiry(held.set.versions(), floor.max(*after)).map(Flag::Expires)
            }
            (FlagChange::Expiring(_), flag) => flag,
        };
        let flag = flag.filter(|flag| self.wants_flag(&key, flag.due()));
        if flag != held.flag {
            self.put_flag(key, placement, &held, flag);
        }
        Ok(flag)
    }

    /// The flag of a key once a mutation has replaced its set by `set`.
    pub(super) fn flag_after(
        &self,
        mutation: &Mutation,
        held: &Held,
        set: &SiblingSet,
    ) -> Option<Flag> {
        let authority = match mutation.change {
            Change::Drop => return None,
            _ if !self.flagged_tables.contains_key(&mutation.key.table()) => return held.flag,
            Change::Merge { authority, .. } => authority.unwrap_or_default(),
            _ => HybridTime::ZERO,
        };
        let settled = authority.max(self.pending_vnodes().floor_of(mutation.key.token()));
        let new = || set.versions().iter().filter(|version| !held.set.holds(version.dot));
        // A sibling can also be replaced by a write that is itself replaced already, so that no new pair arrives.
        let is_garbage = |it: &Version| it.collectible_from().is_some_and(|end| end <= settled);
        let has_lost = held.set.versions().iter().any(|it| !set.holds(it.dot) && !is_garbage(it));
        let times = new().map(|it| it.dot.time).chain(has_lost.then(|| set.vector().greatest()));
        let changed = times.filter(|time| *time > settled).min().map(Flag::Changed);
        let expires = next_expiry(new(), settled).map(Flag::Expires);
        let flags = [changed, expires].into_iter().flatten();
        let wanted = flags.filter(|flag| self.wants_flag(&mutation.key, flag.due()));
        wanted.chain(held.flag).reduce(Flag::and)
    }

    /// Whether the table of a key wants a flag with this due time.
    pub(super) fn wants_flag(&self, key: &StoredKey, due: HybridTime) -> bool {
        self.flagged_tables.get(&key.table()).is_some_and(|until| due <= *until)
    }

    /// Writes a key again with another flag.
    pub(super) fn put_flag(
        &mut self,
        key: StoredKey,
        placement: Placement,
        held: &Held,
        flag: Option<Flag>,
    ) {
        let completes = !held.is_incomplete;
        self.put(
            key,
            placement,
            held,
            NewState { completes, flag, ..NewState::of(held.set.clone()) },
        );
    }
}

impl Reader {
    /// Reads the flag of a key; `None` if the key is damaged or incomplete.
    pub fn flag_state(&self, key: &StoredKey) -> Option<FlagState> {
        let (set, flag) = self.with_trust(|trust| {
            let Some(sealed) = self.engine.get(key.bytes()).ok()? else {
                let is_absent = trust.trusted_from(key, self.placement).0 == 0;
                return is_absent.then(Default::default);
            };
            let held = Held::open(key, &sealed)?;
            let trusted_from = trust.trusted_from(key, self.placement.or(held.label));
            let is_complete = !held.is_marked && held.era >= trusted_from;
            is_complete.then(|| (held.set.dots(), held.flag))
        })?;
        Some(FlagState { set, flag, floor: self.floor_at(key.bytes()) })
    }
}

/// The flag of a key with the set `held`, after an event with the set `published` and the expiries up to `at`.
fn after_event(
    flag: Flag,
    held: &SiblingSet,
    published: &SiblingSet,
    at: HybridTime,
    policy: ConflictPolicy,
) -> Option<Flag> {
    let expiry = next_expiry(held.versions(), at);
    let merged = published.merge(held, policy);
    if merged.has_same_pairs(published) {
        // The flag may go back: this event may be the last one, although an earlier one has had a later time.
        return expiry.map(Flag::Expires);
    }
    // The flag of a busy key may never be cleared. It must still advance, or it would hold back the floor.
    let unpublished = merged.versions().iter().find(|version| !published.holds(version.dot));
    match (flag, unpublished.map(|version| version.dot.time)) {
        (Flag::Changed(due), Some(time)) => {
            Some(Flag::Changed(due.max(expiry.map_or(time, |expiry| expiry.min(time)))))
        }
        _ => Some(flag),
    }
}

/// Whether the key with the set `held` may have had a write up to `until` that `published` neither has nor replaces.
fn may_lack_write(
    published: &SiblingSet,
    held: &SiblingSet,
    until: HybridTime,
    policy: ConflictPolicy,
) -> bool {
    let published = published.vector();
    if policy.keeps_one() {
        return published.greatest() < until;
    }
    let is_behind = |&(actor, time): &(Actor, HybridTime)| {
        !published.has_seen(Dot { time: time.min(until), actor })
    };
    held.vector().entries().iter().any(is_behind)
}

/// The earliest expiry of some pairs that is later than `after`.
fn next_expiry<'a>(
    versions: impl IntoIterator<Item = &'a Version>,
    after: HybridTime,
) -> Option<HybridTime> {
    versions.into_iter().filter_map(|version| version.expires).filter(|end| *end > after).min()
}
