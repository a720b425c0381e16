//! Runs in which transactions compete for a few keys of several tables, with each other and with single operations. Finds
//! transactions that take effect in part or twice, readers that see a part, and intents that are lost or stay.
//!
//! The machines and the faults are those of [`super::registers`], whose focus follows from the seed.

use quoit_core::random::Random;

use super::registers::{self, LENGTH_MS};
use crate::plan::items::{self, Items};
use crate::plan::tracking::Wanted;
use crate::plan::transactions::{Load, Transactions};
use crate::plan::{
    Fault, PlannedChange, Schedule, Table, TableAction, Tracked, Tracking, narrow, stream,
};

pub(super) fn plan_run(schedule: &mut Schedule) {
    registers::plan_run(schedule);
    let mut random = stream(schedule.seed, "runs of transactions", 0);
    // Most single operations come with the transactions, at the moments when these hold their keys.
    schedule.operations.retain(|operation| operation.key > 8 || random.below(5) == 0);
    plan_tables(schedule, &mut random);
    if random.below(2) == 0 {
        pause_beyond_floor(schedule, &mut random);
    }
    let load = Load {
        length_ms: LENGTH_MS,
        every_ms: 100 + random.below(250),
        has_large_values: random.below(6) == 0,
    };
    schedule.extras.transactions = Some(Transactions::draw(schedule, load));
}

/// Adds further tables, some of them with another N, a schema, a feed or indexes. One may be dropped.
fn plan_tables(schedule: &mut Schedule, random: &mut Random) {
    let first = schedule.tables[0].clone();
    for _ in 0..random.below(3) {
        let replication = [2, 3, first.replication][random.below(3) as usize];
        schedule.tables.push(Table::majorities(first.policy, replication));
    }
    let has_items = random.below(4) == 0;
    if has_items {
        let load = items::Load {
            length_ms: LENGTH_MS,
            every_ms: 200 + random.below(300),
            has_large_items: false,
        };
        schedule.extras.items =
            Some(Items::draw(schedule.seed, (first.replication, Vec::new()), load));
    }
    let count = schedule.tables.len() as u64;
    if random.below(5) == 0 {
        let feeds = vec![Tracked::Table(narrow(random.below(count)))];
        let wanted = Wanted { length_ms: LENGTH_MS, feeds, has_indexes: has_items };
        schedule.extras.tracking = Some(Tracking::draw(schedule.seed, &wanted));
    }
    if count > 1 && random.below(4) == 0 {
        let (table, at_ms) = (narrow(random.below(count)), random.below(LENGTH_MS));
        for (at_ms, action) in [(at_ms, TableAction::Drop), (at_ms + 1_000, TableAction::Create)] {
            schedule.changes.push(PlannedChange { at_ms, client: 1, table, action });
        }
    }
}

/// Pauses a node from before the end of the bucket until floors may have risen. Others abort its tries meanwhile, and the
/// traces of that may be garbage-collected when the node sends its commits.
fn pause_beyond_floor(schedule: &mut Schedule, random: &mut Random) {
    let node = narrow(random.below(schedule.initial_members() as u64));
    // Faults count from the start of the load, which is some seconds later than that of the world.
    let at_ms = schedule.bucket_ends_ms.saturating_sub(5_000 + random.below(2_000));
    let for_ms = 3_000 + random.below(6_000);
    schedule.plan_fault(at_ms, Fault::Pause { node, for_ms });
    schedule.plan_rumour(node, at_ms + random.below(1_000), for_ms);
}
