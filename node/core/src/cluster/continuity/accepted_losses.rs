//! The losses that an operator has accepted for moves to this node, and for removals of datacenters that it drives
//! (`quoit repair accept-loss`).
//!
//! Such a move goes on without the data of dead owners. It may take hours until its turn comes, so the acceptance must
//! survive a restart. It holds only for the owners that were dead when it was given.

use std::collections::BTreeSet;

use quoit_ring::{ClusterRecord, NodeId, VnodeIndex};
use serde::{Deserialize, Serialize};

/// Virtual nodes, ascending, each with the dead owners whose data is given up.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AcceptedLosses(Vec<(VnodeIndex, Vec<NodeId>)>);

impl AcceptedLosses {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the data of all dead owners of a virtual node is given up.
    pub(crate) fn has(&self, record: &ClusterRecord, vnode: VnodeIndex) -> bool {
        let Ok(at) = self.0.binary_search_by_key(&vnode, |(vnode, _)| *vnode) else { return false };
        dead_owners(record, vnode).all(|owner| self.0[at].1.contains(&owner))
    }

    /// Accepts the loss for the move of one virtual node to `own`, or for all such moves. Returns their number.
    pub(super) fn accept(
        &mut self,
        record: &ClusterRecord,
        own: NodeId,
        wanted: Option<VnodeIndex>,
    ) -> usize {
        let is_wanted = |vnode: &VnodeIndex| wanted.is_none_or(|wanted| wanted == *vnode);
        self.0.retain(|(vnode, _)| !is_wanted(vnode));
        let before = self.0.len();
        let moving = moving(record, own).into_iter().filter(is_wanted);
        self.0.extend(moving.map(|vnode| (vnode, dead_owners(record, vnode).collect())));
        self.0.sort_unstable();
        self.0.len() - before
    }

    /// Forgets the moves that have ended or were cancelled. Returns whether there were any.
    pub(super) fn follow(&mut self, record: &ClusterRecord, own: NodeId) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let (before, moving) = (self.0.len(), moving(record, own));
        self.0.retain(|(vnode, _)| moving.contains(vnode));
        self.0.len() < before
    }
}

/// The virtual nodes with a move that this node carries out.
fn moving(record: &ClusterRecord, own: NodeId) -> BTreeSet<VnodeIndex> {
    let driven = record.closings().filter(|it| it.driver == own).map(|it| it.vnode);
    record.moves_to(own).map(|it| it.vnode).chain(driven).collect()
}

fn dead_owners(record: &ClusterRecord, vnode: VnodeIndex) -> impl Iterator<Item = NodeId> {
    let dead = record.layout().dead.iter().copied();
    dead.filter(move |node| record.has_seat(*node, vnode))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::turn::bench::{OWN, move_of, record};

    #[test]
    fn an_acceptance_holds_for_the_owners_that_were_dead_and_ends_with_its_move() {
        let with_dead = |dead: &[u64]| {
            let mut record = record(2, vec![move_of(0, 2, false), move_of(1, 2, false)]);
            record.layout.as_mut().expect("it has one").dead =
                dead.iter().copied().map(NodeId).collect();
            record
        };
        let (mut accepted, vnodes) = (AcceptedLosses::default(), [0, 1].map(VnodeIndex));
        assert_eq!(accepted.accept(&with_dead(&[3]), OWN, Some(vnodes[1])), 1);
        assert_eq!(vnodes.map(|vnode| accepted.has(&with_dead(&[3]), vnode)), [false, true]);
        assert!(!accepted.has(&with_dead(&[2, 3]), vnodes[1]), "nobody has given up n2");
        assert_eq!(accepted.accept(&with_dead(&[2, 3]), OWN, None), 2);
        assert_eq!(vnodes.map(|vnode| accepted.has(&with_dead(&[2, 3]), vnode)), [true; 2]);
        assert!(!accepted.follow(&with_dead(&[2, 3]), OWN));
        assert!(accepted.follow(&record(2, Vec::new()), OWN) && accepted.is_empty());
    }
}
