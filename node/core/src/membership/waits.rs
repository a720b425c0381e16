//! Why this node's part of a plan cannot go on, and what an operator can do about it.
//!
//! A reason either follows from the record and the connections, or shows in transfers that do not succeed
//! ([`Setbacks`]).

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, NodeId, Placement, VnodeIndex};
use quoit_storage::layout::HintKind;

use crate::cluster::Cluster;
use crate::repair::anti_entropy::Pulled;
use crate::repair::anti_entropy::transfer::{Ended, Purpose};
use crate::repair::completion::Reason;
use crate::repair::hints::Hints;
use crate::time::Instant;

/// How long transfers must have had no success before that is reported, in milliseconds. Single failures are normal: the
/// record changes every second, and floors have to be raised.
const SETBACK_MS: u64 = 5_000;

/// The reasons that concern a node which proposes moves or is to leave, whatever its moves are.
pub(super) fn of_member(record: &ClusterRecord, cluster: &Cluster, hints: &Hints) -> Vec<Reason> {
    let layout = record.layout();
    let own = cluster.config.node;
    let is_here = |node: &NodeId| *node == own || cluster.liveness.is_connected(*node);
    let may_depart = layout.is_leaving(own) && record.owned_vnodes(own) == 0;
    let has_moves = record.movers().any(|(_, mover, _)| mover == own)
        || record.rescaling().is_some_and(|it| it.pending.contains(&own));
    let mut waits = Vec::new();
    let voters = record.voters.iter().filter(|voter| is_here(voter)).count();
    if (has_moves || may_depart) && 2 * voters <= record.voters.len() {
        waits.push(Reason::Voters);
    }
    if may_depart && hints.all_queues().iter().any(|(kind, _)| *kind == HintKind::StandIn) {
        waits.push(Reason::HeldWrites);
    }
    // A voter goes on to vote until enough others are up.
    if may_depart && layout.moves.is_empty() && record.voters.contains(&own) {
        let staying = record.members.iter().map(|it| it.id).filter(|it| !layout.is_leaving(*it));
        waits.extend(staying.filter(|node| !is_here(node)).map(Reason::Member));
    }
    waits
}

/// The transfers that have had no success since their last attempts, by virtual node, placement and peer.
#[derive(Debug, Default)]
pub(super) struct Setbacks(BTreeMap<(VnodeIndex, Placement, NodeId), Setback>);

#[derive(Debug)]
struct Setback {
    /// The result of the last attempt.
    wait: Reason,
    /// Whether a transfer with another peer would do.
    is_any_enough: bool,
    /// The ends of the first attempt and of the last one.
    first: Instant,
    last: Instant,
}

impl Setbacks {
    /// A transfer has ended.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        let (vnode, placement, peer) = (ended.id.vnode, ended.id.placement, ended.id.peer);
        // Any owner can fill a learner, and take the data of a former owner.
        let is_any_enough = matches!(ended.purpose, Purpose::Fill | Purpose::GiveUp);
        let Some(wait) = reason_of(ended) else {
            return self.0.retain(|it, setback| {
                let is_replaced = is_any_enough && setback.is_any_enough;
                (it.0, it.1) != (vnode, placement) || (it.2 != peer && !is_replaced)
            });
        };
        let first = self.0.get(&(vnode, placement, peer)).map_or(now, |it| it.first);
        self.0.insert((vnode, placement, peer), Setback { wait, is_any_enough, first, last: now });
    }

    /// Forgets the transfers that are not needed any more. `unsent` are the virtual nodes of which the present owners may
    /// lack something that this node holds.
    pub(super) fn follow(
        &mut self,
        record: &ClusterRecord,
        own: NodeId,
        unsent: &BTreeSet<VnodeIndex>,
    ) {
        if self.0.is_empty() {
            return;
        }
        let driven = record.closings().filter(|it| it.driver == own).map(|it| it.vnode);
        let driven: BTreeSet<VnodeIndex> = driven.collect();
        self.0.retain(|&(vnode, placement, peer), _| {
            let is_needed = driven.contains(&vnode)
                || record.is_moving_to(own, vnode)
                || unsent.contains(&vnode);
            is_needed && record.is_primary(peer, vnode, placement) && !record.is_dead(peer)
        });
    }

    /// The reasons that have lasted, for the virtual nodes that the plan waits for. If a peer cannot be reached, that is
    /// the better reason.
    pub(super) fn waits(
        &self,
        is_awaited: impl Fn(VnodeIndex) -> bool,
        cluster: &Cluster,
    ) -> Vec<Reason> {
        let mut by_peer: BTreeMap<NodeId, &Setback> = BTreeMap::new();
        for (&(vnode, _, peer), setback) in &self.0 {
            // A refill takes long, and a joint configuration that has met one is not repeated for a while.
            let has_lasted = setback.last.ms_since(setback.first) >= SETBACK_MS
                || matches!(setback.wait, Reason::Refill(_));
            if has_lasted && is_awaited(vnode) && cluster.liveness.is_connected(peer) {
                let latest = by_peer.entry(peer).or_insert(setback);
                if latest.last < setback.last {
                    *latest = setback;
                }
            }
        }
        by_peer.into_values().map(|setback| setback.wait.clone()).collect()
    }
}

