//! The damaged keys of this replica. Each is read again and rebuilt until it is whole. A key of which too few intact copies are left
//! stays until a client replaces it, or an operator accepts its loss.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use quoit_ring::layout::{Loss, Lost};
use quoit_ring::{NodeId, Placement, Table, TableId, Token, VnodeIndex};
use quoit_storage::digest::first_token;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{
    Change, Found, Mutation, Portion, Saving, ScrubStep, Scrubbed, Unwanted,
};

use crate::cluster::Cluster;
use crate::event::{CoreTask, StorageRequest};
use crate::repair::anti_entropy::request_rebuild;
use crate::repair::refill::Refill;
use crate::time::Instant;
use crate::turn::Turn;

/// Maximum number of damaged keys that are remembered. The others are found again.
const DAMAGED_MAX: usize = 4_096;
/// Number of damaged keys that each table may have in the list even if it is full. Otherwise keys that nobody can rebuild could
/// keep those of other tables out.
const OF_TABLE_MIN: usize = 64;
/// How often a damaged key is checked, in milliseconds.
const CHECK_MS: u64 = 1_000;
/// Number of rebuilds in vain after which a key counts as lost, if all its living replicas are up.
const REBUILDS_IN_VAIN: u8 = 5;
/// Number of entries that one step reads of a partition whose loss is accepted.
const VERIFIED_MAX: usize = 256;

/// The keys that wait for their rebuild.
#[derive(Default)]
pub(crate) struct DamagedKeys {
    /// When each key is checked again, and how often its rebuild was requested.
    pub(super) keys: BTreeMap<StoredKey, (Instant, u8)>,
    /// The partitions whose loss is accepted, each with the key from which on it is still to be verified. So an accepted loss ends only
    /// when its keys are whole, also after a restart has emptied the list.
    accepted: BTreeMap<(Token, TableId), Option<Bytes>>,
    /// The partition that is being verified.
    verifying: Option<(Token, TableId)>,
    pub(super) check_at: Option<Instant>,
    /// The key that is being checked.
    checking: Option<StoredKey>,
    pub(super) found: u64,
    pub(super) rebuilt: u64,
}

impl DamagedKeys {
    pub(crate) fn add(&mut self, keys: Vec<StoredKey>, now: Instant) {
        if keys.is_empty() {
            return;
        }
        let mut counts = BTreeMap::<_, usize>::new();
        self.keys.keys().for_each(|key| *counts.entry(key.table()).or_default() += 1);
        for key in keys {
            let count = counts.entry(key.table()).or_default();
            let has_room = self.keys.len() < DAMAGED_MAX || *count < OF_TABLE_MIN;
            if has_room && !self.keys.contains_key(&key) {
                *count += 1;
                self.found += 1;
                self.keys.insert(key, (now, 0));
                // The answer to a check names no key, so only one check may run.
                self.check_at = self.checking.is_none().then_some(now);
            }
        }
    }

    /// Scrubs a single key. A refused read does not show damage: the virtual node may be distrusted, or the error may pass.
    pub(crate) fn verify(&self, key: &StoredKey, turn: &mut Turn<'_>) {
        if self.keys.contains_key(key) {
            return;
        }
        scrub_from(key.bytes().clone(), 1, CoreTask::ScrubKey, turn);
    }

    /// Follows the accepted losses in the record in force.
    pub(crate) fn follow(&mut self, cluster: &Cluster, now: Instant) {
        let Some(record) = cluster.consensus.current() else { return };
        let mut before = std::mem::take(&mut self.accepted);
        let known = BTreeSet::from_iter(self.keys.keys().map(|key| (key.token(), key.table())));
        for loss in record.layout().losses.iter().filter(|it| it.node == cluster.own()) {
            let Lost::Keys { table, tokens } = &loss.lost else { continue };
            for token in tokens.iter().filter(|it| cluster.has(record.vnodes.vnode_of(**it))) {
                // The process that has reported the keys knows them still.
                let prefix = prefix_of(*token, *table);
                let unknown = (!known.contains(&(*token, *table))).then_some(prefix);
                let from = before.remove(&(*token, *table)).unwrap_or(unknown);
                if self.accepted.entry((*token, *table)).or_insert(from).is_some() {
                    self.check_at = self.checking.is_none().then_some(now);
                }
            }
        }
    }

