//! The scrub: reads and verifies everything that this replica holds within a limited time, and has damaged data
//! rebuilt from the other replicas.
//!
//! - **A damaged key or value** is rebuilt from the other replicas, as after a read that finds such damage. Until
//!   then this replica neither coordinates the key nor answers for it.
//! - **An unreadable block** hides keys. The digests of its leaves are computed again from what can still be read, so
//!   that exchanges find and send the missing keys. The keys are incomplete, and are rebuilt from the other replicas.
//!   Until then this replica distrusts these leaves. The leaves are computed again from time to time: once
//!   the damage is gone, everything in them counts again, and garbage is collected there.
//! - **A wrong entry** of a due list or of a local index is derived again from its key.
//! - **A fragment of another seat** than this node's is deleted.
//!
//! Data that a cleanup has missed is reported to it. The position of the pass is saved from time to time, so that also a node
//! that restarts every day completes its passes.
//!
//! A pass that an operator has **ordered** begins after the driver has verified the checksums of all files, and hardly pauses.

pub(crate) mod damaged;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range as Span;

use bytes::Bytes;
use quoit_protocol::status::ScrubStatus;
use quoit_ring::{ClusterRecord, Placement, ShardId, Table, VnodeIndex};
use quoit_storage::digest::first_token;
use quoit_storage::layout::{StoredKey, token_of};
use quoit_storage::store::{Change, Mutation, ReadErrors, Saving, ScrubStep, Scrubbed};
use quoit_storage::version::Dot;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use self::damaged::DamagedKeys;
use super::anti_entropy::Wanted;
use super::cleanup::unwanted;
use crate::cluster::Cluster;
use crate::event::{CoreTask, StorageRequest};
use crate::repair::refill::Refill;
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::shard::pacing::Pacing;
use crate::time::{Instant, Now};
use crate::turn::Turn;

/// Name of the small document with the position of the pass.
pub const SCRUB_FILE: &str = "scrub";

/// Maximum number of bytes that a step reads.
const STEP_BYTES: usize = 1 << 20;
/// Maximum number of bytes that a step reads while clients are active.
const BUSY_STEP_BYTES: usize = 128 << 10;
/// Maximum number of entries that a step reads.
const STEP_ENTRIES: usize = 4_096;
/// Minimum rate of a pass, in bytes per second. So a small store is verified quickly, and the next pass begins after
/// a longer pause.
const RATE_MIN: u64 = 512 << 10;
/// Shortest and longest pause between two steps, in milliseconds.
const PAUSE_MS: (u64, u64) = (5, 60_000);
/// Pause after a failed step, in milliseconds.
const RETRY_MS: u64 = 1_000;
/// How often the position is saved, in milliseconds.
const SAVE_MS: u64 = 600_000;
/// Maximum number of repetitions of a step after errors that are no damage. Data that stays unreadable is then rebuilt.
const REPEATS_MAX: u32 = 60;
/// How long the status shows such an error, in milliseconds.
const READ_ERROR_MS: u64 = 3_000;
/// Pause before hidden keys are looked for again in the next range of leaves, in milliseconds.
const RECOUNT_MS: u64 = 2_000;
/// How long recounts wait for the driver to give up the damaged blocks that it knows.
const REMOVAL_WAIT_MS: u64 = 180_000;
/// Minimum length of this pause, as a multiple of the time that the last recount took. A recount keeps the store from writing.
const RECOUNT_PAUSE_FACTOR: u64 = 9;

/// The position of a pass, as it is saved.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScrubState {
    /// Stored bytes of the key at which the pass continues; empty at the beginning.
    pub from: Vec<u8>,
    /// When the pass began, in milliseconds since 1970.
    pub began_ms: u64,
    /// When the last complete pass ended, in milliseconds since 1970; 0 if there was none.
    pub ended_ms: u64,
}

