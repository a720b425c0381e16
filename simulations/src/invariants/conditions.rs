//! Invariant 20: a write with the context of a read as its condition is not made if the key has changed since that read.

use super::Verdict;

/// Records whether the key was unchanged between the state that the condition names and the put.
pub(crate) fn check_met(verdict: &mut Verdict, is_met: bool, what: impl FnOnce() -> String) {
    verdict.expect(is_met, || {
        format!("a writer was told that its condition held, but it did not: {}", what())
    });
}
