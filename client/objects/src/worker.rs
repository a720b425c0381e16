//! The background work of an ordered table or a bucket. Any client with the right to write may do it, and two workers at once only
//! waste work.
//!
//! Clients leave **notes** about ranges and uploads, which the worker reads at each tick. Notes may be lost, so the worker also makes a
//! **pass** over all keys, one virtual node after the other. It stores its position, so another worker can go on.
//!
//! Invariant 55: after faults stop, dead chunks vanish within a bounded time.

pub(crate) mod failures;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use quoit_protocol::Item;
use quoit_protocol::change::KeyCondition;
use quoit_ring::TableKind;
use quoit_ring::{ClusterRecord, VnodeIndex};
use serde::{Deserialize, Serialize};

use self::failures::{Retries, try_each};
use crate::bucket::record::{self, upload_at_end};
use crate::directory::map::{self, Door, PASS};
use crate::format::Stored;
use crate::table::{PAGE_ROWS, Table, key_of};
use crate::{Bucket, Cursor, Directory, Error, Id};

/// Maximum number of virtual nodes that the pass takes in one tick.
const PASS_STEPS_MAX: u32 = 16;
/// Number of ticks between two readings of the notes of uploads from the beginning. Other ticks skip the notes that were deleted long ago.
const FULL_LOOK_EVERY: u64 = 64;

/// A kind of work that is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chore {
    /// A range was split.
    Split,
    /// Two ranges were merged.
    Merge,
    /// An entry without a key was deleted.
    SurplusEntry,
    /// A key has got its entry again.
    RestoredEntry,
    /// An upload was deleted with all its chunks.
    Upload,
    /// The key of a dead chunk was deleted.
    Chunk,
    /// Something was left alone, because it is missing or has an unknown format.
    Skipped,
    /// A lifecycle rule has deleted an object or aborted an upload.
    Expiry,
    /// The replicas of a chunk were replaced by fragments.
    Conversion,
    /// A lost fragment was written again.
    Rebuild,
    /// A chunk of an object has too few fragments for a rebuild.
    LostChunk,
    /// A dead piece of a volume was deleted.
    Piece,
}

/// How often each [`Chore`] was done.
#[derive(Debug, Default)]
pub struct Counts([AtomicU64; Chore::ALL.len()]);

/// The worker of one table.
#[derive(Debug)]
pub struct Worker {
    directory: Directory,
    bucket: Option<Bucket>,
    counts: Arc<Counts>,
    /// The time from which on the notes of uploads are read, in milliseconds.
    notes_from_ms: u64,
    ticks: u64,
    /// The next virtual node of the pass, when its position was last read.
    position: u32,
    /// The virtual nodes that the pass has left unfinished.
    retries: Retries<VnodeIndex>,
}

/// The position of the pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pass {
    vnode: u32,
    due_ms: u64,
}

impl Stored for Pass {
    const NAME: &'static str = "the position of the worker";
}

impl Chore {
    /// All kinds, with their names in metrics and reports.
    pub const ALL: [(Self, &'static str); 12] = [
        (Self::Split, "splits"),
        (Self::Merge, "merges"),
        (Self::SurplusEntry, "surplus_entries"),
        (Self::RestoredEntry, "restored_entries"),
        (Self::Upload, "deleted_uploads"),
        (Self::Chunk, "deleted_chunks"),
        (Self::Skipped, "skipped"),
        (Self::Expiry, "expired"),
        (Self::Conversion, "coded_chunks"),
        (Self::Rebuild, "rebuilt_fragments"),
        (Self::LostChunk, "lost_chunks"),
        (Self::Piece, "deleted_pieces"),
    ];
}

impl Counts {
    /// How often a chore was done.
    pub fn get(&self, chore: Chore) -> u64 {
        self.0[chore as usize].load(Ordering::Relaxed)
    }

