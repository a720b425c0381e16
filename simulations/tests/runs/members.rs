//! Members join, leave and are replaced while clients use the cluster.

use std::collections::BTreeMap;

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

/// Plays the first runs with changes of members, and checks that enough members have changed.
#[track_caller]
fn check(seeds: u64) {
    let mut commands: BTreeMap<&str, u64> = BTreeMap::new();
    let mut moved_seats = 0;
    for seed in 0..seeds {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Members)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        for (kind, count) in &report.tally.commands {
            *commands.entry(*kind).or_default() += count;
        }
        moved_seats += report.tally.moved_seats;
    }
    assert!(commands["join"] >= seeds && commands["leave"] > 0, "{commands:?}");
    assert!(moved_seats > 10 * seeds, "only {moved_seats} seats have moved");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn members_change_without_harm_to_clients() {
    check(12);
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn a_cluster_continues_without_most_of_its_voters() {
    let mut recoveries = 0;
    for seed in 0..6 {
        let report = run(&plan::draw(seed, Profile::Only(Kind::Recovery)), false);
        assert_eq!(report.violation, None, "seed {seed}:\n{report}");
        recoveries += report.tally.commands.get("recover").copied().unwrap_or_default();
    }
    assert!(recoveries >= 3, "only {recoveries} recoveries");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn the_voters_are_spread_after_the_last_move_into_a_third_datacenter() {
    let report = run(&plan::draw(202_612_310_052, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
    assert!(report.tally.commands["join"] > 0, "the seed has another run: {report}");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn what_a_former_owner_copies_for_a_return_that_is_soon_cancelled_is_deleted() {
    let report = run(&plan::draw(20_261_221_014_098, Profile::Swarm), false);
    assert_eq!(report.violation, None, "{report}");
    assert!(report.tally.commands["cancel"] > 0, "the seed has another run: {report}");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn plans_go_on_until_a_rack_without_seats_has_got_them() {
    let report = run(&plan::draw(60_012_948, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
}

#[test]
#[ignore = "slow: .ci/run scenarios"]
fn a_sloppy_write_during_a_move_survives_the_loss_of_one_disk_after_the_source_has_given_up() {
    let report = run(&plan::draw(71_008_928, Profile::Wide), false);
    assert_eq!(report.violation, None, "{report}");
    assert!(report.tally.faults["wiped disk"] > 0, "the seed has another run: {report}");
}
