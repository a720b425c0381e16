//! Removes datacenters from virtual nodes, if datacenters count separately. One owner that stays carries that out, the
//! **driver**.
//!
//! 1. **Enter** a joint configuration. Until it ends, every write reaches its level with the datacenter and without it.
//! 2. **Gather.** This node compares what it holds with each other owner that is not declared dead. Then it has every
//!    acknowledged write.
//! 3. **Share.** It compares with each owner that stays once more. Then each of these has every acknowledged write. A write
//!    at the level quorum may have been on one of them only. A later quorum among fewer replicas could miss that one.
//! 4. **Finish.** The former owners hand over what is left, and delete it ([`super::leftovers`]).
//!
//! All comparisons begin and end under the number of the joint configuration. If an owner cannot be reached or is being
//! refilled, the removal waits. No data is distrusted, and the driver stays an owner all the time.
//!
//! **A step of a rescaling** that takes a replica away is carried out in the same way, for the rescaled table alone. The former
//! replica keeps its seat, and deletes its keys in the last stage ([`super::relabelling`]).
//!
//! **`register` tables.** A promise may keep an owner from merging a state. Then a round has to bring the key into one
//! state, although a majority of the owners may be dead ([`rebuild_tally`]).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::{Change, Closing};
use quoit_ring::{ClusterRecord, NodeId, Placement, Preference, Quorum, VnodeIndex};
use quoit_storage::layout::StoredKey;

use super::joint::{COMPLETE_AGAIN_MS, Joint, Stand, Version, is_promising, upgrade_wait};
use crate::cluster::Cluster;
use crate::cluster::quorum::Tally;
use crate::repair::anti_entropy::Pulled;
use crate::repair::anti_entropy::transfer::{Ended, Purpose, Transfers};
use crate::repair::completion::{Goal, Ledger, Next, Reason, Rule, Subject};
use crate::repair::refill::Refill;
use crate::time::Instant;
use crate::turn::Turn;

/// The removals whose driver this node is.
#[derive(Debug, Default)]
pub(super) struct Closings {
    /// By virtual node, and by the first seat of the datacenter that is removed.
    running: BTreeMap<(VnodeIndex, u8), (Closing, Joint)>,
    version: Version,
}

impl Closings {
    /// Continues these removals. Returns the changes with which joint configurations begin and end.
    pub(super) fn advance(
        &mut self,
        refill: &Refill,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) -> Vec<Change> {
        let (cluster, now) = (turn.cluster, turn.instant());
        let Some(record) = cluster.consensus.current() else { return Vec::new() };
        self.follow(record, turn);
        // After a loss, peers may still count what this node has acknowledged before, until they follow a record that
        // names its new incarnation.
        if self.running.is_empty() || !cluster.consensus.is_named() {
            return Vec::new();
        }
        let (rule, untried) = (Rule::new(record, turn.own(), now), Ledger::default());
        let steps = |it: &Closing, ledger| steps(it, (record, &rule, ledger), refill, cluster);
        for (closing, joint) in self.running.values_mut().filter(|(it, _)| it.is_joint) {
            if joint.next_at <= now && !cluster.is_relabelling {
                for step in steps(closing, &refill.ledger) {
                    joint.go_on(step, [Purpose::Close; 2], transfers, turn);
                }
            }
        }
        let may_enter = |it: &Closing| {
            record.has_seat(cluster.own(), it.vnode)
                && !record.is_joint(it.vnode)
                && record.is_next(it.vnode, it.seat)
                && steps(it, &untried).iter().all(|(_, next)| is_promising(next))
        };
        let may_finish =
            |it: &Closing| steps(it, &refill.ledger).iter().all(|(_, next)| *next == Next::Done);
        let all = self.running.values().map(|(closing, joint)| (closing, joint));
        self.version.changes(all, may_enter, may_finish, now)
    }