    /// Takes a step of the verification. Returns the leaves in which damage may hide keys of the partition. It stays unverified then.
    pub(super) fn on_verified(
        &mut self,
        found: Option<Scrubbed>,
        now: Instant,
    ) -> Option<Range<usize>> {
        let (token, table) = self.verifying.take()?;
        self.check_at = self.checking.is_none().then_some(now.plus_ms(CHECK_MS));
        let found = found.filter(|it| !it.is_disturbed)?;
        self.add(found.damaged, now);
        let hidden = found.hidden.filter(|leaves| first_token(leaves.start) <= token);
        if hidden.is_none() {
            let from = found.until.filter(|until| until.starts_with(&prefix_of(token, table)));
            self.accepted.entry((token, table)).and_modify(|it| *it = from);
            self.check_at = self.check_at.map(|_| now);
        }
        hidden
    }

    /// Whether these partitions of an accepted loss were verified, and have no damaged key left.
    pub(crate) fn are_whole(&self, table: TableId, tokens: &[Token]) -> bool {
        let is_among =
            |key: &StoredKey| key.table() == table && tokens.binary_search(&key.token()).is_ok();
        tokens.iter().all(|token| self.accepted.get(&(*token, table)).is_none_or(Option::is_none))
            && !self.keys.keys().any(is_among)
    }

    /// Reads the next damaged key that is due, to see whether it was rebuilt.
    pub(super) fn check_next(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        self.check_at = None;
        let mut unverified =
            self.accepted.iter().filter_map(|(of, from)| Some((*of, from.clone()?)));
        if let Some((partition, from)) = unverified.next().filter(|_| self.verifying.is_none()) {
            self.verifying = Some(partition);
            scrub_from(from, VERIFIED_MAX, CoreTask::ScrubLoss, turn);
        }
        let Some((key, (at, _))) = self.keys.iter_mut().min_by_key(|(_, (at, _))| *at) else {
            return;
        };
        if *at > now {
            self.check_at = Some(*at);
            return;
        }
        *at = now.plus_ms(CHECK_MS);
        self.checking = Some(key.clone());
        let record = turn.cluster.consensus.current();
        let table = record.and_then(|record| record.table_by_id(key.table()));
        // A key of a dropped table is not replicated any more.
        let placement = table.map_or(Placement::NONE, Table::placement);
        let request =
            StorageRequest::Read { key: key.clone(), placement, values: Some(Portion::ALL) };
        turn.outbox.ask_storage_for_core(CoreTask::ScrubRead, request);
    }

    /// A damaged key was read again. If it is still damaged, another rebuild begins.
    pub(crate) fn on_checked(&mut self, found: &Found, turn: &mut Turn<'_>) {
        let Some(key) = self.checking.take() else { return };
        self.check_at = Some(turn.instant());
        if let Found::Set(_) = found {
            self.rebuilt += u64::from(self.keys.remove(&key).is_some());
        } else if is_replica_of(&key, turn.cluster) {
            if let Some((_, rebuilds)) = self.keys.get_mut(&key) {
                // A replica that is away may have the key, so the count begins when all are back.
                let others =
                    turn.cluster.table(key.table()).map(|it| living_others(&key, it, turn.cluster));
                let are_up = others.iter().flatten().all(|it| turn.cluster.liveness.is_up(*it));
                *rebuilds = if are_up { rebuilds.saturating_add(1) } else { 0 };
            }
            rebuild_or_drop(key, turn);
        } else {
            // Nobody asks this node for the key.
            self.keys.remove(&key);
        }
    }

    /// Whether a key may still turn out to be lost.
    pub(crate) fn is_trying(&self) -> bool {
        self.keys.values().any(|(_, rebuilds)| *rebuilds < REBUILDS_IN_VAIN)
    }

