//! Members join, leave and are replaced while clients use the cluster.

use quoit_simulations::plan::{Kind, Profile};

use crate::reports::{play_seed, play_seeds, totals};

/// Plays the first runs with changes of members, and checks that enough members have changed.
#[track_caller]
fn check(seeds: u64) {
    let reports = play_seeds(0..seeds, Profile::Only(Kind::Members));
    let commands = totals(&reports, |it| &it.commands);
    let moved_seats: u64 = reports.iter().map(|report| report.tally.moved_seats).sum();
    assert!(commands["join"] >= seeds && commands["leave"] > 0, "{commands:?}");
    assert!(moved_seats > 10 * seeds, "only {moved_seats} seats have moved");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn members_change_without_harm_to_clients() {
    check(12);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_cluster_continues_without_most_of_its_voters() {
    let reports = play_seeds(0..6, Profile::Only(Kind::Recovery));
    let recoveries = totals(&reports, |it| &it.commands)["recover"];
    assert!(recoveries >= 3, "only {recoveries} recoveries");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_voters_are_spread_after_the_last_move_into_a_third_datacenter() {
    let report = play_seed(202_612_310_052, Profile::Wide);
    assert!(report.tally.commands["join"] > 0, "the seed has another run: {report}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn what_a_former_owner_copies_for_a_return_that_is_soon_cancelled_is_deleted() {
    let report = play_seed(20_261_221_014_098, Profile::Swarm);
    assert!(report.tally.commands["cancel"] > 0, "the seed has another run: {report}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn plans_go_on_until_a_rack_without_seats_has_got_them() {
    play_seed(60_012_948, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_sloppy_write_during_a_move_survives_the_loss_of_one_disk_after_the_source_has_given_up() {
    let report = play_seed(71_008_928, Profile::Wide);
    assert!(report.tally.faults["wiped disk"] > 0, "the seed has another run: {report}");
}
