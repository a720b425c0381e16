//! Draws the faults of a run. Each feature has faults of its own, at times that do not depend on the others.

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

use super::{Run, pick};
use crate::features::Feature;
use crate::plan::fault_mix::draw_any_fault;
use crate::plan::{Action, Fault, Table, narrow};
use crate::workloads::changes::{HASTY_KEY, HASTY_MS};

/// Minimum time for which a node stays away from a replica that has lost its power. After 10 s, this replica counts
/// again without the node.
const LONG_AWAY_MS: u64 = 11_000;
/// Minimum time for which a disk hangs: longer than a lease.
const HANG_MS_MIN: u64 = 11_000;

/// The features whose faults come at random times.
const RANDOM: [Feature; 6] = [
    Feature::Crashes,
    Feature::PowerFailures,
    Feature::Partitions,
    Feature::Rivals,
    Feature::FailingDisks,
    Feature::WrongClocks,
];

/// Plans the special faults of a feature.
type Planner = fn(&mut Run, &mut Random);

pub(super) fn plan(run: &mut Run) {
    let wanted = RANDOM.into_iter().filter(|it| run.has(*it)).map(Some);
    for feature in wanted.chain([None]).collect::<Vec<_>>() {
        plan_random(run, feature);
    }
    let special: [(Feature, Planner); 8] = [
        (Feature::Partitions, cut_datacenters),
        (Feature::PowerFailures, lose_power_apart),
        (Feature::Rivals, take_over_keys),
        (Feature::Register, duel_for_counter),
        (Feature::HungDisks, hang_disk),
        (Feature::SlowReads, |run, _| {
            run.schedule.plan_fault(0, Fault::SlowReads { for_ms: run.length_ms })
        }),
        (Feature::LostDisks, wipe_disks),
        (Feature::Damage, damage_disk),
    ];
    for (feature, plan) in special {
        if run.has(feature) {
            plan(run, &mut run.random(&format!("special {feature:?}")));
        }
    }
}

/// Plans faults of one feature at random times; with `None`, those that belong to no feature.
fn plan_random(run: &mut Run, feature: Option<Feature>) {
    let mut random = run.random(&format!("faults {feature:?}"));
    let every_ms = 1_000 + random.below(6_000);
    let mut at_ms = random.below(every_ms);
    while at_ms < run.length_ms {
        let fault = loop {
            let fault = draw_any_fault(&run.schedule, &mut random);
            if Feature::of_fault(&fault) == feature {
                break fault;
            }
        };
        run.schedule.plan_fault(at_ms, fault);
        at_ms += 1 + random.below(2 * every_ms);
    }
}

/// Two different machines. The first one is an initial member.
fn draw_pair(run: &Run, random: &mut Random) -> (u32, u32) {
    let count = run.schedule.machines.len() as u64;
    let one = random.below(run.schedule.initial_members() as u64);
    (narrow(one), narrow((one + 1 + random.below(count - 1)) % count))
}

fn cut_datacenters(run: &mut Run, random: &mut Random) {
    let count = run.datacenter_count();
    let mut at_ms = random.below(8_000);
    while count > 1 && at_ms < run.length_ms {
        let (datacenter, for_ms) = (narrow(random.below(count.into())), 200 + random.below(6_000));
        run.schedule.plan_fault(at_ms, Fault::SplitDatacenters { datacenter, for_ms });
        at_ms += for_ms + 2_000 + random.below(12_000);
    }
}

/// A machine loses its power just when another node is cut off in the middle of its requests. This node stays away
/// until the machine counts again without it.
fn lose_power_apart(run: &mut Run, random: &mut Random) {
    let (node, away) = draw_pair(run, random);
    let at_ms = 500 + random.below(run.length_ms / 2);
    let away_ms = if random.below(3) > 0 {
        LONG_AWAY_MS + random.below(3_000)
    } else {
        200 + random.below(1_000)
    };
    // Shortly before, the states of one coordinator reach the other one late, and the machine syncs slowly.
    let others = (0..narrow(run.schedule.machines.len() as u64))
        .filter(|other| ![node, away].contains(other));
    for two in others.collect::<Vec<_>>() {
        run.schedule.plan_fault(at_ms - 400, Fault::Clog { one: away, two, for_ms: 400 });
    }
    run.schedule.plan_fault(at_ms, Fault::Isolate { node: away, for_ms: away_ms });
    run.schedule
        .plan_fault(at_ms, Fault::Crash { node, power: true, for_ms: 10 + random.below(300) });
}

/// Makes all other nodes believe that a node is dead, while it pauses or its clients are cut off. The node then
/// continues with the states that it remembers, and with requests that the clients have sent to others since.
fn take_over_keys(run: &mut Run, random: &mut Random) {
    let mut at_ms = 500 + random.below(2_000);
    while at_ms < run.length_ms {
        let (about, _) = draw_pair(run, random);
        let fault = match random.below(3) {
            0 => Fault::CutClients { node: about, for_ms: 50 + random.below(500) },
            _ => Fault::Pause { node: about, for_ms: 1_000 + random.below(2_500) },
        };
        let for_ms = fault.for_ms();
        run.schedule.plan_fault(at_ms, fault);
        run.schedule.plan_rumour(about, at_ms, for_ms);
        at_ms += for_ms + 500 + random.below(4_000);
    }
}

