//! Exact decimal numbers. A result that does not fit is an error; it is never rounded.

use std::cmp::Ordering;
use std::ops::Neg;

mod key_bytes;
mod text;

const DIGITS_MAX: u32 = 38;
/// The range of the power of ten of a number's first digit.
const MAGNITUDE_MIN: i64 = -130;
const MAGNITUDE_MAX: i64 = 125;

/// A decimal number with at most 38 significant digits: zero, or with an absolute value from 1E-130 to below 1E+126.
///
/// ```
/// use quoit_items::Number;
///
/// let sum = "0.1".parse::<Number>()?.plus("2.0E-1".parse()?)?;
/// assert_eq!(sum.to_string(), "0.3");
/// # Ok::<(), quoit_items::NumberError>(())
/// ```
// Each number has one representation, so equality and hashes can be derived: the coefficient does not end with the
// digit 0, and zero has neither a sign nor an exponent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Number {
    is_negative: bool,
    coefficient: u128,
    /// The power of ten of the coefficient's last digit.
    exponent: i16,
}

/// Why a text or a result is no [`Number`]. The texts are DynamoDB's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NumberError {
    /// The text is empty.
    #[error("The parameter cannot be converted to a numeric value")]
    Empty,
    /// The text is not a decimal number.
    #[error("The parameter cannot be converted to a numeric value: {0}")]
    Malformed(String),
    /// The absolute value is 1E+126 or more.
    #[error(
        "Number overflow. Attempting to store a number with magnitude larger than supported range"
    )]
    Overflow,
    /// The absolute value is below 1E-130, and not zero.
    #[error(
        "Number underflow. Attempting to store a number with magnitude smaller than supported range"
    )]
    Underflow,
    /// The number has more than 38 significant digits.
    #[error("Attempting to store more than 38 significant digits in a Number")]
    TooManyDigits,
}

impl Number {
    /// The number 0.
    pub const ZERO: Self = Self { is_negative: false, coefficient: 0, exponent: 0 };

    /// The exact sum.
    pub fn plus(self, other: Self) -> Result<Self, NumberError> {
        if self == Self::ZERO || other == Self::ZERO {
            return Ok(if self == Self::ZERO { other } else { self });
        }
        let (coarse, fine) =
            if self.exponent >= other.exponent { (self, other) } else { (other, self) };
        // 128 bits are enough. They overflow only if the exponents differ, and then the result ends with the last digit
        // of `fine`, which is not 0. The result is also above 2^128 - 10^38, so it has 39 significant digits or more.
        let aligned = 10u128
            .checked_pow(coarse.exponent.abs_diff(fine.exponent).into())
            .and_then(|factor| coarse.coefficient.checked_mul(factor))
            .ok_or(NumberError::TooManyDigits)?;
        let coefficient = if coarse.is_negative == fine.is_negative {
            aligned.checked_add(fine.coefficient).ok_or(NumberError::TooManyDigits)?
        } else {
            aligned.abs_diff(fine.coefficient)
        };
        let larger = if aligned >= fine.coefficient { coarse } else { fine };
        Self::new(larger.is_negative, coefficient, fine.exponent.into())
    }

    /// The exact difference.
    pub fn minus(self, other: Self) -> Result<Self, NumberError> {
        self.plus(-other)
    }

    /// The size that counts towards the limit of an item: one byte, one for each pair of significant digits, and one
    /// for a minus sign. Pairs are counted from the decimal point, so 1.2 has two.
    pub fn size_bytes(self) -> usize {
        if self == Self::ZERO {
            return 1;
        }
        let pairs = self.magnitude().div_euclid(2) - i64::from(self.exponent).div_euclid(2) + 1;
        1 + pairs as usize + usize::from(self.is_negative)
    }

    /// The number of whole thousandths. `None` if the number is negative or the result too large.
    pub(crate) fn thousandths(self) -> Option<u64> {
        if self.is_negative {
            return None;
        }
        let exponent = self.exponent + 3;
        let factor = 10u128.checked_pow(exponent.unsigned_abs().into());
        let whole = if exponent >= 0 {
            self.coefficient.checked_mul(factor?)?
        } else {
            factor.map_or(0, |factor| self.coefficient / factor)
        };
        whole.try_into().ok()
    }

    fn new(
        is_negative: bool,
        mut coefficient: u128,
        mut exponent: i64,
    ) -> Result<Self, NumberError> {
        if coefficient == 0 {
            return Ok(Self::ZERO);
        }
        while coefficient.is_multiple_of(10) {
            coefficient /= 10;
            exponent += 1;
        }
        let digits = i64::from(coefficient.ilog10()) + 1;
        check_range(exponent + digits - 1, digits)?;
        Ok(Self { is_negative, coefficient, exponent: exponent as i16 })
    }

    /// The number of significant digits; 1 for zero.
    fn digits(self) -> u32 {
        self.coefficient.checked_ilog10().unwrap_or(0) + 1
    }

    /// The power of ten of the first digit.
    fn magnitude(self) -> i64 {
        i64::from(self.exponent) + i64::from(self.digits()) - 1
    }

    /// A tuple that sorts like the absolute value.
    fn absolute_rank(self) -> (bool, i64, u128) {
        let padded = self.coefficient * 10u128.pow(DIGITS_MAX - self.digits());
        (self != Self::ZERO, self.magnitude(), padded)
    }
}

fn check_range(magnitude: i64, digits: i64) -> Result<(), NumberError> {
    if magnitude > MAGNITUDE_MAX {
        Err(NumberError::Overflow)
    } else if magnitude < MAGNITUDE_MIN {
        Err(NumberError::Underflow)
    } else if digits > DIGITS_MAX.into() {
        Err(NumberError::TooManyDigits)
    } else {
        Ok(())
    }
}

impl Neg for Number {
    type Output = Self;

    fn neg(self) -> Self {
        Self { is_negative: !self.is_negative && self != Self::ZERO, ..self }
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.is_negative, other.is_negative) {
            (false, false) => self.absolute_rank().cmp(&other.absolute_rank()),
            (true, true) => other.absolute_rank().cmp(&self.absolute_rank()),
            (false, true) => Ordering::Greater,
            (true, false) => Ordering::Less,
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

macro_rules! from_integers {
    ($($integer:ty),*) => {$(
        impl From<$integer> for Number {
            fn from(integer: $integer) -> Self {
                let integer = i128::from(integer);
                Self::new(integer < 0, integer.unsigned_abs(), 0).expect("64 bits have at most 20 digits")
            }
        }
    )*};
}
from_integers!(i32, u32, i64, u64);
