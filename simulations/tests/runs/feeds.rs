//! Feeds and indexes come and go, while their publishers are interrupted.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn events_and_entries_agree_with_the_writes() {
    let (mut counts, mut checks) = (BTreeMap::<&str, u64>::new(), BTreeMap::<u8, u64>::new());
    // A `siblings` table, a `register` table, and items with indexes.
    for seed in [2, 1, 5] {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Feeds)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        for (name, count) in &report.tally.tracking {
            *counts.entry(*name).or_default() += count;
        }
        for line in &report.lines {
            *checks.entry(line.number).or_default() +=
                line.verdict.as_ref().map_or(0, |it| it.checks);
        }
    }
    // Otherwise the runs would prove little.
    let least =
        [("events", 100), ("events watched", 50), ("global queries", 10), ("local queries", 10)];
    assert!(least.iter().all(|(name, least)| counts.get(name) >= Some(least)), "{counts:?}");
    assert!((32..=38).all(|number| checks[&number] > 0), "{checks:?}");
}

#[test]
fn a_write_before_the_feed_is_active_may_lack_its_event_although_an_earlier_one_has_one() {
    let report = run(&plan::draw(60_019_628, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
}
