//! The bytes of fragments. A fragment begins like a chunk, with the key of its object, and continues:
//!
//! ```text
//! u8 k | u8 m | u8 seat | u32 length of the chunk's data | u64 XXH3 of this data | shard
//! ```
//!
//! The first k shards are the data, padded with zeros. The others are its Reed-Solomon parity.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use quoit_ring::Code;
use xxhash_rust::xxh3::xxh3_64;

use super::chunk::{begin_value, head_bytes, split_value};
use crate::Error;

/// Shards are a multiple of this number of bytes. Only for such sizes does `reed-solomon-simd` keep its output between versions.
const ALIGNMENT: usize = 64;
const HEAD_BYTES: usize = 15;
const UNREADABLE: Error = Error::Unreadable("a fragment of the object");

/// Some fragments of one chunk, by their seats.
pub(crate) type Fragments = BTreeMap<u8, Bytes>;

/// What all fragments of a chunk say about it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Head<'a> {
    key: &'a str,
    length: usize,
    checksum: u64,
}

/// Computes all fragments from the value of a chunk.
pub(crate) fn encode(code: Code, chunk: &Bytes) -> Result<Fragments, Error> {
    let (key, data) = split_value(chunk)?;
    let (length, checksum) = (u32::try_from(data.len()).or(Err(UNREADABLE))?, xxh3_64(&data));
    let size = shard_bytes(code, data.len());
    let mut padded = data.to_vec();
    padded.resize(size * usize::from(code.data()), 0);
    let parity =
        reed_solomon_simd::encode(code.data().into(), code.parity().into(), padded.chunks(size))
            .expect("there are k shards of one even size");
    let fragment = |(seat, shard): (u8, &[u8])| {
        let mut value = begin_value(key, HEAD_BYTES + size);
        value.put_slice(&[code.data(), code.parity(), seat]);
        value.put_u32(length);
        value.put_u64(checksum);
        value.put_slice(shard);
        (seat, value.freeze())
    };
    let shards = padded.chunks(size).chain(parity.iter().map(Vec::as_slice));
    Ok(code.seats().zip(shards).map(fragment).collect())
}

/// Computes the value of a chunk from at least k fragments, and verifies it.
pub(crate) fn decode(code: Code, fragments: &Fragments) -> Result<Bytes, Error> {
    let (k, mut common, mut shards) = (usize::from(code.data()), None, BTreeMap::new());
    for (seat, value) in fragments {
        let (head, shard) = open(code, *seat, value).ok_or(UNREADABLE)?;
        if *common.get_or_insert(head) != head {
            return Err(UNREADABLE);
        }
        shards.insert(usize::from(*seat), shard);
    }
    let (head, parity) = (common.ok_or(UNREADABLE)?, shards.split_off(&k));
    if shards.len() < k {
        let parity = parity.into_iter().map(|(seat, shard)| (seat - k, shard));
        let restored = reed_solomon_simd::decode(k, code.parity().into(), shards.clone(), parity);
        shards.extend(restored.or(Err(UNREADABLE))?.into_iter().map(|(at, it)| (at, it.into())));
    }
    let mut value = begin_value(head.key, k * shard_bytes(code, head.length));
    let start = value.len();
    shards.values().for_each(|shard| value.put_slice(shard));
    value.truncate(start + head.length);
    if xxh3_64(&value[start..]) == head.checksum { Ok(value.freeze()) } else { Err(UNREADABLE) }
}

/// Where some bytes of a chunk with `length` bytes of data are: seats, each with positions in the value of its fragment.
pub(super) fn places(
    code: Code,
    key: &str,
    length: usize,
    wanted: Range<usize>,
) -> impl Iterator<Item = (u8, Range<usize>)> + use<> {
    let (head, size) = (head_bytes(key) + HEAD_BYTES, shard_bytes(code, length));
    (0..code.data()).filter_map(move |seat| {
        let within = |at: usize| head + at.saturating_sub(usize::from(seat) * size).min(size);
        Some((seat, within(wanted.start)..within(wanted.end)))
            .filter(|(_, bytes)| !bytes.is_empty())
    })
}

/// The head and the shard of a fragment; `None` unless it is one of this code and this seat.
fn open(code: Code, seat: u8, value: &Bytes) -> Option<(Head<'_>, Bytes)> {
    let (key, data) = split_value(value).ok()?;
    let mut rest = data.strip_prefix(&[code.data(), code.parity(), seat])?;
    let (length, checksum) = (rest.try_get_u32().ok()? as usize, rest.try_get_u64().ok()?);
    (rest.len() == shard_bytes(code, length))
        .then(|| (Head { key, length, checksum }, data.slice_ref(rest)))
}

fn shard_bytes(code: Code, length: usize) -> usize {
    length.div_ceil(code.data().into()).max(1).next_multiple_of(ALIGNMENT)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn chunk_of(data: &[u8]) -> Bytes {
        [&begin_value("key", 0), data].concat().into()
    }

    #[test]
    fn fragments_keep_their_bytes() {
        let chunk = chunk_of(&Vec::from_iter((0..1_000_u32).map(|at| (at * at / 7) as u8)));
        let all = |code| Vec::from_iter(encode(code, &chunk).unwrap().into_values()).concat();
        assert!(all(Code::ALL[0]).starts_with(b"\x01\x00\x03key\x04\x02\x00\x00\x00\x03\xe8"));
        assert_eq!(
            Code::ALL.map(|code| xxh3_64(&all(code))),
            [0xca4728595f2abc7b, 0xc73df0126b6584d4, 0x7fea41d7d14753fc]
        );
    }

    #[test]
    fn any_k_fragments_give_the_chunk_and_fewer_give_an_error() {
        let chunk = chunk_of(&Vec::from_iter((0..=255).cycle().take(700)));
        for code in Code::ALL {
            let all = encode(code, &chunk).unwrap();
            for kept in 0..1_u16 << code.width() {
                let mut some = all.clone();
                some.retain(|seat, _| kept >> seat & 1 == 1);
                let is_enough = some.len() >= code.data().into();
                assert_eq!(decode(code, &some).ok(), is_enough.then(|| chunk.clone()));
            }
        }
    }

    proptest! {
        #[test]
        fn a_damaged_fragment_never_gives_other_bytes(
            data in prop::collection::vec(any::<u8>(), 0..600),
            (seat, at, flips, is_cut) in (2..6_u8, any::<usize>(), 1..=255_u8, any::<bool>()),
        ) {
            let (code, chunk) = (Code::ALL[0], chunk_of(&data));
            let mut fragments = encode(code, &chunk).unwrap().split_off(&2);
            prop_assert_eq!(decode(code, &fragments), Ok(chunk.clone()));
            let mut bytes = fragments[&seat].to_vec();
            let at = at % bytes.len();
            if is_cut { bytes.truncate(at) } else { bytes[at] ^= flips }
            fragments.insert(seat, bytes.into());
            prop_assert!(decode(code, &fragments).ok().is_none_or(|it| it == chunk));
        }
    }
}
