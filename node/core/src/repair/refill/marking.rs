//! The marks that this node wants in the cluster record, because it may have lost fragments.
//!
//! Invariant: a seat that has lost data serves its fragments again only after the record has had a mark from after the loss. Until
//! then, the store's distrust keeps the loss known, also through restarts.

use std::collections::BTreeSet;

use quoit_ring::layout::{Mark, Marks};
use quoit_ring::{ClusterRecord, NodeId, Placement, VnodeIndex};

use super::Refill;
use crate::random::Random;

#[derive(Debug, Default)]
pub(super) struct Marking {
    /// The marks that no record has had yet.
    wanted: Marks,
    /// The distrusted virtual nodes for whose present loss a mark was drawn.
    pub(super) drawn: BTreeSet<VnodeIndex>,
}

impl Marking {
    /// Whether a record has had a mark for the present loss of a virtual node.
    pub(super) fn is_done(&self, vnode: VnodeIndex) -> bool {
        self.drawn.contains(&vnode) && !self.wanted.contains_key(&vnode)
    }
}

impl Refill {
    /// Whether no virtual node waits to be judged, and no mark for its record.
    pub(crate) fn is_idle(&self) -> bool {
        self.to_judge.is_empty() && self.marking.wanted.is_empty()
    }

    /// Draws marks for new losses, and forgets those that the record has. Returns all wanted marks if they have changed.
    pub(crate) fn follow_marks(
        &mut self,
        record: &ClusterRecord,
        own: NodeId,
        random: &mut Random,
    ) -> Option<Marks> {
        let Marking { wanted, drawn } = &mut self.marking;
        let count = wanted.len();
        record.keep_missing_marks(wanted);
        let mut has_changed = wanted.len() < count;
        let used = record.fragment_seats();
        // Fragments are always synced, so a power failure takes none.
        let has_lost = |vnode, placement| {
            self.list.era(vnode, placement).is_some()
                && !self.list.is_only_unsynced(vnode, Some(placement))
        };
        for vnode in self.to_judge.iter().filter(|_| used > 0) {
            if let Some((seat, _)) =
                record.seats(*vnode).take(used.into()).find(|(_, owner)| *owner == own)
                && has_lost(*vnode, Placement::of_seat(seat))
                && drawn.insert(*vnode)
            {
                Mark::new([seat], random.draw()).add_to(wanted, *vnode);
                has_changed = true;
            }
        }
        has_changed.then(|| wanted.clone())
    }

    /// Adds a mark for the loss of a single fragment. Returns all wanted marks.
    pub(crate) fn want_mark(&mut self, vnode: VnodeIndex, mark: Mark) -> Marks {
        mark.add_to(&mut self.marking.wanted, vnode);
        self.marking.wanted.clone()
    }
}
