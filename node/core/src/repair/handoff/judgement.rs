//! Decides whether a hint is delivered, dropped or kept for later.
//!
//! **Relays.** A stand-in is data that was acknowledged, so it must reach replicas even if its target has lost its seat
//! or has left the cluster. Then the present owners get it, one after the other, until as many have it as must
//! acknowledge a write. A node that is to leave also relays the stand-ins for targets that are down.

use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, Quorum};
use quoit_storage::layout::{HintKind, StoredKey};
use quoit_storage::store::Hint;

use crate::cluster::Cluster;
use crate::repair::hints::{DropReason, HintQueue};
use crate::turn::Turn;

/// What to do with a hint.
pub(super) enum Judgement {
    Deliver {
        placement: Placement,
        to: NodeId,
    },
    Drop(DropReason),
    /// Nothing can be decided yet, because this node's record may be older than the write.
    Keep,
}

/// The next step of a relay.
pub(super) enum Relay {
    /// Enough owners have the data.
    Enough,
    Next {
        placement: Placement,
        to: NodeId,
    },
    /// The other owners cannot be reached.
    Waits,
}

pub(super) fn is_of_dropped_table(key: &StoredKey, cluster: &Cluster) -> bool {
    let record = cluster.consensus.current();
    record.is_some_and(|record| record.is_dropped(key.table()))
}

/// How much longer a hint with this time is kept, in milliseconds. Stand-ins never expire.
pub(super) fn hint_age_left_ms(kind: HintKind, time: HybridTime, turn: &Turn<'_>) -> u64 {
    if kind == HintKind::StandIn {
        return u64::MAX;
    }
    let age_ms = turn.time().wall().0.saturating_sub(time.wall().0);
    (turn.cluster.config.hint_age_ms_max + 1).saturating_sub(age_ms)
}

/// Whether hints may have to be read although their target is down: stand-ins may have to be relayed, and a node
/// that has left all rows drops its references.
pub(super) fn is_read_without_target((kind, target): HintQueue, cluster: &Cluster) -> bool {
    let Some(record) = cluster.consensus.current() else { return false };
    let layout = record.layout();
    let leaves = layout.is_leaving(cluster.own());
    match kind {
        HintKind::Reference => leaves && record.owned_vnodes(cluster.own()) == 0,
        HintKind::StandIn => leaves || layout.is_leaving(target),
    }
}

/// The next step of the relay of a stand-in. `done` are the nodes that have its data.
pub(super) fn next_relay(hint: &Hint, done: &[NodeId], cluster: &Cluster) -> Relay {
    let Some(record) = cluster.consensus.current() else { return Relay::Waits };
    let Some(table) = record.table_by_id(hint.key.table()) else { return Relay::Waits };
    let placement = table.placement();
    let vnode = record.vnodes.vnode_of(hint.key.token());
    let owners: Vec<NodeId> = record.primaries(vnode, placement).collect();
    // A local level may ask a datacenter that has no replicas any more, and a number may exceed those that are left.
    let quorum = record.quorum(table.options.write_level, placement, &owners, cluster.near());
    let quorum = quorum.unwrap_or_else(|_| Quorum::majority_of(owners.len()));
    // What a member gets that was declared dead is lost with it.
    let living = owners.iter().copied().filter(|owner| !record.is_dead(*owner));
    if quorum.is_met(living.clone().filter(|owner| done.contains(owner))) {
        return Relay::Enough;
    }
    let is_up = |owner: &NodeId| cluster.is_running(*owner);
    match living.filter(|owner| !done.contains(owner)).find(is_up) {
        Some(to) => Relay::Next { placement, to },
        None => Relay::Waits,
    }
}

/// Whether a stand-in is relayed, and not delivered to its target.
fn is_relayed(record: &ClusterRecord, hint: &Hint, is_right: bool, cluster: &Cluster) -> bool {
    !is_right || (record.layout().is_leaving(cluster.own()) && !cluster.liveness.is_up(hint.target))
}

pub(super) fn judge(hint: &Hint, turn: &Turn<'_>) -> Judgement {
    if hint_age_left_ms(hint.kind, hint.time, turn) == 0 {
        return Judgement::Drop(DropReason::Expired);
    }
    // After a split, each shard has a copy of all hints and stand-ins.
    if !turn.cluster.shard().has_token(hint.key.token()) {
        return Judgement::Drop(DropReason::NotAReplica);
    }
    let Some(record) = turn.cluster.consensus.current() else { return Judgement::Keep };
    let Some(table) = record.table_by_id(hint.key.table()) else {
        return match record.is_dropped(hint.key.table()) {
            true => Judgement::Drop(DropReason::TableDropped),
            false => Judgement::Keep,
        };
    };
    let (vnode, placement) = (record.vnodes.vnode_of(hint.key.token()), table.placement());
    let (own, to) = (turn.own(), hint.target);
    let is_right = to != own && record.is_primary(to, vnode, placement);
    match hint.kind {
        // The learner of a joint configuration is a replica too.
        HintKind::Reference
            if to == own
                || !record.is_replica(to, vnode, placement)
                || !record.is_replica(own, vnode, placement) =>
        {
            Judgement::Drop(DropReason::NotAReplica)
        }
        HintKind::StandIn if is_relayed(record, hint, is_right, turn.cluster) => {
            match next_relay(hint, &[], turn.cluster) {
                Relay::Next { placement, to } => Judgement::Deliver { placement, to },
                Relay::Enough | Relay::Waits => Judgement::Keep,
            }
        }
        // A stand-in is data: it is dropped only if the record shows that its table was dropped.
        HintKind::StandIn if !is_right => Judgement::Keep,
        // The target is down. A delivery to it would end the pass, and with it the relays of stand-ins for seats
        // that the target has lost.
        HintKind::StandIn if !turn.cluster.liveness.is_up(to) => Judgement::Keep,
        HintKind::Reference | HintKind::StandIn => Judgement::Deliver { placement, to },
    }
}
