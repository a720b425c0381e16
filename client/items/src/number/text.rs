//! Numbers as text. Parsing takes linear time and no memory, whatever the digits and the exponent are.

use std::fmt;
use std::str::FromStr;

use super::{Number, NumberError, check_range};
use crate::limits::excerpt;

/// Greater exponents are read as this one. No text has enough digits to bring such a number back into range.
const EXPONENT_MAX: i64 = 1 << 56;

/// Reads a decimal number with an optional sign and an optional exponent, such as `-1.5E+3`, `.5` or `5.`.
impl FromStr for Number {
    type Err = NumberError;

    fn from_str(text: &str) -> Result<Self, NumberError> {
        if text.is_empty() {
            return Err(NumberError::Empty);
        }
        let malformed = || NumberError::Malformed(excerpt(text));
        let (is_negative, unsigned) = split_sign(text);
        let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => {
                (mantissa, parse_exponent(exponent).ok_or_else(malformed)?)
            }
            None => (unsigned, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = || whole.bytes().chain(fraction.bytes());
        let length = whole.len() + fraction.len();
        if length == 0 || !digits().all(|digit| digit.is_ascii_digit()) {
            return Err(malformed());
        }

        let leading_zeros = digits().take_while(|&digit| digit == b'0').count();
        if leading_zeros == length {
            return Ok(Self::ZERO);
        }
        let trailing_zeros = digits().rev().take_while(|&digit| digit == b'0').count();
        let significant = length - leading_zeros - trailing_zeros;
        let exponent = exponent - fraction.len() as i64 + trailing_zeros as i64;
        check_range(exponent + significant as i64 - 1, significant as i64)?;
        let coefficient = digits()
            .skip(leading_zeros)
            .take(significant)
            .fold(0, |sum, digit| sum * 10 + u128::from(digit - b'0'));
        Ok(Self { is_negative, coefficient, exponent: exponent as i16 })
    }
}

fn split_sign(text: &str) -> (bool, &str) {
    (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text))
}

fn parse_exponent(text: &str) -> Option<i64> {
    let (is_negative, digits) = split_sign(text);
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let exponent =
        digits.bytes().fold(0, |sum, digit| EXPONENT_MAX.min(sum * 10 + i64::from(digit - b'0')));
    Some(if is_negative { -exponent } else { exponent })
}

/// Writes the number as DynamoDB returns it: without an exponent, and without zeros that can be left out.
impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let coefficient = self.coefficient;
        let places = usize::from(self.exponent.unsigned_abs());
        if self.exponent >= 0 {
            write!(out, "{sign}{coefficient}{:0<places$}", "")
        } else if self.magnitude() < 0 {
            write!(out, "{sign}0.{coefficient:0>places$}")
        } else {
            let unit = 10u128.pow(places as u32);
            write!(out, "{sign}{}.{:0>places$}", coefficient / unit, coefficient % unit)
        }
    }
}

impl fmt::Debug for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}
