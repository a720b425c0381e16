//! Runs in which a bucket has an erasure code, and snapshots are made all the time. Finds replicas that are deleted too early, lost
//! fragments that nobody rebuilds, and snapshots that lack chunks.
//!
//! The faults are those of [`super::registers`], whose focus follows from the seed. Members that would leave there are often lost here.

use quoit_core::random::Random;
use quoit_ring::Code;

use super::registers::{self, LENGTH_MS};
use crate::plan::cluster::draw_machine;
use crate::plan::objects::{Emphasis, Objects};
use crate::plan::{Command, Fault, Schedule, narrow};

pub(super) fn plan_run(schedule: &mut Schedule, random: &mut Random) {
    let code = Code::ALL[if random.below(8) == 0 { 1 + random.below(2) as usize } else { 0 }];
    make_room_for(code, schedule, random);
    schedule.vnodes = 8;
    registers::plan_run(schedule);
    schedule.operations.retain(|_| random.below(20) == 0);
    for planned in &mut schedule.membership.commands {
        if let Command::Leave { node } = planned.command
            && random.below(2) == 0
        {
            planned.command = Command::Lose { node };
        }
    }
    if schedule.seed % 8 == 7 {
        let node = narrow(random.below(schedule.machines.len() as u64));
        for key in 0..4 {
            let at_ms = random.below(LENGTH_MS);
            schedule.plan_fault(at_ms, Fault::Flush { node });
            schedule.plan_fault(at_ms + 500, Fault::RotTable { node, table: 0, key });
        }
    }
    let replicas = (schedule.tables[0].replication, Vec::new());
    let objects = Objects::draw(schedule, replicas, (LENGTH_MS, 500), Emphasis::Bucket);
    let snapshots_ms = (1..=4).map(|it| it * LENGTH_MS / 5 + random.below(2_000)).collect();
    // A pass during the load would rebuild the fragments whose marks are missing.
    schedule.extras.objects =
        Some(Objects { code: Some(code), snapshots_ms, pass_ms: 600_000, ..objects });
}

/// Adds machines and racks until a bucket can have a code.
pub(in crate::plan) fn make_room_for(code: Code, schedule: &mut Schedule, random: &mut Random) {
    let count = usize::from(code.width()) + random.below(2) as usize;
    schedule.machines.resize_with(count, || draw_machine(false, random));
    if schedule.zones > 1 {
        schedule.zones = schedule.zones.max(code.width().div_ceil(code.parity()).into());
    }
}
