//! The stored form of large values: manifests, and the keys of parts.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::PART_BYTES;
use crate::Key;
use crate::runtime::Runtime;

/// The first bytes of a manifest. Other values are not manifests.
const MAGIC: &[u8; 4] = b"QLV1";
/// Length of a part's key, which consists of the upload id and the number of the part.
const PART_KEY_BYTES: usize = 20;

/// Id of an upload: 128 random bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct UploadId(u64, u64);

impl UploadId {
    /// Draws a new id.
    pub(super) fn draw(runtime: &(dyn Runtime + 'static)) -> Self {
        let (high, low) = runtime.new_id();
        Self(high, low)
    }

    /// The key of a part.
    pub(super) fn part(self, number: u32) -> Key {
        let mut partition = BytesMut::with_capacity(PART_KEY_BYTES);
        partition.put_u64(self.0);
        partition.put_u64(self.1);
        partition.put_u32(number);
        Key { partition: partition.freeze(), sort: Bytes::new() }
    }

    /// The upload of a part's key; `None` for other keys.
    pub(super) fn of_part(key: &Key) -> Option<Self> {
        let mut bytes = &key.partition[..];
        let is_part = bytes.len() == PART_KEY_BYTES && key.sort.is_empty();
        is_part.then(|| Self(bytes.get_u64(), bytes.get_u64()))
    }
}

/// Describes a large value. Stored under the value's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) length: u64,
    /// The upload with the value's parts; `None` if the value is shorter than a part, and stored in
    /// [`Self::inline`].
    pub(super) upload: Option<UploadId>,
    pub(super) inline: Bytes,
}

impl Manifest {
    pub(super) fn parts(&self) -> u32 {
        match self.upload {
            Some(_) => u32::try_from(self.length.div_ceil(PART_BYTES as u64)).unwrap_or(u32::MAX),
            None => 0,
        }
    }

    /// Length of a part.
    pub(super) fn part_bytes(&self, number: u32) -> usize {
        let before = u64::from(number) * PART_BYTES as u64;
        usize::try_from(self.length.saturating_sub(before))
            .map_or(PART_BYTES, |left| left.min(PART_BYTES))
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = MAGIC.to_vec();
        rmp_serde::encode::write(&mut bytes, self).expect("plain data encodes into memory");
        bytes.into()
    }

    /// Decodes a manifest; `None` if the value is not one.
    pub(super) fn decode(value: &Bytes) -> Option<Self> {
        let manifest: Self = quoit_protocol::decode(value.strip_prefix(MAGIC)?).ok()?;
        let is_inline =
            manifest.upload.is_none() && manifest.inline.len() as u64 == manifest.length;
        let is_cut = manifest.upload.is_some() && manifest.inline.is_empty();
        (is_inline || is_cut).then_some(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_read_as_it_was_written_and_nothing_else_is_one() {
        let upload = UploadId(1, u64::MAX);
        let length = 2 * PART_BYTES as u64 + 7;
        let manifest = Manifest { length, upload: Some(upload), inline: Bytes::new() };
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes), Some(manifest.clone()));
        assert_eq!(manifest.parts(), 3);
        assert_eq!([0, 2, 3].map(|number| manifest.part_bytes(number)), [PART_BYTES, 7, 0]);
        assert_eq!(UploadId::of_part(&upload.part(9)), Some(upload));
        assert_eq!(UploadId::of_part(&Key { partition: "k".into(), sort: Bytes::new() }), None);
        for wrong in [&b""[..], b"QLV1", b"QLV2x", b"some value"] {
            assert_eq!(Manifest::decode(&Bytes::copy_from_slice(wrong)), None);
        }
        let torn = Manifest { length: 5, upload: None, inline: Bytes::from_static(b"abc") };
        assert_eq!(Manifest::decode(&torn.encode()), None);
    }
}
