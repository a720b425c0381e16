//! Clients that pause and die use a bucket and an ordered table, beside the workers.

use quoit_simulations::plan::{Kind, Profile};

use crate::reports::{checks, play_seed, play_seeds, totals};

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn objects_are_whole_and_listed_and_their_space_returns() {
    let mut reports = play_seeds([8, 43], Profile::Only(Kind::Objects));
    reports.push(play_seed(1, Profile::Only(Kind::Codes)));
    let counts = totals(&reports, |it| &it.objects);
    let checks = checks(&reports);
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
