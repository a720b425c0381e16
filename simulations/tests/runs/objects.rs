//! Clients that pause and die use a bucket and an ordered table, beside the workers.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn objects_are_whole_and_listed_and_their_space_returns() {
    let (mut counts, mut checks) = (BTreeMap::<&str, u64>::new(), BTreeMap::<u8, u64>::new());
    for (seed, kind) in [(8, Kind::Objects), (43, Kind::Objects), (1, Kind::Codes)] {
        let report = run(&plan::draw(seed, Profile::Only(kind)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        for (name, count) in &report.tally.objects {
            *counts.entry(*name).or_default() += count;
        }
        for line in &report.lines {
            *checks.entry(line.number).or_default() +=
                line.verdict.as_ref().map_or(0, |it| it.checks);
        }
    }
    // Otherwise the runs would prove little.
    let least = [
        ("done", 200),
        ("splits", 1),
        ("deleted_uploads", 10),
        ("coded_chunks", 10),
        ("rebuilt_fragments", 1),
    ];
    assert!(least.iter().all(|(name, least)| counts.get(name) >= Some(least)), "{counts:?}");
    assert!((48..=57).all(|number| checks[&number] > 0), "{checks:?}");
}
