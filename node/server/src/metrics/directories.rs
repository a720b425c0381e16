//! Metrics of the data directories.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::status::{Gauges, gauge_value, label};
use crate::directories::Directories;

/// All series of this module.
#[derive(Debug, Default)]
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
        let series = Self::default();
        let (free, size) = (series.free_bytes.clone(), series.size_bytes.clone());
        registry.register("disk_free_bytes", "Free space of the disks with the data", free);
        registry.register("disk_size_bytes", "Size of the disks with the data", size);
        for (name, help, family) in [
            ("directory_works", "1 if the node can use a data directory", &series.works),
            ("directory_free_bytes", "Free space of each data directory", &series.own_free_bytes),
            (
                "directory_nearly_full",
                "1 if a data directory has too little space for compactions",
                &series.nearly_full,
            ),
        ] {
            registry.register(name, help, family.clone());
        }
        series
    }

    pub(super) fn show(&self, directories: &Directories) {
        let (mut free_bytes, mut size_bytes) = (0, 0);
        for directory in directories.all() {
            let named = label("directory", directory.path.display());
            let set =
                |family: &Gauges, value| _ = family.get_or_create(&named).set(gauge_value(value));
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
