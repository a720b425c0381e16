//! Runs in which servers that pause and crash take a few volumes from each other, beside snapshots, clones and collections. Finds flushed
//! writes that are lost, fenced ones that appear, and snapshots that change.
//!
//! The machines and the faults are those of [`super::registers`], whose focus follows from the seed.

use super::objects::plan_power_failures;
use super::registers::{self, LENGTH_MS};
use crate::plan::{Schedule, Volumes, stream};

pub(super) fn plan_run(schedule: &mut Schedule) {
    registers::plan_run(schedule);
    let mut random = stream(schedule.seed, "runs of volumes", 0);
    schedule.operations.retain(|_| random.below(20) == 0);
    match schedule.seed % 8 {
        3 => (schedule.faults, schedule.network.loss_ppm) = (Vec::new(), 0),
        4 => plan_power_failures(schedule, &mut random),
        _ => {}
    }
    let replicas = (schedule.tables[0].replication, Vec::new());
    schedule.extras.volumes =
        Some(Volumes::draw(schedule, replicas, (LENGTH_MS, 150 + random.below(300))));
}
