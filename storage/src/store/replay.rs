//! Replaying the log when a store is opened.
//!
//! [`Replay`] starts from the checkpoint, applies each record of the log to it and to the tables, and notes damage. At
//! the end it decides what was lost:
//!
//! - A damaged record makes its key incomplete, unless a later record replaces the whole key.
//! - If records are missing, or the key of a damaged one is unknown, a new era distrusts every key.
//! - The same holds if the checkpoint is damaged, or if the tables are not those that it was saved for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use quoit_ring::{Placement, Token};

use super::StoreOptions;
use super::checkpoint::{CHECKPOINT_FILE, CHECKPOINT_FORMAT, Checkpoint, CheckpointError};
use super::held::Held;
use super::ingestion::{Uncounted, count_whole};
use super::masks::Masking;
use super::record::{DamagedRecord, Record};
use super::report::{OpenError, StoreReport};
use super::scan::{ERAS_BEHIND_DAMAGE, scan};
use crate::disk::Disk;
use crate::engine::{Change, Engine, EngineError, Mask, Pressure, Sequence};
use crate::journal::{Journal, Note};
use crate::layout::{HintKind, StoredKey};
use crate::log::{LogOptions, Lost, RecoveredEntry, Recovery, Tail};
use crate::small_file::{SmallFile, SmallFileError};
use crate::stored::Era;

/// Maximum number of closed memtables that a start keeps in memory if the disk has no room for them. A running store
/// refuses writes when half as many wait.
const UNFLUSHED_MAX: usize = 8;

/// Maximum number of rounds of compaction after one flush.
const COMPACTIONS_MAX: usize = 64;

/// The consequence of a loss of unknown extent, for the operator.
const ALL_DISTRUSTED: &str =
    "this replica counts for no key until the key is rebuilt or its virtual node is refilled";

/// The state of a replay.
pub(super) struct Replay<'a> {
    engine: &'a dyn Engine,
    memory_bytes_max: u64,
    tables_persisted: Sequence,
    /// The tables were lost or exchanged, so they may lack anything.
    tables_lost: bool,
    /// A checkpoint existed, readable or not.
    had_checkpoint: bool,
    /// The loaded checkpoint, with the effects of all records so far.
    checkpoint: Checkpoint,
    journal: Journal,
    uncounted: Uncounted,
    /// Keys whose last record is damaged, with their placements.
    incomplete: BTreeMap<StoredKey, Placement>,
    /// Out-of-line values whose last record is damaged, with their placements.
    lost_values: BTreeMap<StoredKey, Placement>,
    /// The tokens of damaged records with rows of local indexes.
    lost_rows: BTreeSet<Token>,
    /// Data was lost, and it is unknown under which keys.
    has_unknown_loss: bool,
    /// The last record of a lease is damaged.
    is_lease_lost: bool,
    /// Checkpoints of closed memtables, ascending: the last one that was flushed, and all that wait for their flush.
    closed: Vec<Checkpoint>,
    /// Number of closed memtables that wait for their flush.
    unflushed: usize,
    failed: Option<OpenError>,
    report: StoreReport,
}

/// The result of a replay.
pub(super) struct Replayed {
    /// The state of the store after the last record.
    pub(super) checkpoint: Checkpoint,
    pub(super) journal: Journal,
    /// Keys that lost writes, with their placements.
    pub(super) incomplete: BTreeMap<StoredKey, Placement>,
    /// The last lease is lost. That in the checkpoint is an earlier one.
    pub(super) is_lease_lost: bool,
    /// Derived entries may be missing.
    pub(super) must_derive: bool,
    /// The findings are in no checkpoint yet. Save one before the store accepts a write.
    pub(super) needs_checkpoint: bool,
    /// Checkpoints of closed memtables, with which the maintainer lets the log be cut. Ascending; empty if
    /// `needs_checkpoint`.
    pub(super) closed: Vec<Checkpoint>,
    pub(super) report: StoreReport,
}

