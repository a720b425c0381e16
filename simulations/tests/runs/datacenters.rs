//! Datacenters that count separately are cut off from each other while clients use tables with different levels.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

/// Number of the invariant that local levels go on during a cut.
const CUTS: u8 = 26;

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn each_level_keeps_its_promises_while_datacenters_are_cut_off() {
    let mut outcomes: BTreeMap<&str, u64> = BTreeMap::new();
    let (mut faults, mut cuts) = (outcomes.clone(), 0);
    let seeds = 60;
    for seed in 0..seeds {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Datacenters)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        for (outcome, count) in &report.tally.outcomes {
            *outcomes.entry(*outcome).or_default() += count;
        }
        for (fault, count) in &report.tally.faults {
            *faults.entry(*fault).or_default() += count;
        }
        let line = report.lines.iter().find(|line| line.number == CUTS);
        cuts += line.and_then(|line| line.verdict.as_ref().ok()).map_or(0, |it| it.checks);
    }
    // Otherwise the runs would prove little.
    assert!(outcomes["read"] > 20 * seeds && outcomes["written"] > 20 * seeds, "{outcomes:?}");
    assert!(faults["cut of a datacenter"] > seeds && cuts > seeds / 6, "{faults:?}, {cuts} checks");
}

/// In the first run, nodes in three datacenters rebuild the same keys at the same time. In the second one, a majority of
/// three replicas has a change, while the third one is still far away.
#[test]
#[ignore = "slow: .ci/run scenarios"]
fn replicas_of_register_tables_become_equal_after_cuts() {
    for seed in [108, 133] {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Datacenters)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
    }
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn a_damaged_key_of_another_placement_does_not_stop_a_move() {
    let report = run(&plan::draw(81_001_827, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
}
