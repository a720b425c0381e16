//! Seeds with coincidences that only some thousand runs bring, and that once had a checker report a correct store.

use quoit_simulations::plan::{self, Profile};
use quoit_simulations::run::run;

fn holds(seed: u64) {
    let report = run(&plan::draw(seed, Profile::Wide), false);
    assert!(report.violation.is_none(), "{report}");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn throttling_for_lag_is_no_refusal_for_the_quota_of_another_table() {
    holds(179_899_124_501_827);
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn a_state_keeps_its_stamp_although_a_recovery_has_lost_the_index_of_its_table() {
    holds(179_899_124_502_352);
}