impl<'a> Replay<'a> {
    /// Loads the checkpoint, and checks that it belongs to the tables.
    pub(super) fn begin(
        disk: &Arc<dyn Disk>,
        engine: &'a dyn Engine,
        options: &StoreOptions,
        tables_lost: Option<String>,
    ) -> Result<Self, OpenError> {
        let mut replay = Self {
            engine,
            memory_bytes_max: options.memory_bytes_max,
            tables_persisted: engine.persisted_sequence(),
            tables_lost: tables_lost.is_some(),
            had_checkpoint: true,
            checkpoint: Checkpoint::new(options.vnodes),
            journal: Journal::new(options.memory_bytes_max),
            uncounted: Uncounted::default(),
            incomplete: BTreeMap::new(),
            lost_values: BTreeMap::new(),
            lost_rows: BTreeSet::new(),
            has_unknown_loss: tables_lost.is_some(),
            is_lease_lost: false,
            closed: Vec::new(),
            unflushed: 0,
            failed: None,
            report: StoreReport::default(),
        };
        replay.report.damage.extend(tables_lost);
        match SmallFile::new(disk.clone(), CHECKPOINT_FILE).load() {
            Ok(Some(loaded)) => {
                replay.report.notes.extend(loaded.repaired);
                match Checkpoint::decode(&loaded.bytes) {
                    Ok(checkpoint) => replay.take_checkpoint(checkpoint, options)?,
                    Err(CheckpointError::Format(format)) => {
                        return Err(OpenError::CheckpointFormat {
                            format,
                            known: CHECKPOINT_FORMAT,
                        });
                    }
                    Err(CheckpointError::Damaged) => replay.distrust("the checkpoint is damaged"),
                }
            }
            Ok(None) => {
                replay.had_checkpoint = false;
                if replay.tables_persisted > Sequence(0) {
                    replay.distrust("the checkpoint is missing");
                }
            }
            Err(SmallFileError::Damaged { .. }) => {
                replay.distrust("the checkpoint is damaged in both copies");
            }
            Err(other) => return Err(other.into()),
        }
        // Files never lose records that they had. If these tables hold less than those that the checkpoint was saved
        // for, somebody has exchanged them, for instance for an older copy.
        if !replay.tables_lost && replay.tables_persisted < replay.checkpoint.tables {
            replay.distrust_other_tables(disk)?;
        }
        Ok(replay)
    }

    fn take_checkpoint(
        &mut self,
        checkpoint: Checkpoint,
        options: &StoreOptions,
    ) -> Result<(), OpenError> {
        let given = options.vnodes;
        let vnodes = checkpoint
            .vnodes
            .with_count(given)
            .map_err(|stored| OpenError::Vnodes { stored: stored.get(), given: given.get() })?;
        self.checkpoint = Checkpoint { vnodes, ..checkpoint };
        self.checkpoint.digests.follow_vnodes(given);
        Ok(())
    }

    /// Distrusts everything, because the tables are not those that the checkpoint was saved for. Saves this at once:
    /// the replay brings the tables' sequence to what the checkpoint expects, so a start after a crash would trust
    /// them.
    fn distrust_other_tables(&mut self, disk: &Arc<dyn Disk>) -> Result<(), OpenError> {
        self.tables_lost = true;
        let (now, before) = (self.tables_persisted.0, self.checkpoint.tables.0);
        self.distrust(&format!(
            "the tables hold records up to {now}, but held {before} when the checkpoint was saved: \
             they were replaced by other or older ones"
        ));
        // The log may have records of later eras. Choose an era that is later than all of them.
        let era = self.checkpoint.vnodes.era();
        self.begin_era(Era(era.0 + ERAS_BEHIND_DAMAGE));
        self.checkpoint.tables = self.tables_persisted;
        self.checkpoint.recount_due = true;
        Ok(self.checkpoint.save(disk)?)
    }

    /// Begins an era that is later than `last` and than the current one.
    fn begin_era(&mut self, last: Era) {
        let last = self.checkpoint.vnodes.era().max(last);
        self.checkpoint.vnodes.lose_all(Era(last.0 + 1));
    }

    /// The options for opening the log: which records are needed, and up to which sequence records must exist.
    pub(super) fn log_options(&self, segment_bytes: u64, identity: u64) -> LogOptions {
        // If the tables are lost, replay everything that the log still has.
        let persisted = if self.tables_lost { Sequence(0) } else { self.checkpoint.sequence };
        let is_new = !self.had_checkpoint && self.tables_persisted == Sequence(0);
        let known = self.tables_persisted.max(self.checkpoint.tables).max(self.checkpoint.sequence);
        // The files may have a mask that is later than all their entries. The distrust that allowed it must not be lost.
        let known = (!is_new).then_some(known.max(self.engine.masked_sequence()));
        LogOptions { segment_bytes, persisted, known, identity }
    }

    /// Applies one record of the log.
    pub(super) fn take(&mut self, entry: RecoveredEntry) {
        match entry {
            RecoveredEntry::Intact { sequence, payload } => match Record::read(&payload) {
                Some(record) => self.take_record(sequence, record),
                None => self.failed = Some(OpenError::NewerRecord { sequence: sequence.0 }),
            },
            RecoveredEntry::Damaged { sequence, payload_as_found } => {
                self.take_damaged(sequence, &payload_as_found);
            }
        }
    }

