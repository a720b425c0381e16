//! The wall clock of this machine.

use std::time::SystemTime;

use time::OffsetDateTime;

/// Returns the time in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Writes a time in milliseconds since 1970: `2026-12-30 23:59:59Z`.
pub fn utc_text(ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(i64::try_from(ms / 1_000).unwrap_or(0))
        .unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.to_hms());
    format!("{year:04}-{:02}-{day:02} {hour:02}:{minute:02}:{second:02}Z", u8::from(month))
}
