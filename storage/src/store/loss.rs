//! Giving up a damaged block of the tables while the store is open.
//!
//! A damaged block stops every compaction that reads it, so it must be cut out of the tables. Afterwards its keys look
//! absent, or show older versions. Therefore the virtual nodes of these keys are distrusted before the cut, in the log
//! and in the checkpoint, as lost (see `distrust`). Tables with N = 1 are distrusted only for
//! the range of keys that the block covered (see `lost_keys`). The order of the steps makes every crash safe:
//!
//! 1. [`Writer::distrust_ranges`], and a commit.
//! 2. [`Writer::begin_freeze`] and [`super::Maintainer::freeze`] save a checkpoint. It contains the distrust, and makes
//!    the next start compute the digests anew, because they still count the lost keys.
//! 3. The tables cut out the block.
//! 4. [`Writer::report_loss`] computes the digests anew, so that exchanges with other replicas find what is missing,
//!    and reports the loss to the core ([`Reader::take_loss`]). Lost rows and due lists are derived again (see `derived`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoit_ring::{HybridTime, VnodeCount, VnodeIndex};

use super::distrust::{Cause, DistrustList};
use super::lost_keys::{KeyRanges, RANGES_BYTES_MAX};
use super::scope::Scope;
use super::{Reader, Writer, lock};
use crate::digest::leaf_of;
use crate::layout::{all_stand_ins_prefix, token_of};

/// The first bytes of data that is kept for other nodes, which follows all keys (see [`crate::layout`]).
const FOR_OTHERS: [u8; 12] = [u8::MAX; 12];

/// Whether other replicas can replace the data in these ranges of keys. Data that is kept for other nodes cannot be
/// replaced: this node may have the only copy.
pub fn is_held_by_others(lost: &[Range<Bytes>]) -> bool {
    lost.iter().all(|range| range.end <= all_stand_ins_prefix())
}

/// The virtual nodes in which some ranges of stored keys lie.
pub fn vnodes_of(ranges: &[Range<Bytes>], vnodes: VnodeCount) -> BTreeSet<VnodeIndex> {
    let vnode_of = |key: &Bytes| vnodes.vnode_of(token_of(key)).0;
    let of_range = |range: &Range<Bytes>| vnode_of(&range.start)..=vnode_of(&range.end);
    ranges.iter().flat_map(of_range).map(VnodeIndex).collect()
}

impl Writer {
    /// Distrusts the virtual nodes of some ranges of keys with the next commit; in tables with N = 1 only the keys in
    /// these ranges. Unless [`is_held_by_others`] is true for the ranges, open the store again after the loss: only a start counts the
    /// data for other nodes, and restores its hints.
    pub fn distrust_ranges(&mut self, lost: &[Range<Bytes>]) {
        if !is_held_by_others(lost) {
            // A later dot of these actors would claim the lost ones.
            let actors = std::mem::take(&mut self.fallback_actors);
            self.lose_actors(actors.into_values());
        }
        let lost = &Vec::from_iter(lost.iter().filter(|it| it.start[..] < FOR_OTHERS[..]).cloned());
        let keys = Some(KeyRanges::of(lost.iter().cloned()))
            .filter(|it| !it.is_empty() && it.encoded_bytes() <= RANGES_BYTES_MAX);
        self.begin_era(vnodes_of(lost, self.options.vnodes), Cause::Lost, Scope::All, keys);
        let lease = self.pending_lease();
        self.promises.on_part_lost(lease);
        self.shared.lease_at_loss.store(lease.0, Ordering::Release);
        self.recount_due = true;
        self.has_unconfirmed_loss = true;
        self.is_losing = true;
        self.lose_derived(lost);
    }

    /// Whether data was lost and the core has not confirmed yet that it knows. Until then, its requests to trust a
    /// virtual node are outdated.
    pub fn has_unconfirmed_loss(&self) -> bool {
        self.has_unconfirmed_loss
    }

    /// Notes that the core knows of the losses that it has taken ([`Reader::take_loss`]). A later loss stays
    /// unconfirmed.
    pub fn confirm_loss(&mut self) {
        self.has_unconfirmed_loss = self.is_losing || self.shared.has_lost.load(Ordering::Acquire);
    }

    /// Reports a loss after the tables have cut out the data in these ranges, and computes their digests anew.
    pub fn report_loss(&mut self, lost: &[Range<Bytes>]) {
        for range in lost {
            self.recount_leaves(leaf_of(token_of(&range.start))..leaf_of(token_of(&range.end)) + 1);
        }
        // The cache may have heads of lost sets.
        self.heads.clear();
        self.lose_derived(lost);
        // The reported damage is gone. If there is more, the next read that finds it reports it.
        *lock(&self.shared.damage) = None;
        self.is_losing = false;
        self.shared.has_lost.store(true, Ordering::Release);
    }
}

impl Reader {
    /// The lease at the last loss while the store was open, or zero. The store refuses all ballots up to it.
    pub fn lease_at_loss(&self) -> HybridTime {
        HybridTime(self.shared.lease_at_loss.load(Ordering::Acquire))
    }

    /// Returns the list of distrust, once after each loss while the store was open; `None` otherwise.
    pub fn take_loss(&self) -> Option<DistrustList> {
        self.shared.has_lost.swap(false, Ordering::AcqRel).then(|| self.distrust_list())
    }
}