    /// Follows the removals in the record in force.
    fn follow(&mut self, record: &ClusterRecord, turn: &mut Turn<'_>) {
        let (cluster, now) = (turn.cluster, turn.instant());
        let mut before = std::mem::take(&mut self.running);
        for it in record.closings().filter(|it| it.driver == cluster.own() && cluster.has(it.vnode))
        {
            let key = (it.vnode, it.seat);
            let stand = Stand {
                planned: it.planned(),
                configuration: it.configuration,
                is_joint: it.is_joint,
            };
            let earlier = before.remove(&key).filter(|(earlier, _)| earlier.only == it.only);
            let mut joint = earlier.map_or_else(|| Joint::new(stand, now), |(_, joint)| joint);
            joint.follow(stand, turn);
            self.running.insert(key, (it, joint));
        }
    }

    /// A comparison for a removal has ended. If it has left keys different, rebuilds get some time before the next one.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        if !ended.result.as_ref().is_ok_and(|it| it.pulled == Pulled::All && it.is_scattered) {
            let of_vnode = self.running.range_mut((ended.id.vnode, 0)..=(ended.id.vnode, u8::MAX));
            of_vnode.for_each(|(_, (_, joint))| joint.next_at = now.plus_ms(COMPLETE_AGAIN_MS));
        }
    }

    /// Why these removals cannot go on, as far as the record and the connections show it.
    pub(super) fn waits(
        &self,
        record: &ClusterRecord,
        rule: &Rule<'_>,
        refill: &Refill,
        cluster: &Cluster,
    ) -> BTreeSet<Reason> {
        let untried = Ledger::default();
        // The driver may still be learning its own seat.
        let seated =
            self.running.values().filter(|(it, _)| record.has_seat(cluster.own(), it.vnode));
        let all = seated.flat_map(|(it, _)| steps(it, (record, rule, &untried), refill, cluster));
        all.filter_map(|(_, next)| if let Next::Wait(it) = next { Some(it) } else { None })
            .collect()
    }

    /// When to look at the removals again, unless an event gives a reason before.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        self.version.next_deadline(self.running.values().map(|(_, joint)| joint), now)
    }
}

/// What is left to do for each placement of the tables that lose replicas.
fn steps(
    closing: &Closing,
    (record, rule, ledger): (&ClusterRecord, &Rule<'_>, &Ledger),
    refill: &Refill,
    cluster: &Cluster,
) -> Vec<(Placement, Next)> {
    let (vnode, closed) = (closing.vnode, record.closed_owners(closing));
    let is_up = &|peer| cluster.liveness.is_connected(peer);
    let next = |placement| match refill.distrust(vnode) {
        Some(_) => Next::Wait(Reason::Refill(cluster.own())),
        None => upgrade_wait(vnode, cluster).unwrap_or_else(|| {
            rule.next(Subject { vnode, placement, ledger, is_up }, Goal::Shrink(&closed))
        }),
    };
    let placements = rule.placements().filter(|it| closing.only.is_none_or(|only| only == *it));
    placements.map(|placement| (placement, next(placement))).collect()
}

/// The replicas of a round that only rebuilds a key of a `register` table, and answers no client. `usual` are those
/// of all other rounds.
///
/// While a datacenter is removed, or after the key's loss was accepted, the owners that are not dead may be no majority. Then the round needs all of them
/// instead. Their promises meet every majority that has accepted a state, unless the dead owners are a majority alone:
/// the operator has given up what only these had. So the round writes the latest state again, under a ballot that no
/// promise forbids. Clients see this state only once a true majority holds it. If the removal is cancelled, later
/// states that only the dead owners had stay lost, as in the virtual nodes whose removal has ended. An owner whose copy is
/// damaged promises nothing: then the round waits until the operator has accepted the loss.
pub(crate) fn rebuild_tally(key: &StoredKey, usual: Tally, cluster: &Cluster) -> Tally {
    let may_do_without = |record: &&ClusterRecord| {
        let vnode = record.vnodes.vnode_of(key.token());
        record.joint_closing(vnode).is_some_and(|it| it.only.is_none())
            || (!record.is_joint(vnode) && cluster.may_salvage(key))
    };
    let Some(record) = cluster.consensus.current().filter(may_do_without) else { return usual };
    let living: Vec<NodeId> = usual.primaries().filter(|node| !record.is_dead(*node)).collect();
    if living.is_empty() || usual.can_reach(living.iter().copied()) {
        return usual;
    }
    let all = Quorum::of_count(living.len());
    Tally::strict(living.into_iter().map(Preference::Primary), all)
}
