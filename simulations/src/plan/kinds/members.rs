//! Runs in which members join, leave, die and are replaced, while clients read and write, and other
//! faults go on. Finds writes that are lost with a seat's former owner, reads that miss a write
//! because of a move, deleted data that comes back with a new owner, and moves that never end.
//!
//! The operator often changes the members again before the earlier moves have ended.

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

use super::coincidences::{has_coincidence, plan_coincidence};
use super::{narrow, raise_floors_soon, synchronise_clocks};
use crate::plan::fault_mix::draw_faults;
use crate::plan::{
    Command, Fault, Moment, MoveFault, Rarities, Role, Schedule, Strike, Table, stream,
};
use crate::workloads::Workload;

/// Length of the load.
pub(super) const LENGTH_MS: u64 = 40_000;
/// Greatest N of the tables. The operator lets no member leave if fewer would stay.
pub(in crate::plan) const REPLICATION_MAX: usize = 3;
/// Minimum time for which a member is away that the operator declares dead. The others must have
/// lost their connections to it by then.
const AWAY_MS_MIN: u64 = 8_000;

pub(super) fn plan_run(schedule: &mut Schedule) {
    let mut random = stream(schedule.seed, "members", 0);
    plan_machines(schedule, &mut random);
    // Members may be lost only if each write has a second replica that must be asked.
    let may_lose = match random.below(8) {
        0 => {
            schedule.tables.push(Table::majorities(ConflictPolicy::Latest, 1));
            false
        }
        1 => {
            schedule.tables.iter_mut().for_each(|table| table.sloppy = true);
            false
        }
        _ => true,
    };
    plan_operations(schedule, &mut random);
    plan_commands(schedule, may_lose, &mut random);
    if random.below(3) > 0 {
        draw_faults(schedule, LENGTH_MS);
        if !may_lose || random.below(4) > 0 {
            schedule.spare_stored_data();
        }
    }
    if may_lose && random.below(4) == 0 {
        for _ in 0..=random.below(3) {
            let node = narrow(random.below(schedule.machines.len() as u64));
            let for_ms = 20 + random.below(3_000);
            schedule.plan_fault(random.below(LENGTH_MS), Fault::Wipe { node, for_ms });
        }
    }
    for _ in 0..random.below(4) {
        schedule.membership.faults.push(draw_move_fault(may_lose, &mut random));
    }
    if has_coincidence(schedule.seed) {
        plan_coincidence(schedule);
    }
}

pub(in crate::plan) fn draw_move_fault(may_lose: bool, random: &mut Random) -> MoveFault {
    let moments = [
        Moment::Entered,
        Moment::Completed,
        Moment::Finished,
        Moment::Abandoned,
        Moment::GivenUp,
        Moment::Departed,
    ];
    let roles = [Role::Learner, Role::Source, Role::StayingOwner, Role::Voter, Role::Everyone];
    let for_ms = 20 + random.below(5_000);
    let strike = match random.below(7) {
        0 => Strike::Pause { for_ms },
        1 => Strike::Isolate { for_ms },
        2 => Strike::FillDisk { for_ms },
        3 => Strike::SlowDisk { more_us: random.below(300_000), for_ms },
        4 if may_lose => Strike::Wipe { for_ms },
        other => Strike::Crash { power: other == 5, for_ms },
    };
    MoveFault {
        moment: moments[random.below(moments.len() as u64) as usize],
        after: narrow(random.below(4)),
        times: 1 + narrow(random.below(3)),
        role: roles[random.below(roles.len() as u64) as usize],
        strike,
    }
}

