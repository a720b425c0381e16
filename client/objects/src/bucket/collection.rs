//! Deletes the chunks that no object needs. The worker takes an upload through these steps, each a conditional write:
//!
//! 1. **Close** the record.
//! 2. Read the manifest. If it names all chunks of the upload, stop.
//! 3. **Fence** the key: write it again, unchanged. A writer that has found the record open has read the manifest before. So its write
//!    is seen, or it fails. The chunks that this manifest does not name are **dead**.
//! 4. Enter in the record which chunks are kept, and wait for the grace period.
//! 5. Mark the record as deleting. Delete the dead chunks, their rows, and then the record.
//!
//! Invariant 52: every chunk that a manifest names is readable, whatever clocks and pauses do. Two workers at once only waste work.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quoit_protocol::Key;

use super::Bucket;
use super::chunk::ChunkId;
use super::manifest::{Content, Manifest};
use super::record::{Kept, OPEN, RECORD_TAG, Record, State, attempt_key, of_open_row, record_key};
use crate::table::{Held, PAGE_ROWS, RACES_MAX, in_batches, key_of};
use crate::worker::failures::try_each;
use crate::worker::skip_unreadable;
use crate::{Chore, Counts, Cursor, Error, Id, Multipart};

/// What follows a step.
enum Next {
    Step,
    /// Nothing before this time, in milliseconds.
    Wait(u64),
    Nothing,
}

impl Bucket {
    /// Takes all steps for an upload that are due, and leaves a note if further ones follow. With `has_ended`, the upload is closed even
    /// if it has been active lately.
    pub(crate) async fn collect(
        &self,
        upload: Id,
        has_ended: bool,
        counts: &Counts,
    ) -> Result<(), Error> {
        for _ in 0..RACES_MAX {
            let held = self.uploads.get(record_key(upload)).await?;
            let next = match held.decode::<Record>()? {
                Some(record) => self.step(upload, (&record, &held), has_ended, counts).await?,
                None => self.remove_rows(upload).await?,
            };
            match next {
                Next::Step => {}
                Next::Wait(at_ms) => return self.note(upload, at_ms).await,
                Next::Nothing => return Ok(()),
            }
        }
        Err(Error::Contended)
    }

    async fn step(
        &self,
        upload: Id,
        stored: (&Record, &Held),
        has_ended: bool,
        counts: &Counts,
    ) -> Result<Next, Error> {
        let ((record, held), tuning) = (stored, &self.directory.tuning);
        let state = match record.state {
            State::Open => {
                // A part renews the record only if that is older than an eighth of the time.
                let active_ms = if record.multipart.is_some() {
                    tuning.multipart_ms / 8 * 9
                } else {
                    tuning.grace_ms
                };
                if !has_ended && held.age_ms() < active_ms {
                    return Ok(Next::Nothing);
                }
                State::Closed
            }
            State::Closed | State::Dead(_) => {
                let manifest = self.read_manifest(&record.key).await?;
                let kept = kept_by(&manifest, upload)?;
                if record.state == State::Dead(kept) {
                    if let left_ms @ 1.. = tuning.grace_ms.saturating_sub(held.age_ms()) {
                        return Ok(Next::Wait(held.now_ms() + left_ms));
                    }
                    State::Deleting(kept)
                } else if !self.has_dead_chunks(upload, kept).await?
                    && record.state == State::Closed
                {
                    return Ok(Next::Nothing);
                } else if self.fence(&record.key, &manifest).await? {
                    // If further chunks have died, their readers get a whole grace period too.
                    State::Dead(kept)
                } else {
                    return Ok(Next::Step);
                }
            }
            State::Deleting(kept) => {
                self.delete_dead(upload, record, kept, counts).await?;
                if kept == Kept::Nothing {
                    let is_done =
                        self.uploads.set_if(record_key(upload), None, held.unchanged()).await?;
                    counts.add(Chore::Upload, is_done.into());
                    return Ok(if is_done { Next::Nothing } else { Next::Step });
                }
                State::Closed
            }
        };
        self.set_state(upload, stored, state).await?;
        Ok(Next::Step)
    }

