//! Copies one file or object, a piece at a time.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quoit_client::WallTime;
use quoit_client::objects::{
    Attributes, Bucket, Condition, Etag, EtagHasher, Object, ObjectError, Reader, Writer,
};
use quoit_client::runtime::Backoff;

use super::folder::{Download, Unfinished, path_in};
use super::plan::{End, Job};
use crate::clock::now_ms;
use crate::failure::CommandError;
use crate::output::for_stream;

/// Number of bytes that are read from a file at a time.
const PIECE_BYTES: u64 = 512 << 10;
/// The pauses before a transfer, or the read of a chunk, is tried again. Together they outlast the detection of a failed node.
fn pauses() -> impl Iterator<Item = Duration> {
    Backoff::new(700, 6_000).take(4)
}

/// What all transfers of a command share.
pub(super) struct Transfers {
    pub(super) content_type: Option<String>,
    pub(super) unfinished: Unfinished,
    /// Number of bytes that are copied or skipped.
    pub(super) done: AtomicU64,
}

/// Why an attempt has failed.
enum Failure {
    Cluster(ObjectError),
    Source(io::Error),
    Target(io::Error),
}

/// Counts the bytes of one attempt.
struct Counter<'a>(&'a AtomicU64, u64);

impl Transfers {
    /// Returns the number of bytes; `None` if the target had them already.
    pub(super) async fn run(&self, job: &Job<'_>) -> Result<Option<u64>, CommandError> {
        // A stream cannot be read again, and a download repeats single reads.
        let mut pauses =
            pauses().filter(|_| job.size.is_some() && matches!(job.target, End::Object(..)));
        let mut unknown = None;
        let failure = loop {
            let mut counter = Counter(&self.done, 0);
            let failure = match self.attempt(job, &mut counter).await {
                Ok(true) => return Ok(Some(counter.1)),
                Ok(false) => {
                    counter.add(job.size.unwrap_or(0));
                    return Ok(None);
                }
                Err(failure) => failure,
            };
            self.done.fetch_sub(counter.1, Ordering::Relaxed);
            match (failure, pauses.next()) {
                (Failure::Cluster(error), Some(pause)) if error.is_transient() => {
                    unknown = unknown.or(error.is_unknown().then_some(error));
                    tokio::time::sleep(pause).await;
                }
                // An earlier attempt may be done.
                (failure, _) => break unknown.map_or(failure, Failure::Cluster),
            }
        };
        Err(match failure {
            Failure::Cluster(error) => CommandError::from(error),
            Failure::Source(error) => CommandError::BadInput(format!("it cannot be read: {error}")),
            Failure::Target(error) if matches!(job.target, End::Standard) => {
                CommandError::output(error)
            }
            Failure::Target(error) if error.kind() == io::ErrorKind::InvalidInput => {
                CommandError::BadInput(error.to_string())
            }
            Failure::Target(error) => {
                CommandError::NotDone(format!("{} cannot be written: {error}", job.target))
            }
        }
        .prefixed(&job.source.to_string()))
    }

    /// Returns whether anything was copied.
    async fn attempt(&self, job: &Job<'_>, counter: &mut Counter<'_>) -> Result<bool, Failure> {
        match (&job.source, &job.target) {
            (End::Object(bucket, key), target) => {
                let object = patiently(async || bucket.head(key).await)
                    .await?
                    .ok_or(ObjectError::NoObject)?;
                match target {
                    End::Object(other, key) => copy((bucket, &object), (other, key), counter).await,
                    target => self.download((bucket, &object), target, counter).await,
                }
            }
            (End::File(path), End::Object(bucket, key)) => {
                if job.size.is_some()
                    && let Some(object) = bucket.head(key).await?
                    && is_equal(path, bucket, &object).await?
                {
                    return Ok(false);
                }
                self.upload(
                    File::open(path).map_err(Failure::Source)?,
                    job.size,
                    (bucket, key),
                    counter,
                )
                .await
            }
            (_, End::Object(bucket, key)) => {
                self.upload(
                    file_of(io::stdin()).map_err(Failure::Source)?,
                    None,
                    (bucket, key),
                    counter,
                )
                .await
            }
            _ => unreachable!("one end of each job is an object"),
        }
    }

    async fn upload(
        &self,
        mut file: File,
        size: Option<u64>,
        (bucket, key): (&Bucket, &str),
        counter: &mut Counter<'_>,
    ) -> Result<bool, Failure> {
        let media_type = self.content_type.as_deref().or(mime_guess::from_path(key).first_raw());
        let attributes = media_type.map(Attributes::of_type).unwrap_or_default();
        attributes.check()?;
        let mut writer = Writer::new(bucket.upload(key, size)?, ());
        let failure = loop {
            let read = blocking(move || {
                let mut piece =
                    Vec::with_capacity(size.unwrap_or(u64::MAX).min(PIECE_BYTES) as usize);
                (&file)
                    .take(PIECE_BYTES)
                    .read_to_end(&mut piece)
                    .map(|_| (file, Bytes::from(piece)))
            });
            let piece;
            (file, piece) = match read.await {
                Ok(read) => read,
                Err(error) => break Failure::Source(error),
            };
            if piece.is_empty() {
                writer
                    .finish()
                    .await
                    .0
                    .publish(attributes, None, WallTime(now_ms()), &Condition::default())
                    .await?;
                return Ok(true);
            }
            counter.add(piece.len() as u64);
            if let Err(error) = writer.write(piece).await {
                break error.into();
            }
        };
        writer.abandon().await;
        Err(failure)
    }

