//! Lengths of time in a schedule, as people write them: `6h`, `6H`, `6 hours`, `1h30m`, `1.5 days`, `daily`.

use std::fmt;
use std::str::FromStr;

/// The units, ascending: their lengths in seconds, and their names. The first name is for output.
const UNITS: [(u64, &[&str]); 5] = [
    (1, &["s", "sec", "secs", "second", "seconds"]),
    (60, &["m", "min", "mins", "minute", "minutes"]),
    (HOUR, &["h", "hr", "hrs", "hour", "hours", "hourly"]),
    (86_400, &["d", "day", "days", "daily"]),
    (WEEK, &["w", "wk", "week", "weeks", "weekly"]),
];
const HOUR: u64 = 3_600;
const WEEK: u64 = 7 * 86_400;
/// Maximum length of a period: 100 years.
const SECONDS_MAX: u64 = 36_525 * 86_400;

/// A length of time: a positive number of whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period(pub u64);

/// A text that is no period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ParsePeriodError {
    /// A number or a unit is missing or unknown.
    #[error(
        "write numbers with the units s, m, h, d or w, such as 6h, 90m or \"7 days\"; write months and years in days"
    )]
    Form,
    /// `M` means minutes in some programs, and months in others.
    #[error("M may mean minutes or months: write min for minutes, and months in days, such as 90d")]
    Ambiguous,
    /// The period is zero, too long, or has a fraction of a second.
    #[error("the time must be a whole number of seconds, from 1s to 100 years")]
    Range,
}

impl FromStr for Period {
    type Err = ParsePeriodError;

    fn from_str(text: &str) -> Result<Self, ParsePeriodError> {
        let (mut rest, mut seconds, mut last_unit) = (text.trim(), 0.0, None);
        loop {
            let (number, after) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
            let (name, after) = split_while(after.trim_start(), char::is_alphabetic);
            if name == "M" && last_unit != Some(HOUR) {
                return Err(ParsePeriodError::Ambiguous);
            }
            let is_named = |names: &[&str]| names.iter().any(|it| it.eq_ignore_ascii_case(name));
            let (unit, _) =
                *UNITS.iter().find(|it| is_named(it.1)).ok_or(ParsePeriodError::Form)?;
            let count: f64 = match number {
                // A word alone, as in `--every hour`.
                "" if last_unit.is_none() && after.is_empty() && name.len() > 2 => 1.0,
                number => number.parse().map_err(|_| ParsePeriodError::Form)?,
            };
            (seconds, last_unit) = (seconds + count * unit as f64, Some(unit));
            rest = after.trim_start();
            if rest.is_empty() {
                break;
            }
        }
        let is_whole = (seconds - seconds.round()).abs() < 1e-6;
        match is_whole && (1.0..=SECONDS_MAX as f64).contains(&seconds.round()) {
            true => Ok(Self(seconds.round() as u64)),
            false => Err(ParsePeriodError::Range),
        }
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

/// Every unit up to days that is not zero: `7d`, `1h30m`.
impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        for (unit, names) in UNITS.iter().rev().filter(|(unit, _)| *unit < WEEK) {
            if rest >= *unit || (*unit == 1 && self.0 == 0) {
                write!(f, "{}{}", rest / unit, names[0])?;
                rest %= unit;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn periods_are_understood_as_people_write_them() {
        for text in [
            "6h",
            "6H",
            "6 hours",
            " 6 Hours ",
            "6\u{a0}hrs",
            "360m",
            "5H60M",
            "0.25d",
            "5h 60 min",
        ] {
            assert_eq!(text.parse(), Ok(Period(6 * HOUR)), "{text}");
        }
        assert_eq!(["week", "weekly"].map(str::parse), [Ok(Period(WEEK)); 2]);
    }

    #[test]
    fn what_is_unclear_is_refused() {
        use ParsePeriodError::{Ambiguous, Form, Range};
        for text in ["", "6", "h", "1h30", "-6h", "1,5h", "3 months", "500ms", "0 */6 * * *"] {
            assert_eq!(text.parse::<Period>(), Err(Form), "{text}");
        }
        for (text, error) in [("6M", Ambiguous), ("0h", Range), ("1.5s", Range), ("99999w", Range)]
        {
            assert_eq!(text.parse::<Period>(), Err(error), "{text}");
        }
    }

    proptest! {
        #[test]
        fn parsing_reverses_formatting(seconds in 1..=SECONDS_MAX) {
            prop_assert_eq!(Period(seconds).to_string().parse(), Ok(Period(seconds)));
        }
    }
}
