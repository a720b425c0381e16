//! `quoit status --watch`: repeats the status until Ctrl-C.

use std::pin::pin;
use std::time::{Duration, SystemTime};

use quoit_admin::KnownChanges;
use quoit_client::Client;
use tokio::time::{MissedTickBehavior, interval};

use super::{AnswerTimeout, render};
use crate::failure::CommandError;
use crate::output::{Output, json_line};

/// The allowed values of `--watch`, in seconds.
const SECONDS_ALLOWED: std::ops::RangeInclusive<f64> = 0.1..=86_400.0;

/// Parses the value of `--watch=SECONDS`.
pub(super) fn parse_seconds(text: &str) -> Result<Duration, String> {
    match quoit_admin::parse_seconds(text) {
        Ok(seconds) if SECONDS_ALLOWED.contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err(format!(
            "give a number of seconds from {} to {}",
            SECONDS_ALLOWED.start(),
            SECONDS_ALLOWED.end()
        )),
    }
}

/// Shows the status repeatedly, with a pause of `every`. On a terminal each status replaces the last one. With
/// `--json` each document is a line.
pub(super) async fn run(
    client: &Client,
    timeout: &AnswerTimeout,
    every: Duration,
    output: Output,
) -> Result<(), CommandError> {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stopped = pin!(tokio::signal::ctrl_c());
    let mut changes = KnownChanges::default();
    loop {
        let next = async {
            ticks.tick().await;
            timeout.ask_members_and_changes(client, &mut changes).await
        };
        let view = tokio::select! {
            stopped = &mut stopped => return stopped.map_err(|error| {
                CommandError::NotDone(format!("Ctrl-C cannot be waited for: {error}"))
            }),
            view = next => view?,
        };
        if output.is_json() {
            output.bytes(json_line(&view.json()).as_bytes())?;
        } else {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            output.redraw(&format!("{}\n\n{}\n", heading(every, now), render(&view)))?;
        }
    }
}

/// Returns the line above the status. `now` is the time since 1970.
fn heading(every: Duration, now: Duration) -> String {
    let seconds = now.as_secs();
    let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
    let every = every.as_secs_f64();
    format!("{hour:02}:{minute:02}:{second:02} UTC, every {every} s until Ctrl-C")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heading_shows_the_time() {
        let now = Duration::from_secs(3 * 86_400 + 7 * 3_600 + 5 * 60 + 9);
        assert_eq!(
            heading(Duration::from_millis(2_500), now),
            "07:05:09 UTC, every 2.5 s until Ctrl-C"
        );
    }

    #[test]
    fn a_pause_is_a_number_of_seconds() {
        assert_eq!(parse_seconds("0.5"), Ok(Duration::from_millis(500)));
        for wrong in ["", "0", "-1", "2d", "NaN", "inf", "1e9"] {
            assert!(parse_seconds(wrong).is_err(), "{wrong}");
        }
    }
}
