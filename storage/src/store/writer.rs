//! The single writer: collects changes in a batch, and commits the batch.
//!
//! A commit has three steps, in this order: write the batch to the log, sync the log, insert the changes into the
//! tables. Readers see the tables only, so they never see a change that a crash could undo.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use quoit_ring::{HybridTime, NodeId, TableId, VnodeIndex};

use super::batch::Batch;
use super::calls::CallMemory;
use super::dead_runs::DeadRuns;
use super::distrust::Cause;
use super::due::Fronts;
use super::freeze::Freezes;
use super::heads::Heads;
use super::held::Held;
use super::ingestion::Unflushed;
use super::lost_keys::KeyRanges;
use super::promises::Promises;
use super::record::{
    count_record, distrust_record, floor_record, ingested_record, lease_record, trust_record,
};
use super::scope::{PlacementSet, Scope};
use super::vnodes::{NewEra, Vnodes};
use super::{Checkpoint, Shared, StoreOptions, lock};
use crate::digest::Digests;
use crate::disk::{Disk, is_full};
use crate::engine::{self, Engine, Pressure, Sequence};
use crate::journal::Journal;
use crate::log::{Log, LogError};
use crate::small_file::{SmallFile, SmallFileError};
use crate::stored::Era;
use crate::trees::Trees;
use crate::version::Actor;

/// Maximum number of remembered actors whose writes were lost. The core replaces such an actor as soon as a write
/// fails, so only the actors of the last few batches matter.
const LOST_ACTORS_MAX: usize = 65_536;

/// When a commit returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// After an fsync, which the whole batch shares.
    Group,
    /// After the write. The caller syncs at intervals ([`Writer::sync`]), and a power failure takes the
    /// writes since the last sync. Leases and changes of virtual nodes are synced at once. The log is also
    /// synced before its records are flushed to the tables' files.
    Periodic,
}

/// Why a batch was not committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// The disk is full: the system's message, and how much free space is enough. The whole batch was dropped. Reads
    /// continue, and writes work again once there is space.
    #[error("the disk is full ({0}): free some space, and writes continue without a restart")]
    Full(String),
    /// A write or an fsync failed, so it is unknown what the disk holds. The store refuses all further writes:
    /// repair the disk and restart the node.
    #[error(
        "a write to the disk failed ({0}): no more writes are accepted; repair the disk and restart"
    )]
    Poisoned(String),
}

/// The single writer of a store.
pub struct Writer {
    pub(super) log: Log,
    /// The log had no space for the last batch.
    pub(super) is_log_full: bool,
    /// A batch was committed since the start. Only then do the tables know the log's last sequence, which a checkpoint
    /// needs.
    pub(super) has_committed: bool,
    /// No start needs the log's records below this one.
    pub(super) cut: Sequence,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) shared: Arc<Shared>,
    pub(super) options: StoreOptions,
    pub(super) digests: Digests,
    pub(super) trees: Trees,
    pub(super) journal: Journal,
    pub(super) unflushed: Unflushed,
    pub(super) freezes: Freezes,
    /// The digests count pairs that were damaged and then overwritten. The next start computes them anew from the
    /// tables.
    pub(super) recount_due: bool,
    /// The durable lease: see [`Writer::lease`].
    pub(super) lease: HybridTime,
    pub(super) vnodes: Vnodes,
    pub(super) batch: Batch,
    /// The unused rest of the block of memory from which the next records are split off.
    pub(super) record_block: BytesMut,
    pub(super) heads: Heads,
    pub(super) promises: Promises,
    pub(super) calls: CallMemory,
    pub(super) due_fronts: Fronts,
    /// See [`Writer::flag_tables`].
    pub(super) flagged_tables: BTreeMap<TableId, HybridTime>,
    /// See [`Writer::sync_tables`].
    pub(super) synced_tables: BTreeSet<TableId>,
    /// See [`Writer::has_unconfirmed_loss`].
    pub(super) has_unconfirmed_loss: bool,
    /// A loss has begun ([`Writer::distrust_ranges`]), and is not reported yet.
    pub(super) is_losing: bool,
    pub(super) poisoned: Option<String>,
    /// Actors that must make no more dots, because this node has forgotten some of theirs: a batch was not committed,
    /// or data that was kept for a primary was damaged. A later dot would claim the forgotten ones, and so erase them
    /// on other replicas.
    pub(super) lost_actors: VecDeque<Actor>,
    /// Size of the data that is kept for other nodes (see [`super::FallbackWrite`]).
    pub(super) stand_in_bytes: i64,
    /// The last actor of this node's own writes as a fallback, for each primary.
    pub(super) fallback_actors: BTreeMap<NodeId, Actor>,
    /// Number of keys of dropped tables that masks have removed, and that no step of a cleanup has reported yet.
    pub(super) masked_keys: u64,
    /// The tables whose counts have met damage, each with the number of chances for a step that it still leaves out.
    pub(super) paused_counts: BTreeMap<TableId, u32>,
}

