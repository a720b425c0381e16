//! What the event loop does about once a second: it updates the metrics that change slowly and the text for the service
//! manager, and lets the core decide about damaged blocks of the tables. The first shard adds up the figures of all.

use quoit_core::{Now, add_statuses, answered_requests};
use quoit_protocol::status::NodeStatus;
use quoit_storage::store::StoreFigures;
use quoit_storage_files::tables::TablesWork;

use super::EventLoop;
use crate::log_target;
use crate::memory;
use crate::metrics::ShardLoad;
use crate::shards::Ending;
use crate::transport::TransportStats;

/// The figures of one shard, or of the whole node.
#[derive(Debug, Clone)]
pub(crate) struct Observation {
    /// With its activity.
    status: NodeStatus,
    transport: TransportStats,
    work: TablesWork,
    table_bytes: u64,
    /// Size of the writes that wait for the disk.
    waiting_bytes: u64,
    in_flight: usize,
    loads: Vec<ShardLoad>,
}

impl Observation {
    /// Turns the figures of the first shard into those of the node.
    fn add(&mut self, others: Vec<Self>) {
        let mut statuses = Vec::new();
        for other in others {
            statuses.push(other.status);
            self.transport.add(other.transport);
            self.work.flushed_bytes += other.work.flushed_bytes;
            self.work.compacted_bytes += other.work.compacted_bytes;
            self.work.compactions += other.work.compactions;
            self.work.backlog.bytes += other.work.backlog.bytes;
            self.work.backlog.runs = self.work.backlog.runs.max(other.work.backlog.runs);
            self.table_bytes += other.table_bytes;
            self.waiting_bytes += other.waiting_bytes;
            self.in_flight += other.in_flight;
            self.loads.extend(other.loads);
        }
        if !statuses.is_empty() {
            add_statuses(&mut self.status, statuses);
        }
    }
}

impl EventLoop {
    /// Does what is due about once a second.
    pub(super) fn observe(&mut self, now: Now) {
        if self.core.stop_reason().is_none() {
            self.follow_repair(now);
        }
        self.storage.reader().retain_large_partitions(|key| self.core.reports_partition(key));
        let held = self.storage.reader().figures();
        self.observe_space(held.size.disk_bytes, now);
        if !self.shard.is_first() {
            let own = self.observe_shard(held, now);
            return self.shards.set_observed(self.shard, own);
        }
        if let (Some(record), Some(end)) = (self.core.record(), self.core.lease_end(now)) {
            self.backups.renew_lease(record.epoch, end);
        }
        if self.ready {
            self.health.set_isolation(self.core.isolation());
        }
        self.check_split();
        self.is_sibling_stuck = self.shards.is_any_stuck();
        let Some(others) = self.shards.observed() else { return };
        self.show_directories();
        let mut all = self.observe_shard(held, now);
        all.add(others);
        self.show(all);
    }

    /// Connects the repair of the files with the core.
    fn follow_repair(&mut self, now: Now) {
        let has_sloppy =
            self.core.record().is_some_and(|it| it.tables.iter().any(|table| table.options.sloppy));
        self.storage.findings().set_has_sloppy_table(has_sloppy);
        self.storage.decide_removal(|lost| self.core.may_give_up(lost, now));
        // In the order in which damage passes these stages, so that it is in one of them.
        let is_verifying = self.storage.tables().has_doubts();
        let findings = self.storage.findings();
        self.core.set_file_state(is_verifying, findings.has_damage(), now);
        self.core.set_lost_stand_ins(findings.lost_stand_ins());
        self.core.rebuild_keys(findings.take_keys(), now);
        if findings.needs_restart() {
            self.directories.ask_for_restart();
        }
    }

    /// Has the node split if a peer has more shards.
    pub(super) fn check_split(&self) {
        if let Some(count) = self.transport.split_needed() {
            self.shards.end(Ending::Split(count));
        }
    }

    fn observe_shard(&mut self, held: StoreFigures, now: Now) -> Observation {
        let transport = self.transport.stats();
        self.core.set_twins(transport.twins.clone());
        let round_trips = transport.round_trips.iter();
        self.core.note_round_trips(round_trips.map(|(peer, took)| (*peer, milliseconds(*took))));
        if let Some(text) = &held.damage
            && held.damage != self.damage_logged
        {
            tracing::error!(
                target: log_target::EVENT_LOOP_OBSERVATION,
                shard = self.logged_shard(), "{text}; the other replicas answer, and rebuild it as it is read"
            );
            self.damage_logged.clone_from(&held.damage);
        }
        let table_bytes = held.size.disk_bytes;
        let mut status = self.core.status(held, now);
        status.activity = self.core.activity(&[], now).map(Box::new);
        Observation {
            loads: vec![ShardLoad { requests: answered_requests(&status), busy: self.busy }],
            status,
            transport,
            work: self.storage.tables().work(),
            table_bytes,
            waiting_bytes: self.storage.waiting_bytes(),
            in_flight: self.core.operation_count(),
        }
    }

    /// Updates the metrics, the health and the service manager with the figures of the node.
    fn show(&mut self, all: Observation) {
        let Observation { mut status, transport, .. } = all;
        if self.ready && !self.is_stopping && !*self.stop.borrow() {
            self.service.status(&self.status_line(transport.peers_connected));
        }
        self.metrics.set_transport(&transport);
        if let Some(record) = self.core.record() {
            self.metrics.set_datacenters(&transport, record, self.node);
        }
        let memory_bytes = status.storage.memory_bytes;
        self.metrics.set_storage_bytes(all.table_bytes, memory_bytes, all.waiting_bytes);
        self.metrics.set_tables_work(all.work);
        self.report_files(&mut status);
        self.backups.report(&mut status);
        self.health.set_replica(status.node, status.recovering_vnodes);
        if let Some(record) = self.core.record() {
            self.metrics.set_quotas(&status, record);
            self.metrics.table_requests.free_labels(record);
            self.metrics.take_tracking(&mut status, record);
        }
        self.metrics.set_status(&status);
        self.metrics.set_in_flight(all.in_flight);
        self.metrics.set_shards(&all.loads);
        self.metrics.set_layout(self.core.record().and_then(|record| record.layout.as_ref()));
        self.metrics.second_is_over(memory::resident_bytes());
    }

    /// The state of a serving node in one line, for the service manager.
    fn status_line(&self, connected: usize) -> String {
        let members = self.core.record().map_or(0, |record| record.members.len());
        let others = members.saturating_sub(1);
        let mut text = format!("serving; connected to {connected} of {others} other members");
        for problem in self.core.problems() {
            text.push_str("; ");
            text.push_str(&problem);
        }
        text
    }
}

pub(super) fn milliseconds(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