/// The document of earlier releases. Its last two fields told the scrub what to delete.
#[derive(Deserialize)]
struct EarlierState(Vec<u8>, u64, u64, IgnoredAny, #[serde(default)] IgnoredAny);

impl ScrubState {
    /// Decodes the document. If it cannot be decoded, the pass begins again, which does no harm.
    pub fn read(bytes: Option<&[u8]>) -> Self {
        let earlier = |bytes| {
            let EarlierState(from, began_ms, ended_ms, ..) = rmp_serde::from_slice(bytes).ok()?;
            Some(Self { from, began_ms, ended_ms })
        };
        let read = |bytes| rmp_serde::from_slice(bytes).ok().or_else(|| earlier(bytes));
        bytes.and_then(read).unwrap_or_default()
    }
}

/// What the driver knows about the files.
#[derive(Default)]
struct FileState {
    is_verifying: bool,
    /// Since when damaged files wait for their repair.
    damaged_since: Option<Instant>,
}

/// How far an ordered pass is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// The driver does not know of the order yet.
    Given,
    /// The driver verifies the files.
    Files,
    /// The pass reads the keys.
    Keys,
}

/// The scrub of this node.
pub(crate) struct Scrub {
    state: ScrubState,
    /// Whether the storage worker reads a step.
    is_reading: bool,
    next_at: Instant,
    save_at: Instant,
    bytes: u64,
    total_bytes: u64,
    pub(crate) damaged: DamagedKeys,
    files: FileState,
    order: Option<Order>,
    /// Number of steps in a row that errors have disturbed.
    repeats: u32,
    /// The last count of [`ReadErrors`], and when it was first seen.
    read_errors: (u64, Instant),
    /// Leaves of the digests in which damage may hide keys: ranges, by their first leaf.
    hidden: BTreeMap<usize, usize>,
    /// First leaf of the range that was computed again last.
    last_recounted: usize,
    recount_at: Option<Instant>,
    /// When each unanswered recount was asked for, oldest first.
    recounting: VecDeque<Instant>,
}

impl Scrub {
    pub(crate) fn new(state: ScrubState, now: Instant) -> Self {
        Self {
            state,
            is_reading: false,
            next_at: now.plus_ms(PAUSE_MS.0),
            save_at: now.plus_ms(SAVE_MS),
            bytes: 0,
            total_bytes: 0,
            damaged: DamagedKeys::default(),
            files: FileState::default(),
            order: None,
            repeats: 0,
            read_errors: (0, now),
            hidden: BTreeMap::new(),
            last_recounted: 0,
            recount_at: None,
            recounting: VecDeque::new(),
        }
    }

    /// Begins an ordered pass, in place of the present one.
    pub(crate) fn run(&mut self, now: Now) {
        self.order = Some(Order::Given);
        self.state.from.clear();
        // Clients tell by these times whether a pass is under way, also after the clock has gone back.
        self.state.began_ms = now.wall.0.max(self.state.ended_ms + 1);
        self.bytes = 0;
        self.next_at = now.instant.plus_ms(PAUSE_MS.0);
    }

    /// Ends an ordered pass at once, in a shard that has no data to verify.
    pub(crate) fn skip_pass(&mut self, now: Now) {
        self.state.began_ms = now.wall.0.max(self.state.ended_ms + 1);
        self.state.ended_ms = self.state.began_ms;
    }

    /// Whether the driver is to verify the files. True once for each order.
    pub(crate) fn take_order(&mut self) -> bool {
        let is_new = self.order == Some(Order::Given);
        if is_new {
            self.order = Some(Order::Files);
            self.files.is_verifying = true;
        }
        is_new
    }

    /// Takes the driver's report about the files.
    pub(crate) fn set_file_state(&mut self, is_verifying: bool, has_damage: bool, now: Instant) {
        if self.files.damaged_since.is_some() && !has_damage {
            // The damage that made the last recount slow is gone.
            self.recount_at = self.recount_at.map(|_| now);
        }
        let damaged_since = has_damage.then(|| self.files.damaged_since.unwrap_or(now));
        self.files = FileState { is_verifying, damaged_since };
    }

