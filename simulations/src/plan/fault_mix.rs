//! Draws the faults of a mixed run.

use quoit_core::random::Random;

use super::{Fault, Schedule, narrow, stream};

/// Draws faults for `length_ms`. Each run uses about a third of the kinds of faults.
pub(super) fn draw_faults(schedule: &mut Schedule, length_ms: u64) {
    let mut random = stream(schedule.seed, "faults", 0);
    let kinds: Vec<u64> = (0..KINDS).filter(|_| random.below(3) == 0).collect();
    if kinds.is_empty() {
        return;
    }
    let every_ms = 200 + random.below(4_000);
    let damaged = random.below(schedule.machines.len() as u64);
    let mut at_ms = 0;
    loop {
        at_ms += random.below(2 * every_ms) + 1;
        if at_ms >= length_ms {
            return;
        }
        let kind = kinds[random.below(kinds.len() as u64) as usize];
        if let Some(fault) = draw_fault(kind, damaged, schedule, &mut random) {
            schedule.plan_fault(at_ms, fault);
        }
    }
}

/// Draws a fault of any kind that the cluster can have.
pub(super) fn draw_any_fault(schedule: &Schedule, random: &mut Random) -> Fault {
    loop {
        if let Some(fault) = draw_fault(random.below(KINDS), 0, schedule, random) {
            return fault;
        }
    }
}

/// Number of kinds of faults that [`draw_fault`] knows.
const KINDS: u64 = 30;

/// Draws a fault of a kind; `None` if this cluster cannot have such a fault.
///
/// The faults stay within what replication can repair. Lasting damage to data strikes only one
/// machine of a run (`damaged`), and only if every write is acknowledged by at least two replicas:
/// one intact copy then remains. Wiped and replaced disks occur in this mix only in runs that
/// expect loss; [`super::focus`] plans them for other runs, together with the conditions under
/// which no data is lost.
fn draw_fault(kind: u64, damaged: u64, schedule: &Schedule, random: &mut Random) -> Option<Fault> {
    let count = schedule.machines.len() as u64;
    let node = narrow(random.below(count));
    let two = narrow((u64::from(node) + 1 + random.below(count.max(2) - 1)) % count);
    let for_ms =
        if random.below(4) == 0 { 1 + random.below(10_000) } else { 20 + random.below(1_500) };
    let signed = |random: &mut Random, bound: u64| random.below(2 * bound) as i64 - bound as i64;
    // With one or two machines, the loss of one disk could leave no majority of voters, and the
    // cluster record could never change again.
    let may_lose = schedule.expects_loss && count > 2;
    let may_rot = schedule.tables.iter().all(|table| table.write >= 2);
    let (table, key) =
        (narrow(random.below(schedule.tables.len() as u64)), narrow(random.below(3)));
    let damaged = narrow(damaged);
    let pair = count > 1;
    let fault = match kind {
        0 => Fault::Crash { node, power: false, for_ms },
        1 => Fault::Crash { node, power: true, for_ms },
        2 => Fault::Tear { node, operations: random.below(6), for_ms },
        3 => Fault::Pause { node, for_ms },
        4 if pair => Fault::Isolate { node, for_ms },
        5 if pair => {
            let side = (0..narrow(count)).filter(|_| random.below(2) == 0).collect();
            Fault::Split { side, for_ms }
        }
        6 if schedule.zones > 1 => Fault::SplitZones { for_ms },
        7 if count > 3 => Fault::Ring { for_ms },
        8 if count > 2 => Fault::Bridge { node, for_ms },
        9 if pair => Fault::OneWay { from: node, to: two, for_ms },
        10 if pair => Fault::Break { one: node, two },
        11 if pair => Fault::Clog { one: node, two, for_ms },
        12 if pair => Fault::Slow { one: node, two, more_us: random.below(300_000), for_ms },
        13 => Fault::CutClients { node, for_ms },
        14 => Fault::JumpClock { node, by_ms: signed(random, 120_000) },
        15 => Fault::StrobeClock { node, by_ms: signed(random, 60_000), for_ms },
        16 => Fault::FillDisk { node, for_ms },
        17 => Fault::SlowDisk { node, more_us: random.below(200_000), for_ms },
        18 if may_rot => Fault::FailWrites { node: damaged, count: 1 + random.below(2), for_ms },
        19 => Fault::FailSyncs { node, count: 1, for_ms },
        20 => Fault::FailReads { node, count: 1 + random.below(3) },
        21 => Fault::FailFlushes { node, count: 1 + narrow(random.below(3)) },
        22 => Fault::Flush { node },
        23 if may_rot => Fault::RotTable { node: damaged, table, key },
        24 if may_rot => Fault::RotLog {
            node: damaged,
            permille: random.below(1_000),
            bit: random.below(8) as u8,
        },
        25 if may_rot => Fault::Misplace { node: damaged, table, key },
        26 if pair => Fault::Rumour { node, about: two, alive: random.below(3) == 0 },
        27 if may_lose => Fault::Wipe { node: damaged, for_ms },
        28 if may_lose && random.below(2) == 0 => Fault::Copy { node: damaged },
        28 if may_lose => Fault::Restore { node: damaged, for_ms },
        29 if pair => Fault::Echo { from: node, to: two },
        _ => return None,
    };
    Some(fault)
}
