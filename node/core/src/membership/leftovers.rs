//! Gives up the data of virtual nodes in which this node has no seat any more.
//!
//! 1. **Look.** A virtual node without a seat that holds any key is a leftover. This is found out at the start and when a
//!    seat is lost, so nothing about former ownerships is stored. It does not matter whether the store trusts the data:
//!    after a recovery of the cluster, for example, a node distrusts data that no owner may have. The search begins
//!    after all earlier writes, which a read does not wait for.
//! 2. **Final exchange.** Present owners get everything that they lack ([`Goal::HandOver`]). Usually that is nothing.
//!    Only an owner that is trusted counts: one that is being refilled could accept what was deleted long ago.
//! 3. **Keep.** The data stays for a while, so that snapshots of different nodes have all data together.
//! 4. **Distrust**, durably. So no later record can make this node an owner that is trusted, but empty.
//! 5. **Delete.** The cleanup removes the keys (`repair::cleanup`).
//!
//! After a cancelled move, a learner takes the same steps, but does not keep the data. It cannot tell its copy from data of
//! an earlier ownership, which the owners may never have got.
//!
//! Virtual nodes without a seat that hold nothing stay trusted. A former owner that gets a seat again finishes its final
//! exchange first, unless dead owners make that impossible. Then it keeps its data, which may be the only copy.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_ring::{ClusterRecord, Epoch, HybridTime, Placement, VnodeIndex};
use quoit_storage::layout::vnode_range;
use quoit_storage::store::{Range, Scope};

use crate::cluster::Cluster;
use crate::event::{StorageAnswer, StorageRequest, Tag};
use crate::repair::anti_entropy::transfer::{Ended, Purpose, TransferId, Transfers};
use crate::repair::completion::{Goal, Ledger, Next, Reason, Rule, Subject};
use crate::repair::refill::Refill;
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of virtual nodes that are searched for keys at a time.
const LOOKS_MAX: usize = 4;
/// How long a search for keys waits for the storage worker, in milliseconds.
const LOOK_MS_MAX: u64 = 10_000;
/// Maximum number of final exchanges at a time.
const EXCHANGES_MAX: usize = 4;
/// Pause before another owner is tried, in milliseconds.
const AGAIN_MS: u64 = 1_000;
/// Number of failed final exchanges after which a learner goes on, if no majority of the owners is alive. Such owners can
/// neither be refilled nor carry out the round that a key of a `register` table may need.
const FAILURES_WITHOUT_MAJORITY_MAX: usize = 3;

/// The virtual nodes of which this node holds data without a seat.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// The version of the record that this list follows; `None` before the first look.
    epoch: Option<Epoch>,
    /// The virtual nodes in which this node has a seat, or is the learner of a joint configuration.
    occupied: BTreeSet<VnodeIndex>,
    /// The virtual nodes of which this node is to get a seat.
    moving: BTreeSet<VnodeIndex>,
    /// The virtual nodes that are still to be searched for keys.
    to_look: BTreeSet<VnodeIndex>,
    /// The number of the request for which all searches wait: once it is answered, all earlier writes are done.
    barrier: Option<u64>,
    /// The searches that are under way, by the number of their request.
    looks: BTreeMap<u64, Look>,
    held: BTreeMap<VnodeIndex, Leftover>,
}

/// A search for keys.
#[derive(Debug)]
struct Look {
    vnode: VnodeIndex,
    /// The placements whose tables are left to search; the last one is being searched.
    left: Vec<Placement>,
    /// Where the search goes on; `None` is the beginning of the virtual node.
    from: Option<Bytes>,
}

/// A virtual node that holds data without a seat.
#[derive(Debug, Default)]
struct Leftover {
    /// The placements of tables of which the present owners may lack something.
    to_send: BTreeSet<Placement>,
    /// When the search last found keys. Earlier transfers may have missed them.
    found_at: Instant,
    /// When the owners had everything.
    done_at: Option<Instant>,
    /// Earliest time of the next transfer.
    next_at: Instant,
    /// Number of transfers that have failed.
    failures: usize,
}

impl Leftover {
    /// What is left to do for the tables of a placement.
    fn next(
        &self,
        (vnode, placement): (VnodeIndex, Placement),
        rule: &Rule<'_>,
        ledger: &Ledger,
        cluster: &Cluster,
    ) -> Next {
        let is_up = &|peer| cluster.is_alive(peer);
        rule.next(Subject { vnode, placement, ledger, is_up }, Goal::HandOver(self.found_at))
    }
}

