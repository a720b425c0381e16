//! Draws the operations of a run.

use quoit_ring::ConflictPolicy;

use super::{Action, Operation, Profile, Schedule, narrow, stream};
use crate::workloads::Workload;

/// Draws operations for `length_ms`, one every `every_us` microseconds on average. Each table has
/// its own workload.
pub(super) fn draw_operations(
    schedule: &mut Schedule,
    length_ms: u64,
    every_us: u64,
    profile: Profile,
) {
    let calm = profile == Profile::Calm;
    // In long runs the sets and counters of the other workloads would keep growing, and the run
    // would measure only their size.
    let measured = profile.is_measured();
    let mut random = stream(schedule.seed, "operations", 0);
    let keys = match random.below(3) {
        _ if calm => 5_000,
        0 => 1 + random.below(3),
        1 => 10 + random.below(20),
        _ => 100 + random.below(400),
    };
    let tables = schedule.tables.len() as u64;
    let workloads: Vec<Workload> = (0..tables)
        .map(|table| {
            let siblings = schedule.tables[table as usize].policy == ConflictPolicy::Siblings;
            if measured { Workload::Registers } else { Workload::draw(siblings, &mut random) }
        })
        .collect();
    let count = length_ms * 1_000 / every_us;
    let mut at_us = 0;
    for id in 0..count {
        at_us += random.below(2 * every_us);
        let table = random.below(tables);
        let mut key = random.below(keys);
        // A quarter of the operations use the same key, so that clients conflict.
        if random.below(4) == 0 && !calm {
            key = 0;
        }
        let action = if calm {
            if random.below(2) == 0 { Action::Get } else { Action::Put }
        } else {
            workloads[table as usize].action(&mut random)
        };
        // Writes without a context add a sibling each, and would soon all be refused for the limit
        // on siblings.
        let siblings = schedule.tables[table as usize].policy == ConflictPolicy::Siblings;
        let action = match action {
            Action::Put if calm && siblings => Action::Replace,
            other => other,
        };
        schedule.operations.push(Operation {
            at_ms: at_us / 1_000,
            id: narrow(id),
            client: narrow(random.below(schedule.clients.into())),
            table: narrow(table),
            key: narrow(key),
            action,
        });
    }
}

/// Turns half of the plain puts into puts of out-of-line values.
pub(super) fn enlarge_values(schedule: &mut Schedule) {
    let mut random = stream(schedule.seed, "long values", 0);
    for operation in &mut schedule.operations {
        if operation.action == Action::Put && random.below(2) == 0 {
            operation.action = Action::PutLarge(65_000 + random.below(10_000) as u32);
        }
    }
}

/// Gives virtual nodes thousands of keys, so that their repair takes many steps.
pub(super) fn crowd_vnodes(schedule: &mut Schedule, length_ms: u64) {
    const KEYS: u64 = 4_500;
    schedule.vnodes = 2;
    // The journals then forget most writes, so that repairs search the newest runs.
    schedule.rarities.memory_bytes_max = schedule.rarities.memory_bytes_max.min(8_000);
    for key in 0..KEYS {
        schedule.plan(length_ms * key / KEYS, key, (0, 10_000 + key), Action::Put);
    }
    schedule.put_in_order();
}