    /// When [`Scrub::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let step_at = (!self.is_reading).then_some(self.next_at);
        [step_at, self.damaged.check_at, self.recount_at].into_iter().flatten().min()
    }

    /// Progress and results, for `quoit scrub status`, which also shows the number of keys of `dropped` tables that were removed.
    pub(crate) fn status(&self, shard: ShardId, dropped: u64) -> ScrubStatus {
        ScrubStatus {
            began_ms: self.state.began_ms,
            ended_ms: self.state.ended_ms,
            permille: shard.permille_at(token_of(&self.state.from)),
            bytes: self.bytes,
            total_bytes: self.total_bytes,
            damaged: self.damaged.found,
            mended: self.damaged.rebuilt,
            waiting: self.damaged.keys.len() as u64,
            hidden: u32::try_from(self.damaged_places()).unwrap_or(u32::MAX),
            dropped,
        }
    }

    fn damaged_places(&self) -> usize {
        self.hidden.len().max(self.files.damaged_since.is_some().into())
    }

    /// The damage that is not repaired yet, as texts for `quoit status`.
    pub(crate) fn problems(&self, refill: &Refill, cluster: &Cluster) -> Vec<String> {
        let (lost, mut problems) = (self.damaged.lost(refill, cluster), Vec::new());
        if let Some((key, table)) = lost.first() {
            problems.push(format!(
                "{} keys have lost data that the other replicas cannot rebuild, such as one of table {} in vnode {}: no snapshot or backup is \
                 complete until they are given up with `quoit repair accept-loss --node {} --all`",
                lost.len(),
                table.name,
                cluster.consensus.current().map_or(0, |it| it.vnodes.vnode_of(key.token()).0),
                cluster.own()
            ));
        }
        let (waiting, places) = (self.damaged.keys.len() - lost.len(), self.damaged_places());
        if waiting > 0 || places > 0 {
            let example = self.damaged.keys.keys().next().and_then(|key| {
                let vnode = cluster.consensus.current()?.vnodes.vnode_of(key.token());
                Some(format!(
                    " (such as one of table {} in vnode {})",
                    cluster.table(key.table())?.name,
                    vnode.0
                ))
            });
            let example = example.filter(|_| lost.is_empty()).unwrap_or_default();
            problems.push(format!(
                "the scrub has found damage: {waiting} keys are being rebuilt from the other replicas{example}, and \
                 blocks in {places} places of the tables cannot be read (`quoit scrub status`)"
            ));
        }
        problems
    }

    /// Says that reads fail for a reason that is no damage, until that has passed.
    pub(crate) fn read_problem(&mut self, errors: &ReadErrors, now: Instant) -> Option<String> {
        if errors.count > self.read_errors.0 {
            self.read_errors = (errors.count, now);
        }
        let is_recent = errors.count > 0 && now.ms_since(self.read_errors.1) < READ_ERROR_MS;
        is_recent
            .then(|| format!("{}; nothing is lost, and the other replicas answer", errors.last))
    }

    /// Reads the next step, and checks damaged keys and hidden ranges again, as far as they are due.
    pub(crate) fn on_deadline(
        &mut self,
        turn: &mut Turn<'_>,
        pacing: &Pacing,
        leftover_vnodes: &LeftoverVnodes,
    ) {
        let now = turn.instant();
        if self.damaged.check_at.is_some_and(|at| at <= now) {
            self.damaged.check_next(turn);
        }
        if self.recount_at.is_some_and(|at| at <= now) {
            self.recount_next(turn);
        }
        let is_off = turn.cluster.config.scrub_period_ms == 0 && self.order.is_none();
        if self.is_reading || self.next_at > now {
            return;
        }
        let Some(record) = turn.cluster.consensus.current().filter(|_| !is_off) else {
            self.next_at = now.plus_ms(if is_off { PAUSE_MS.1 } else { RETRY_MS });
            return;
        };
        if turn.is_storage_full() || (self.order == Some(Order::Files) && self.files.is_verifying) {
            self.next_at = now.plus_ms(RETRY_MS);
            return;
        }
        if self.order.is_some() {
            self.order = Some(Order::Keys);
        } else if self.state.from.is_empty() {
            self.state.began_ms = turn.now.wall.0;
            self.bytes = 0;
        }
        let is_busy = pacing.foreground.is_busy(now);
        let step = ScrubStep {
            from: Bytes::copy_from_slice(&self.state.from),
            entries_max: STEP_ENTRIES,
            bytes_max: if is_busy { BUSY_STEP_BYTES } else { STEP_BYTES },
            unwanted: unwanted(record, turn.cluster, &leftover_vnodes.to_delete),
            listed: record
                .tables
                .iter()
                .filter(|it| it.kind().seat().is_some())
                .map(|it| it.id)
                .collect(),
        };
        self.is_reading = true;
        turn.outbox.ask_storage_for_core(CoreTask::Scrub, StorageRequest::Scrub(Box::new(step)));
    }

    /// Handles the result of a step. Returns what an exchange should compare soon.
    pub(crate) fn on_scrubbed(
        &mut self,
        found: Scrubbed,
        turn: &mut Turn<'_>,
        leftover_vnodes: &LeftoverVnodes,
    ) -> Option<Wanted> {
        let now = turn.instant();
        self.is_reading = false;
        if matches!(self.order, Some(Order::Given | Order::Files)) {
            // The step belongs to the pass that the order has replaced.
            return None;
        }
        self.repeats = if found.is_disturbed { self.repeats.saturating_add(1) } else { 0 };
        if (1..=REPEATS_MAX).contains(&self.repeats) {
            self.on_failed(now);
            return None;
        }
        self.bytes += found.bytes;
        self.total_bytes = found.total_bytes;
        self.damaged.add(found.damaged, now);
        delete_strays(found.strays, turn);
        delete_misplaced(found.listed, turn);
        if !found.misderived.is_empty() {
            let request = StorageRequest::Rederive(found.misderived);
            turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
        }
        let hidden = found.hidden.filter(|leaves| !are_handed_over(leaves, turn, leftover_vnodes));
        let wanted = hidden.and_then(|leaves| self.recount(leaves, turn));
        self.next_at = now.plus_ms(self.pause_ms(found.bytes, turn));
        match found.until {
            Some(until) => self.state.from = until.to_vec(),
            None => self.end_pass(turn),
        }
        if self.save_at <= now {
            self.save(turn);
        }
        wanted
    }

    /// The store has verified a part of a partition whose loss is accepted; `None` if it could not. Returns what an exchange should compare.
    pub(crate) fn on_verified(
        &mut self,
        found: Option<Scrubbed>,
        turn: &mut Turn<'_>,
    ) -> Option<Wanted> {
        let hidden = self.damaged.on_verified(found, turn.instant())?;
        self.recount(hidden, turn)
    }

    /// Pause after a step with this many bytes, so that the pass keeps its rate.
    fn pause_ms(&self, bytes: u64, turn: &Turn<'_>) -> u64 {
        if self.order.is_some() {
            return PAUSE_MS.0;
        }
        let period_ms = turn.cluster.config.scrub_period_ms.max(1);
        let rate = (self.total_bytes.saturating_mul(1_000) / period_ms).max(RATE_MIN);
        (bytes.saturating_mul(1_000) / rate).clamp(PAUSE_MS.0, PAUSE_MS.1)
    }

    fn end_pass(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        self.state.from.clear();
        self.state.ended_ms = turn.now.wall.0.max(self.state.began_ms);
        self.order = None;
        // A small store is verified long before the next pass is due.
        let period_ms = turn.cluster.config.scrub_period_ms;
        let took_ms = turn.now.wall.0.saturating_sub(self.state.began_ms);
        let left_ms = period_ms.saturating_sub(took_ms).max(PAUSE_MS.0);
        self.next_at = now.plus_ms(left_ms);
        self.save(turn);
    }

    fn save(&mut self, turn: &mut Turn<'_>) {
        self.save_at = turn.instant().plus_ms(SAVE_MS);
        let bytes = rmp_serde::to_vec(&self.state).expect("plain data always encodes").into();
        let request = StorageRequest::Save { name: SCRUB_FILE, bytes };
        turn.outbox.ask_storage_for_core(CoreTask::MinorDocument, request);
    }

    /// Has the digests of leaves computed again in which damage hides keys. Returns what an exchange should compare.
    fn recount(&mut self, leaves: Span<usize>, turn: &mut Turn<'_>) -> Option<Wanted> {
        let record = turn.cluster.consensus.current()?;
        let vnode_of = |leaf| record.vnodes.vnode_of(first_token(leaf));
        let (first, last) = (vnode_of(leaves.start), vnode_of(leaves.end.max(1) - 1));
        self.recount_at.get_or_insert(turn.now.instant.plus_ms(RECOUNT_MS));
        // A known range has its turn in `recount_next`.
        if self.hidden.insert(leaves.start, leaves.end) != Some(leaves.end) {
            self.ask_for_recount(leaves, turn);
        }
        Some(Wanted { placement: None, vnode: (first == last).then_some(first) })
    }

    /// Has the next range of leaves computed again, in case that its damage is gone.
    fn recount_next(&mut self, turn: &mut Turn<'_>) {
        let next =
            self.hidden.range(self.last_recounted + 1..).next().or(self.hidden.iter().next());
        self.recount_at = None;
        let Some((&start, &end)) = next else { return };
        self.recount_at = Some(turn.instant().plus_ms(RECOUNT_MS));
        if self.recounting.is_empty() {
            self.last_recounted = start;
            self.ask_for_recount(start..end, turn);
        }
    }

    fn ask_for_recount(&mut self, leaves: Span<usize>, turn: &mut Turn<'_>) {
        // Another replica may be giving up a block of the same virtual node first. After a recount, its refill would compare these
        // leaves, meet the hidden keys, and never end.
        let waited_ms = self.files.damaged_since.map(|since| turn.instant().ms_since(since));
        if waited_ms.is_some_and(|ms| ms < REMOVAL_WAIT_MS) {
            return;
        }
        self.recounting.push_back(turn.instant());
        turn.outbox
            .ask_storage_for_core(CoreTask::Recount, StorageRequest::RecountLeaves { leaves });
    }

    /// The store has answered a recount, with a result or with a failure.
    pub(crate) fn on_recount_ended(&mut self, now: Instant) {
        let took_ms = self.recounting.pop_front().map_or(0, |asked| now.ms_since(asked));
        let earliest = now.plus_ms(took_ms * RECOUNT_PAUSE_FACTOR);
        self.recount_at = self.recount_at.map(|at| at.max(earliest));
    }

    /// Leaves were computed again. Returns the virtual nodes in which no keys are hidden any more: garbage collection
    /// has not seen these keys yet.
    pub(crate) fn on_recounted(
        &mut self,
        leaves: Span<usize>,
        hides_keys: bool,
        record: Option<&ClusterRecord>,
    ) -> Vec<VnodeIndex> {
        let Some(record) = record.filter(|_| !hides_keys) else { return Vec::new() };
        self.hidden.remove(&leaves.start);
        let vnode_of = |leaf| record.vnodes.vnode_of(first_token(leaf));
        let mut vnodes: Vec<VnodeIndex> = leaves.map(vnode_of).collect();
        vnodes.dedup();
        vnodes
    }

    /// A step has failed.
    pub(crate) fn on_failed(&mut self, now: Instant) {
        self.is_reading = false;
        self.next_at = now.plus_ms(RETRY_MS);
    }
}

