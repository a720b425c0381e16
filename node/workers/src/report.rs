//! The progress and the failures of one piece of work, for the log, `quoit status` and `quoit jobs`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quoit_client::runtime::Instant;
use quoit_protocol::status::JobStatus;
use quoit_ring::Table;

use crate::LOG_TARGET;

/// How long a piece must have failed to be a problem, in microseconds. A shorter failure is usual while a member restarts.
const PATIENCE_US: u64 = 12_000_000;
/// Maximum number of problems that a status names. Many tables usually fail for one reason.
const SHOWN_MAX: usize = 8;
/// Maximum length of an error, in characters. Each status has the errors of all pieces.
const ERROR_CHARS_MAX: usize = 600;

/// Shared by a piece and its supervisor.
#[derive(Clone)]
pub(crate) struct Report(Arc<Mutex<State>>);

struct State {
    status: JobStatus,
    /// The end of the first of the steps that have failed in a row.
    failing_since: Option<Instant>,
    consequence: String,
}

impl Report {
    pub(crate) fn new(job: &str, table: Option<&Table>) -> Self {
        let table = table.map(|table| table.name.clone());
        let status = JobStatus { job: job.to_owned(), table, ..JobStatus::default() };
        Self(Arc::new(Mutex::new(State {
            status,
            failing_since: None,
            consequence: String::new(),
        })))
    }

    /// Says how far the piece is, as a few words for operators.
    pub(crate) fn progress(&self, text: String) {
        self.state().status.progress = text;
    }

    pub(crate) fn on_success(&self) {
        let state = &mut *self.state();
        state.failing_since = None;
        state.status.steps += 1;
        state.status.failures_in_a_row = 0;
        state.status.keeps_failing = false;
    }

    pub(crate) fn on_failure(&self, consequence: String, error: String, now: Instant) {
        let state = &mut *self.state();
        tracing::debug!(target: LOG_TARGET, error, "{consequence}");
        state.failing_since.get_or_insert(now);
        state.consequence = consequence;
        state.status.steps += 1;
        state.status.failures_in_a_row += 1;
        state.status.last_error = Some(error.chars().take(ERROR_CHARS_MAX).collect());
    }

    /// Makes a failure a problem once it has lasted. The next step may be hours away.
    pub(crate) fn judge(&self, now: Instant) {
        let State { status, failing_since, consequence } = &mut *self.state();
        let has_lasted = failing_since.is_some_and(|since| now.since_us(since) >= PATIENCE_US);
        if has_lasted && !std::mem::replace(&mut status.keeps_failing, true) {
            tracing::warn!(target: LOG_TARGET, error = status.last_error, "{consequence}");
        }
    }

    pub(crate) fn status(&self) -> JobStatus {
        self.state().status.clone()
    }

    fn problem(&self) -> Option<String> {
        let State { status, consequence, .. } = &*self.state();
        let error = status.last_error.as_ref().filter(|_| status.keeps_failing)?;
        Some(format!(
            "{consequence} ({error}): the node keeps trying; see the job {} in `quoit jobs`",
            status.job
        ))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The texts for the pieces that keep failing.
pub(crate) fn problems<'a>(reports: impl Iterator<Item = &'a Report>) -> Vec<String> {
    let mut texts = Vec::from_iter(reports.filter_map(Report::problem));
    if texts.len() > SHOWN_MAX {
        let further = texts.split_off(SHOWN_MAX - 1).len();
        texts.push(format!("{further} further background jobs fail: see `quoit jobs`"));
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_a_problem_once_it_lasts_and_until_a_step_succeeds() {
        let report = Report::new("sizes", None);
        let fail = |at_us| report.on_failure("not checked".into(), "away".into(), Instant(at_us));
        fail(1);
        fail(2);
        report.judge(Instant(PATIENCE_US));
        assert_eq!(report.problem(), None);
        report.judge(Instant(PATIENCE_US + 1));
        let texts = problems([&report; 20].into_iter());
        assert!(texts[0].starts_with("not checked (away)") && texts[0].contains("job sizes"));
        assert_eq!(texts[SHOWN_MAX - 1..], ["13 further background jobs fail: see `quoit jobs`"]);
        report.on_success();
        assert_eq!(report.problem(), None);
        assert_eq!(report.status().last_error.as_deref(), Some("away"));
    }
}