    fn take_record(&mut self, sequence: Sequence, record: Record) {
        self.report.replayed += 1;
        match record {
            Record::Key { key, placement, change, sealed } => {
                // The digests are a sum of changes, so each change must be applied exactly once. The checkpoint
                // contains those up to its own sequence.
                if self.uncounted.0.remove(&key) {
                    let counted = count_whole(&key, sealed.as_ref(), &mut self.checkpoint.digests);
                    self.checkpoint.recount_due |= counted.is_none();
                } else if sequence > self.checkpoint.sequence {
                    change.apply(&key, placement, &mut self.checkpoint.digests);
                    self.checkpoint.recount_due |= change.over_damage;
                }
                // A record has the key's whole set, so it repairs the damage of earlier records.
                self.incomplete.remove(&key);
                let mut changes = Vec::new();
                if let Some(Held { set, .. }) = sealed.as_ref().and_then(|it| Held::open(&key, it))
                {
                    change.receipts.into_iter().for_each(|it| changes.extend(it.entries(&set)));
                    let floor = self.checkpoint.vnodes.floor_of(key.token());
                    if let Some(note) = Note::of(&key, placement, &set, &change.delta, floor) {
                        self.journal.add(&key, note);
                    }
                }
                changes.push(Change { key: key.into_bytes(), value: sealed });
                self.insert(changes, sequence);
            }
            Record::Value { at, bytes } => {
                self.lost_values.remove(&at);
                self.insert(vec![Change { key: at.into_bytes(), value: bytes }], sequence);
            }
            Record::Era(era) => {
                if sequence > self.checkpoint.sequence {
                    self.checkpoint.vnodes.lose_all(era);
                }
            }
            Record::Distrust(new) => {
                if sequence > self.checkpoint.sequence {
                    self.checkpoint.vnodes.begin(&new);
                }
            }
            Record::Trust(era, vnode, except) => {
                if sequence > self.checkpoint.sequence && era == self.checkpoint.vnodes.era() {
                    self.checkpoint.vnodes.list.end(vnode, except);
                }
            }
            Record::LostKeys => {}
            Record::Floor(vnode, floor) => {
                self.checkpoint.vnodes.raise_floor(vnode, floor);
            }
            Record::Lease(lease) => {
                self.checkpoint.lease = self.checkpoint.lease.max(lease);
                self.is_lease_lost = false;
            }
            Record::Count(step) => {
                if sequence > self.checkpoint.sequence {
                    // The table has gone back to the shared leaves since it ingested these keys.
                    self.checkpoint.recount_due |=
                        self.uncounted.0.iter().any(|key| key.table() == step.table);
                    self.checkpoint.digests.count(&step, self.checkpoint.vnodes.count());
                }
            }
            Record::Ingested(keys) => {
                // A purge may have dropped the key's earlier removal, which the lost row had replaced. Repeat it, or an old set returns.
                let removal = |key: &StoredKey| Change { key: key.bytes().clone(), value: None };
                let removals = keys.iter().map(removal).collect();
                if sequence > self.checkpoint.sequence {
                    self.uncounted.0.extend(keys);
                }
                self.insert(removals, sequence);
            }
            Record::Masks(maskings) => self.take_masks(sequence, &maskings),
        }
    }

    fn take_masks(&mut self, sequence: Sequence, maskings: &[Masking]) {
        let count = self.checkpoint.vnodes.count();
        let masks: Vec<Mask> = maskings.iter().map(|it| it.mask(count)).collect();
        for damaged in [&mut self.incomplete, &mut self.lost_values] {
            damaged.retain(|key, _| !masks.iter().any(|mask| mask.covers(key.bytes())));
        }
        if sequence > self.checkpoint.sequence {
            for masking in maskings {
                // The table is not separate if a step of its count was lost.
                self.checkpoint.recount_due |= !self.checkpoint.digests.is_separate(masking.table);
                masking.apply(&mut self.checkpoint.digests, count);
            }
        }
        // Files with later records have the mask already. A repetition would take these records too.
        if sequence > self.tables_persisted {
            self.engine.mask(masks, sequence);
        }
    }

    /// Inserts the entries of a record into the tables, unless their files have them already.
    fn insert(&mut self, changes: Vec<Change>, sequence: Sequence) {
        if sequence > self.tables_persisted
            && self.failed.is_none()
            && let Err(error) = self.insert_into_tables(changes, sequence)
        {
            self.failed = Some(error.into());
        }
    }

