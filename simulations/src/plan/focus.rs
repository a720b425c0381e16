//! Focused runs: changes to a mixed run that bring together several conditions for one kind of bug.
//! The remainder of the seed selects them (see [`super::swarm`]).

use super::faults::COPY_AGE_MS_MIN;
use super::{Action, Fault, Schedule, narrow, stream};
use crate::workloads::Workload;

/// Wipes the disks of several machines, one after the other, or replaces one disk by an older copy.
///
/// Finds replicas that count for reads or writes before they have been refilled. No acknowledged
/// write may be lost: every write is on at least two replicas, and a planned loss becomes a plain
/// crash if another replica has not been refilled yet (`World::may_lose_disk`).
pub(super) fn plan_disk_losses(schedule: &mut Schedule, length_ms: u64) {
    let mut random = stream(schedule.seed, "rob", 0);
    let node = narrow(random.below(schedule.machines.len() as u64));
    for table in &mut schedule.tables {
        table.replication = table.replication.max(2);
        table.write = table.write.max(2);
        table.read = table.read.max(table.replication - table.write + 1);
    }
    schedule.rarities.repair_interval_ms = 300 + random.below(3_000);
    if length_ms > COPY_AGE_MS_MIN + 2_000 && random.below(2) == 0 {
        // The node must notice that its disk is old. It can do so only if the other nodes have
        // heard more of it than the copy contains. Nodes that crash or are isolated hear less, so
        // faults of this kind are removed.
        schedule.faults.retain(|planned| planned.fault.leaves_others_alone());
        let at_ms = random.below(length_ms - COPY_AGE_MS_MIN);
        schedule.plan_fault(at_ms, Fault::Copy { node });
        let at_ms = at_ms + COPY_AGE_MS_MIN + random.below(length_ms - COPY_AGE_MS_MIN - at_ms);
        schedule.plan_fault(at_ms, Fault::Restore { node, for_ms: 20 + random.below(1_500) });
    } else {
        schedule.spare_stored_data();
        for number in 0..=random.below(3) {
            // A different machine each time. If not all other replicas count at that moment, the
            // machine only crashes and keeps its disk.
            let count = schedule.machines.len() as u64;
            let node = narrow((u64::from(node) + number) % count);
            let (at_ms, for_ms) = (1_000 + random.below(length_ms), 20 + random.below(3_000));
            schedule.plan_fault(at_ms, Fault::Wipe { node, for_ms });
            if random.below(2) == 0 {
                // One of the others misses recent writes (`stale`), and the link to an up-to-date
                // one (`fresh`) is blocked during the refill. A replica that counts again after
                // merging only the stale peer then lacks acknowledged writes.
                let [stale, fresh] = [1, 2].map(|by| narrow((u64::from(node) + by) % count));
                let before_ms = 100 + random.below(at_ms.min(3_000));
                let isolate = Fault::Isolate { node: stale, for_ms: before_ms + for_ms };
                schedule.plan_fault(at_ms.saturating_sub(before_ms), isolate);
                let clog = Fault::Clog { one: node, two: fresh, for_ms: 500 + random.below(3_000) };
                schedule.plan_fault(at_ms + for_ms, clog);
            }
        }
    }
    schedule.faults.sort_by_key(|planned| planned.at_ms);
}

/// Makes tables sloppy, with fewer replicas than nodes, so that fallbacks exist.
///
/// In each of the `rounds` about half of the nodes crash together. Often no primary of a key is
/// left, and fallbacks alone acknowledge the writes. Full disks and a blocked link then delay the
/// handover to the primaries. Finds floors that rise although fallbacks still hold older writes.
pub(super) fn plan_sloppy_tables(schedule: &mut Schedule, length_ms: u64, rounds: u64) {
    let mut random = stream(schedule.seed, "stand in", 0);
    let count = schedule.machines.len() as u64;
    for table in &mut schedule.tables {
        let most = u8::try_from(count - 1).expect("few").min(3);
        table.replication = table.replication.min(most).min(1 + random.below(3) as u8);
        table.sloppy = rounds > 0 || random.below(4) > 0;
        table.write = match random.below(4) {
            0 => 1,
            _ if rounds > 0 => 1,
            _ => table.write.min(table.replication),
        };
        table.read = table.read.min(table.replication);
    }
    // A write that only one fallback has acknowledged has no second copy, so stored data must not
    // be damaged.
    schedule.spare_stored_data();
    if rounds > 0 {
        schedule.rarities.repair_interval_ms = 200 + random.below(1_000);
        schedule.rarities.settle_behind_ms = random.below(1_000);
    }
    for round in 0..rounds {
        // The first floors rise soon after the start of the load.
        let within_ms = if round == 0 { 2_000 } else { length_ms };
        let (at_ms, for_ms) = (random.below(within_ms), 1_000 + random.below(3_000));
        for node in 0..narrow(count) {
            if random.below(2) == 0 {
                continue;
            }
            schedule.plan_fault(at_ms, Fault::Crash { node, power: false, for_ms });
            // The restarted primary cannot accept handovers while its disk is full.
            let for_ms = for_ms + random.below(12_000);
            schedule.plan_fault(at_ms + 100, Fault::FillDisk { node, for_ms });
        }
        let one = narrow(random.below(count));
        let two = narrow((u64::from(one) + 1 + random.below(count.max(2) - 1)) % count);
        schedule.plan_fault(at_ms, Fault::Clog { one, two, for_ms: for_ms + random.below(8_000) });
    }
    schedule.faults.sort_by_key(|planned| planned.at_ms);
}

/// Deletes keys, lets their deletions be garbage-collected soon, and then repeats old merges
/// ([`Fault::Echo`]).
///
/// Finds deleted data that comes back ("zombies"). Keys are written only for a short time, so that
/// floors pass all their writes before an old merge arrives.
pub(super) fn plan_old_merges(schedule: &mut Schedule, length_ms: u64) {
    const KEYS_CHANGE_AFTER_MS: u64 = 2_000;
    let mut random = stream(schedule.seed, "zombies", 0);
    let keys = 1 + random.below(6);
    for operation in &mut schedule.operations {
        let mut round = operation.at_ms / KEYS_CHANGE_AFTER_MS;
        operation.action = Workload::Deletions.action(&mut random);
        if operation.action == Action::Get {
            round = random.below(round + 1);
        }
        operation.key = narrow(round * keys + random.below(keys));
    }
    schedule.rarities.repair_interval_ms = 200 + random.below(1_000);
    schedule.rarities.settle_behind_ms = random.below(1_000);
    let count = schedule.machines.len() as u64;
    for at in 1..length_ms / 1_000 {
        let (from, by) = (random.below(count), 1 + random.below(count.max(2) - 1));
        if count > 1 {
            let fault = Fault::Echo { from: narrow(from), to: narrow((from + by) % count) };
            schedule.plan_fault(at * 1_000, fault);
        }
    }
    schedule.faults.sort_by_key(|planned| planned.at_ms);
}
