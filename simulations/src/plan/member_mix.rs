//! Draws the changes of members of a mixed run: members join, leave and are replaced while the other
//! faults of the run go on.
//!
//! [`super::Kind::Members`] has runs that concentrate on such changes. They change the members more
//! often, and strike at the worst moments of the moves.

use quoit_core::random::Random;

use super::kinds::{REPLICATION_MAX, plan_machines};
use super::{Command, Schedule, narrow, stream};

/// Remainders of the seeds, divided by 32, whose mixed runs change members. These seeds have no focus
/// that brings about special tables or losses of disks.
const REMAINDERS: [u64; 6] = [10, 12, 15, 19, 22, 26];
/// Maximum number of members at the start. Larger clusters take longer to play, and find no more.
const MEMBERS_MAX: usize = 9;
/// Maximum number of virtual nodes. Each of them moves on its own, so more only take longer.
const VNODES_MAX: u32 = 32;

/// Whether the mixed run of a seed changes members.
pub(super) fn changes_members(seed: u64) -> bool {
    REMAINDERS.contains(&(seed % 32))
}

/// Plans changes of members within `length_ms`, if the cluster is able to keep all data meanwhile.
pub(super) fn plan_member_changes(schedule: &mut Schedule, length_ms: u64) {
    let members = schedule.machines.len();
    let is_wide = schedule.tables.iter().any(|it| usize::from(it.replication) > REPLICATION_MAX);
    if schedule.expects_loss || is_wide || !(REPLICATION_MAX..=MEMBERS_MAX).contains(&members) {
        return;
    }
    let mut random = stream(schedule.seed, "member mix", 0);
    plan_machines(schedule, &mut random);
    schedule.vnodes = schedule.vnodes.min(VNODES_MAX);
    // A destroyed machine may have had one of two copies of a write, but not the only one.
    let may_lose = schedule.tables.iter().all(|table| table.write >= 2);
    let mut inside: Vec<u32> = (0..narrow(members as u64)).collect();
    let mut at_ms = random.below(length_ms / 4);
    for newcomer in narrow(members as u64)..narrow(schedule.machines.len() as u64) {
        for command in draw_change(newcomer, &mut inside, may_lose, &mut random) {
            schedule.plan_command(at_ms, command);
        }
        schedule.plan_command(at_ms, Command::Apply);
        at_ms += random.below(length_ms / 2);
        if at_ms >= length_ms {
            return;
        }
    }
}

/// Draws one change: `newcomer` joins, or replaces a member, or a member leaves without a
/// replacement. `inside` has the members as they will be if every change succeeds.
fn draw_change(
    newcomer: u32,
    inside: &mut Vec<u32>,
    may_lose: bool,
    random: &mut Random,
) -> Vec<Command> {
    let join = Command::Join { node: newcomer, capacity: 1 };
    let at = random.below(inside.len() as u64) as usize;
    let may_shrink = inside.len() > REPLICATION_MAX;
    match random.below(4) {
        0 => {
            inside.push(newcomer);
            vec![join]
        }
        1 if may_shrink => vec![Command::Leave { node: inside.swap_remove(at) }],
        kind => {
            let node = std::mem::replace(&mut inside[at], newcomer);
            let is_lost = kind == 3 && may_lose && may_shrink;
            let goes = if is_lost { Command::Lose { node } } else { Command::Leave { node } };
            vec![join, goes]
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::plan::{Profile, draw};

    #[test]
    fn ordinary_runs_change_members_in_every_way() {
        let seeds = (0..3_200).filter(|seed| changes_members(*seed));
        let mut schedules: Vec<Schedule> = seeds.map(|seed| draw(seed, Profile::Swarm)).collect();
        schedules.retain(|schedule| schedule.membership.is_planned());
        assert!(schedules.len() > 200, "{} of 3,200 runs change members", schedules.len());
        let mut commands: BTreeMap<&str, u32> = BTreeMap::new();
        for schedule in &schedules {
            assert!(schedule.initial_members() >= REPLICATION_MAX);
            assert!(schedule.membership.commands.is_sorted_by_key(|planned| planned.at_ms));
            for planned in &schedule.membership.commands {
                *commands.entry(planned.command.kind()).or_default() += 1;
            }
        }
        for kind in ["join", "leave", "loss of a machine", "apply"] {
            assert!(commands.get(kind).is_some_and(|count| *count > 10), "{kind}: {commands:?}");
        }
    }
}
