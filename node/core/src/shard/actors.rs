//! The actors under which this node creates its dots.
//!
//! A version vector claims all earlier dots of an actor for its key (see `quoit_storage::version`). So an
//! actor may create a dot for a key only as long as this node has forgotten none of the dots that the actor
//! ever created for that key. Otherwise the new dot would claim, and so erase at other replicas, writes that
//! this node has lost or handed over.
//!
//! So actors are random numbers that no disk keeps: each start draws new ones. While the node runs, an
//! actor is replaced when a dot of it may have been forgotten. It is not replaced without need, because
//! each actor costs every key that it writes an entry of the version vector.

use std::collections::BTreeMap;

use quoit_ring::{NodeId, VnodeIndex};
use quoit_storage::version::Actor;

use crate::random::Random;

/// The actors of this node.
#[derive(Debug, Default)]
pub(crate) struct Actors {
    /// For writes that this node coordinates as a replica, by the index of the virtual node.
    replicas: Vec<Option<Actor>>,
    /// For writes that this node coordinates as a fallback, by the primary that it stands in for. The
    /// writes for each primary are stored, handed over and forgotten separately.
    stand_ins: BTreeMap<NodeId, Actor>,
}

impl Actors {
    /// The actor for a virtual node that this node is a replica of.
    pub(crate) fn of_replica(&mut self, vnode: VnodeIndex, random: &mut Random) -> Actor {
        let index = vnode.0 as usize;
        if index >= self.replicas.len() {
            self.replicas.resize(index + 1, None);
        }
        *self.replicas[index].get_or_insert_with(|| Actor(random.draw()))
    }

    /// The actor for writes that this node takes as the fallback for `primary`.
    pub(crate) fn of_stand_in(&mut self, primary: NodeId, random: &mut Random) -> Actor {
        *self.stand_ins.entry(primary).or_insert_with(|| Actor(random.draw()))
    }

    /// Replaces all actors. Call this if dots of any key may have been lost.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Replaces the actor of a virtual node. Call this if this node has lost data of one of its keys.
    pub(crate) fn remove(&mut self, vnode: VnodeIndex) {
        if let Some(actor) = self.replicas.get_mut(vnode.0 as usize) {
            *actor = None;
        }
    }

    /// Replaces the actor for writes that this node stores in place of `primary`. Call this if such a write was
    /// handed over, dropped or damaged.
    pub(crate) fn remove_stand_in(&mut self, primary: NodeId) {
        self.stand_ins.remove(&primary);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_actor_stays_until_a_dot_of_it_may_be_forgotten() {
        let (mut actors, mut random) = (Actors::default(), Random::new(1));
        let (vnode, primary) = (VnodeIndex(3), NodeId(2));
        let mut draw = |actors: &mut Actors| {
            let replica = actors.of_replica(vnode, &mut random);
            [replica, actors.of_stand_in(primary, &mut random)]
        };
        let first = draw(&mut actors);
        assert_ne!(first[0], first[1]);
        assert_eq!(draw(&mut actors), first);
        actors.remove_stand_in(NodeId(3));
        actors.remove(VnodeIndex(4));
        assert_eq!(draw(&mut actors), first, "other actors were removed");
        actors.remove_stand_in(primary);
        let second = draw(&mut actors);
        assert!(second[0] == first[0] && second[1] != first[1]);
        actors.remove(vnode);
        let third = draw(&mut actors);
        assert!(third[0] != second[0] && third[1] == second[1]);
        actors.clear();
        let last = draw(&mut actors);
        assert!(last[0] != third[0] && last[1] != third[1]);
    }
}