impl Leftovers {
    /// Continues to give the present owners what they lack. Returns the virtual nodes that the store is to distrust now,
    /// because their data is not needed any more.
    pub(super) fn advance(
        &mut self,
        refill: &Refill,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        leftover_vnodes: &mut LeftoverVnodes,
    ) -> Vec<VnodeIndex> {
        let Some(record) = turn.cluster.consensus.current_shared().cloned() else {
            return Vec::new();
        };
        let has_more_to_look = self.follow(&record, turn.cluster);
        let is_distrusted = |vnode: &VnodeIndex| refill.list().is_disowned(*vnode, Scope::All);
        // Distrusted data of a virtual node that is moving here is the learner's copy, which must not be given up.
        let is_copy = |vnode: &VnodeIndex| is_distrusted(vnode) && self.moving.contains(vnode);
        self.to_look.retain(|vnode| !is_copy(vnode));
        self.held.retain(|vnode, _| !is_copy(vnode));
        if has_more_to_look && !self.to_look.is_empty() {
            // A write under the former configuration may still wait in the storage worker. A search that overtook the
            // write could find the virtual node empty, and leave the key behind (invariant 24).
            let number = transfers.number(turn);
            let until = turn.instant().plus_ms(LOOK_MS_MAX);
            turn.outbox.ask_storage(Tag::Transfer(number), StorageRequest::Barrier, until);
            self.barrier = Some(number);
        }
        self.look(transfers, turn);
        self.send(&record, &refill.ledger, transfers, turn);
        leftover_vnodes.unsent = self.unsent().collect();
        leftover_vnodes.is_searching = !self.to_look.is_empty() || !self.looks.is_empty();
        leftover_vnodes.has_any =
            leftover_vnodes.is_searching || !leftover_vnodes.unsent.is_empty();
        let (now, config) = (turn.instant(), &turn.cluster.config);
        // While an owner is down, this copy may still be needed, so it is kept for the longer time.
        let is_over = |vnode: VnodeIndex, leftover: &Leftover| {
            let are_owners_up =
                || record.primaries(vnode, u8::MAX).all(|it| turn.cluster.liveness.is_up(it));
            let kept_ms = leftover.done_at.map(|done_at| now.ms_since(done_at));
            leftover.to_send.is_empty()
                && kept_ms.is_some_and(|kept_ms| {
                    kept_ms >= config.leftover_ms
                        || (kept_ms >= config.leftover_beside_owners_ms && are_owners_up())
                })
        };
        let over = self.held.iter().filter(|(vnode, leftover)| is_over(**vnode, leftover));
        let over = over.map(|(vnode, _)| *vnode).filter(|vnode| !is_distrusted(vnode)).collect();
        leftover_vnodes.to_delete = self.to_delete(refill);
        leftover_vnodes.to_delete.extend(turn.cluster.shard().foreign_vnodes(record.vnodes));
        over
    }

    /// Follows the record in force. A virtual node in which this node has lost its seat or its move is searched for
    /// keys. Returns whether there are more virtual nodes to search.
    fn follow(&mut self, record: &ClusterRecord, cluster: &Cluster) -> bool {
        let (is_first, own) = (self.epoch.is_none(), cluster.own());
        if self.epoch.replace(record.epoch) == Some(record.epoch) {
            return false;
        }
        let is_occupied = |vnode: &VnodeIndex| {
            let learns = record.joint_move(*vnode).is_some_and(|joint| joint.learner == own);
            learns || record.has_seat(own, *vnode)
        };
        let (occupied, others): (BTreeSet<VnodeIndex>, BTreeSet<VnodeIndex>) =
            cluster.vnodes().partition(is_occupied);
        let before = std::mem::replace(&mut self.occupied, occupied);
        let moving = record.moves_to(own).map(|it| it.vnode).collect();
        let was_moving = std::mem::replace(&mut self.moving, moving);
        let is_lost = |vnode: &VnodeIndex| {
            let is_cancelled = was_moving.contains(vnode) && !self.moving.contains(vnode);
            // A start does not know which seats this node had before, so it searches all virtual nodes without a seat.
            is_first || before.contains(vnode) || is_cancelled
        };
        let lost: BTreeSet<VnodeIndex> = others.iter().copied().filter(is_lost).collect();
        self.to_look.extend(&lost);
        self.to_look.retain(|vnode| others.contains(vnode));
        self.held.retain(|vnode, _| others.contains(vnode));
        !lost.is_empty()
    }

