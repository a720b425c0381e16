//! The processes of the nodes: start, end, and the execution of the core's effects.

use quoit_core::handshake::Genesis;
use quoit_core::{CoreConfig, Effect, Event as CoreEvent, NodeCore, Recovered, Spent};
use quoit_ring::{ClusterRecord, NodeId};

use crate::events::Task;
use crate::shards::disk_failed;
use crate::{
    At, Ending, Process, Shard, SimulatedCluster, Watcher, Worker, index_of, node_id, stream,
};

/// Maximum time until peers notice the end of a process, whose sockets the kernel closes.
const CRASH_NOTICED_US: u64 = 50_000;
/// Maximum time until peers notice a power failure, which only a timeout shows.
const POWER_NOTICED_US: u64 = 3_000_000;

impl SimulatedCluster {
    /// Starts a node, whose configuration names these initial members. It begins to connect to all other machines.
    ///
    /// # Errors
    /// The reason why the store cannot be opened. The node does not run then.
    ///
    /// # Panics
    /// The node runs already.
    pub fn start(
        &mut self,
        node: usize,
        genesis: Genesis,
        watcher: &mut dyn Watcher,
    ) -> Result<(), String> {
        let machine = &mut self.machines[node];
        assert!(machine.process.is_none(), "n{} runs already", node + 1);
        machine.starts += 1;
        let (mut shards, mut damage, failed) = (Vec::new(), Vec::new(), machine.failed_shards());
        for (shard, store) in machine.count().all().zip(&machine.stores) {
            // Each start needs a seed of its own: actors are drawn from it, and none may be used again.
            let seed = stream(self.seed, "process", (node as u64) << 32 | machine.starts).draw();
            let mut config = CoreConfig::new(node_id(node), genesis.clone(), seed).for_shard(shard);
            let (worker, mut recovered, found) = Worker::open(machine, store, shard, config.seed)?;
            damage.extend(found);
            // The store of a stopped shard is open only for the checkers. Its core knows nothing but a record.
            if failed.contains(&shard) {
                recovered = Recovered { record: recovered.record, ..Recovered::default() };
            }
            config.boot_count = machine.starts;
            watcher.configure(node, &mut config);
            let hints = recovered.hints.waiting.values();
            let hints_recovered = hints.map(|figures| figures.number).sum();
            let core = NodeCore::new(config, recovered, machine.now(self.time_us));
            worker.reader.set_coordinators_max(core.coordinators_max());
            self.lives += 1;
            let (life, letters_us) = (self.lives, vec![0; machine.stores.len()]);
            shards.push(Shard { core, worker, life, hints_recovered, tick_at: None, letters_us });
        }
        machine.process = Some(Process {
            announced: shards[0].core.record().map(ids_of).unwrap_or_default(),
            shards,
            started_us: self.time_us,
            splits_into: machine.count(),
        });
        self.trace.add(&[self.time_us, node as u64, self.lives]);
        self.log(|| format!("n{} starts {damage:?}", node + 1));
        watcher.on_started(self, node);
        for at in self.shards_of(node) {
            let first = if failed.contains(&at.shard) { disk_failed() } else { CoreEvent::Tick };
            self.handle(at, first, watcher);
            self.dial_all(at);
        }
        Ok(())
    }

    /// Ends a process. With `power` the machine also loses data that was not synced.
    pub(crate) fn crash(&mut self, node: usize, power: bool, watcher: &mut dyn Watcher) {
        self.log(|| format!("n{} ends, power cut: {power}", node + 1));
        let machine = &mut self.machines[node];
        let shards = machine.process.take().map(|it| it.shards).unwrap_or_default();
        let has_failed =
            shards.into_iter().fold(false, |any, it| any | it.worker.writer.is_poisoned());
        machine.tears = false;
        machine.paused_until_us = 0;
        machine.held.clear();
        machine.backlog.clear();
        if power {
            machine.stores.iter().for_each(|store| store.disk.crash());
            machine.boot.0 += 1;
        } else {
            machine.stores.iter().for_each(|store| store.disk.kill());
        }
        watcher.on_ended(self, node, Ending { power, has_failed });
        self.hang_up(node, if power { POWER_NOTICED_US } else { CRASH_NOTICED_US });
        self.break_clients(node);
    }

