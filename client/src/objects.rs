//! Buckets of objects: files of any size, which are written and read as streams, in ranges, and listed in order. The S3 endpoint
//! serves the same buckets.
//!
//! ```
//! # quoit_sandbox::with_client(async |client| {
//! use quoit_client::objects::{Attributes, BucketOptions, Condition, ListingRange, Put};
//!
//! let photos = client.create_bucket("photos", BucketOptions::default()).await?;
//! let cat = vec![7; 3 << 20];
//! let put = Put::default().attributes(Attributes::of_type("image/jpeg")).condition(Condition::absent());
//! photos.put("2026/cat.jpg", &cat[..], put).await?;
//!
//! let (object, mut reader) = photos.get("2026/cat.jpg", 10..20).await?.expect("it was put");
//! assert_eq!((object.info.size, reader.next().await?.unwrap().len()), (3 << 20, 10));
//! let listing = photos.list(&ListingRange::of("2026/")).await?;
//! assert_eq!(listing.objects[0].key, "2026/cat.jpg");
//! # Ok(()) });
//! ```
//!
//! # What is promised
//! - An object becomes visible at one moment, and whole. The puts, deletes and gets of a key are linearizable, and conditions are exact.
//! - A listing has each object that exists throughout it. So it includes every put that has returned before.
//! - A reader gets the bytes of one object or an error, also if the object is replaced meanwhile. The old bytes stay for the bucket's
//!   grace period, which a [`Reader`] extends if its client may write.
//! - The nodes delete the bytes of replaced, deleted and abandoned objects.
//! - A transfer needs about 8 MiB of memory, whatever its size.

mod error;
mod writer;

use std::borrow::Cow;
use std::ops::{Bound, Deref, RangeBounds};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
pub use quoit_objects::{
    Attributes, Bucket as Objects, Checksum, Chore, Chosen, Completion, Condition, Counts,
    Error as ObjectError, Etag, EtagHasher, HEADERS, Id as UploadId, KEY_BYTES_MAX, Listing,
    ListingRange, Multipart, Object, ObjectInfo, PARTS_MAX, Part, Reader, Tags, Upload,
    UploadListing,
};
#[doc(hidden)]
pub use quoit_objects::{Cluster, Coder, Directory, Frozen, Tuning, Worker, decoding};
use quoit_protocol::TableChange;
use quoit_ring::TableKind;
use quoit_ring::{ClusterRecord, TableOptions};
pub use quoit_ring::{Code, CodeError};
use tokio::io::{AsyncRead, AsyncReadExt};

pub use self::error::{BucketError, PutError};
pub use self::writer::{Digest, Staged, Writer};
use crate::{Client, Table, TableChangeError};
use crate::{NewKind, NewTable};

/// The setting of a bucket whose deletion an administrator has begun. Any client that may write could close the bucket, so only this
/// setting lets others complete the deletion.
#[doc(hidden)]
pub const DELETION_SETTING: &str = "deletion";
/// Number of bytes that a put reads at a time.
const READ_BYTES: usize = 256 << 10;

/// A handle for a bucket. Cheap to clone. Through [`Objects`], it also has `head`, `list`, `delete`, and uploads in parts.
#[derive(Debug, Clone)]
pub struct Bucket {
    table: Table,
    objects: Objects,
    has_exact_times: bool,
    /// The handle for the bucket that has replaced this one, once that is known.
    successor: OnceLock<Box<Self>>,
}

/// The options of a new bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct BucketOptions {
    /// N. Without it, the bucket [grows](NewTable::growing), or has with a code [`Code::replication`].
    pub replication: Option<u8>,
    /// The number of replicas in each datacenter, in place of N.
    pub datacenters: Vec<(String, u8)>,
    /// How long the bytes of a replaced object stay for its readers, and how long a put may be silent. The default is an hour. A
    /// multipart upload may be silent 168 times as long.
    pub grace: Option<Duration>,
    /// The erasure code that replaces the replicas of large objects after the grace period. It cannot be changed later.
    pub code: Option<Code>,
}

/// The options of a put.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Put {
    attributes: Attributes,
    condition: Condition,
    size: Option<u64>,
}

