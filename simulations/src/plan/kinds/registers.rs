//! Runs with a `register` table, whose few keys are changed by several clients at once. Finds two
//! changes that replace the same value, changes that are lost or made twice, and reads that go back.
//!
//! Such mistakes need a change that is interrupted between its promises and its acceptance, and then
//! something else. The seed decides what: see [`Focus`].

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

use super::members::{draw_move_fault, plan_machines};
use super::{narrow, raise_floors_soon, synchronise_clocks};
use crate::plan::fault_mix::draw_faults;
use crate::plan::{Action, Command, Fault, Schedule, Table, stream};
use crate::workloads::changes;

pub(super) const LENGTH_MS: u64 = 20_000;
/// Maximum length of a lease. A restarted replica refuses everything up to the end of its last lease,
/// which moves hybrid time ahead. With leases of 10 s, the restarts of a run would move it by minutes.
const LEASE_MS_MAX: u64 = 2_000;
/// Maximum error of an expiry while all clocks are nearly right. Expiry follows hybrid time by up to 250 ms.
const EXPIRY_ERROR_MS: u64 = 400;
/// A key that only [`delay_states`] uses.
const DELETED_KEY: u64 = 11;

/// What a run concentrates on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Focus {
    /// Replicas restart all the time, and must remember what they have promised.
    Restarts,
    /// Disks are wiped, with N=5: a majority of the others is not enough for a refill.
    Losses,
    /// Members join and leave, so that rounds meet new owners.
    Members,
    /// Keys are deleted while messages are late, and floors rise.
    Deletions,
    /// Other nodes take over the keys of a coordinator that still runs, and it continues later.
    Rivals,
    /// Values expire, while the clocks differ a little.
    Expiry,
}

impl Focus {
    fn of(seed: u64) -> Self {
        match seed % 8 {
            0 => Self::Restarts,
            1 => Self::Losses,
            2 | 6 => Self::Members,
            4 => Self::Rivals,
            5 => Self::Expiry,
            _ => Self::Deletions,
        }
    }
}

pub(super) fn plan_run(schedule: &mut Schedule) {
    let mut random = stream(schedule.seed, "registers", 0);
    let focus = Focus::of(schedule.seed);
    let replication: u8 = match focus {
        Focus::Losses | Focus::Expiry if random.below(4) > 0 => 5,
        _ => 3,
    };
    schedule.grow_to(usize::from(replication), &mut random);
    let ttl_ms = (focus == Focus::Expiry).then(|| 50 + random.below(1_000));
    schedule.tables =
        vec![Table { ttl_ms, ..Table::majorities(ConflictPolicy::Register, replication) }];
    if focus == Focus::Members {
        plan_machines(schedule, &mut random);
        replace_members(schedule, &mut random);
        for _ in 0..random.below(4) {
            schedule.membership.faults.push(draw_move_fault(true, &mut random));
        }
    } else {
        synchronise_clocks(schedule, &mut random);
        raise_floors_soon(schedule, &mut random);
        schedule.bucket_ends_ms = 6_000 + random.below(12_000);
    }
    schedule.rarities.lease_ms = 100 + random.below(LEASE_MS_MAX - 100);
    if random.below(2) == 0 {
        schedule.network.loss_ppm = random.below(50_000);
    }
    plan_operations(schedule, focus, &mut random);
    if random.below(2) == 0 {
        draw_faults(schedule, LENGTH_MS);
        // Damaged data is for other runs: reads ask a majority only, so they do not find all damage.
        schedule.spare_stored_data();
    }
    interrupt_changes(schedule, focus, &mut random);
    match focus {
        Focus::Losses => wipe_disks(schedule, &mut random),
        Focus::Deletions => delay_states(schedule, &mut random),
        Focus::Rivals => take_over_keys(schedule, &mut random),
        Focus::Expiry if random.below(2) == 0 => keep_clocks_right(schedule),
        Focus::Restarts | Focus::Members | Focus::Expiry => {}
    }
}

