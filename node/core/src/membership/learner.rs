//! Copies the virtual nodes of which this node is to get a seat, and moves the seats.
//!
//! For each move:
//! 1. **Distrust.** The store distrusts the virtual node, for it may have data from an earlier ownership. Nothing else
//!    happens before that is durable.
//! 2. **Fill.** Passes copy the data from the present owners, until a pass finds little that is new.
//! 3. **Enter** a joint configuration: from now on, every write reaches this node too.
//! 4. **Complete.** The comparisons that [`Goal::TakeSeat`] needs, which begin and end under the new configuration number. With
//!    them, this node has every acknowledged write.
//! 5. **Trust.** The store trusts the virtual node.
//! 6. **Take over.** The source lets this node coordinate writes, so that no write is under way at the source when the
//!    source loses its seat.
//! 7. **Finish.** This node has the seat.
//!
//! **A new seat** has no source, if datacenters count separately and one of them gets more replicas. Then several other owners
//! complete the copy, as they do for a dead source, and there is nobody to take over from.
//!
//! **A step of a rescaling** has no source either. The learner has its seat already, and may be a replica of other tables
//! there. So it distrusts and copies the rescaled table alone, and only while it trusts all others.
//!
//! **The floor comes first**, as for a replica that is refilled: a copy counts only if the source's
//! floor was never higher than this node's. `repair::settle` raises it, which needs a clock that may promise the floor.
//! So a node whose clock is behind never enters.
//!
//! **After a restart**, a virtual node that is trusted in a joint configuration has taken steps 1 to 5 there: the store
//! distrusts it before each joint configuration. All others begin again.

mod progress;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::{Change, RunningMove};
use quoit_ring::{ClusterRecord, ConfigurationNumber, NodeId, Placement, TableId, VnodeIndex};
use quoit_storage::store::{PlacementSet, Scope};

use self::progress::Progress;
use super::coordination::TAKE_OVER_MS;
use super::joint::Version;
use crate::cluster::Cluster;
use crate::event::{CoreTask, Effect, StorageRequest};
use crate::messages::peer::{Refusal, TakeOver};
use crate::repair::anti_entropy::transfer::{Ended, Purpose, Transfers};
use crate::repair::completion::{Goal, Ledger, Next, Reason, Rule, Subject};
use crate::repair::refill::Refill;
use crate::shard::dots::Dots;
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;

/// Number of owners that the fills of this node keep busy at a time.
const FILL_WINDOWS: usize = 2;
/// Maximum number of virtual nodes for which an owner to copy from is looked for at a time.
const TRIES_MAX: usize = 64;
/// Pause before the source is asked again, in milliseconds.
const TAKE_OVER_AGAIN_MS: u64 = 20;
/// Minimum free part of the disk, in thousandths. With less, nothing more is copied.
const FREE_DISK_PERMILLE_MIN: u16 = 100;

/// The moves whose learner this node is.
#[derive(Debug, Default)]
pub(super) struct Learner {
    moves: BTreeMap<VnodeIndex, Progress>,
    version: Version,
    /// Free part of the disk, in thousandths; `None` if it is unknown.
    free_disk: Option<u16>,
}

