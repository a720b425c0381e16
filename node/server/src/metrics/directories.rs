//! Metrics of the data directories.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::series::{AddMetric, Gauges, gauge_value, label, set_gauge};
use crate::directories::Directories;

/// All series of this module.
#[derive(Debug)]
pub(super) struct DirectorySeries {
    free_bytes: Gauge,
    size_bytes: Gauge,
    works: Gauges,
    own_free_bytes: Gauges,
    nearly_full: Gauges,
}

impl DirectorySeries {
    /// Creates and registers all series.
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            free_bytes: registry.add("disk_free_bytes", "Free space of the disks with the data"),
            size_bytes: registry.add("disk_size_bytes", "Size of the disks with the data"),
            works: registry.add("directory_works", "1 if the node can use a data directory"),
            own_free_bytes: registry
                .add("directory_free_bytes", "Free space of each data directory"),
            nearly_full: registry.add(
                "directory_nearly_full",
                "1 if a data directory has too little space for compactions",
            ),
        }
    }

    pub(super) fn show(&self, directories: &Directories) {
        let (mut free_bytes, mut size_bytes) = (0, 0);
        for directory in directories.all() {
            let named = label("directory", directory.path.display());
            let set = |family, value| set_gauge(family, named.clone(), value);
            set(&self.works, directory.trouble().is_none().into());
            set(&self.own_free_bytes, directory.space().map_or(0, |it| it.free_bytes));
            set(&self.nearly_full, directories.is_nearly_full(directory).into());
            if let Some(space) = directory.space().filter(|_| !directory.shards.is_empty()) {
                free_bytes += space.free_bytes;
                size_bytes += space.size_bytes;
            }
        }
        self.free_bytes.set(gauge_value(free_bytes));
        self.size_bytes.set(gauge_value(size_bytes));
    }
}
