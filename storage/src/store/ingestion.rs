//! Ingestion: the rows of refills and moves go to the tables' files without passing through the log.
//!
//! An ingested row is verified and merged like any other. It waits for its flush in the memtable, so that writes of clients merge with it.
//! The log gets only its key, and a crash may take the row. That is safe because of three rules:
//!
//! 1. **Only into a distrusted range, and only from a complete replica.** After a restart the range is compared again.
//! 2. **Nothing relies on such a row.** Before a virtual node is trusted, the log gets those of its rows that no file has yet. A merge that
//!    is not ingested is logged even if it changes nothing.
//! 3. **The digests count what the tables have.** The key was absent before. So a replay counts the whole set of its next record, or else
//!    what the files have ([`Uncounted`]).
//!
//! Rows that bring out-of-line values or derived entries are logged, because later records would not bring these back. So are the rows of tables
//! that are not separate yet, because the steps of their count would include them.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quoit_ring::VnodeIndex;

use super::held::Held;
use super::record::{Record, repeated_record};
use super::scan::delta_of;
use super::{Change, Mutation, Writer, lock};
use crate::codec;
use crate::digest::Digests;
use crate::engine::{Engine, Sequence};
use crate::layout::StoredKey;
use crate::stored::{Era, Stored};

/// The batches with ingested rows that may be in no file yet, the oldest first.
pub(super) type Unflushed = VecDeque<IngestedBatch>;

pub(super) struct IngestedBatch {
    last: Sequence,
    vnodes: BTreeSet<VnodeIndex>,
    /// The record with the keys.
    record: Bytes,
}

impl Writer {
    /// Whether the set of a mutation may be left out of the log.
    pub(super) fn may_ingest(&self, mutation: &Mutation, held: &Held) -> bool {
        let (Mutation { key, placement, change, .. }, vnodes) = (mutation, self.pending_vnodes());
        matches!(change, Change::Merge { rebuild: false, authority: Some(_), .. })
            && vnodes.trusted_from(key, Some(*placement)) > Era(0)
            // After a power failure, the replica still votes for keys of `register` tables.
            && !vnodes.is_only_unsynced(key, *placement)
            && held.label.is_none()
            && !held.is_damaged
            && !self.batch.overlay.contains_key(key)
            && self.digests.is_separate(key.table())
    }

    /// Whether a crash might take what a key holds.
    pub(super) fn may_be_unlogged(&self, held: &Held) -> bool {
        held.is_incomplete
            && !held.set.is_empty()
            && (self.batch.has_ingested || !self.unflushed.is_empty())
    }

    /// Whether the trust of a virtual node must wait for a flush, because the disk has no room to log its rows. Brings that flush about.
    pub fn flushes_before_trust(&mut self, vnode: VnodeIndex) -> bool {
        self.forget_flushed();
        let waits = !self.has_room() && self.unflushed.iter().any(|it| it.vnodes.contains(&vnode));
        if waits && lock(&self.shared.checkpoints).is_empty() {
            self.rotate();
        }
        waits
    }

    /// Makes the ingested rows of a virtual node durable with the next commit.
    pub(super) fn log_ingested(&mut self, vnode: VnodeIndex) {
        self.batch.entries.iter_mut().for_each(|entry| entry.is_ingested = false);
        self.batch.has_ingested = false;
        self.forget_flushed();
        for batch in self.unflushed.iter().filter(|it| it.vnodes.contains(&vnode)) {
            let Some(Record::Ingested(keys)) = Record::read(&batch.record) else {
                unreachable!("this writer has made the record");
            };
            for key in keys.iter().filter(|key| self.vnodes.vnode_of(key.token()) == vnode) {
                // Only the read of a file can fail. Then the row was flushed, and needs no record.
                let sealed = self.engine.get(key.bytes()).ok().flatten();
                self.batch.repeated.extend(sealed.and_then(|it| repeated_record(key, &it)));
            }
        }
    }

    /// Remembers the ingested keys of a batch that the log has up to `last`.
    pub(super) fn on_ingested<'a>(
        &mut self,
        record: Bytes,
        keys: impl Iterator<Item = &'a StoredKey>,
        last: Sequence,
    ) {
        let vnodes = keys.map(|key| self.vnodes.vnode_of(key.token())).collect();
        self.unflushed.push_back(IngestedBatch { last, vnodes, record });
    }

    pub(super) fn forget_flushed(&mut self) {
        if !self.vnodes.has_distrusted() {
            self.unflushed.clear();
        }
        while self.unflushed.front().is_some_and(|it| it.last <= self.engine.persisted_sequence()) {
            self.unflushed.pop_front();
        }
    }
}

/// The ingested keys that a replay has met since their last whole record. Its digests do not count them.
#[derive(Default)]
pub(super) struct Uncounted(pub(super) BTreeSet<StoredKey>);

impl Uncounted {
    /// Counts the keys whose rows the tables have; `None` if one cannot be read.
    pub(super) fn count_all(&self, engine: &dyn Engine, digests: &mut Digests) -> Option<()> {
        let mut keys = self.0.iter();
        keys.try_for_each(|key| count_whole(key, engine.get(key.bytes()).ok()?.as_ref(), digests))
    }
}

/// Adds a key to digests that lack it; `None` if its envelope is damaged.
pub(super) fn count_whole(
    key: &StoredKey,
    sealed: Option<&Bytes>,
    digests: &mut Digests,
) -> Option<()> {
    let Some(sealed) = sealed else { return Some(()) };
    let Stored { standing, set } = Stored::open(key.bytes(), sealed).ok()?;
    digests.apply(key, standing.placement, &delta_of(key, standing, &codec::decode(&set).ok()?));
    Some(())
}