impl Writer {
    /// Extends the lease of hybrid time with the next commit.
    pub fn extend_lease(&mut self, lease: HybridTime) {
        self.batch.lease = self.batch.lease.max(Some(lease));
    }

    /// Distrusts every virtual node from the next commit on: this replica counts for no key until the key is rebuilt
    /// or its virtual node is trusted again. For losses that the store cannot see, such as an older copy of the disk.
    pub fn lose_all(&mut self) -> Era {
        self.distrust(&Vec::from_iter(self.options.vnodes.all()), Cause::Lost, Scope::All)
    }

    /// Adds an entry to the list of distrust with the next commit, for some tables in some virtual nodes. Returns its era.
    pub fn distrust(&mut self, vnodes: &[VnodeIndex], cause: Cause, scope: Scope) -> Era {
        self.begin_era(vnodes.iter().copied().collect(), cause, scope, None)
    }

    pub(super) fn begin_era(
        &mut self,
        vnodes: BTreeSet<VnodeIndex>,
        cause: Cause,
        scope: Scope,
        keys: Option<KeyRanges>,
    ) -> Era {
        if !vnodes.is_empty() {
            let pending = self.batch.vnodes.get_or_insert_with(|| self.vnodes.clone());
            let era = Era(pending.era().0 + 1);
            let new = NewEra { era, vnodes: vnodes.into_iter().collect(), cause, scope, keys };
            pending.begin(&new);
            self.batch.vnode_records.push(distrust_record(&new));
        }
        self.pending_vnodes().era()
    }

    /// Trusts a virtual node again with the next commit, after enough other replicas have been merged in. Its absent
    /// keys then count as absent, and sets from earlier eras count again, except for keys with their own mark.
    ///
    /// Commit the merged data before this call: in a batch, the record of trust comes first, and a crash may cut off
    /// the rest.
    pub fn trust(&mut self, vnode: VnodeIndex) {
        self.trust_except(vnode, PlacementSet::EMPTY);
    }

    /// As [`Writer::trust`], but tables with one of the placements in `except` stay distrusted.
    pub fn trust_except(&mut self, vnode: VnodeIndex, except: PlacementSet) {
        let vnodes = self.batch.vnodes.get_or_insert_with(|| self.vnodes.clone());
        if vnodes.list.end(vnode, except) {
            let record = trust_record(vnodes.era(), vnode, except);
            self.log_ingested(vnode);
            // Neither refills nor moves copy receipts.
            self.note_gap(Some(vnode));
            self.batch.vnode_records.push(record);
        }
    }

    /// Raises a virtual node's floor with the next commit; a floor never goes down. The caller has made sure that every
    /// replica has applied all dots up to the floor, that no such dot is made any more, and that the replicas hold the
    /// same pairs up to it.
    ///
    /// Commit the merged data before this call, for the same reason as in [`Writer::trust`].
    pub fn raise_floor(&mut self, vnode: VnodeIndex, floor: HybridTime) {
        let vnodes = self.batch.vnodes.get_or_insert_with(|| self.vnodes.clone());
        if vnodes.raise_floor(vnode, floor) {
            self.batch.vnode_records.push(floor_record(vnode, floor));
        }
    }

