//! The records about separate tables.
//!
//! ```text
//! 12, count: u64 zero | u32 table | u16 length, first key | u8 whether a step follows | if so: u16 length, its first key
//!            | u32 entries, for each: u8 placement | u16 leaf | the change of the digests
//! 13, masks: u64 zero | u32 tables, at least 1, for each: u32 table | u32 virtual nodes (0: the whole table)
//!            | for each, ascending: u32 virtual node
//! 14, ingested: the 16 bytes of [`INGESTED_MARK`] | u32 keys, for each: u16 length, stored key
//! ```
//! All are longer than the records that are recognised by their length. So damage in a count or in masks is a loss of
//! unknown extent.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoit_ring::{Placement, TableId, VnodeIndex};

use super::{KIND_COUNT, KIND_INGESTED, KIND_MASKS, Masking, put_delta, take_delta};
use crate::digest::{Count, LeafCount};
use crate::layout::StoredKey;

/// Tells a record of ingested rows even if its keys are damaged.
const INGESTED_MARK: &[u8] = b"keys of ingested";

/// Encodes the record of a step of a count.
pub(in crate::store) fn count_record(step: &Count) -> Bytes {
    let mut out = begin(KIND_COUNT);
    out.put_u32_le(step.table.0);
    put_key(&step.from, &mut out);
    out.put_u8(step.until.is_some().into());
    step.until.iter().for_each(|key| put_key(key, &mut out));
    put_length(step.leaves.len(), &mut out);
    for LeafCount { placement, leaf, delta } in &step.leaves {
        out.put_u8(placement.to_byte());
        out.put_u16_le(*leaf);
        put_delta(delta, &mut out);
    }
    out.freeze()
}

/// Encodes the record of masks.
pub(in crate::store) fn masks_record(maskings: &[Masking]) -> Bytes {
    let mut out = begin(KIND_MASKS);
    put_length(maskings.len(), &mut out);
    for Masking { table, vnodes } in maskings {
        out.put_u32_le(table.0);
        put_length(vnodes.len(), &mut out);
        vnodes.iter().for_each(|vnode| out.put_u32_le(vnode.0));
    }
    out.freeze()
}

/// Encodes the record of ingested rows.
pub(in crate::store) fn ingested_record<'a>(keys: impl Iterator<Item = &'a StoredKey>) -> Bytes {
    let (mut out, keys) = (BytesMut::from(&[KIND_INGESTED][..]), Vec::from_iter(keys));
    out.put_slice(INGESTED_MARK);
    put_length(keys.len(), &mut out);
    keys.iter().for_each(|key| put_key(key.bytes(), &mut out));
    out.freeze()
}

pub(super) fn is_ingested(payload: &[u8]) -> bool {
    matches!(payload, [KIND_INGESTED, rest @ ..] if rest.starts_with(INGESTED_MARK))
}

pub(super) fn take_ingested(input: &Bytes) -> Option<Vec<StoredKey>> {
    let input = &mut input.slice_ref(input.strip_prefix(INGESTED_MARK)?);
    let keys = take_many(input, |input| StoredKey::from_bytes(take_key(input)?).ok())?;
    input.is_empty().then_some(keys)
}

pub(super) fn take_count(mut input: Bytes) -> Option<Count> {
    let input = &mut input;
    (input.try_get_u64_le().ok()? == 0).then_some(())?;
    let (table, from) = (TableId(input.try_get_u32_le().ok()?), take_key(input)?);
    let until = match input.try_get_u8().ok()? {
        0 => None,
        1 => Some(take_key(input)?),
        _ => return None,
    };
    let leaves = take_many(input, |input| {
        let placement = Placement::new(input.try_get_u8().ok()?);
        Some(LeafCount { placement, leaf: input.try_get_u16_le().ok()?, delta: take_delta(input)? })
    })?;
    input.is_empty().then_some(Count { table, from, until, leaves })
}

pub(super) fn take_masks(mut input: Bytes) -> Option<Vec<Masking>> {
    let input = &mut input;
    (input.try_get_u64_le().ok()? == 0).then_some(())?;
    let maskings = take_many(input, |input| {
        let table = TableId(input.try_get_u32_le().ok()?);
        let vnodes = take_many(input, |input| input.try_get_u32_le().ok().map(VnodeIndex))?;
        vnodes.is_sorted_by(|one, next| one < next).then_some(Masking { table, vnodes })
    })?;
    (input.is_empty() && !maskings.is_empty()).then_some(maskings)
}

fn begin(kind: u8) -> BytesMut {
    let mut out = BytesMut::from(&[kind][..]);
    out.put_u64_le(0);
    out
}

fn put_length(length: usize, out: &mut BytesMut) {
    out.put_u32_le(u32::try_from(length).expect("steps and masks are bounded"));
}

fn put_key(key: &[u8], out: &mut BytesMut) {
    out.put_u16_le(u16::try_from(key.len()).expect("keys are bounded by their layout"));
    out.put_slice(key);
}

/// Copies the key, because the digests keep it for longer than the record.
fn take_key(input: &mut Bytes) -> Option<Bytes> {
    let length = usize::from(input.try_get_u16_le().ok()?);
    (length <= input.len()).then(|| Bytes::copy_from_slice(&input.split_to(length)))
}

fn take_many<T>(input: &mut Bytes, take: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    (0..input.try_get_u32_le().ok()?).map(|_| take(input)).collect()
}
