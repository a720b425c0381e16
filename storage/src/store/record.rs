//! Records of the commit log, as the store writes and replays them.
//!
//! ```text
//! record: u8 kind, then
//!   2, lease:        u64 hybrid time
//!   4, value:        u16 length | stored key | u8 placement | u32 CRC-32C of everything before | the value
//!   5, value's end:  u16 length | stored key | u8 placement | u32 CRC-32C of everything before
//!   6, new era:      u32 era; everything is lost (only in the logs of earlier releases)
//!   7, trust:        u32 era | u32 virtual node
//!                    | 4 bytes: placements that stay distrusted, ascending, then zeros
//!   8, floor:        u32 virtual node | u64 floor | u32 zero
//!   9, key's set:    u16 length | stored key | u8 placement | u32 CRC-32C of everything before
//!                    | u8 flags (1: over damage, 2: gone, 4: relabelled, 8: receipts) | only if relabelled: u8 former placement
//!                    | only with receipts (see `calls`): u64 time of the ballot before, u64 running time
//!                    | the change of the digests | envelope (see `stored`)
//!   10, lost keys:   u32 era | u32 virtual node | ranges of keys (only in the logs of earlier releases)
//!   11, distrust:    u32 era | u32 number of virtual nodes, at least 1 | 4 bytes: the scope | u32 cause
//!                    | for each, ascending: u32 virtual node | if they are known: ranges of keys (see `lost_keys`)
//!   12, count:       a step of the count of a separate table (see `record::separate`)
//!   13, masks:       the removal of separate tables, or of their virtual nodes (see `record::separate`)
//!   14, ingested:    the keys of rows that are not logged (see `record::separate`)
//!
//! change of the digests: u64 XOR of the leaf | i8 live keys | i8 tombstones | i64 bytes
//!                    | u32 buckets, for each: u64 end, u64 XOR, i32 pairs
//! ```
//! Kinds 1 and 3 are reserved: never use them again. Kinds 4 and 5 are for everything that is not a key's set:
//! out-of-line values, derived entries, hints, and data that is kept for other nodes. A batch has the out-of-line values and
//! the derived entries before their set, and the ends of old ones after it.
//!
//! **Damaged records.** The key has its own checksum, so a record that is damaged elsewhere still tells which key it
//! was about. Records without a key are recognised by their length: 5 bytes are an era, 9 a lease, 13 trust, 17 a
//! floor. All other records are longer.
//!
//! **Flags.** *Over damage*: the key could not be read when the record was made, so the change of the digests lacks
//! the pairs that were there. *Gone*: the key is removed from the tables, because an absent key says the same.
//! *Relabelled*: the change adds all pairs of the key, and its inverse takes them out of the digests of the former placement.
//! One record has both, so no crash can leave one of them undone.

mod check;
mod separate;

use bytes::{Buf, Bytes, BytesMut};
use quoit_ring::{HybridTime, Placement, VnodeIndex};

use super::calls::Receipting;
use super::distrust::Cause;
use super::lost_keys::KeyRanges;
use super::masks::Masking;
use super::scope::{PlacementSet, Scope};
use super::vnodes::NewEra;
use crate::codec;
use crate::digest::{BUCKET_BYTES, BucketDelta, Count, Delta, Digests};
use crate::layout::StoredKey;
use crate::put::Put;
use crate::stored::{Era, Standing, Stored};
use crate::version::SiblingSet;

pub(crate) use check::check_record;
pub(super) use separate::{count_record, ingested_record, masks_record};

