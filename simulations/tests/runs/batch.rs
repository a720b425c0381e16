//! A batch of seeds keeps all invariants, and contains enough operations, faults and checks to mean
//! something.

use quoit_simulations::plan::Profile;

use crate::reports::{checks, play_seeds, totals};

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_batch_of_seeds_keeps_every_invariant() {
    let reports = play_seeds(0..120, Profile::Swarm);
    let faults = totals(&reports, |it| &it.faults);
    let outcomes = totals(&reports, |it| &it.outcomes);
    let checked = checks(&reports);
    assert!(faults.len() >= 24, "the swarm makes faults of many kinds: {faults:?}");
    assert!(outcomes["written"] > 10_000 && outcomes["read"] > 10_000, "{outcomes:?}");
    assert!(outcomes["unknown"] > 100, "{outcomes:?}");
    for number in [1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 13, 15, 16, 17] {
        assert!(checked[&number] > 100, "invariant {number} is checked: {checked:?}");
    }
}