/// Whether all of these leaves are in virtual nodes that this node has handed over. Keys that damage hides there need
/// no repair.
fn are_handed_over(leaves: &Span<usize>, turn: &Turn<'_>, leftovers: &LeftoverVnodes) -> bool {
    let is_in = |record: &ClusterRecord| {
        let mut vnodes = leaves.clone().map(|leaf| record.vnodes.vnode_of(first_token(leaf)));
        vnodes.all(|vnode| leftovers.to_delete.contains(&vnode))
    };
    !leftovers.to_delete.is_empty() && turn.cluster.consensus.current().is_some_and(is_in)
}

/// Deletes those of these fragments that belong to another seat than this node's. They are left if a node gets a seat of a virtual
/// node before it has deleted its data from an earlier one.
fn delete_misplaced(fragments: Vec<StoredKey>, turn: &mut Turn<'_>) {
    let Some(record) = turn.cluster.consensus.current() else { return };
    let own = turn.own();
    let mutation = |key: StoredKey| {
        let (table, vnode) =
            (record.table_by_id(key.table())?, record.vnodes.vnode_of(key.token()));
        let (placement, policy) = (table.placement(), table.options.policy);
        let is_misplaced = record.has_seat(own, vnode) && !record.is_primary(own, vnode, placement);
        is_misplaced.then(|| Mutation {
            key,
            placement,
            policy,
            change: Change::Drop,
            values: Vec::new(),
        })
    };
    let mutations = Vec::from_iter(fragments.into_iter().filter_map(mutation));
    if !mutations.is_empty() {
        let request = StorageRequest::ApplyMany { mutations, saving: Saving::Usual };
        turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
    }
}

