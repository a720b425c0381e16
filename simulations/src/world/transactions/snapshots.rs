//! Snapshots during transactions. The world is the driver of each node: it asks for a part, freezes the store after a while, and
//! keeps the part if the core says that it counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use quoit_core::event::{Event as CoreEvent, PartEvent, PartStep};
use quoit_protocol::SharedRecord;
use quoit_ring::Epoch;
use quoit_simulated_cluster::SimulatedCluster;

use crate::invariants::snapshots::{self, Commit};
use crate::plan::stream;
use crate::world::World;
use crate::world::parts::{Part, Snapshot};

/// Maximum time until a node is asked for its part, and until it has frozen its store.
const DELAY_US_MAX: u64 = 400_000;

/// The snapshots of a run.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The parts that are being made, by snapshot and machine, each with the process that makes it.
    open: BTreeMap<(String, usize), (u64, Option<Part>)>,
    /// The parts that count, by snapshot and hold.
    stored: BTreeMap<(String, Epoch), Vec<Arc<Part>>>,
    pub(super) commits: Vec<Commit>,
}

/// What a driver does for its part.
pub(in crate::world) enum PartTask {
    Ask,
    Freeze { life: u64, record: SharedRecord },
}

impl World {
    /// Schedules the requests for the parts of all planned snapshots.
    pub(in crate::world) fn plan_snapshots(
        &mut self,
        cluster: &mut SimulatedCluster,
        name: &str,
        times_ms: &[u64],
    ) {
        let mut random = stream(self.schedule.seed, "snapshots", 0);
        for (number, at_ms) in times_ms.iter().enumerate() {
            for node in 0..cluster.machines.len() {
                let part = (format!("{name} {number}"), node);
                let at_us = self.begun_us + at_ms * 1_000 + random.below(DELAY_US_MAX);
                self.plan_in(cluster, at_us - cluster.time_us(), |world, cluster| {
                    world.on_part_task(cluster, part, PartTask::Ask)
                });
            }
        }
    }

    pub(super) fn on_part_task(
        &mut self,
        cluster: &mut SimulatedCluster,
        (snapshot, node): (String, usize),
        task: PartTask,
    ) {
        let Some(process) =
            cluster.machines[node].process.as_ref().filter(|_| self.is_member(node))
        else {
            return;
        };
        let (event, part) = match task {
            PartTask::Ask => (PartEvent::Wanted, None),
            PartTask::Freeze { life, .. } if life != process.first().life => return,
            PartTask::Freeze { record, .. } => (
                PartEvent::Frozen,
                Some(Part::freeze(cluster, node, &record, self.decisions.keys())),
            ),
        };
        self.transactions
            .snapshots
            .open
            .insert((snapshot.clone(), node), (process.first().life, part));
        cluster.notify(node, CoreEvent::Part { snapshot, event });
    }

    /// Carries out what a core wants of its driver.
    pub(in crate::world) fn on_part_step(
        &mut self,
        cluster: &mut SimulatedCluster,
        (snapshot, node): (String, usize),
        step: &PartStep,
    ) {
        cluster.log(|| format!("n{}, {snapshot}: {:.40}", node + 1, format!("{step:?}")));
        match step {
            PartStep::Freeze(record) => {
                let task = PartTask::Freeze {
                    life: cluster.machines[node].running().first().life,
                    record: record.clone(),
                };
                let delay_us =
                    stream(self.schedule.seed, &snapshot, node as u64).below(DELAY_US_MAX);
                self.plan_in(cluster, delay_us, move |world, cluster| {
                    world.on_part_task(cluster, (snapshot, node), task)
                });
            }
            PartStep::Store { hold } => {
                let snapshots = &mut self.transactions.snapshots;
                let part =
                    snapshots.open.remove(&(snapshot.clone(), node)).and_then(|(_, part)| part);
                let part = part.expect("a core stores only what is frozen");
                if let Some(hold) = hold {
                    snapshots.stored.entry((snapshot, *hold)).or_default().push(Arc::new(part));
                }
            }
        }
    }

    /// Whether a process that still runs is making a part.
    pub(super) fn has_open_parts(&self, cluster: &SimulatedCluster) -> bool {
        let runs = |node: usize, life| {
            cluster.machines[node].process.as_ref().is_some_and(|it| it.first().life == life)
        };
        self.transactions.snapshots.open.iter().any(|((_, node), (life, _))| runs(*node, *life))
    }

    /// The parts of each snapshot.
    pub(in crate::world) fn stored_snapshots(&self) -> Vec<Vec<Arc<Part>>> {
        self.transactions.snapshots.stored.values().cloned().collect()
    }

    /// Restores each snapshot from all its parts, and without each one of them.
    pub(super) fn check_snapshots(&mut self) {
        let Snapshots { stored, commits, .. } = std::mem::take(&mut self.transactions.snapshots);
        for ((snapshot, _), parts) in &stored {
            self.count_transactions("snapshots");
            let began_us = parts.iter().map(|part| part.frozen_us).min().unwrap_or(0);
            for parts in (0..=parts.len()).filter_map(|missing| Snapshot::of(parts, missing)) {
                let keys = self.decisions.keys().filter(|key| self.is_judged_table(key.table()));
                let restored =
                    BTreeMap::from_iter(keys.filter_map(|key| Some((key, parts.restored(key)?))));
                for commit in commits.iter().filter(|_| !restored.is_empty()) {
                    let fault =
                        snapshots::find_fault(commit, began_us, |key| restored.get(key).cloned());
                    self.checks.snapshots.expect(fault.is_none(), || {
                        let nodes = parts.nodes();
                        format!("{snapshot} from {nodes:?}: {}", fault.unwrap_or_default())
                    });
                }
            }
        }
    }
}
