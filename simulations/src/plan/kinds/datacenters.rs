//! Runs over two or three datacenters that count separately, with tables of different levels. Finds levels that count the
//! answers of wrong datacenters, reads that miss what their level promises, and replicas that count too early after a
//! loss, while a datacenter is cut off again and again.
//!
//! In a third of the runs there are no other faults. Then operations at local levels must go on during the cuts.
//!
//! In a quarter of the runs, a datacenter joins, and another one leaves or burns. Finds seats that open without all data or
//! in the wrong order, and writes that are lost with a datacenter.

use quoit_core::random::Random;
use quoit_ring::{ConflictPolicy, Level};

use super::{narrow, raise_floors_soon, synchronise_clocks};
use crate::plan::cluster::draw_machine;
use crate::plan::fault_mix::draw_faults;
use crate::plan::levels::{Datacenters, Levels};
use crate::plan::{Action, Command, Fault, Rarities, Schedule, Table, stream};
use crate::workloads::{Workload, changes};

const LENGTH_MS: u64 = 25_000;
/// Greatest N of the tables, in each datacenter.
const REPLICATION: usize = 3;

pub(super) fn plan_run(schedule: &mut Schedule) {
    let mut random = stream(schedule.seed, "datacenters", 0);
    let is_calm = random.below(3) == 0;
    place_machines(schedule, is_calm, &mut random);
    draw_tables(schedule, &mut random);
    if is_calm {
        schedule.rarities = Rarities::default();
        schedule.network.loss_ppm = 0;
        synchronise_clocks(schedule, &mut random);
    }
    // Their reads ask only a majority, so only exchanges reach the other replicas.
    let has_registers = schedule.tables.iter().any(|it| it.policy == ConflictPolicy::Register);
    if is_calm || random.below(2) == 0 || has_registers {
        raise_floors_soon(schedule, &mut random);
        schedule.bucket_ends_ms = 6_000 + random.below(12_000);
    }
    plan_operations(schedule, &mut random);
    if !is_calm && random.below(3) > 0 {
        draw_faults(schedule, LENGTH_MS);
        schedule.spare_stored_data();
    }
    cut_datacenters(schedule, &mut random);
    // Of two nodes, only one decides about the cluster. If its disk is lost, an operator must recover the cluster.
    if !is_calm && schedule.machines.len() > 2 && has_two_copies(schedule) {
        wipe_disks(schedule, &mut random);
    }
    if changes_datacenters(schedule.seed) {
        change_datacenters(schedule);
    }
}

/// Whether datacenters join and leave in the run of a seed.
fn changes_datacenters(seed: u64) -> bool {
    seed % 4 == 3
}

/// Lets a datacenter join, and then another one leave or burn. The other numbers of the run stay as they are without that.
fn change_datacenters(schedule: &mut Schedule) {
    let mut random = stream(schedule.seed, "changes of datacenters", 0);
    let Some(mut datacenters) = schedule.datacenters.take() else { return };
    datacenters.judges_cuts = false;
    let (initial, new) = (schedule.machines.len(), datacenters.count());
    let joining = 1 + random.below(REPLICATION as u64);
    for _ in 0..joining {
        schedule.machines.push(draw_machine(false, &mut random));
        datacenters.of_machines.push(new);
    }
    schedule.membership.outside = narrow(joining);
    schedule.membership.leftover_ms = 500 + random.below(5_000);
    // Nodes whose clocks are wrong get no seats.
    synchronise_clocks(schedule, &mut random);
    raise_floors_soon(schedule, &mut random);
    schedule.bucket_ends_ms = 6_000 + random.below(12_000);
    // A lost disk may have the only other copy of what burns.
    schedule.spare_stored_data();

    let mut at_ms = 500 + random.below(4_000);
    for node in initial..schedule.machines.len() {
        let node = narrow(node as u64);
        schedule.plan_command(at_ms, Command::Join { node, capacity: 1 });
    }
    schedule.plan_command(at_ms, Command::Apply);
    if random.below(4) == 0 {
        at_ms += 1_000 + random.below(4_000);
        schedule.plan_command(at_ms, Command::Cancel);
        schedule.plan_command(at_ms + 1_000, Command::Apply);
    }
    at_ms += 2_000 + random.below(12_000);
    let datacenter = narrow(random.below(new.into()));
    let command = match random.below(4) {
        0 => None,
        1 => {
            // Only such writes survive the loss of any datacenter.
            let tables = datacenters.levels.iter_mut().zip(&schedule.tables);
            for (levels, _) in tables.filter(|(_, it)| it.policy != ConflictPolicy::Register) {
                levels.write = Level::EachQuorum;
                levels.read = [Level::LocalQuorum, Level::EachQuorum][random.below(2) as usize];
            }
            Some(Command::BurnDatacenter { datacenter })
        }
        _ => Some(Command::CloseDatacenter { datacenter }),
    };
    if let Some(command) = command {
        schedule.plan_command(at_ms, command);
        schedule.plan_command(at_ms + random.below(500), Command::Apply);
    }
    schedule.datacenters = Some(datacenters);
}