/// Deletes out-of-line values whose sibling set never arrived.
fn delete_strays(strays: Vec<(StoredKey, Dot)>, turn: &mut Turn<'_>) {
    if strays.is_empty() {
        return;
    }
    let record = turn.cluster.consensus.current();
    let mutation = |(key, dot): (StoredKey, Dot)| {
        let table = record.and_then(|record| record.table_by_id(key.table()));
        Mutation {
            key,
            placement: table.map_or(Placement::new(1), Table::placement),
            policy: quoit_ring::ConflictPolicy::Siblings,
            change: Change::DropValue(dot),
            values: Vec::new(),
        }
    };
    let mutations = strays.into_iter().map(mutation).collect();
    let request = StorageRequest::ApplyMany { mutations, saving: Saving::Usual };
    turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::turn::bench::{Bench, record};

    #[test]
    fn slow_recounts_do_not_pile_up_and_leave_the_store_most_of_its_time() {
        let mut bench = Bench::new(record(1, Vec::new()));
        let mut scrub = Scrub::new(ScrubState::default(), bench.now());
        let recounts_in = |seconds, scrub: &mut Scrub, bench: &mut Bench| {
            for _ in 0..seconds {
                bench.at_ms += 1_000;
                bench.call(|state, turn| {
                    scrub.on_deadline(turn, &state.pacing, &state.leftover_vnodes)
                });
            }
            bench
                .asked()
                .iter()
                .filter(|it| matches!(it, StorageRequest::RecountLeaves { .. }))
                .count()
        };
        // Two passes find the same damage.
        for _ in 0..2 {
            bench.call(|_, turn| scrub.recount(0..60_000, turn));
        }
        assert_eq!(recounts_in(10, &mut scrub, &mut bench), 1);
        scrub.on_recount_ended(bench.now());
        assert_eq!(recounts_in(89, &mut scrub, &mut bench), 0);
        assert_eq!(recounts_in(10, &mut scrub, &mut bench), 1);

        scrub.on_recount_ended(bench.now());
        for has_damage in [true, false] {
            scrub.set_file_state(false, has_damage, bench.now());
        }
        assert_eq!(recounts_in(1, &mut scrub, &mut bench), 1, "a repair ends the pause");
    }

    #[test]
    fn an_error_that_passes_is_no_damage_and_is_forgotten() {
        let mut bench = Bench::new(record(1, Vec::new()));
        let mut scrub = Scrub::new(ScrubState::default(), bench.now());
        let found = Scrubbed { hidden: Some(0..9), is_disturbed: true, ..Scrubbed::default() };
        for step in 0..=REPEATS_MAX {
            bench.call(|it, turn| scrub.on_scrubbed(found.clone(), turn, &it.leftover_vnodes));
            assert_eq!(scrub.hidden.is_empty(), step < REPEATS_MAX);
        }
        let errors = ReadErrors { count: 1, last: "too many open files".to_owned() };
        assert!(scrub.read_problem(&errors, bench.now()).is_some());
        assert_eq!(scrub.read_problem(&errors, bench.now().plus_ms(READ_ERROR_MS)), None);
    }

    #[test]
    fn the_status_names_the_table_of_a_key_that_waits_for_its_rebuild() {
        let bench = Bench::new(record(1, Vec::new()));
        let mut scrub = Scrub::new(ScrubState::default(), bench.now());
        let key = StoredKey::new(quoit_ring::Token(7), quoit_ring::TableId(1), b"k", b"").unwrap();
        scrub.damaged.add(vec![key], bench.now());
        assert!(
            scrub.problems(&bench.state.refill, &bench.cluster)[0].contains("table t in vnode 0")
        );
    }

    #[test]
    fn the_damaged_keys_of_one_table_leave_room_for_those_of_others() {
        let key = |table, token| {
            StoredKey::new(quoit_ring::Token(token), quoit_ring::TableId(table), b"k", b"").unwrap()
        };
        let mut damaged = DamagedKeys::default();
        damaged.add(Vec::from_iter((0..5_000).map(|token| key(1, token))), Instant::default());
        damaged.add(vec![key(1, 5_000), key(2, 0)], Instant::default());
        assert_eq!((damaged.keys.len(), damaged.keys.contains_key(&key(2, 0))), (4_097, true));
    }

    #[test]
    fn the_position_of_an_earlier_release_is_kept() {
        let state = ScrubState { from: vec![7], began_ms: 8, ended_ms: 9 };
        let (short, long) = (([7], 8, 9, [1, 2]), ([7], 8, 9, [1, 2], [3]));
        for bytes in [rmp_serde::to_vec(&short), rmp_serde::to_vec(&long)] {
            assert_eq!(ScrubState::read(bytes.ok().as_deref()), state);
        }
    }
}
