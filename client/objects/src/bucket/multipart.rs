//! Uploads in parts. One record covers all parts, and each attempt to send a part has a row under it. A completion chooses among the
//! attempts, stores their list as one more chunk, and publishes a manifest that names this list.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_protocol::change::KeyCondition;
use quoit_ring::{HybridTime, WallTime};

use super::chunk::ChunkId;
use super::manifest::{Content, Manifest, PartList};
use super::record::{Attempt, RECORD_TAG, Record, State, open_key, record_key};
use super::{Bucket, Checksum, Condition, Etag, Multipart, ObjectInfo, Part, Upload};
use crate::directory::check_key;
use crate::format::Stored;
use crate::table::{PAGE_ROWS, RACES_MAX};
use crate::{Cursor, Error, Id};

/// The greatest number of a part.
pub const PARTS_MAX: u16 = 10_000;
/// Number of bits of the time at the beginning of an upload's id. So the uploads of a key are listed by their age.
const TIME_BITS: u32 = 48;

/// The first step of a completion.
#[derive(Debug)]
pub enum Completion {
    /// The parts exist. Pass them to [`Bucket::complete`].
    Ready(Box<Chosen>),
    /// An earlier call has completed the upload with these parts, and the object is still there.
    Done(Box<ObjectInfo>),
}

/// The parts that are to become an object.
#[derive(Debug)]
pub struct Chosen {
    /// What the writer has said at the beginning.
    pub multipart: Multipart,
    parts: Vec<Part>,
    key: String,
    upload: Id,
    chunk_bytes: u32,
}

impl Chosen {
    /// The parts, in order.
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }
}

/// The row of an attempt.
pub(super) struct AttemptRow {
    pub(super) id: Id,
    pub(super) attempt: Attempt,
    written: HybridTime,
}

impl Bucket {
    /// Begins a multipart upload, and returns its id.
    ///
    /// # Errors
    /// [`Error::Invalid`], or any error of a request.
    pub async fn begin_multipart(&self, key: &str, mut multipart: Multipart) -> Result<Id, Error> {
        check_key(key.as_bytes())?;
        multipart.attributes.check()?;
        multipart.initiated = self.read_time(key, multipart.initiated).await?;
        let upload = Id::draw_after(multipart.initiated.0, TIME_BITS, &*self.uploads.cluster);
        let chunk_bytes = self.directory.tuning.chunk_bytes;
        let record = Record {
            key: key.to_owned(),
            state: State::Open,
            chunk_bytes,
            chunks: 0,
            multipart: Some(multipart),
        };
        if !self
            .uploads
            .set_if(record_key(upload), Some(record.encode()), KeyCondition::Absent)
            .await?
        {
            return Err(Error::Contended);
        }
        self.uploads.set(open_key(key, upload), Some(Bytes::new())).await?;
        Ok(upload)
    }

    /// Begins to write a part. Also returns what the writer has said at the beginning of the upload.
    ///
    /// # Errors
    /// [`Error::NoUpload`], [`Error::Invalid`], or any error of a request.
    pub async fn upload_part(
        &self,
        key: &str,
        upload: Id,
        number: u16,
        expected_size: Option<u64>,
    ) -> Result<(Upload, Multipart), Error> {
        if !(1..=PARTS_MAX).contains(&number) {
            return Err(Error::Invalid(format!("the number of a part is from 1 to {PARTS_MAX}")));
        }
        let (record, held) = self.open_record(key, upload).await?;
        let multipart = record.multipart.clone().ok_or(Error::NoUpload)?;
        if held.age_ms() >= self.directory.tuning.multipart_ms / 8 {
            // If this fails, another part has renewed the record, or the upload has ended.
            self.set_state(upload, (&record, &held), State::Open).await?;
        }
        Ok((self.begin_attempt(key, upload, number, record.chunk_bytes, expected_size), multipart))
    }

    /// The latest finished attempt of each part, ascending by number.
    ///
    /// # Errors
    /// [`Error::NoUpload`], or any error of a read.
    pub async fn list_parts(&self, key: &str, upload: Id) -> Result<(Multipart, Vec<Part>), Error> {
        let multipart = self.open_record(key, upload).await?.0.multipart.ok_or(Error::NoUpload)?;
        Ok((multipart, self.latest_parts(upload, |_| true).await?.into_values().collect()))
    }

