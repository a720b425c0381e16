//! Why this node's part of a plan cannot go on, and what an operator can do about it.
//!
//! A reason either follows from the record and the connections, or shows in transfers that do not succeed
//! ([`Setbacks`]). The texts contain no numbers of virtual nodes, so that `quoit status` shows a reason once for all nodes
//! that have it.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::status::PLAN_WAITS;
use quoit_ring::{ClusterRecord, NodeId, Placement, VnodeIndex};
use quoit_storage::layout::HintKind;

use crate::cluster::Cluster;
use crate::repair::anti_entropy::transfer::{Ended, Purpose};
use crate::repair::hints::Hints;
use crate::time::Instant;

/// How long transfers must have had no success before that is reported, in milliseconds. Single failures are normal: the
/// record changes every second, and floors have to be raised.
const SETBACK_MS: u64 = 5_000;

/// A reason why a plan cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// This node's disk has too little room for further copies.
    FreeDisk,
    /// Too few owners are alive to complete a copy.
    AcceptedLoss,
    /// The same, but this dead owner is connected again.
    Returned(NodeId),
    /// No majority of the voters is connected.
    Voters,
    /// This member is needed, and cannot be reached.
    Member(NodeId),
    /// This owner distrusts its data. It may be this node.
    Refill(NodeId),
    /// This owner has a higher floor, which this node cannot promise.
    Floor(NodeId),
    /// Transfers with this owner end, but some keys stay different.
    Keys(NodeId),
    /// Transfers with this owner fail, for this reason.
    Transfers(NodeId, String),
    /// This node is to leave, but has not handed over the writes that it holds for others.
    HeldWrites,
    /// This node cannot relabel the keys of a table whose N changes, for this reason.
    Relabelling(String),
}

impl Wait {
    /// The reason and its remedy, as text for operators. `own` is this node.
    pub(super) fn text(&self, own: NodeId) -> String {
        let accept = |node: NodeId| format!("`quoit repair accept-loss --node {node} --all`");
        let rest = match self {
            Self::FreeDisk => "for disk space: less than 10 % of this node's disk is free, so it copies and rewrites no \
                               more data; free some space, or run `quoit cancel`"
                .to_owned(),
            Self::AcceptedLoss => format!(
                "for an operator: too few replicas are left of virtual nodes that this node is to get from removed \
                 members; run {} to give up what only they had",
                accept(own)
            ),
            Self::Returned(node) => format!(
                "for an operator: {node} was removed, but is running again, and may have the only copy of some data; \
                 run `quoit cancel` to keep it, or {} to give this data up",
                accept(own)
            ),
            Self::Voters => "for a majority of the voters, which this node cannot reach: start them; if their data is \
                             lost for good, see `quoit recover --help`"
                .to_owned(),
            Self::Member(node) => format!(
                "for {node}, which this node needs and cannot reach: start {node}, or check the network; if it never \
                 comes back, run `quoit remove {node}`"
            ),
            Self::Refill(node) => format!(
                "until {node} is refilled, which has lost data: start the replicas that are down; if they are lost for \
                 good, run {}",
                accept(*node)
            ),
            Self::Floor(node) => format!(
                "until this node's clock has reached the time up to which {node} has removed deleted data: check the \
                 clocks of both"
            ),
            Self::Keys(node) => format!(
                "for keys that this node and {node} cannot make equal, because they are damaged or need a majority of \
                 their replicas: start the replicas that are down, and see `quoit scrub status`; if replicas were \
                 removed or a table has only one, run {} to go on with what is left of damaged keys",
                accept(own)
            ),
            Self::Transfers(node, reason) => format!(
                "for transfers between this node and {node}, which fail ({reason}): check the disks and the logs of \
                 both, or run `quoit cancel`"
            ),
            Self::HeldWrites => "until this node has handed over the writes that it holds for others: start the members \
                                 that are down, and see `quoit hints`"
                .to_owned(),
            Self::Relabelling(reason) => format!(
                "until this node has rewritten the keys of a table whose N changes, which fails ({reason}): check its \
                 disk, and see `quoit scrub status`"
            ),
        };
        format!("{PLAN_WAITS} {rest}")
    }
}

