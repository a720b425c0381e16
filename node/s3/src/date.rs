//! Times as S3's XML writes them: `2026-12-30T23:59:59.000Z`.

use quoit_client::WallTime;
use quoit_signature::Timestamp;
use time::OffsetDateTime;

/// Writes a time without its milliseconds. Clients compare it with `Last-Modified`, which has none.
pub(crate) fn iso(time: WallTime) -> String {
    let seconds = i64::try_from(time.0 / 1_000).unwrap_or(i64::MAX);
    let time = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.to_hms());
    format!("{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.000Z", u8::from(month))
}

/// Reads a day, with or without midnight in UTC behind it.
pub(crate) fn midnight(text: &str) -> Option<WallTime> {
    let (day, time) = text.split_once('T').unwrap_or((text, "00:00:00Z"));
    let fraction = time.strip_prefix("00:00:00")?;
    let fraction = fraction.strip_suffix('Z').or(fraction.strip_suffix("+00:00"))?;
    let is_right = fraction.bytes().all(|it| matches!(it, b'.' | b'0'))
        && day.split('-').map(str::len).eq([4, 2, 2]);
    Timestamp::parse(&format!("{}T000000Z", day.replace('-', "")))
        .filter(|_| is_right)
        .map(|it| WallTime(it.unix_ms()))
}