    /// Writes a manifest or a deletion again, if the key is unchanged. Returns whether it was.
    async fn fence(&self, key: &str, manifest: &Held) -> Result<bool, Error> {
        let same = manifest.value();
        self.directory.keys.set_if(key_of(key.to_owned()), same, manifest.unchanged()).await
    }

    /// The attempts whose chunks are kept; `None` if all are.
    async fn kept_attempts(&self, upload: Id, kept: Kept) -> Result<Option<BTreeSet<Id>>, Error> {
        Ok(match kept {
            Kept::Nothing => Some(BTreeSet::new()),
            Kept::All => None,
            Kept::Listed(list) => Some(
                self.read_list(upload, list)
                    .await?
                    .iter()
                    .map(|part| part.attempt)
                    .chain([list])
                    .collect(),
            ),
        })
    }

    async fn has_dead_chunks(&self, upload: Id, kept: Kept) -> Result<bool, Error> {
        let Some(kept) = self.kept_attempts(upload, kept).await? else { return Ok(false) };
        let (mut cursor, mut has_dead) = (Cursor::default(), kept.is_empty());
        while !has_dead && !cursor.is_finished() {
            has_dead = self
                .next_attempts(upload, &mut cursor)
                .await?
                .iter()
                .any(|row| !kept.contains(&row.id));
        }
        Ok(has_dead)
    }

    async fn delete_dead(
        &self,
        upload: Id,
        record: &Record,
        kept: Kept,
        counts: &Counts,
    ) -> Result<(), Error> {
        let Some(kept) = self.kept_attempts(upload, kept).await? else { return Ok(()) };
        if record.multipart.is_none() {
            return self.delete_chunks(upload, Id::default(), record.chunks, counts).await;
        }
        let mut cursor = Cursor::default();
        while !cursor.is_finished() {
            for row in self.next_attempts(upload, &mut cursor).await? {
                if !kept.contains(&row.id) {
                    self.delete_chunks(upload, row.id, row.attempt.chunks, counts).await?;
                    self.uploads.set(attempt_key(upload, row.id), None).await?;
                }
            }
        }
        Ok(())
    }

    async fn delete_chunks(
        &self,
        upload: Id,
        attempt: Id,
        count: u32,
        counts: &Counts,
    ) -> Result<(), Error> {
        in_batches(0..count, |number| self.delete_chunk(ChunkId { upload, attempt, number }))
            .await?;
        counts.add(Chore::Chunk, count.into());
        Ok(())
    }

    /// Deletes the rows that late parts have added to an upload without a record. The pass finds their chunks.
    async fn remove_rows(&self, upload: Id) -> Result<Next, Error> {
        let mut cursor = Cursor::default();
        while !cursor.is_finished() {
            let rows = self.next_attempts(upload, &mut cursor).await?;
            let keys = Vec::from_iter(rows.iter().map(|row| attempt_key(upload, row.id)));
            in_batches(keys, |key| self.uploads.set(key, None)).await?;
        }
        Ok(Next::Nothing)
    }

    /// For the pass: examines the uploads of these keys of the table of uploads.
    pub(crate) async fn examine_uploads(
        &self,
        listed: Vec<Key>,
        counts: &Counts,
    ) -> Result<(), Error> {
        let uploads = BTreeSet::from_iter(
            listed.iter().filter_map(|key| Id::from_tagged(&key.partition, RECORD_TAG)),
        );
        let of_uploads = try_each(uploads, |upload| {
            self.collect(upload, false, counts).map(|it| skip_unreadable(it, counts)).boxed()
        })
        .await;
        let rows = Vec::from_iter(listed.into_iter().filter(|key| key.partition == OPEN));
        try_each(rows, |row| {
            self.remove_if_ended(row).map(|it| skip_unreadable(it, counts)).boxed()
        })
        .await
        .and(of_uploads)
    }

