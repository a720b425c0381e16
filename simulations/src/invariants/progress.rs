//! Invariant 28: requests do not fail without need. `world/quiet.rs` makes most of the checks, after all faults:
//!
//! 1. Every client can write and read every table, at the levels of the table.
//! 2. In a `register` table, a context stays valid while nobody writes the key.
//! 3. Hybrid time that is ahead of the clocks waits for them.
//! 4. While one disk hangs, requests succeed whose levels the other replicas can meet.
//! 5. A client that was idle learns the outcome of a change of a key that nobody writes meanwhile.

use super::Verdict;

/// Greatest lead of hybrid time that counts as none, in milliseconds. Clocks that are nearly right differ by less.
pub(crate) const LEAD_MS_MAX: u64 = 300;

/// Records whether the cluster has done what it had no reason to refuse.
pub(crate) fn check(verdict: &mut Verdict, holds: bool, what: impl FnOnce() -> String) {
    verdict.expect(holds, what);
}