    /// Finds the parts with these numbers and ETags.
    ///
    /// # Errors
    /// [`Error::NoUpload`], [`Error::NoPart`], [`Error::PartOrder`], [`Error::PartTooSmall`], or any error of a read.
    pub async fn choose_parts(
        &self,
        key: &str,
        upload: Id,
        wanted: &[(u16, Etag)],
    ) -> Result<Completion, Error> {
        if wanted.is_empty() || !wanted.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(Error::PartOrder);
        }
        let record = match self.open_record(key, upload).await {
            Err(Error::NoUpload) => {
                let etag = Etag::of_parts(wanted.iter().map(|(_, etag)| *etag));
                return Ok(Completion::Done(Box::new(self.completed(key, upload, etag).await?)));
            }
            found => found?.0,
        };
        let is_wanted = |part: &Part| {
            wanted
                .binary_search_by_key(&part.number, |it| it.0)
                .is_ok_and(|at| wanted[at].1 == part.etag)
        };
        let mut found = self.latest_parts(upload, is_wanted).await?;
        let parts =
            wanted.iter().map(|(number, _)| found.remove(number).ok_or(Error::NoPart(*number)));
        let parts = parts.collect::<Result<Vec<Part>, Error>>()?;
        if let Some(small) = parts[..parts.len() - 1]
            .iter()
            .find(|it| it.size < self.directory.tuning.part_bytes_min)
        {
            return Err(Error::PartTooSmall(small.number));
        }
        let (multipart, chunk_bytes) =
            (record.multipart.ok_or(Error::NoUpload)?, record.chunk_bytes);
        Ok(Completion::Ready(Box::new(Chosen {
            multipart,
            parts,
            key: key.to_owned(),
            upload,
            chunk_bytes,
        })))
    }

    /// Publishes the object that consists of some parts, if the key meets a condition. Otherwise the upload stays open.
    ///
    /// # Errors
    /// [`Error::ConditionFalse`], [`Error::NoObject`], [`Error::NoUpload`], or any error of a write.
    pub async fn complete(
        &self,
        chosen: Chosen,
        checksum: Option<Checksum>,
        modified: WallTime,
        condition: &Condition,
    ) -> Result<ObjectInfo, Error> {
        let Chosen { multipart, parts, key, upload, chunk_bytes } = chosen;
        let (size, etag) =
            (parts.iter().map(|it| it.size).sum(), Etag::of_parts(parts.iter().map(|it| it.etag)));
        let info = ObjectInfo { size, etag, modified, attributes: multipart.attributes, checksum };
        // The list is a single chunk, whatever its size.
        let bytes = PartList(parts).encode();
        let list = Id::draw(&*self.uploads.cluster);
        let first = ChunkId { upload, attempt: list, number: 0 };
        let mut writing =
            Upload::new(self, &key, (first, Some(0)), u32::MAX, Some(bytes.len() as u64));
        writing.write(&bytes).await?;
        writing.flush().await?;
        let content = Content::Chunks { upload, chunk_bytes, list: Some(list) };
        let info = match self.publish(&key, info, content, condition).await {
            Err(Error::NoUpload) => return self.completed(&key, upload, etag).await,
            Ok(published) if published.info.etag != etag => return Err(Error::NoUpload),
            published => published?.info,
        };
        // While the record is open, a repetition of this call could bring the object back after its deletion.
        match self.close(&key, upload).await {
            Ok(()) | Err(Error::NoUpload) => Ok(info),
            Err(error) => Err(error.into_unknown()),
        }
    }

    /// Ends a multipart upload, and has the worker delete the parts that no object names.
    ///
    /// # Errors
    /// [`Error::NoUpload`], or any error of a request. After the latter, the upload may have ended.
    pub async fn abort(&self, key: &str, upload: Id) -> Result<(), Error> {
        self.close(key, upload).await
    }

    async fn close(&self, key: &str, upload: Id) -> Result<(), Error> {
        for race in 0..RACES_MAX {
            let (record, held) = self.open_record(key, upload).await?;
            if record.multipart.is_none() {
                return Err(Error::NoUpload);
            }
            if self.set_state(upload, (&record, &held), State::Closed).await? {
                let _ = self.note(upload, held.now_ms()).await;
                return Ok(());
            }
            self.uploads.back_off(race).await;
        }
        Err(Error::Contended)
    }

    /// The object of a key, if it is this upload with this ETag.
    async fn completed(&self, key: &str, upload: Id, etag: Etag) -> Result<ObjectInfo, Error> {
        check_key(key.as_bytes())?;
        let manifest = self.read_manifest(key).await?.decode::<Manifest>()?;
        manifest
            .filter(|it| it.upload() == Some(upload) && it.info.etag == etag)
            .map(|it| it.info)
            .ok_or(Error::NoUpload)
    }

    fn begin_attempt(
        &self,
        key: &str,
        upload: Id,
        number: u16,
        chunk_bytes: u32,
        expected_size: Option<u64>,
    ) -> Upload {
        let first = ChunkId { upload, attempt: Id::draw(&*self.uploads.cluster), number: 0 };
        Upload::new(self, key, (first, Some(number)), chunk_bytes, expected_size)
    }

    /// The parts that `is_wanted` accepts, by their numbers. If it accepts several with one number, the one that was finished last counts.
    async fn latest_parts(
        &self,
        upload: Id,
        is_wanted: impl Fn(&Part) -> bool,
    ) -> Result<BTreeMap<u16, Part>, Error> {
        let (mut latest, mut cursor) =
            (BTreeMap::<u16, (HybridTime, Part)>::new(), Cursor::default());
        while !cursor.is_finished() {
            for AttemptRow { attempt, written, .. } in
                self.next_attempts(upload, &mut cursor).await?
            {
                if let Some(part) = attempt.part.filter(&is_wanted)
                    && latest.get(&part.number).is_none_or(|(other, _)| *other < written)
                {
                    latest.insert(part.number, (written, part));
                }
            }
        }
        Ok(latest.into_iter().map(|(number, (_, part))| (number, part)).collect())
    }

    /// Reads the next rows of an upload's attempts.
    pub(super) async fn next_attempts(
        &self,
        upload: Id,
        cursor: &mut Cursor,
    ) -> Result<Vec<AttemptRow>, Error> {
        let page = self.uploads.page(&upload.tagged(RECORD_TAG), cursor, PAGE_ROWS).await?;
        // The record itself has no sort key.
        let rows = page
            .items
            .iter()
            .filter_map(|item| Some((Id::from_bytes(&item.key.sort)?, item.siblings.first()?)));
        rows.map(|(id, it)| {
            Ok(AttemptRow { id, attempt: Attempt::decode(&it.value)?, written: it.written })
        })
        .collect()
    }
}
