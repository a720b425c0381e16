//! The manifest of an object, and the list of its parts.

use bytes::Bytes;
use quoit_ring::WallTime;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use super::{Attributes, Checksum, Etag};
use crate::Id;
use crate::format::Stored;

/// What is known about an object without its bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ObjectInfo {
    /// Length in bytes.
    pub size: u64,
    /// The hash of the bytes.
    pub etag: Etag,
    /// When the object was written, by the cluster's clock. A writer's time that differs from this clock by more than 20 s is replaced.
    pub modified: WallTime,
    /// What the writer has said about it.
    pub attributes: Attributes,
    /// A further hash that the writer has chosen.
    pub checksum: Option<Checksum>,
}

/// An object as it was at one moment. Its bytes can be read for the grace period after it was replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The key.
    pub key: String,
    /// Size, ETag and attributes.
    pub info: ObjectInfo,
    pub(super) content: Content,
    /// The monotonic clock before the manifest was read.
    pub(super) read_at_ms: u64,
}

/// The value of a key in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Manifest {
    pub(super) info: ObjectInfo,
    pub(super) content: Content,
    /// Whether the put is known to have had no condition.
    #[serde(default)]
    pub(super) is_unconditional: bool,
}

/// Where the bytes of an object are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Content {
    Inline(Bytes),
    Chunks {
        upload: Id,
        chunk_bytes: u32,
        /// For a multipart upload: the attempt whose only chunk is the [`PartList`].
        list: Option<Id>,
    },
}

/// One part of a multipart upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The number that the writer has given it, from 1.
    pub number: u16,
    /// Length in bytes.
    pub size: u64,
    /// The hash of the bytes.
    pub etag: Etag,
    /// When the part was written, by the cluster's clock.
    pub modified: WallTime,
    /// A further hash that the writer has chosen.
    pub checksum: Option<Checksum>,
    /// The attempt that has written the chunks. Each attempt has its own, so a repeated part overwrites nothing.
    pub(super) attempt: Id,
}

/// The parts of a completed upload, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartList(pub(super) Vec<Part>);

impl ObjectInfo {
    /// Describes an object without attributes.
    pub fn new(size: u64, etag: Etag, modified: WallTime) -> Self {
        Self { size, etag, modified, attributes: Attributes::default(), checksum: None }
    }

    /// Reads the stored value of a key in a bucket. For tools that read snapshots.
    #[doc(hidden)]
    pub fn of_manifest(bytes: &[u8]) -> Option<Self> {
        Manifest::decode(bytes).ok().map(|it| it.info)
    }
}

impl Object {
    pub(super) fn new(
        key: String,
        Manifest { info, content, .. }: Manifest,
        read_at_ms: u64,
    ) -> Self {
        Self { key, info, content, read_at_ms }
    }
}

impl Manifest {
    /// The upload whose chunks the object has.
    pub(super) fn upload(&self) -> Option<Id> {
        match self.content {
            Content::Inline(_) => None,
            Content::Chunks { upload, .. } => Some(upload),
        }
    }
}

/// Earlier releases refuse an array with a third field, but skip the unknown entries of a map. The map's keys are the fields' indexes.
impl Serialize for Manifest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !self.is_unconditional {
            return (&self.info, &self.content).serialize(serializer);
        }
        let mut map = serializer.serialize_map(Some(3))?;
        map.serialize_entry(&0_u8, &self.info)?;
        map.serialize_entry(&1_u8, &self.content)?;
        map.serialize_entry(&2_u8, &self.is_unconditional)?;
        map.end()
    }
}

impl Stored for Manifest {
    const NAME: &'static str = "the manifest of the object";

    fn is_valid(&self) -> bool {
        // Endpoints put the attributes into headers.
        self.info.attributes.check().is_ok()
            && match &self.content {
                Content::Inline(bytes) => bytes.len() as u64 == self.info.size,
                Content::Chunks { chunk_bytes, .. } => *chunk_bytes > 0,
            }
    }
}

impl Stored for PartList {
    const NAME: &'static str = "the list of the object's parts";

    fn is_valid(&self) -> bool {
        self.0.iter().try_fold(0_u64, |sum, part| sum.checked_add(part.size)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Earlier {
        info: ObjectInfo,
        content: Content,
    }

    impl Stored for Earlier {
        const NAME: &'static str = "the manifest of an earlier release";
    }

    #[test]
    fn this_release_and_earlier_ones_read_each_others_manifests() {
        let info = ObjectInfo::new(1, Etag::of(b"x"), WallTime(7));
        let earlier = Earlier { info, content: Content::Inline("x".into()) };
        let plain = Manifest::decode(&earlier.encode()).unwrap();
        assert_eq!((plain.is_unconditional, plain.encode()), (false, earlier.encode()));
        let marked = Manifest { is_unconditional: true, ..plain };
        let bytes = marked.encode();
        assert_eq!(Earlier::decode(&bytes), Ok(earlier));
        assert_eq!(Manifest::decode(&bytes), Ok(marked));
        assert!((0..bytes.len()).all(|end| Manifest::decode(&bytes[..end]).is_err()));
    }
}
