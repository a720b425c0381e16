//! Clients change keys of `register` tables while nodes restart, lose disks and change their owners.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

/// Number of the invariant that the changes of each key form one line.
const LINES: u8 = 25;

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn changes_of_register_tables_form_one_line() {
    let mut outcomes: BTreeMap<&str, u64> = BTreeMap::new();
    let mut checks = 0;
    let seeds = 40;
    for seed in 0..seeds {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Registers)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        for (outcome, count) in &report.tally.outcomes {
            *outcomes.entry(*outcome).or_default() += count;
        }
        let line = report.lines.iter().find(|line| line.number == LINES);
        let verdict = line.and_then(|line| line.verdict.as_ref().ok());
        checks += verdict.map_or(0, |verdict| verdict.checks);
    }
    // Otherwise the runs would prove little.
    let is_common = |outcome: &str| outcomes.get(outcome).copied().unwrap_or_default() > 10 * seeds;
    assert!(is_common("read") && is_common("written") && is_common("not changed"), "{outcomes:?}");
    assert!(outcomes["unknown"] > seeds / 4, "{outcomes:?}");
    assert!(checks > 100 * seeds, "only {checks} checks");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn repair_of_a_reserved_key_may_put_hybrid_time_ahead_once() {
    let report = run(&plan::draw(60_011_804, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
}