impl Client {
    /// Creates a bucket, and returns a handle for it. If one with this name and these replicas exists, nothing changes.
    ///
    /// # Errors
    /// [`BucketError::Change`]. The first bucket of a cluster needs all members connected and upgraded.
    pub async fn create_bucket(
        &self,
        name: &str,
        options: BucketOptions,
    ) -> Result<Bucket, BucketError> {
        let grace_ms = options.grace.map_or(quoit_ring::Bucket::GRACE_MS, |it| {
            u64::try_from(it.as_millis()).unwrap_or(u64::MAX)
        });
        let create = async || {
            let record = self.record();
            let present = record.table(name).map(|table| table.replicas_max());
            let fitting = u8::try_from(record.members.len())
                .unwrap_or(u8::MAX)
                .min(options.code.map_or(3, Code::replication));
            let replication = options.replication.or(present).unwrap_or(fitting);
            let kind = NewKind::Bucket { grace_ms, code: options.code };
            let table =
                NewTable::new(name, kind, TableOptions { replication, ..TableOptions::default() });
            let is_growing = options.replication.or(present).is_none() && options.code.is_none();
            self.create(table.growing(is_growing).in_datacenters(options.datacenters.clone()))
                .await?;
            self.bucket(name).await
        };
        let bucket = create().await?;
        // A deletion that has stopped half-way must not take the new bucket with it. If this cannot be read, the first put finds out.
        if bucket.is_deleted().await != Ok(true) {
            return Ok(bucket);
        }
        self.drop_exactly(bucket.definition()).await?;
        create().await
    }

    /// Returns a handle for a bucket.
    ///
    /// # Errors
    /// [`BucketError::Table`] or [`BucketError::NoBucket`].
    pub async fn bucket(&self, name: &str) -> Result<Bucket, BucketError> {
        self.table(name).await?.try_into()
    }
}

impl TryFrom<Table> for Bucket {
    type Error = BucketError;

    /// The bucket keeps the timeout and the trace of the handle.
    fn try_from(table: Table) -> Result<Self, BucketError> {
        let table = table.present().into_owned();
        match table.definition.kind() == TableKind::Bucket {
            true => Ok(Self {
                objects: Objects::new(table.directory(), table.definition.code()),
                table,
                has_exact_times: false,
                successor: OnceLock::new(),
            }),
            false => Err(BucketError::NoBucket { name: table.name().to_owned() }),
        }
    }
}

impl Deref for Bucket {
    type Target = Objects;

    fn deref(&self) -> &Objects {
        &self.present().objects
    }
}

impl Bucket {
    /// The name of the bucket.
    pub fn name(&self) -> &str {
        self.table.name()
    }

    /// The bucket in the cluster record, when this handle was created.
    pub fn definition(&self) -> &quoit_ring::Table {
        self.present().table.definition()
    }

    /// A handle that stores times as they are given. For the nodes, which have the cluster's clock.
    #[doc(hidden)]
    #[must_use]
    pub fn with_exact_times(self) -> Self {
        let objects = self.objects.with_exact_times();
        Self { objects, has_exact_times: true, successor: OnceLock::new(), ..self }
    }

    /// The handle for the bucket that has this one's name, as far as the client knows. A transfer stays in the bucket where it began.
    fn present(&self) -> &Self {
        let mut bucket = self;
        while bucket.successor.get().is_some() || matches!(bucket.table.present(), Cow::Owned(_)) {
            bucket = bucket.successor.get_or_init(|| {
                let next =
                    Self::try_from(bucket.table.clone()).expect("a successor has the same kind");
                Box::new(if self.has_exact_times { next.with_exact_times() } else { next })
            });
        }
        bucket
    }

