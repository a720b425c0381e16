//! Buckets of objects (section 25 of the design). An object is a small **manifest** in an ordered table, and immutable **chunks**. One
//! conditional write of the manifest publishes it.
//!
//! Invariant 51: the puts, deletes and gets of one key are linearizable.
//!
//! | file | job |
//! |---|---|
//! | this one | reads, publishes and deletes manifests |
//! | `manifest`, `etag`, `attributes`, `condition` | what an object consists of, and the conditions on it |
//! | `record` | the record of an upload, and the other keys of the table of uploads |
//! | `chunk` | the keys and bytes of chunks |
//! | `upload` | writes the chunks of an object or a part |
//! | `multipart` | uploads in parts |
//! | `reading` | reads the chunks of an object |
//! | `listing` | lists objects and open uploads |
//! | `collection` | deletes the chunks that no object needs |
//! | `restoring` | copies an object exactly |
//! | `fragment`, `gathering` | the bytes of fragments, and how a chunk is read from them |
//! | `conversion`, `rebuilding` | write fragments: at first, and after a loss |

mod attributes;
mod chunk;
mod collection;
mod condition;
mod conversion;
mod etag;
pub(crate) mod fragment;
mod gathering;
mod listing;
pub(crate) mod manifest;
mod multipart;
mod reading;
mod rebuilding;
pub(crate) mod record;
mod restoring;
mod upload;

use bytes::Bytes;
use futures_util::future::{join, try_join};
use quoit_protocol::change::{Changed, KeyAction};
use quoit_ring::{Code, Companion};

pub use self::attributes::{Attributes, Checksum, HEADERS};
pub use self::condition::{Condition, Tags};
pub use self::etag::{Etag, EtagHasher};
pub use self::listing::{Listing, ListingRange, UploadListing};
use self::manifest::Manifest;
pub use self::manifest::{Object, ObjectInfo, Part};
pub use self::multipart::{Chosen, Completion, PARTS_MAX};
pub use self::reading::Reader;
pub use self::record::Multipart;
pub use self::upload::Upload;
use crate::directory::check_key;
use crate::format::Stored;
use crate::table::{Held, RACES_MAX, Table, key_of};
use crate::{Directory, Error};

/// How often the write of a manifest is repeated to learn its outcome.
const REPETITIONS_MAX: usize = 2;

/// A bucket with its hidden tables.
#[derive(Debug, Clone)]
pub struct Bucket {
    pub(crate) directory: Directory,
    pub(crate) uploads: Table,
    pub(crate) chunks: Table,
    code: Option<Code>,
}

impl Bucket {
    /// The bucket whose manifests are the values of this ordered table. `code` must be that of the cluster record.
    pub fn new(directory: Directory, code: Option<Code>) -> Self {
        let [uploads, chunks] =
            [Companion::Uploads, Companion::Chunks].map(|it| directory.keys.companion(it));
        Self { directory, uploads, chunks, code }
    }

    /// The ordered table of the manifests.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Reads the manifest of an object; `None` if the key has none.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn head(&self, key: &str) -> Result<Option<Object>, Error> {
        check_key(key.as_bytes())?;
        let read_at_ms = self.uploads.cluster.elapsed_ms();
        let manifest = self.read_manifest(key).await?.decode()?;
        Ok(manifest.map(|manifest| Object::new(key.to_owned(), manifest, read_at_ms)))
    }

    /// Deletes an object if it meets a condition. Returns whether the key had one.
    ///
    /// # Errors
    /// [`Error::ConditionFalse`], [`Error::NoObject`], or any error of a write.
    pub async fn delete(&self, key: &str, condition: &Condition) -> Result<bool, Error> {
        check_key(key.as_bytes())?;
        let bytes = Bytes::copy_from_slice(key.as_bytes());
        for race in 0..RACES_MAX {
            let (entry, held) =
                try_join(self.directory.entry(&bytes), self.read_manifest(key)).await?;
            let present: Option<Manifest> = held.decode()?;
            condition.check(present.as_ref().map(|it| &it.info))?;
            let Some(present) = present else { return Ok(false) };
            let changed = self.commit(&bytes, &held, KeyAction::Delete).await?;
            if changed.is_done {
                join(self.directory.remove(entry), self.note_replaced(Some(&present), &changed))
                    .await;
                return Ok(true);
            }
            self.uploads.back_off(race).await;
        }
        Err(Error::Contended)
    }

    /// Writes a manifest whose chunks are durable. Returns the manifest that names its upload: a rival may have completed the same one.
    async fn publish(
        &self,
        key: &str,
        manifest: Manifest,
        condition: &Condition,
    ) -> Result<Manifest, Error> {
        let (bytes, upload) = (Bytes::copy_from_slice(key.as_bytes()), manifest.upload());
        for race in 0..RACES_MAX {
            let held = self.read_manifest(key).await?;
            let present: Option<Manifest> = held.decode()?;
            if let Some(present) =
                present.as_ref().filter(|it| upload.is_some() && it.upload() == upload)
            {
                return Ok(present.clone());
            }
            condition.check(present.as_ref().map(|it| &it.info))?;
            if present.is_none() {
                self.directory.enter(&bytes).await?;
            }
            // The record is read after the manifest. A worker closes the record before it fences the key, so this write either comes
            // before the fence and is seen, or fails.
            if let Some(upload) = upload {
                self.open_record(key, upload).await?;
            }
            let changed = self.commit(&bytes, &held, KeyAction::put(manifest.encode())).await?;
            if changed.is_done {
                self.note_replaced(present.as_ref(), &changed).await;
                return Ok(manifest);
            }
            self.uploads.back_off(race).await;
        }
        Err(Error::Contended)
    }

    async fn read_manifest(&self, key: &str) -> Result<Held, Error> {
        self.directory.keys.get(key_of(key.to_owned())).await
    }

    /// Changes a manifest if it is unchanged. An unknown outcome is resolved by the id of the change, where that is possible.
    async fn commit(
        &self,
        key: &Bytes,
        held: &Held,
        action: KeyAction,
    ) -> Result<Box<Changed>, Error> {
        let mut outcome = self.directory.send(key, held.unchanged(), action.clone(), None).await;
        for _ in 0..REPETITIONS_MAX {
            let Err(Error::Unknown { change: id @ Some(_), .. }) = outcome else { break };
            match self.directory.send(key, held.unchanged(), action.clone(), id).await {
                // This attempt is not done, which says nothing about the earlier one.
                Err(error) if !error.is_unknown() => break,
                repeated => outcome = repeated,
            }
        }
        outcome.map(|it| it.answer)
    }

    /// Tells the worker of the upload whose manifest was replaced.
    async fn note_replaced(&self, replaced: Option<&Manifest>, changed: &Changed) {
        if let Some(upload) = replaced.and_then(Manifest::upload) {
            // A lost note only delays cleaning.
            let _ = self.note(upload, changed.time.wall().0).await;
        }
    }
}
