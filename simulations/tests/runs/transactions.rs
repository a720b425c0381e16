//! Transactions compete with each other and with single operations, while their coordinators are interrupted.

use quoit_simulations::plan::{Kind, Profile};

use crate::reports::{checks, play_seed, play_seeds, totals};

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn transactions_take_effect_wholly_once_and_in_a_serial_order() {
    let reports = play_seeds([0, 4], Profile::Only(Kind::Transactions));
    let counts = totals(&reports, |it| &it.transactions);
    let checks = checks(&reports);
    // Otherwise the runs would prove little.
    let least = [("done", 50), ("read", 50), ("refused", 20), ("done earlier", 5), ("unknown", 1)];
    assert!(least.iter().all(|(name, least)| counts.get(name) >= Some(least)), "{counts:?}");
    assert!((39..=45).all(|number| checks[&number] > 0), "{checks:?}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_commit_may_be_seen_after_the_next_call_of_its_id() {
    play_seed(81_000_887, Profile::Wide);
}
