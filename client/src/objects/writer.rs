//! Writes an object or a part piece by piece, and computes its hashes on another thread meanwhile.

use bytes::Bytes;
use quoit_ring::WallTime;
use tokio::sync::oneshot;

use super::{
    Attributes, Checksum, Condition, Etag, EtagHasher, ObjectError, ObjectInfo, Part, Reader,
    Upload,
};

/// Number of bytes that another thread hashes at a time.
const BATCH_BYTES: usize = 512 << 10;
/// Maximum number of pieces in such a batch. Each may keep a larger buffer in memory.
const BATCH_PIECES_MAX: usize = 64;
/// Fewer bytes are hashed at once, which takes less time than a change of threads.
const INLINE_BYTES: usize = 32 << 10;

/// Further hashes that a [`Writer`] computes beside the ETag.
pub trait Digest: Send + 'static {
    /// Adds the next bytes.
    fn update(&mut self, bytes: &[u8]);
}

/// For programs that get the bytes in pieces, or that must check them before anybody sees them. If a writer is dropped, the nodes delete
/// what it has written.
#[derive(Debug)]
pub struct Writer<D> {
    upload: Unfinished,
    /// The pieces that are not hashed yet, and their size.
    batch: Vec<Bytes>,
    batch_bytes: usize,
    /// The hashes, unless `job` has them.
    hashes: Option<(EtagHasher, D)>,
    job: Option<oneshot::Receiver<(EtagHasher, D)>>,
}

/// An object or a part whose bytes are complete, and that nobody sees yet.
#[derive(Debug)]
pub struct Staged {
    upload: Unfinished,
    etag: Etag,
}

/// An upload that is abandoned when this value is dropped.
#[derive(Debug)]
struct Unfinished(Option<Upload>);

impl Digest for () {
    fn update(&mut self, _: &[u8]) {}
}

impl<D: Digest> Writer<D> {
    /// A writer for [`Objects::upload`](super::Objects::upload) or [`Objects::upload_part`](super::Objects::upload_part).
    pub fn new(upload: Upload, digest: D) -> Self {
        let hashes = Some((EtagHasher::default(), digest));
        Self {
            upload: Unfinished(Some(upload)),
            batch: Vec::new(),
            batch_bytes: 0,
            hashes,
            job: None,
        }
    }

    /// Adds the next bytes. After an error, or if the future is dropped, the writer must not be used any more.
    ///
    /// # Errors
    /// Any error of a request.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), ObjectError> {
        self.batch_bytes += bytes.len();
        self.batch.push(bytes.clone());
        if self.batch_bytes >= BATCH_BYTES || self.batch.len() >= BATCH_PIECES_MAX {
            self.hash_batch().await;
        }
        self.upload.get().write(&bytes).await
    }

    /// See [`Upload::set_ahead`].
    #[doc(hidden)]
    pub fn set_ahead(&mut self, chunks: usize) {
        self.upload.get().set_ahead(chunks);
    }

    /// Adds all bytes of a reader, and finishes.
    ///
    /// # Errors
    /// Any error of a request.
    pub async fn copy(mut self, mut reader: Reader) -> Result<(Staged, D), ObjectError> {
        while let Some(bytes) = reader.next().await? {
            self.write(bytes).await?;
        }
        Ok(self.finish().await)
    }

    /// Ends the bytes, and returns their hashes.
    pub async fn finish(mut self) -> (Staged, D) {
        self.hash_batch().await;
        let (etag, digest) = self.take_hashes().await;
        (Staged { upload: self.upload, etag: etag.finish() }, digest)
    }

    /// Like dropping the writer, but waits until the nodes know. For programs that end soon.
    pub async fn abandon(self) {
        self.upload.abandon().await;
    }

    async fn hash_batch(&mut self) {
        let ((mut etag, mut digest), batch) =
            (self.take_hashes().await, std::mem::take(&mut self.batch));
        let hash = move || {
            for bytes in batch {
                etag.update(&bytes);
                digest.update(&bytes);
            }
            (etag, digest)
        };
        match std::mem::take(&mut self.batch_bytes) {
            ..INLINE_BYTES => self.hashes = Some(hash()),
            _ => {
                let (sender, job) = oneshot::channel();
                self.upload.get().cluster().compute(Box::new(|| _ = sender.send(hash())));
                self.job = Some(job);
            }
        }
    }

    async fn take_hashes(&mut self) -> (EtagHasher, D) {
        match self.job.take() {
            Some(job) => job.await.expect("hashing does not panic, and the runtime runs"),
            None => self.hashes.take().expect("no earlier call was dropped"),
        }
    }
}

impl Staged {
    /// The hash of the bytes.
    pub fn etag(&self) -> Etag {
        self.etag
    }

    /// Makes the object visible, if its key meets a condition. `modified` is the present time; the cluster's clock corrects a wrong one.
    ///
    /// # Errors
    /// [`ObjectError::ConditionFalse`], [`ObjectError::NoObject`], or any error of a write.
    ///
    /// # Panics
    /// If this is a part.
    pub async fn publish(
        mut self,
        attributes: Attributes,
        checksum: Option<Checksum>,
        modified: WallTime,
        condition: &Condition,
    ) -> Result<ObjectInfo, ObjectError> {
        let mut info = ObjectInfo::new(self.upload.get().size(), self.etag, modified);
        (info.attributes, info.checksum) = (attributes, checksum);
        let outcome = self.upload.get().publish_and_describe(info, condition).await;
        self.upload.end(outcome).await
    }

    /// Makes the part available for the completion of its upload.
    ///
    /// # Errors
    /// [`ObjectError::NoUpload`], or any error of a request.
    ///
    /// # Panics
    /// If this is no part.
    pub async fn finish_part(
        mut self,
        checksum: Option<Checksum>,
        modified: WallTime,
    ) -> Result<Part, ObjectError> {
        let outcome = self.upload.get().finish_part(self.etag, checksum, modified).await;
        self.upload.end(outcome).await
    }
}

impl Unfinished {
    fn get(&mut self) -> &mut Upload {
        self.0.as_mut().expect("it is taken only by functions that consume it")
    }

    async fn end<T>(mut self, outcome: Result<T, ObjectError>) -> Result<T, ObjectError> {
        match outcome {
            Ok(_) => self.0 = None,
            Err(_) => self.abandon().await,
        }
        outcome
    }

    async fn abandon(mut self) {
        if let Some(upload) = self.0.take() {
            upload.abandon().await;
        }
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(upload) = self.0.take_if(|it| it.has_begun()) {
            upload.cluster().spawn(Box::pin(upload.abandon()));
        }
    }
}
