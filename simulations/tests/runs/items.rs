//! SDKs repeat their calls at any gateway, while nodes restart, lose disks and change their owners.

use quoit_simulations::plan::{Kind, Profile};

use crate::reports::{play_seed, play_seeds, totals};

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn calls_take_effect_once_and_passes_correct_all_items() {
    // One seed for each focus of the faults, and one in which a pass renews items.
    let reports = play_seeds([0, 1, 2, 3, 4, 11], Profile::Only(Kind::Items));
    let calls = totals(&reports, |it| &it.calls);
    // Otherwise the runs would prove little.
    let least = [
        ("done when repeated", 50),
        ("refused when repeated", 5),
        ("unknown", 50),
        ("renewals of an expiry", 1),
    ];
    assert!(least.iter().all(|(name, least)| calls.get(name) >= Some(least)), "{calls:?}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_write_of_a_member_that_has_missed_a_pass_may_keep_its_earlier_expiry() {
    play_seed(60_010_123, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_pass_ends_when_a_damaged_block_is_given_up() {
    play_seed(81_001_556, Profile::Wide);
}