fn plan_operations(schedule: &mut Schedule, focus: Focus, random: &mut Random) {
    let (clients, keys) = (u64::from(schedule.clients), 4 + random.below(5));
    let every_ms = 20 + random.below(80);
    let mut at_ms = 0;
    while at_ms < LENGTH_MS {
        at_ms += random.below(2 * every_ms);
        // Deletions need keys that clients delete: locks, and those with all actions.
        let key = match focus {
            Focus::Deletions if random.below(2) == 0 => 1 + 2 * random.below(2),
            // Counters do not expire.
            Focus::Expiry => 1 + random.below(3),
            _ => random.below(keys),
        };
        for _ in 0..=random.below(3) {
            let action = match focus {
                // Many clients watch a value, so some of them read it while it expires.
                Focus::Expiry if random.below(4) > 0 => Action::Get,
                _ => changes::action(key, random),
            };
            schedule.plan(at_ms + random.below(10), random.below(clients), (0, key), action);
        }
    }
}

/// Lets the machines from outside join one after the other. Most of them replace a member.
fn replace_members(schedule: &mut Schedule, random: &mut Random) {
    let (initial, count) = (schedule.initial_members() as u64, schedule.machines.len() as u64);
    let mut inside: Vec<u32> = (0..narrow(initial)).collect();
    let mut at_ms = 500 + random.below(3_000);
    for node in narrow(initial)..narrow(count) {
        schedule.plan_command(at_ms, Command::Join { node, capacity: 1 });
        if random.below(4) > 0 {
            let at = random.below(inside.len() as u64) as usize;
            schedule.plan_command(at_ms, Command::Leave { node: inside.swap_remove(at) });
        }
        inside.push(node);
        schedule.plan_command(at_ms, Command::Apply);
        at_ms += 2_000 + random.below(6_000);
    }
}

/// Interrupts coordinators and replicas for short times, so that others continue with their keys. False
/// rumours of a node's death let two nodes coordinate the same keys.
fn interrupt_changes(schedule: &mut Schedule, focus: Focus, random: &mut Random) {
    let count = schedule.machines.len() as u64;
    let every_ms = 200 + random.below(2_000);
    let mut at_ms = random.below(2_000);
    while at_ms < LENGTH_MS {
        let (one, by) = (random.below(count), 1 + random.below(count - 1));
        let (node, two) = (narrow(one), narrow((one + by) % count));
        let for_ms = 10 + random.below(1_000);
        let fault = match random.below(12) {
            0 => Fault::Crash { node, power: random.below(2) == 0, for_ms },
            _ if focus == Focus::Restarts && random.below(2) == 0 => {
                Fault::Crash { node, power: random.below(2) == 0, for_ms: for_ms / 4 }
            }
            1 | 2 => Fault::Pause { node, for_ms },
            3 => Fault::Isolate { node, for_ms },
            4 => Fault::OneWay { from: node, to: two, for_ms },
            5 => Fault::CutClients { node, for_ms },
            6 => Fault::SlowDisk { node, more_us: random.below(200_000), for_ms },
            7 => Fault::JumpClock { node, by_ms: random.below(20_000) as i64 - 10_000 },
            8 | 9 => Fault::Clog { one: node, two, for_ms: 3 * for_ms },
            _ => Fault::Rumour { node, about: two, alive: random.below(3) == 0 },
        };
        schedule.plan_fault(at_ms, fault);
        at_ms += random.below(2 * every_ms);
    }
}

/// Wipes disks one after the other. During the refill, a link to one of the other replicas is blocked,
/// or two of them are cut off from all others. So for a while, the refilled replica has merged only some
/// of them, and the others have not heard of the loss.
fn wipe_disks(schedule: &mut Schedule, random: &mut Random) {
    let count = schedule.machines.len() as u64;
    let mut at_ms = 1_000 + random.below(4_000);
    while at_ms < LENGTH_MS {
        let (lost, by) = (random.below(count), 1 + random.below(count - 1));
        let [node, one, two] = [0, by, by + 1].map(|by| narrow((lost + by) % count));
        let for_ms = 20 + random.below(1_000);
        schedule.plan_fault(at_ms, Fault::Wipe { node, for_ms });
        let blocked_ms = 500 + random.below(3_000);
        let block = if random.below(2) == 0 {
            Fault::Clog { one: node, two: one, for_ms: blocked_ms }
        } else {
            Fault::Split { side: vec![one, two], for_ms: blocked_ms }
        };
        schedule.plan_fault(at_ms + random.below(for_ms + 1), block);
        at_ms += 4_000 + random.below(4_000);
    }
}

