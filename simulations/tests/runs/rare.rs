//! Seeds with coincidences that only some thousand runs bring, and that once had a checker report a correct store.

use quoit_simulations::plan::{self, Kind, Profile};
use quoit_simulations::run::run;

fn holds(seed: u64, profile: Profile) {
    let report = run(&plan::draw(seed, profile), false);
    assert!(report.violation.is_none(), "{report}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn throttling_for_lag_is_no_refusal_for_the_quota_of_another_table() {
    holds(179_899_124_501_827, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_state_keeps_its_stamp_although_a_recovery_has_lost_the_index_of_its_table() {
    holds(179_899_124_502_352, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_light_load_of_an_outage_does_not_fill_the_memtables() {
    holds(179_903_178_500_073, Profile::Only(Kind::Outages));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_jobs_of_a_bucket_get_enough_time_across_datacenters() {
    holds(179_906_062_701_559, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_new_index_leaves_alone_an_expired_value_with_the_stamp_of_an_ended_feed() {
    holds(179_906_062_703_486, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_cut_time_of_an_expiry_is_not_taken_for_that_of_its_write() {
    holds(179_906_062_706_838, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_power_failure_costs_nothing_of_a_table_that_the_node_did_not_know() {
    holds(179_906_062_707_736, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_feed_that_only_a_lost_datacenter_knew_is_not_read() {
    holds(179_906_062_711_460, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn two_coordinators_of_large_items_on_a_slow_link_come_to_an_end() {
    holds(179_909_285_802_027, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_late_letter_of_a_shard_begins_no_step_after_a_cancelled_plan() {
    holds(179_909_285_803_208, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_restore_may_lack_a_write_that_a_paused_node_finishes_after_it() {
    holds(179_909_285_805_236, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_quiet_period_waits_for_a_queue_that_it_has_filled() {
    holds(179_909_285_809_466, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_copy_of_a_cancelled_move_stays_until_the_loss_of_the_only_owner_is_accepted() {
    holds(179_909_285_818_311, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn eight_primaries_that_rebuild_one_large_item_come_to_an_end() {
    holds(179_909_285_821_295, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_entries_of_a_long_batch_pass_short_queues() {
    holds(179_909_285_820_607, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_operator_accepts_no_loss_in_a_virtual_node_that_is_being_refilled() {
    holds(179_909_285_823_538, Profile::Wide);
    holds(179_909_285_825_088, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_damaged_key_of_a_table_with_another_n_stops_no_move() {
    holds(179_909_285_823_875, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_key_that_is_not_relabelled_yet_does_not_count_after_a_power_failure() {
    holds(179_909_285_830_479, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_lane_state_that_outlives_its_datacenter_gives_no_number_again() {
    holds(179_911_963_102_957, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_power_failure_stays_one_although_the_disk_is_full_at_the_next_starts() {
    holds(179_911_963_104_285, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn an_interrupted_feed_ends_before_a_batch_that_was_not_stored() {
    holds(179_911_963_109_387, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_recovered_record_may_repeat_a_join_whose_cancellation_was_lost() {
    holds(179_911_963_109_727, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn intents_that_become_due_at_the_end_of_a_run_are_released() {
    holds(179_911_963_110_393, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_short_lease_follows_a_corrected_clock_that_is_ahead() {
    holds(6_694_250_437_562_357, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_parked_key_that_has_lost_its_last_events_is_published() {
    holds(6_012_388_843_904_115, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn an_absent_key_stays_absent_beside_a_table_that_is_not_refilled() {
    holds(4_379_822_989_530_454, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_dead_datacenter_is_removed_although_one_of_two_copies_of_a_key_is_damaged() {
    holds(5_532_615_738_501_481, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_context_stays_after_a_replica_has_given_up_a_damaged_block() {
    holds(1_716_998_640_432_613, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_loss_that_is_accepted_for_another_table_may_end_a_restore() {
    holds(363_449_329_960_144, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_last_replica_of_a_bucket_counts_after_a_power_failure() {
    holds(6_078_289_225_690_950, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_learner_of_a_higher_n_copies_many_old_states_after_a_power_failure() {
    holds(4_807_582_965_722_197, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn promises_from_before_the_end_of_a_rule_let_no_item_expire() {
    holds(4_807_582_965_724_541, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_commit_that_only_the_last_replica_has_counts_after_a_recovery() {
    holds(1_305_761_498_372_716, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_power_failure_stays_one_through_a_move_and_a_split() {
    holds(311_969_468_442_523, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_restore_of_an_object_may_outlast_a_short_grace_period() {
    holds(10_062_974_062_800_726, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_bucket_is_tidied_by_nodes_that_take_few_requests() {
    holds(8_238_096_544_302_551, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_rule_has_ended_only_when_all_shards_of_enough_members_know_it() {
    holds(652_555_347_794_465, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_refused_write_does_not_bring_older_ones_into_a_feed() {
    holds(4_416_102_009_456_867, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_damaged_key_is_rebuilt_if_the_living_owners_are_just_a_majority() {
    holds(5_224_008_572_391_669, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn delayed_pings_bring_no_later_write_into_a_restore() {
    holds(10_319_033_537_118_206, Profile::Wide);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_first_shard_without_a_disk_drops_a_table_that_it_has_not_saved() {
    holds(334_982_387_728_348, Profile::Wide);
}