    /// The store trusts a virtual node that is not moving to this node any more.
    pub(super) fn on_trusted(&mut self, vnode: VnodeIndex) {
        if self.epoch.is_some() && !self.occupied.contains(&vnode) {
            self.to_look.insert(vnode);
        }
    }

    /// The virtual nodes with keys that the present owners may lack.
    fn unsent(&self) -> impl Iterator<Item = VnodeIndex> {
        let unsent = self.held.iter().filter(|(_, leftover)| !leftover.to_send.is_empty());
        unsent.map(|(vnode, _)| *vnode)
    }

    /// Whether the present owners of a virtual node lack nothing that this node holds.
    fn is_sent(&self, vnode: VnodeIndex) -> bool {
        self.is_searched(vnode)
            && self.held.get(&vnode).is_none_or(|leftover| leftover.to_send.is_empty())
    }

    /// Whether this node may begin to copy a virtual node: the present owners lack nothing that this node holds, or they
    /// cannot take it because too many of them are dead.
    pub(super) fn may_learn(&self, vnode: VnodeIndex, record: &ClusterRecord) -> bool {
        let is_in_vain = |leftover: &Leftover, placement: Placement| {
            let owners = record.primaries(vnode, placement);
            let living = owners.filter(|owner| !record.is_dead(*owner)).count();
            let is_minority = 2 * living <= record.replica_count(vnode, placement);
            living == 0 || (is_minority && leftover.failures >= FAILURES_WITHOUT_MAJORITY_MAX)
        };
        let is_done = |it: &Leftover| it.to_send.iter().all(|kind| is_in_vain(it, *kind));
        self.is_searched(vnode) && self.held.get(&vnode).is_none_or(is_done)
    }

    /// The owners that final exchanges wait for, because none of them is up. Only the virtual nodes count that the plan
    /// waits for.
    pub(super) fn waits(
        &self,
        is_awaited: impl Fn(VnodeIndex) -> bool,
        rule: &Rule<'_>,
        ledger: &Ledger,
        cluster: &Cluster,
    ) -> BTreeSet<Reason> {
        let mut waits = BTreeSet::new();
        for (&vnode, leftover) in self.held.iter().filter(|(vnode, _)| is_awaited(**vnode)) {
            for &placement in &leftover.to_send {
                if let Next::Wait(reason) = leftover.next((vnode, placement), rule, ledger, cluster)
                {
                    waits.insert(reason);
                }
            }
        }
        waits
    }

    /// Whether it is known which keys a virtual node holds.
    fn is_searched(&self, vnode: VnodeIndex) -> bool {
        !self.to_look.contains(&vnode) && self.looks.values().all(|look| look.vnode != vnode)
    }

    /// The virtual nodes whose keys the cleanup may delete: those without a seat and without a move to this node, which
    /// the store distrusts, and of which the present owners lack nothing.
    fn to_delete(&self, refill: &Refill) -> BTreeSet<VnodeIndex> {
        let is_free =
            |vnode: &VnodeIndex| !self.occupied.contains(vnode) && !self.moving.contains(vnode);
        let free = refill.list().scopes().map(|(vnode, _)| vnode).filter(is_free);
        free.filter(|it| refill.list().is_disowned(*it, Scope::All) && self.is_sent(*it)).collect()
    }

    /// Begins searches for keys, up to [`LOOKS_MAX`].
    fn look(&mut self, transfers: &mut Transfers, turn: &mut Turn<'_>) {
        while self.barrier.is_none()
            && !turn.cluster.is_relabelling
            && self.looks.len() < LOOKS_MAX
            && !turn.is_storage_full()
            && let Some(vnode) = self.to_look.pop_first()
        {
            let Some(record) = turn.cluster.consensus.current() else { return };
            let look = Look { vnode, left: record.placements().into_iter().collect(), from: None };
            self.go_on(look, transfers, turn);
        }
    }

