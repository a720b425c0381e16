//! Copies an object with its ETag and its parts. A restore also keeps the time, and reads its source from a snapshot.
//!
//! The copy is a new upload. Under the old id, a worker that is still deleting the old chunks could delete the new ones.

use quoit_ring::WallTime;

use super::{Bucket, Completion, Condition, Multipart, Object, Upload};
use crate::{Error, Id};

impl Bucket {
    /// Writes an object of `source` under a key, if the key meets a condition. `now` is the beginning of the upload: with the object's
    /// own time, a lifecycle rule would take the upload for an old one, and abort it.
    ///
    /// # Errors
    /// [`Error::Missing`] if the source lacks a chunk, [`Error::ConditionFalse`], or any error of a request.
    pub async fn restore(
        &self,
        source: &Self,
        object: &Object,
        key: &str,
        now: WallTime,
        condition: &Condition,
    ) -> Result<(), Error> {
        let is_in_parts = object.info.etag.parts().is_some();
        let now = if is_in_parts { self.read_time(key, now).await? } else { now };
        self.clone().with_exact_times().write_copy(source, object, key, now, condition).await
    }

    /// Like [`Bucket::restore`], but the copy is a new object, whose age begins now.
    ///
    /// # Errors
    /// The same as those of a restore.
    pub async fn copy_with_parts(
        &self,
        source: &Self,
        object: &Object,
        key: &str,
        now: WallTime,
        condition: &Condition,
    ) -> Result<(), Error> {
        let mut object = object.clone();
        object.info.modified = now;
        self.write_copy(source, &object, key, now, condition).await
    }

    async fn write_copy(
        &self,
        source: &Self,
        object: &Object,
        key: &str,
        now: WallTime,
        condition: &Condition,
    ) -> Result<(), Error> {
        if object.info.etag.parts().is_some() {
            let multipart = Multipart::new(now, object.info.attributes.clone());
            let upload = self.begin_multipart(key, multipart).await?;
            let restored = self.restore_parts((key, upload), source, object, condition).await;
            if restored.is_err() {
                let _ = self.abort(key, upload).await;
            }
            return restored;
        }
        let mut upload = self.upload(key, Some(object.info.size))?;
        let restored = match copy(source, object, 0..object.info.size, &mut upload).await {
            Ok(()) => upload.publish(object.info.clone(), condition).await,
            failed => failed,
        };
        if restored.is_err() {
            upload.abandon().await;
        }
        restored
    }

    async fn restore_parts(
        &self,
        (key, upload): (&str, Id),
        source: &Self,
        object: &Object,
        condition: &Condition,
    ) -> Result<(), Error> {
        let (mut wanted, mut offset) = (Vec::new(), 0);
        for part in source.parts_of(object).await? {
            let (mut writing, _) =
                self.upload_part(key, upload, part.number, Some(part.size)).await?;
            copy(source, object, offset..offset + part.size, &mut writing).await?;
            writing.finish_part(part.etag, part.checksum, part.modified).await?;
            wanted.push((part.number, part.etag));
            offset += part.size;
        }
        match self.choose_parts(key, upload, &wanted).await? {
            Completion::Ready(chosen) => self
                .complete(*chosen, object.info.checksum.clone(), object.info.modified, condition)
                .await
                .map(drop),
            Completion::Done(_) => Ok(()),
        }
    }
}

async fn copy(
    source: &Bucket,
    object: &Object,
    range: std::ops::Range<u64>,
    upload: &mut Upload,
) -> Result<(), Error> {
    let mut reader = source.read(object, range).await?;
    while let Some(bytes) = reader.next().await? {
        upload.write(&bytes).await?;
    }
    Ok(())
}