    /// Gives an event to the core of a node's first shard, after the events that are already scheduled for this moment. Does
    /// nothing if the node does not run.
    pub fn notify(&mut self, node: usize, event: CoreEvent) {
        self.notify_shard(self.first_of(node), event);
    }

    pub(crate) fn notify_shard(&mut self, at: At, event: CoreEvent) {
        self.schedule_task(0, at, Task::Event(Box::new(event)));
    }

    /// Gives an event to a core, and handles all events that follow from it immediately.
    pub(crate) fn handle(&mut self, at: At, event: CoreEvent, watcher: &mut dyn Watcher) {
        self.handle_one(at, event, watcher);
        while let Some((at, event)) = self.immediate.pop_front() {
            self.handle_one(at, event, watcher);
        }
    }

    fn handle_one(&mut self, at: At, event: CoreEvent, watcher: &mut dyn Watcher) {
        let machine = &self.machines[at.node];
        if machine.process.is_none() {
            return;
        }
        let (now, step_us) = (machine.now(self.time_us), machine.layout.reported_step_us);
        watcher.on_event(self, at, &event);
        let mut effects = std::mem::take(&mut self.effects);
        let shard = self.shard_mut(at);
        if let (CoreEvent::Storage { tag, .. }, Some(step_us)) = (&event, step_us) {
            let spent = Spent::Read { waited_us: step_us, took_us: step_us };
            shard.core.note_storage_time(*tag, spent, now);
        }
        if matches!(event, CoreEvent::Storage { .. }) {
            shard.core.note_durable(shard.worker.reader.durable_sequence());
        }
        shard.core.handle(now, event, &mut effects);
        let deadline = shard.core.next_deadline().expect("a core always has a deadline");
        let tick_at = shard.tick_at;
        watcher.on_handled(self, at, &effects);
        for effect in effects.drain(..) {
            watcher.on_effect(self, at, &effect);
            self.execute(at, effect, watcher);
        }
        self.effects = effects;
        // Events cannot be taken out of the queue. So a tick is added only for an earlier deadline, and a tick that
        // has become needless does nothing.
        let at_us = self.machines[at.node].when(deadline).max(self.time_us);
        if tick_at.is_none_or(|tick_at| at_us < tick_at) {
            self.shard_mut(at).tick_at = Some(at_us);
            self.schedule_task(at_us - self.time_us, at, Task::Tick);
        }
    }

    /// Executes an effect of a core.
    fn execute(&mut self, at: At, effect: Effect, watcher: &mut dyn Watcher) {
        match effect {
            Effect::ToPeer { to, request, message } => {
                self.send_peer(at, index_of(to), request, &message, watcher);
            }
            Effect::ToShard { to, letter } => self.send_letter(at, to, letter),
            Effect::Split(count) => self.split_soon(at.node, count),
            Effect::ToClient { connection, request, message } => {
                self.send_response(connection, request, message);
            }
            Effect::ToStorage { tag, request, until } => {
                self.ask_storage(at, tag, request, until);
            }
            Effect::FollowRecord(record) => {
                self.follow(at, &record);
                watcher.on_followed(self, at, record);
            }
            Effect::LeftCluster => self.schedule_task(0, at, Task::Leave),
            Effect::Note(text) => self.log(|| format!("{at} notes: {text}")),
            // A node closes a connection only after an invalid message, which is for the watcher to judge.
            Effect::Disconnect { .. } => {}
            // Snapshots, directories and access rules in files need a real file system. Facts for gossip and trace spans have no
            // use here.
            Effect::Publish { .. }
            | Effect::Traced(_)
            | Effect::Snapshots { .. }
            | Effect::Part { .. }
            | Effect::Backups { .. }
            | Effect::Disks { .. }
            | Effect::AwaitDisks
            | Effect::AccessFiles { .. } => {}
        }
    }

    /// Does what the driver of a node does for a new record: connects to new members, and tells the clients of them.
    fn follow(&mut self, at: At, record: &ClusterRecord) {
        let shard = self.shard(at);
        shard.worker.reader.set_coordinators_max(shard.core.coordinators_max());
        self.dial_members(at, record);
        let (process, members) = (self.machines[at.node].running_mut(), ids_of(record));
        if at.shard.is_first() && process.announced != members {
            process.announced = members;
            self.announce_record(at.node, record);
        }
    }
}

/// The ids of a record's members.
pub fn ids_of(record: &ClusterRecord) -> Vec<NodeId> {
    record.members.iter().map(|member| member.id).collect()
}
