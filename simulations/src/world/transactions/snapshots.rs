//! Snapshots during transactions. The world is the driver of each node: it asks for a part, freezes the store after a while, and
//! keeps the part if the core says that it counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use quoit_core::decision::{Decision, committed_pair, key_of};
use quoit_core::event::{Event as CoreEvent, PartEvent, PartStep};
use quoit_protocol::{Key, SharedRecord};
use quoit_ring::{ClusterRecord, ConflictPolicy, Epoch, HybridTime, NodeId};
use quoit_simulated_cluster::{SimulatedCluster, node_id};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::SiblingSet;

use super::TransactionEvent;
use crate::invariants::snapshots::{self, Commit, Restored};
use crate::plan::stream;
use crate::world::companion_parts::CompanionPart;
use crate::world::floors::{set_of, value_of};
use crate::world::tracking::stored_key;
use crate::world::{Event, World};

/// Maximum time until a node is asked for its part, and until it has frozen its store.
const DELAY_US_MAX: u64 = 400_000;

/// The snapshots of a run.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The parts that are being made, by snapshot and machine, each with the process that makes it.
    open: BTreeMap<(String, usize), (u64, Option<Part>)>,
    /// The parts that count, by snapshot and hold.
    stored: BTreeMap<(String, Epoch), Vec<Part>>,
    pub(super) commits: Vec<Commit>,
}

/// What a driver does for its part.
pub(in crate::world) enum PartTask {
    Ask,
    Freeze { life: u64, record: SharedRecord },
}

/// A frozen store.
struct Part {
    node: NodeId,
    record: SharedRecord,
    frozen_us: u64,
    companions: Arc<CompanionPart>,
    /// The floor and the state of each key that has had a state so far. The state is `None` if the store cannot read it.
    states: BTreeMap<StoredKey, (HybridTime, Option<SiblingSet>)>,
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
                let event = TransactionEvent::Part(format!("{name} {number}"), node, PartTask::Ask);
                self.plan(
                    cluster,
                    self.begun_us + at_ms * 1_000 + random.below(DELAY_US_MAX),
                    Event::Transactions(event),
                );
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
            PartTask::Freeze { record, .. } => {
                (PartEvent::Frozen, Some(self.freeze(cluster, node, record)))
            }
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
                self.plan_in(
                    cluster,
                    delay_us,
                    Event::Transactions(TransactionEvent::Part(snapshot, node, task)),
                );
            }
            PartStep::Store { hold } => {
                let snapshots = &mut self.transactions.snapshots;
                let part =
                    snapshots.open.remove(&(snapshot.clone(), node)).and_then(|(_, part)| part);
                let part = part.expect("a core stores only what is frozen");
                if let Some(hold) = hold {
                    snapshots.stored.entry((snapshot, *hold)).or_default().push(part);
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

    fn freeze(&self, cluster: &SimulatedCluster, node: usize, record: SharedRecord) -> Part {
        let read = |key: &StoredKey| {
            let reader = cluster.machines[node].running().reader(key.token());
            let table = record.table_by_id(key.table());
            let state =
                table.and_then(|table| set_of(&reader.for_placement(table.placement()).read(key)));
            (key.clone(), (reader.floor_at(key.bytes()), state))
        };
        let states = self.decisions.keys().map(read).collect();
        let companions = Arc::new(CompanionPart::freeze(cluster, node, record.clone()));
        Part { node: node_id(node), record, companions, frozen_us: cluster.time_us(), states }
    }

    /// What the parts of each snapshot have of the companions.
    pub(in crate::world) fn snapshots_of_companions(&self) -> Vec<Vec<Arc<CompanionPart>>> {
        let stored = self.transactions.snapshots.stored.values();
        stored
            .map(|parts| parts.iter().map(|part| Arc::clone(&part.companions)).collect())
            .collect()
    }

    /// Restores each snapshot from all its parts, and without each one of them.
    pub(super) fn check_snapshots(&mut self) {
        let Snapshots { stored, commits, .. } = std::mem::take(&mut self.transactions.snapshots);
        for ((snapshot, _), parts) in &stored {
            self.count_transactions("snapshots");
            let began_us = parts.iter().map(|part| part.frozen_us).min().unwrap_or(0);
            for missing in 0..=parts.len() {
                let parts = Vec::from_iter(
                    parts.iter().enumerate().filter(|(at, _)| *at != missing).map(|(_, part)| part),
                );
                let keys = self.decisions.keys().filter(|key| self.is_judged_table(key.table()));
                let restored =
                    BTreeMap::from_iter(keys.filter_map(|key| Some((key, restore(&parts, key)?))));
                for commit in commits.iter().filter(|_| !restored.is_empty()) {
                    let fault =
                        snapshots::find_fault(commit, began_us, |key| restored.get(key).cloned());
                    self.checks.snapshots.expect(fault.is_none(), || {
                        let nodes =
                            Vec::from_iter(parts.iter().map(|part| (part.node, part.frozen_us)));
                        format!("{snapshot} from {nodes:?}: {}", fault.unwrap_or_default())
                    });
                }
            }
        }
    }
}

/// What a restore finds of a key; `None` if the key or its decision has too few parts.
fn restore(parts: &[&Part], key: &StoredKey) -> Option<Restored> {
    let (state, floor) = latest(parts, key)?;
    let Some(intent) = state.intent() else {
        return Some(Restored { state, floor, applies_intent: false });
    };
    let (record, at) = (&parts.first()?.record, &intent.owner.decision);
    // The tries of a table of decisions that was removed are closed.
    let decided = match record.has_dropped(at.table) {
        true => SiblingSet::default(),
        false => latest(parts, &stored_key(record, at.table, &key_of(at)))?.0,
    };
    let decision = decided.versions().last().and_then(value_of).and_then(Decision::decode);
    let name = Key { partition: key.partition(), sort: key.sort() };
    let applies_intent =
        decision.is_some_and(|it| committed_pair(key.table(), &name, intent, &it).is_some());
    Some(Restored { state, floor, applies_intent })
}

/// The latest state of a key and its floor; `None` unless all parts agree on its replicas, and most of these have a readable part.
fn latest(parts: &[&Part], key: &StoredKey) -> Option<(SiblingSet, HybridTime)> {
    let replicas_by = |record: &ClusterRecord| {
        let placement = record.table_by_id(key.table())?.placement();
        Some(Vec::from_iter(record.primaries(record.vnodes.vnode_of(key.token()), placement)))
    };
    let replicas = replicas_by(&parts.first()?.record)?;
    let held = parts.iter().filter(|part| replicas.contains(&part.node)).filter_map(|part| {
        match part.states.get(key) {
            Some((floor, state)) => Some((*floor, state.clone()?)),
            None => Some(Default::default()),
        }
    });
    let held: Vec<(HybridTime, SiblingSet)> = held.collect();
    let is_enough = 2 * held.len() > replicas.len()
        && parts.iter().all(|part| replicas_by(&part.record).as_ref() == Some(&replicas));
    let floor = held.iter().map(|(floor, _)| *floor).max().filter(|_| is_enough)?;
    Some((SiblingSet::merge_under_floors(held, ConflictPolicy::Register), floor))
}
