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

use super::learner::{COMPLETE_AGAIN_MS, ENTER_AGAIN_MS, JOINT_AFTER_START_MS_MAX, JOINT_MS_MAX};
use super::version::Version;
use super::waits::Wait;
use crate::cluster::Cluster;
use crate::cluster::quorum::Tally;
use crate::repair::anti_entropy::transfer::{Ended, Purpose, TransferId, Transfers};
use crate::repair::recovery::Recovery;
use crate::time::Instant;
use crate::turn::Turn;

/// How long comparisons ask for the rebuild of keys whose loss is accepted, before they count without them. After the removal, too
/// few intact replicas may be left for a rebuild.
const REBUILDS_MS: u64 = 5_000;

/// The removals whose driver this node is.
#[derive(Debug, Default)]
pub(super) struct Closings {
    /// By virtual node, and by the first seat of the datacenter that is removed.
    running: BTreeMap<(VnodeIndex, u8), Progress>,
    version: Version,
}

/// The progress of one removal.
#[derive(Debug)]
struct Progress {
    /// The removal, as the record in force has it.
    closing: Closing,
    /// When this node gives up the joint configuration, unless it can finish.
    give_up_at: Instant,
    /// Earliest time of the next joint configuration.
    enter_at: Instant,
    /// Earliest time of the next comparison.
    next_at: Instant,
    /// Until when comparisons that leave out damaged keys are repeated. The first of them sets it.
    rebuilds_until: Option<Instant>,
    /// Whether an owner is being refilled. Then this joint configuration cannot be completed, and is given up.
    is_in_vain: bool,
    /// The placements and owners of which everything is durable here.
    gathered: BTreeSet<(Placement, NodeId)>,
    /// The comparisons under way that began after everything was gathered.
    sharing: BTreeSet<(Placement, NodeId)>,
    /// The placements and owners that have everything.
    shared: BTreeSet<(Placement, NodeId)>,
}

impl Closings {
    /// Continues these removals. Returns the changes with which joint configurations begin and end.
    pub(super) fn advance(
        &mut self,
        recovery: &Recovery,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) -> Vec<Change> {
        let Some(record) = turn.cluster.consensus.current_shared().cloned() else {
            return Vec::new();
        };
        self.follow(&record, turn);
        // After a loss, peers may still count what this node has acknowledged before, until they follow a record that
        // names its new incarnation.
        if !turn.cluster.consensus.is_named() {
            return Vec::new();
        }
        let (own, now) = (turn.own(), turn.instant());
        for progress in self.running.values_mut().filter(|it| it.closing.is_joint) {
            progress.is_in_vain |= recovery.distrust(progress.closing.vnode).is_some();
            if progress.is_in_vain || progress.next_at > now || turn.cluster.is_relabelling {
                continue;
            }
            for id in progress.due(&record, own) {
                if !transfers.has(id) && turn.cluster.liveness.is_connected(id.peer) {
                    progress.on_begun(&record, own, id);
                    transfers.begin(id, Purpose::Close, progress.closing.configuration, turn);
                }
            }
        }
        self.changes(&record, recovery, turn)
    }

    /// Follows the removals in the record in force.
    fn follow(&mut self, record: &ClusterRecord, turn: &mut Turn<'_>) {
        let (own, now) = (turn.own(), turn.instant());
        let mut before = std::mem::take(&mut self.running);
        let cluster = turn.cluster;
        for it in record.closings().filter(|it| it.driver == own && cluster.has(it.vnode)) {
            let key = (it.vnode, it.seat);
            let earlier = before.remove(&key).filter(|earlier| earlier.closing.only == it.only);
            let mut progress = earlier.unwrap_or_else(|| Progress::new(it, now));
            if progress.follow(it, now) {
                turn.observer.counters.abandoned_moves += 1;
            }
            self.running.insert(key, progress);
        }
    }

