//! Invariant 12: a digest equals the digest computed from the stored data (Dynamo, section 4.7).
//! Checked at the end, on nodes without damaged disks: a digest counts damaged data until the
//! damage is found.

use std::collections::BTreeMap;

use quoit_ring::{HybridTime, Placement, TableId};
use quoit_storage::codec;
use quoit_storage::digest::{Digests, LEAVES, item_digest, leaf_of};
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
        node: usize,
        reader: &Reader,
        digests: &Digests,
        label_of: impl Fn(TableId) -> Option<Placement>,
    ) {
        let are_known = digests.tables().keys().all(|table| label_of(*table).is_some());
        let mut folded: BTreeMap<(Option<Placement>, usize), u64> = BTreeMap::new();
        for (table, figures) in digests.tables() {
            let page = reader.page(*table, PageRange::ALL, usize::MAX, usize::MAX, false);
            let Some((rows, _)) = page else { return };
            let mut live = 0;
            for row in &rows {
                let Found::Set(bytes) = &row.read.found else { return };
                let set = codec::decode(bytes).expect("the store has verified it");
                live += u64::from(set.is_live(HybridTime::ZERO));
                *folded
                    .entry((label_of(*table).filter(|_| are_known), leaf_of(row.key.token())))
                    .or_default() ^= item_digest(&row.key, &set, HybridTime::ZERO);
            }
            self.verdict.expect(live == figures.live, || {
                format!("n{} counts {} live keys, and holds {live}", node + 1, figures.live)
            });
        }
        let mut held: BTreeMap<(Option<Placement>, usize), u64> = BTreeMap::new();
        for placement in digests.placements() {
            let leaves = digests.leaves(placement, 0..LEAVES, HybridTime::ZERO);
            for (at, leaf) in leaves.iter().enumerate().filter(|(_, leaf)| **leaf != 0) {
                *held.entry((are_known.then_some(placement), at)).or_default() ^= leaf;
            }
        }
        folded.retain(|_, leaf| *leaf != 0);
        held.retain(|_, leaf| *leaf != 0);
        self.verdict.expect(folded == held, || {
            format!("n{}: the leaves are {held:x?}, the fold is {folded:x?}", node + 1)
        });
    }
}
