//! Runs in which many SDKs edit a few items at once, and repeat their calls. Finds calls that take effect twice or after
//! their refusal, and items that keep the expiry of an earlier schema.
//!
//! The machines and the faults are those of [`super::registers`], whose focus follows from the seed.

use super::registers::{self, LENGTH_MS};
use crate::plan::items::{ItemOperation, Items, Load};
use crate::plan::{Fault, Rarities, Schedule, narrow, stream};
use crate::workloads::items::{Call, Effect, Guard, ItemAction, KEYS, is_fleeting};

/// Size of each leap of a clock: more than the time for which a key lists its changes.
const LEAP_MS: i64 = 70_000;
/// Number of leaps. After more of them, the other nodes would not adopt the time any more.
const LEAPS: i64 = 4;
/// How long [`delay_plain_puts`] pauses a node: beyond the time at which a gateway repeats an edit elsewhere, but within its timeout.
const PAUSE_MS: u64 = 3_500;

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
    let mut items = Items::draw(schedule.seed, replicas, load);
    if schedule.seed % 5 == 3 {
        items.is_unlucky = true;
        // No later write hides what the pass for this change does.
        let (id, action) = (narrow(items.operations.len() as u64), ItemAction::SetExpiry(Some(1)));
        items.operations.push(ItemOperation { at_ms: LENGTH_MS + 10, id, key: 0, action });
    }
    schedule.extras.items = Some(items);
    if random.below(3) > 0 {
        // A floor that rises within seconds cuts all lists of changes, so only receipts would be tested.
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
    // These seeds have the focus on rivals, so their members stay the same.
    if schedule.seed % 1_000 == 996 {
        delay_plain_puts(schedule);
    }
}

/// Replaces the faults and the load: first attempts of plain puts wait at a paused node, while their repetitions and later updates
/// succeed. The usual load hides a put that is made again, because busy keys are reserved, or are soon overwritten.
fn delay_plain_puts(schedule: &mut Schedule) {
    let call = |effect| {
        ItemAction::Call(Call {
            effect,
            guard: Guard::Always,
            is_large: None,
            returns_old: false,
            returns_new: false,
        })
    };
    let steps = [
        (50, call(Effect::Put)),
        (2_600, call(Effect::Add)),
        (2_900, call(Effect::Add)),
        (PAUSE_MS + 700, ItemAction::Get),
    ];
    let mut operations = Vec::new();
    schedule.faults.clear();
    schedule.rarities.settle_behind_ms = Rarities::default().settle_behind_ms;
    for (turn, paused_ms) in (500..LENGTH_MS).step_by(5_000).enumerate() {
        let node: u32 = narrow((turn % schedule.machines.len()) as u64);
        schedule.plan_fault(paused_ms, Fault::Pause { node, for_ms: PAUSE_MS });
        schedule.plan_rumour(node, paused_ms + 200, PAUSE_MS - 200);
        for (after_ms, action) in steps {
            for key in (0..KEYS).filter(|key| !is_fleeting(*key)) {
                let id = narrow(operations.len() as u64);
                operations.push(ItemOperation { at_ms: paused_ms + after_ms, id, key, action });
            }
        }
    }
    if let Some(items) = &mut schedule.extras.items {
        items.operations = operations;
        items.late_percent = 0;
    }
}
