//! Filters in memory for the keys of flushed files.
//!
//! A read looks into the files of all recent flushes, and most of them lack its key. To find that out takes a search in two blocks
//! of the file. With a filter it takes one look at memory. lsm-tree's own filters are in the files. Only merged files rely on
//! them, and files from before the tables were opened.

/// Number of keys for each word of a filter. About one in 200 absent keys then seems to be there.
const KEYS_PER_WORD: usize = 4;

/// A Bloom filter that sets five bits of one word for each key.
#[derive(Debug)]
pub(super) struct KeyFilter {
    words: Box<[u64]>,
}

impl KeyFilter {
    /// The filter of the keys with these hashes.
    pub(super) fn of(hashes: &[u64]) -> Self {
        let mut filter = Self { words: vec![0; hashes.len() / KEYS_PER_WORD + 1].into() };
        for hash in hashes {
            let (word, bits) = filter.place_of(*hash);
            filter.words[word] |= bits;
        }
        filter
    }

    /// Whether a key with this hash may have been added. Always true for a key that was.
    pub(super) fn may_have(&self, hash: u64) -> bool {
        let (word, bits) = self.place_of(hash);
        self.words[word] & bits == bits
    }

    /// The word and the bits of a hash.
    fn place_of(&self, hash: u64) -> (usize, u64) {
        let word = (u128::from(hash) * self.words.len() as u128) >> u64::BITS;
        let bits = (0..5).fold(0, |bits, digit| bits | 1 << (hash >> (6 * digit) & 63));
        (word as usize, bits)
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn a_filter_has_every_key_that_was_added_and_few_others() {
        const KEYS: u64 = 130_000;
        let hash = |number: u64| xxh3_64(&number.to_le_bytes());
        assert!(!KeyFilter::of(&[]).may_have(hash(0)));
        let filter = KeyFilter::of(&Vec::from_iter((0..KEYS).map(hash)));
        assert!((0..KEYS).all(|number| filter.may_have(hash(number))));
        let wrong = (KEYS..2 * KEYS).filter(|number| filter.may_have(hash(*number))).count();
        assert!(wrong < KEYS as usize / 100, "{wrong}");
    }
}
