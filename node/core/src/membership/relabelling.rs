//! This node's part in the stages of a [rescaling](Rescaling) in which the table's placement changes: it relabels its keys
//! (`quoit_storage::store::labels`), deletes those of which it is no replica any more, and reports when it is ready.
//!
//! **A pass** searches virtual nodes for mislabelled keys, one after the other. Comparisons begin with the digests of a label,
//! so they could overlook a mislabelled key. Therefore the node takes part in no exchange and no transfer during a pass
//! ([`Cluster::is_relabelling`](crate::cluster::Cluster::is_relabelling)). Requests of clients and hints do not depend on labels.
//!
//! **After a loss**, a disk may hold keys with former labels again: it may be an older copy, or a removed block may have hidden
//! older versions. So if any table was ever rescaled, a pass searches the distrusted virtual nodes before they are refilled. A
//! power failure needs none, because each step of a pass is synced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::layout::{Change, Rescaling, Stage};
use quoit_ring::{ClusterRecord, Epoch, NodeId, Placement, TableId, VnodeIndex};
use quoit_storage::layout::{StoredKey, vnode_range};
use quoit_storage::store::{self, LabelSearch, Mislabelled, Mutation, MutationOutcome, Saving};

use crate::cluster::Cluster;
use crate::event::{StorageAnswer, StorageRequest, Tag};
use crate::repair::anti_entropy::transfer::Transfers;
use crate::repair::completion::Reason;
use crate::repair::refill::Refill;
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// How long a step waits for the storage worker, in milliseconds.
const STEP_MS_MAX: u64 = 10_000;
/// Pause after a step that has failed, in milliseconds.
const AGAIN_MS: u64 = 500;
/// Pause before a virtual node is searched again in which damage hid keys, in milliseconds.
const HIDDEN_AGAIN_MS: u64 = 5_000;

/// The pass over the keys, and what this node owes the present stage of a rescaling.
#[derive(Debug, Default)]
pub(super) struct Relabelling {
    /// The placements of all tables in the record in force; empty if no table was ever rescaled.
    labels: Arc<BTreeMap<TableId, Placement>>,
    /// The stage for which this node is pending: the epoch in which it began, and when this node first saw it.
    stage: Option<(Epoch, Instant)>,
    /// The virtual nodes that are left to search.
    queue: BTreeSet<VnodeIndex>,
    /// The virtual nodes in which damage hid keys. They do not stop comparisons, which meet the same damage and are needed
    /// to remove it. But the node is not ready before it has searched them again.
    hidden: BTreeSet<VnodeIndex>,
    /// The virtual node that is being searched.
    cursor: Option<Cursor>,
    /// Whether writes under former placements may still wait in the storage worker. A search would overtake them.
    needs_barrier: bool,
    /// The number of the unanswered request to the storage worker.
    request: Option<u64>,
    /// Earliest time of the next step.
    next_at: Instant,
    /// Why the last step has failed; `None` if it has not.
    failure: Option<String>,
}

#[derive(Debug)]
struct Cursor {
    vnode: VnodeIndex,
    /// Where the present step begins; `None` is the beginning of the virtual node.
    from: Option<Bytes>,
    /// Where the next step begins once the keys of the present one are stored; `None` at the end of the virtual node.
    until: Option<Bytes>,
    hides_keys: bool,
}

impl Relabelling {
    /// Follows the record in force. Returns whether a rescaled table has got another placement, as far as this node knows.
    pub(super) fn follow(
        &mut self,
        record: &ClusterRecord,
        cluster: &Cluster,
        refill: &Refill,
        now: Instant,
    ) -> bool {
        // Hidden tables change their placement together with their owner. A new one has no keys with other labels.
        let leading = record.owning_tables().chain(record.retired_tables());
        let mut rescaled = leading.filter(|table| table.is_rescaled).peekable();
        let has_labels = rescaled.peek().is_some();
        let has_changed = rescaled.any(|it| self.labels.get(&it.id) != Some(&it.placement()));
        let tables = record.tables.iter().filter(|_| has_labels);
        self.labels = Arc::new(tables.map(|table| (table.id, table.placement())).collect());
        if has_changed {
            self.on_loss(refill);
        }
        let pending = record.rescaling().filter(|it| it.pending.contains(&cluster.own()));
        if pending.map(|it| it.since) != self.stage.map(|(since, _)| since) {
            self.stage = pending.map(|it| (it.since, now));
            if pending.is_some_and(Rescaling::is_relabelling) {
                self.search(cluster.vnodes());
            }
        }
        has_changed
    }

