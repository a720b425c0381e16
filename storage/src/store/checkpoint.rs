//! The checkpoint, and its encoding.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{HybridTime, VnodeCount};

use super::lost_keys::LostKeys;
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

/// The latest format: the keys that virtual nodes may have lost, followed by a checkpoint in one of the other formats.
pub(super) const CHECKPOINT_FORMAT: u8 = 6;
/// The format for virtual nodes that are distrusted for some of their tables only.
pub(super) const CHECKPOINT_FORMAT_PARTLY: u8 = 5;
/// The format without either of these, which earlier programs read as well. Lower formats are refused.
pub(super) const CHECKPOINT_FORMAT_WHOLE: u8 = 4;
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
        if !self.vnodes.lost_keys().is_empty() {
            out.put_u8(CHECKPOINT_FORMAT);
            self.vnodes.lost_keys().encode_into(&mut out);
        }
        let is_partly = self.vnodes.has_partly_distrusted();
        out.put_u8(if is_partly { CHECKPOINT_FORMAT_PARTLY } else { CHECKPOINT_FORMAT_WHOLE });
        out.put_u64_le(self.sequence.0);
        out.put_u64_le(self.tables.0);
        out.put_u64_le(self.lease.0);
        out.put_u8(u8::from(self.recount_due));
        self.vnodes.encode_into(&mut out);
        out.put_slice(&digests);
        out.freeze()
    }

    pub(super) fn decode(input: &[u8]) -> Result<Self, CheckpointError> {
        let Some((&CHECKPOINT_FORMAT, mut rest)) = input.split_first() else {
            return Self::decode_rest(input);
        };
        let lost_keys = LostKeys::decode(&mut rest).ok_or(CheckpointError::Damaged)?;
        let mut checkpoint = Self::decode_rest(rest).map_err(|_| CheckpointError::Damaged)?;
        for (vnode, keys) in lost_keys {
            checkpoint.vnodes.limit_loss(vnode, keys);
        }
        Ok(checkpoint)
    }

    /// Reads a checkpoint without lost keys.
    fn decode_rest(mut input: &[u8]) -> Result<Self, CheckpointError> {
        let is_partly = match input.first() {
            Some(&CHECKPOINT_FORMAT_PARTLY) => true,
            Some(&CHECKPOINT_FORMAT_WHOLE) => false,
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
            vnodes: Vnodes::decode(&mut input, is_partly).ok_or(CheckpointError::Damaged)?,
            digests: Digests::decode(input).ok_or(CheckpointError::Damaged)?,
        })
    }
}
