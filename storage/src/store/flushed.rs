//! The state of the virtual nodes that belongs to the tables' files, and its encoding in snapshots.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{Placement, VnodeCount, VnodeIndex};

use super::distrust::Cause;
use super::scope::Scope;
use super::vnodes::{NewEra, Vnodes};
use crate::engine::Sequence;
use crate::stored::Era;

/// The format without virtual nodes that are distrusted for some of their tables only. Earlier programs read it.
const FORMAT: u8 = 1;
/// The format with such virtual nodes.
const FORMAT_PARTLY: u8 = 2;

/// The state of the virtual nodes that belongs to tables that were flushed up to a sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Flushed {
    pub(super) sequence: Sequence,
    pub(super) vnodes: Vnodes,
}

/// Why the state of the virtual nodes in a snapshot cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FlushedError {
    /// The bytes are damaged.
    #[error("the state of the virtual nodes is damaged")]
    Damaged,
    /// A newer program wrote the state. Use that program.
    #[error(
        "the state of the virtual nodes has format {0}, and this program knows {FORMAT_PARTLY}: \
         use a newer program"
    )]
    Format(u8),
}

/// Changes the encoded state of a snapshot, so that the snapshot does not count for these placements in these virtual nodes. A restore
/// still uses the rows that it has there.
///
/// # Errors
/// [`FlushedError`].
pub fn distrusting(
    flushed: &[u8],
    gaps: &BTreeSet<(VnodeIndex, Placement)>,
) -> Result<Bytes, FlushedError> {
    let Flushed { sequence, mut vnodes } = Flushed::decode(flushed)?;
    for &(vnode, placement) in gaps {
        let (era, scope) = (Era(vnodes.era().0 + 1), Scope::Of(placement.into()));
        vnodes.begin(&NewEra { era, vnodes: vec![vnode], cause: Cause::Lost, scope, keys: None });
    }
    Ok(Flushed { sequence, vnodes }.encode())
}

/// The encoded state of a snapshot that counts for no key.
pub fn trusting_nothing(count: VnodeCount) -> Bytes {
    let mut vnodes = Vnodes::new(count);
    vnodes.lose_all(Era(1));
    Flushed { sequence: Sequence(0), vnodes }.encode()
}

impl Flushed {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        let is_partly = self.vnodes.has_partly_distrusted();
        out.put_u8(if is_partly { FORMAT_PARTLY } else { FORMAT });
        out.put_u64_le(self.sequence.0);
        self.vnodes.encode_summary(&mut out);
        out.freeze()
    }

    pub(super) fn decode(mut input: &[u8]) -> Result<Self, FlushedError> {
        let is_partly = match input.try_get_u8().map_err(|_| FlushedError::Damaged)? {
            FORMAT => false,
            FORMAT_PARTLY => true,
            format => return Err(FlushedError::Format(format)),
        };
        let sequence = Sequence(input.try_get_u64_le().map_err(|_| FlushedError::Damaged)?);
        let vnodes = Vnodes::decode_summary(&mut input, is_partly).ok_or(FlushedError::Damaged)?;
        if input.is_empty() { Ok(Self { sequence, vnodes }) } else { Err(FlushedError::Damaged) }
    }
}
