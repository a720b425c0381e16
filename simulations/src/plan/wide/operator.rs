//! Draws what the operator does: changes of members, racks and datacenters, in any order, and often several in one
//! plan or before the earlier plan has ended.
//!
//! The cluster may refuse a change, for instance because too few members would stay. That is part of the run.

use quoit_core::random::Random;

use super::{Run, pick};
use crate::features::Feature;
use crate::plan::kinds::draw_move_fault;
use crate::plan::{Command, Fault, narrow};

/// Minimum time for which a member is away that the operator declares dead. The others must have lost their
/// connections to it by then.
const AWAY_MS_MIN: u64 = 8_000;
/// Time that the load gets for each change, in milliseconds.
const CHANGE_MS: u64 = 5_000;

/// Whether the cluster first grows to five members, and a wide table is created afterwards.
pub(super) fn grows_first(run: &Run) -> bool {
    run.has(Feature::ManyReplicas)
        && run.has(Feature::MemberChanges)
        && (run.has(Feature::LateTables) || run.has(Feature::Register))
}

pub(super) fn plan(run: &mut Run) {
    let mut random = run.random("operator");
    let changes = draw_changes(run, &mut random);
    if changes.is_empty() {
        return;
    }
    run.length_ms = run.length_ms.max(CHANGE_MS * (changes.len() as u64 + 1));
    let initial = run.schedule.machines.len();
    let inside = (0..narrow(initial as u64)).collect();
    let at_ms = 500 + random.below(3_000);
    let mut operator = Operator { run, random, inside, at_ms };
    if grows_first(operator.run) {
        while operator.inside.len() < 5 {
            operator.join(0);
        }
        operator.start_plan();
    }
    for (at, change) in changes.iter().enumerate() {
        operator.stage(*change);
        if at + 1 == changes.len() || operator.random.below(3) > 0 {
            operator.start_plan();
        }
    }
    let Operator { run, mut random, .. } = operator;
    let may_wipe = run.has(Feature::LostDisks);
    let membership = &mut run.schedule.membership;
    membership.outside = narrow((run.schedule.machines.len() - initial) as u64);
    for _ in 0..random.below(3) {
        membership.faults.push(draw_move_fault(may_wipe, &mut random));
    }
}

/// The changes of the run in their order, each named by its feature.
fn draw_changes(run: &Run, random: &mut Random) -> Vec<Feature> {
    let mut changes = vec![Feature::MemberChanges; 1 + random.below(2) as usize];
    changes.extend([
        Feature::RackChanges,
        Feature::MemberLosses,
        Feature::DatacenterJoins,
        Feature::DatacenterLeaves,
        Feature::DatacenterLosses,
        Feature::VoterLosses,
    ]);
    changes.retain(|it| run.has(*it));
    for at in (1..changes.len()).rev() {
        changes.swap(at, random.below(at as u64 + 1) as usize);
    }
    // The only datacenter cannot go before the second one has joined.
    let goes = changes
        .iter()
        .position(|it| matches!(it, Feature::DatacenterLeaves | Feature::DatacenterLosses));
    let joins = changes.iter().position(|it| *it == Feature::DatacenterJoins);
    if let (Some(goes), Some(joins), 1) = (goes, joins, run.datacenter_count()) {
        changes.swap(goes.min(joins), joins);
    }
    changes
}

/// The plan of the operator so far.
struct Operator<'a> {
    run: &'a mut Run,
    random: Random,
    /// The members as they would be if every command succeeded.
    inside: Vec<u32>,
    /// The time of the next command.
    at_ms: u64,
}