    /// A comparison for a removal has ended.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        let TransferId { vnode, placement, peer } = ended.id;
        let is_compared = |it: &&mut Progress| {
            (it.closing.vnode, it.closing.configuration) == (vnode, ended.configuration)
                && it.closing.is_joint
        };
        let Some(progress) = self.running.values_mut().find(is_compared) else { return };
        let which = (placement, peer);
        // What a comparison counts for was decided when it began. One that began before everything was gathered may
        // have passed keys that arrived here later, so it cannot count as shared.
        let is_sharing = progress.sharing.remove(&which);
        let awaits_rebuilds = ended.result.as_ref().is_ok_and(|it| it.ignores_damage)
            && now < *progress.rebuilds_until.get_or_insert(now.plus_ms(REBUILDS_MS));
        match &ended.result {
            // An owner that is being refilled may lack acknowledged writes, and its refill cannot go on in a joint
            // configuration. So waiting would not help.
            Ok(result) if !result.is_trusted => progress.is_in_vain = true,
            Ok(_) if awaits_rebuilds => progress.next_at = now.plus_ms(COMPLETE_AGAIN_MS),
            Ok(result) if is_sharing && result.is_scattered => {
                progress.shared.insert(which);
            }
            Ok(result) if !is_sharing && result.is_gathered => {
                progress.gathered.insert(which);
            }
            Ok(_) | Err(_) => progress.next_at = now.plus_ms(COMPLETE_AGAIN_MS),
        }
    }

    /// This node has lost data.
    pub(super) fn on_loss(&mut self) {
        for progress in self.running.values_mut() {
            progress.gathered.clear();
            progress.sharing.clear();
            progress.shared.clear();
        }
    }

    /// The changes with which joint configurations begin and end.
    fn changes(
        &mut self,
        record: &ClusterRecord,
        recovery: &Recovery,
        turn: &Turn<'_>,
    ) -> Vec<Change> {
        let (own, now) = (turn.own(), turn.instant());
        let is_lost = |it: &&Progress| {
            it.closing.is_joint
                && !it.is_done(record, own)
                && (it.is_in_vain || it.give_up_at <= now)
        };
        let abandon = self.running.values().filter(is_lost);
        let abandon: Vec<_> =
            abandon.map(|it| (it.closing.vnode, it.closing.configuration)).collect();
        self.choose_version(record, recovery, turn);
        self.version.changes(abandon)
    }

    /// Chooses which joint configurations begin and end in the next version.
    fn choose_version(&mut self, record: &ClusterRecord, recovery: &Recovery, turn: &Turn<'_>) {
        let (own, now) = (turn.own(), turn.instant());
        let may_enter = |it: &Progress| it.may_enter(record, recovery, turn);
        let may_finish = |it: &Progress| it.closing.is_joint && it.is_done(record, own);
        let number = |it: &Progress| (it.closing.vnode, it.closing.configuration);
        let Self { running, version } = self;
        version.retain(
            |it, configuration| {
                let progress = running.get(&(it.vnode, it.seat));
                progress
                    .is_some_and(|it| it.closing.configuration == configuration && may_enter(it))
            },
            |vnode, configuration| {
                running.values().any(|it| number(it) == (vnode, configuration) && may_finish(it))
            },
        );
        if !version.is_due(now) {
            return;
        }
        let finish = running.values().filter(|it| may_finish(it)).map(number);
        let joint = running.values().filter(|it| it.closing.is_joint).count();
        let enter = running.values().filter(|it| may_enter(it));
        let enter = enter.map(|it| (it.closing.planned(), it.closing.configuration));
        version.choose(finish, joint, enter, now);
    }

    /// Why these removals cannot go on, as far as the record and the connections show it.
    pub(super) fn waits(
        &self,
        record: &ClusterRecord,
        recovery: &Recovery,
        cluster: &Cluster,
    ) -> BTreeSet<Wait> {
        let own = cluster.config.node;
        let mut waits = BTreeSet::new();
        for progress in self.running.values() {
            let vnode = progress.closing.vnode;
            if record.has_seat(own, vnode) && recovery.distrust(vnode).is_some() {
                waits.insert(Wait::Refill(own));
            }
            let owners =
                progress.placements(record).flat_map(|it| progress.others(record, it, own));
            waits.extend(owners.filter(|it| !cluster.liveness.is_connected(*it)).map(Wait::Member));
        }
        waits
    }

    /// When to look at the removals again, unless an event gives a reason before.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let next = self.running.values().map(|progress| progress.next_at);
        next.chain(self.version.next_deadline()).filter(|at| *at > now).min()
    }
}

impl Progress {
    fn new(closing: Closing, now: Instant) -> Self {
        Self {
            closing,
            give_up_at: now.plus_ms(JOINT_AFTER_START_MS_MAX),
            enter_at: now,
            next_at: now,
            rebuilds_until: None,
            is_in_vain: false,
            gathered: BTreeSet::new(),
            sharing: BTreeSet::new(),
            shared: BTreeSet::new(),
        }
    }

    /// Follows the removal in a new record. Returns whether its joint configuration was abandoned.
    fn follow(&mut self, closing: Closing, now: Instant) -> bool {
        let before = std::mem::replace(&mut self.closing, closing);
        let identity = |it: Closing| (it.configuration, it.is_joint);
        if identity(before) == identity(closing) {
            return false;
        }
        let is_abandoned = before.is_joint && !closing.is_joint;
        let pause_ms = if is_abandoned { ENTER_AGAIN_MS } else { 0 };
        let enter_at = self.enter_at.max(now.plus_ms(pause_ms));
        // Under another configuration number, owners may have acknowledged writes that the comparisons have not seen.
        // So all progress is dropped.
        *self = Self { enter_at, give_up_at: now.plus_ms(JOINT_MS_MAX), ..Self::new(closing, now) };
        is_abandoned
    }