    /// Visits all open uploads in parts, with their keys. For lifecycle rules.
    ///
    /// # Errors
    /// The first error. An upload that cannot be read keeps no other one from its visit.
    #[doc(hidden)]
    pub async fn visit_uploads<'a>(
        &self,
        visit: &(impl Fn(String, Id, Multipart) -> BoxFuture<'a, Result<(), Error>> + Sync),
    ) -> Result<(), Error> {
        let visit_row = |(key, upload): (String, Id)| {
            let visited = async move {
                match self.uploads.get(record_key(upload)).await?.decode()? {
                    Some(Record { state: State::Open, multipart: Some(multipart), .. }) => {
                        visit(key, upload, multipart).await
                    }
                    Some(_) | None => Ok(()),
                }
            };
            visited.boxed()
        };
        let mut cursor = Cursor::default();
        let mut outcome = Ok(());
        while !cursor.is_finished() {
            let page = self.uploads.page(&OPEN, &mut cursor, PAGE_ROWS).await?;
            let rows =
                Vec::from_iter(page.items.iter().filter_map(|row| of_open_row(&row.key.sort)));
            outcome = outcome.and(try_each(rows, visit_row).await);
        }
        outcome
    }

    async fn remove_if_ended(&self, row: Key) -> Result<(), Error> {
        let Some((key, upload)) = of_open_row(&row.sort) else { return Ok(()) };
        match self.open_record(&key, upload).await {
            Err(Error::NoUpload) => self.uploads.set(row, None).await,
            open => open.map(drop),
        }
    }

    /// For the pass: deletes those of these chunks that have arrived after their record or their row was deleted.
    pub(crate) async fn remove_late_chunks(
        &self,
        listed: Vec<Key>,
        counts: &Counts,
    ) -> Result<(), Error> {
        let chunks = Vec::from_iter(listed.iter().filter_map(ChunkId::of_key));
        try_each(chunks, |chunk| {
            self.remove_if_late(chunk, counts).map(|it| skip_unreadable(it, counts)).boxed()
        })
        .await
    }

    async fn remove_if_late(&self, chunk: ChunkId, counts: &Counts) -> Result<(), Error> {
        let ChunkId { upload, attempt, .. } = chunk;
        // The upload's record and the attempt's row are written before any of their chunks. So if one of them is absent, a worker has
        // deleted it, after it had fenced the key and waited for the grace period.
        let key = match self.uploads.get(record_key(upload)).await?.decode::<Record>()? {
            Some(record) if record.multipart.is_none() || record.state == State::Open => {
                return Ok(());
            }
            Some(_) if !self.uploads.get(attempt_key(upload, attempt)).await?.is_absent() => {
                return Ok(());
            }
            Some(record) => record.key,
            None => match self.object_key(chunk).await? {
                Some(key) => key,
                None => return Ok(()),
            },
        };
        // The record may also be absent because the cluster has lost it.
        if !self.is_named(&key, chunk).await? {
            self.delete_chunk(chunk).await?;
            counts.add(Chore::Chunk, 1);
        }
        Ok(())
    }

    /// Whether the present manifest of a key names a chunk.
    pub(super) async fn is_named(&self, key: &str, chunk: ChunkId) -> Result<bool, Error> {
        let kept = kept_by(&self.read_manifest(key).await?, chunk.upload)?;
        Ok(self
            .kept_attempts(chunk.upload, kept)
            .await?
            .is_none_or(|it| it.contains(&chunk.attempt)))
    }
}

/// The chunks of an upload that the manifest of its key names.
fn kept_by(manifest: &Held, upload: Id) -> Result<Kept, Error> {
    Ok(match manifest.decode::<Manifest>()?.map(|it| it.content) {
        Some(Content::Chunks { upload: named, list, .. }) if named == upload => {
            list.map_or(Kept::All, Kept::Listed)
        }
        Some(_) | None => Kept::Nothing,
    })
}
