//! Opening a store.
//!
//! 1. Load the checkpoint, and compare it with the tables (`replay`).
//! 2. Open the log, and replay its records into the tables.
//! 3. Decide what damage means: keys become incomplete, or a new era distrusts all of them.
//! 4. After damage, derive due lists and rows of local indexes again.
//! 5. Make these findings durable, before the store accepts a write.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;

use super::batch::Batch;
use super::derived::Underived;
use super::due::Fronts;
use super::freeze::Freezes;
use super::heads::Heads;
use super::log_space::flush_bytes;
use super::promises::Promises;
use super::replay::Replay;
use super::report::{OpenError, StoreReport};
use super::trust::Published;
use super::{Maintainer, Reader, Shared, StoreOptions, Writer, lock};
use crate::disk::Disk;
use crate::engine::{Engine, Sequence};
use crate::log::{Log, free_spares};
use crate::trees::Trees;

/// An open store.
pub struct Opened {
    /// The single writer.
    pub writer: Writer,
    /// A reader; clone it.
    pub reader: Reader,
    /// Flushes and compacts the tables.
    pub maintainer: Maintainer,
    /// The findings of the start.
    pub report: StoreReport,
}

/// Opens a store on a disk (for the log and the checkpoint) and on tables that are open already.
///
/// `tables_lost` is the reason why existing tables were replaced by empty ones, if they were: then every virtual node
/// is distrusted. `identity` is a random number that names the log if a new one is created.
pub fn open(
    disk: Arc<dyn Disk>,
    engine: Arc<dyn Engine>,
    options: StoreOptions,
    tables_lost: Option<String>,
    identity: u64,
) -> Result<Opened, OpenError> {
    let mut replay = Replay::begin(&disk, engine.as_ref(), &options, tables_lost)?;
    let log_options = replay.log_options(options.segment_bytes, identity);
    let (mut log, recovery) =
        Log::open(disk.clone(), log_options, &mut |entry| replay.take(entry))?;
    log.leave_free(flush_bytes(&options));
    let mut found = replay.finish(&recovery)?;
    // Read before the commits below add records.
    found.report.sequence = log.last_sequence().0;
    let checkpoint = found.checkpoint;
    let shared = Arc::new(Shared {
        vnodes: Arc::new(Published::new(Arc::new(checkpoint.vnodes.clone()))),
        has_lost: AtomicBool::new(false),
        lease_at_loss: AtomicU64::new(0),
        unreadable: AtomicU64::new(0),
        damage: Mutex::new(None),
        read_errors: Mutex::default(),
        partitions: Mutex::default(),
        flush_failure: Mutex::new(None),
        committed: AtomicU64::new(log.last_sequence().0),
        durable: AtomicU64::new(log.synced_sequence().0),
        log_bytes: AtomicU64::new(log.disk_bytes()),
        cut: AtomicU64::new(0),
        tables: Mutex::new(checkpoint.digests.tables().clone()),
        flushing: Mutex::new(log.spare_keeper()),
        checkpoints: Mutex::new(found.closed),
        flushed: Mutex::new(None),
        stand_in_bytes: AtomicU64::new(0),
        coordinators_max: AtomicUsize::new(0),
        dead_runs: Mutex::default(),
        underived: Mutex::new(found.must_derive.then_some(Underived::ALL)),
    });
    if options.durability == super::Durability::Group {
        log.expect_syncs();
    }
    let heads = Heads::new(options.heads_bytes_max, log.identity());
    let mut writer = Writer {
        log,
        is_log_full: false,
        has_committed: false,
        cut: Sequence(0),
        engine: engine.clone(),
        disk: disk.clone(),
        shared: shared.clone(),
        options,
        lease: checkpoint.lease,
        vnodes: checkpoint.vnodes,
        digests: checkpoint.digests,
        trees: Trees::default(),
        journal: found.journal,
        recount_due: false,
        batch: Batch::default(),
        record_block: BytesMut::new(),
        heads,
        promises: Promises::recovered(checkpoint.lease, found.is_lease_lost),
        calls: Default::default(),
        due_fronts: Fronts::default(),
        flagged_tables: BTreeMap::new(),
        synced_tables: Default::default(),
        has_unconfirmed_loss: false,
        is_losing: false,
        poisoned: None,
        lost_actors: VecDeque::new(),
        stand_in_bytes: 0,
        fallback_actors: BTreeMap::new(),
        masked_keys: 0,
        unflushed: VecDeque::new(),
        paused_counts: BTreeMap::new(),
        freezes: Freezes::default(),
    };
    engine.want_separate(writer.digests.separate_tables());
    for (key, placement) in found.incomplete {
        writer.mark_incomplete(key, placement)?;
    }
    writer.count_stand_ins();
    writer.load_calls(!found.report.damage.is_empty());
    writer.commit()?;
    while !writer.continue_deriving()? {
        writer.commit()?;
    }
    if found.needs_checkpoint {
        save_findings(&mut writer)?;
    }
    let freezes = writer.freezes.clone();
    let maintainer = Maintainer { engine: engine.clone(), disk, shared: shared.clone(), freezes };
    Ok(Opened { writer, reader: Reader::new(engine, shared), maintainer, report: found.report })
}

impl Writer {
    /// Whether the log has segments of a store with longer ones, as after a split that has copied them.
    pub fn has_oversized_log(&self) -> bool {
        self.log.size_bytes() > self.options.segment_bytes * self.log.segment_count() as u64
    }

    /// Flushes all records, and replaces the log by one empty segment. Adds no record, so the store does not seem newer to its
    /// peers. Only for a store that was just opened, and whose maintainer does not run.
    ///
    /// # Errors
    /// The disk is full or has failed. The log still has all records that the tables lack.
    pub fn empty_log(&mut self) -> Result<(), OpenError> {
        free_spares(&*self.disk);
        save_findings(self)?;
        // The older segments go first, because the new one may need their space.
        let next = Sequence(self.log.last_sequence().0 + 1);
        self.log.truncate_before(next)?;
        self.log.begin_segment()?;
        Ok(self.log.truncate_before(next)?)
    }
}

/// Saves the findings of the start in a checkpoint, so that the next start does not report the damage again.
///
/// This happens before the store accepts a write: a new era must be durable before writes are recorded under it.
fn save_findings(writer: &mut Writer) -> Result<(), OpenError> {
    writer.sync()?;
    let sequence = writer.log.last_sequence();
    // The checkpoint replaces the damaged part of the log, so the tables' files must first contain all of the log.
    writer.engine.rotate();
    if writer.engine.persisted_sequence() < sequence {
        writer.engine.flush()?;
    }
    let mut checkpoint = writer.checkpoint(sequence);
    checkpoint.tables = writer.engine.persisted_sequence();
    checkpoint.save(&writer.disk)?;
    // The commits of the start may have closed memtables. Their checkpoints are older than this one.
    lock(&writer.shared.checkpoints).retain(|earlier| earlier.sequence >= sequence);
    writer.allow_cut(sequence);
    Ok(())
}
