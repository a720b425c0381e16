//! The encoding of the note beside the file list that names the table files which may have keys with lost data.
//!
//! ```text
//! u8 format, 1 | for each file, ascending: u64 its number
//! ```
//! The caller adds the checksum.

use std::collections::BTreeSet;

const FORMAT: u8 = 1;

/// Encodes ascending numbers of files.
pub fn encode(numbers: impl IntoIterator<Item = u64>) -> Vec<u8> {
    [FORMAT].into_iter().chain(numbers.into_iter().flat_map(u64::to_le_bytes)).collect()
}

/// Decodes the result of [`encode`]; `None` for any other bytes.
pub fn decode(bytes: &[u8]) -> Option<BTreeSet<u64>> {
    let (chunks, rest) = bytes.strip_prefix(&[FORMAT])?.as_chunks::<8>();
    let numbers = Vec::from_iter(chunks.iter().copied().map(u64::from_le_bytes));
    let is_valid = rest.is_empty() && numbers.is_sorted_by(|one, next| one < next);
    is_valid.then(|| BTreeSet::from_iter(numbers))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_suspects_read_back(numbers in any::<BTreeSet<u64>>()) {
            let bytes = encode(numbers.iter().copied());
            prop_assert_eq!(decode(&bytes), Some(numbers));
            prop_assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
        }

        #[test]
        fn only_the_canonical_note_decodes(rest in proptest::collection::vec(0_u8..2, 0..25)) {
            let bytes = [vec![FORMAT], rest].concat();
            prop_assert!(decode(&bytes).is_none_or(|numbers| encode(numbers) == bytes));
        }
    }
}