/// Why a transfer has not done what it was begun for; `None` if it has.
fn reason_of(ended: &Ended) -> Option<Reason> {
    let peer = ended.id.peer;
    let result = match &ended.result {
        Ok(result) => result,
        Err(failure) if failure.is_of_refill() => return Some(Reason::Refill(peer)),
        Err(failure) => return Some(Reason::Transfers(peer, failure.to_string())),
    };
    let is_gathered = result.pulled == Pulled::All;
    let (is_equal, needs_floor) = match ended.purpose {
        Purpose::Fill | Purpose::Complete => (is_gathered, true),
        Purpose::Share | Purpose::GiveUp => (result.is_scattered, false),
        Purpose::Close | Purpose::Exchange => (is_gathered && result.is_scattered, false),
    };
    if !result.is_trusted {
        Some(Reason::Refill(peer))
    } else if !is_equal {
        Some(Reason::Keys(peer))
    } else {
        result.catches_up_to.filter(|_| needs_floor).map(|_| Reason::Floor(peer))
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::HybridTime;

    use super::*;
    use crate::messages::peer::Refusal;
    use crate::repair::anti_entropy::transfer::{JobResult, TransferId};
    use crate::turn::bench::{Bench, OWN, WHOLE, move_of, record};

    #[test]
    fn transfers_are_reported_once_they_have_had_no_success_for_a_while() {
        let (bench, peer) = (Bench::new(record(1, vec![move_of(0, 2, false)])), NodeId(3));
        let ended = |result| Ended {
            id: TransferId { vnode: VnodeIndex(0), placement: Placement::new(3), peer },
            purpose: Purpose::Fill,
            configuration: bench.record().configuration(VnodeIndex(0)),
            result,
            transferred: Default::default(),
            began: Instant(0),
            since: HybridTime::ZERO,
        };
        let waits = |setbacks: &Setbacks| setbacks.waits(|_| true, &bench.cluster);
        for (result, wait) in [
            (Ok(JobResult { pulled: Pulled::Part, ..WHOLE }), Reason::Keys(peer)),
            (Ok(JobResult { catches_up_to: Some(HybridTime(9)), ..WHOLE }), Reason::Floor(peer)),
            (
                Err(Refusal::Storage("full".to_owned()).into()),
                Reason::Transfers(peer, "full".to_owned()),
            ),
            (
                Err(Refusal::Overloaded.into()),
                Reason::Transfers(peer, "it is overloaded, or its disk hangs".to_owned()),
            ),
        ] {
            let mut setbacks = Setbacks::default();
            setbacks.on_ended(&ended(result.clone()), Instant(0));
            assert_eq!(waits(&setbacks), []);
            setbacks.on_ended(&ended(result), Instant(0).plus_ms(SETBACK_MS));
            setbacks.follow(bench.record(), OWN, &BTreeSet::new());
            assert_eq!(waits(&setbacks), [wait]);
            setbacks.on_ended(&ended(Ok(WHOLE)), Instant(0).plus_ms(SETBACK_MS));
            assert_eq!(waits(&setbacks), []);
        }
        let mut setbacks = Setbacks::default();
        setbacks.on_ended(&ended(Err(Refusal::Recovering.into())), Instant(0));
        assert_eq!(waits(&setbacks), [Reason::Refill(peer)]);
        setbacks.follow(&record(1, Vec::new()), OWN, &BTreeSet::new());
        assert_eq!(waits(&setbacks), [], "the move was cancelled");
    }
}