impl Learner {
    /// Continues these moves, and returns the joint configurations that are to begin or to end now.
    pub(super) fn advance(
        &mut self,
        refill: &mut Refill,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Vec<Change> {
        let Some(record) = turn.cluster.consensus.current() else { return Vec::new() };
        self.follow(record, turn);
        if self.moves.is_empty() {
            return Vec::new();
        }
        let rule = Rule::new(record, turn.own(), turn.instant());
        // After a loss, peers may still count what this node has acknowledged before, until they follow a record that
        // names its new incarnation.
        if turn.cluster.consensus.is_named() && !turn.cluster.is_relabelling {
            self.complete((record, &rule), refill, transfers, turn, floors);
            self.take_over(record, refill, transfers, turn);
            self.fill(record, refill, transfers, turn, floors);
        }
        let may_enter = |it: &Progress| {
            !it.is_trusting && it.may_enter(record, &rule, turn) && is_distrusted(it, refill)
        };
        let all = self.moves.values().map(|progress| (progress, &progress.joint));
        self.version.changes(all, may_enter, Progress::may_finish, turn.instant())
    }

    /// Follows the moves in the record in force.
    fn follow(&mut self, record: &ClusterRecord, turn: &mut Turn<'_>) {
        let (own, now) = (turn.own(), turn.instant());
        let mut before = std::mem::take(&mut self.moves);
        let mut begun: BTreeMap<Option<TableId>, BTreeSet<VnodeIndex>> = BTreeMap::new();
        let cluster = turn.cluster;
        for it in record.moves_to(own).filter(|it| cluster.has(it.vnode)) {
            // A step may follow the move that has given this node the seat. It has nothing of that move's progress.
            if before.get(&it.vnode).is_some_and(|progress| progress.running.only != it.only) {
                before.remove(&it.vnode);
            }
            let is_new = !before.contains_key(&it.vnode);
            let mut progress = before.remove(&it.vnode).unwrap_or_else(|| Progress::new(it, now));
            let is_abandoned = progress.follow(it, turn);
            if (is_new || is_abandoned) && !it.is_joint {
                for table in learned_tables(record, it.only) {
                    begun.entry(table).or_default().insert(it.vnode);
                }
            }
            self.moves.insert(it.vnode, progress);
        }
        // Only a round ends a promise, and none succeeds while too many owners are dead.
        for (only, vnodes) in begun.into_iter().filter(|_| record.has_registers()) {
            let request = StorageRequest::ForgetPromises { vnodes, only };
            turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
        }
    }

    /// The virtual nodes that the store has to distrust before anything is copied: for all tables, or for `only` the placement
    /// of a rescaled table.
    pub(super) fn to_distrust(
        &self,
        refill: &Refill,
        only: Option<Placement>,
    ) -> impl Iterator<Item = VnodeIndex> {
        let to_distrust = self.moves.values().filter(move |progress| {
            let RunningMove { vnode, is_joint, .. } = progress.running;
            // A refill that is ending may not know of the step.
            let is_due = !refill.list().is_disowned(vnode, scope_of(only))
                && (only.is_none() || !refill.is_trusting(vnode));
            progress.running.only == only && !is_joint && !progress.is_trusting && is_due
        });
        to_distrust.map(|progress| progress.running.vnode)
    }

    /// Copies the rest of the data in joint configurations, and then has the store trust it.
    fn complete(
        &mut self,
        (record, rule): (&ClusterRecord, &Rule<'_>),
        refill: &mut Refill,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) {
        for progress in self.moves.values_mut().filter(|progress| progress.running.is_joint) {
            let vnode = progress.running.vnode;
            if progress.is_trusting || refill.distrust(vnode).is_none() {
                continue;
            }
            // The restart has forgotten the promises that this learner made in the joint configuration. The move is
            // given up, and begins again later.
            // After a loss, the other tables of a step's learner must be refilled first.
            let has_lost = progress.running.only.is_some() && !is_distrusted(progress, refill);
            if has_lost || (progress.has_restarted && record.has_registers()) {
                progress.joint.give_up_at = turn.instant();
                continue;
            }
            let steps = progress.steps(record, rule, &refill.ledger, turn.cluster);
            if steps.iter().all(|(_, next)| *next == Next::Done) {
                progress.is_trusting = true;
                refill.expect_trust(vnode);
                let request = StorageRequest::Trust { vnode, except: PlacementSet::EMPTY };
                turn.outbox.ask_storage_for_core(CoreTask::Trust { vnode }, request);
            } else if progress.may_go_on(turn, floors) {
                for step in steps {
                    progress.joint.go_on(
                        step,
                        [Purpose::Complete, Purpose::Share],
                        transfers,
                        turn,
                    );
                }
            }
        }
    }

    /// The store has answered a request to trust a virtual node. Returns whether that was for a move to this node.
    pub(super) fn on_trusted(
        &mut self,
        vnode: VnodeIndex,
        is_durable: bool,
        turn: &mut Turn<'_>,
        dots: &mut Dots,
    ) -> bool {
        let Some(progress) = self.moves.get_mut(&vnode) else { return false };
        if !std::mem::take(&mut progress.is_trusting) {
            return false;
        }
        if is_durable {
            forget_actor(vnode, dots);
            turn.observer.counters.copied_vnodes += 1;
            progress.joint.next_at = turn.instant();
        } else {
            // The store has lost data meanwhile, perhaps of this copy.
            progress.on_loss(turn.instant());
        }
        true
    }

    /// Asks the sources to let this node coordinate the writes of completed virtual nodes.
    fn take_over(
        &mut self,
        record: &ClusterRecord,
        refill: &Refill,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) {
        let now = turn.instant();
        let mut asked: BTreeMap<NodeId, Vec<(VnodeIndex, ConfigurationNumber)>> = BTreeMap::new();
        for progress in self.moves.values_mut().filter(|progress| progress.running.is_joint) {
            let (vnode, configuration) = (progress.running.vnode, progress.running.configuration);
            // The learner takes over only once its store trusts the copy durably. An incomplete replica coordinates no
            // writes.
            if progress.taken_over == Some(configuration)
                || progress.is_trusting
                || refill.distrust(vnode).is_some()
            {
                continue;
            }
            let since = *progress.take_over_since.get_or_insert(now);
            let source = progress.living_source(record);
            let source = source.filter(|source| turn.cluster.liveness.is_connected(*source));
            let is_late = now.ms_since(since) >= TAKE_OVER_MS || progress.joint.give_up_at <= now;
            let Some(source) = source.filter(|_| !is_late) else {
                // The source's writes that are under way may end as unknown.
                progress.taken_over = Some(configuration);
                continue;
            };
            if progress.asked.is_none() && progress.joint.next_at <= now {
                asked.entry(source).or_default().push((vnode, configuration));
            }
        }
        for (source, vnodes) in asked {
            let request = transfers.number(turn);
            for (vnode, _) in &vnodes {
                if let Some(progress) = self.moves.get_mut(vnode) {
                    progress.asked = Some(request);
                }
            }
            let message = TakeOver { time: turn.time(), vnodes }.into();
            turn.outbox.push(Effect::ToPeer { to: source, request, message });
        }
    }

    /// A source has answered a request of [`Learner::take_over`]. Returns whether any move continues.
    pub(super) fn on_took_over(
        &mut self,
        from: NodeId,
        request: u64,
        result: &Result<(), Refusal>,
        now: Instant,
    ) -> bool {
        let mut continues = false;
        let is_asked = |progress: &&mut Progress| {
            progress.asked == Some(request) && progress.running.source == Some(from)
        };
        for progress in self.moves.values_mut().filter(is_asked) {
            progress.asked = None;
            continues = true;
            match result {
                Ok(()) => progress.taken_over = Some(progress.running.configuration),
                // The source still coordinates writes, or does not follow the joint configuration yet.
                Err(_) => progress.joint.next_at = now.plus_ms(TAKE_OVER_AGAIN_MS),
            }
        }
        continues
    }

    /// Copies data before the joint configurations begin.
    fn fill(
        &mut self,
        record: &ClusterRecord,
        refill: &Refill,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) {
        if self.is_disk_full() {
            return;
        }
        let due = self.moves.values().filter(|progress| {
            is_distrusted(progress, refill)
                && !progress.is_trusting
                && !transfers.is_running(progress.running.vnode)
                && progress.is_fill_due(record, turn, floors)
        });
        let mut due: Vec<_> = due.map(|it| (it.fill_rank(), it.running.vnode)).collect();
        due.sort_unstable();
        let mut filling = self.moves.values().filter(|progress| progress.is_filling()).count();
        for (_, vnode) in due.into_iter().take(TRIES_MAX) {
            let Some(progress) = self.moves.get_mut(&vnode) else { continue };
            let is_new = !progress.is_filling();
            let Some(id) = progress.next_fill(record, transfers, turn) else { continue };
            let count_max = transfers.count_max(id.peer, turn);
            if is_new && filling >= FILL_WINDOWS * count_max {
                break;
            }
            if transfers.count_with(id.peer) < count_max {
                progress.on_fill_begun(record, id.peer);
                transfers.begin(id, Purpose::Fill, progress.running.configuration, turn);
                filling += usize::from(is_new);
            }
        }
    }

    /// A transfer to this node has ended.
    pub(super) fn on_ended(&mut self, ended: &Ended, now: Instant) {
        if let Some(progress) = self.moves.get_mut(&ended.id.vnode) {
            progress.on_ended(ended, now);
        }
    }

    /// When to look at the moves again, unless an event gives a reason before: the next step of a move, or the next
    /// version.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        self.version.next_deadline(self.moves.values().map(|progress| &progress.joint), now)
    }

    /// This node has lost data.
    pub(super) fn on_loss(&mut self, now: Instant) {
        self.moves.values_mut().for_each(|progress| progress.on_loss(now));
    }

    /// Sets the free part of the disk, in thousandths.
    pub(super) fn set_free_disk(&mut self, permille: Option<u16>) {
        self.free_disk = permille;
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.free_disk.is_some_and(|permille| permille < FREE_DISK_PERMILLE_MIN)
    }

    /// Why moves to this node cannot go on, as far as the record and the connections show it.
    pub(super) fn waits(
        &self,
        record: &ClusterRecord,
        rule: &Rule<'_>,
        cluster: &Cluster,
    ) -> BTreeSet<Reason> {
        let (mut waits, untried) = (BTreeSet::new(), Ledger::default());
        for progress in self.moves.values() {
            if self.is_disk_full() && !progress.running.is_joint {
                waits.insert(Reason::FreeDisk);
            }
            for (placement, next) in progress.steps(record, rule, &untried, cluster) {
                let mut owners = record.primaries(progress.running.vnode, placement);
                waits.extend(match next {
                    Next::Wait(reason) => Some(reason),
                    // Moves that come first may still change that: they remove dead datacenters.
                    Next::NeedsAcceptedLoss if progress.is_next(record) => {
                        let is_back =
                            |it: &NodeId| record.is_dead(*it) && cluster.liveness.is_connected(*it);
                        Some(owners.find(is_back).map_or(Reason::AcceptedLoss, Reason::Returned))
                    }
                    _ => None,
                });
            }
        }
        waits
    }

    /// Asks the rule about the moves to this node, as far as no removal of a datacenter comes first.
    pub(super) fn ask(
        &self,
        record: &ClusterRecord,
        rule: &Rule<'_>,
        cluster: &Cluster,
        mut question: impl FnMut(Subject<'_>, Goal<'_>),
    ) {
        let closing = BTreeSet::from_iter(record.closings().map(|it| it.vnode));
        let is_asked = |it: &&Progress| it.is_next(record) || !closing.contains(&it.running.vnode);
        for progress in self.moves.values().filter(is_asked) {
            progress.ask(record, rule, &Ledger::default(), cluster, &mut question);
        }
    }
}

/// The tables that a move distrusts if it concerns `only` one placement.
pub(super) fn scope_of(only: Option<Placement>) -> Scope {
    only.map_or(Scope::All, |it| Scope::Of(it.into()))
}

/// The tables that a move copies if it concerns `only` one placement: the rescaled table and its hidden tables. `None` stands for all.
fn learned_tables(record: &ClusterRecord, only: Option<Placement>) -> Vec<Option<TableId>> {
    let Some(only) = only else { return vec![None] };
    let tables = record.tables.iter().filter(|table| table.placement() == only);
    tables.map(|table| Some(table.id)).collect()
}

/// Whether the store distrusts exactly what a move copies, and goes on to do so.
fn is_distrusted(progress: &Progress, refill: &Refill) -> bool {
    let RunningMove { vnode, only, .. } = progress.running;
    refill.list().is_disowned(vnode, scope_of(only))
        && refill.distrust(vnode) == Some(scope_of(only))
        // While the step had to wait for a move, nothing kept the placement distrusted.
        && (only.is_none() || !refill.is_trusting(vnode))
}

/// Replaces the actor of a virtual node of which this node was no owner for a while. It may have forgotten dots of that
/// actor.
pub(super) fn forget_actor(vnode: VnodeIndex, dots: &mut Dots) {
    dots.actors.remove(vnode);
}