/// The reasons that concern a node which proposes moves or is to leave, whatever its moves are.
pub(super) fn of_member(record: &ClusterRecord, cluster: &Cluster, hints: &Hints) -> Vec<Wait> {
    let layout = record.layout();
    let own = cluster.config.node;
    let is_here = |node: &NodeId| *node == own || cluster.liveness.is_connected(*node);
    let may_depart = layout.is_leaving(own) && record.owned_vnodes(own) == 0;
    let has_moves = record.movers().any(|(_, mover, _)| mover == own)
        || record.rescaling().is_some_and(|it| it.pending.contains(&own));
    let mut waits = Vec::new();
    let voters = record.voters.iter().filter(|voter| is_here(voter)).count();
    if (has_moves || may_depart) && 2 * voters <= record.voters.len() {
        waits.push(Wait::Voters);
    }
    if may_depart && hints.all_queues().iter().any(|(kind, _)| *kind == HintKind::StandIn) {
        waits.push(Wait::HeldWrites);
    }
    // A voter goes on to vote until enough others are up.
    if may_depart && layout.moves.is_empty() && record.voters.contains(&own) {
        let staying = record.members.iter().map(|it| it.id).filter(|it| !layout.is_leaving(*it));
        waits.extend(staying.filter(|node| !is_here(node)).map(Wait::Member));
    }
    waits
}

/// The transfers that have had no success since their last attempts, by virtual node, placement and peer.
#[derive(Debug, Default)]
pub(super) struct Setbacks(BTreeMap<(VnodeIndex, Placement, NodeId), Setback>);

#[derive(Debug)]
struct Setback {
    /// The result of the last attempt.
    wait: Wait,
    /// The ends of the first attempt and of the last one.
    first: Instant,
    last: Instant,
}

impl Setbacks {
    /// A transfer has ended.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        let (vnode, placement, peer) = (ended.id.vnode, ended.id.placement, ended.id.peer);
        let Some(wait) = reason_of(ended) else {
            // Any owner can fill a learner, and take the data of a former owner.
            let is_any_enough = matches!(ended.purpose, Purpose::Fill | Purpose::GiveUp);
            return self.0.retain(|it, _| {
                (it.0, it.1) != (vnode, placement) || (it.2 != peer && !is_any_enough)
            });
        };
        let first = self.0.get(&(vnode, placement, peer)).map_or(now, |it| it.first);
        self.0.insert((vnode, placement, peer), Setback { wait, first, last: now });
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
    ) -> Vec<Wait> {
        let mut by_peer: BTreeMap<NodeId, &Setback> = BTreeMap::new();
        for (&(vnode, _, peer), setback) in &self.0 {
            // A refill takes long, and a joint configuration that has met one is not repeated for a while.
            let has_lasted = setback.last.ms_since(setback.first) >= SETBACK_MS
                || matches!(setback.wait, Wait::Refill(_));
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
fn reason_of(ended: &Ended) -> Option<Wait> {
    let peer = ended.id.peer;
    let result = match &ended.result {
        Ok(result) => result,
        Err(failure) if failure.is_of_refill() => return Some(Wait::Refill(peer)),
        Err(failure) => return Some(Wait::Transfers(peer, failure.to_string())),
    };
    let (is_equal, needs_floor) = match ended.purpose {
        Purpose::Fill | Purpose::Complete => (result.is_gathered, true),
        Purpose::Share | Purpose::GiveUp => (result.is_scattered, false),
        Purpose::Close => (result.is_gathered && result.is_scattered, false),
    };
    if !result.is_trusted {
        Some(Wait::Refill(peer))
    } else if !is_equal {
        Some(Wait::Keys(peer))
    } else {
        result.catches_up_to.filter(|_| needs_floor).map(|_| Wait::Floor(peer))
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
            bytes: 0,
        };
        let waits = |setbacks: &Setbacks| setbacks.waits(|_| true, &bench.cluster);
        for (result, wait) in [
            (Ok(JobResult { is_gathered: false, ..WHOLE }), Wait::Keys(peer)),
            (Ok(JobResult { catches_up_to: Some(HybridTime(9)), ..WHOLE }), Wait::Floor(peer)),
            (
                Err(Refusal::Storage("full".to_owned()).into()),
                Wait::Transfers(peer, "full".to_owned()),
            ),
            (
                Err(Refusal::Overloaded.into()),
                Wait::Transfers(peer, "it is overloaded, or its disk hangs".to_owned()),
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
        assert_eq!(waits(&setbacks), [Wait::Refill(peer)]);
        setbacks.follow(&record(1, Vec::new()), OWN, &BTreeSet::new());
        assert_eq!(waits(&setbacks), [], "the move was cancelled");
    }
}