    /// Counts a chore.
    pub fn add(&self, chore: Chore, count: u64) {
        self.0[chore as usize].fetch_add(count, Ordering::Relaxed);
    }
}

impl Worker {
    /// The worker of an ordered table or a bucket with this definition.
    pub fn new(directory: Directory, table: &quoit_ring::Table, counts: Arc<Counts>) -> Self {
        let bucket = (table.kind() == TableKind::Bucket)
            .then(|| Bucket::new(directory.clone(), table.code()));
        Self {
            directory,
            bucket,
            counts,
            notes_from_ms: 0,
            ticks: 0,
            position: 0,
            retries: Retries::default(),
        }
    }

    /// Pause between two ticks, in milliseconds.
    pub fn tick_ms(&self) -> u64 {
        self.directory.tuning.tick_ms()
    }

    /// The number of virtual nodes that the present pass has examined.
    pub fn position(&self) -> u32 {
        self.position
    }

    /// Does the work that is due.
    ///
    /// # Errors
    /// [`Error::Dropped`] if the table is closed or dropped: the caller then drops it. After any other error, the next tick goes on.
    pub async fn tick(&mut self, record: &ClusterRecord) -> Result<(), Error> {
        let view = match self.directory.view().await {
            Err(Error::Missing(_)) => return self.directory.replace_lost_map().await,
            view => view?,
        };
        if view.root.door == Door::Closed {
            return Err(Error::Dropped);
        }
        // One kind of work must not stop the others.
        let of_ranges = self.follow_notes_of_ranges(view.root.work.is_some()).await;
        let of_uploads = self.follow_notes_of_uploads(view.now_ms).await;
        let of_pass = self.advance_pass(record).await;
        for _ in 0..PASS_STEPS_MAX {
            let Some(vnode) = self.retries.due(self.directory.keys.cluster.elapsed_ms()) else {
                break;
            };
            self.examine_or_defer(vnode, record).await;
        }
        of_pass.and(of_ranges).and(of_uploads).and(self.retries.outcome())
    }

    /// Examines all keys of one virtual node, as the pass does.
    ///
    /// # Errors
    /// The first error of a request. The other keys were examined nonetheless.
    pub async fn examine(&self, vnode: VnodeIndex, record: &ClusterRecord) -> Result<(), Error> {
        let (directory, counts) = (&self.directory, &*self.counts);
        let of_entries = each_page(&directory.entries, vnode, |keys| {
            directory.remove_strays(keys, counts).boxed()
        })
        .await;
        let of_keys = each_page(&directory.keys, vnode, |keys| {
            directory.restore_entries(keys, counts).boxed()
        })
        .await;
        let mut outcome = of_entries.and(of_keys);
        let map = directory.known_view().await?.map;
        let ranges = Vec::from_iter(
            map.ranges()
                .filter(|it| record.vnodes.vnode_of(record.token(&it.partition())) == vnode),
        );
        for range in ranges {
            outcome = outcome.and(directory.remove_surplus(&range, counts).await);
            outcome = outcome.and(directory.balance(range.id, counts).await.map(drop));
        }
        let Some(bucket) = &self.bucket else { return outcome };
        let of_uploads =
            each_page(&bucket.uploads, vnode, |keys| bucket.examine_uploads(keys, counts).boxed())
                .await;
        let of_chunks = each_page(&bucket.chunks, vnode, |keys| {
            bucket.remove_late_chunks(keys, counts).boxed()
        })
        .await;
        outcome.and(of_uploads).and(of_chunks).and(bucket.examine_fragments(vnode, counts).await)
    }

    async fn examine_or_defer(&mut self, vnode: VnodeIndex, record: &ClusterRecord) {
        let outcome = self.examine(vnode, record).await;
        self.retries.note(vnode, outcome, self.directory.keys.cluster.elapsed_ms());
    }

    async fn follow_notes_of_ranges(&self, has_transfer: bool) -> Result<(), Error> {
        if has_transfer {
            self.directory.finish_transfer().await?;
        }
        let (entries, mut cursor) = (&self.directory.entries, Cursor::default());
        let mut outcome = Ok(());
        while !cursor.is_finished() {
            for note in entries.page(&map::NOTES, &mut cursor, PAGE_ROWS).await?.items {
                outcome = outcome.and(self.follow_note_of_range(note).await);
            }
        }
        outcome
    }

