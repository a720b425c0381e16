//! The store of one replica: one writer, any number of readers, one maintainer.
//!
//! - [`Writer`] merges mutations into their keys, in order, and commits a batch with one write to the log and one
//!   fsync. Later mutations of the batch see the uncommitted changes; readers do not.
//! - [`Reader`] reads committed data. It never waits for a sync.
//! - [`Maintainer`] flushes and compacts the tables, and writes the checkpoints that let the log be cut.
//!
//! | to read about | begin with |
//! |---|---|
//! | a write | `prepare` (merges it), `writer` (commits it), `maintainer` (flushes it) |
//! | a read | `reader`, then `trust` for the commits that overlap it |
//! | a start | `open`, then `replay` for the log, and `runs` for power failures |
//! | a full disk | `room`, then `log_space` |
//! | `register` tables | `registers`, then `promises` |
//! | receipts and fences of calls | `calls` |
//! | damaged and lost data | `vnodes`, then `loss` |
//! | repair between replicas | `compare` (anti-entropy), `hints`, `scrub` |
//! | refills and moves | `ingestion` |
//! | garbage collection | `collect`; `shedding` for the bytes of expired values |
//! | dropped tables, virtual nodes that were handed over | `cleanup`, then `masks` and `separation` |
//! | a change of a table's N | `labels` |
//! | data that a fallback keeps | `stand_ins` |
//! | due lists, rows of local indexes | `derived`, then `due` and `rows` |
//! | feeds of `latest` and `siblings` tables | `flags` |
//! | snapshots | `freeze` (takes one), `frozen` (reads one) |
//!
//! **Damage.** A damaged record of the log makes its key incomplete (see [`crate::stored`]), unless a later record of
//! the key is intact: each record has the whole set. If it is unknown which keys were damaged, a new era begins (see
//! `vnodes`), and every key is incomplete until it is rebuilt or its virtual node is refilled. So a key that may have
//! been lost is never taken for absent. A start makes its findings durable before the store accepts a write, so each
//! damage is reported once.
//!
//! **Out-of-line values.** A value longer than [`INLINE_BYTES_MAX`](crate::version::INLINE_BYTES_MAX) is stored under
//! (key, dot). It is written in the batch that adds its dot to the key's set, and removed in the batch that removes the
//! dot; merges in between do not touch it. A set whose value is neither sent nor stored here is refused
//! ([`MutationOutcome::Lacks`]). If a value is damaged, reads with out-of-line values fail until the key is rebuilt.

mod access;
mod batch;
mod calls;
mod checkpoint;
mod cleanup;
mod collect;
mod compare;
mod dead_runs;
mod delayed;
mod derived;
mod distrust;
mod due;
mod early_values;
mod empty_vnodes;
mod flags;
mod flushed;
mod freeze;
mod frozen;
mod heads;
mod held;
mod hints;
mod ingestion;
mod labels;
mod log_space;
mod loss;
mod lost_keys;
mod maintainer;
mod masks;
mod mutation;
mod open;
mod partitions;
mod prepare;
mod promises;
mod reader;
mod record;
mod registers;
mod replay;
mod report;
mod room;
mod rows;
mod runs;
mod scan;
mod scope;
mod scrub;
mod separation;
mod shedding;
mod skipping;
mod stand_in_data;
mod stand_ins;
mod trust;
mod vnodes;
mod writer;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};

use quoit_ring::{TableId, VnodeCount};

use crate::digest::TableFigures;
use crate::engine::EngineError;
use crate::log::SpareKeeper;
use checkpoint::Checkpoint;
use trust::Published;

pub use calls::{CALL_SECONDS, CallFence, Receipts};
pub use checkpoint::CHECKPOINT_FILE;
pub use cleanup::{Cleaned, CleanupPosition, Unwanted};
pub use collect::Collectible;
pub use compare::{
    ChangeSearch, KeySpan, Range, Reconciliation, Root, RootsCompared, Row, Survey, Unknown,
};
pub use dead_runs::{DEAD_ROWS_MAX, DeadRun, DeadRunSearch};
pub use distrust::{Cause, DistrustList};
pub use due::{DueKey, DueKeys, DueSearch};
pub use flags::{FlagChange, FlagState};
pub use flushed::{FlushedError, distrusting, trusting_nothing};
pub use frozen::shards::FrozenShards;
pub use frozen::{Frozen, FrozenRow, FrozenTrust, Known, Stream};
pub use hints::{CountedHints, Hint, HintFigures, Hints};
pub use labels::{LabelSearch, Mislabelled};
pub use loss::{is_held_by_others, vnodes_of};
pub use maintainer::Maintainer;
pub use mutation::{Change, Mutation, MutationOutcome, Saving};
pub use open::{Opened, open};
pub use partitions::PartitionSize;
pub use reader::{
    Found, PageRange, PageRow, Portion, ReadErrors, ReadResult, Reader, StoreFigures,
};
pub(crate) use record::check_record;
pub use registers::Promised;
pub use report::{OpenError, StoreReport};
pub use rows::RowSearch;
pub use runs::BootId;
pub use runs::RUN_FILE;
pub use scope::{PlacementSet, Scope};
pub use scrub::{ScrubStep, Scrubbed};
pub use shedding::{Expired, Shedding};
pub use stand_ins::FallbackWrite;
pub use writer::{CommitError, Durability, Writer};