/// Draws the number of nodes in each datacenter, and the distance.
fn place_machines(schedule: &mut Schedule, is_calm: bool, random: &mut Random) {
    let mut of_machines = Vec::new();
    for datacenter in 0..2 + narrow(random.below(2)) {
        let nodes = 1 + random.below(REPLICATION as u64);
        of_machines.extend((0..nodes).map(|_| datacenter));
    }
    schedule.machines.resize_with(of_machines.len(), || draw_machine(false, random));
    let distance_us = 5_000 + random.below(145_000);
    // Otherwise the network alone would be as slow as a great distance.
    schedule.network.delay_us_mean = schedule.network.delay_us_mean.min(2_000);
    schedule.clients = schedule.clients.max(4);
    schedule.datacenters = Some(Datacenters {
        of_machines,
        distance_us,
        levels: Vec::new(),
        numbers: Vec::new(),
        judges_cuts: is_calm,
        has_client_without_zone: false,
    });
}

/// Draws one to three tables. Their levels are in the schedule's [`Datacenters`]. The numbers in [`Table`] only tell the
/// checkers whether later writes always win.
fn draw_tables(schedule: &mut Schedule, random: &mut Random) {
    let pairs = [
        (Level::LocalQuorum, Level::LocalQuorum),
        (Level::LocalQuorum, Level::LocalQuorum),
        (Level::Quorum, Level::Quorum),
        (Level::EachQuorum, Level::LocalQuorum),
        (Level::LocalQuorum, Level::EachQuorum),
        (Level::EachQuorum, Level::EachQuorum),
        (Level::EachQuorum, Level::Quorum),
        (Level::LocalOne, Level::All),
        (Level::All, Level::LocalOne),
        (Level::LocalOne, Level::LocalOne),
    ];
    let replication = REPLICATION.min(schedule.machines.len()) as u8;
    schedule.tables.clear();
    let mut levels = Vec::new();
    for _ in 0..=random.below(3) {
        let (mut read, mut write) = pairs[random.below(pairs.len() as u64) as usize];
        let policy = match random.below(8) {
            0 => ConflictPolicy::Register,
            1..=3 => ConflictPolicy::Latest,
            _ => ConflictPolicy::Siblings,
        };
        let number = match policy {
            ConflictPolicy::Register => {
                (read, write) = (Level::Quorum, Level::Quorum);
                replication
            }
            ConflictPolicy::Latest | ConflictPolicy::Siblings => 1,
        };
        levels.push(Levels { read, write });
        let strict = Table::majorities(policy, replication);
        schedule.tables.push(Table { read: number, write: number, ..strict });
    }
    if let Some(datacenters) = &mut schedule.datacenters {
        datacenters.levels = levels;
    }
}

fn plan_operations(schedule: &mut Schedule, random: &mut Random) {
    let policies: Vec<ConflictPolicy> = schedule.tables.iter().map(|table| table.policy).collect();
    let draw =
        |policy: &ConflictPolicy| Workload::draw(*policy == ConflictPolicy::Siblings, random);
    let workloads: Vec<Workload> = policies.iter().map(draw).collect();
    let (keys, every_ms) = (1 + random.below(30), 10 + random.below(40));
    let mut at_ms = 0;
    while at_ms < LENGTH_MS {
        at_ms += random.below(2 * every_ms);
        let (table, key) = (random.below(policies.len() as u64), random.below(keys));
        let action = match policies[table as usize] {
            ConflictPolicy::Register => changes::action(key, random),
            // Sessions may change their datacenter.
            _ if random.below(8) == 0 => Action::SessionGet,
            _ => workloads[table as usize].action(random),
        };
        schedule.plan(at_ms, random.below(64), (table, key), action);
    }
}

