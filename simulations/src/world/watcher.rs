//! Hands what happens in the simulated cluster to the parts of the world that check it or react to it.

use quoit_core::peer::PeerMessage;
use quoit_core::{ConnectionId, CoreConfig, Effect, Event as CoreEvent};
use quoit_protocol::ClientRequest;
use quoit_ring::ClusterRecord;
use quoit_session::{Answer, OperationError, OperationId, Service};
use quoit_simulated_cluster::{
    Alarm, At, Ending, SimulatedCluster, SlowAnswer, Stored, Watcher, index_of, node_id,
};

use super::access::ADMINISTRATOR;
use super::operator::OPERATOR;
use super::requests::{CALLS_FROM, ITEMS_FROM, TASKS_FROM};
use super::shards::SPLITTER;
use super::{World, layout};
use crate::invariants::moves;

impl Watcher for World {
    fn configure(&mut self, _node: usize, config: &mut CoreConfig) {
        layout::configure(config, &self.schedule);
    }

    fn on_alarm(&mut self, cluster: &mut SimulatedCluster, alarm: Alarm) {
        let event = self.planned.remove(&alarm).expect("the world has set all alarms");
        event(self, cluster);
    }

    fn on_started(&mut self, cluster: &SimulatedCluster, node: usize) {
        self.begin_history(cluster, node);
        self.check_recovered(cluster, node);
    }

    fn on_ended(&mut self, cluster: &mut SimulatedCluster, node: usize, ending: Ending) {
        self.note_unsynced_loss(cluster, node, ending);
        self.checks.promises.on_ended(node);
        self.kill_tasks(cluster, |role| role.node() == Some(node));
        self.items.gateways.remove(&node);
    }

    fn on_left(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        self.leave(cluster, node);
    }

    fn on_split(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        self.start(cluster, node);
    }

    fn on_event(&mut self, cluster: &SimulatedCluster, at: At, event: &CoreEvent) {
        // Judged before the event, which may itself bring the record that declares the node dead.
        let core = &cluster.shard(at).core;
        self.is_write_at_dead_member = moves::is_write(event)
            && core.record().is_some_and(|record| record.is_dead(node_id(at.node)));
        self.checks.bounds.on_event(event, asked_for(core));
    }

    fn on_handled(&mut self, cluster: &SimulatedCluster, at: At, effects: &[Effect]) {
        if self.is_write_at_dead_member {
            moves::check_dead_member(&mut self.checks.moves, at.node, effects);
        }
        let core = &cluster.shard(at).core;
        self.checks.bounds.on_turn(asked_for(core), &self.schedule);
    }

    fn on_effect(&mut self, cluster: &mut SimulatedCluster, at: At, effect: &Effect) {
        match effect {
            Effect::ToPeer { to, request, message } => {
                let epoch = cluster.shard(at).core.epoch();
                self.checks.promises.on_sent((at, index_of(*to), *request), epoch, message);
            }
            Effect::ToClient { connection: SPLITTER, message, .. } => {
                cluster.log(|| format!("SPLITTER gets {message:?}"));
            }
            Effect::ToClient { connection: ADMINISTRATOR, request, message } => {
                self.on_revocation_answered(cluster, *request, message);
            }
            Effect::ToClient { connection: OPERATOR, request, message } => {
                self.on_operator_answered(cluster, *request, message);
            }
            Effect::ToClient { connection, request, message } => {
                self.observe_response(cluster, at, (*connection, *request), message);
            }
            Effect::ToStorage { request, .. } => self.observe_storage_request(cluster, at, request),
            Effect::Part { snapshot, step } => {
                self.on_part_step(cluster, (snapshot.clone(), at.node), step)
            }
            Effect::Note(text) => self.observe_doubt(text),
            Effect::Disconnect { node: peer, reason } => {
                panic!("{at} rejects a message of {peer}: {reason}");
            }
            _ => {}
        }
    }

    fn on_followed(&mut self, cluster: &mut SimulatedCluster, at: At, record: Box<ClusterRecord>) {
        let next_table = &mut self.histories[at.node].next_table;
        *next_table = Some(record.table_id_next).max(*next_table);
        // A stopped shard follows records only in memory, and nothing depends on them.
        if cluster.shard(at).core.stop_reason().is_none() {
            self.observe_record(cluster, at, record);
        }
    }

    fn on_sent(
        &mut self,
        cluster: &SimulatedCluster,
        (from, to): (usize, usize),
        request: u64,
        message: &PeerMessage,
    ) {
        match message {
            PeerMessage::HandOver(handed) => self.on_hand_over_sent((from, to, request), handed),
            PeerMessage::Pushed(pushed) => {
                self.on_hand_over_answered(cluster, (to, from, request), pushed)
            }
            _ => {}
        }
    }

    fn on_delivered(&mut self, (from, to): (usize, At), request: u64, message: &PeerMessage) {
        self.checks.promises.on_delivered((to, from, request), message);
    }

    fn on_request(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        request: (ConnectionId, u64),
        message: &ClientRequest,
    ) {
        self.observe_request(cluster, node, request, message);
    }

    fn on_completed(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: OperationId,
        outcome: Result<Answer, OperationError>,
        service: Service,
    ) {
        self.check_neighbour(operation.0, &outcome, &service);
        if operation.0 >= TASKS_FROM {
            return self.on_task_result(cluster, operation.0, outcome, service);
        }
        if operation.0 >= CALLS_FROM {
            return self.on_call_result(cluster, operation.0, outcome, service.transaction);
        }
        if operation.0 >= ITEMS_FROM {
            return self.on_item_result(cluster, operation.0, outcome);
        }
        self.note_coordinator(operation, service.coordinator);
        self.on_result(cluster, operation, outcome, service.change);
    }

    fn on_committed(&mut self, cluster: &SimulatedCluster, at: At, batch: &[Stored]) {
        self.check_promises(cluster, at, batch);
        self.observe_held(cluster, at.node, batch);
    }

    fn on_stored(&mut self, cluster: &mut SimulatedCluster, at: At, stored: &Stored) {
        self.observe_stored(cluster, at, stored);
    }

    fn on_batch_answered(&mut self, cluster: &SimulatedCluster, at: At) {
        let history = &mut self.histories[at.node];
        if history.has_lost_unsynced {
            history.has_lost_unsynced = cluster.machines[at.node].running().is_recovering();
        }
    }

    fn on_slow_read(&mut self, node: usize, answers: SlowAnswer<'_>) {
        self.check_slow_read(node, answers);
    }
}

/// The operations that clients have asked a shard for. Several rebuilds of a key may share one round.
fn asked_for(core: &quoit_core::NodeCore) -> usize {
    core.foreground_count().saturating_sub(core.rebuild_count())
}
