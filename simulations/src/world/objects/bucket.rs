//! The operations on the bucket. The time of each object is the number of its write.

use std::sync::Arc;

use bytes::Bytes;
use quoit_objects::{
    Attributes, Bucket, Cluster, Completion, Condition, Directory, Error, Etag, Id, ListingRange,
    Multipart, Object, ObjectInfo,
};
use quoit_ring::WallTime;

use super::user::User;
use crate::invariants::lines::Held;
use crate::invariants::objects::Source;
use crate::plan::Guard;
use crate::plan::objects::{CHUNK_BYTES, KEYS};

impl User {
    pub(super) async fn put(
        &self,
        key: usize,
        id: u32,
        size: u32,
        guard: Guard,
    ) -> Result<(), Error> {
        let ((condition, before), bytes) =
            (self.condition(key, id, guard).await?, bytes_of(id, size));
        self.observations.contents.borrow_mut().insert(id, bytes.clone());
        let mut upload =
            self.bucket().upload(KEYS[key], id.is_multiple_of(8).then_some(size.into()))?;
        let writing = self.begin_write(key, id, before, Held::Value(id));
        let info = ObjectInfo::new(size.into(), Etag::of(&bytes), WallTime(id.into()));
        let outcome = async {
            upload.write(&bytes).await?;
            upload.publish(info, &condition).await
        }
        .await;
        writing.end(outcome.as_ref().map(|()| true));
        if outcome.is_err() {
            upload.abandon().await;
        }
        outcome
    }

    /// The second part is sent twice, with other bytes. The completion names one of them, and may choose it before the other is sent.
    pub(super) async fn put_in_parts(&self, key: usize, id: u32) -> Result<(), Error> {
        let upload = self
            .bucket()
            .begin_multipart(KEYS[key], Multipart::new(WallTime(0), Attributes::default()))
            .await?;
        let parts = [(1, bytes_of(id, 100)), (2, bytes_of(id + 1, 40)), (2, bytes_of(id + 2, 40))];
        let (early, late) = parts.split_at(if id.is_multiple_of(16) { 2 } else { 3 });
        self.send_parts(key, upload, early).await?;
        let chosen = [&parts[0], &parts[1 + id as usize / 4 % 2]];
        let (wanted, whole) = (
            chosen.map(|(number, bytes)| (*number, Etag::of(bytes))),
            Bytes::from(chosen.map(|it| &it.1[..]).concat()),
        );
        self.observations.contents.borrow_mut().extend([(id, whole.clone()), (id + 1, whole)]);
        let first = self.complete(key, (upload, &wanted), late, id).await;
        self.sleep(u64::from(id * 7 % 500)).await;
        let is_written_again = self.complete(key, (upload, &wanted), &[], id + 1).await == Ok(true);
        self.checks().lines.expect(!(first.is_ok() && is_written_again), || {
            format!("the completion {id} is done twice")
        });
        first.map(drop)
    }

    async fn send_parts(
        &self,
        key: usize,
        upload: Id,
        parts: &[(u16, Bytes)],
    ) -> Result<(), Error> {
        for (number, bytes) in parts {
            let (mut part, _) = self.bucket().upload_part(KEYS[key], upload, *number, None).await?;
            part.write(bytes).await?;
            part.finish_part(Etag::of(bytes), None, WallTime(0)).await?;
        }
        Ok(())
    }

    /// Returns whether this call has written the object. The `late` parts are sent after the choice.
    async fn complete(
        &self,
        key: usize,
        (upload, wanted): (Id, &[(u16, Etag)]),
        late: &[(u16, Bytes)],
        id: u32,
    ) -> Result<bool, Error> {
        let (began_us, writing) = (self.now_us(), self.begin_write(key, id, None, Held::Value(id)));
        let complete = async {
            match self.bucket().choose_parts(KEYS[key], upload, wanted).await? {
                Completion::Ready(chosen) => {
                    self.send_parts(key, upload, late).await?;
                    self.bucket()
                        .complete(*chosen, None, WallTime(id.into()), &Condition::default())
                        .await
                }
                Completion::Done(info) => Ok(*info),
            }
        };
        let outcome = complete.await.map(|info| number_of(&info));
        writing.end(outcome.as_ref().map(|written| *written == id));
        if let Some(earlier) = outcome.as_ref().ok().filter(|it| **it != id) {
            self.note_reading(key, (id, began_us), Held::Value(*earlier), Source::Key);
        }
        outcome.map(|written| written == id)
    }

    pub(super) async fn delete(&self, key: usize, id: u32, guard: Guard) -> Result<(), Error> {
        let (condition, before) = self.condition(key, id, guard).await?;
        let (began_us, writing) = (
            self.now_us(),
            self.begin_write(key, id, before.filter(|it| *it != Held::Nothing), Held::Nothing),
        );
        let outcome = self.bucket().delete(KEYS[key], &condition).await;
        writing.end(outcome.as_ref().copied());
        if matches!(outcome, Ok(false) | Err(Error::NoObject)) {
            self.note_reading(key, (id, began_us), Held::Nothing, Source::Key);
        }
        outcome.map(drop)
    }

