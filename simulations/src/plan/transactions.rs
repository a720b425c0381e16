//! The part of a schedule that makes transactions, in the `register` tables that the schedule has anyway. It has a random stream of
//! its own, so the rest of a schedule is the same with and without it.

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

use super::{Action, Fault, Operation, Schedule, Tracked, narrow, stream};
use crate::workloads::transactions::StepAction;
use crate::workloads::{SORT_KEYS, changes, items};

/// Maximum number of steps of a transaction.
pub(crate) const STEPS_MAX: u64 = 4;
/// Number of the first step. The planned operations of all tables have lower numbers.
const FIRST_ID: u32 = 500_000;

/// The transactions of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    /// The calls, ascending by time.
    pub calls: Vec<PlannedCall>,
    /// Single operations that meet the intents of these calls, ascending by time.
    pub operations: Vec<Operation>,
    /// When an operator asks all nodes for a snapshot, in milliseconds after the start of the load.
    pub snapshots_ms: Vec<u64>,
}

/// A transaction that a client is going to make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedCall {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// Number of the client.
    pub client: u32,
    /// How long the client waits, in milliseconds.
    pub patience_ms: u64,
    /// The steps, for distinct keys.
    pub steps: Vec<PlannedStep>,
    /// How often the client sends the call again after an unknown outcome. A named call is also sent again after other outcomes,
    /// unless it is refused.
    pub repetitions: u32,
    /// How the client uses an idempotency id of its own choice; `None` if the id is drawn.
    pub naming: Option<Naming>,
}

/// One step of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlannedStep {
    /// Number of the step. It is used like the number of an operation.
    pub id: u32,
    /// The table.
    pub table: Tracked,
    /// Number of the key.
    pub key: u32,
    /// What is done.
    pub action: StepAction,
    /// Whether the result has the value that the key held before.
    pub returns_old: bool,
}

/// What a client does with an idempotency id that it has chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Naming {
    /// Whether another client sends the same call at the same time.
    pub has_twin: bool,
    /// The steps of another call with this id, which follows once the outcome is known. Empty if none follows.
    pub sequel: Vec<PlannedStep>,
}

/// How much load the transactions are.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) length_ms: u64,
    /// Mean time between two groups of calls. The calls of a group compete for their keys.
    pub(super) every_ms: u64,
    pub(super) has_large_values: bool,
}

/// The transactions that are being planned.
struct Planner {
    planned: Transactions,
    random: Random,
    load: Load,
    keys: Vec<(Tracked, u32)>,
    clients: u64,
    next_id: u32,
}

impl Transactions {
    /// Draws transactions for a schedule whose tables and faults are planned. It must have a `register` table.
    pub(super) fn draw(schedule: &Schedule, load: Load) -> Self {
        let mut random = stream(schedule.seed, "transactions", 0);
        let mut planner = Planner {
            planned: Self::default(),
            keys: draw_keys(schedule, &mut random),
            random,
            load,
            clients: schedule.clients.into(),
            next_id: FIRST_ID,
        };
        let mut at_ms = 0;
        while at_ms < load.length_ms {
            planner.plan_group(at_ms);
            at_ms += planner.random.below(2 * load.every_ms);
        }
        let snapshots = planner.random.below(6).saturating_sub(2);
        planner.planned.snapshots_ms =
            (0..snapshots).map(|_| planner.random.below(load.length_ms)).collect();
        planner.planned.calls.sort_by_key(|call| call.at_ms);
        planner.planned.operations.sort_by_key(|operation| operation.at_ms);
        planner.planned
    }

    /// When the last call or operation begins, in milliseconds after the start of the load.
    pub(crate) fn last_ms(&self) -> u64 {
        let calls = self.calls.last().map_or(0, |it| it.at_ms);
        calls.max(self.operations.last().map_or(0, |it| it.at_ms))
    }
}

impl Planner {
    fn plan_group(&mut self, at_ms: u64) {
        let keys = self.draw_some_keys();
        // This reader also gives the conditions of the writers a chance to be true.
        self.plan_reader(at_ms, &keys);
        let at_ms = at_ms + self.random.below(50);
        self.plan_writer(at_ms, &keys);
        // A try holds its keys for a few round trips, which take between 1 ms and half a second.
        let spread_ms = 4 << self.random.below(7);
        for _ in 0..self.random.below(5) {
            let at_ms = at_ms + self.random.below(spread_ms);
            match self.random.below(6) {
                0 => self.plan_reader(at_ms, &keys),
                1 => self.plan_writer(at_ms, &keys),
                2 => {
                    let others = self.draw_some_keys();
                    self.plan_writer(at_ms, &others);
                }
                _ => self.plan_operation(at_ms, &keys),
            }
        }
    }

    fn draw_some_keys(&mut self) -> Vec<(Tracked, u32)> {
        let count = [1, 2, 2, 2, 2, 3, 3, STEPS_MAX][self.random.below(8) as usize];
        let mut left = self.keys.clone();
        let count = left.len().min(count as usize);
        (0..count)
            .map(|_| left.swap_remove(self.random.below(left.len() as u64) as usize))
            .collect()
    }