    /// Asks the storage worker for one key. Does nothing after the last placement.
    fn go_on(&mut self, look: Look, transfers: &mut Transfers, turn: &mut Turn<'_>) {
        let Some(record) = turn.cluster.consensus.current() else { return };
        let Some(&placement) = look.left.last() else { return };
        let (first, to) = vnode_range(record.vnodes, look.vnode);
        let from = look.from.clone().unwrap_or(first);
        let (rescaled, floor) = (record.rescaled_placements(), HybridTime::ZERO);
        let range = Range {
            vnode: look.vnode,
            placement,
            rescaled,
            floor,
            from,
            to,
            parts: Vec::new(),
            newest: None,
        };
        let number = transfers.number(turn);
        let request = StorageRequest::Survey { range, items_max: 1 };
        turn.outbox.ask_storage(
            Tag::Transfer(number),
            request,
            turn.instant().plus_ms(LOOK_MS_MAX),
        );
        self.looks.insert(number, look);
    }

    /// Whether this is the number of a search, or of the request for which all searches wait.
    pub(super) fn is_looking(&self, number: u64) -> bool {
        self.looks.contains_key(&number) || self.barrier == Some(number)
    }

    /// The storage worker has answered a search. Returns whether all searches have ended.
    pub(super) fn on_looked(
        &mut self,
        number: u64,
        answer: StorageAnswer,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) -> bool {
        if self.barrier == Some(number) {
            // Even if the storage worker has refused the request, it has finished the writes before it.
            self.barrier = None;
            self.look(transfers, turn);
            return false;
        }
        let Some(mut look) = self.looks.remove(&number) else { return false };
        let StorageAnswer::Surveyed(survey) = answer else {
            // The storage worker is overloaded. The next check is soon enough.
            self.to_look.insert(look.vnode);
            return false;
        };
        // Damaged keys count too. Otherwise a virtual node with nothing else would never be deleted.
        let unknown = &survey.unknown;
        let has_keys = !survey.items.is_empty() || !unknown.keys.is_empty() || unknown.hides_keys;
        look.from = survey.until.filter(|_| !has_keys);
        if look.from.is_none() {
            let searched = look.left.pop();
            if has_keys && !self.occupied.contains(&look.vnode) {
                let leftover = self.held.entry(look.vnode).or_default();
                leftover.to_send.extend(searched);
                leftover.found_at = turn.instant();
            }
        }
        self.go_on(look, transfers, turn);
        self.look(transfers, turn);
        self.looks.is_empty() && self.to_look.is_empty()
    }

    /// Begins final exchanges, up to [`EXCHANGES_MAX`].
    fn send(
        &mut self,
        record: &ClusterRecord,
        ledger: &Ledger,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) {
        let (cluster, now) = (turn.cluster, turn.instant());
        if self.held.is_empty() {
            return;
        }
        let rule = Rule::new(record, turn.own(), now);
        for (&vnode, leftover) in &mut self.held {
            let next = |it: &Placement| (*it, leftover.next((vnode, *it), &rule, ledger, cluster));
            let steps =
                Vec::from_iter(leftover.to_send.iter().map(next).filter(|it| it.1 != Next::Done));
            leftover.to_send = steps.iter().map(|(placement, _)| *placement).collect();
            if steps.is_empty() {
                leftover.done_at.get_or_insert(now);
            }
            let is_due = leftover.next_at <= now
                && !transfers.is_running(vnode)
                && ledger.is_open()
                && !cluster.is_relabelling
                && transfers.count_for(Purpose::GiveUp) < EXCHANGES_MAX;
            // Tables whose owners are all away must not delay the others.
            let push = steps.into_iter().find_map(|(placement, next)| match next {
                // Each failure moves on to the next owner, so one owner that refuses does not block the exchange.
                Next::Push(owners) => Some((placement, owners[leftover.failures % owners.len()])),
                _ => None,
            });
            if let Some((placement, peer)) = push.filter(|_| is_due) {
                let id = TransferId { vnode, placement, peer };
                transfers.begin(id, Purpose::GiveUp, record.configuration(vnode), turn);
            }
        }
    }

    /// A final exchange has ended.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        if !ended.result.as_ref().is_ok_and(|it| it.is_scattered && it.is_trusted)
            && let Some(leftover) = self.held.get_mut(&ended.id.vnode)
        {
            leftover.failures += 1;
            leftover.next_at = now.plus_ms(AGAIN_MS);
        }
    }

    /// This node has lost data: everything is looked at again.
    pub(super) fn on_loss(&mut self) {
        *self = Self::default();
    }
}