/// Configuration of a store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// Number of virtual nodes (Q) of the cluster.
    pub vnodes: VnodeCount,
    /// When a commit returns.
    pub durability: Durability,
    /// Maximum number of siblings of a key, enforced where a write is coordinated.
    pub siblings_max: usize,
    /// Maximum size of a key's set with all its values, enforced where a write is coordinated.
    pub set_bytes_max: usize,
    /// Upper bound on how long a write or a rebuild of a key can be under way.
    pub forget_after_ms: u64,
    /// Size at which a memtable is closed for a flush.
    pub memory_bytes_max: u64,
    /// Memory for the dots of recently written keys. With them, a write that replaces everything under its key needs
    /// no read of the tables.
    pub heads_bytes_max: u64,
    /// Maximum size of the data that is kept for other nodes (see [`FallbackWrite`]).
    pub stand_in_bytes_max: u64,
    /// Size of one log segment.
    pub segment_bytes: u64,
    /// Size from which on the first tables get files and digests of their own. Further tables must be larger.
    pub separate_bytes_min: u64,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            vnodes: VnodeCount::DEFAULT,
            durability: Durability::Group,
            siblings_max: 32,
            set_bytes_max: 16 << 20,
            forget_after_ms: 180_000,
            memory_bytes_max: 32 << 20,
            heads_bytes_max: 16 << 20,
            stand_in_bytes_max: 1 << 30,
            segment_bytes: 64 << 20,
            separate_bytes_min: 1 << 20,
        }
    }
}

/// State that the writer, the readers and the maintainer share.
struct Shared {
    vnodes: Arc<Published>,
    /// Whether data was lost while the store was open, and the core does not have the list of distrusted virtual nodes
    /// yet.
    has_lost: AtomicBool,
    /// See [`Reader::lease_at_loss`].
    lease_at_loss: AtomicU64,
    /// Number of reads that found a damaged or incomplete key.
    unreadable: AtomicU64,
    /// The last damage that was found in the tables.
    damage: Mutex<Option<String>>,
    read_errors: Mutex<ReadErrors>,
    partitions: Mutex<partitions::Partitions>,
    /// Why the last flush failed; `None` if it did not.
    flush_failure: Mutex<Option<String>>,
    /// The last sequence that was committed.
    committed: AtomicU64,
    /// The last sequence that is durable.
    durable: AtomicU64,
    /// See [`crate::log::Log::disk_bytes`].
    log_bytes: AtomicU64,
    /// The log may drop its records below this sequence. 0 if there is nothing new to drop.
    cut: AtomicU64,
    tables: Mutex<BTreeMap<TableId, TableFigures>>,
    /// Locked throughout a flush, so that flushes do not overlap.
    flushing: Mutex<SpareKeeper>,
    /// One checkpoint for each closed memtable, ascending. A checkpoint stays until its memtable is flushed, and this
    /// checkpoint or a later one is saved.
    checkpoints: Mutex<Vec<Checkpoint>>,
    /// The state of the virtual nodes that belongs to the tables' files.
    flushed: Mutex<Option<flushed::Flushed>>,
    /// Size of the data that is kept for other nodes.
    stand_in_bytes: AtomicU64,
    /// See [`Reader::set_coordinators_max`].
    coordinators_max: AtomicUsize,
    /// The keys whose derived entries a loss may have taken.
    underived: Mutex<Option<derived::Underived>>,
    dead_runs: Mutex<dead_runs::DeadRuns>,
}

impl Shared {
    /// Remembers the error of a read, for the operator. An error that says nothing about the stored data is only counted.
    fn note_damage(&self, error: &EngineError) {
        match error {
            EngineError::Damaged(_) => *lock(&self.damage) = Some(error.to_string()),
            EngineError::Io(_) => {
                let mut errors = lock(&self.read_errors);
                *errors = ReadErrors { count: errors.count + 1, last: error.to_string() };
            }
        }
    }
}

/// Locks a mutex, also after a panic of another holder. Holders only move values, so the content is always whole.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
