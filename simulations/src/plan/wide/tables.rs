//! Draws the tables of a run, and when they are created, altered and dropped.

use quoit_core::random::Random;
use quoit_ring::{ConflictPolicy, DefaultTtl, Level, TableAlteration};

use super::{Run, operator, pick, rescaling};
use crate::features::Feature;
use crate::plan::alterations::draw_alteration;
use crate::plan::{Levels, PlannedChange, PlannedTable, Table, TableAction, narrow};

/// Interval at which a client asks again for a table that is created during the load. The cluster refuses a table
/// that needs more members than it has, or wider rows while a plan runs.
const CREATE_EVERY_MS: u64 = 3_000;

pub(super) fn plan(run: &mut Run) {
    let mut random = run.random("tables");
    let mut tables = draw_tables(run, &mut random);
    if run.has(Feature::Sloppy) {
        for_some(&mut tables, is_no_register, &mut random, |table, _| table.sloppy = true);
    }
    if run.has(Feature::Expiry) {
        for_some(
            &mut tables,
            |_| true,
            &mut random,
            |table, random| {
                let most_ms = if is_no_register(table) { 10_000 } else { 1_500 };
                table.ttl_ms = Some(100 + random.below(most_ms));
            },
        );
    }
    if run.has(Feature::OtherLevels) {
        for_some(&mut tables, is_no_register, &mut random, |table, random| {
            let mut level = || 1 + random.below(table.replication.into()) as u8;
            (table.read, table.write) = (level(), level());
        });
    }
    run.schedule.tables = tables;
    if run.schedule.datacenters.is_some() {
        draw_datacenter_options(run, &mut random);
    }
    rescaling::plan(run);
    plan_changes(run, &mut random);
    if run.has(Feature::SimultaneousChanges) {
        alter_others_too(run);
    }
}

fn is_no_register(table: &Table) -> bool {
    table.policy != ConflictPolicy::Register
}

/// Draws as many tables as are needed for each policy and each N of the run to occur.
fn draw_tables(run: &Run, random: &mut Random) -> Vec<Table> {
    let policies = [
        (Feature::Latest, ConflictPolicy::Latest),
        (Feature::Siblings, ConflictPolicy::Siblings),
        (Feature::Register, ConflictPolicy::Register),
    ];
    let mut drawn: Vec<ConflictPolicy> =
        policies.iter().filter(|it| run.has(it.0)).map(|it| it.1).collect();
    let needs_other = run.has(Feature::Sloppy) || run.has(Feature::OtherLevels);
    if drawn.is_empty() || (needs_other && drawn == [ConflictPolicy::Register]) {
        drawn.push(pick(&policies[..if needs_other { 2 } else { 3 }], random).1);
    }
    let numbers = [
        (Feature::OneReplica, 1),
        (Feature::TwoReplicas, 2),
        (Feature::ManyReplicas, pick(&[4, 5, 5], random)),
    ];
    let mut numbers: Vec<u8> = numbers.iter().filter(|it| run.has(it.0)).map(|it| it.1).collect();
    let usual = run.schedule.initial_members().min(3) as u8;
    while numbers.len() < drawn.len() || (numbers.len() == 1 && random.below(3) == 0) {
        numbers.push(usual);
    }
    let first = random.below(drawn.len() as u64) as usize;
    let policies = drawn.into_iter().cycle().skip(first);
    policies
        .zip(numbers)
        .map(|(policy, replication)| Table::majorities(policy, replication))
        .collect()
}

/// Changes one of the tables that are fit for it, and each other one of them in half of the runs.
fn for_some(
    tables: &mut [Table],
    is_fit: fn(&Table) -> bool,
    random: &mut Random,
    change: fn(&mut Table, &mut Random),
) {
    let certain = random.below(tables.iter().filter(|it| is_fit(it)).count() as u64);
    for (at, table) in (0..).zip(tables.iter_mut().filter(|it| is_fit(it))) {
        if at == certain || random.below(2) == 0 {
            change(table, random);
        }
    }
}

/// Gives each table the levels of a cluster over several datacenters, and some tables a number for each datacenter.
fn draw_datacenter_options(run: &mut Run, random: &mut Random) {
    let (count, tables) = (run.datacenter_count(), run.schedule.tables.len());
    let has_numbers = run.has(Feature::OwnNumbers);
    let has_other_levels = run.has(Feature::OtherLevels);
    let datacenters = run.schedule.datacenters.as_mut().expect("the run has datacenters");
    let certain = random.below(tables as u64) as usize;
    for (at, table) in run.schedule.tables.iter_mut().enumerate() {
        let mut numbers = Vec::new();
        if has_numbers && (at == certain || random.below(2) == 0) {
            table.replication = table.replication.max(1 + (run.schedule.seed % 2) as u8);
            numbers.extend(
                (0..count).map(|_| 1 + random.below(u64::from(table.replication) - 1) as u8),
            );
            numbers[random.below(count.min(2).into()) as usize] = table.replication;
        }
        let needs_quorum = !is_no_register(table);
        let levels = match needs_quorum {
            true => Levels { read: Level::Quorum, write: Level::Quorum },
            false => draw_levels(table, has_other_levels, random),
        };
        // With datacenters, these numbers only tell the checkers whether later writes always win.
        let number = if is_no_register(table) { 1 } else { table.replication };
        (table.read, table.write) = (number, number);
        datacenters.levels.push(levels);
        datacenters.numbers.push(numbers);
    }
}

