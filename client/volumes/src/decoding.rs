//! Runs the decoders of this package on any bytes, for fuzzing and property tests.

use bytes::Bytes;
use quoit_objects::format::Stored;
use quoit_protocol::Key;

use crate::catalog::{Catalog, Point};
use crate::piece::{Piece, WHOLE, resolve};

/// Panics if a decoder does, or if a decoded value cannot be used and stored again.
pub fn check(bytes: &[u8]) {
    let mut sort = Bytes::copy_from_slice(bytes);
    let key = Key { partition: sort.split_to(bytes.len().min(4)), sort };
    if let Some((region, piece)) = Piece::of_key(&key) {
        assert_eq!(piece.key(region), key);
        assert!(resolve(WHOLE, [piece].iter()).into_iter().flat_map(|it| it.sectors).eq(WHOLE));
    }
    if let Ok(mut catalog) = Catalog::decode(bytes) {
        let last = Point { generation: catalog.last_generation, number: 0 };
        let first = Piece { point: Point::default(), start: 0, end: 1, is_zeros: true };
        // The walk to the oldest parent ends.
        assert_eq!(catalog.included(last, [first].iter()).count(), 1);
        let _ = catalog.branch(last).and_then(|_| catalog.finish());
        assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    const CATALOG: &[u8] =
        b"\x01\x94\x81\xa1v\x94\xcd\x02\0\x09\x04\xc0\x82\x01\x92\0\0\x04\x92\x01\x07\x04\x92\0\0";

    proptest! {
        #[test]
        fn no_damaged_catalog_and_no_key_panics(at in 0..CATALOG.len(), byte: u8, key in prop::array::uniform21(0_u8..3)) {
            super::check(&[&CATALOG[..at], &[byte], &CATALOG[at + 1..]].concat());
            super::check(&key);
        }
    }
}