const KIND_LEASE: u8 = 2;
const KIND_VALUE: u8 = 4;
const KIND_VALUE_END: u8 = 5;
const KIND_ERA: u8 = 6;
const KIND_TRUST: u8 = 7;
const KIND_FLOOR: u8 = 8;
const KIND_KEY: u8 = 9;
const KIND_LOST_KEYS: u8 = 10;
const KIND_DISTRUST: u8 = 11;
const KIND_COUNT: u8 = 12;
const KIND_MASKS: u8 = 13;
const KIND_INGESTED: u8 = 14;
const OVER_DAMAGE: u8 = 1;
const GONE: u8 = 2;
const RELABELLED: u8 = 4;
const RECEIPTS: u8 = 8;
const RECEIPTING_BYTES: usize = 16;
const LEASE_BYTES: usize = 9;
const TRUST_BYTES: usize = 13;
const FLOOR_BYTES: usize = 17;
/// Size of a record of distrust before its virtual nodes.
const DISTRUST_BYTES: usize = 17;
/// Size of the flags and of the change of the digests, without its buckets.
const DELTA_BYTES: usize = 23;
/// Size of a block of memory that records share. Each slice of a record keeps the whole block in memory.
const BLOCK_BYTES: usize = 32 << 10;
/// Maximum size of a record in a shared block.
const SHARED_RECORD_BYTES_MAX: usize = 4 << 10;

/// An intact record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// The whole new set of a key.
    Key {
        key: StoredKey,
        placement: Placement,
        change: DigestChange,
        /// The envelope for the tables; `None` removes the key.
        sealed: Option<Bytes>,
    },
    /// Hybrid times are made below this one.
    Lease(HybridTime),
    /// A new era begins: every virtual node is distrusted.
    Era(Era),
    /// A new era begins: some virtual nodes are distrusted, and the others stay as they are.
    Distrust(NewEra),
    /// In this era a virtual node is trusted again, except for tables with these placements.
    Trust(Era, VnodeIndex, PlacementSet),
    /// Narrowed a loss to some keys. It has no effect any more, because a checkpoint with these keys has always followed it before
    /// any data was cut out.
    LostKeys,
    /// A virtual node's floor is raised.
    Floor(VnodeIndex, HybridTime),
    /// An entry that is no key's set was written; `None` removes it.
    Value { at: StoredKey, bytes: Option<Bytes> },
    /// Some keys of a table move to its own leaves of the digests.
    Count(Count),
    /// Everything that came earlier is removed from separate tables, or from some of their virtual nodes.
    Masks(Vec<Masking>),
    /// These keys were absent, and have got rows that only the tables have.
    Ingested(Vec<StoredKey>),
}

/// What a key's record changes beside the key: the digests, and the receipts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct DigestChange {
    pub(super) delta: Delta,
    /// The key's old set could not be read, so `delta` does not remove its pairs.
    pub(super) over_damage: bool,
    /// The former label of a key that is relabelled. Then `delta` adds all pairs of the key.
    pub(super) former: Option<Placement>,
    pub(super) receipts: Option<Receipting>,
}

impl DigestChange {
    /// Applies the change of a key that has the label `placement` afterwards.
    pub(super) fn apply(&self, key: &StoredKey, placement: Placement, digests: &mut Digests) {
        if let Some(former) = self.former {
            digests.apply(key, former, &self.delta.inverse());
        }
        digests.apply(key, placement, &self.delta);
    }

    /// Writes the flags and the change.
    fn put(&self, is_gone: bool, out: &mut BytesMut) {
        let flags = [
            (OVER_DAMAGE, self.over_damage),
            (GONE, is_gone),
            (RELABELLED, self.former.is_some()),
            (RECEIPTS, self.receipts.is_some()),
        ];
        out.put_u8(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum());
        if let Some(former) = self.former {
            out.put_u8(former.to_byte());
        }
        if let Some(Receipting { held, second }) = self.receipts {
            out.put_u64_le(held.0);
            out.put_u64_le(second);
        }
        put_delta(&self.delta, out);
    }
}

/// A damaged record, as far as it can be recognised.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DamagedRecord {
    /// A record with a key: [`Record::Key`] or [`Record::Value`].
    Key {
        key: StoredKey,
        placement: Placement,
    },
    Lease,
    Trust,
    Floor,
    Ingested,
    /// Any record is possible, also the beginning of an era.
    Unknown,
}

/// An encoded record of a key's set. The tables and the coordinator use slices of it.
#[derive(Debug, Clone)]
pub(super) struct KeyRecord {
    pub(super) bytes: Bytes,
    envelope_at: usize,
    set_at: usize,
    is_gone: bool,
}