    async fn download(
        &self,
        (bucket, object): (&Bucket, &Object),
        target: &End<'_>,
        counter: &mut Counter<'_>,
    ) -> Result<bool, Failure> {
        let path = match target {
            End::InFolder(folder, name) => match path_in(folder, name).map_err(Failure::Target)? {
                None if object.info.size == 0 => return Ok(true),
                None => {
                    return Err(Failure::Target(io::Error::new(
                        io::ErrorKind::InvalidInput,
                        "its key ends with a slash, but it has bytes",
                    )));
                }
                path => path,
            },
            // A link that the user has named is followed.
            End::File(path) => Some(fs::canonicalize(path).unwrap_or_else(|_| path.clone())),
            End::Standard | End::Object(..) => None,
        };
        let is_special =
            |path: &PathBuf| matches!(target, End::File(_)) && path.exists() && !path.is_file();
        let mut download = match path {
            None => file_of(io::stdout()).map(Download::Special),
            Some(path) if is_special(&path) => {
                File::options().write(true).open(path).map(Download::Special)
            }
            Some(path) if is_equal(&path, bucket, object).await? => return Ok(false),
            Some(path) => self.unfinished.begin(path),
        }
        .map_err(Failure::Target)?;
        let mut reader = patiently(async || bucket.read(object, 0..object.info.size).await).await?;
        while let Some(piece) = next(&mut reader).await? {
            counter.add(piece.len() as u64);
            download = blocking(move || {
                let mut file = download.file();
                file.write_all(&for_stream(&piece, file)).map(|()| download)
            })
            .await
            .map_err(Failure::Target)?;
        }
        blocking(move || download.finish()).await.map(|()| true).map_err(Failure::Target)
    }
}

async fn copy(
    (source, object): (&Bucket, &Object),
    (target, key): (&Bucket, &str),
    counter: &mut Counter<'_>,
) -> Result<bool, Failure> {
    // A copy onto itself could only put older bytes over those of a concurrent put.
    let is_itself = source.definition().id == target.definition().id && object.key == key;
    if is_itself
        || target
            .head(key)
            .await?
            .is_some_and(|it| (it.info.size, it.info.etag) == (object.info.size, object.info.etag))
    {
        return Ok(false);
    }
    // The copy keeps the parts, and so the ETag by which the next run recognises it.
    target.copy_with_parts(source, object, key, WallTime(now_ms()), &Condition::default()).await?;
    counter.add(object.info.size);
    Ok(true)
}

/// Whether a file has the bytes of an object. One that cannot be read has not.
async fn is_equal(path: &Path, bucket: &Bucket, object: &Object) -> Result<bool, ObjectError> {
    if !fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() == object.info.size) {
        return Ok(false);
    }
    let (parts, path) = (patiently(async || bucket.parts_of(object).await).await?, path.to_owned());
    let etag = blocking(move || {
        let (file, mut piece) = (File::open(path)?, Vec::new());
        let mut hash = |size: u64| {
            let (mut part, mut hasher) = ((&file).take(size), EtagHasher::default());
            while part.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)? > 0 {
                hasher.update(&piece);
                piece.clear();
            }
            Ok(hasher.finish())
        };
        match parts.is_empty() {
            true => hash(u64::MAX),
            false => parts
                .iter()
                .map(|part| hash(part.size))
                .collect::<io::Result<Vec<_>>>()
                .map(Etag::of_parts),
        }
    });
    Ok(etag.await.is_ok_and(|etag| etag == object.info.etag))
}

async fn next(reader: &mut Reader) -> Result<Option<Bytes>, ObjectError> {
    patiently(async || reader.next().await).await
}

/// Repeats a read that may succeed soon.
async fn patiently<T>(
    mut read: impl AsyncFnMut() -> Result<T, ObjectError>,
) -> Result<T, ObjectError> {
    for pause in pauses() {
        match read().await {
            Err(error) if error.is_transient() => tokio::time::sleep(pause).await,
            outcome => return outcome,
        }
    }
    read().await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

fn file_of(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

impl Counter<'_> {
    fn add(&mut self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        self.1 += bytes;
    }
}

impl From<ObjectError> for Failure {
    fn from(error: ObjectError) -> Self {
        Self::Cluster(error)
    }
}
