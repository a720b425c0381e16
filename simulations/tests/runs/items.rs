//! SDKs repeat their calls at any gateway, while nodes restart, lose disks and change their owners.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn calls_take_effect_once_and_passes_correct_all_items() {
    let mut calls: BTreeMap<&str, u64> = BTreeMap::new();
    // One seed for each focus of the faults, and one in which a pass renews items.
    for seed in [0, 1, 2, 3, 4, 11] {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Items)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        for (name, count) in &report.tally.calls {
            *calls.entry(*name).or_default() += count;
        }
    }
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
#[ignore = "slow: .ci/run scenarios"]
fn a_write_of_a_member_that_has_missed_a_pass_may_keep_its_earlier_expiry() {
    let report = run(&plan::draw(60_010_123, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn a_pass_ends_when_a_damaged_block_is_given_up() {
    let report = run(&plan::draw(81_001_556, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
}