    /// Reads an object, or a range of it, and compares its bytes. Returns the object.
    pub(super) async fn get(
        &self,
        key: usize,
        id: u32,
        is_slow: bool,
    ) -> Result<Option<Object>, Error> {
        let (step_ms, mut last_us) = (self.tuning.grace_ms / 6, self.now_us());
        let Some(object) = self.head(key, id).await? else { return Ok(None) };
        let (written, start) =
            (number_of(&object.info), if id % 12 == 4 { object.info.size / 3 } else { 0 });
        let (mut bytes, mut is_timely) = (Vec::new(), self.is_time_steady);
        let mut note_progress = || {
            is_timely &=
                self.now_us() - std::mem::replace(&mut last_us, self.now_us()) < 1_500 * step_ms
        };
        let read = async {
            let mut reader = self.bucket().read(&object, start..object.info.size).await?;
            while let Some(piece) = reader.next().await? {
                bytes.extend(piece);
                note_progress();
                self.sleep(if is_slow { step_ms } else { 0 }).await;
            }
            Ok(())
        };
        let outcome = read.await;
        note_progress();
        let is_missing = matches!(outcome, Err(Error::Missing(_) | Error::Unreadable(_)));
        // A number never returns. So if the key still has it, the manifest has named the chunk all the time.
        let is_named = is_missing
            && self.head(key, id).await?.is_some_and(|it| number_of(&it.info) == written);
        self.checks().chunks.expect(!is_named, || {
            format!("get {id}: the object of write {written} is not readable: {outcome:?}")
        });
        if is_timely && !is_named && !self.link.has_failed() {
            self.checks().readers.expect(!is_missing, || {
                format!("get {id} was in time, and has lost a chunk of write {written}")
            });
        }
        let expected =
            self.observations.contents.borrow().get(&written).map(|it| it.slice(start as usize..));
        let is_right = expected
            .is_some_and(|it| if outcome.is_ok() { it == bytes } else { it.starts_with(&bytes) });
        self.checks()
            .lines
            .expect(is_right, || format!("get {id} returns {bytes:?} for write {written}"));
        outcome.map(|()| Some(object))
    }

    pub(super) async fn list(&self, id: u32, is_of_top: bool, is_last: bool) -> Result<(), Error> {
        let (began_us, mut range, mut listed) =
            (self.now_us(), ListingRange::default(), Vec::new());
        (range.delimiter, range.limit) =
            (if is_of_top { "/" } else { "" }.to_owned(), 1 + id as usize / 4 % 5);
        loop {
            let listing = self.bucket().list(&range).await?;
            let (objects, first) = (
                listing.objects.iter().map(|it| (it.key.clone(), Some(number_of(&it.info)))),
                listed.len(),
            );
            listed.extend(objects.chain(listing.prefixes.into_iter().map(|it| (it, None))));
            listed[first..].sort();
            let Some(next) = listing.next else { break };
            range.after = next;
        }
        self.checks().listings.expect(listed.is_sorted_by(|a, b| a.0 < b.0), || {
            format!("listing {id} returns {listed:?}")
        });
        self.note_listing((id, began_us), &listed, is_last);
        Ok(())
    }

    pub(super) async fn close(&self, id: u32) -> Result<(), Error> {
        let began_us = self.now_us();
        self.directory.close().await?;
        self.observations.is_closed.set(true);
        self.count("closed");
        self.note_listing((id, began_us), &[], false);
        Ok(())
    }

    pub(super) fn bucket(&self) -> Bucket {
        Bucket::new(self.directory.clone(), self.table.code()).with_exact_times()
    }

    /// The bucket as another cluster shows it.
    pub(super) fn bucket_in(&self, cluster: impl Cluster + 'static) -> Bucket {
        let directory =
            Directory::new(Arc::new(cluster), self.table.id, self.tuning, Default::default());
        Bucket::new(directory, self.table.code())
    }

    /// Reads an object without a trace in the history. Bytes that nobody has written are [`Error::Unreadable`].
    pub(super) async fn verify(&self, bucket: &Bucket, key: &str) -> Result<Option<Object>, Error> {
        let Some(object) = bucket.head(key).await? else { return Ok(None) };
        let (mut reader, mut bytes) = (bucket.read(&object, 0..u64::MAX).await?, Vec::new());
        while let Some(piece) = reader.next().await? {
            bytes.extend(piece);
        }
        match self.observations.contents.borrow().get(&number_of(&object.info))
            == Some(&bytes.into())
        {
            true => Ok(Some(object)),
            false => Err(Error::Unreadable("the object")),
        }
    }

    /// The condition of a write, and what the key holds if that is true.
    async fn condition(
        &self,
        key: usize,
        id: u32,
        guard: Guard,
    ) -> Result<(Condition, Option<Held>), Error> {
        if guard == Guard::Any {
            return Ok((Condition::default(), None));
        }
        Ok(match self.head(key, id).await? {
            Some(object) => {
                (Condition::unchanged(&object.info), Some(Held::Value(number_of(&object.info))))
            }
            None => (Condition::absent(), Some(Held::Nothing)),
        })
    }

    async fn head(&self, key: usize, id: u32) -> Result<Option<Object>, Error> {
        let (began_us, was_closed) = (self.now_us(), self.observations.is_closed.get());
        let object = self.bucket().head(KEYS[key]).await?;
        self.note_reading(
            key,
            (id, began_us),
            object.as_ref().map_or(Held::Nothing, |it| Held::Value(number_of(&it.info))),
            Source::Key,
        );
        self.checks().lines.expect(!was_closed || object.is_none(), || {
            format!("the bucket was deleted as empty, and has {object:?}")
        });
        Ok(object)
    }
}

fn number_of(info: &ObjectInfo) -> u32 {
    u32::try_from(info.modified.0).expect("the time of an object is the number of its write")
}

/// Each chunk of each write has bytes of its own.
fn bytes_of(id: u32, size: u32) -> Bytes {
    let chunks = (0..).flat_map(|number| {
        format!("{id:>8}.{number:>width$}", width = CHUNK_BYTES as usize - 9).into_bytes()
    });
    chunks.take(size as usize).collect()
}
