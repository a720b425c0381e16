//! What the event loop does about once a second: it updates the metrics that change slowly and the text for the service
//! manager, and lets the core decide about damaged blocks of the tables.

use quoit_core::Now;

use super::EventLoop;
use crate::disk_space::{self, Forecast};
use crate::log_target;
use crate::memory;
use crate::metrics::StoragePart;

impl EventLoop {
    /// Does what is due about once a second.
    pub(super) fn observe(&mut self, now: Now) {
        let passed = self.transport.stats();
        self.core.set_twins(passed.twins.clone());
        if self.ready && !*self.stop.borrow() && !self.has_left {
            self.service.status(&self.status_line(passed.peers_connected));
        }
        self.metrics.set_transport(&passed);
        if let Some(record) = self.core.record() {
            self.metrics.set_datacenters(&passed, record, self.node);
        }
        self.storage.decide_removal(|lost| self.core.may_give_up(lost, now));
        let held = self.storage.reader().figures();
        self.observe_space(held.size.disk_bytes, now);
        self.metrics.set_storage_bytes(StoragePart::Tables, held.size.disk_bytes);
        self.metrics.set_storage_bytes(StoragePart::Memory, held.memory_bytes);
        self.metrics.set_tables_work(self.storage.tables_work());
        self.metrics.set_unreadable(held.unreadable);
        if let Some(text) = &held.damage
            && held.damage != self.damage_logged
        {
            tracing::error!(
                target: log_target::EVENT_LOOP_OBSERVATION,
                "{text}; the other replicas answer, and rebuild it as it is read"
            );
            self.damage_logged.clone_from(&held.damage);
        }
        let mut status = self.core.status(held, now);
        self.report_files(&mut status);
        self.backups.report(&mut status);
        self.health.set_replica(status.node, status.recovering_vnodes);
        if let Some(record) = self.core.record() {
            self.metrics.take_tracking(&mut status, record);
        }
        self.metrics.set_status(&status);
        self.metrics.set_storage_queued_bytes(self.storage.waiting_bytes());
        if let Some(activity) = self.core.activity(now) {
            self.metrics.set_activity(&activity);
        }
        self.metrics.set_layout(self.core.record().and_then(|record| record.layout.as_ref()));
        self.metrics.second_is_over(memory::resident_bytes());
    }

    /// Measures the free space, and tells the core and the metrics. `table_bytes` is the size of the table files.
    fn observe_space(&mut self, table_bytes: u64, now: Now) {
        let Some(space) = disk_space::measure(&self.data_directory) else {
            return self.core.set_disk_space(None, None);
        };
        // Moves and refills fill a disk quickly, but they end.
        let is_moving =
            self.core.record().is_some_and(|it| it.moves_to(self.node).next().is_some());
        match is_moving || self.core.recovering().1 > 0 {
            true => self.forecast = Forecast::default(),
            false => self.forecast.note(now.instant.0 / 1_000, space.free_bytes),
        }
        let snapshot_bytes = || self.snapshots.freeable_bytes(&self.data_directory);
        let (hours, has_pending) = (self.forecast.full_in_hours(), self.backups.has_pending());
        let problem = disk_space::problem(space, table_bytes, hours, has_pending, snapshot_bytes);
        self.backups.set_disk_nearly_full(space.free_bytes < disk_space::needed_bytes(table_bytes));
        self.core.set_disk_space(Some(space), problem);
        self.metrics.set_disk_space(space);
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
