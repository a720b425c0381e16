//! Draws the operations of a run. Each table has its own workload, and the features of the run add operations to all
//! tables that can have them.

use quoit_core::random::Random;
use quoit_ring::ConflictPolicy;

use super::Run;
use crate::features::Feature;
use crate::plan::{Action, Table, narrow};
use crate::workloads::{Workload, changes};

/// First of the keys that are written and deleted early, and then left alone until their traces may be gone.
const FORGOTTEN_KEY: u64 = 103;

/// What the clients do in one table.
#[derive(Clone, Copy)]
enum Usage {
    Workload(Workload),
    /// Changes of a `register` table.
    Changes,
}

pub(super) fn plan(run: &mut Run) {
    let mut random = run.random("load");
    let extras = Extras {
        scans: run.has(Feature::Scans),
        sessions: run.has(Feature::Sessions),
        large_values: run.has(Feature::LargeValues),
    };
    let usages: Vec<Usage> =
        (0..run.schedule.tables.len()).map(|table| usage(run, table, &mut random)).collect();
    let (keys, every_ms) = (2 + random.below(30), 25 + random.below(60));
    let clients = u64::from(run.schedule.clients);
    let mut at_ms = 0;
    while at_ms < run.length_ms {
        at_ms += random.below(2 * every_ms);
        let position = random.below(usages.len() as u64);
        let (usage, table) =
            (usages[position as usize], run.schedule.tables[position as usize].clone());
        // Changes and conditions are interesting only if several clients want the same key at the same moment.
        let (key, rivals) = match usage {
            Usage::Workload(_) => (random.below(keys), 1),
            Usage::Changes => (contested_key(run, &table, keys, &mut random), 1 + random.below(3)),
        };
        for _ in 0..rivals {
            let action = extras.add_to(draw_action(usage, key, &mut random), &table, &mut random);
            // The first client is idle most of the time, so that its view of the cluster and of the time gets old.
            let client = if random.below(100) == 0 { 0 } else { 1 + random.below(clients - 1) };
            run.schedule.plan(at_ms + random.below(10), client, (position, key), action);
        }
    }
    for (position, usage) in (0..).zip(usages) {
        if !matches!(usage, Usage::Workload(_)) {
            return_with_old_contexts(run, position, &mut random);
        }
    }
}

fn usage(run: &Run, table: usize, random: &mut Random) -> Usage {
    match run.schedule.tables[table].policy {
        ConflictPolicy::Register => Usage::Changes,
        policy => Usage::Workload(Workload::draw(policy == ConflictPolicy::Siblings, random)),
    }
}

/// One of a few keys. The checkers need all additions to a counter, so it must not get the time to live of its table.
fn contested_key(run: &Run, table: &Table, keys: u64, random: &mut Random) -> u64 {
    let key = random.below(keys.clamp(4, 12));
    let would_expire = table.ttl_ms.is_some() && !run.has(Feature::ExpiringCounters);
    if would_expire && changes::is_counter(key) { key + 1 + random.below(3) } else { key }
}

fn draw_action(usage: Usage, key: u64, random: &mut Random) -> Action {
    match usage {
        Usage::Workload(workload) => workload.action(random),
        Usage::Changes => match changes::action(key, random) {
            Action::PutIdempotent | Action::Put if random.below(2) == 0 => Action::PutRestored,
            Action::ChangeValue if random.below(4) == 0 => Action::PutIf,
            action => action,
        },
    }
}

/// The features that add operations to the workloads.
struct Extras {
    scans: bool,
    sessions: bool,
    large_values: bool,
}

impl Extras {
    /// The drawn action, or one of the features in its place.
    fn add_to(&self, action: Action, table: &Table, random: &mut Random) -> Action {
        let is_register = table.policy == ConflictPolicy::Register;
        let bytes = 66_000 + narrow(random.below(5_000));
        match action {
            Action::Get if self.scans && random.below(3) == 0 => Action::Scan,
            Action::Get if self.sessions && !is_register && random.below(2) == 0 => {
                Action::SessionGet
            }
            Action::Put if self.large_values && random.below(3) == 0 => Action::PutLarge(bytes),
            Action::Replace if self.large_values && random.below(6) == 0 => {
                Action::ReplaceLarge(bytes)
            }
            Action::Scan if !self.scans => Action::Get,
            Action::PutLarge(_) if !self.large_values => Action::Put,
            action => action,
        }
    }
}

/// One client reads an absent key. Another one writes and deletes it. The first client makes its conditional put when
/// the traces of the deletion may have been garbage-collected.
fn return_with_old_contexts(run: &mut Run, table: u64, random: &mut Random) {
    for key in [FORGOTTEN_KEY, FORGOTTEN_KEY + 4] {
        let (at_ms, end_ms) = (random.below(1_000), run.length_ms);
        run.schedule.plan(at_ms, 1, (table, key), Action::Get);
        run.schedule.plan(at_ms + 400, 2, (table, key), Action::Put);
        run.schedule.plan(at_ms + 800, 2, (table, key), Action::Get);
        run.schedule.plan(at_ms + 1_200, 2, (table, key), Action::Delete);
        run.schedule.plan(end_ms - random.below(3_000), 1, (table, key), Action::PutIf);
    }
}