impl Operator<'_> {
    fn order(&mut self, command: Command) {
        self.run.schedule.plan_command(self.at_ms, command);
    }

    /// Stages a change.
    fn stage(&mut self, change: Feature) {
        let node = pick(&self.inside, &mut self.random);
        let datacenter = self.run.datacenter_of(node);
        match change {
            Feature::MemberChanges => self.change_member(node),
            Feature::RackChanges => {
                let rack = narrow(self.random.below(u64::from(self.run.schedule.zones) + 1));
                self.order(Command::SetRack { node, rack });
            }
            Feature::MemberLosses => self.lose_member(node),
            Feature::DatacenterJoins => self.add_datacenter(node),
            Feature::DatacenterLeaves => {
                self.end_datacenter(datacenter, Command::CloseDatacenter { datacenter })
            }
            Feature::DatacenterLosses => {
                self.let_survivor_lag(datacenter);
                self.end_datacenter(datacenter, Command::BurnDatacenter { datacenter })
            }
            Feature::VoterLosses => self.lose_voters(),
            other => unreachable!("{other:?} is no change of members"),
        }
    }

    /// Starts the staged changes, and sometimes cancels them: at once, or while their moves run.
    fn start_plan(&mut self) {
        self.at_ms += self.random.below(300);
        self.order(Command::Apply);
        match self.random.below(12) {
            0 => self.order(Command::Cancel),
            1 => {
                self.at_ms += self.random.below(3_000);
                self.order(Command::Cancel);
            }
            _ => {}
        }
        self.at_ms += 500 + self.random.below(2 * CHANGE_MS - 1_000);
    }

    fn join(&mut self, datacenter: u32) {
        let node = self.run.add_machine(datacenter, &mut self.random);
        self.inside.push(node);
        let capacity = 1 + narrow(self.random.below(4) / 3);
        self.order(Command::Join { node, capacity });
    }

    /// Lets a member go, unless it is the last one.
    fn drop_member(&mut self, node: u32, command: Command) {
        if self.inside.len() > 1 {
            self.inside.retain(|other| *other != node);
        }
        self.order(command);
    }

    /// A member joins beside `node`, or `node` leaves, is replaced, or gets another capacity.
    fn change_member(&mut self, node: u32) {
        let datacenter = self.run.datacenter_of(node);
        match self.random.below(8) {
            0..=2 => (0..=self.random.below(2)).for_each(|_| self.join(datacenter)),
            3 | 4 => {
                self.join(datacenter);
                self.drop_member(node, Command::Leave { node });
            }
            5 | 6 => self.drop_member(node, Command::Leave { node }),
            _ => self.order(Command::Set { node, capacity: 2 }),
        }
    }

    /// A member is destroyed, or is away and declared dead by mistake. It is often the member that has joined last,
    /// whose former owners still have their data.
    fn lose_member(&mut self, node: u32) {
        let last = *self.inside.last().expect("the last member stays");
        let node = if self.random.below(2) == 0 { last } else { node };
        // With N = 1, the former owners then have the only copy.
        if self.random.below(4) < if self.run.has(Feature::OneReplica) { 3 } else { 1 } {
            return self.lose_newcomer(self.run.datacenter_of(node));
        }
        if self.inside.len() <= 3 || self.random.below(2) == 0 {
            self.join(self.run.datacenter_of(node));
        }
        if self.random.below(2) == 0 {
            return self.drop_member(node, Command::Lose { node });
        }
        let for_ms = AWAY_MS_MIN + self.random.below(4_000);
        let away = match self.random.below(3) {
            0 => Fault::Isolate { node, for_ms },
            _ => Fault::Crash { node, power: false, for_ms },
        };
        self.run.schedule.plan_fault(self.at_ms, away);
        self.drop_member(node, Command::Remove { node });
    }

    /// A member joins, and is destroyed while the former owners keep what they have given to it. Often they restart
    /// before it is removed, and so forget what they have sent.
    fn lose_newcomer(&mut self, datacenter: u32) {
        self.run.schedule.membership.leftover_ms = 4 * CHANGE_MS;
        self.join(datacenter);
        self.order(Command::Apply);
        self.at_ms += CHANGE_MS;
        self.run.length_ms += CHANGE_MS;
        let node = *self.inside.last().expect("it has just joined");
        self.drop_member(node, Command::Lose { node });
        if self.random.below(4) > 0 {
            for node in self.inside.clone() {
                let for_ms = 10 + self.random.below(300);
                let restart = Fault::Crash { node, power: false, for_ms };
                self.run.schedule.plan_fault(self.at_ms + 1, restart);
            }
        }
    }

    /// Lets a member miss the last writes before another datacenter is lost.
    fn let_survivor_lag(&mut self, lost: u32) {
        let node = pick(&self.inside, &mut self.random);
        if self.run.datacenter_of(node) != lost {
            let for_ms = 200 + self.random.below(800);
            self.run.schedule.plan_fault(self.at_ms, Fault::Isolate { node, for_ms: for_ms + 50 });
            self.at_ms += for_ms;
        }
    }

    /// A datacenter joins, or two. Sometimes that is a mistake: the only new member was meant to replace `node`, and has
    /// a mistyped zone.
    fn add_datacenter(&mut self, node: u32) {
        let new = self.run.datacenter_count();
        match self.random.below(6) {
            0 => {
                self.join(new);
                self.drop_member(node, Command::Leave { node });
            }
            1 if new == 1 => [1, 1, 2, 2].into_iter().for_each(|datacenter| self.join(datacenter)),
            _ => (0..=self.random.below(3)).for_each(|_| self.join(new)),
        }
    }

    fn end_datacenter(&mut self, datacenter: u32, command: Command) {
        let is_elsewhere = |node: &u32| self.run.datacenter_of(*node) != datacenter;
        let staying: Vec<u32> = self.inside.iter().copied().filter(is_elsewhere).collect();
        if !staying.is_empty() {
            self.inside = staying;
        }
        self.order(command);
    }

    /// Most voters are cut off and then lost, and `quoit recover` lets the others continue.
    fn lose_voters(&mut self) {
        let after_ms = 2_000 + self.random.below(4_000);
        self.order(Command::LoseVoters { after_ms });
        self.at_ms += after_ms + 4_000;
        self.order(Command::Recover);
    }
}
