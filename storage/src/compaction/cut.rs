//! Where the output of a flush or a compaction is cut into files.
//!
//! Files end at tokens that halve the ring again and again. So the runs share their borders, and most jobs take whole files.

use crate::file_list::Border;
use crate::layout::token_of;

/// No file is cut below the greatest size divided by this.
const SMALLEST_DIVISOR: u64 = 8;

/// The border at which a file should end between two keys, if it should. The file begins at `start`, and has `bytes` up to
/// the first of the keys.
pub fn cut_between(
    (start, bytes): (&Border, u64),
    (key, next): (&[u8], &[u8]),
    file_bytes_max: u64,
) -> Option<Border> {
    if bytes < file_bytes_max / SMALLEST_DIVISOR {
        return None;
    }
    let is_full = bytes >= file_bytes_max;
    let Some(bit) = (token_of(key).0 ^ token_of(next).0).checked_ilog2() else {
        // Only a partition that fills a file is cut.
        return is_full.then(|| {
            let common = key.iter().zip(next).take_while(|(one, other)| one == other).count();
            Border::before(&next[..=common])
        });
    };
    // The roundest token between the keys ends a part of the ring with 2^bit tokens. Cut there if such a part has half of the
    // greatest size, at the density so far. A part that is twice as wide would be too large.
    let round = token_of(next).0 >> bit << bit;
    let width = u128::from(round) - Border::START.tokens_until(start);
    let is_wide = u128::from(bytes) << bit >= u128::from(file_bytes_max / 2) * width;
    (is_full || is_wide).then(|| Border::of_token(round))
}
