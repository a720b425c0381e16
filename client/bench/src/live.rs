//! Shows the progress of a benchmark on standard error: the current rate, the average, and errors. A terminal
//! shows a bar; elsewhere a line is printed every few seconds.

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quoit_cli::{count_text, note, uptime_text};

use crate::measured::Tally;
use crate::plan::Limit;

/// Period over which the current rate is computed, in milliseconds.
const RECENT_MS: u64 = 1_000;
/// Minimum distance between two samples, in milliseconds. It limits how many samples are kept.
const SAMPLE_MS: u64 = 100;
/// How often a line is printed if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(3);
/// Length of the bar, in steps.
const STEPS: u64 = 1_000;

/// Shows the progress of a run.
pub(crate) struct Live {
    label: &'static str,
    progress: RunProgress,
    bar: Option<ProgressBar>,
    noted: Instant,
}

impl Live {
    pub(crate) fn new(label: &'static str, limit: Limit) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let target = ProgressDrawTarget::stderr_with_hz(10);
            let bar = ProgressBar::with_draw_target(Some(STEPS), target);
            if let Ok(style) = ProgressStyle::with_template("{prefix} {bar:16} {msg}") {
                bar.set_style(style);
            }
            bar.with_prefix(label)
        });
        Self { label, progress: RunProgress::new(limit), bar, noted: Instant::now() }
    }

    /// Shows the latest counts.
    pub(crate) fn show(&mut self, tally: Tally) {
        self.progress.add(tally);
        if let Some(bar) = &self.bar {
            bar.set_position(self.progress.steps());
            bar.set_message(self.progress.text());
        } else if self.noted.elapsed() >= LINE_INTERVAL {
            self.noted = Instant::now();
            note(&format!("{}: {}", self.label, self.progress.text()));
        }
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// The speed of a run, and how much of the run is left.
struct RunProgress {
    limit: Limit,
    /// Samples of about the last [`RECENT_MS`]. Never empty.
    samples: VecDeque<Tally>,
    last: Tally,
}

impl RunProgress {
    fn new(limit: Limit) -> Self {
        Self { limit, samples: [Tally::default()].into(), last: Tally::default() }
    }

    fn add(&mut self, tally: Tally) {
        self.last = tally;
        if self.samples.back().is_some_and(|last| tally.ms < last.ms + SAMPLE_MS) {
            return;
        }
        self.samples.push_back(tally);
        while self.samples.get(1).is_some_and(|second| second.ms + RECENT_MS <= tally.ms) {
            self.samples.pop_front();
        }
    }

    /// Returns the number of operations per second over the last [`RECENT_MS`].
    fn current(&self) -> u64 {
        let first = self.samples.front().copied().unwrap_or_default();
        per_second(self.last.done.saturating_sub(first.done), self.last.ms.saturating_sub(first.ms))
    }

    /// Estimates how long the run still takes at its average speed, in milliseconds.
    fn left_ms(&self) -> u64 {
        let Tally { ms, done, errors } = self.last;
        match self.limit {
            Limit::Seconds { measured, .. } => (measured * 1_000).saturating_sub(ms),
            Limit::Operations(count) => {
                let ended = done + errors;
                let left = u128::from(count.saturating_sub(ended)) * u128::from(ms);
                u64::try_from(left / u128::from(ended.max(1))).unwrap_or(u64::MAX)
            }
        }
    }

    /// Returns how much of the run is done, in steps of the bar.
    fn steps(&self) -> u64 {
        let (over, all) = match self.limit {
            Limit::Seconds { measured, .. } => (self.last.ms, measured * 1_000),
            Limit::Operations(count) => (self.last.done + self.last.errors, count),
        };
        let steps = u128::from(over) * u128::from(STEPS) / u128::from(all.max(1));
        u64::try_from(steps).unwrap_or(STEPS).min(STEPS)
    }

    fn text(&self) -> String {
        let Tally { ms, done, errors } = self.last;
        if ms == 0 {
            return "warming up".to_owned();
        }
        format!(
            "{}/s now, {}/s average, {} errors, {} left",
            count_text(self.current()),
            count_text(per_second(done, ms)),
            count_text(errors),
            uptime_text(self.left_ms())
        )
    }
}

fn per_second(count: u64, ms: u64) -> u64 {
    let rate = u128::from(count) * 1_000 / u128::from(ms.max(1));
    u64::try_from(rate).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(ms: u64, done: u64, errors: u64) -> Tally {
        Tally { ms, done, errors }
    }

    #[test]
    fn the_current_rate_is_that_of_the_last_second() {
        let mut progress = RunProgress::new(Limit::Seconds { warm_up: 2, measured: 10 });
        progress.add(tally(0, 0, 0));
        assert_eq!(progress.text(), "warming up");
        // 1,000 a second for four seconds, and then a cluster that hardly answers.
        for ms in (200..=4_000).step_by(200) {
            progress.add(tally(ms, ms, 0));
        }
        assert_eq!(progress.text(), "1,000/s now, 1,000/s average, 0 errors, 6s left");
        for ms in (4_200..=5_000).step_by(200) {
            progress.add(tally(ms, 4_000 + (ms - 4_000) / 100, 7));
        }
        assert_eq!(progress.text(), "10/s now, 802/s average, 7 errors, 5s left");
        assert_eq!(progress.steps(), 500);
        assert!(progress.samples.len() <= (RECENT_MS / SAMPLE_MS) as usize + 1);
    }

    #[test]
    fn a_run_of_a_number_of_operations_ends_when_they_are_done_or_failed() {
        let mut progress = RunProgress::new(Limit::Operations(1_000));
        progress.add(tally(1_000, 240, 10));
        assert_eq!(progress.text(), "240/s now, 240/s average, 10 errors, 3s left");
        assert_eq!(progress.steps(), 250);
    }
}
