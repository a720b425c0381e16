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
//! | a full disk | `log_space` |
//! | `register` tables | `registers`, then `promises` |
//! | damaged and lost data | `vnodes`, then `loss` |
//! | repair between replicas | `compare` (anti-entropy), `hints`, `scrub` |
//! | garbage collection | `collect` |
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
mod collect;
mod compare;
mod delayed;
mod derived;
mod distrust;
mod due;
mod early_values;
mod flags;
mod flushed;
mod freeze;
mod frozen;
mod heads;
mod held;
mod hints;
mod labels;
mod log_space;
mod loss;
mod lost_keys;
mod maintainer;
mod mutation;
mod open;
mod prepare;
mod promises;
mod reader;
mod record;
mod registers;
mod replay;
mod report;
mod rows;
mod runs;
mod scan;
mod scrub;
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

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{HybridTime, TableId, VnodeCount};

use crate::digest::{Digests, TableFigures};
use crate::disk::Disk;
use crate::engine::{EngineError, Sequence};
use crate::log::SpareKeeper;
use crate::small_file::{SmallFile, SmallFileError};
use lost_keys::LostKeys;
use trust::Published;
use vnodes::Vnodes;

pub use collect::Collectible;
pub use compare::{Range, Reconciliation, Root, RootsCompared, Row, Survey, Unknown};
pub use distrust::{Distrust, PlacementSet};
pub use due::{DueKey, DueKeys, DueSearch};
pub use flags::{FlagChange, FlagState};
pub use flushed::FlushedError;
pub use frozen::{Frozen, FrozenRow, FrozenTrust, Known, Stream};
pub use hints::{CountedHints, Hint, HintFigures, Hints};
pub use labels::{LabelSearch, Mislabelled};
pub use loss::{is_held_by_others, vnodes_of};
pub use maintainer::Maintainer;
pub use mutation::{Change, Mutation, MutationOutcome};
pub use open::{Opened, open};
pub use reader::{Found, PageRange, PageRow, Portion, ReadResult, Reader, StoreFigures};
pub(crate) use record::check_record;
pub use registers::Promised;
pub use report::{OpenError, StoreReport};
pub use rows::RowSearch;
pub use runs::BootId;
pub use scrub::{ScrubStep, Scrubbed};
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
        }
    }
}

/// State that the writer, the readers and the maintainer share.
struct Shared {
    vnodes: Arc<Published>,
    /// Whether data was lost while the store was open, and the core does not have the list of distrusted virtual nodes
    /// yet.
    has_lost: AtomicBool,
    /// Number of reads that found a damaged or incomplete key.
    unreadable: AtomicU64,
    /// The last damage that was found in the tables.
    damage: Mutex<Option<String>>,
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
}

impl Shared {
    /// Remembers damage of the tables, for the operator.
    fn note_damage(&self, error: &EngineError) {
        let said = error.to_string();
        let mut last = lock(&self.damage);
        if last.as_ref() != Some(&said) {
            *last = Some(said);
        }
    }
}

/// Locks a mutex, also after a panic of another holder. Holders only move values, so the content is always whole.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// The state that a start needs, besides the tables, to replay the log from a sequence on.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Checkpoint {
    /// The checkpoint contains the effects of all records up to this one, so the log may drop them.
    sequence: Sequence,
    /// The sequence up to which the tables' files were complete when the checkpoint was saved. If they are complete
    /// only up to a lower one, they are not the same tables.
    tables: Sequence,
    lease: HybridTime,
    vnodes: Vnodes,
    /// The next start must compute the digests and the derived entries anew from the tables.
    recount_due: bool,
    digests: Digests,
}

/// The small file that holds the checkpoint.
pub const CHECKPOINT_FILE: &str = "checkpoint";

/// The latest format: the keys that virtual nodes may have lost, followed by a checkpoint in one of the other formats.
const CHECKPOINT_FORMAT: u8 = 6;
/// The format for virtual nodes that are distrusted for some of their tables only.
const CHECKPOINT_FORMAT_PARTLY: u8 = 5;
/// The format without either of these, which earlier programs read as well. Lower formats are refused.
const CHECKPOINT_FORMAT_WHOLE: u8 = 4;
/// Size of the fields before the virtual nodes.
const CHECKPOINT_FIXED_BYTES: usize = 26;

/// Why a checkpoint cannot be decoded, although its checksum is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CheckpointError {
    /// An older or newer program wrote them.
    Format(u8),
    Damaged,
}

impl Checkpoint {
    /// The checkpoint of an empty store.
    fn new(vnodes: VnodeCount) -> Self {
        Self {
            sequence: Sequence(0),
            tables: Sequence(0),
            lease: HybridTime::ZERO,
            vnodes: Vnodes::new(vnodes),
            recount_due: false,
            digests: Digests::default(),
        }
    }

    /// Durably replaces the checkpoint on the disk.
    fn save(&self, disk: &Arc<dyn Disk>) -> Result<(), SmallFileError> {
        SmallFile::new(disk.clone(), CHECKPOINT_FILE).urgent().save(&self.encode())
    }

    fn encode(&self) -> Bytes {
        let digests = self.digests.encode();
        let mut out = BytesMut::with_capacity(CHECKPOINT_FIXED_BYTES + digests.len());
        if !self.vnodes.lost_keys().is_empty() {
            out.put_u8(CHECKPOINT_FORMAT);
            self.vnodes.lost_keys().encode_into(&mut out);
        }
        let is_partly = self.vnodes.has_partly_distrusted();
        out.put_u8(if is_partly { CHECKPOINT_FORMAT_PARTLY } else { CHECKPOINT_FORMAT_WHOLE });
        out.put_u64_le(self.sequence.0);
        out.put_u64_le(self.tables.0);
        out.put_u64_le(self.lease.0);
        out.put_u8(u8::from(self.recount_due));
        self.vnodes.encode_into(&mut out);
        out.put_slice(&digests);
        out.freeze()
    }

    fn decode(input: &[u8]) -> Result<Self, CheckpointError> {
        let Some((&CHECKPOINT_FORMAT, mut rest)) = input.split_first() else {
            return Self::decode_rest(input);
        };
        let lost_keys = LostKeys::decode(&mut rest).ok_or(CheckpointError::Damaged)?;
        let mut checkpoint = Self::decode_rest(rest).map_err(|_| CheckpointError::Damaged)?;
        for (vnode, keys) in lost_keys {
            checkpoint.vnodes.limit_loss(vnode, keys);
        }
        Ok(checkpoint)
    }

    /// Reads a checkpoint without lost keys.
    fn decode_rest(mut input: &[u8]) -> Result<Self, CheckpointError> {
        let is_partly = match input.first() {
            Some(&CHECKPOINT_FORMAT_PARTLY) => true,
            Some(&CHECKPOINT_FORMAT_WHOLE) => false,
            Some(&format) => return Err(CheckpointError::Format(format)),
            None => return Err(CheckpointError::Damaged),
        };
        if input.len() < CHECKPOINT_FIXED_BYTES {
            return Err(CheckpointError::Damaged);
        }
        input.advance(1);
        Ok(Self {
            sequence: Sequence(input.get_u64_le()),
            tables: Sequence(input.get_u64_le()),
            lease: HybridTime(input.get_u64_le()),
            recount_due: input.get_u8() != 0,
            vnodes: Vnodes::decode(&mut input, is_partly).ok_or(CheckpointError::Damaged)?,
            digests: Digests::decode(input).ok_or(CheckpointError::Damaged)?,
        })
    }
}