/// With rivals: several nodes make the same additions to a counter, in different orders, and begin in the same millisecond.
///
/// No node hears another one, and each takes the others for dead. So the first addition waits until its deadline, and
/// later ones queue up behind it. Meanwhile the clients lose their connections, and send all additions to further nodes.
fn duel_for_counter(run: &mut Run, random: &mut Random) {
    let has_counters = |it: &Table| it.policy == ConflictPolicy::Register && it.ttl_ms.is_none();
    let table = run.schedule.tables.iter().position(has_counters);
    let Some(table) = table.filter(|_| run.has(Feature::Rivals)) else { return };
    let (count, clients) = (narrow(run.schedule.machines.len() as u64), run.schedule.clients);
    let mut at_ms = 500 + random.below(2_000);
    while at_ms + HASTY_MS < run.length_ms {
        let for_ms = HASTY_MS + 20;
        for node in 0..count {
            run.schedule.plan_rumour(node, at_ms, for_ms);
            for two in 0..node {
                run.schedule.plan_fault(at_ms, Fault::Clog { one: node, two, for_ms });
            }
            let cut_ms = at_ms + HASTY_MS / 2 + 10 * u64::from(node + 1);
            run.schedule.plan_fault(cut_ms, Fault::CutClients { node, for_ms: 1 });
            // All nodes notice the deadline at the same moment.
            run.schedule.plan_fault(at_ms + HASTY_MS - 5, Fault::Pause { node, for_ms: 15 });
        }
        for client in 0..clients.into() {
            for after_ms in [1, HASTY_MS / 2] {
                let key = (table as u64, HASTY_KEY);
                run.schedule.plan(at_ms + after_ms, client, key, Action::AddOne);
            }
        }
        at_ms += for_ms + 2_000 + random.below(3_000);
    }
}

fn hang_disk(run: &mut Run, random: &mut Random) {
    let (node, _) = draw_pair(run, random);
    let for_ms = HANG_MS_MIN + random.below(5_000);
    run.schedule
        .plan_fault(random.below(run.length_ms - HANG_MS_MIN), Fault::HangDisk { node, for_ms });
}

/// Wipes disks, one after the other. Often one other replica has missed the latest writes, and the link to a third
/// one is blocked during the refill.
fn wipe_disks(run: &mut Run, random: &mut Random) {
    let mut at_ms = 1_000 + random.below(6_000);
    while at_ms < run.length_ms {
        let ((node, stale), (_, fresh)) = (draw_pair(run, random), draw_pair(run, random));
        let for_ms = 20 + random.below(2_000);
        run.schedule.plan_fault(at_ms, Fault::Wipe { node, for_ms });
        if random.below(2) == 0 && fresh != node {
            let before_ms = 100 + random.below(900);
            run.schedule.plan_fault(
                at_ms - before_ms,
                Fault::Isolate { node: stale, for_ms: before_ms + for_ms },
            );
            let clog = Fault::Clog { one: node, two: fresh, for_ms: 500 + random.below(3_000) };
            run.schedule.plan_fault(at_ms + for_ms, clog);
        }
        at_ms += 4_000 + random.below(10_000);
    }
}

/// Damages stored data of one machine, several times.
fn damage_disk(run: &mut Run, random: &mut Random) {
    let (node, _) = draw_pair(run, random);
    let mut at_ms = 1_000 + random.below(4_000);
    while at_ms < run.length_ms {
        let (table, key) =
            (narrow(random.below(run.schedule.tables.len() as u64)), narrow(random.below(4)));
        let faults = [
            Fault::RotTable { node, table, key },
            Fault::RotTable { node, table, key },
            Fault::RotValue { node, table, key },
            Fault::Misplace { node, table, key },
            Fault::RotLog { node, permille: random.below(1_000), bit: random.below(8) as u8 },
            Fault::FailWrites { node, count: 1, for_ms: 20 + random.below(1_500) },
        ];
        // Only what is on disk can be damaged.
        run.schedule.plan_fault(at_ms - 200, Fault::Flush { node });
        run.schedule.plan_fault(at_ms, pick(&faults.each_ref(), random).clone());
        at_ms += 500 + random.below(6_000);
    }
}

/// In half of the runs with shards, data directories fail. They are replaced only in runs that lose disks.
pub(super) fn fail_directories(run: &mut Run) {
    let mut random = run.random("directories");
    if run.schedule.extras.shards.is_none() || random.below(2) == 0 {
        return;
    }
    let mut at_ms = random.below(6_000);
    while at_ms < run.length_ms {
        let ((node, _), for_ms) = (draw_pair(run, &mut random), 200 + random.below(9_000));
        let is_replaced = run.has(Feature::LostDisks) && random.below(2) == 0;
        run.schedule.plan_fault(at_ms, Fault::FailDirectory { node, is_replaced, for_ms });
        at_ms += 2_000 + random.below(10_000);
    }
}
