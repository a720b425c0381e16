//! Runs in which all tables have feeds or indexes, and few keys are written at once. Finds events that are lost, repeated or
//! out of order, and indexes that differ from their table.
//!
//! The machines and the faults are those of [`super::registers`], whose focus follows from the seed. So publishers are
//! interrupted all the time, and often compete.

use quoit_ring::ConflictPolicy;

use super::registers::{self, LENGTH_MS};
use crate::plan::items::{Items, Load};
use crate::plan::tracking::Wanted;
use crate::plan::{Schedule, Table, Tracked, Tracking, stream};
use crate::workloads::Workload;

pub(super) fn plan_run(schedule: &mut Schedule) {
    registers::plan_run(schedule);
    let mut random = stream(schedule.seed, "runs of feeds", 0);
    let mut wanted =
        Wanted { length_ms: LENGTH_MS, feeds: vec![Tracked::Table(0)], has_indexes: false };
    match random.below(3) {
        0 => {}
        1 => {
            schedule.operations.clear();
            let (every_ms, has_large_items) = (50 + random.below(100), random.below(4) == 0);
            let load = Load { length_ms: LENGTH_MS, every_ms, has_large_items };
            let replicas = (schedule.tables[0].replication, Vec::new());
            schedule.extras.items = Some(Items::draw(schedule.seed, replicas, load));
            wanted.feeds = Vec::from_iter((random.below(2) == 0).then_some(Tracked::Items));
            wanted.has_indexes = true;
        }
        _ => {
            let has_siblings = random.below(2) == 0;
            let policy =
                if has_siblings { ConflictPolicy::Siblings } else { ConflictPolicy::Latest };
            schedule.tables[0] = Table { policy, ..schedule.tables[0].clone() };
            let workload = Workload::draw(has_siblings, &mut random);
            schedule.operations.iter_mut().for_each(|it| it.action = workload.action(&mut random));
        }
    }
    schedule.extras.tracking = Some(Tracking::draw(schedule.seed, &wanted));
}