impl KeyRecord {
    /// Encodes the record. A small one is split off `block`, so that the records of a batch lie together in memory, and
    /// need no allocations of their own.
    pub(super) fn new(
        key: &StoredKey,
        change: &DigestChange,
        standing: Standing,
        set: &SiblingSet,
        is_gone: bool,
        block: &mut BytesMut,
    ) -> Self {
        let key = key.bytes();
        let optional_bytes =
            usize::from(change.former.is_some()) + change.receipts.map_or(0, |_| RECEIPTING_BYTES);
        let delta_bytes = DELTA_BYTES + optional_bytes + change.delta.buckets.len() * BUCKET_BYTES;
        let envelope_at = 3 + key.len() + 1 + 4 + delta_bytes;
        let set_at = envelope_at + standing.envelope_bytes();
        let bytes = set_at + codec::encoded_bytes(set);
        let out = match bytes <= SHARED_RECORD_BYTES_MAX {
            true => block,
            false => &mut BytesMut::with_capacity(bytes),
        };
        if out.capacity() < bytes {
            *out = BytesMut::with_capacity(BLOCK_BYTES);
        }
        put_head(KIND_KEY, key, standing.placement, out);
        change.put(is_gone, out);
        assert_eq!(out.len(), envelope_at, "the record is laid out as it was counted");
        standing.seal_into(key, set, out);
        Self { bytes: out.split().freeze(), envelope_at, set_at, is_gone }
    }

    /// The envelope for the tables; `None` if the key is gone.
    pub(super) fn sealed(&self) -> Option<Bytes> {
        (!self.is_gone).then(|| self.bytes.slice(self.envelope_at..))
    }

    /// The encoded set.
    pub(super) fn set(&self) -> Bytes {
        self.bytes.slice(self.set_at..)
    }
}

fn put_delta(delta: &Delta, out: &mut BytesMut) {
    out.put_u64_le(delta.permanent);
    out.put_i8(delta.live);
    out.put_i8(delta.tombstones);
    out.put_i64_le(delta.bytes);
    out.put_u32_le(u32::try_from(delta.buckets.len()).expect("sets are bounded"));
    for change in &delta.buckets {
        out.put_u64_le(change.end.0);
        out.put_u64_le(change.digest);
        out.put_i32_le(change.pairs);
    }
}

fn take_delta(input: &mut Bytes) -> Option<Delta> {
    let mut delta = Delta {
        permanent: input.try_get_u64_le().ok()?,
        live: input.try_get_i8().ok()?,
        tombstones: input.try_get_i8().ok()?,
        bytes: input.try_get_i64_le().ok()?,
        buckets: Vec::new(),
    };
    let count = input.try_get_u32_le().ok()? as usize;
    // The count is checked against the input before memory is allocated, and before the reads below, which would panic.
    if input.len() / BUCKET_BYTES < count {
        return None;
    }
    let change = |_| BucketDelta {
        end: HybridTime(input.get_u64_le()),
        digest: input.get_u64_le(),
        pairs: input.get_i32_le(),
    };
    delta.buckets = (0..count).map(change).collect();
    Some(delta)
}

/// Writes the beginning of a record that has a key.
fn put_head(kind: u8, key: &[u8], placement: Placement, out: &mut BytesMut) {
    out.put_u8(kind);
    out.put_u16_le(u16::try_from(key.len()).expect("keys are bounded by their layout"));
    out.put_slice(key);
    out.put_u8(placement.to_byte());
    // The checksum covers all of `out`, so the buffer must have been empty before this record.
    out.put_u32_le(crc32c::crc32c(out));
}

/// Encodes the record of an entry that is no key's set, or (`None`) of its removal.
pub(super) fn value_record(at: &StoredKey, placement: Placement, value: Option<&Bytes>) -> Bytes {
    let mut out = BytesMut::with_capacity(16 + at.bytes().len() + value.map_or(0, Bytes::len));
    match value {
        Some(value) => {
            put_head(KIND_VALUE, at.bytes(), placement, &mut out);
            out.put_slice(value);
        }
        None => put_head(KIND_VALUE_END, at.bytes(), placement, &mut out),
    }
    out.freeze()
}