/// Adds one to four machines that begin outside of the cluster, and lets floors rise soon.
pub(in crate::plan) fn plan_machines(schedule: &mut Schedule, random: &mut Random) {
    let outside = 1 + random.below(4);
    schedule.grow_to(schedule.machines.len() + outside as usize, random);
    schedule.membership.outside = narrow(outside);
    schedule.membership.leftover_ms = 500 + random.below(5_000);
    if random.below(2) == 0 {
        schedule.rarities = Rarities::default();
    }
    synchronise_clocks(schedule, random);
    raise_floors_soon(schedule, random);
    schedule.bucket_ends_ms = 6_000 + random.below(20_000);
}

/// Each table has a workload of its own: registers, sets that only grow, deletions, counters or
/// scans.
pub(super) fn plan_operations(schedule: &mut Schedule, random: &mut Random) {
    let is_siblings = |table: &Table| table.policy == ConflictPolicy::Siblings;
    let workloads: Vec<Workload> =
        schedule.tables.iter().map(|table| Workload::draw(is_siblings(table), random)).collect();
    let (keys, every_ms) = (1 + random.below(60), 10 + random.below(40));
    let mut at_ms = 0;
    while at_ms < LENGTH_MS {
        at_ms += random.below(2 * every_ms);
        let table = random.below(workloads.len() as u64);
        let action = workloads[table as usize].action(random);
        let client = random.below(u64::from(schedule.clients));
        schedule.plan(at_ms, client, (table, random.below(keys)), action);
    }
}

/// Plans some changes, each time followed by `Apply`, or sometimes by `Cancel`.
fn plan_commands(schedule: &mut Schedule, may_lose: bool, random: &mut Random) {
    let (initial, count) = (schedule.initial_members(), schedule.machines.len());
    let mut expected = Expected {
        inside: (0..narrow(initial as u64)).collect(),
        outside: (narrow(initial as u64)..narrow(count as u64)).rev().collect(),
        former: Vec::new(),
    };
    let mut at_ms = 1_000 + random.below(2_000);
    while at_ms < LENGTH_MS {
        for _ in 0..=random.below(3) {
            let Some(command) = expected.draw_change(may_lose, random) else { continue };
            if let Command::Remove { node } = command {
                let for_ms = AWAY_MS_MIN + random.below(8_000);
                let fault = match random.below(3) {
                    0 => Fault::Isolate { node, for_ms },
                    power => Fault::Crash { node, power: power == 1, for_ms },
                };
                schedule.plan_fault(at_ms, fault);
            }
            schedule.plan_command(at_ms, command);
        }
        at_ms += random.below(500);
        let starts = random.below(10) > 0;
        schedule.plan_command(at_ms, if starts { Command::Apply } else { Command::Cancel });
        at_ms += 500 + random.below(12_000);
        if random.below(6) == 0 {
            schedule.plan_command(at_ms, Command::Cancel);
        }
    }
}

/// The members as they would be if every command succeeded.
struct Expected {
    inside: Vec<u32>,
    outside: Vec<u32>,
    former: Vec<u32>,
}

impl Expected {
    /// Draws a change of the members; `None` if there is nobody left to join.
    fn draw_change(&mut self, may_lose: bool, random: &mut Random) -> Option<Command> {
        let may_shrink = self.inside.len() > REPLICATION_MAX;
        let at = random.below(self.inside.len() as u64) as usize;
        let capacity = 1 + narrow(random.below(2));
        if let Some(&node) = self.former.last()
            && random.below(10) == 0
        {
            // By mistake, a new host gets the id of a former member. That must be refused.
            return Some(Command::Join { node, capacity });
        }
        let change = match random.below(10) {
            0..=3 => {
                let node = self.outside.pop()?;
                self.inside.push(node);
                Command::Join { node, capacity }
            }
            kind @ 4..=8 if may_shrink && (kind < 7 || may_lose) => {
                let node = self.inside.swap_remove(at);
                self.former.push(node);
                match kind {
                    7 => Command::Lose { node },
                    8 => Command::Remove { node },
                    _ => Command::Leave { node },
                }
            }
            _ => Command::Set { node: self.inside[at], capacity },
        };
        Some(change)
    }
}