    /// Syncs the log with the next commit, whatever the durability.
    pub fn sync_next(&mut self) {
        self.batch.is_sync_requested = true;
    }

    /// Names the tables whose changes are synced from now on, whatever the durability. The store does not save this: call it after
    /// each start, before the first mutation.
    pub fn sync_tables(&mut self, tables: BTreeSet<TableId>) {
        self.synced_tables = tables;
    }

    /// The durable lease: this node makes hybrid times below it only. After a restart it continues above.
    pub fn lease(&self) -> HybridTime {
        self.lease
    }

    /// The lease after the next commit.
    pub(super) fn pending_lease(&self) -> HybridTime {
        self.lease.max(self.batch.lease.unwrap_or_default())
    }

    /// Whether anything waits for a commit.
    pub fn has_prepared(&self) -> bool {
        !self.batch.is_empty() || self.batch.unwanted.is_some()
    }

    /// Makes all prepared changes durable with one write and one fsync, then visible to readers.
    ///
    /// # Errors
    /// See [`CommitError`]. The batch is dropped after either error.
    pub fn commit(&mut self) -> Result<(), CommitError> {
        let Some(unwanted) = self.take_unwanted() else { return self.commit_batch() };
        // Also after a batch that has found the disk full: masks are the way out of that.
        let committed = self.commit_batch();
        self.commit_masks(&unwanted).and(committed)
    }

    fn commit_batch(&mut self) -> Result<(), CommitError> {
        let batch = self.batch.take();
        if let Some(reason) = &self.poisoned {
            return Err(CommitError::Poisoned(reason.clone()));
        }
        if batch.is_empty() {
            let synced = if batch.is_sync_requested { self.sync() } else { Ok(()) };
            // A full disk may have refused every mutation. Free the log's flushed segments nevertheless: that may be
            // the space that the next batch needs.
            self.free_log_space();
            return synced;
        }
        let ingested = batch.has_ingested.then(|| ingested_record(batch.ingested_keys()));
        let last = match self.append(&batch, ingested.as_ref()) {
            Ok(last) => last,
            Err(LogError::Full(error)) => {
                // The sets with these dots may have gone to other replicas already, and this node now forgets them
                // (invariant 2).
                self.lose_actors(batch.actors);
                self.calls.has_unsaved_gaps = true;
                return Err(self.on_log_full(&error));
            }
            Err(error) => return Err(self.poison(&error)),
        };
        // After a failed sync the kernel may mark the pages as clean, so a second sync would succeed without having
        // written them. Nothing may be acknowledged any more: only a restart finds out what the disk holds.
        if (self.options.durability == Durability::Group || batch.must_sync())
            && let Err(error) = self.sync_log()
        {
            return Err(self.poison(&error));
        }
        self.forget_flushed();
        if let Some(record) = ingested {
            self.on_ingested(record, batch.ingested_keys(), last);
        }
        self.publish(batch, last)
    }

    /// Writes a batch to the log, in the order that [`Batch`] describes.
    fn append(&mut self, batch: &Batch, ingested: Option<&Bytes>) -> Result<Sequence, LogError> {
        let (count, lease) =
            (batch.count.as_ref().map(count_record), batch.lease.map(lease_record));
        let records = || {
            let logged = batch.entries.iter().filter(|entry| !entry.is_ingested);
            let entries = logged.map(|entry| (&entry.record[..], entry.large_value()));
            let first = batch.repeated.iter().chain(&batch.vnode_records).chain(&count);
            let first = first.chain(ingested).map(|record| (&record[..], None));
            first.chain(entries).chain(lease.as_deref().map(|record| (record, None)))
        };
        let mut appended = self.log.append_with_values(records());
        self.is_log_full = matches!(appended, Err(LogError::Full(_)));
        // Segments that were flushed since the last commit may free enough space.
        if self.is_log_full && self.cut_log() {
            appended = self.log.append_with_values(records());
            self.is_log_full = matches!(appended, Err(LogError::Full(_)));
        }
        if self.is_log_full && self.may_use_reserve(batch) {
            appended = self.log.append_all_urgently(records());
            self.is_log_full = matches!(appended, Err(LogError::Full(_)));
        }
        appended
    }

