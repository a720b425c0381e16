//! The one grammar of durations, for all commands and for HTTP. It is the grammar of `humantime`: `1h30m`, `500ms`, `"1.5 days"`.
//!
//! There are three differences. The case of a unit does not matter. `M` is refused. `hourly`, `daily` and `weekly` are durations.

use std::ops::RangeInclusive;
use std::time::Duration;

use humantime::DurationError;

/// The units of [`duration_text`], descending, with their lengths in milliseconds.
const UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Why a text is not a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ParseDurationError {
    /// A number or a unit is missing or unknown.
    #[error(
        "this is not a duration: write numbers with the units ms, s, m, h, d or w, such as 90s, 1h30m or \"7 days\""
    )]
    Form,
    /// `M` means minutes in some programs, and months in others.
    #[error("M may mean minutes or months: write min or months")]
    Ambiguous,
    /// The duration has more than 2^64 seconds, or its fraction is finer than `humantime` allows for the unit.
    #[error("the duration is too long, or has too many decimal places")]
    Overflow,
}

/// Parses a duration. A unit is required, because some people read a bare number as seconds and others as milliseconds.
///
/// # Errors
/// The text is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, ParseDurationError> {
    let text = match text.trim() {
        "" => return Err(ParseDurationError::Form),
        word if word.eq_ignore_ascii_case("hourly") => "1h",
        word if word.eq_ignore_ascii_case("daily") => "1d",
        word if word.eq_ignore_ascii_case("weekly") => "1w",
        text => text,
    };
    // Each part ends with its unit. The parts are added here, because `humantime` 2.4 panics at a sum of exactly 2^64 seconds.
    let continues =
        |last: &u8, next: &u8| !last.is_ascii_alphabetic() || next.is_ascii_alphabetic();
    text.as_bytes().chunk_by(continues).try_fold(Duration::ZERO, |sum, part| {
        let part = String::from_utf8_lossy(part);
        if part.trim_start_matches(|it: char| !it.is_alphabetic()) == "M" {
            return Err(ParseDurationError::Ambiguous);
        }
        match humantime::parse_duration(&part.to_ascii_lowercase()) {
            Ok(duration) => sum.checked_add(duration).ok_or(ParseDurationError::Overflow),
            Err(DurationError::NumberOverflow) => Err(ParseDurationError::Overflow),
            Err(_) => Err(ParseDurationError::Form),
        }
    })
}

/// Parses a duration or a bare number of seconds, and returns seconds. The caller must check the range, also against NaN.
///
/// # Errors
/// The text is neither a number nor a duration.
pub fn parse_seconds(text: &str) -> Result<f64, ParseDurationError> {
    text.parse().or_else(|_| parse_duration(text).map(|it| it.as_secs_f64()))
}

/// Like [`parse_seconds`], for whole seconds in a range.
///
/// # Errors
/// A text that says what to write.
pub fn parse_whole_seconds(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let seconds = parse_seconds(text).map_err(|error| error.to_string())?;
    if seconds >= 0.0 && seconds.fract() == 0.0 && range.contains(&(seconds as u64)) {
        return Ok(seconds as u64);
    }
    let [least, most] = [range.start(), range.end()].map(|it| duration_text(it * 1_000));
    Err(format!("the time must be a whole number of seconds, from {least} to {most}"))
}

/// Formats milliseconds with every unit that is not zero: `90d`, `1h30m`, `500ms`, `0s`.
///
/// `humantime` would write 90 days as `2months 29days 2h 52m 48s`.
pub fn duration_text(milliseconds: u64) -> String {
    if milliseconds == 0 {
        return "0s".to_owned();
    }
    let mut rest = milliseconds;
    let mut text = String::new();
    for (unit, factor) in UNITS {
        if rest >= factor {
            text.push_str(&format!("{}{unit}", rest / factor));
            rest %= factor;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_are_understood_as_people_write_them() {
        let six_hours = [
            "6h",
            "6H",
            "6 hours",
            " 6 Hours ",
            "6\u{a0}hrs",
            "360m",
            "360MIN",
            "0.25d",
            "5h 60 min",
        ];
        for text in six_hours {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(6 * 3_600)), "{text}");
        }
        for (text, milliseconds) in [
            ("1h30m", 5_400_000),
            ("90s", 90_000),
            ("500ms", 500),
            ("500MS", 500),
            ("1m1ms", 60_001),
            ("hourly", 3_600_000),
            ("daily", 86_400_000),
            ("Weekly", 604_800_000),
            ("1 Month", 2_630_016_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
    }

    #[test]
    fn what_is_unclear_is_refused() {
        for text in ["", " ", "6", "h", "h1", "1h30", "-6h", "1,5h", "5é", "0 */6 * * *"] {
            assert_eq!(parse_duration(text), Err(ParseDurationError::Form), "{text}");
        }
        for text in ["6M", "6 M", "1.5M", "5H60M", "1M2d"] {
            assert_eq!(parse_duration(text), Err(ParseDurationError::Ambiguous), "{text}");
        }
    }

    #[test]
    fn an_overflow_is_an_error() {
        for text in
            ["99999999999999999999s", "18446744073709551615d", "18446744073709551615s 1000ms"]
        {
            assert_eq!(parse_duration(text), Err(ParseDurationError::Overflow), "{text}");
        }
    }

    #[test]
    fn seconds_may_be_a_bare_number() {
        assert_eq!(["0.25", "250ms"].map(parse_seconds), [Ok(0.25); 2]);
        for text in ["90", "1.5m"] {
            assert_eq!(parse_whole_seconds(text, 0..=90), Ok(90), "{text}");
        }
        for text in ["91", "1.5s", "-1", "nan", "inf"] {
            let error = parse_whole_seconds(text, 0..=90).expect_err(text);
            assert!(error.ends_with("from 0s to 1m30s"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn parsing_reverses_formatting(milliseconds: u64) {
            prop_assert_eq!(parse_duration(&duration_text(milliseconds)), Ok(Duration::from_millis(milliseconds)));
        }

        #[test]
        fn no_text_causes_a_panic(text in "([0-9. ]{0,21}(ns|µs|ms|s|m|M|y|.)){0,4}") {
            let _ = parse_duration(&text);
        }
    }
}
