//! Feeds and indexes come and go, while their publishers are interrupted.

use quoit_simulations::plan::{Kind, Profile};

use crate::reports::{checks, play_seed, play_seeds, totals};

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn events_and_entries_agree_with_the_writes() {
    // A `siblings` table, a `register` table, and items with simple and with composite indexes.
    let reports = play_seeds([2, 1, 5, 15], Profile::Only(Kind::Feeds));
    let counts = totals(&reports, |it| &it.tracking);
    let checks = checks(&reports);
    // Otherwise the runs would prove little.
    let least = [
        ("events", 100),
        ("events watched", 50),
        ("global queries", 10),
        ("local queries", 10),
        ("rows of composite indexes", 10),
    ];
    assert!(least.iter().all(|(name, least)| counts.get(name) >= Some(least)), "{counts:?}");
    assert!((32..=38).all(|number| checks[&number] > 0), "{checks:?}");
}

#[test]
fn a_write_before_the_feed_is_active_may_lack_its_event_although_an_earlier_one_has_one() {
    play_seed(60_019_628, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_bank_is_restored_to_moments_of_its_transfers() {
    // A table that has its history from the start, and one that gets it during the load.
    let reports = play_seeds([0, 3], Profile::Only(Kind::Histories));
    assert_eq!(checks(&reports)[&69], 12);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn clients_follow_tables_that_are_replaced_under_faults() {
    let reports = play_seeds(0..4, Profile::Only(Kind::Names));
    assert!(checks(&reports)[&70] > 100);
}