/// Encodes a record of the set that a key has already; `None` if its envelope is damaged.
pub(super) fn repeated_record(key: &StoredKey, sealed: &Bytes) -> Option<Bytes> {
    let label = Stored::open(key.bytes(), sealed).ok()?.standing.placement;
    let mut out = BytesMut::with_capacity(8 + key.bytes().len() + DELTA_BYTES + sealed.len());
    put_head(KIND_KEY, key.bytes(), label, &mut out);
    DigestChange::default().put(false, &mut out);
    out.put_slice(sealed);
    Some(out.freeze())
}

/// Encodes the record of a lease.
pub(super) fn lease_record(lease: HybridTime) -> Bytes {
    let mut out = BytesMut::with_capacity(LEASE_BYTES);
    out.put_u8(KIND_LEASE);
    out.put_u64_le(lease.0);
    out.freeze()
}

/// Encodes the record of a new era.
///
/// One record has all its virtual nodes. Otherwise a crash could cut off the end of the batch, and leave an era without some of
/// them.
pub(super) fn distrust_record(new: &NewEra) -> Bytes {
    let NewEra { era, vnodes, cause, scope, keys } = new;
    assert!(!vnodes.is_empty(), "an empty list would have the length of a floor's record");
    let mut out = BytesMut::with_capacity(DISTRUST_BYTES + size_of_val(&vnodes[..]));
    out.put_u8(KIND_DISTRUST);
    out.put_u32_le(era.0);
    out.put_u32_le(u32::try_from(vnodes.len()).expect("at most Q"));
    out.put_slice(&scope.to_bytes());
    out.put_u32_le(*cause as u32);
    vnodes.iter().for_each(|vnode| out.put_u32_le(vnode.0));
    keys.iter().for_each(|keys| keys.encode_into(&mut out));
    out.freeze()
}

fn take_distrust(mut input: &[u8]) -> Option<NewEra> {
    let era = Era(input.try_get_u32_le().ok()?);
    let count = input.try_get_u32_le().ok().filter(|count| *count > 0)?;
    let scope = Scope::from_bytes(input.try_get_u32_le().ok()?.to_le_bytes())?;
    let cause = Cause::from_byte(input.try_get_u32_le().ok()?.try_into().ok()?)?;
    let vnodes = (0..count).map(|_| input.try_get_u32_le().ok().map(VnodeIndex));
    let vnodes: Vec<VnodeIndex> = vnodes.collect::<Option<_>>()?;
    let keys = if input.is_empty() { None } else { Some(KeyRanges::decode(&mut input)?) };
    let is_right = input.is_empty() && vnodes.is_sorted_by(|a, b| a < b);
    is_right.then_some(NewEra { era, vnodes, cause, scope, keys })
}

/// Encodes the record of a virtual node that is trusted again.
pub(super) fn trust_record(era: Era, vnode: VnodeIndex, except: PlacementSet) -> Bytes {
    let mut out = BytesMut::with_capacity(TRUST_BYTES);
    out.put_u8(KIND_TRUST);
    out.put_u32_le(era.0);
    out.put_u32_le(vnode.0);
    out.put_slice(&except.to_bytes());
    out.freeze()
}

/// Encodes the record of a floor.
pub(super) fn floor_record(vnode: VnodeIndex, floor: HybridTime) -> Bytes {
    let mut out = BytesMut::with_capacity(FLOOR_BYTES);
    out.put_u8(KIND_FLOOR);
    out.put_u32_le(vnode.0);
    out.put_u64_le(floor.0);
    out.put_u32_le(0);
    out.freeze()
}

