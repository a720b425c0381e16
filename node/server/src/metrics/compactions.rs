//! Metrics of flushes and compactions.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoit_storage_files::tables::TablesWork;

use super::series::{AddMetric, Counters, gauge_value, label, raise_counter};

/// All series of this module.
#[derive(Debug)]
pub(super) struct CompactionSeries {
    written_bytes: Counters,
    compactions: Counters,
    backlog_bytes: Gauge,
    runs: Gauge,
}

impl CompactionSeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let series = Self {
            written_bytes: registry.add(
                "storage_written_bytes",
                "Bytes of table files that flushes and compactions have written",
            ),
            compactions: registry.add("compactions", "Completed compactions"),
            backlog_bytes: registry.add(
                "compaction_backlog_bytes",
                "Estimated input of the compactions that are due",
            ),
            runs: registry.add(
                "storage_runs",
                "Greatest number of table files in which a key may be; writes slow down from 24 on, and wait at 36",
            ),
        };
        series.show(TablesWork::default());
        series
    }

    pub(super) fn show(&self, work: TablesWork) {
        raise_counter(&self.written_bytes, label("by", "flush"), work.flushed_bytes);
        raise_counter(&self.written_bytes, label("by", "compaction"), work.compacted_bytes);
        raise_counter(&self.compactions, Vec::new(), work.compactions);
        self.backlog_bytes.set(gauge_value(work.backlog.bytes));
        self.runs.set(gauge_value(work.backlog.runs as u64));
    }
}