    async fn follow_note_of_range(&self, Item { key, context, .. }: Item) -> Result<(), Error> {
        let Some(range) = Id::from_bytes(&key.sort) else { return Ok(()) };
        // A note that was written again meanwhile stays.
        if self.directory.balance(range, &self.counts).await? {
            self.directory.entries.set_if(key, None, KeyCondition::Context(context)).await?;
        }
        Ok(())
    }

    async fn follow_notes_of_uploads(&mut self, now_ms: u64) -> Result<(), Error> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        let bound = |ms: u64| Bytes::copy_from_slice(&ms.to_be_bytes());
        let from_ms =
            if self.ticks.is_multiple_of(FULL_LOOK_EVERY) { 0 } else { self.notes_from_ms };
        self.ticks += 1;
        let (mut cursor, counts, mut outcome) =
            (Cursor::ascending(bound(from_ms), Some(bound(now_ms + 1))), &*self.counts, Ok(()));
        while !cursor.is_finished() {
            let notes = bucket.uploads.page(&record::NOTES, &mut cursor, PAGE_ROWS).await?.items;
            let follow = |note: Item| follow_note(bucket, note, counts).boxed();
            outcome = outcome.and(try_each(notes, follow).await);
        }
        // A note is written a little later than its time, and one that has failed is tried again.
        self.notes_from_ms =
            if outcome.is_ok() { now_ms.saturating_sub(6 * self.tick_ms()) } else { from_ms };
        outcome
    }

    async fn advance_pass(&mut self, record: &ClusterRecord) -> Result<(), Error> {
        let (entries, pass_ms, vnodes) =
            (self.directory.entries.clone(), self.directory.tuning.pass_ms, record.vnodes.get());
        let step_ms = (pass_ms / u64::from(vnodes)).max(1);
        for _ in 0..PASS_STEPS_MAX {
            let held = entries.get(key_of(PASS)).await?;
            let now_ms = held.now_ms();
            let pass = held.decode::<Pass>()?;
            self.position = pass.map_or(0, |it| it.vnode);
            let next = match pass {
                None => Pass { vnode: 0, due_ms: now_ms + step_ms },
                Some(pass) if pass.due_ms > now_ms => return Ok(()),
                Some(Pass { vnode, due_ms }) => {
                    self.examine_or_defer(VnodeIndex(vnode % vnodes), record).await;
                    // After a long pause, one pass makes up for all that were missed.
                    Pass {
                        vnode: (vnode % vnodes + 1) % vnodes,
                        due_ms: due_ms.max(now_ms.saturating_sub(pass_ms)) + step_ms,
                    }
                }
            };
            entries.set_if(key_of(PASS), Some(next.encode()), held.unchanged()).await?;
        }
        Ok(())
    }
}

async fn follow_note(bucket: &Bucket, note: Item, counts: &Counts) -> Result<(), Error> {
    let Some(upload) = upload_at_end(&note.key.sort) else { return Ok(()) };
    skip_unreadable(bucket.collect(upload, true, counts).await, counts)?;
    bucket.uploads.set_if(note.key, None, KeyCondition::Context(note.context)).await.map(drop)
}

/// Gives each page of a table's keys in a virtual node to a function.
async fn each_page<'a>(
    table: &Table,
    vnode: VnodeIndex,
    examine: impl Fn(Vec<quoit_protocol::Key>) -> futures_util::future::BoxFuture<'a, Result<(), Error>>,
) -> Result<(), Error> {
    let mut after = None;
    let mut outcome = Ok(());
    loop {
        let page = table.some_keys(vnode, after, PAGE_ROWS).await?;
        if !page.keys.is_empty() {
            outcome = outcome.and(examine(page.keys).await);
        }
        after = page.after;
        if after.is_none() {
            return outcome;
        }
    }
}

/// Counts an error that a repetition would meet again, and takes it for a success. One such upload must not stop the others.
pub(crate) fn skip_unreadable(outcome: Result<(), Error>, counts: &Counts) -> Result<(), Error> {
    if matches!(outcome, Err(Error::Missing(_) | Error::Unreadable(_))) {
        counts.add(Chore::Skipped, 1);
        return Ok(());
    }
    outcome
}