/// Cuts a datacenter off from the others, for up to 10 s, several times.
fn cut_datacenters(schedule: &mut Schedule, random: &mut Random) {
    let count = schedule.datacenters.as_ref().map_or(1, Datacenters::count);
    let mut at_ms = 500 + random.below(4_000);
    while at_ms < LENGTH_MS {
        let datacenter = narrow(random.below(count.into()));
        let for_ms = 200 + random.below(10_000);
        schedule.plan_fault(at_ms, Fault::SplitDatacenters { datacenter, for_ms });
        at_ms += for_ms + 500 + random.below(8_000);
    }
}

/// Whether each acknowledged write is on two replicas at least, so that one of them may be lost.
fn has_two_copies(schedule: &Schedule) -> bool {
    let Some(datacenters) = &schedule.datacenters else { return false };
    let size =
        |datacenter| datacenters.of_machines.iter().filter(|other| **other == datacenter).count();
    let have_all_two = (0..datacenters.count()).all(|datacenter| size(datacenter) > 1);
    datacenters.levels.iter().all(|levels| match levels.write {
        Level::LocalQuorum => have_all_two,
        Level::Quorum | Level::EachQuorum | Level::All => true,
        _ => false,
    })
}

/// Wipes disks, one after the other. Shortly before, the neighbours of the lost replica are away, so that writes at the
/// level quorum are on this replica and on distant ones only.
fn wipe_disks(schedule: &mut Schedule, random: &mut Random) {
    let Some(datacenters) = schedule.datacenters.clone() else { return };
    // The lost replica must be refilled before the next one is lost.
    schedule.rarities.repair_interval_ms = 300 + random.below(3_000);
    let mut at_ms = 3_000 + random.below(5_000);
    while at_ms < LENGTH_MS {
        let lost = random.below(schedule.machines.len() as u64) as usize;
        let for_ms = 20 + random.below(1_000);
        let away_ms = 500 + random.below(2_000);
        let neighbours = (0..schedule.machines.len())
            .filter(|other| *other != lost && datacenters.of(*other) == datacenters.of(lost));
        for node in neighbours.collect::<Vec<_>>() {
            let isolate = Fault::Isolate { node: node as u32, for_ms: away_ms };
            schedule.plan_fault(at_ms.saturating_sub(away_ms + 50), isolate);
        }
        schedule.plan_fault(at_ms, Fault::Wipe { node: lost as u32, for_ms });
        at_ms += 6_000 + random.below(6_000);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quoit_ring::ConflictPolicy;

    use crate::plan::{Fault, Kind, Profile, draw};

    #[test]
    fn runs_with_a_register_table_have_exchanges() {
        for schedule in (0..400).map(|seed| draw(seed, Profile::Only(Kind::Datacenters))) {
            let needs = schedule.tables.iter().any(|it| it.policy == ConflictPolicy::Register);
            assert!(!needs || schedule.rarities.repair_interval_ms > 0, "seed {}", schedule.seed);
        }
    }

    #[test]
    fn each_table_has_levels_and_judged_runs_have_no_faults_but_cuts() {
        let mut judged = 0;
        for seed in 0..400 {
            let schedule = draw(seed, Profile::Only(Kind::Datacenters));
            let datacenters = schedule.datacenters.as_ref().expect("the kind has several");
            assert_eq!(datacenters.of_machines.len(), schedule.machines.len(), "seed {seed}");
            assert_eq!(datacenters.levels.len(), schedule.tables.len(), "seed {seed}");
            let machines = schedule.machines.len();
            assert!(schedule.tables.iter().all(|it| usize::from(it.replication) <= machines));
            let is_cut = |fault: &Fault| matches!(fault, Fault::SplitDatacenters { .. });
            if datacenters.judges_cuts {
                judged += 1;
                assert!(schedule.faults.iter().all(|planned| is_cut(&planned.fault)));
            }
        }
        assert!(judged > 40, "only {judged}");
    }

    #[test]
    fn some_runs_change_their_datacenters_in_every_way() {
        let mut commands: BTreeMap<&str, u32> = BTreeMap::new();
        for seed in 0..400 {
            let schedule = draw(seed, Profile::Only(Kind::Datacenters));
            assert_eq!(schedule.membership.is_planned(), super::changes_datacenters(seed));
            let initial = schedule.initial_members();
            assert!(schedule.tables.iter().all(|it| usize::from(it.replication) <= initial));
            for planned in &schedule.membership.commands {
                *commands.entry(planned.command.kind()).or_default() += 1;
            }
        }
        for kind in ["join", "end of a datacenter", "loss of a datacenter", "cancel", "apply"] {
            assert!(commands.get(kind).is_some_and(|count| *count > 5), "{kind}: {commands:?}");
        }
    }
}
