//! Finds the regions without data, so that a discard or a map of empty space need not list each of them.
//!
//! The device scans the keys of each virtual node once, and keeps a bit for each region. A request advances a scan by one page at most,
//! so no request waits for all keys of a large volume.
//!
//! Invariant: once a virtual node is scanned, each of its regions that shows data is marked. The pieces of earlier writers were durable
//! before the scan began, and the device marks the regions that it writes itself.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use quoit_protocol::Key;
use quoit_ring::VnodeIndex;

use super::Device;
use super::reading::AT_ONCE;
use crate::Error;
use crate::losses::whole_from;
use crate::piece::{Piece, Region, Sectors, WHOLE};

/// Number of keys by which a request advances a scan.
const PAGE_KEYS: u32 = 256;

#[derive(Default)]
pub(super) struct Occupancy {
    /// A sparse bitmap of the regions that may have data. The largest volume has 65,536 words.
    words: BTreeMap<u32, u64>,
    /// The key after which the scan of a virtual node goes on.
    positions: BTreeMap<VnodeIndex, Key>,
    scanned: BTreeSet<VnodeIndex>,
}

impl Occupancy {
    pub(super) fn mark(&mut self, Region(index): Region) {
        *self.words.entry(index / u64::BITS).or_default() |= 1 << (index % u64::BITS);
    }

    fn is_marked(&self, Region(index): Region) -> bool {
        self.words
            .get(&(index / u64::BITS))
            .is_some_and(|word| word & (1 << (index % u64::BITS)) != 0)
    }
}

impl Device {
    /// Whether a region is known to have no data.
    pub(super) fn is_vacant(&self, region: Region) -> bool {
        let occupancy = &self.state().occupancy;
        !occupancy.is_marked(region)
            && whole_from(&self.source.losses, region) == 0
            && occupancy.scanned.contains(&self.source.volumes.vnode_of(region))
    }

    /// Advances the scans that could show whole regions among these parts to be vacant.
    pub(super) async fn scan_for(&self, parts: &[(Region, Sectors)]) -> Result<(), Error> {
        let vnodes = self.unscanned(parts);
        if vnodes.is_empty() {
            return Ok(());
        }
        let pages = stream::iter(vnodes).map(|vnode| self.scan_page(vnode));
        let reached: Vec<_> = pages.buffer_unordered(AT_ONCE).try_collect().await?;
        // As with a list, the pages count only if no collection can have thinned them.
        self.source.check_protected().await?;
        let occupancy = &mut self.state().occupancy;
        for (vnode, after) in reached {
            match after {
                Some(after) => _ = occupancy.positions.insert(vnode, after),
                None => _ = occupancy.scanned.insert(vnode),
            }
        }
        Ok(())
    }

    fn unscanned(&self, parts: &[(Region, Sectors)]) -> BTreeSet<VnodeIndex> {
        let occupancy = &self.state().occupancy;
        let unknown = parts
            .iter()
            .filter(|(region, sectors)| *sectors == WHOLE && !occupancy.is_marked(*region));
        let vnodes = unknown.map(|(region, _)| self.source.volumes.vnode_of(*region));
        vnodes.filter(|vnode| !occupancy.scanned.contains(vnode)).collect()
    }

    /// Marks the regions in the next page of a virtual node. Returns where the scan goes on.
    async fn scan_page(&self, vnode: VnodeIndex) -> Result<(VnodeIndex, Option<Key>), Error> {
        let after = self.state().occupancy.positions.get(&vnode).cloned();
        let page = self.source.volumes.pieces.some_keys(vnode, after, PAGE_KEYS).await?;
        // An unreadable key counts as data, so that the list of its region reports it.
        let data = page
            .keys
            .iter()
            .filter(|key| Piece::of_key(key).is_none_or(|(_, piece)| !piece.is_zeros));
        let occupancy = &mut self.state().occupancy;
        data.filter_map(Region::of_key).for_each(|region| occupancy.mark(region));
        // The key is copied, because a slice could keep the whole page in memory.
        let copy = |key: Key| Key {
            partition: key.partition.to_vec().into(),
            sort: key.sort.to_vec().into(),
        };
        Ok((vnode, page.after.map(copy)))
    }
}