    /// Forbids these actors to make further dots: some of theirs were lost.
    pub(super) fn lose_actors(&mut self, actors: impl IntoIterator<Item = Actor>) {
        // Drop the oldest first. Their queued writes were answered long ago.
        self.lost_actors.extend(actors);
        let surplus = self.lost_actors.len().saturating_sub(LOST_ACTORS_MAX);
        self.lost_actors.drain(..surplus);
    }

    pub(super) fn sync_log(&mut self) -> Result<(), LogError> {
        self.log.sync()?;
        self.shared.durable.store(self.log.synced_sequence().0, Ordering::Release);
        Ok(())
    }

    /// Syncs the commits that [`Durability::Periodic`] has left unsynced.
    pub fn sync(&mut self) -> Result<(), CommitError> {
        if let Some(reason) = &self.poisoned {
            return Err(CommitError::Poisoned(reason.clone()));
        }
        match self.sync_log() {
            Ok(()) => Ok(()),
            Err(error) => Err(self.poison(&error)),
        }
    }

    /// Durably replaces a small document of the node, such as its identity, its vote or the cluster record.
    ///
    /// # Errors
    /// See [`CommitError`]. It is unknown whether the next start finds the old document or the new one: save it again
    /// before relying on either.
    pub fn save(&mut self, name: &str, bytes: &[u8]) -> Result<(), CommitError> {
        self.save_file(&SmallFile::new(self.disk.clone(), name).overwriting(), bytes)
    }

    /// As [`Writer::save`], for a file with options such as [`SmallFile::urgent`].
    pub(super) fn save_file(&mut self, file: &SmallFile, bytes: &[u8]) -> Result<(), CommitError> {
        if let Some(reason) = &self.poisoned {
            return Err(CommitError::Poisoned(reason.clone()));
        }
        match file.save(bytes) {
            Ok(()) => Ok(()),
            Err(SmallFileError::Io { source, .. }) if is_full(&source) => {
                Err(CommitError::Full(source.to_string()))
            }
            Err(error) => Err(self.poison(&error)),
        }
    }

    /// The disk of the commit log. Another thread may save documents there, if no other thread saves the same ones.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// Whether a disk error has stopped the store: it accepts no more writes before a restart.
    pub fn is_poisoned(&self) -> bool {
        self.poisoned.is_some()
    }

    /// The digests of all committed data. Until the next start they also count damaged pairs that were overwritten.
    pub fn digests(&self) -> &Digests {
        &self.digests
    }

    /// Whether the caller should slow down, so that flushes and compactions keep up.
    pub fn pressure(&self) -> Pressure {
        self.engine.pressure()
    }

    /// Closes the current memtable for a flush, and takes the checkpoint that belongs to it.
    pub fn rotate(&mut self) {
        // Sync the log first: the tables' files must never hold more than the log. The next commit reports a failure.
        if self.options.durability == Durability::Periodic && self.sync().is_err() {
            return;
        }
        self.choose_separate();
        if self.has_room() {
            // After a failure the flush copies the values, and the next commit reports the cause.
            let _ = self.log.end_value_file();
        }
        self.log.take_value_files().into_iter().for_each(|file| self.engine.offer(file));
        // Lock the checkpoints before closing the memtable. Otherwise a flush could write the memtable before its
        // checkpoint is in the list, and save an older one for it.
        let shared = self.shared.clone();
        let mut checkpoints = lock(&shared.checkpoints);
        let Some(closed) = self.engine.rotate() else { return };
        checkpoints.push(self.checkpoint(closed));
    }