    /// The text of a setting, when this handle was created.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.definition().setting(name)
    }

    /// Writes the bytes of `body` as an object.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put(
        &self,
        key: &str,
        mut body: impl AsyncRead + Unpin,
        put: Put,
    ) -> Result<ObjectInfo, PutError> {
        put.attributes.check()?;
        let mut writer = Writer::new(self.upload(key, put.size)?, ());
        let failure = loop {
            let mut bytes = BytesMut::with_capacity(READ_BYTES);
            match body.read_buf(&mut bytes).await {
                Ok(0) => {
                    let (staged, ()) = writer.finish().await;
                    return Ok(staged
                        .publish(
                            put.attributes,
                            None,
                            self.table.driver.runtime.wall(),
                            &put.condition,
                        )
                        .await?);
                }
                // A few bytes must not keep a whole buffer in memory.
                Ok(count) if count < READ_BYTES / 4 => bytes = BytesMut::from(&bytes[..]),
                Ok(_) => {}
                Err(error) => break PutError::Body(error),
            }
            if let Err(error) = writer.write(bytes.freeze()).await {
                break error.into();
            }
        };
        writer.abandon().await;
        Err(failure)
    }

    /// Finds an object, and begins to read a range of its bytes; `..` is all of them. `None` if the key has no object.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn get(
        &self,
        key: &str,
        range: impl RangeBounds<u64>,
    ) -> Result<Option<(Object, Reader)>, ObjectError> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let Some(object) = self.head(key).await? else { return Ok(None) };
        let reader = self.read(&object, start..end).await?;
        Ok(Some((object, reader)))
    }

    /// Copies an object of any bucket to a key of this one, with its attributes. The bytes pass through this client.
    ///
    /// # Errors
    /// Any error of a read or a put.
    pub async fn copy(
        &self,
        source: &Self,
        object: &Object,
        key: &str,
        condition: &Condition,
    ) -> Result<ObjectInfo, ObjectError> {
        let reader = source.read(object, 0..object.info.size).await?;
        let (staged, ()) =
            Writer::new(self.upload(key, Some(object.info.size))?, ()).copy(reader).await?;
        staged
            .publish(
                object.info.attributes.clone(),
                None,
                self.table.driver.runtime.wall(),
                condition,
            )
            .await
    }

    /// Sets a text that endpoints read, such as the rules for CORS, or removes it with `None`. This needs the role `admin`.
    ///
    /// # Errors
    /// See [`TableChangeError`].
    pub async fn configure(
        &self,
        setting: &str,
        text: Option<String>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let (client, name) = (Client::of_table(&self.table), self.name().to_owned());
        let (table, since) = (self.definition().id, client.record().epoch);
        let change =
            TableChange::ConfigureBucket { name, table, setting: setting.to_owned(), text, since };
        let record = client.change_tables(self.name(), change).await?;
        if setting == crate::rules::LIFECYCLE_SETTING {
            client.outlast_earlier_rules(&record, table).await?;
        }
        Ok(record)
    }

    /// Whether a deletion has closed the bucket, and has stopped before it could drop it.
    #[doc(hidden)]
    pub async fn is_deleted(&self) -> Result<bool, ObjectError> {
        Ok(self.setting(DELETION_SETTING).is_some() && self.directory().is_closed().await?)
    }

    /// Deletes the bucket if it has no object. No put that succeeds is lost with it. Open uploads do not count.
    /// [`Client::drop_table`] deletes a bucket with its objects.
    ///
    /// # Errors
    /// [`ObjectError::NotEmpty`] in [`BucketError::Objects`], or any other one. After a failed request, the nodes may complete the
    /// deletion.
    pub async fn delete_bucket(&self) -> Result<Arc<ClusterRecord>, BucketError> {
        let client = Client::of_table(&self.table);
        // The manifests decide first: after a loss, the directory may lack objects.
        let mut pages = self.table.export();
        while let Some(items) = pages.next().await.map_err(BucketError::Read)? {
            if !items.is_empty() {
                return Err(ObjectError::NotEmpty.into());
            }
        }
        self.configure(DELETION_SETTING, Some("begun".to_owned())).await?;
        let closed = self.directory().close().await;
        if closed == Err(ObjectError::NotEmpty) {
            self.configure(DELETION_SETTING, None).await?;
        }
        // A worker may have completed the deletion already.
        if closed != Err(ObjectError::Dropped) {
            closed?;
        }
        Ok(client.drop_exactly(self.definition()).await?)
    }
}

impl Put {
    /// Sets the media type and other texts that are stored with the object.
    #[must_use]
    pub fn attributes(self, attributes: Attributes) -> Self {
        Self { attributes, ..self }
    }

    /// Sets what the key must hold.
    #[must_use]
    pub fn condition(self, condition: Condition) -> Self {
        Self { condition, ..self }
    }

    /// Says how many bytes are expected. That only saves requests and memory.
    #[must_use]
    pub fn size(self, bytes: u64) -> Self {
        Self { size: Some(bytes), ..self }
    }
}
