//! The failures of background jobs, for the log and for `quoit status`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::LOG_TARGET;

/// How long a job must have failed to be reported. A shorter failure is usual while a member restarts.
const PATIENCE: Duration = Duration::from_secs(12);
/// Maximum number of jobs that a status names. Many tables usually fail for one reason.
const SHOWN_MAX: usize = 8;

/// The jobs of this node whose last attempt has failed, by their consequences.
#[derive(Debug, Clone, Default)]
pub(super) struct Problems(Arc<Mutex<BTreeMap<String, Failing>>>);

#[derive(Debug)]
struct Failing {
    since: Instant,
    error: String,
    is_logged: bool,
}

/// Takes the outcomes of one job. The job's problem ends when this value is dropped.
pub(super) struct Report {
    problems: Problems,
    consequence: String,
}

impl Problems {
    /// `consequence` says what stays undone while the job fails. No other job has the same one.
    pub(super) fn report(&self, consequence: impl Into<String>) -> Report {
        Report { problems: self.clone(), consequence: consequence.into() }
    }

    /// The problems for the node's status. Logs those that are new.
    pub(super) fn lasting(&self, now: Instant) -> Vec<String> {
        let mut texts = Vec::new();
        for (consequence, job) in self.jobs().iter_mut().filter(|it| now >= it.1.since + PATIENCE) {
            if !std::mem::replace(&mut job.is_logged, true) {
                tracing::warn!(target: LOG_TARGET, error = job.error, "{consequence}");
            }
            texts.push(format!("{consequence} ({}): the node keeps trying", job.error));
        }
        if texts.len() > SHOWN_MAX {
            let further = texts.split_off(SHOWN_MAX - 1).len();
            texts.push(format!("{further} further background jobs fail: see the node's log"));
        }
        texts
    }

    fn jobs(&self) -> MutexGuard<'_, BTreeMap<String, Failing>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Report {
    pub(super) fn note(&self, outcome: &Result<(), impl Display>) {
        let Err(error) = outcome else { return self.clear() };
        tracing::debug!(target: LOG_TARGET, %error, "{}", self.consequence);
        let first = Failing { since: Instant::now(), error: String::new(), is_logged: false };
        self.problems.jobs().entry(self.consequence.clone()).or_insert(first).error =
            error.to_string();
    }

    pub(super) fn clear(&self) {
        self.problems.jobs().remove(&self.consequence);
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_failure_is_reported_until_its_job_succeeds_or_ends() {
        let problems = Problems::default();
        let before = Instant::now();
        let mut reports = Vec::from_iter((0..20).map(|job| problems.report(format!("job {job}"))));
        reports.iter().for_each(|report| report.note(&Err("no majority")));
        let later = Instant::now() + PATIENCE;
        assert!(problems.lasting(before).is_empty());
        assert_eq!(problems.lasting(later).len(), SHOWN_MAX);
        reports.truncate(2);
        reports[0].note(&Ok::<(), &str>(()));
        assert_eq!(problems.lasting(later), ["job 1 (no majority): the node keeps trying"]);
    }
}
