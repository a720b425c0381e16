//! The duration of options such as `--ttl`, which nodes keep in milliseconds.

use std::str::FromStr;
use std::time::Duration;

use quoit_admin::{ParseDurationError, parse_duration};

/// A time to live: a duration of at least one millisecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeToLive {
    milliseconds: u64,
}

impl TimeToLive {
    /// Returns the duration in milliseconds, at least 1.
    pub fn as_millis(self) -> u64 {
        self.milliseconds
    }
}

impl From<TimeToLive> for Duration {
    fn from(ttl: TimeToLive) -> Self {
        Self::from_millis(ttl.milliseconds)
    }
}

impl FromStr for TimeToLive {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let duration = parse_duration(text).map_err(|error| error.to_string())?;
        match u64::try_from(duration.as_millis()) {
            Ok(0) => Err("the time must be at least 1ms".to_owned()),
            Ok(milliseconds) => Ok(Self { milliseconds }),
            Err(_) => Err(ParseDurationError::Overflow.to_string()),
        }
    }
}