    fn plan_reader(&mut self, at_ms: u64, keys: &[(Tracked, u32)]) {
        let get = |(table, key): &(Tracked, u32)| PlannedStep {
            id: self.new_id(),
            table: *table,
            key: *key,
            action: StepAction::Get,
            returns_old: true,
        };
        let steps = keys.iter().map(get).collect();
        self.plan_call(at_ms, steps, None);
    }

    fn plan_writer(&mut self, at_ms: u64, keys: &[(Tracked, u32)]) {
        let steps = Vec::from_iter(keys.iter().map(|key| self.draw_step(*key)));
        let is_named = steps[0].action.writes() && self.random.below(3) == 0;
        let naming = is_named.then(|| {
            let mut sequel = Vec::new();
            if self.random.below(3) == 0 {
                sequel.extend(steps.iter().map(|step| PlannedStep { id: self.new_id(), ..*step }));
                // Additions name no step, so their request would be the same.
                sequel[0].returns_old ^= true;
            }
            Naming { has_twin: self.random.below(4) == 0, sequel }
        });
        self.plan_call(at_ms, steps, naming);
    }

    fn draw_step(&mut self, (table, key): (Tracked, u32)) -> PlannedStep {
        let action = match table {
            Tracked::Table(_) => {
                StepAction::of_key(key, self.load.has_large_values, &mut self.random)
            }
            Tracked::Items => {
                StepAction::of_item(key, self.load.has_large_values, &mut self.random)
            }
        };
        let returns_old = action == StepAction::Get || self.random.below(3) > 0;
        PlannedStep { id: self.new_id(), table, key, action, returns_old }
    }

    fn plan_call(&mut self, at_ms: u64, steps: Vec<PlannedStep>, naming: Option<Naming>) {
        // Short deadlines end calls between their steps. Long ones outlast the wait for an abandoned intent.
        let patience_ms =
            [30, 300, 4_000, 4_000, 4_000, 4_000, 10_000, 10_000][self.random.below(8) as usize];
        let (client, repetitions) = (self.draw_client(), narrow(self.random.below(3)));
        self.planned.calls.push(PlannedCall {
            at_ms,
            client,
            patience_ms,
            steps,
            repetitions,
            naming,
        });
    }

    /// Plans a single operation on one of some keys. Items get enough of these from their own plan.
    fn plan_operation(&mut self, at_ms: u64, keys: &[(Tracked, u32)]) {
        let (Tracked::Table(table), key) = keys[self.random.below(keys.len() as u64) as usize]
        else {
            return;
        };
        let action = match self.random.below(8) {
            0 | 1 => Action::Get,
            2 => Action::Scan,
            _ if changes::is_counter(key.into()) => Action::AddOne,
            3 => Action::ChangeValue,
            4 => Action::DeleteBlind,
            _ => Action::Put,
        };
        let (id, client) = (self.new_id(), self.draw_client());
        self.planned.operations.push(Operation { at_ms, id, client, table, key, action });
    }

    /// The first client is meant to be idle.
    fn draw_client(&mut self) -> u32 {
        narrow(1 + self.random.below(self.clients - 1))
    }

    fn new_id(&mut self) -> u32 {
        self.next_id += 1;
        self.next_id - 1
    }
}

/// A few keys of each `register` table, in several partitions. Most of them are also used by the other operations.
fn draw_keys(schedule: &Schedule, random: &mut Random) -> Vec<(Tracked, u32)> {
    let mut keys = Vec::new();
    let tables =
        (0..).zip(&schedule.tables).filter(|(_, it)| it.policy == ConflictPolicy::Register);
    for (position, table) in tables {
        // The checkers need all additions to a counter, so counters do not expire.
        let first = u64::from(table.ttl_ms.is_some());
        for partition in (0..2 + random.below(4)).map(|at| at % 3) {
            let key = narrow(partition) * SORT_KEYS + narrow(first + random.below(4 - first));
            keys.push((Tracked::Table(position), key));
        }
    }
    let used = schedule.item_operations();
    for _ in (0..2 + random.below(3)).filter(|_| !used.is_empty()) {
        keys.push((Tracked::Items, used[random.below(used.len() as u64) as usize].key));
    }
    if schedule.extras.items.is_some() {
        keys.push((Tracked::Items, narrow(random.below(items::KEYS.into()))));
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The greatest error that a wall clock of a run may have, in milliseconds.
pub(crate) fn clock_error_ms(schedule: &Schedule) -> u64 {
    let jumps = schedule.faults.iter().filter_map(|planned| match planned.fault {
        Fault::JumpClock { by_ms, .. } | Fault::StrobeClock { by_ms, .. } => {
            Some(by_ms.unsigned_abs())
        }
        _ => None,
    });
    let offsets = schedule.machines.iter().map(|machine| machine.offset_ms.unsigned_abs());
    offsets.max().unwrap_or(0) + jumps.max().unwrap_or(0)
}
