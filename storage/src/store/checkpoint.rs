//! The checkpoint, and its encoding.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{HybridTime, VnodeCount, VnodeIndex};

use super::lost_keys::KeyRanges;
use super::vnodes::Vnodes;
use crate::digest::Digests;
use crate::disk::Disk;
use crate::engine::Sequence;
use crate::small_file::{SmallFile, SmallFileError};

/// The state that a start needs, besides the tables, to replay the log from a sequence on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// The checkpoint contains the effects of all records up to this one, so the log may drop them.
    pub(super) sequence: Sequence,
    /// The sequence up to which the tables' files were complete when the checkpoint was saved. If they are complete
    /// only up to a lower one, they are not the same tables.
    pub(super) tables: Sequence,
    pub(super) lease: HybridTime,
    pub(super) vnodes: Vnodes,
    /// The next start must compute the digests and the derived entries anew from the tables.
    pub(super) recount_due: bool,
    pub(super) digests: Digests,
}

/// The small file that holds the checkpoint.
pub const CHECKPOINT_FILE: &str = "checkpoint";

/// The format that this program writes.
pub(super) const CHECKPOINT_FORMAT: u8 = 7;
/// An earlier format: the keys that virtual nodes may have lost, followed by a checkpoint in one of the next two formats.
const FORMAT_KEYS: u8 = 6;
/// An earlier format, with a summary in which some virtual nodes are partly distrusted.
const FORMAT_PARTLY: u8 = 5;
/// An earlier format, with any other summary. Lower formats are refused.
const FORMAT_WHOLE: u8 = 4;
/// Size of the fields before the virtual nodes.
const CHECKPOINT_FIXED_BYTES: usize = 26;

/// Why a checkpoint cannot be decoded, although its checksum is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckpointError {
    /// An older or newer program wrote them.
    Format(u8),
    Damaged,
}

impl Checkpoint {
    /// The checkpoint of an empty store.
    pub(super) fn new(vnodes: VnodeCount) -> Self {
        Self {
            sequence: Sequence(0),
            tables: Sequence(0),
            lease: HybridTime::ZERO,
            vnodes: Vnodes::new(vnodes),
            recount_due: false,
            digests: Digests::default(),
        }
    }

    /// Durably replaces the checkpoint on the disk.
    pub(super) fn save(&self, disk: &Arc<dyn Disk>) -> Result<(), SmallFileError> {
        SmallFile::new(disk.clone(), CHECKPOINT_FILE).urgent().save(&self.encode())
    }

    pub(super) fn encode(&self) -> Bytes {
        let digests = self.digests.encode();
        let mut out = BytesMut::with_capacity(CHECKPOINT_FIXED_BYTES + digests.len());
        out.put_u8(CHECKPOINT_FORMAT);
        out.put_u64_le(self.sequence.0);
        out.put_u64_le(self.tables.0);
        out.put_u64_le(self.lease.0);
        out.put_u8(u8::from(self.recount_due));
        self.vnodes.encode_into(&mut out);
        out.put_slice(&digests);
        out.freeze()
    }

    pub(super) fn decode(input: &[u8]) -> Result<Self, CheckpointError> {
        let Some((&FORMAT_KEYS, mut rest)) = input.split_first() else {
            return Self::decode_rest(input);
        };
        let count = rest.try_get_u32_le().map_err(|_| CheckpointError::Damaged)?;
        let take =
            |_| Some((VnodeIndex(rest.try_get_u32_le().ok()?), KeyRanges::decode(&mut rest)?));
        let lost: Vec<_> =
            (0..count).map(take).collect::<Option<_>>().ok_or(CheckpointError::Damaged)?;
        let mut checkpoint = Self::decode_rest(rest).map_err(|_| CheckpointError::Damaged)?;
        lost.iter().for_each(|(vnode, keys)| checkpoint.vnodes.list.limit(*vnode, keys));
        Ok(checkpoint)
    }

    fn decode_rest(mut input: &[u8]) -> Result<Self, CheckpointError> {
        let decode_vnodes: fn(&mut &[u8]) -> Option<Vnodes> = match input.first() {
            Some(&CHECKPOINT_FORMAT) => Vnodes::decode,
            Some(&FORMAT_PARTLY) => |input| Vnodes::decode_summary(input, true),
            Some(&FORMAT_WHOLE) => |input| Vnodes::decode_summary(input, false),
            Some(&format) => return Err(CheckpointError::Format(format)),
            None => return Err(CheckpointError::Damaged),
        };
        if input.len() < CHECKPOINT_FIXED_BYTES {
            return Err(CheckpointError::Damaged);
        }
        input.advance(1);
        Ok(Self {
            sequence: Sequence(input.get_u64_le()),
            tables: Sequence(input.get_u64_le()),
            lease: HybridTime(input.get_u64_le()),
            recount_due: input.get_u8() != 0,
            vnodes: decode_vnodes(&mut input).ok_or(CheckpointError::Damaged)?,
            digests: Digests::decode(input).ok_or(CheckpointError::Damaged)?,
        })
    }
}
