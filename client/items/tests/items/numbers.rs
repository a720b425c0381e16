//! Numbers, against examples and against `bigdecimal`.

use bigdecimal::{BigDecimal, Zero};
use proptest::prelude::*;
use quoit_items::{Number, NumberError};

use crate::generators::{self, decimal, seeded};

fn number(text: &str) -> Number {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn exact(text: impl ToString) -> BigDecimal {
    text.to_string().parse().expect("a decimal")
}

/// The exact number if it is within the limits.
fn within_limits(number: BigDecimal) -> Option<BigDecimal> {
    let is_in_range = number.is_zero() || (exact("1E-130")..exact("1E126")).contains(&number.abs());
    (is_in_range && number.normalized().digits() <= 38).then_some(number)
}

#[test]
fn numbers_are_displayed_without_exponent_and_needless_zeros() {
    for (text, shown) in [
        ("1.50E2", "150"),
        ("-0", "0"),
        ("0.000e-999999999999999999999", "0"),
        ("+007.250", "7.25"),
        (".5", "0.5"),
        ("5.", "5"),
        ("-12e-4", "-0.0012"),
        ("1001e-2", "10.01"),
        ("1e+005", "100000"),
        ("0.1e126", &format!("1{}", "0".repeat(125))),
        ("1e-130", &format!("0.{}1", "0".repeat(129))),
        (&format!("1{}e-100000", "0".repeat(100_000)), "1"),
    ] {
        assert_eq!(number(text).to_string(), shown);
    }
    assert_eq!(Number::from(i64::MIN).to_string(), i64::MIN.to_string());
    assert_eq!(Number::from(u64::MAX).to_string(), u64::MAX.to_string());
    assert_eq!(-Number::ZERO, Number::from(0));
}

#[test]
fn malformed_and_extreme_numbers_are_refused() {
    for text in
        ["-", ".", "e5", "1e", "1e+", "1e1.0", "1.2.3", "--1", " 1", "1 ", "NaN", "0x1", "1_0", "٣"]
    {
        assert_eq!(text.parse::<Number>(), Err(NumberError::Malformed(text.to_owned())));
    }
    for (text, error) in [
        ("", NumberError::Empty),
        ("10e125", NumberError::Overflow),
        ("1E+999999999", NumberError::Overflow),
        ("-1e99999999999999999999999999999", NumberError::Overflow),
        (&"9".repeat(1 << 20), NumberError::Overflow),
        ("0.9e-130", NumberError::Underflow),
        ("1E-999999999", NumberError::Underflow),
        (&"7".repeat(39), NumberError::TooManyDigits),
    ] {
        assert_eq!(text.parse::<Number>(), Err(error));
    }
}

#[test]
fn a_result_that_does_not_fit_is_not_rounded() {
    let nines = "9".repeat(38);
    for (left, right, sum) in [
        (nines.as_str(), "1", Ok("1e38")),
        ("1e38", "-1", Ok(nines.as_str())),
        ("1e125", "-1e125", Ok("0")),
        (&nines, "2", Err(NumberError::TooManyDigits)),
        ("1e125", "1e-130", Err(NumberError::TooManyDigits)),
        ("34e37", &nines, Err(NumberError::TooManyDigits)),
        ("9e125", "1e125", Err(NumberError::Overflow)),
        ("1.1e-130", "-1e-130", Err(NumberError::Underflow)),
    ] {
        assert_eq!(number(left).plus(number(right)), sum.map(number), "{left} + {right}");
    }
}

#[test]
fn sizes_count_pairs_of_digits_from_the_decimal_point() {
    for (text, size_bytes) in [
        ("0", 1),
        ("7", 2),
        ("42", 2),
        ("-42", 3),
        ("420", 3),
        ("4200", 2),
        ("4.2", 3),
        ("0.42", 2),
        ("0.042", 3),
    ] {
        assert_eq!(number(text).size_bytes(), size_bytes, "{text}");
    }
}

#[test]
fn key_bytes_never_change() {
    for (text, bytes) in [
        ("0", &[2][..]),
        ("1", &[3, 130, 10]),
        ("123.45", &[3, 132, 12, 34, 50]),
        ("1e-130", &[3, 0, 10]),
        ("9.9e125", &[3, 255, 99]),
        ("-1", &[1, 125, 89, 255]),
        ("-1.0001", &[1, 125, 89, 99, 89, 255]),
    ] {
        assert_eq!(number(text).key_bytes(), bytes);
    }
    let too_long = [&[3, 130][..], &[11; 20]].concat();
    for bytes in [
        &[][..],
        &[2, 0],
        &[3, 130],
        &[3, 130, 1],
        &[3, 130, 10, 0],
        &[3, 130, 100],
        &[1, 125, 89],
        &too_long,
    ] {
        assert_eq!(Number::from_key_bytes(bytes), None, "{bytes:?}");
    }
}

#[test]
fn key_bytes_sort_like_numbers_whose_digits_are_prefixes_of_each_other() {
    let ascending =
        ["-10", "-1.0001", "-1.000001", "-1", "-1e-130", "0", "1e-130", "1", "1.0001", "10"];
    assert!(ascending.map(|text| number(text).key_bytes()).is_sorted_by(|a, b| a < b));
}

proptest! {
    #![proptest_config(seeded(4000))]

    #[test]
    fn parsing_agrees_with_bigdecimal(text in decimal()) {
        let parsed = text.parse::<Number>().ok();
        prop_assert_eq!(parsed.map(exact), within_limits(exact(&text)));
        if let Some(parsed) = parsed {
            prop_assert_eq!(parsed.to_string(), exact(&text).normalized().to_plain_string());
        }
    }

    #[test]
    fn sums_and_differences_agree_with_bigdecimal(a in generators::number(), b in generators::number()) {
        prop_assert_eq!(a.plus(b).ok().map(exact), within_limits(exact(a) + exact(b)));
        prop_assert_eq!(a.minus(b).ok().map(exact), within_limits(exact(a) - exact(b)));
        if let Ok(sum) = a.plus(b) {
            prop_assert_eq!(sum.minus(b), Ok(a));
        }
    }

    #[test]
    fn numbers_and_their_key_bytes_sort_like_bigdecimal(a in generators::number(), b in generators::number()) {
        let order = exact(a).cmp(&exact(b));
        prop_assert_eq!(a.cmp(&b), order);
        prop_assert_eq!(a.key_bytes().cmp(&b.key_bytes()), order);
        // Independent numbers differ early. A sum often has the digits of a summand as a prefix.
        if let Ok(sum) = a.plus(b) {
            prop_assert_eq!(sum.key_bytes().cmp(&a.key_bytes()), b.cmp(&Number::ZERO));
        }
        prop_assert!(a.key_bytes().len() <= Number::KEY_BYTES_MAX);
        prop_assert_eq!(Number::from_key_bytes(&a.key_bytes()), Some(a));
    }
}
