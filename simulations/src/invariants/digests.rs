//! Invariant 12: a digest equals the digest computed from the stored data (Dynamo, section 4.7).
//! Checked at the end, on nodes without damaged disks: a digest counts damaged data until the
//! damage is found. Virtual nodes that a store distrusts, such as those it has handed over, cannot be read and are left out.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{HybridTime, Placement, TableId, VnodeCount};
use quoit_simulated_cluster::At;
use quoit_storage::codec;
use quoit_storage::digest::{Digests, LEAVES, first_token, item_digest, leaf_of};
use quoit_storage::layout::vnode_range;
use quoit_storage::store::{Found, PageRange, Reader};

use super::Verdict;

#[derive(Default)]
pub(crate) struct DigestCheck {
    pub(crate) verdict: Verdict,
}

impl DigestCheck {
    /// Computes all digests of a node anew and compares. `label_of` gives the placement whose digests count a table. If it
    /// does not know one, only the combination of all placements is compared.
    pub(crate) fn on_end(
        &mut self,
        at: At,
        (reader, vnodes): (&Reader, VnodeCount),
        digests: &Digests,
        label_of: impl Fn(TableId) -> Option<Placement>,
    ) {
        let are_known = digests.tables().keys().all(|table| label_of(*table).is_some());
        let mut folded: BTreeMap<(Option<Placement>, usize), u64> = BTreeMap::new();
        let mut unread = BTreeSet::new();
        for (table, figures) in digests.tables() {
            let mut rows = Vec::new();
            for vnode in at.shard.vnodes(vnodes) {
                let (from, to) = vnode_range(vnodes, vnode);
                let range = PageRange::ascending(&from, to.as_deref());
                match reader.page(*table, range, usize::MAX, usize::MAX, false) {
                    Some((page, _)) => rows.extend(page),
                    None => _ = unread.insert(vnode),
                }
            }
            let mut live = 0;
            for row in &rows {
                let Found::Set(bytes) = &row.read.found else { return };
                let set = codec::decode(bytes).expect("the store has verified it");
                live += u64::from(set.is_live(HybridTime::ZERO));
                *folded
                    .entry((label_of(*table).filter(|_| are_known), leaf_of(row.key.token())))
                    .or_default() ^= item_digest(&row.key, &set, HybridTime::ZERO);
            }
            self.verdict.expect(live == figures.live || !unread.is_empty(), || {
                format!("{at} counts {} live keys, and holds {live}", figures.live)
            });
        }
        let mut held: BTreeMap<(Option<Placement>, usize), u64> = BTreeMap::new();
        for placement in digests.placements() {
            let leaves = digests.leaves(placement, 0..LEAVES, HybridTime::ZERO);
            for (at, leaf) in leaves.iter().enumerate().filter(|(_, leaf)| **leaf != 0) {
                *held.entry((are_known.then_some(placement), at)).or_default() ^= leaf;
            }
        }
        for leaves in [&mut folded, &mut held] {
            leaves.retain(|(_, at), leaf| {
                *leaf != 0 && !unread.contains(&vnodes.vnode_of(first_token(*at)))
            });
        }
        self.verdict.expect(folded == held, || {
            format!("{at}: the leaves are {held:x?}, the fold is {folded:x?}")
        });
    }
}
