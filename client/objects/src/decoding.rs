//! Runs all decoders of this package on any bytes, for fuzzing and property tests.

use std::fmt::Debug;

use bytes::Bytes;
use quoit_ring::Code;

use crate::bucket::fragment;
use crate::bucket::manifest::{Manifest, PartList};
use crate::bucket::record::{Attempt, Record};
use crate::directory::map::{Map, Root, Work};
use crate::format::Stored;
use crate::worker::Pass;
use crate::{Etag, Tags};

/// Panics if a decoder does, or if a decoded value cannot be stored again.
pub fn check(bytes: &[u8]) {
    round_trip::<Manifest>(bytes);
    round_trip::<PartList>(bytes);
    round_trip::<Record>(bytes);
    round_trip::<Attempt>(bytes);
    round_trip::<Pass>(bytes);
    if let Some(map) = round_trip::<Map>(bytes) {
        assert!(map.range_of(bytes).contains(bytes) && map.range_before(None).to.is_none());
    }
    if let Some(Root { work: Some(Work::Copying(transfer)), .. }) = round_trip::<Root>(bytes) {
        assert!(Map::default().with(&transfer.target).is_valid());
    }
    check_fragments(&Bytes::copy_from_slice(bytes));
    let text = String::from_utf8_lossy(bytes);
    Tags::parse(&text);
    if let Some(etag) = Etag::parse(&text) {
        assert_eq!(Etag::parse(&etag.to_string()), Some(etag));
    }
}

/// Takes the bytes for a chunk, and for k fragments of equal length.
fn check_fragments(bytes: &Bytes) {
    let code = Code::ALL[0];
    if let Ok(mut fragments) = fragment::encode(code, bytes) {
        assert_eq!(
            fragment::decode(code, &fragments.split_off(&code.parity())).as_ref(),
            Ok(bytes)
        );
    }
    let pieces = bytes.chunks(bytes.len().div_ceil(code.data().into()).max(1));
    let _ = fragment::decode(code, &(1..).zip(pieces.map(|it| bytes.slice_ref(it))).collect());
}

fn round_trip<T: Stored + PartialEq + Debug>(bytes: &[u8]) -> Option<T> {
    let value = T::decode(bytes).ok()?;
    assert_eq!(T::decode(&value.encode()).as_ref(), Ok(&value));
    Some(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Error;

    /// A manifest of the three bytes `bar`, and a map of two ranges. Later releases must read both.
    const MANIFEST: &[u8] = b"\x01\x92\x95\x03\x92\x92\x01\x02\x00\x07\x92\x80\x81\xa1a\xa1b\xc0\x81\xa6Inline\xc4\x03bar";
    const MAP: &[u8] = b"\x01\x92\x92\xc4\x00\x92\x00\x00\x92\xc4\x01m\x92\x00\x01";

    #[test]
    fn stored_values_keep_their_bytes_and_a_later_format_is_refused() {
        assert_eq!(Manifest::decode(MANIFEST).unwrap().encode(), MANIFEST);
        assert_eq!(Map::decode(MAP).unwrap().encode(), MAP);
        let later = [&[2], &MANIFEST[1..]].concat();
        assert!(matches!(Manifest::decode(&later), Err(Error::Unreadable(_))));
        assert!((0..MANIFEST.len()).all(|end| Manifest::decode(&MANIFEST[..end]).is_err()));
    }

    proptest! {
        #[test]
        fn damaged_values_cause_no_panic(example in prop::sample::select(vec![MANIFEST, MAP]), changes in prop::collection::vec(any::<(usize, u8)>(), 0..4)) {
            let mut bytes = example.to_vec();
            changes.into_iter().for_each(|(at, byte)| bytes[at % example.len()] = byte);
            check(&bytes);
        }
    }
}
