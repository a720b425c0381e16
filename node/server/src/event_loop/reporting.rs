//! What an event loop reports after each batch: that it is alive, and whether the node serves.

use std::time::{Duration, Instant};

use quoit_core::Now;

use super::EventLoop;
use crate::log_target;

/// How often the metrics that change slowly are updated.
const METRICS_INTERVAL: Duration = Duration::from_secs(1);

impl EventLoop {
    /// Updates the health check, the metrics and the service manager.
    pub(super) fn report(&mut self, now: Now, events: usize, began: Instant) {
        if self.announced_incarnation != self.core.incarnation() {
            self.share_hello();
        }
        if self.core.take_scrub_order() {
            self.storage.tables().doubt_files(|_| true);
        }
        let busy = began.elapsed();
        self.busy += busy;
        // The node's figure is the mean of its loops.
        self.metrics.event_loop_round(events, busy / u32::from(self.shard.count()));
        if self.shard.is_whole() {
            self.metrics.set_in_flight(self.core.operation_count());
        }
        let mut reasons = self.core.not_ready(now);
        if reasons.is_empty() {
            reasons.extend(self.core.hanging_disk().map(str::to_owned));
        }
        let becomes_ready = reasons.is_empty() && !self.unready.is_empty();
        if becomes_ready || self.observed_at.elapsed() >= METRICS_INTERVAL {
            self.observed_at = began;
            self.observe(now);
        }
        if reasons != self.unready {
            self.unready.clone_from(&reasons);
            self.shards.set_unready(self.shard, reasons);
        }
        if self.shard.is_first() {
            self.report_for_node(now);
        }
    }

    fn report_for_node(&mut self, now: Now) {
        self.clock.set_corrected(now.instant, self.core.corrected_wall(now));
        if !self.is_sibling_stuck {
            self.health.heartbeat();
            self.service.alive();
        }
        if self.is_stopping || *self.stop.borrow() {
            return;
        }
        let mut reasons = self.shards.unready();
        if !self.recorded_rules.are_known() {
            if self.core.has_caught_up() {
                self.enforce_record();
            } else if reasons.is_empty() {
                reasons.push("fetching the present access rules from the other members".to_owned());
            }
        }
        if self.ready {
            self.report_disk(reasons);
        } else if reasons.is_empty() {
            tracing::info!(target: log_target::EVENT_LOOP, "ready");
            self.ready = true;
            self.share_record_with_backups();
            // The metrics come first: once the node is ready, they must not show its start any more.
            self.observe(now);
            self.health.set_ready();
            self.service.ready();
        } else {
            // A node that was away during a split should not wait for its next observation.
            self.check_split();
            reasons.extend(self.transport.unresolved());
            self.service.status(&format!("joining: {}", reasons.join("; ")));
            self.health.set_unready(reasons);
        }
    }

    /// Makes a node that has been ready unready while it has a problem: that a disk hangs.
    fn report_disk(&mut self, problems: Vec<String>) {
        if problems.is_empty() == self.health.is_ready() {
            return;
        }
        if let Some(problem) = problems.first() {
            tracing::error!(target: log_target::EVENT_LOOP, "{problem}");
            self.health.set_unready(problems);
        } else {
            tracing::info!(target: log_target::EVENT_LOOP, "the disk answers again");
            self.health.set_ready();
        }
    }
}