impl Record {
    /// Decodes an intact record; `None` if a newer program wrote it.
    pub(super) fn read(payload: &Bytes) -> Option<Self> {
        let mut input = payload.clone();
        match input.try_get_u8().ok()? {
            KIND_LEASE => {
                let lease = HybridTime(input.try_get_u64_le().ok()?);
                input.is_empty().then_some(Self::Lease(lease))
            }
            KIND_ERA => {
                let era = Era(input.try_get_u32_le().ok()?);
                input.is_empty().then_some(Self::Era(era))
            }
            KIND_DISTRUST => take_distrust(&input).map(Self::Distrust),
            KIND_TRUST => {
                let era = Era(input.try_get_u32_le().ok()?);
                let vnode = VnodeIndex(input.try_get_u32_le().ok()?);
                let except = input.try_get_u32_le().ok()?.to_le_bytes();
                let except = PlacementSet::from_bytes(except).filter(|_| input.is_empty())?;
                Some(Self::Trust(era, vnode, except))
            }
            KIND_LOST_KEYS => Some(Self::LostKeys),
            KIND_FLOOR => {
                let vnode = VnodeIndex(input.try_get_u32_le().ok()?);
                let floor = HybridTime(input.try_get_u64_le().ok()?);
                let is_known = input.try_get_u32_le().ok()? == 0 && input.is_empty();
                is_known.then_some(Self::Floor(vnode, floor))
            }
            KIND_KEY => {
                let (key, placement, length) = record_key(payload)?;
                let mut input = payload.slice(length..);
                let flags = input.try_get_u8().ok()?;
                if flags & !(OVER_DAMAGE | GONE | RELABELLED | RECEIPTS) != 0 {
                    return None;
                }
                let former = match flags & RELABELLED {
                    0 => None,
                    _ => Some(Placement::new(input.try_get_u8().ok()?)),
                };
                let receipts = match flags & RECEIPTS {
                    0 => None,
                    _ => Some(Receipting {
                        held: HybridTime(input.try_get_u64_le().ok()?),
                        second: input.try_get_u64_le().ok()?,
                    }),
                };
                let delta = take_delta(&mut input)?;
                let change =
                    DigestChange { delta, over_damage: flags & OVER_DAMAGE != 0, former, receipts };
                let sealed = (flags & GONE == 0).then_some(input);
                Some(Self::Key { key, placement, change, sealed })
            }
            kind @ (KIND_VALUE | KIND_VALUE_END) => {
                let (at, _, length) = record_key(payload).filter(|(at, ..)| at.is_out_of_line())?;
                let rest = payload.slice(length..);
                let is_end = kind == KIND_VALUE_END;
                (!is_end || rest.is_empty())
                    .then_some(Self::Value { at, bytes: (!is_end).then_some(rest) })
            }
            KIND_COUNT => separate::take_count(input).map(Self::Count),
            KIND_INGESTED => separate::take_ingested(&input).map(Self::Ingested),
            KIND_MASKS => separate::take_masks(input).map(Self::Masks),
            _ => None,
        }
    }
}

impl DamagedRecord {
    /// Recognises a damaged record. Its length is intact, because the log's header has it.
    pub(super) fn read(payload: &Bytes) -> Self {
        // The length decides, because the byte with the kind may be the damaged one. The length of an era's record has
        // no case: such a loss counts as unknown.
        match payload.len() {
            LEASE_BYTES => Self::Lease,
            TRUST_BYTES => Self::Trust,
            FLOOR_BYTES => Self::Floor,
            _ if separate::is_ingested(payload) => Self::Ingested,
            _ => match record_key(payload) {
                Some((key, placement, _)) => Self::Key { key, placement },
                None => Self::Unknown,
            },
        }
    }
}

/// The key of a record that has one, the placement, and where their checksum ends.
fn record_key(payload: &Bytes) -> Option<(StoredKey, Placement, usize)> {
    let length = usize::from(u16::from_le_bytes([*payload.get(1)?, *payload.get(2)?]));
    let end = 3 + length + 1;
    let checksum = payload.get(end..end + 4)?;
    if crc32c::crc32c(&payload[..end]).to_le_bytes() != checksum {
        return None;
    }
    let key = StoredKey::from_bytes(payload.slice(3..end - 1)).ok()?;
    Some((key, Placement::new(payload[end - 1]), end + 4))
}

#[cfg(test)]
mod tests;