    /// The store distrusts other virtual nodes than before, because it has lost data.
    pub(super) fn on_loss(&mut self, refill: &Refill) {
        let (list, distrusted) = (refill.list(), refill.list().scopes().map(|(vnode, _)| vnode));
        let mut lost = distrusted.filter(|vnode| !list.is_only_unsynced(*vnode, None)).peekable();
        // A pass that is under way may have met keys before the loss.
        if !self.labels.is_empty() && (lost.peek().is_some() || self.is_under_way()) {
            self.search(lost);
        }
    }

    /// Adds virtual nodes to the pass. The present step may have missed keys, so its virtual node begins again.
    fn search(&mut self, vnodes: impl Iterator<Item = VnodeIndex>) {
        self.queue.extend(vnodes);
        (self.cursor, self.request, self.needs_barrier) = (None, None, true);
    }

    /// Whether a pass is under way.
    pub(super) fn is_under_way(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Continues the pass. Returns the report that this node is ready for the next stage, if it is.
    ///
    /// Unless the disk `has_room`, no pass may begin: one that fills the disk would keep this node from giving data away.
    pub(super) fn advance(
        &mut self,
        refill: &Refill,
        has_room: bool,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) -> Option<Change> {
        self.go_on(transfers, turn);
        let record = turn.cluster.consensus.current()?;
        let (rescaling, (since, seen_at)) = (record.rescaling()?, self.stage?);
        // Snapshots of different nodes have all data together only if former replicas keep theirs for a while.
        let keeps_keys = rescaling.stage == Stage::Concluding
            && rescaling.has_former_replicas()
            && turn.instant().ms_since(seen_at)
                < turn
                    .cluster
                    .config
                    .leftover_beside_owners_ms
                    .min(turn.cluster.config.leftover_ms);
        let is_ready = match record.announced_placement() {
            Some((present, _)) => has_room && !refill.is_refilling(present) && !keeps_keys,
            None => self.queue.is_empty() && self.hidden.is_empty(),
        };
        (is_ready && turn.cluster.consensus.is_named()).then_some(Change::Ready(turn.own(), since))
    }

    /// When the pass continues; `None` if it does not wait for the time.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        Some(self.next_at).filter(|at| *at > now && self.is_under_way())
    }

    /// Begins the next step, if it is due.
    fn go_on(&mut self, transfers: &mut Transfers, turn: &mut Turn<'_>) {
        let Some(record) = turn.cluster.consensus.current() else { return };
        let Some(&vnode) = self.queue.first().or(self.hidden.first()) else { return };
        if self.request.is_some() || self.next_at > turn.instant() || turn.is_storage_full() {
            return;
        }
        if self.needs_barrier {
            return self.ask(StorageRequest::Barrier, transfers, turn);
        }
        let begin = Cursor { vnode, from: None, until: None, hides_keys: false };
        let cursor = self.cursor.get_or_insert(begin);
        let (first, to) = vnode_range(record.vnodes, cursor.vnode);
        let search = LabelSearch {
            from: cursor.from.clone().unwrap_or(first),
            to,
            labels: Arc::clone(&self.labels),
            unwanted: unwanted_tables(record, turn.own(), cursor.vnode),
        };
        self.ask(StorageRequest::FindMislabelled(Box::new(search)), transfers, turn);
    }

    fn ask(&mut self, request: StorageRequest, transfers: &mut Transfers, turn: &mut Turn<'_>) {
        let number = transfers.number(turn);
        turn.outbox.ask_storage(
            Tag::Transfer(number),
            request,
            turn.instant().plus_ms(STEP_MS_MAX),
        );
        self.request = Some(number);
    }

    /// Whether the pass waits for the answer to this request.
    pub(super) fn awaits(&self, number: u64) -> bool {
        self.request == Some(number)
    }

    /// The storage worker has answered the request of the pass.
    pub(super) fn on_storage(
        &mut self,
        answer: StorageAnswer,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        pacing: &Pacing,
    ) {
        self.request = None;
        let failure = match answer {
            StorageAnswer::Saved(Ok(())) => {
                self.needs_barrier = false;
                None
            }
            StorageAnswer::Mislabelled(Ok(found)) => {
                self.on_found(found, transfers, turn);
                None
            }
            StorageAnswer::AppliedMany(outcomes) => {
                let refusal = outcomes.iter().find_map(|outcome| match outcome {
                    MutationOutcome::Refused(reason) => Some((*reason).to_owned()),
                    _ => None,
                });
                if refusal.is_none() {
                    self.end_step(turn.instant());
                }
                refusal
            }
            StorageAnswer::Saved(Err(reason))
            | StorageAnswer::Mislabelled(Err(reason))
            | StorageAnswer::NotCommitted(reason) => Some(reason),
            _ => Some("the storage worker is overloaded".to_owned()),
        };
        let now = turn.instant();
        let ready_at = match failure {
            Some(_) => now.plus_ms(AGAIN_MS),
            None => pacing.share.ready_at(Work::Moves, now),
        };
        (self.next_at, self.failure) = (self.next_at.max(ready_at), failure);
        self.go_on(transfers, turn);
    }

