//! The names of backups: their times in UTC, such as `20270101T060000Z`. Names sort as the times do.

use quoit_ring::backup::BackupTime;
use time::{Date, Month, OffsetDateTime};

/// A text that is no name of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the name of a backup is its time in UTC, such as 20270101T060000Z; `quoit backup list` shows the names"
)]
pub struct ParseNameError;

/// The name of the backup with this time.
pub fn name_of(time: BackupTime) -> String {
    let moment = i64::try_from(time.0).ok().map(OffsetDateTime::from_unix_timestamp);
    let Some(Ok(moment)) = moment else { return time.0.to_string() };
    let ((year, month, day), (hour, minute, second)) = (moment.to_calendar_date(), moment.to_hms());
    format!("{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}

/// The time of the backup with this name. `2027-01-01T06:00:00Z` and lower case are understood too.
///
/// # Errors
/// [`ParseNameError`].
pub fn parse_name(text: &str) -> Result<BackupTime, ParseNameError> {
    let plain = text.trim().replace(['-', ':'], "").to_ascii_uppercase();
    let parse = || {
        let (date, clock) = plain.strip_suffix('Z')?.split_once('T')?;
        let has_digits =
            |text: &str, count| text.len() == count && text.bytes().all(|it| it.is_ascii_digit());
        (has_digits(date, 8) && has_digits(clock, 6)).then_some(())?;
        let pair = |text: &str, at: usize| text[at..at + 2].parse::<u8>().ok();
        let month = Month::try_from(pair(date, 4)?).ok()?;
        let date = Date::from_calendar_date(date[..4].parse().ok()?, month, pair(date, 6)?).ok()?;
        let moment = date.with_hms(pair(clock, 0)?, pair(clock, 2)?, pair(clock, 4)?).ok()?;
        u64::try_from(moment.assume_utc().unix_timestamp()).ok()
    };
    parse().map(BackupTime).ok_or(ParseNameError)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_are_times_in_utc() {
        assert_eq!(name_of(BackupTime(1_798_783_200)), "20270101T060000Z");
        assert_eq!(parse_name("2027-01-01t06:00:00z\n"), Ok(BackupTime(1_798_783_200)));
        for wrong in
            ["", "20270230T060000Z", "20270101T060000", "2027010éT06000Z", "19690101T000000Z"]
        {
            assert_eq!(parse_name(wrong), Err(ParseNameError), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn parsing_reverses_naming(seconds in 0..250_000_000_000_u64) {
            prop_assert_eq!(parse_name(&name_of(BackupTime(seconds))), Ok(BackupTime(seconds)));
        }
    }
}
