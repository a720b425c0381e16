//! Ordinary runs whose plans end only if several features work together.

use quoit_simulations::features::Feature;
use quoit_simulations::plan::{self, Extras, Profile, Schedule};

use crate::reports::play;

/// Plays a seed, and checks that its run still has the features that it was chosen for.
#[track_caller]
fn check(seed: u64, features: &[Feature]) {
    // Extras change the order of events, for which these seeds were chosen.
    let schedule = Schedule { extras: Extras::default(), ..plan::draw(seed, Profile::Wide) };
    let report = play(&schedule);
    let has_all = features.iter().all(|feature| feature.has_occurred(&report));
    assert!(has_all, "the seed has another run: {report}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_datacenter_joins_although_no_owner_has_all_placements() {
    check(330, &[Feature::DatacenterJoins, Feature::OwnNumbers]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn two_datacenters_join_while_an_owner_is_refilled() {
    check(110_552, &[Feature::DatacenterJoins, Feature::Register, Feature::LostDisks]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_datacenter_joins_although_the_only_replica_of_a_key_is_damaged() {
    check(108_952, &[Feature::DatacenterJoins, Feature::OneReplica, Feature::Damage]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_lost_member_is_removed_although_the_other_replica_has_lost_its_power() {
    check(113_037, &[Feature::MemberLosses, Feature::Register, Feature::Periodic]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_removed_member_leaves_although_it_has_followed_a_lost_record() {
    check(1_443, &[Feature::VoterLosses]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_member_joins_although_the_only_replica_of_a_key_is_damaged() {
    check(316_669, &[Feature::MemberChanges, Feature::OneReplica, Feature::Damage]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_former_owner_learns_its_virtual_node_again_although_it_has_made_promises() {
    check(317_037, &[Feature::VoterLosses, Feature::Register]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn an_owner_that_has_lost_an_unused_seat_is_not_taken_for_faulty() {
    check(307_724, &[Feature::ManyReplicas, Feature::DroppedTables]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_fallback_whose_disk_hangs_forwards_no_write_to_itself() {
    check(302_637, &[Feature::Sloppy, Feature::HungDisks]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_learner_counts_although_it_has_lost_its_power_as_its_first_move_finished() {
    check(424_915, &[Feature::Register, Feature::OneReplica, Feature::Periodic]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_cluster_is_recovered_although_only_its_lost_voter_knew_the_last_record() {
    check(431_112, &[Feature::Datacenters, Feature::DatacenterLosses]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_damaged_key_of_a_dropped_table_holds_up_no_move() {
    check(440_706, &[Feature::DroppedTables, Feature::Damage, Feature::MemberChanges]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn an_exchange_may_outlast_the_table_for_which_its_node_had_a_seat() {
    check(441_563, &[Feature::DroppedTables, Feature::ManyReplicas]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_key_is_changed_although_one_of_its_primaries_has_a_time_that_the_others_refuse() {
    check(470_297, &[Feature::Register, Feature::WrongClocks]);
}