    /// Has the store relabel or delete the keys that a step has found.
    fn on_found(&mut self, found: Mislabelled, transfers: &mut Transfers, turn: &mut Turn<'_>) {
        let (Some(cursor), Some(record)) = (&mut self.cursor, turn.cluster.consensus.current())
        else {
            return;
        };
        cursor.until = found.until;
        cursor.hides_keys |= found.hides_keys;
        let unwanted = unwanted_tables(record, turn.own(), cursor.vnode);
        let mutation = |key: StoredKey| {
            let table = record.table_by_id(key.table())?;
            let is_unwanted = unwanted.contains(&table.id);
            let change = if is_unwanted { store::Change::Drop } else { store::Change::Relabel };
            let (placement, policy) = (table.placement(), table.options.policy);
            Some(Mutation { key, placement, policy, change, values: Vec::new() })
        };
        let mutations: Vec<Mutation> = found.keys.into_iter().filter_map(mutation).collect();
        if mutations.is_empty() {
            return self.end_step(turn.instant());
        }
        self.ask(StorageRequest::ApplyMany { mutations, saving: Saving::Synced }, transfers, turn);
    }

    fn end_step(&mut self, now: Instant) {
        let Some(cursor) = &mut self.cursor else { return };
        cursor.from = cursor.until.take();
        let Some(Cursor { vnode, hides_keys, .. }) = self.cursor.take_if(|it| it.from.is_none())
        else {
            return;
        };
        self.queue.remove(&vnode);
        if !hides_keys {
            self.hidden.remove(&vnode);
        } else if !self.hidden.insert(vnode) && self.queue.is_empty() {
            self.next_at = now.plus_ms(HIDDEN_AGAIN_MS);
        }
    }

    /// Why the present stage of a rescaling cannot end, as far as this node can tell.
    pub(super) fn waits(
        &self,
        record: &ClusterRecord,
        refill: &Refill,
        has_room: bool,
        cluster: &Cluster,
    ) -> Vec<Reason> {
        let Some(rescaling) = record.rescaling() else { return Vec::new() };
        let is_away =
            |node: &NodeId| *node != cluster.own() && !cluster.liveness.is_connected(*node);
        let away = rescaling.pending.iter().copied().filter(is_away);
        // A plan takes dead members out of the record.
        let mut waits: Vec<Reason> =
            away.filter(|node| !record.is_dead(*node)).map(Reason::Member).collect();
        if self.stage.is_none() {
            return waits;
        }
        if record.announced_placement().is_some_and(|(present, _)| refill.is_refilling(present)) {
            waits.push(Reason::Refill(cluster.own()));
        }
        if rescaling.announced.is_some() && !has_room {
            waits.push(Reason::FreeDisk);
        }
        let damage = (!self.hidden.is_empty()).then(|| "damaged blocks hide keys".to_owned());
        waits.extend(self.failure.clone().or(damage).map(Reason::Relabelling));
        waits
    }
}

/// The rescaled table and its hidden tables, if their keys are to be deleted from a virtual node in which this node has a seat. Without a seat, the node
/// gives up the virtual node as a whole (`leftovers`).
///
/// The keys need no distrust: a node that is no replica is not asked, and it distrusts the table before it becomes one again.
fn unwanted_tables(record: &ClusterRecord, own: NodeId, vnode: VnodeIndex) -> Vec<TableId> {
    let rescaling = record.rescaling().filter(|it| it.stage == Stage::Merging);
    let Some(table) = rescaling.and_then(|it| record.table_by_id(it.table)) else {
        return Vec::new();
    };
    let is_former =
        record.has_seat(own, vnode) && !record.is_primary(own, vnode, table.placement());
    // Fragments stay at their seats, whatever N their bucket has.
    let is_rescaled = |id: &TableId| table.placement_of(*id) == table.placement();
    table.with_hidden_tables().filter(is_rescaled).filter(|_| is_former).collect()
}
