//! Changes of members at the worst moments. Each test brings about one coincidence that could lose a
//! write, bring deleted data back, or stop a change forever. The faults begin at moments of the
//! moves, so they meet them whatever the timing of a run is.

use quoit_ring::ConflictPolicy::{Latest, Siblings};
use quoit_simulations::plan::Command::{Apply, Cancel, Join, Leave, Lose, Remove};
use quoit_simulations::plan::{
    self, Action, Command, Fault, Kind, Machine, Moment, MoveFault, PlannedCommand, PlannedFault,
    Profile, Rarities, Role, Schedule, Strike, Table,
};
use quoit_simulations::report::Report;

use crate::reports::play;

/// Number of runs of each test.
const SEEDS: u64 = 2;
/// Members at the start: the nodes 0, 1 and 2. The others are outside.
const INITIAL: usize = 3;
const MACHINES: usize = 6;

/// A run of 40 s with three members, three machines outside, mixed operations, and no faults.
fn calm(seed: u64) -> Schedule {
    let mut schedule = plan::draw(seed, Profile::Only(Kind::Members));
    let machine = Machine { offset_ms: 0, drift_ppm: 0, sync_us: 1_000, read_us: 0 };
    schedule.machines = vec![machine; MACHINES];
    schedule.zones = 3;
    schedule.tables = vec![Table::majorities(Siblings, 3), Table::majorities(Latest, 3)];
    schedule.operations.retain(|operation| operation.table < 2);
    schedule.rarities =
        Rarities { repair_interval_ms: 500, settle_behind_ms: 200, ..Rarities::default() };
    schedule.faults.clear();
    schedule.membership = plan::Membership {
        outside: (MACHINES - INITIAL) as u32,
        leftover_ms: 1_000,
        ..plan::Membership::default()
    };
    schedule
}

trait Plan {
    fn order(&mut self, at_ms: u64, commands: &[Command]);
    fn strike(&mut self, moment: Moment, role: Role, strike: Strike, times: u32);
    fn fail(&mut self, at_ms: u64, fault: Fault);
}

impl Plan for Schedule {
    /// Plans commands that follow each other at once. Calls must ascend by time.
    fn order(&mut self, at_ms: u64, commands: &[Command]) {
        let planned = commands.iter().map(|&command| PlannedCommand { at_ms, command });
        self.membership.commands.extend(planned);
    }

    fn strike(&mut self, moment: Moment, role: Role, strike: Strike, times: u32) {
        self.membership.faults.push(MoveFault { moment, after: 0, times, role, strike });
    }

    fn fail(&mut self, at_ms: u64, fault: Fault) {
        self.faults.push(PlannedFault { at_ms, fault });
        self.faults.sort_by_key(|planned| planned.at_ms);
    }
}

/// A new member, with a usual capacity.
fn join(node: u32) -> Command {
    Join { node, capacity: 1 }
}

/// Plays the prepared runs. All invariants must hold, and seats must have moved.
#[track_caller]
fn check(prepare: impl Fn(&mut Schedule)) -> Vec<Report> {
    let mut reports = Vec::new();
    for seed in 0..SEEDS {
        let mut schedule = calm(seed);
        prepare(&mut schedule);
        let report = play(&schedule);
        assert!(report.tally.moved_seats > 0, "seed {seed}: no seat has moved\n{report}");
        reports.push(report);
    }
    reports
}

