//! Garbage collection: finds the keys with tombstones and expired values up to the floor.
//!
//! The digests know which leaves have such pairs, and how many. Each leaf has a **garbage list** for each table, which names their keys
//! in the order of their times (see `derived`). Only if the lists have fewer pairs than the digests, the leaf is read: after damage, and
//! for data of earlier releases that the scrub has not listed yet.
//!
//! The search runs in steps of limited size, between the writer's batches. The caller then sends
//! [`Change::Collect`](super::Change::Collect) for each key, in order with all other mutations.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement, TableId, VnodeIndex};

use super::{Scope, Writer};
use crate::codec;
use crate::digest::{leaf_of, leaves_of};
use crate::engine::EngineError;
use crate::layout::{StoredKey, end_of_keys, garbage_lists, leaf_range, table_of};
use crate::stored::Stored;

/// Maximum number of entries that a step reads.
const ENTRIES_MAX: usize = 512;
/// A step ends once it has read this many bytes.
const BYTES_MAX: usize = 1 << 20;

/// Keys to be garbage-collected.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Collectible {
    /// The keys, each with its table's placement.
    pub keys: Vec<(StoredKey, Placement)>,
    /// Where the next step continues; `None` at the end of the virtual node.
    pub next: Option<Bytes>,
    /// Damage hides keys. Some of them may have to be collected once the damage is repaired.
    pub hides_keys: bool,
}

/// The limits and the result of one step.
struct Step {
    floor: HybridTime,
    /// Keys of these tables are not collected.
    distrust: Option<Scope>,
    keys_max: usize,
    entries: usize,
    bytes: usize,
    found: Collectible,
}

impl Writer {
    /// Lists up to `keys_max` keys of a virtual node (at least one) that can be garbage-collected under its floor,
    /// beginning at `from` (empty: the beginning). Ignores uncommitted changes.
    ///
    /// Skips incomplete keys and distrusted tables, because the floor does not hold for them. Also skips the rest of a
    /// leaf after damage: see [`Collectible::hides_keys`].
    ///
    /// # Errors
    /// The tables cannot be read now.
    pub fn collectible(
        &self,
        vnode: VnodeIndex,
        from: &[u8],
        keys_max: usize,
    ) -> Result<Collectible, EngineError> {
        let floor = self.vnodes.floor(vnode);
        let nothing = Collectible::default();
        let vnodes = self.options.vnodes;
        let distrust = self.vnodes.list.scope(vnode);
        let is_any = floor > HybridTime::ZERO && distrust != Some(Scope::All);
        if vnode.0 >= vnodes.get() || !is_any {
            return Ok(nothing);
        }
        let (entries, bytes) = (0, 0);
        let keys_max = keys_max.max(1);
        let mut step = Step { floor, distrust, keys_max, entries, bytes, found: nothing };
        for (leaf, pairs) in self.digests.collectible(leaves_of(vnodes, vnode), floor) {
            let (first, end) = leaf_range(leaf);
            if end.as_ref().is_some_and(|end| from >= &end[..]) {
                continue;
            }
            let first = first.max(Bytes::copy_from_slice(from));
            let spent = (step.entries, step.bytes);
            if self.search_lists(leaf, &first, pairs, &mut step).is_none() {
                // Otherwise the step might end where it has begun.
                (step.entries, step.bytes) = spent;
                self.search_leaf(leaf, first, end, pairs, &mut step)?;
            }
            if step.found.next.is_some() {
                break;
            }
        }
        Ok(step.found)
    }

    /// Takes keys from the garbage lists of a leaf until all its `pairs` are found or the step ends. If the lists end earlier or cannot
    /// be read, takes nothing and returns `None`.
    fn search_lists(&self, leaf: usize, first: &Bytes, pairs: u64, step: &mut Step) -> Option<()> {
        let lists = garbage_lists(leaf, TableId(0));
        let (mut seek, mut left) = (Some(lists.start.max(first.clone())), pairs);
        let mut keys = BTreeMap::new();
        while left > 0 && step.found.next.is_none() {
            self.engine.scan(&seek.take()?, Some(&lists.end), &mut |entry| {
                let Ok((at, _)) = entry else { return false };
                if step.is_over() || step.found.keys.len() + keys.len() >= step.keys_max {
                    step.found.next = Some(at);
                    return false;
                }
                step.entries += 1;
                let listed = StoredKey::from_bytes(at.clone()).ok().and_then(|at| at.garbage_key());
                let Some((_, key)) = listed.filter(|(time, _)| *time <= step.floor) else {
                    // The rest of this table's list is later still.
                    seek = table_of(&at).map(|it| garbage_lists(leaf, TableId(it.0 + 1)).start);
                    return false;
                };
                let sealed = self.engine.get(key.bytes()).ok().flatten().unwrap_or_default();
                step.bytes += sealed.len();
                if let Some((key, placement, count)) = step.collectible(key.into_bytes(), &sealed)
                    && keys.insert(key, placement).is_none()
                {
                    left = left.saturating_sub(count);
                }
                left > 0
            });
        }
        step.found.keys.extend(keys);
        Some(())
    }

    /// Searches a leaf until all its `pairs` to collect are found or the step ends.
    fn search_leaf(
        &self,
        leaf: usize,
        first: Bytes,
        end: Option<Bytes>,
        pairs: u64,
        step: &mut Step,
    ) -> Result<(), EngineError> {
        let (mut left, mut failed) = (pairs, None);
        self.engine.scan(&first, end_of_keys(end.as_deref()), &mut |entry| {
            let (key, sealed) = match entry {
                Ok(entry) => entry,
                Err(error) => {
                    failed = Some(error);
                    return false;
                }
            };
            if left == 0 {
                return false;
            }
            if step.is_over() {
                step.found.next = Some(key);
                return false;
            }
            step.entries += 1;
            step.bytes += sealed.len();
            if let Some((key, placement, count)) = step.collectible(key, &sealed) {
                assert_eq!(leaf_of(key.token()), leaf, "a leaf is one range of keys");
                left = left.saturating_sub(count);
                step.found.keys.push((key, placement));
            }
            true
        });
        match failed {
            None => Ok(()),
            // The scan ends at damage, so the rest of the leaf must wait until the damage is repaired.
            Some(EngineError::Damaged(_)) => {
                step.found.hides_keys = true;
                Ok(())
            }
            Some(error @ EngineError::Io(_)) => Err(error),
        }
    }
}

impl Step {
    fn is_over(&self) -> bool {
        self.found.keys.len() >= self.keys_max
            || self.entries >= ENTRIES_MAX
            || self.bytes >= BYTES_MAX
    }

    /// The key, its placement and the number of its pairs to collect; `None` if there are none, or if the key
    /// is incomplete.
    fn collectible(&self, key: Bytes, sealed: &Bytes) -> Option<(StoredKey, Placement, u64)> {
        let key = StoredKey::from_bytes(key).ok().filter(|key| !key.is_out_of_line())?;
        let Stored { standing, set } = Stored::open(key.bytes(), sealed).ok()?;
        let is_distrusted = self.distrust.is_some_and(|it| it.concerns(standing.placement));
        let set = codec::decode(&set).ok().filter(|_| !standing.incomplete && !is_distrusted)?;
        let count = set.count_collectible(self.floor);
        (count > 0).then_some((key, standing.placement, count))
    }
}
