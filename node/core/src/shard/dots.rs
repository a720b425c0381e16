//! Draws the dots of writes and the ballots of rounds: a new hybrid time, and one of this node's [actors](super::actors).

use quoit_protocol::{Failure, FailureCode};
use quoit_ring::{NodeId, VnodeIndex};
use quoit_storage::version::Dot;

use super::actors::Actors;
use crate::messages::operation::not_done;
use crate::random::Random;
use crate::turn::Turn;

/// The source of this node's dots.
pub(crate) struct Dots {
    pub(crate) actors: Actors,
    random: Random,
}

impl Dots {
    pub(crate) fn new(random: Random) -> Self {
        Self { actors: Actors::default(), random }
    }

    /// Draws a new dot for a write in a virtual node. `stands_in_for` is the primary in whose place this node
    /// stores the write, if it is a fallback.
    ///
    /// # Errors
    /// The failure for the client, while the clock's lease is being renewed.
    pub(crate) fn draw(
        &mut self,
        vnode: VnodeIndex,
        stands_in_for: Option<NodeId>,
        turn: &mut Turn<'_>,
    ) -> Result<Dot, Failure> {
        let clock = &mut *turn.outbox.clock;
        let seen = clock.last();
        let time = clock
            .issue(turn.now.wall)
            .map_err(|error| not_done(FailureCode::NotServing, error.to_string()))?;
        assert!(time > seen, "a dot is greater than all that the node has seen");
        // Actors are used nowhere else. So an actor creates no dot from the moment at which the outbox has retired it.
        if turn.outbox.take_retired_actor(vnode) {
            self.actors.remove(vnode);
        }
        let actor = match stands_in_for {
            Some(primary) => self.actors.of_stand_in(primary, &mut self.random),
            None => self.actors.of_replica(vnode, &mut self.random),
        };
        Ok(Dot { time, actor })
    }

    /// Draws the pause before a round's next ballot, from 1 to `longest_ms`. Rival rounds then seldom meet again.
    pub(crate) fn draw_pause_ms(&mut self, longest_ms: u64) -> u64 {
        1 + self.random.below(longest_ms)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quoit_protocol::Key;
    use quoit_ring::{HybridTime, WallTime};

    use super::*;
    use crate::messages::operation::Routing;
    use crate::messages::peer::PeerMerge;
    use crate::replica::ReplicaRequest;
    use crate::turn::bench::{Bench, record};

    #[test]
    fn a_rebuild_replaces_the_actor_of_its_virtual_node_once() {
        let mut bench = Bench::new(record(2, Vec::new()));
        bench.clock.extend(HybridTime::at(WallTime(1_800_000_000_000)));
        let actors = |bench: &mut Bench| {
            [0, 1].map(|vnode| {
                let dot = bench.call(|state, turn| state.dots.draw(VnodeIndex(vnode), None, turn));
                dot.expect("the lease is long").actor
            })
        };
        let before = actors(&mut bench);
        let routing = Routing::new(bench.record(), &bench.record().tables[0], VnodeIndex(0));
        let rebuild = ReplicaRequest::Merge(PeerMerge {
            head: routing.head(HybridTime::ZERO, bench.now(), bench.now()),
            key: Key { partition: Bytes::from_static(b"k"), sort: Bytes::new() },
            set: Bytes::new(),
            rebuild: true,
            values: Vec::new(),
            stands_in_for: None,
            floor: None,
        });
        bench.call(|_, turn| turn.outbox.before_merge(&rebuild));
        let after = actors(&mut bench);
        assert_ne!(after[0], before[0]);
        assert_eq!(after[1], before[1]);
        assert_eq!(actors(&mut bench), after);
    }
}