/// Two members join. Later one of them leaves, so some of its seats return to their former owners.
fn replace_and_return(schedule: &mut Schedule) {
    schedule.order(1_000, &[join(3), join(4), Apply]);
    schedule.order(12_000, &[Leave { node: 3 }, Apply]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_write_that_is_being_synced_when_its_replica_changes_the_owners_is_kept() {
    check(|schedule| {
        schedule.machines[..INITIAL].iter_mut().for_each(|machine| machine.sync_us = 60_000);
        schedule.order(1_000, &[join(3), Apply]);
        let strike = Strike::SlowDisk { more_us: 400_000, for_ms: 2_000 };
        schedule.strike(Moment::Entered, Role::Source, strike, 10);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn an_owner_that_is_paused_for_a_whole_move_does_no_harm() {
    check(|schedule| {
        replace_and_return(schedule);
        let strike = Strike::Pause { for_ms: 6_000 };
        schedule.strike(Moment::Entered, Role::StayingOwner, strike, 3);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn service_returns_soon_when_a_learner_dies_while_an_owner_is_off() {
    let reports = check(|schedule| {
        schedule.fail(500, Fault::Crash { node: 0, power: false, for_ms: 25_000 });
        schedule.order(1_000, &[join(3), Apply]);
        let strike = Strike::Crash { power: false, for_ms: 8_000 };
        schedule.strike(Moment::Entered, Role::Learner, strike, 3);
    });
    for report in reports {
        assert!(report.tally.joint_ms_max <= 6_000, "a learner was waited for\n{report}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_learner_that_dies_with_all_data_finishes_or_begins_again() {
    check(|schedule| {
        replace_and_return(schedule);
        let strike = Strike::Crash { power: true, for_ms: 300 };
        schedule.strike(Moment::Completed, Role::Learner, strike, 5);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_learner_that_never_heard_of_its_own_finish_is_an_owner_all_the_same() {
    check(|schedule| {
        replace_and_return(schedule);
        let strike = Strike::Crash { power: false, for_ms: 3_000 };
        schedule.strike(Moment::Finished, Role::Learner, strike, 3);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn finish_and_abandon_of_one_joint_configuration_exclude_each_other() {
    for for_ms in [1_400, 2_500, 5_000] {
        check(|schedule| {
            schedule.order(1_000, &[join(3), Apply]);
            let strike = Strike::Isolate { for_ms };
            schedule.strike(Moment::Completed, Role::Learner, strike, 4);
        });
    }
}

/// The learner has all data and wants the seat, but reaches nobody. When it can propose that, the
/// move is abandoned, and either this learner or another one enters after that.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_finish_that_comes_too_late_does_not_end_the_next_joint_configuration() {
    for has_other_learner in [false, true] {
        let reports = check(|schedule| {
            // The same learner enters again only after 30 s, and clients must write then.
            schedule.operations.iter_mut().for_each(|operation| operation.at_ms *= 2);
            schedule.order(1_000, &[join(3), Apply]);
            let strike = Strike::Isolate { for_ms: 15_000 };
            schedule.strike(Moment::Completed, Role::Learner, strike, 1);
            if has_other_learner {
                schedule.order(12_000, &[join(4), Leave { node: 3 }, Apply]);
            }
        });
        for report in reports {
            let was_abandoned = report.tally.joint_ms_max >= 2_000;
            assert!(was_abandoned, "the first joint configuration has ended too soon\n{report}");
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_seat_that_returns_while_its_keys_are_deleted_gets_all_data_again() {
    check(|schedule| {
        schedule.membership.leftover_ms = 200;
        schedule.bucket_ends_ms = 8_000;
        replace_and_return(schedule);
        let crash = Strike::Crash { power: true, for_ms: 200 };
        schedule.strike(Moment::GivenUp, Role::Source, crash, 4);
        let wipe = Strike::Wipe { for_ms: 500 };
        schedule.strike(Moment::GivenUp, Role::StayingOwner, wipe, 1);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn late_merges_bring_no_deleted_data_to_a_new_owner() {
    check(|schedule| {
        schedule.bucket_ends_ms = 8_000;
        for operation in &mut schedule.operations {
            operation.action = match operation.id % 5 {
                0 | 1 => Action::Get,
                2 => Action::Replace,
                _ => Action::Delete,
            };
        }
        replace_and_return(schedule);
        for second in 8..38 {
            let (from, to) = (second as u32 % 4, (second as u32 + 1 + second as u32 / 4 % 3) % 4);
            schedule.fail(second * 1_000, Fault::Echo { from, to });
        }
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_new_owner_whose_disk_is_replaced_by_an_old_copy_is_refilled() {
    check(|schedule| {
        schedule.order(1_000, &[join(3), Apply]);
        schedule.strike(Moment::Completed, Role::Learner, Strike::Copy, 1);
        schedule.fail(6_000, Fault::OneWay { from: 3, to: 0, for_ms: 4_000 });
        schedule.fail(30_000, Fault::Restore { node: 3, for_ms: 500 });
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_source_that_loses_its_disk_does_not_mislead_the_learner() {
    check(|schedule| {
        schedule.order(1_000, &[join(3), Apply]);
        schedule.strike(Moment::Entered, Role::Source, Strike::Wipe { for_ms: 300 }, 1);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_learner_that_loses_its_disk_after_it_has_acknowledged_writes_learns_again() {
    for moment in [Moment::Entered, Moment::Completed, Moment::Finished] {
        check(|schedule| {
            schedule.order(1_000, &[join(3), Apply]);
            schedule.strike(moment, Role::Learner, Strike::Wipe { for_ms: 300 }, 1);
        });
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_member_that_was_declared_dead_by_mistake_leaves_when_it_returns() {
    check(|schedule| {
        schedule.order(1_000, &[join(3), Apply]);
        schedule.fail(14_000, Fault::Isolate { node: 2, for_ms: 15_000 });
        schedule.order(14_000, &[Remove { node: 2 }, Apply]);
    });
}

/// The operator gives up the removal of a destroyed machine, and completes it much later. Meanwhile
/// the simulator must not damage another disk: two of three replicas would be lost, and the cluster
/// would wait for an operator to accept that.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_destroyed_machine_is_replaced_although_faults_are_planned_for_another_disk() {
    let reports = check(|schedule| {
        schedule.order(1_000, &[join(3), Apply]);
        schedule.order(12_000, &[Command::Lose { node: 0 }, Cancel]);
        for part in 0..10 {
            let rot = Fault::RotLog { node: 1, permille: 100 * part, bit: 1 };
            schedule.fail(25_000 + part, rot);
        }
        schedule.fail(26_000, Fault::Crash { node: 1, power: false, for_ms: 300 });
    });
    for report in reports {
        assert!(report.tally.commands.contains_key("loss of a machine"), "{report}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_second_plan_and_a_cancelled_one_leave_nothing_behind() {
    check(|schedule| {
        schedule.order(1_000, &[join(3), join(4), Leave { node: 1 }, Apply]);
        schedule.order(4_000, &[join(5), Leave { node: 3 }, Apply]);
        schedule.order(8_000, &[Cancel]);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_cluster_can_decide_after_a_voter_has_left_and_another_has_crashed() {
    check(|schedule| {
        schedule.order(1_000, &[join(3), join(4), Leave { node: 0 }, Apply]);
        let strike = Strike::Crash { power: true, for_ms: 5_000 };
        schedule.strike(Moment::Departed, Role::Voter, strike, 1);
        schedule.order(30_000, &[Leave { node: 1 }, Apply]);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_node_may_be_paused_at_any_stage_of_a_move() {
    for role in [Role::Learner, Role::Source] {
        check(|schedule| {
            replace_and_return(schedule);
            let moments = [Moment::Entered, Moment::Completed, Moment::Finished, Moment::GivenUp];
            for moment in moments {
                schedule.strike(moment, role, Strike::Pause { for_ms: 2_500 }, 2);
            }
        });
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn writes_that_fallbacks_hold_for_a_leaving_member_reach_the_owners() {
    check(|schedule| {
        schedule.tables.iter_mut().for_each(|table| table.sloppy = true);
        schedule.order(1_000, &[join(3), join(4), Apply]);
        schedule.fail(12_000, Fault::Crash { node: 2, power: false, for_ms: 3_000 });
        schedule.fail(13_000, Fault::Isolate { node: 1, for_ms: 4_000 });
        schedule.order(14_000, &[Leave { node: 2 }, Apply]);
    });
}

/// The nodes do not make their snapshots at the same moment. Here the new member has no data yet,
/// and the former owners have handed theirs over already. No other replicas exist.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn snapshots_that_are_made_during_moves_have_all_data_together() {
    check(|schedule| {
        schedule.tables = vec![Table::majorities(Siblings, 1)];
        schedule.operations.retain(|operation| operation.at_ms < 10_000);
        for operation in &mut schedule.operations {
            (operation.table, operation.key) = (0, operation.id % 60);
            operation.action = Action::Replace;
        }
        schedule.membership.leftover_ms = 20_000;
        schedule.fail(12_000, Fault::Copy { node: 3 });
        schedule.order(13_000, &[join(3), Apply]);
        (0..3).for_each(|node| schedule.fail(23_000, Fault::Copy { node }));
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn full_disks_delay_a_move_and_do_not_break_it() {
    check(|schedule| {
        schedule.order(1_000, &[join(3), Apply]);
        let strike = Strike::FillDisk { for_ms: 6_000 };
        schedule.strike(Moment::Entered, Role::Learner, strike, 2);
        schedule.strike(Moment::Finished, Role::StayingOwner, strike, 2);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_table_without_replicas_moves_under_load_and_each_write_has_an_outcome() {
    let reports = check(|schedule| {
        schedule.tables = vec![Table::majorities(Siblings, 1)];
        for operation in &mut schedule.operations {
            (operation.table, operation.key) = (0, operation.key % 4);
            operation.action = if operation.id % 3 == 0 { Action::Get } else { Action::Replace };
        }
        schedule.order(1_000, &[join(3), Apply]);
        schedule.order(12_000, &[join(4), Apply]);
    });
    for report in reports {
        assert_eq!(report.tally.outcomes.get("unknown"), None, "{report}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_move_survives_a_power_failure_of_all_machines() {
    check(|schedule| {
        replace_and_return(schedule);
        let strike = Strike::Crash { power: true, for_ms: 500 };
        schedule.strike(Moment::Entered, Role::Everyone, strike, 1);
        schedule.strike(Moment::Completed, Role::Everyone, strike, 1);
    });
}

/// The learner may not promise the floors of the others before its clock is right.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_learner_whose_clock_is_ten_minutes_behind_does_not_enter() {
    let reports = check(|schedule| {
        schedule.bucket_ends_ms = 3_000;
        schedule.fail(0, Fault::JumpClock { node: 3, by_ms: -600_000 });
        schedule.order(12_000, &[join(3), Apply]);
    });
    for report in reports {
        assert_eq!(report.tally.joint, 0, "{report}");
    }
}

/// The owners end the moves of a learner that gossip considers dead. Gossip never reports the death of a node that has
/// not run yet, because nothing would end this belief.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_rumour_about_a_node_before_its_first_start_does_not_stop_its_moves() {
    check(|schedule| {
        schedule.operations.retain(|operation| operation.at_ms < 2_000);
        for node in 0..INITIAL as u32 {
            schedule.fail(500, Fault::Rumour { node, about: 3, alive: false });
        }
        // Without `Apply`, the plan begins only after the end of all faults.
        schedule.order(1_000, &[join(3)]);
    });
}

/// The cancelled join makes the lost node a member that is to leave. It can only be removed.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_node_that_is_lost_while_it_joins_is_removed_after_a_cancelled_plan() {
    let reports = check(|schedule| {
        schedule.operations.retain(|operation| operation.at_ms < 2_000);
        schedule.order(1_000, &[join(3), Apply, Lose { node: 3 }, Cancel, join(4), Apply]);
    });
    for report in reports {
        assert_eq!(report.tally.commands.get("loss of a machine"), Some(&1), "{report}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_cluster_grows_and_shrinks_while_its_nodes_crash() {
    check(|schedule| {
        let workload = |id: u32| if id.is_multiple_of(3) { Action::Get } else { Action::Add };
        schedule.operations.retain(|operation| operation.table == 0);
        for operation in &mut schedule.operations {
            operation.action = workload(operation.id);
        }
        schedule.order(1_000, &[join(3), join(4), join(5), Apply]);
        let leave = [3, 4, 5].map(|node| Leave { node });
        schedule.order(20_000, &leave);
        schedule.order(20_000, &[Apply]);
        for crash in 0..4 {
            let fault = Fault::Crash { node: crash, power: crash % 2 == 0, for_ms: 1_500 };
            schedule.fail(3_000 + 10_000 * u64::from(crash), fault);
        }
    });
}
