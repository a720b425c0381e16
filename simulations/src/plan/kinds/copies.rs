//! Runs in which a disk is wiped, or replaced by a copy that is older than deletions which have
//! been garbage-collected. Finds deleted values that come back, and replicas that never count
//! again.
//!
//! One table has N=1 and stays empty. No other replica can confirm that it is empty, and this must
//! not prevent the refill of the other tables.

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

use super::{narrow, raise_floors_soon, synchronise_clocks};
use crate::plan::faults::COPY_AGE_MS_MIN;
use crate::plan::{Action, Fault, Schedule, Table};

const LENGTH_MS: u64 = 24_000;

pub(super) fn plan_run(schedule: &mut Schedule, random: &mut Random) {
    synchronise_clocks(schedule, random);
    raise_floors_soon(schedule, random);
    schedule.bucket_ends_ms = 8_000 + random.below(2_000);
    schedule.tables.push(Table::majorities(ConflictPolicy::Latest, 1));
    let keys = 5 + random.below(30);
    let clients = u64::from(schedule.clients);
    let copied_ms = 600 + random.below(600);
    for key in 0..keys {
        let (table_key, client) = ((key % 2, key), random.below(clients));
        schedule.plan(random.below(500), client, table_key, Action::Replace);
        let (at_ms, by) = (copied_ms + 50 + random.below(1_500), random.below(clients));
        match random.below(4) {
            0 => schedule.plan(at_ms, by, table_key, Action::Replace),
            1 => schedule.plan(at_ms, by, table_key, Action::DeleteBlind),
            _ => schedule.plan(at_ms, client, table_key, Action::Delete),
        }
    }
    let back_ms = copied_ms + COPY_AGE_MS_MIN + random.below(3_000);
    let every_ms = 5 + random.below(40);
    let mut at_ms = back_ms - 1_000;
    while at_ms < LENGTH_MS {
        at_ms += random.below(2 * every_ms);
        let key = random.below(keys);
        let action = if random.below(50) == 0 { Action::Replace } else { Action::Get };
        schedule.plan(at_ms, random.below(clients), (key % 2, key), action);
    }
    let node = narrow(random.below(schedule.machines.len() as u64));
    let for_ms = 20 + random.below(1_500);
    if random.below(4) == 0 {
        schedule.plan_fault(back_ms, Fault::Wipe { node, for_ms });
    } else {
        schedule.plan_fault(copied_ms, Fault::Copy { node });
        schedule.plan_fault(back_ms, Fault::Restore { node, for_ms });
    }
}
