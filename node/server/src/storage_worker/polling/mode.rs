//! Decides from the last commits whether the threads poll.
//!
//! Polling helps a client that waits for each write before it sends the next one. It does not help under load, where
//! requests share their commits. It does harm if all cores have long work, such as compactions: a sleeping thread gets
//! a core as soon as it is woken, but a polling thread has to wait for its turn.
//!
//! So each quick commit earns one credit, and other commits cost several. The threads begin to poll at a threshold, and
//! stop when the credit is used up. Each such stop doubles the threshold, so that harmful attempts become rare.

/// The first threshold.
const THRESHOLD_MIN: u32 = 32;
/// The threshold is not doubled beyond this value.
const THRESHOLD_MAX: u32 = 2_048;
/// The credit with which polling begins.
const CREDIT_AT_START: u32 = 16;
/// Maximum credit while the threads poll. Polling that earns it has proved useful, which resets the threshold.
const CREDIT_MAX: u32 = 128;
/// Cost of a slow commit, for each multiple of the limit.
const SLOW_COST: u32 = 2;
/// Cost of a commit that is no single write, and maximum cost of any commit. Writes of independent clients sometimes
/// overlap, and this cost then keeps the threads from polling, unless commits are very short.
const COST_MAX: u32 = 8;

/// The kind of a commit.
#[derive(Debug, Clone, Copy)]
pub(super) enum Commit {
    /// A single write. Both its commit and the pause before it were shorter than the limit of polling.
    Quick,
    /// A single write. Its commit or the pause before it took this multiple of the limit, rounded down.
    Slow { limits: u64 },
    /// Several requests, background work, or a write that came during the commit before.
    Other,
}

/// Whether the threads poll or sleep.
#[derive(Debug)]
pub(super) struct Mode {
    is_polling: bool,
    /// The quick commits in this mode, less the cost of the others.
    credit: u32,
    /// The credit at which sleeping threads begin to poll.
    threshold: u32,
}

impl Default for Mode {
    fn default() -> Self {
        Self { is_polling: false, credit: 0, threshold: THRESHOLD_MIN }
    }
}

impl Mode {
    pub(super) fn is_polling(&self) -> bool {
        self.is_polling
    }

    pub(super) fn on_commit(&mut self, commit: Commit) {
        self.credit = match commit {
            Commit::Quick => self.credit + 1,
            Commit::Slow { limits } => {
                let cost = u32::try_from(limits).unwrap_or(u32::MAX).saturating_mul(SLOW_COST);
                self.credit.saturating_sub(cost.min(COST_MAX))
            }
            Commit::Other => self.credit.saturating_sub(COST_MAX),
        };
        if !self.is_polling {
            if self.credit >= self.threshold {
                (self.is_polling, self.credit) = (true, CREDIT_AT_START);
            }
        } else if self.credit == 0 {
            (self.is_polling, self.threshold) = (false, THRESHOLD_MAX.min(2 * self.threshold));
        } else if self.credit >= CREDIT_MAX {
            (self.credit, self.threshold) = (CREDIT_MAX, THRESHOLD_MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Commit::{Other, Quick, Slow};
    use super::*;

    const COMMITS: usize = 100_000;
    const SLOW: Commit = Slow { limits: 1 };

    /// Returns during how many commits the threads poll. `commit` gets the commit's number and whether they poll.
    fn polled(mode: &mut Mode, commit: impl Fn(usize, bool) -> Commit) -> usize {
        let mut polled = 0;
        for number in 0..COMMITS {
            polled += usize::from(mode.is_polling());
            mode.on_commit(commit(number, mode.is_polling()));
        }
        polled
    }

    /// Quick commits, except that one of `period` is `other`.
    fn one_of(period: usize, other: Commit) -> impl Fn(usize, bool) -> Commit {
        move |number, _| if number % period == 0 { other } else { Quick }
    }

    #[test]
    fn polling_begins_and_ends_soon_after_the_load_changes() {
        let mut mode = Mode::default();
        assert_eq!(polled(&mut mode, |_, _| Quick), COMMITS - 32);
        assert_eq!(polled(&mut mode, |_, _| Other), 16);
        assert_eq!(polled(&mut mode, |_, _| Quick), COMMITS - 64);
        assert_eq!(polled(&mut mode, |_, _| SLOW), 64);
    }

    #[test]
    fn a_few_other_commits_do_not_prevent_polling() {
        assert!(polled(&mut Mode::default(), one_of(5, SLOW)) > COMMITS - 100);
        assert!(polled(&mut Mode::default(), one_of(20, Other)) > COMMITS - 100);
    }

    #[test]
    fn many_other_commits_prevent_polling() {
        assert_eq!(polled(&mut Mode::default(), one_of(3, SLOW)), 0);
        assert_eq!(polled(&mut Mode::default(), one_of(7, Slow { limits: 3 })), 0);
        assert_eq!(polled(&mut Mode::default(), one_of(8, Other)), 0);
    }

    #[test]
    fn polling_that_slows_commits_down_is_rare_until_it_helps_again() {
        let mut mode = Mode::default();
        let harmful = polled(&mut mode, |_, is_polling| if is_polling { SLOW } else { Quick });
        assert!((100..COMMITS / 200).contains(&harmful), "{harmful}");
        assert!(polled(&mut mode, |_, _| Quick) >= COMMITS - 2_048);
        polled(&mut mode, |_, _| Other);
        assert_eq!(polled(&mut mode, |_, _| Quick), COMMITS - 64);
    }
}
