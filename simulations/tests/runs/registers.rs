//! Clients change keys of `register` tables while nodes restart, lose disks and change their owners.

use quoit_simulations::plan::{Kind, Profile};

use crate::reports::{checks, play_seed, play_seeds, totals};

/// Number of the invariant that the changes of each key form one line.
const LINES: u8 = 25;

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn changes_of_register_tables_form_one_line() {
    let seeds = 40;
    let reports = play_seeds(0..seeds, Profile::Only(Kind::Registers));
    let outcomes = totals(&reports, |it| &it.outcomes);
    let checks = checks(&reports)[&LINES];
    // Otherwise the runs would prove little.
    let is_common = |outcome: &str| outcomes.get(outcome).copied().unwrap_or_default() > 10 * seeds;
    assert!(is_common("read") && is_common("written") && is_common("not changed"), "{outcomes:?}");
    assert!(outcomes["unknown"] > seeds / 4, "{outcomes:?}");
    assert!(checks > 100 * seeds, "only {checks} checks");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn repair_of_a_reserved_key_may_put_hybrid_time_ahead_once() {
    play_seed(60_011_804, Profile::Wide);
}
