//! Shows the progress of a long command: a bar on a terminal, otherwise a line every few seconds.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use quoit_admin::{bytes_text, count_of, count_text};

use crate::output::{note, safe_lines};
use crate::terminal;

/// How often a line is printed if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(3);
/// How often the text beside the bar changes.
const BAR_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum width of a terminal on which a bar is drawn beside the figures of an import or export.
const BAR_TERMINAL_WIDTH_MIN: usize = 110;

/// Shows bytes, rows and their rate on standard error.
pub struct Progress {
    label: &'static str,
    bar: Option<ProgressBar>,
    total_bytes: Option<u64>,
    started: Instant,
    shown_at: Instant,
}

impl Progress {
    /// Starts showing the progress of `label`. `total_bytes` is the size of the whole work, if it is known.
    pub fn new(label: &'static str, total_bytes: Option<u64>) -> Self {
        // The figures need about 70 columns. A narrow terminal shows them without the bar, so that they are
        // not cut off.
        let is_narrow = terminal::notes_width().is_some_and(|width| width < BAR_TERMINAL_WIDTH_MIN);
        let template = match total_bytes {
            Some(_) if is_narrow => "{prefix} {bytes}/{total_bytes}, {msg}, {eta} left",
            Some(_) => "{prefix} {bar:30} {bytes}/{total_bytes}, {msg}, {eta} left",
            None => "{prefix} {spinner} {bytes}, {msg}",
        };
        let bar = terminal_bar(label, template, total_bytes);
        let started = Instant::now();
        Self { label, bar, total_bytes, started, shown_at: started }
    }

    /// Updates the progress. Cheap enough to be called for every row.
    pub fn set(&mut self, bytes: u64, rows: u64) {
        let interval = if self.bar.is_some() { BAR_INTERVAL } else { LINE_INTERVAL };
        let now = Instant::now();
        if now - self.shown_at < interval {
            return;
        }
        self.shown_at = now;
        if let Some(bar) = &self.bar {
            bar.set_position(bytes);
            bar.set_message(self.rate_text(rows));
            return;
        }
        let total = self.total_bytes.map(|total| format!(" of {}", bytes_text(total)));
        let (label, total) = (self.label, total.unwrap_or_default());
        note(&format!("{label}: {}{total}, {}", bytes_text(bytes), self.rate_text(rows)));
    }

    /// Prints a message for people without damaging the bar.
    pub(crate) fn note(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| note(text)),
            None => note(text),
        }
    }

    fn rate_text(&self, rows: u64) -> String {
        let seconds = self.seconds();
        // Transfers of files have no rows.
        if rows == 0 {
            return format!("{seconds:.0} s");
        }
        format!("{}, {} rows/s", count_of(rows, "row"), count_text(rate(rows, seconds)))
    }

    /// Returns the seconds since the start.
    pub fn seconds(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }

    /// Removes the bar.
    pub fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Shows how many of a known number of steps are done, on standard error.
pub(crate) struct Steps {
    label: &'static str,
    bar: Option<ProgressBar>,
    count: u64,
    shown_at: Instant,
}

impl Steps {
    pub(crate) fn new(label: &'static str, count: u64) -> Self {
        let bar = terminal_bar(label, "{prefix} {bar:30} {pos}/{len}, {eta} left", Some(count));
        Self { label, bar, count, shown_at: Instant::now() }
    }

    /// Sets the number of steps that are done.
    pub(crate) fn set(&mut self, done: u64) {
        if let Some(bar) = &self.bar {
            bar.set_position(done);
        } else if self.shown_at.elapsed() >= LINE_INTERVAL {
            self.shown_at = Instant::now();
            note(&format!("{}: {} of {}", self.label, count_text(done), count_text(self.count)));
        }
    }
}

/// Shows a text of one or more lines that changes, on standard error. On a terminal it is redrawn in place, otherwise
/// it is printed every few seconds.
pub struct Lines {
    bar: Option<ProgressBar>,
    shown_at: Option<Instant>,
}

impl Lines {
    pub(crate) fn new() -> Self {
        Self { bar: terminal_bar("", "{msg}", None), shown_at: None }
    }

    /// Without a terminal, the first text waits too. So work that takes only a moment prints nothing.
    pub fn delayed() -> Self {
        Self { shown_at: Some(Instant::now()), ..Self::new() }
    }

    /// Replaces the text.
    pub fn set(&mut self, text: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(safe_lines(text.as_bytes()));
        } else if self.shown_at.is_none_or(|at| at.elapsed() >= LINE_INTERVAL) {
            self.shown_at = Some(Instant::now());
            note(text);
        }
    }
}

/// A bar that is cleared when it is dropped; `None` if standard error is no terminal.
fn terminal_bar(label: &'static str, template: &str, length: Option<u64>) -> Option<ProgressBar> {
    std::io::stderr().is_terminal().then(|| {
        let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr_with_hz(10));
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.with_prefix(label).with_finish(ProgressFinish::AndClear)
    })
}

/// Returns the number of rows per second, rounded.
pub fn rate(rows: u64, seconds: f64) -> u64 {
    (rows as f64 / seconds.max(1e-6)).round() as u64
}
