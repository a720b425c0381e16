//! The table of uploads: the record of each upload, and what belongs to it.
//!
//! | partition key | sort key | value |
//! |---|---|---|
//! | `u` and the id of an upload | | [`Record`] |
//! | the same | the id of an attempt | [`Attempt`], in a multipart upload |
//! | `open` | the key of an object, and the id of an upload | nothing; lists the multipart uploads that may be open |
//! | `notes` | a time, and the id of an upload | nothing; asks the worker to examine the upload then |
//!
//! Invariant: a record that has been closed is never open again. The time at which a record was written is that of its last activity,
//! or the beginning of its grace period.

use bytes::Bytes;
use quoit_protocol::Key;
use quoit_ring::WallTime;
use serde::{Deserialize, Serialize};

use super::{Attributes, Bucket, Part};
use crate::format::Stored;
use crate::table::{Held, key_of};
use crate::{Error, Id};

pub(super) const OPEN: Bytes = Bytes::from_static(b"open");
pub(crate) const NOTES: Bytes = Bytes::from_static(b"notes");
pub(super) const RECORD_TAG: u8 = b'u';

/// The record of an upload. It is written before the first chunk, and deleted after the last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The key of the object.
    pub(super) key: String,
    pub(super) state: State,
    pub(super) chunk_bytes: u32,
    /// Unless the upload has parts: a number that is greater than those of all its chunks.
    pub(super) chunks: u32,
    pub(super) multipart: Option<Multipart>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    /// The upload may be published.
    Open,
    /// Only a writer that has found the record open may still publish the upload.
    Closed,
    /// The key is fenced, so all chunks but these are dead. They stay for the grace period.
    Dead(Kept),
    /// The grace period is over.
    Deleting(Kept),
}

/// The chunks of an upload that a manifest names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kept {
    Nothing,
    All,
    /// The attempt with the list of parts, and the attempts in this list.
    Listed(Id),
}

/// What the writer has said at the beginning of a multipart upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Multipart {
    /// When the upload began, by the cluster's clock. A writer's time that differs from this clock by more than 20 s is replaced.
    pub initiated: WallTime,
    /// The attributes of the object.
    pub attributes: Attributes,
    /// The algorithm of the parts' checksums, and whether the object's checksum is that of its bytes, and not of these checksums.
    pub checksum: Option<(String, bool)>,
}

/// One attempt to write a part, or the list of parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// A number that is greater than those of all its chunks.
    pub(super) chunks: u32,
    /// Set once all chunks of a part are durable.
    pub(super) part: Option<Part>,
}

impl Stored for Record {
    const NAME: &'static str = "the record of the upload";

    fn is_valid(&self) -> bool {
        self.chunk_bytes > 0
    }
}

impl Stored for Attempt {
    const NAME: &'static str = "a part of the upload";
}

impl Multipart {
    /// An upload that begins now, without checksums.
    pub fn new(initiated: WallTime, attributes: Attributes) -> Self {
        Self { initiated, attributes, checksum: None }
    }
}

impl Bucket {
    /// Reads the record of an upload.
    ///
    /// # Errors
    /// [`Error::NoUpload`] unless the record is open and has this key.
    pub(super) async fn open_record(&self, key: &str, upload: Id) -> Result<(Record, Held), Error> {
        let held = self.uploads.get(record_key(upload)).await?;
        let record = held.decode::<Record>()?.filter(|it| it.state == State::Open && it.key == key);
        Ok((record.ok_or(Error::NoUpload)?, held))
    }

    /// Gives a record another state if it is unchanged. Returns whether it was.
    pub(super) async fn set_state(
        &self,
        upload: Id,
        (record, held): (&Record, &Held),
        state: State,
    ) -> Result<bool, Error> {
        let next = Record { state, ..record.clone() };
        let is_done =
            self.uploads.set_if(record_key(upload), Some(next.encode()), held.unchanged()).await?;
        if is_done
            && record.multipart.is_some()
            && record.state == State::Open
            && state != State::Open
        {
            // Listings skip a row that is left, and the worker's pass deletes it.
            let _ = self.uploads.set(open_key(&record.key, upload), None).await;
        }
        Ok(is_done)
    }

    /// Asks the worker to close and examine an upload at a time, in milliseconds.
    pub(crate) async fn note(&self, upload: Id, at_ms: u64) -> Result<(), Error> {
        let sort = [&at_ms.to_be_bytes()[..], &upload.to_bytes()].concat().into();
        self.uploads.set(Key { partition: NOTES, sort }, Some(Bytes::new())).await
    }
}

pub(super) fn record_key(upload: Id) -> Key {
    key_of(upload.tagged(RECORD_TAG))
}

pub(super) fn attempt_key(upload: Id, attempt: Id) -> Key {
    Key { partition: upload.tagged(RECORD_TAG), sort: Bytes::copy_from_slice(&attempt.to_bytes()) }
}

/// The row of an open upload. Such rows sort by the key, and then by the id.
pub(super) fn open_key(key: &str, upload: Id) -> Key {
    Key { partition: OPEN, sort: [&escaped(key)[..], &[0, 0], &upload.to_bytes()].concat().into() }
}

/// A key in which no two zero bytes follow each other. That keeps the order of keys.
pub(super) fn escaped(key: &str) -> Vec<u8> {
    key.bytes().flat_map(|byte| [byte, 1].into_iter().take(if byte == 0 { 2 } else { 1 })).collect()
}

/// The key of the object and the id in the sort key of a row of [`open_key`].
pub(super) fn of_open_row(sort: &[u8]) -> Option<(String, Id)> {
    let key = str::from_utf8(sort.get(..sort.len().checked_sub(Id::BYTES + 2)?)?).ok()?;
    Some((key.replace("\0\u{1}", "\0"), upload_at_end(sort)?))
}

/// The id of the upload at the end of a sort key.
pub(crate) fn upload_at_end(sort: &[u8]) -> Option<Id> {
    Id::from_bytes(sort.last_chunk::<{ Id::BYTES }>()?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_rows_of_open_uploads_sort_by_key_and_id(rows in [("[\\x00\\x01a]{1,4}", any::<[u8; 16]>()), ("[\\x00\\x01a]{1,4}", any::<[u8; 16]>())]) {
            let rows = rows.map(|(key, id)| (key, Id::from_bytes(&id).unwrap()));
            let sorts = rows.each_ref().map(|(key, id)| open_key(key, *id).sort);
            prop_assert_eq!(sorts[0].cmp(&sorts[1]), rows[0].cmp(&rows[1]));
            prop_assert_eq!(of_open_row(&sorts[0]), Some(rows[0].clone()));
        }
    }
}