fn draw_levels(table: &Table, has_other_levels: bool, random: &mut Random) -> Levels {
    let majorities = [Level::LocalQuorum, Level::Quorum, Level::EachQuorum];
    let write = pick(&majorities, random);
    let read = if random.below(2) == 0 { write } else { pick(&majorities, random) };
    if !has_other_levels {
        return Levels { read, write };
    }
    let others = [
        Level::LocalOne,
        Level::All,
        Level::Exactly(table.write),
        Level::Exactly(table.replication),
    ];
    match random.below(3) {
        0 => Levels { read: pick(&others, random), write },
        1 => Levels { read, write: pick(&others, random) },
        _ => Levels { read: pick(&others, random), write: pick(&others, random) },
    }
}

/// Plans when tables are created, altered, dropped and created again.
fn plan_changes(run: &mut Run, random: &mut Random) {
    let count = run.schedule.tables.len();
    let [late, dropped, altered] = [(); 3].map(|()| random.below(count as u64) as usize);
    for table in 0..count {
        let mut at_ms = 0;
        if !fits_from_start(run, table) || (table == late && run.has(Feature::LateTables)) {
            at_ms = 1_000 + random.below(run.length_ms / 2);
            create_from(run, table, at_ms, random);
        }
        if table == altered && run.has(Feature::AlteredTables) {
            for _ in 0..=random.below(3) {
                let action = TableAction::Alter(alteration(run, table, random));
                plan_change(
                    run,
                    (at_ms + 1 + random.below(run.length_ms - at_ms), table),
                    action,
                    random,
                );
            }
        }
        if table == dropped && run.has(Feature::DroppedTables) {
            at_ms += 1 + random.below(run.length_ms - at_ms);
            plan_change(run, (at_ms, table), TableAction::Drop, random);
            create_from(run, table, at_ms + 250 + random.below(2_000), random);
        }
    }
}

/// Alters all other tables that exist from the start whenever one is altered or dropped.
fn alter_others_too(run: &mut Run) {
    let mut random = run.random("simultaneous changes");
    let changes = run.schedule.changes.clone();
    for change in changes.iter().filter(|change| change.action != TableAction::Create) {
        for table in 0..run.schedule.tables.len() {
            if table != change.table as usize && !run.schedule.is_late(table) {
                let action = TableAction::Alter(alteration(run, table, &mut random));
                plan_change(run, (change.at_ms, table), action, &mut random);
            }
        }
    }
}

/// Whether the initial members are enough for a table, and have its datacenters.
fn fits_from_start(run: &Run, table: usize) -> bool {
    let (schedule, initial) = (&run.schedule, run.schedule.initial_members());
    let has_numbers = schedule.datacenters.as_ref().is_some_and(|it| !it.numbers[table].is_empty());
    let has_one_datacenter = run.datacenter_of(narrow(initial as u64 - 1)) == 0;
    let replication = usize::from(schedule.tables[table].replication);
    replication <= initial
        && !(has_numbers && has_one_datacenter)
        && !(replication > 3 && operator::grows_first(run))
        && (!has_numbers || has_replicas_for_levels(run, table))
}

/// Whether the initial members give a table with a number for each datacenter as many replicas as its levels name.
fn has_replicas_for_levels(run: &Run, table: usize) -> bool {
    let datacenters = run.schedule.datacenters.as_ref().expect("the table has numbers for them");
    let members_in = |datacenter: u32| {
        let initial = 0..narrow(run.schedule.initial_members() as u64);
        initial.filter(|node| run.datacenter_of(*node) == datacenter).count()
    };
    let numbers = (0..).zip(&datacenters.numbers[table]);
    let replicas: usize = numbers.map(|(at, number)| members_in(at).min((*number).into())).sum();
    let Levels { read, write } = datacenters.levels[table];
    let is_too_high =
        |level| matches!(level, Level::Exactly(count) if usize::from(count) > replicas);
    !is_too_high(read) && !is_too_high(write)
}

/// Asks for a table again and again, from a time until the end of the load.
fn create_from(run: &mut Run, table: usize, from_ms: u64, random: &mut Random) {
    for at_ms in (from_ms..=run.length_ms.max(from_ms)).step_by(CREATE_EVERY_MS as usize) {
        plan_change(run, (at_ms, table), TableAction::Create, random);
    }
}

fn plan_change(
    run: &mut Run,
    (at_ms, table): (u64, usize),
    action: TableAction,
    random: &mut Random,
) {
    let client = narrow(random.below(run.schedule.clients.into()));
    run.schedule.changes.push(PlannedChange { at_ms, client, table: narrow(table as u64), action });
}

/// Draws an alteration after which the planned options still say what the checkers may expect.
fn alteration(run: &Run, position: usize, random: &mut Random) -> TableAlteration {
    let table = &run.schedule.tables[position];
    let is_rescaled =
        run.schedule.membership.rescales(PlannedTable::Table(narrow(position as u64)));
    if run.schedule.datacenters.is_some() || !is_no_register(table) || is_rescaled {
        // Even this marks the table as altered, which changes the rules for refills.
        let ttl = Some(table.ttl_ms.map_or(DefaultTtl::Forever, DefaultTtl::Milliseconds));
        return TableAlteration { ttl, ..TableAlteration::default() };
    }
    let alteration = draw_alteration(table, table.write >= table.read, random);
    // With right clocks, the checkers judge when values expire.
    TableAlteration { ttl: alteration.ttl.filter(|_| run.has(Feature::WrongClocks)), ..alteration }
}