/// Lets states be late for the rising floors. A key is written and deleted early, and the replicas get its old states
/// again after the floors have risen. And most disks are slow when the bucket ends, so rounds are in progress for long.
fn delay_states(schedule: &mut Schedule, random: &mut Random) {
    let (count, ends_ms) = (schedule.machines.len() as u64, schedule.bucket_ends_ms);
    schedule.plan(0, 0, (0, DELETED_KEY), Action::Put);
    schedule.plan(1_000, 0, (0, DELETED_KEY), Action::Delete);
    for at_ms in [ends_ms + 4_000, LENGTH_MS] {
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            schedule.plan_fault(at_ms, Fault::Echo { from: narrow(from), to: narrow(to) });
        }
        schedule.plan(at_ms + 100, 0, (0, DELETED_KEY), Action::Get);
    }
    if random.below(2) == 0 {
        // A clock that is ahead would move all ballots into the next bucket.
        keep_clocks_right(schedule);
        let (fast, more_us) = (random.below(count), 500_000 + random.below(1_000_000));
        for node in (0..count).filter(|node| *node != fast).map(narrow) {
            // Faults count from the start of the load, which is some seconds later than that of the world.
            schedule.plan_fault(ends_ms - 5_000, Fault::SlowDisk { node, more_us, for_ms: 5_000 });
        }
    }
}

/// Makes all other nodes believe that a node is dead, while it pauses or its clients are cut off. The node then
/// continues with the states that it remembers, and with requests that the clients have sent to others since.
fn take_over_keys(schedule: &mut Schedule, random: &mut Random) {
    let count = schedule.machines.len() as u64;
    schedule.rarities.lease_ms = LEASE_MS_MAX;
    let mut at_ms = 500 + random.below(2_000);
    while at_ms < LENGTH_MS {
        let about = narrow(random.below(count));
        let fault = match random.below(2) {
            0 => Fault::Pause { node: about, for_ms: 1_000 + random.below(2_500) },
            _ => Fault::CutClients { node: about, for_ms: 50 + random.below(500) },
        };
        let for_ms = fault.for_ms();
        schedule.plan_fault(at_ms, fault);
        schedule.plan_rumour(about, at_ms, for_ms);
        at_ms += for_ms + 500 + random.below(2_000);
    }
}

/// Removes the faults of clocks, so that the time of each expiry can be judged.
fn keep_clocks_right(schedule: &mut Schedule) {
    let is_of_clock =
        |it: &Fault| matches!(it, Fault::JumpClock { .. } | Fault::StrobeClock { .. });
    schedule.faults.retain(|planned| !is_of_clock(&planned.fault));
    schedule.bounds.expiry_error_ms = Some(EXPIRY_ERROR_MS);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::plan::{Action, Kind, Profile, draw};

    #[test]
    fn all_replicas_exist_and_counters_are_only_read_and_added_to() {
        let mut replications = BTreeSet::new();
        for seed in 0..200 {
            let schedule = draw(seed, Profile::Only(Kind::Registers));
            let table = &schedule.tables[0];
            assert!(schedule.initial_members() >= usize::from(table.replication), "seed {seed}");
            assert!(schedule.rarities.repair_interval_ms > 0, "reads do not find all differences");
            replications.insert(table.replication);
            let adds = |key: u32| {
                let mut operations = schedule.operations.iter().filter(|it| it.key == key);
                operations.any(|it| it.action == Action::AddOne)
            };
            let counters: BTreeSet<u32> = (0..8).filter(|key| adds(*key)).collect();
            assert_eq!(counters.is_empty(), table.ttl_ms.is_some(), "seed {seed}");
            for operation in schedule.operations.iter().filter(|it| counters.contains(&it.key)) {
                assert!(matches!(operation.action, Action::Get | Action::AddOne), "seed {seed}");
            }
        }
        assert_eq!(replications, BTreeSet::from([3, 5]));
    }
}