    /// The keys that wait for an operator, with their tables. Coders rebuild fragments.
    pub(super) fn lost<'a>(
        &self,
        refill: &Refill,
        cluster: &'a Cluster,
    ) -> Vec<(StoredKey, &'a Table)> {
        let lost = |(key, (_, rebuilds)): (&StoredKey, &(Instant, u8))| {
            let record = cluster.consensus.current().filter(|_| is_replica_of(key, cluster))?;
            let table = record.table_by_id(key.table()).filter(|it| it.kind().seat().is_none())?;
            let (vnode, others) =
                (record.vnodes.vnode_of(key.token()), living_others(key, table, cluster));
            // During a refill, a key may only be refused together with its virtual node.
            let stays = *rebuilds >= REBUILDS_IN_VAIN
                && others.iter().all(|it| cluster.liveness.is_up(*it))
                && refill.list().era(vnode, table.placement()).is_none();
            let is_lost = (others.is_empty() || stays) && !record.may_salvage(table, key.token());
            is_lost.then(|| (key.clone(), table))
        };
        self.keys.iter().filter_map(lost).collect()
    }

    /// The [lost](Self::lost) keys of some virtual nodes, as one loss for each table.
    pub(crate) fn losses(
        &self,
        refill: &Refill,
        cluster: &Cluster,
        is_wanted: impl Fn(VnodeIndex) -> bool,
    ) -> Vec<Loss> {
        let Some(record) = cluster.consensus.current() else { return Vec::new() };
        let mut by_table = BTreeMap::<(TableId, Placement), BTreeSet<Token>>::new();
        for (key, table) in self.lost(refill, cluster) {
            if is_wanted(record.vnodes.vnode_of(key.token())) {
                by_table.entry((table.id, table.placement())).or_default().insert(key.token());
            }
        }
        let loss = |((table, placement), tokens): ((TableId, Placement), BTreeSet<Token>)| {
            let vnodes = BTreeSet::from_iter(tokens.iter().map(|it| record.vnodes.vnode_of(*it)));
            let replicas = vnodes.iter().flat_map(|vnode| record.primaries(*vnode, placement));
            let dead = BTreeSet::from_iter(replicas.filter(|it| record.is_dead(*it)));
            Loss {
                node: cluster.own(),
                lost: Lost::Keys { table, tokens: tokens.into_iter().collect() },
                placement,
                without: dead.into_iter().collect(),
                vnodes: vnodes.into_iter().collect(),
            }
        };
        by_table.into_iter().map(loss).collect()
    }
}

/// Has a damaged key rebuilt. If no other replica lives and its loss is accepted, gives up what is damaged.
fn rebuild_or_drop(key: StoredKey, turn: &mut Turn<'_>) {
    let cluster = turn.cluster;
    let is_last = |table: &Table| {
        cluster.consensus.current().is_some_and(|it| it.may_salvage(table, key.token()))
            && living_others(&key, table, cluster).is_empty()
    };
    match cluster.table(key.table()).is_some_and(is_last) {
        true => drop_damaged(key, turn),
        false => request_rebuild(key, turn.own(), turn),
    }
}

/// Has this replica give up a damaged key (see [`Change::DropDamaged`]).
pub(crate) fn drop_damaged(key: StoredKey, turn: &mut Turn<'_>) {
    // The next check of the key asks again.
    let record = turn.cluster.consensus.current().filter(|_| !turn.is_storage_full());
    let (Some(record), Some(table)) = (record, turn.cluster.table(key.table())) else { return };
    turn.outbox.retire_actor(record.vnodes.vnode_of(key.token()));
    let (placement, policy) = (table.placement(), table.options.policy);
    let drop = Mutation { key, placement, policy, change: Change::DropDamaged, values: Vec::new() };
    let request = StorageRequest::ApplyMany { mutations: vec![drop], saving: Saving::Synced };
    turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
}

fn living_others(key: &StoredKey, table: &Table, cluster: &Cluster) -> Vec<NodeId> {
    let Some(record) = cluster.consensus.current() else { return Vec::new() };
    let replicas = record.primaries(record.vnodes.vnode_of(key.token()), table.placement());
    replicas.filter(|it| *it != cluster.own() && !record.is_dead(*it)).collect()
}

/// The bytes with which the stored keys of a table begin that have this token.
fn prefix_of(token: Token, table: TableId) -> Bytes {
    [&token.0.to_be_bytes()[..], &table.0.to_be_bytes()].concat().into()
}

fn scrub_from(from: Bytes, entries_max: usize, task: CoreTask, turn: &mut Turn<'_>) {
    let (unwanted, listed) = (Unwanted::NOTHING, BTreeSet::new());
    let step = ScrubStep { from, entries_max, bytes_max: usize::MAX, unwanted, listed };
    turn.outbox.ask_storage_for_core(task, StorageRequest::Scrub(Box::new(step)));
}

/// Whether this shard is a primary of a key.
pub(crate) fn is_replica_of(key: &StoredKey, cluster: &Cluster) -> bool {
    let Some(record) = cluster.consensus.current() else { return false };
    let vnode = record.vnodes.vnode_of(key.token());
    let is_primary = |table: &Table| record.is_primary(cluster.own(), vnode, table.placement());
    cluster.has(vnode) && record.table_by_id(key.table()).is_some_and(is_primary)
}
