//! Garbage collection: removes tombstones, expired values and version vector entries that the floors allow to forget.
//!
//! One virtual node is collected at a time, a few keys per step. A virtual node is collected after its floor was
//! raised, and again later if something was left: because the disk was full, or because damage hid keys.

use std::collections::VecDeque;

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, Placement, VnodeIndex};
use quoit_storage::store::{Change, Collectible, Mutation, MutationOutcome, Saving};

use super::{Request, Settling};
use crate::event::StorageRequest;
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of keys in a step.
const KEYS_MAX: usize = 256;
/// Pause between two steps while clients are active, in milliseconds, if the driver does not report the time of steps.
const PAUSE_MS: u64 = 50;
/// Pause before the virtual nodes in which something was left are collected again, in milliseconds.
const RETRY_MS: u64 = 5_000;
/// Maximum number of virtual nodes that are collected again after such a pause. Otherwise a disk with a lot of damage
/// would be read all the time.
const RETRY_VNODES_MAX: usize = 16;

/// The progress of the garbage collection.
pub(super) struct GarbageCollection {
    pub(super) queue: VecDeque<VnodeIndex>,
    /// The virtual node that is being collected, and the key at which the next step begins.
    pub(super) at: Option<(VnodeIndex, Bytes)>,
    pub(super) next: Option<Bytes>,
    pub(super) not_before: Instant,
    pub(super) is_under_way: bool,
    /// Whether all virtual nodes of this replica were queued once since the node started.
    pub(super) has_begun: bool,
    /// Virtual nodes in which something was left, in the order of their turns.
    to_retry: VecDeque<VnodeIndex>,
    /// When the virtual nodes in `to_retry` are queued again.
    retry_at: Option<Instant>,
}

impl GarbageCollection {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            queue: VecDeque::new(),
            at: None,
            next: None,
            not_before: now,
            is_under_way: false,
            has_begun: false,
            to_retry: VecDeque::new(),
            retry_at: None,
        }
    }

    /// Something was left in the virtual node that is being collected: it is collected again later.
    fn retry_later(&mut self, now: Instant) {
        let Some((vnode, _)) = &self.at else { return };
        if !self.to_retry.contains(vnode) {
            self.to_retry.push_back(*vnode);
        }
        self.retry_at.get_or_insert_with(|| now.plus_ms(RETRY_MS));
    }

    /// Queues virtual nodes in which something was left, once their pause is over.
    fn requeue(&mut self, now: Instant) {
        if self.retry_at.is_some_and(|retry_at| retry_at <= now) {
            self.queue.extend(self.to_retry.drain(..self.to_retry.len().min(RETRY_VNODES_MAX)));
            self.retry_at = (!self.to_retry.is_empty()).then(|| now.plus_ms(RETRY_MS));
        }
    }
}

impl Settling {
    /// Queues a virtual node that has become trusted, or whose hidden keys can be read again. Until then nothing was
    /// collected there.
    pub(crate) fn collect_vnode(&mut self, vnode: VnodeIndex, now: Instant) {
        self.collection.queue.push_back(vnode);
        self.wake = self.wake.map(|wake| wake.min(now));
    }

    /// Begins the next step: finds keys with something to collect.
    pub(super) fn collect(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        if !self.collection.has_begun
            && let Some(record) = turn.cluster.consensus.current()
        {
            self.collection.has_begun = true;
            let (own, most) = (turn.own(), record.replication_max().unwrap_or(1));
            let held = turn.cluster.vnodes().filter(|vnode| record.is_primary(own, *vnode, most));
            self.collection.queue.extend(held);
        }
        self.collection.requeue(now);
        if self.collection.is_under_way
            || self.collection.not_before > now
            || turn.is_storage_full()
        {
            return;
        }
        let at = self.collection.at.take();
        let at = at.or_else(|| Some((self.collection.queue.pop_front()?, Bytes::new())));
        let Some((vnode, from)) = at else { return };
        self.collection.at = Some((vnode, from.clone()));
        self.collection.is_under_way = true;
        let number = self.number(Request::Collectible);
        let request = StorageRequest::Collectible { vnode, from, keys_max: KEYS_MAX };
        turn.outbox.ask_storage_settling(number, request);
    }

