//! Decides whether the set of a key needs an event, and makes the event.

use quoit_protocol::Key;
use quoit_protocol::feed::{EventKind, FeedEvent};
use quoit_ring::tracking::TRACKED_VALUE_BYTES_MAX;
use quoit_ring::{ConflictPolicy, Epoch, HybridTime};
use quoit_storage::codec;
use quoit_storage::version::{SiblingSet, Version};

use crate::feed::due::OVERDUE_MS;
use crate::messages::flags::{KeyState, Published, ReplicaFlag};
use crate::messages::tasks::{LaneEvent, WireDot, WireEventId};

/// What the replicas have said about their flags.
pub(super) struct Flags {
    policy: ConflictPolicy,
    replicas: Vec<(SiblingSet, ReplicaFlag)>,
}

impl ReplicaFlag {
    /// Whether the replica knows that its set is published with the expiries up to `at`, and would know of a change at the time
    /// `since`. A replica flags no change up to its floor, and a write that was never acknowledged may arrive that late.
    pub(super) fn is_published(&self, since: HybridTime, at: HybridTime) -> bool {
        self.is_active && self.floor < since && self.flag.is_none_or(|flag| !flag.needs_event(at))
    }
}

impl Flags {
    pub(super) fn new(policy: ConflictPolicy) -> Self {
        Self { policy, replicas: Vec::new() }
    }

    pub(super) fn add(&mut self, replica: ReplicaFlag) {
        self.replicas.extend(codec::decode(&replica.dots).map(|set| (set, replica)));
    }

    /// Whether a state needs an event. Without word from the replicas it does, because an event may be repeated.
    pub(super) fn need_event(&self, state: &KeyState) -> bool {
        let flags = self.replicas.iter().filter_map(|(_, replica)| replica.flag);
        let Some(since) = flags.map(|flag| flag.due).min().or_else(|| {
            // An absent key needs an event only if a flagged deletion was garbage-collected.
            (!state.set.versions().is_empty()).then_some(HybridTime(u64::MAX))
        }) else {
            return false;
        };
        let mut published = self.replicas.iter().filter(|(_, it)| it.is_published(since, state.at));
        !published.any(|(set, _)| self.covers(set, &state.set))
    }

    /// Whether a replica has flagged a change that is not overdue at the time `at`. The writer of such a change has offered the key.
    pub(super) fn are_fresh(&self, at: HybridTime) -> bool {
        let mut flags = self.replicas.iter().filter_map(|(_, replica)| replica.flag);
        flags.any(|flag| flag.is_changed && at < flag.due.plus_ms(OVERDUE_MS))
    }

    /// Whether a replica has a change that is not published, and that a state lacks.
    pub(super) fn are_ahead_of(&self, state: &KeyState) -> bool {
        let is_changed = |it: &ReplicaFlag| it.flag.is_some_and(|flag| flag.is_changed);
        self.replicas.iter().any(|(set, it)| is_changed(it) && !self.covers(&state.set, set))
    }

    fn covers(&self, set: &SiblingSet, other: &SiblingSet) -> bool {
        set.merge(other, self.policy).has_same_pairs(set)
    }

    /// When a pair has expired, if that is not known to be published.
    fn unpublished_expiry(&self, version: &Version, at: HybridTime) -> Option<HybridTime> {
        let end = version.expires.filter(|end| *end <= at)?;
        let is_past = |(set, replica): &(SiblingSet, ReplicaFlag)| {
            replica.is_active
                && set.holds(version.dot)
                && replica.flag.is_none_or(|it| it.due > end)
        };
        (!self.replicas.iter().any(is_past)).then_some(end)
    }

    /// The event that reports a state.
    pub(super) fn event_of(&self, key: Key, state: KeyState, epoch: Epoch) -> LaneEvent {
        let KeyState { set, mut siblings, at } = state;
        let live = set.versions().iter().filter(|version| version.is_live(at)).count();
        let mut bytes = 0;
        siblings.retain(|sibling| {
            bytes += sibling.value.len();
            bytes <= TRACKED_VALUE_BYTES_MAX
        });
        let written = set.greatest_dot();
        let expired = set.versions().iter().filter_map(|it| self.unpublished_expiry(it, at)).max();
        let kind = match expired {
            Some(_) => EventKind::Expire,
            None if live > 0 => EventKind::Put,
            // Also the repetition of an expiry stays one.
            None if set.versions().iter().all(|it| it.expires.is_some()) && written.is_some() => {
                EventKind::Expire
            }
            None => EventKind::Delete,
        };
        let event = FeedEvent {
            key,
            kind,
            time: expired.max(written.map(|dot| dot.time)).map_or(at, |time| time.min(at)).wall(),
            old: None,
            is_cut: siblings.len() < live,
            new: siblings,
            stamp: written.map_or((0, HybridTime::ZERO), |dot| (dot.actor.0, dot.time)),
        };
        // No clock orders the reads of two publishers. With the time zero, a publisher reads the key again after another one has
        // appended a batch.
        let id = WireEventId(WireDot(HybridTime::ZERO, 0), 0);
        let published = Some(Published { dots: codec::encode(&set.dots()), at });
        LaneEvent { id, epoch, is_refresh: false, event, published, lifetime: None }
    }
}
