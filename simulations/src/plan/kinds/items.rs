//! Runs in which many SDKs edit a few items at once, and repeat their calls. Finds calls that take effect twice or after
//! their refusal, and items that keep the expiry of an earlier schema.
//!
//! The machines and the faults are those of [`super::registers`], whose focus follows from the seed.

use super::registers::{self, LENGTH_MS};
use crate::plan::items::{Items, Load};
use crate::plan::{Fault, Rarities, Schedule, narrow, stream};

/// Size of each leap of a clock: more than the time for which a key lists its changes.
const LEAP_MS: i64 = 70_000;
/// Number of leaps. After more of them, the other nodes would not adopt the time any more.
const LEAPS: i64 = 4;

pub(super) fn plan_run(schedule: &mut Schedule) {
    registers::plan_run(schedule);
    schedule.operations.clear();
    let mut random = stream(schedule.seed, "runs of items", 0);
    let load = Load {
        length_ms: LENGTH_MS,
        every_ms: 30 + random.below(70),
        has_large_items: random.below(4) == 0,
    };
    let replicas = (schedule.tables[0].replication, Vec::new());
    schedule.extras.items = Some(Items::draw(schedule.seed, replicas, load));
    if random.below(3) > 0 {
        // A floor that rises within seconds cuts all lists of changes, so most repetitions would end as unknown.
        schedule.rarities.settle_behind_ms = Rarities::default().settle_behind_ms;
    }
    if random.below(4) == 0 {
        // Hybrid time follows the fastest clock, and the corrected clock does not.
        let node = narrow(random.below(schedule.initial_members() as u64));
        for leap in 1..=LEAPS {
            let at_ms = leap as u64 * LENGTH_MS / 5 - random.below(2_000);
            schedule.plan_fault(at_ms, Fault::JumpClock { node, by_ms: leap * LEAP_MS });
            // The others may not hear of the new time for a while.
            if random.below(2) == 0 {
                let for_ms = 500 + random.below(2_000);
                for two in (0..narrow(schedule.machines.len() as u64)).filter(|two| *two != node) {
                    schedule.plan_fault(at_ms, Fault::Clog { one: node, two, for_ms });
                }
            }
        }
        schedule.bounds.expiry_error_ms = None;
    }
}