    fn insert_into_tables(
        &mut self,
        changes: Vec<Change>,
        sequence: Sequence,
    ) -> Result<(), EngineError> {
        self.engine.insert(changes, sequence)?;
        if self.engine.memory_bytes() > self.memory_bytes_max
            && let Some(closed) = self.engine.rotate()
        {
            // The checkpoint has the effects of exactly the records that the closed memtable ends with.
            let recount_due = self.checkpoint.recount_due || !self.uncounted.0.is_empty();
            self.closed.push(Checkpoint {
                sequence: closed,
                recount_due,
                ..self.checkpoint.clone()
            });
            self.flush()?;
            if self.unflushed == 0 {
                self.compact();
            }
        }
        Ok(())
    }

    /// Compacts the tables if they would stop a writer. No other thread does during a start, and the log may be many
    /// times as long as a memtable: it may have been written with larger ones.
    fn compact(&mut self) {
        let is_due = || self.engine.pressure() == Pressure::Halt;
        for _ in 0..COMPACTIONS_MAX {
            // Damage or a full disk must not prevent the start. The running store deals with both.
            if !is_due() || self.engine.compact().is_err() {
                break;
            }
        }
        // Each flush adds a run to those that cannot be compacted, and each run slows all reads down. With memtables that
        // double, a log of any length adds few. The store that wrote the log had the same data in memory.
        if is_due() {
            self.memory_bytes_max = self.memory_bytes_max.saturating_mul(2);
        }
    }

    /// Flushes closed memtables. Up to [`UNFLUSHED_MAX`] of them may stay in memory if the disk is full: the store that
    /// wrote the log had the same data in memory, so a start needs no more space than a running store.
    fn flush(&mut self) -> Result<(), EngineError> {
        let flushed = self.engine.flush();
        // A failed flush may have written some of the memtables.
        let persisted = self.engine.persisted_sequence();
        let flushed_count = self.closed.partition_point(|closed| closed.sequence <= persisted);
        let unflushed_before = self.unflushed;
        self.unflushed = self.closed.len() - flushed_count;
        self.closed.drain(..flushed_count.saturating_sub(1));
        match flushed {
            Err(EngineError::Io(reason)) if self.unflushed <= UNFLUSHED_MAX => {
                if unflushed_before == 0 {
                    self.report.notes.push(format!(
                        "the tables cannot be written ({reason}): what the log holds stays in memory until they can"
                    ));
                }
                Ok(())
            }
            flushed => flushed.map(drop),
        }
    }

    /// Notes the loss that a damaged record means.
    fn take_damaged(&mut self, sequence: Sequence, payload: &Bytes) {
        // Do this even if the tables' files are complete up to a later record: an earlier start may have skipped this
        // damaged record, flushed the ones after it, and crashed before it saved its findings.
        let damaged = format!("record {} of the commit log is damaged", sequence.0);
        match DamagedRecord::read(payload) {
            DamagedRecord::Key { key, .. } if key.stand_in().is_some() => {
                self.report.damage.push(format!(
                    "{damaged}: a write that this node kept for another node is lost here"
                ));
            }
            DamagedRecord::Key { key, .. }
                if key.hinted().is_some_and(|hint| hint.0 == HintKind::StandIn) =>
            {
                self.report
                    .damage
                    .push(format!("{damaged}: it was a hint, which is created again"));
            }
            DamagedRecord::Key { key, .. } if key.is_about_calls() => {
                self.report.damage.push(format!(
                    "{damaged}: it was about repeated calls, which the other replicas remember too"
                ));
            }
            DamagedRecord::Key { key, .. } if key.is_for_others() => {
                self.report
                    .damage
                    .push(format!("{damaged}: it was a hint; anti-entropy repairs the replica"));
            }
            DamagedRecord::Key { key, .. } if key.is_derived() => {
                self.lost_rows.extend(key.index_row().map(|_| key.token()));
                self.report.damage.push(format!(
                    "{damaged}: it was an entry of a due list or a local index, which is derived again"
                ));
            }
            DamagedRecord::Key { key, placement } => {
                self.report
                    .damage
                    .push(format!("{damaged}: its key is rebuilt from the other replicas"));
                if key.is_out_of_line() {
                    self.lost_values.insert(key, placement);
                } else {
                    self.incomplete.insert(key, placement);
                }
            }
            DamagedRecord::Lease => {
                self.is_lease_lost |= sequence > self.checkpoint.sequence;
                self.report.damage.push(format!(
                    "{damaged}: it was a lease of hybrid time; the clock continues above all stored times"
                ));
            }
            DamagedRecord::Trust => self.report.damage.push(format!(
                "{damaged}: it ended the refill of a virtual node, which is refilled once more"
            )),
            DamagedRecord::Floor => self.report.damage.push(format!(
                "{damaged}: it raised the floor of a virtual node, which is raised again after the \
                 next settle round"
            )),
            DamagedRecord::Ingested => self.report.damage.push(format!(
                "{damaged}: it listed keys of a refill or a move; all keys are counted again"
            )),
            DamagedRecord::Unknown => {
                self.distrust(&format!("{damaged} and its key is unknown"));
            }
        }
    }

