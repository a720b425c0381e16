//! Counts of calls. They show the reader of a report how much of the retry rule a test has exercised.

use std::fmt;

use super::Outcome;

/// Numbers of calls.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(super) calls: u64,
    /// Calls with several attempts.
    pub(super) repeated: u64,
    /// Calls with attempts at several hosts.
    pub(super) moved: u64,
    /// Repeated calls that ended with an answer: done, or a false condition.
    pub(super) rescued: u64,
    pub(super) refused: u64,
    pub(super) unknown: u64,
    /// Attempts that were delivered after their call was answered.
    pub(super) late: u64,
    /// The first error that no fault justifies.
    pub(crate) unexpected: Option<String>,
}

impl Counts {
    /// Counts a call. `hosts` has the host of each attempt.
    pub(super) fn add(&mut self, hosts: &[usize], outcome: &Outcome) {
        let is_repeated = hosts.len() > 1;
        self.calls += 1;
        self.repeated += u64::from(is_repeated);
        self.moved += u64::from(hosts.iter().any(|host| *host != hosts[0]));
        match outcome {
            Outcome::Done(_) | Outcome::ConditionFalse(_) => self.rescued += u64::from(is_repeated),
            Outcome::Refused(_) => self.refused += 1,
            Outcome::Unknown(_) => self.unknown += 1,
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, repeated, moved, rescued, refused, unknown, late, .. } = self;
        write!(
            f,
            "{calls} calls: {repeated} repeated ({moved} at another node, {rescued} answered in the end), \
             {refused} refused, {unknown} of unknown outcome; {late} attempts came late"
        )
    }
}