    /// The placements of the tables that lose replicas.
    fn placements(&self, record: &ClusterRecord) -> impl Iterator<Item = Placement> {
        self.closing.only.map_or_else(|| record.placements(), |only| [only].into()).into_iter()
    }

    /// The other owners that are not declared dead, in tables with this N.
    fn others(&self, record: &ClusterRecord, placement: Placement, own: NodeId) -> Vec<NodeId> {
        let owners = record.primaries(self.closing.vnode, placement);
        owners.filter(|owner| *owner != own && !record.is_dead(*owner)).collect()
    }

    /// Whether everything is here that the owners hold in tables with this N.
    fn has_gathered(&self, record: &ClusterRecord, placement: Placement, own: NodeId) -> bool {
        let others = self.others(record, placement, own);
        others.into_iter().all(|owner| self.gathered.contains(&(placement, owner)))
    }

    /// The owners that lack the last comparison, in tables with this N.
    fn to_share(&self, record: &ClusterRecord, placement: Placement, own: NodeId) -> Vec<NodeId> {
        let closed = record.closed_owners(&self.closing);
        let mut staying = self.others(record, placement, own);
        staying
            .retain(|owner| !closed.contains(owner) && !self.shared.contains(&(placement, *owner)));
        staying
    }

    /// Whether each owner that stays has everything.
    fn is_done(&self, record: &ClusterRecord, own: NodeId) -> bool {
        !self.is_in_vain
            && self.placements(record).all(|placement| {
                self.has_gathered(record, placement, own)
                    && self.to_share(record, placement, own).is_empty()
            })
    }

    /// The next comparisons.
    fn due(&self, record: &ClusterRecord, own: NodeId) -> Vec<TransferId> {
        let vnode = self.closing.vnode;
        let mut ids = Vec::new();
        for placement in self.placements(record) {
            let peers = match self.has_gathered(record, placement, own) {
                true => self.to_share(record, placement, own),
                false => {
                    let mut others = self.others(record, placement, own);
                    others.retain(|owner| !self.gathered.contains(&(placement, *owner)));
                    others
                }
            };
            ids.extend(peers.into_iter().map(|peer| TransferId { vnode, placement, peer }));
        }
        ids
    }

    /// A comparison begins.
    fn on_begun(&mut self, record: &ClusterRecord, own: NodeId, id: TransferId) {
        if self.has_gathered(record, id.placement, own) {
            self.sharing.insert((id.placement, id.peer));
        }
    }

    /// Whether the joint configuration may begin.
    fn may_enter(&self, record: &ClusterRecord, recovery: &Recovery, turn: &Turn<'_>) -> bool {
        let Closing { vnode, seat, .. } = self.closing;
        let is_up = |node: &NodeId| turn.cluster.liveness.is_connected(*node);
        let are_up =
            |placement: Placement| self.others(record, placement, turn.own()).iter().all(is_up);
        record.has_seat(turn.own(), vnode)
            && !record.is_joint(vnode)
            && record.is_next(vnode, seat)
            && self.enter_at <= turn.instant()
            && recovery.distrust(vnode).is_none()
            && self.placements(record).all(are_up)
    }
}

/// The replicas of a round that only rebuilds a key of a `register` table, and answers no client. `usual` are those
/// of all other rounds.
///
/// While a datacenter is removed, the owners that are not dead may be no majority. Then the round needs all of them
/// instead. Their promises meet every majority that has accepted a state, unless the dead owners are a majority alone:
/// the operator has given up what only these had. So the round writes the latest state again, under a ballot that no
/// promise forbids. Clients see this state only once a true majority holds it. If the removal is cancelled, later
/// states that only the dead owners had stay lost, as in the virtual nodes whose removal has ended. An owner whose copy is
/// damaged promises nothing: then the round waits until the operator has accepted the loss.
pub(crate) fn rebuild_tally(vnode: VnodeIndex, usual: Tally, cluster: &Cluster) -> Tally {
    let record = cluster.consensus.current();
    let Some(record) =
        record.filter(|record| record.joint_closing(vnode).is_some_and(|it| it.only.is_none()))
    else {
        return usual;
    };
    let living: Vec<NodeId> = usual.primaries().filter(|node| !record.is_dead(*node)).collect();
    if living.is_empty() || usual.can_reach(living.iter().copied()) {
        return usual;
    }
    let all = Quorum::of_count(living.len());
    Tally::strict(living.into_iter().map(Preference::Primary), all)
}
