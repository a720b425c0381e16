//! Runs in which clients that pause and die compete for a few objects and ordered keys, beside workers that delete chunks and split
//! ranges. Finds objects that lack chunks, keys that listings miss, and space that never returns.
//!
//! The machines and the faults are those of [`super::registers`], whose focus follows from the seed. So does the table that is
//! used most: seeds that differ by 64 have the same focus and emphasis.

use quoit_core::random::Random;

use super::registers::{self, LENGTH_MS};
use super::synchronise_clocks;
use crate::plan::objects::{Emphasis, Objects, STEADY_LEASE_MS};
use crate::plan::{Fault, Schedule, narrow, stream};

pub(super) fn plan_run(schedule: &mut Schedule) {
    registers::plan_run(schedule);
    let mut random = stream(schedule.seed, "runs of objects", 0);
    schedule.operations.retain(|_| random.below(20) == 0);
    match schedule.seed % 8 {
        // Only without faults is it certain how long a grace period lasts.
        3 | 7 => (schedule.faults, schedule.network.loss_ppm) = (Vec::new(), 0),
        // Chunks must be synced, also if the writes of other tables are not.
        4 => plan_power_failures(schedule, &mut random),
        _ => {}
    }
    let emphasis = match schedule.seed / 8 % 8 {
        0 => Emphasis::Deletion,
        1..=3 => Emphasis::OrderedTable,
        4 => Emphasis::Both,
        _ => Emphasis::Bucket,
    };
    if emphasis == Emphasis::Bucket && schedule.faults.is_empty() {
        schedule.rarities.lease_ms = STEADY_LEASE_MS;
    }
    let (replicas, load) =
        ((schedule.tables[0].replication, Vec::new()), (LENGTH_MS, 100 + random.below(200)));
    schedule.extras.objects = Some(Objects::draw(schedule, replicas, load, emphasis));
}

/// Replaces the faults by power failures of all machines, whose logs are synced at intervals.
pub(super) fn plan_power_failures(schedule: &mut Schedule, random: &mut Random) {
    // The sync of a manifest would cover the chunks on the same machine.
    schedule.grow_to(7, random);
    synchronise_clocks(schedule, random);
    (schedule.periodic_ms, schedule.faults) = (500 + random.below(2_000), Vec::new());
    for at_ms in [1, 2, 3, 4].map(|it| it * LENGTH_MS / 5 + random.below(2_000)) {
        for node in 0..narrow(schedule.machines.len() as u64) {
            schedule.plan_fault(at_ms, Fault::Crash { node, power: true, for_ms: 200 });
        }
    }
}