    pub(super) fn on_collectible(
        &mut self,
        found: Collectible,
        turn: &mut Turn<'_>,
        pacing: &Pacing,
    ) {
        let Some(record) = turn.cluster.consensus.current() else {
            return self.fail_step(turn, pacing);
        };
        let Collectible { keys, next, hides_keys } = found;
        if hides_keys {
            self.collection.retry_later(turn.now.instant);
        }
        let mutation = |(key, placement): (quoit_storage::layout::StoredKey, Placement)| {
            // A dropped table has no live data, so the policy makes no difference.
            let table = record.table_by_id(key.table());
            let policy = table.map_or(ConflictPolicy::Latest, |table| table.options.policy);
            // The label of the key may be outdated, and trust goes by the present placement.
            let placement = table.map_or(placement, |table| table.placement());
            Mutation { key, placement, policy, change: Change::Collect, values: Vec::new() }
        };
        let mutations: Vec<Mutation> = keys.into_iter().map(mutation).collect();
        self.collection.next = next;
        if mutations.is_empty() {
            return self.end_step(turn, pacing);
        }
        let number = self.number(Request::Collect);
        turn.outbox.ask_storage_settling(
            number,
            StorageRequest::ApplyMany { mutations, saving: Saving::Usual },
        );
    }

    /// A step has failed, because the disk is full or the storage worker is busy. The virtual node is collected again
    /// later.
    pub(super) fn fail_step(&mut self, turn: &mut Turn<'_>, pacing: &Pacing) {
        self.collection.retry_later(turn.instant());
        self.collection.next = None;
        self.end_step(turn, pacing);
    }

    pub(super) fn on_collected(
        &mut self,
        outcomes: &[MutationOutcome],
        turn: &mut Turn<'_>,
        pacing: &Pacing,
    ) {
        let is_refused =
            |outcome: &&MutationOutcome| matches!(outcome, MutationOutcome::Refused(_));
        let refused = outcomes.iter().filter(is_refused).count();
        turn.observer.counters.collected += (outcomes.len() - refused) as u64;
        if refused > 0 {
            self.collection.retry_later(turn.instant());
        }
        self.end_step(turn, pacing);
    }

    pub(super) fn end_step(&mut self, turn: &mut Turn<'_>, pacing: &Pacing) {
        let now = turn.instant();
        let collection = &mut self.collection;
        collection.is_under_way = false;
        collection.at = match (collection.at.take(), collection.next.take()) {
            (Some((vnode, _)), Some(next)) => Some((vnode, next)),
            (_, _) => None,
        };
        let share = &pacing.share;
        let pause = match pacing.foreground.is_busy(now) {
            true if share.is_measured() => {
                share.ready_at(Work::GarbageCollection, now).ms_since(now)
            }
            true => PAUSE_MS,
            false => 0,
        };
        collection.not_before = now.plus_ms(pause);
        if pause == 0 {
            self.collect(turn);
        }
        self.wake = Some(self.wake.unwrap_or(now).min(now.plus_ms(pause.max(1))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_damage_does_not_keep_other_virtual_nodes_from_their_retry() {
        let mut now = Instant::default();
        let mut collection = GarbageCollection::new(now);
        collection.queue.extend((0..40).map(VnodeIndex));
        let mut retried = Vec::new();
        for _ in 0..3 {
            while let Some(vnode) = collection.queue.pop_front() {
                collection.at = Some((vnode, Bytes::new()));
                collection.retry_later(now);
            }
            now = now.plus_ms(RETRY_MS);
            collection.requeue(now);
            retried.extend(collection.queue.iter().map(|vnode| vnode.0));
        }
        assert_eq!(retried, Vec::from_iter((0..40).chain(0..8)));
    }
}
