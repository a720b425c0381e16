//! Alterations: the default levels and the time to live of tables change while clients use them.
//!
//! An alteration changes nothing that the checkers rely on:
//! - No level goes below its planned value, because the checkers judge reads by the planned levels.
//! - The lower one of R and W stays the same, because it determines how many other replicas must
//!   refill a replica that has lost data.
//! - A time to live changes only in tables that have one. The checkers do not judge when values of
//!   these tables expire.

use std::cmp::Ordering;

use quoit_core::random::Random;
use quoit_ring::{DefaultTtl, Level, TableAlteration};

use super::{PlannedChange, Schedule, Table, TableAction, narrow, stream};

/// Maximum number of alterations of a table in a run.
const ALTERATIONS_MAX: u64 = 3;

/// Alters each table of a run, at any time within `length_ms`.
pub(super) fn alter_tables(schedule: &mut Schedule, length_ms: u64) {
    assert!(schedule.bounds.expiry_error_ms.is_none(), "this run judges when values expire");
    let mut random = stream(schedule.seed, "alterations", 0);
    for (number, table) in (0..).zip(&schedule.tables) {
        let raises_write = match table.write.cmp(&table.read) {
            Ordering::Greater => true,
            Ordering::Less => false,
            Ordering::Equal => random.below(2) == 0,
        };
        for _ in 0..=random.below(ALTERATIONS_MAX) {
            let client = random.below(schedule.clients.into());
            schedule.changes.push(PlannedChange {
                at_ms: random.below(length_ms),
                client: narrow(client),
                table: number,
                action: TableAction::Alter(draw_alteration(table, raises_write, &mut random)),
            });
        }
    }
    schedule.changes.sort_by_key(|planned| planned.at_ms);
}

pub(super) fn draw_alteration(
    table: &Table,
    raises_write: bool,
    random: &mut Random,
) -> TableAlteration {
    let planned = if raises_write { table.write } else { table.read };
    let more = random.below(u64::from(table.replication - planned) + 1);
    let level = Level::Exactly(planned + u8::try_from(more).expect("less than N"));
    let ttl = table.ttl_ms.map(|_| match random.below(4) {
        0 => DefaultTtl::Forever,
        _ => DefaultTtl::Milliseconds(1_000 + random.below(20_000)),
    });
    TableAlteration {
        read_level: (!raises_write).then_some(level),
        write_level: raises_write.then_some(level),
        ttl,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Kind, Profile, draw};

    #[test]
    fn alterations_keep_the_levels_that_the_checks_rely_on() {
        let (mut raised, mut ttls) = (0, 0);
        let mixed = (0..3_200).step_by(16).map(|seed| draw(seed, Profile::Swarm));
        let with_drops = (0..50).map(|seed| draw(seed, Profile::Only(Kind::Tables)));
        for schedule in mixed.chain(with_drops) {
            for change in &schedule.changes {
                let TableAction::Alter(alteration) = change.action else { continue };
                let table = &schedule.tables[change.table as usize];
                let required = |level: Option<Level>, planned| {
                    let level = level.unwrap_or(Level::Exactly(planned));
                    level.required(table.replication).expect("it is possible with this N")
                };
                let read = required(alteration.read_level, table.read);
                let write = required(alteration.write_level, table.write);
                assert!(read >= table.read && write >= table.write, "{table:?}: {alteration:?}");
                assert_eq!(
                    read.min(write),
                    table.read.min(table.write),
                    "{table:?}: {alteration:?}"
                );
                assert!(alteration.ttl.is_none() || table.ttl_ms.is_some(), "{table:?}");
                raised += u32::from((read, write) != (table.read, table.write));
                ttls += u32::from(alteration.ttl.is_some());
            }
        }
        assert!(raised > 50 && ttls > 10, "{raised} raised levels, {ttls} times to live");
    }
}
