//! Buckets of objects (`internals/objects.md`). An object is a small **manifest** in an ordered table, and immutable **chunks**. One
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
//! | `restoring` | copies an object with its parts |
//! | `time` | keeps a wrong clock out of the times of objects |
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
mod time;
mod upload;

use bytes::Bytes;
use futures_util::future::{join, try_join};
use quoit_protocol::change::{Changed, KeyAction, KeyCondition};
use quoit_ring::{Code, Companion};

pub use self::attributes::{Attributes, Checksum, HEADERS};
pub use self::condition::{Condition, Tags};
pub use self::etag::{Etag, EtagHasher};
pub use self::listing::{Listing, ListingRange, UploadListing};
use self::manifest::{Content, Manifest};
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
/// Number of lost races after which a delete without a condition takes whichever object the key has. The delete then does not learn
/// which upload has died, so the chunks may stay until the worker's pass.
const DELETE_RACES_MAX: u32 = RACES_MAX / 2;

/// A bucket with its hidden tables.
#[derive(Debug, Clone)]
pub struct Bucket {
    pub(crate) directory: Directory,
    pub(crate) uploads: Table,
    pub(crate) chunks: Table,
    code: Option<Code>,
    has_exact_times: bool,
}

impl Bucket {
    /// The bucket whose manifests are the values of this ordered table. `code` must be that of the cluster record.
    pub fn new(directory: Directory, code: Option<Code>) -> Self {
        let [uploads, chunks] =
            [Companion::Uploads, Companion::Chunks].map(|it| directory.keys.companion(it));
        Self { directory, uploads, chunks, code, has_exact_times: false }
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
            let takes_any = condition.is_empty() && race >= DELETE_RACES_MAX;
            let expected = if takes_any { KeyCondition::Present } else { held.unchanged() };
            let changed = self.commit(&bytes, expected, KeyAction::Delete).await?;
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
        info: ObjectInfo,
        content: Content,
        condition: &Condition,
    ) -> Result<Manifest, Error> {
        let mut manifest = Manifest { info, content, is_unconditional: condition.is_empty() };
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
            manifest.info.modified = self.corrected(manifest.info.modified, &held);
            let changed =
                self.commit(&bytes, held.unchanged(), KeyAction::put(manifest.encode())).await?;
            if changed.is_done {
                self.note_replaced(present.as_ref(), &changed).await;
                return Ok(manifest);
            }
            if is_overtaken(&manifest, &held, &changed) {
                self.note_replaced(Some(&manifest), &changed).await;
                return Ok(manifest);
            }
            self.uploads.back_off(race).await;
        }
        Err(Error::Contended)
    }

    async fn read_manifest(&self, key: &str) -> Result<Held, Error> {
        self.directory.keys.get(key_of(key.to_owned())).await
    }

    /// Changes a manifest if it is as expected. An unknown outcome is resolved by the id of the change, where that is possible.
    async fn commit(
        &self,
        key: &Bytes,
        expected: KeyCondition,
        action: KeyAction,
    ) -> Result<Box<Changed>, Error> {
        let mut outcome = self.directory.send(key, expected.clone(), action.clone(), None).await;
        for _ in 0..REPETITIONS_MAX {
            let Err(Error::Unknown { change: id @ Some(_), .. }) = outcome else { break };
            match self.directory.send(key, expected.clone(), action.clone(), id).await {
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

/// Whether a put whose write was refused counts as done just before the put that has won, and as replaced by that put at once.
///
/// Neither put may have a condition: the winner's condition was true of the object before, and might be false of the loser's object.
fn is_overtaken(own: &Manifest, read: &Held, refusal: &Changed) -> bool {
    let Some(found) = refusal.value.as_ref().filter(|_| own.is_unconditional) else { return false };
    // A worker's fence writes the same bytes again. Their put may have ended before this put began.
    if read.value().as_ref() == Some(&found.value) {
        return false;
    }
    Manifest::decode(&found.value).is_ok_and(|winner| {
        let is_same_upload = own.upload().is_some() && winner.upload() == own.upload();
        winner.is_unconditional && !is_same_upload
    })
}
