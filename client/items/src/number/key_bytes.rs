//! Numbers as bytes that sort like the numbers. Keys and stored items contain these bytes, so they never change.
//!
//! | number | bytes |
//! |---|---|
//! | negative | 1; 125 minus the power of ten of the first digit; 99 minus each pair of digits; 255 |
//! | zero | 2 |
//! | positive | 3; the power of ten of the first digit, plus 130; a byte from 0 to 99 for each pair of digits |
//!
//! A 0 completes the last pair. Digits that are a prefix of others mean a smaller absolute value, so among negative
//! numbers the prefix must sort last. The final 255 does that, because it is greater than any pair.

use super::{DIGITS_MAX, MAGNITUDE_MIN, Number};

const NEGATIVE: u8 = 1;
const ZERO: u8 = 2;
const POSITIVE: u8 = 3;
const END_OF_NEGATIVE: u8 = 255;
const PAIR_MAX: u8 = 99;
const PAIRS_MAX: usize = DIGITS_MAX as usize / 2;

impl Number {
    /// Maximum length of [`Number::key_bytes`].
    pub const KEY_BYTES_MAX: usize = PAIRS_MAX + 3;

    /// Bytes that sort like the numbers. Equal numbers have equal bytes.
    pub fn key_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::KEY_BYTES_MAX);
        self.put_key_bytes(&mut bytes);
        bytes
    }

    /// The reverse of [`Number::key_bytes`]. `None` for bytes that no number has.
    pub fn from_key_bytes(bytes: &[u8]) -> Option<Self> {
        let (is_negative, magnitude, pairs) = match bytes {
            [ZERO] => return Some(Self::ZERO),
            [POSITIVE, magnitude, pairs @ ..] => (false, magnitude, pairs),
            [NEGATIVE, magnitude, pairs @ .., END_OF_NEGATIVE] => (true, magnitude, pairs),
            _ => return None,
        };
        if pairs.len() > PAIRS_MAX || pairs.iter().any(|&pair| pair > PAIR_MAX) {
            return None;
        }
        let pair_of = |&byte: &u8| mirror_if(is_negative, byte, PAIR_MAX);
        // Zeros at either end would give a number a second form.
        if pair_of(pairs.first()?) < 10 || pair_of(pairs.last()?) == 0 {
            return None;
        }
        let coefficient = pairs.iter().fold(0, |sum, byte| sum * 100 + u128::from(pair_of(byte)));
        let magnitude = i64::from(mirror_if(is_negative, *magnitude, u8::MAX)) + MAGNITUDE_MIN;
        Self::new(is_negative, coefficient, magnitude + 1 - 2 * pairs.len() as i64).ok()
    }

    pub(crate) fn put_key_bytes(self, out: &mut Vec<u8>) {
        if self == Self::ZERO {
            return out.push(ZERO);
        }
        out.push(if self.is_negative { NEGATIVE } else { POSITIVE });
        out.push(mirror_if(self.is_negative, (self.magnitude() - MAGNITUDE_MIN) as u8, u8::MAX));
        let first_pair = out.len();
        let mut rest = self.coefficient * 10u128.pow(self.digits() % 2);
        while rest > 0 {
            out.push(mirror_if(self.is_negative, (rest % 100) as u8, PAIR_MAX));
            rest /= 100;
        }
        out[first_pair..].reverse();
        if self.is_negative {
            out.push(END_OF_NEGATIVE);
        }
    }
}

/// Reverses the order of the bytes from 0 to `greatest`, for a negative number.
fn mirror_if(is_negative: bool, byte: u8, greatest: u8) -> u8 {
    if is_negative { greatest - byte } else { byte }
}
