//! Plays runs that must keep every invariant, and adds up their reports.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Profile, Schedule};
use quoit_simulations::report::{Report, Tally};
use quoit_simulations::run::run;

type Counts = BTreeMap<&'static str, u64>;

/// Plays a schedule. A violation fails the test.
#[track_caller]
pub(crate) fn play(schedule: &Schedule) -> Report {
    let report = run(schedule, false);
    assert_eq!(report.violation, None, "{report}");
    report
}

#[track_caller]
pub(crate) fn play_seed(seed: u64, profile: Profile) -> Report {
    play(&plan::draw(seed, profile))
}

pub(crate) fn play_seeds(seeds: impl IntoIterator<Item = u64>, profile: Profile) -> Vec<Report> {
    seeds.into_iter().map(|seed| play_seed(seed, profile)).collect()
}

/// The sums of one group of counters.
pub(crate) fn totals(reports: &[Report], group: fn(&Tally) -> &Counts) -> Counts {
    let mut totals = Counts::new();
    for (name, count) in reports.iter().flat_map(|report| group(&report.tally)) {
        *totals.entry(name).or_default() += count;
    }
    totals
}

/// The number of checks of each invariant.
pub(crate) fn checks(reports: &[Report]) -> BTreeMap<u8, u64> {
    let mut checks = BTreeMap::new();
    for line in reports.iter().flat_map(|report| &report.lines) {
        *checks.entry(line.number).or_default() += line.verdict.as_ref().map_or(0, |it| it.checks);
    }
    checks
}
