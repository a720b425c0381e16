//! The time of a signature, written as `20150830T123600Z`.

use std::fmt;

use time::{Date, Month, OffsetDateTime};

/// The last second of the year 9999. Later times cannot be written.
const SECONDS_MAX: i64 = 253_402_300_799;

/// Seconds since 1970, in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The second that contains this time, which is in milliseconds since 1970.
    pub fn of_unix_ms(ms: u64) -> Self {
        Self(i64::try_from(ms / 1_000).unwrap_or(SECONDS_MAX).min(SECONDS_MAX))
    }

    /// Reads the basic format of ISO 8601; `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let [day @ .., b'T', h1, h2, m1, m2, s1, s2, b'Z'] = text.as_bytes() else { return None };
        let [y1, y2, y3, y4, n1, n2, d1, d2] = day else { return None };
        let number = |tens: &u8, ones: &u8| {
            (tens.is_ascii_digit() && ones.is_ascii_digit())
                .then(|| (tens - b'0') * 10 + (ones - b'0'))
        };
        let year = i32::from(number(y1, y2)?) * 100 + i32::from(number(y3, y4)?);
        let month = Month::try_from(number(n1, n2)?).ok()?;
        let date = Date::from_calendar_date(year, month, number(d1, d2)?).ok()?;
        let time = date.with_hms(number(h1, h2)?, number(m1, m2)?, number(s1, s2)?).ok()?;
        Some(Self(time.assume_utc().unix_timestamp()))
    }

    /// The beginning of this second, in milliseconds since 1970; 0 for earlier times.
    pub fn unix_ms(self) -> u64 {
        u64::try_from(self.0).unwrap_or(0) * 1_000
    }

    pub(crate) fn plus_seconds(self, seconds: i64) -> Self {
        Self((self.0 + seconds).min(SECONDS_MAX))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time =
            OffsetDateTime::from_unix_timestamp(self.0).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.to_hms());
        write!(f, "{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
    }
}
