//! Transactions compete with each other and with single operations, while their coordinators are interrupted.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn transactions_take_effect_wholly_once_and_in_a_serial_order() {
    let (mut counts, mut checks) = (BTreeMap::<&str, u64>::new(), BTreeMap::<u8, u64>::new());
    for seed in [0, 4] {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Transactions)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        for (name, count) in &report.tally.transactions {
            *counts.entry(*name).or_default() += count;
        }
        for line in &report.lines {
            *checks.entry(line.number).or_default() +=
                line.verdict.as_ref().map_or(0, |it| it.checks);
        }
    }
    // Otherwise the runs would prove little.
    let least = [("done", 50), ("read", 50), ("refused", 20), ("done earlier", 5), ("unknown", 1)];
    assert!(least.iter().all(|(name, least)| counts.get(name) >= Some(least)), "{counts:?}");
    assert!((39..=45).all(|number| checks[&number] > 0), "{checks:?}");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn a_commit_may_be_seen_after_the_next_call_of_its_id() {
    let report = run(&plan::draw(81_000_887, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
}