    /// Notes a loss of unknown extent: `finish` begins a new era.
    fn distrust(&mut self, why: &str) {
        self.report.damage.push(format!("{why}: {ALL_DISTRUSTED}"));
        self.has_unknown_loss = true;
    }

    /// Decides what was lost, after the last record, and begins a new era if the extent of the loss is unknown.
    pub(super) fn finish(mut self, recovery: &Recovery) -> Result<Replayed, OpenError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        self.report_log(recovery);
        self.find_keys_of_lost_values();
        let counted = self.uncounted.count_all(self.engine, &mut self.checkpoint.digests);
        self.checkpoint.recount_due |= counted.is_none();
        // Nothing here tells the rows of such a state, so a query would miss its item without knowing.
        if self.incomplete.keys().any(|key| self.lost_rows.contains(&key.token())) {
            self.distrust("a state was lost together with a row of a local index");
        }
        if !self.had_checkpoint && !self.has_unknown_loss && self.report.replayed > 0 {
            self.report
                .notes
                .push("the checkpoint is missing, but the log has all of its content".to_owned());
        }
        let is_damaged = !self.report.damage.is_empty();
        let is_recounted = is_damaged || self.checkpoint.recount_due;
        let mut must_derive = false;
        if is_recounted {
            // The damaged records have changes of the digests, of the lease and of the era that nobody knows. The
            // tables tell them.
            let scanned = scan(self.engine, &self.checkpoint.digests);
            must_derive = scanned.has_derived;
            self.checkpoint.digests = scanned.digests;
            self.checkpoint.recount_due = false;
            self.checkpoint.lease = self.checkpoint.lease.max(scanned.greatest_time);
            if self.has_unknown_loss {
                self.begin_era(scanned.greatest_era);
            }
        }
        self.report.incomplete_keys = self.incomplete.len() as u64;
        self.report.distrusted = self.checkpoint.vnodes.distrusted_count();
        let needs_checkpoint = is_recounted || !self.had_checkpoint;
        if needs_checkpoint {
            // These checkpoints lack the findings. If the maintainer saved one of them, the findings would be lost.
            self.closed.clear();
        }
        Ok(Replayed {
            checkpoint: self.checkpoint,
            journal: self.journal,
            incomplete: self.incomplete,
            is_lease_lost: self.is_lease_lost,
            must_derive,
            needs_checkpoint,
            closed: self.closed,
            report: self.report,
        })
    }

    /// Makes the keys incomplete whose sets still refer to a lost out-of-line value.
    fn find_keys_of_lost_values(&mut self) {
        for (at, placement) in std::mem::take(&mut self.lost_values) {
            let Some((key, dot)) = at.owner() else { continue };
            let is_needed = match self.engine.get(key.bytes()) {
                Ok(Some(sealed)) => {
                    Held::open(&key, &sealed).is_none_or(|held| held.set.holds(dot))
                }
                Ok(None) => false,
                Err(_) => true,
            };
            if is_needed {
                self.incomplete.insert(key, placement);
            }
        }
    }

    /// Adds the findings of the log's recovery to the report.
    fn report_log(&mut self, recovery: &Recovery) {
        for lost in &recovery.lost {
            let Lost { segment, from_offset, after_sequence, reason, .. } = lost;
            self.distrust(&format!(
                "{segment} is damaged at byte {from_offset} ({reason}), so that records after {} \
                 may be missing",
                after_sequence.0
            ));
        }
        for harmless in &recovery.harmless {
            self.report.notes.push(format!(
                "{} is damaged at byte {} ({}); no needed record was there",
                harmless.segment, harmless.from_offset, harmless.reason
            ));
        }
        if let Tail::Torn { segment, offset, bytes } = &recovery.tail {
            self.report.notes.push(format!(
                "{segment} ended in an incomplete write of {bytes} bytes at byte {offset}, which was \
                 never acknowledged; it was removed"
            ));
        }
    }
}