    pub(super) fn checkpoint(&self, sequence: Sequence) -> Checkpoint {
        Checkpoint {
            sequence,
            tables: Sequence(0),
            lease: self.lease,
            vnodes: self.vnodes.clone(),
            recount_due: self.recount_due,
            digests: self.digests.clone(),
        }
    }

    /// Makes a batch visible that is in the log up to `last`: in the tables, the digests and the shared state.
    pub(super) fn publish(&mut self, mut batch: Batch, last: Sequence) -> Result<(), CommitError> {
        self.log.take_value_files().into_iter().for_each(|file| self.engine.offer(file));
        // Readers learn of a new era first: the batch may delete data of the virtual nodes that it distrusts.
        if let Some(vnodes) = batch.vnodes.as_ref().filter(|it| it.era() > self.vnodes.era()) {
            self.shared.vnodes.set(Arc::new(vnodes.clone()));
        }
        let changes = batch.entries.iter().map(|entry| engine::Change {
            key: entry.key.bytes().clone(),
            value: entry.value.clone(),
        });
        let changes: Vec<_> = changes.chain(batch.unlogged.drain(..)).collect();
        let dead_runs =
            DeadRuns::before_change(&self.shared.dead_runs, changes.iter().map(|it| &it.key));
        let inserted = self.engine.insert(changes, last);
        drop(dead_runs);
        if let Err(error) = inserted {
            return Err(self.poison(&error));
        }
        #[cfg(test)]
        super::tests::interleavings::let_others_run();
        batch.count.iter().for_each(|step| self.digests.count(step, self.options.vnodes));
        let entries = batch.entries.iter();
        self.digests
            .prefetch(entries.filter_map(|it| Some((&it.key, it.digest_change.as_ref()?.0))));
        for entry in &batch.entries {
            if let Some((placement, change)) = &entry.digest_change {
                let vnode = self.options.vnodes.vnode_of(entry.key.token());
                change.apply(&entry.key, *placement, &mut self.digests);
                self.trees.on_changed(*placement, vnode);
                if let Some(former) = change.former {
                    self.trees.on_changed(former, vnode);
                }
                self.recount_due |= change.over_damage;
            } else if entry.key.is_derived() {
                self.due_fronts.on_committed(&entry.key, entry.value.is_some());
            }
        }
        batch.notes.iter().for_each(|(key, note)| self.journal.add(key, *note));
        self.heads.replace_all(batch.overlay.keys(), batch.overlay.values().map(Held::head));
        for (key, held) in &batch.overlay {
            if let Some(ballot) = held.set.ballot() {
                self.promises.on_committed(key, ballot);
            }
        }
        if let Some(vnodes) = batch.vnodes {
            self.shared.vnodes.set(Arc::new(vnodes.clone()));
            self.vnodes = vnodes;
        }
        if let Some(lease) = batch.lease {
            self.lease = self.lease.max(lease);
            self.promises.on_lease(lease);
        }
        self.stand_in_bytes += batch.stand_ins.grown;
        let stand_in_bytes = u64::try_from(self.stand_in_bytes).unwrap_or(0);
        self.shared.stand_in_bytes.store(stand_in_bytes, Ordering::Relaxed);
        self.shared.committed.store(last.0, Ordering::Relaxed);
        lock(&self.shared.tables).clone_from(self.digests.tables());
        if self.engine.memory_bytes() > self.options.memory_bytes_max {
            self.rotate();
        }
        self.has_committed = true;
        self.free_log_space();
        Ok(())
    }

    /// Stops the store after a disk error: see [`CommitError::Poisoned`].
    pub(super) fn poison(&mut self, error: &dyn std::fmt::Display) -> CommitError {
        let reason = error.to_string();
        if self.poisoned.is_none() {
            self.poisoned = Some(reason.clone());
            self.note_failure();
        }
        CommitError::Poisoned(reason)
    }
}
