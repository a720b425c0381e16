//! Servers that pause and crash take volumes from each other, beside a table that exceeds its quota.

use quoit_simulations::plan::{self, Kind, Profile};

use crate::reports::{play, play_seed};

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn volumes_are_prefixes_of_their_writes_beside_a_table_over_its_quota() {
    let mut schedule = plan::draw(3, Profile::Only(Kind::Volumes));
    schedule.extras.tenant_rate = Some(5);
    let report = play(&schedule);
    // Otherwise the run would prove little.
    for (number, least) in [(59, 500), (60, 50), (61, 5), (62, 5), (63, 2), (64, 1)] {
        let line = report.lines.iter().find(|line| line.number == number).expect("an invariant");
        assert!(line.verdict.as_ref().is_ok_and(|it| it.checks >= least), "{line:?}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_pass_that_is_behind_leaves_time_for_changes_of_the_catalog() {
    play_seed(202_701_010_340, Profile::Wide);
}
