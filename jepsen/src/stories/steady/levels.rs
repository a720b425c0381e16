//! Reads what the nodes use, and judges whether it levels off.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cluster::Cluster;
use crate::stories::archive::Archive;

/// The disks fill for up to 95 minutes: a feed keeps its events for at least an hour, and the floor follows within 35 minutes. A shorter
/// story is not judged.
pub(super) const JUDGED_FROM: Duration = Duration::from_secs(140 * 60);
/// The story is divided into this many parts. Each has at least two restarts and a garbage collection.
const PARTS: usize = 6;
/// The part with which the last one is compared, counted from 0.
const LEVEL_FROM: usize = 3;
/// By how much the last part may exceed that one, beside the noise of its measure. Steady growth from zero would give 22 % from one
/// part to the next.
const GROWTH_MAX: f64 = 0.1;
const MIB: f64 = (1 << 20) as f64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Measure {
    name: &'static str,
    /// By how much it may differ without a meaning.
    noise: u8,
}

const MEMORY: Measure = Measure { name: "memory, MiB", noise: 0 };
/// All descriptors but the first one of each table file.
const DESCRIPTORS: Measure = Measure { name: "descriptors", noise: 2 };
/// Each merge and each large value changes their number.
const TABLE_FILES: Measure = Measure { name: "open table files", noise: 15 };
const DISK: Measure = Measure { name: "disk, MiB", noise: 0 };
/// A backup shares between none and half of its files with the one before it.
const BACKUPS: Measure = Measure { name: "backups, MiB", noise: 100 };
const LAG: Measure = Measure { name: "lag, s", noise: 1 };
/// A garbage collection takes 25,000 at once, and a part has one or two of them.
const TOMBSTONES: Measure = Measure { name: "tombstones, 1000", noise: 5 };

/// The readings so far, by measure and by the name of a node or of the archive. Each has its time.
#[derive(Default)]
pub(super) struct Levels {
    series: BTreeMap<(Measure, String), Vec<(Duration, f64)>>,
    /// The time of the last reading.
    end: Duration,
}

impl Levels {
    /// Reads all measures. A node that is just starting has none. The series of tables need a `token` with the role `monitor`.
    pub(super) async fn read(
        &mut self,
        cluster: &Cluster,
        token: &str,
        archive: &Archive,
        time: Duration,
    ) {
        self.add(BACKUPS, "bucket", time, archive.size_bytes() as f64 / MIB);
        for (at, node) in cluster.nodes.iter().enumerate() {
            let metrics = cluster.fetch_with(token, at, "/metrics").await.unwrap_or_default();
            let is_serving = greatest(&metrics, "quoit_serving") == Some(1.0);
            let (table_files, others) = node.process_id().and_then(count_descriptors).unzip();
            let memory = greatest(&metrics, "quoit_process_resident_memory_bytes");
            let tombstones = greatest(&metrics, "quoit_keys{kind=\"tombstone\"}");
            for (measure, value) in [
                (MEMORY, memory.map(|bytes| bytes / MIB)),
                (DESCRIPTORS, others.map(|count| count as f64)),
                (TABLE_FILES, table_files.map(|count| count as f64)),
                (DISK, Some(size_bytes(&node.data()) as f64 / MIB)),
                (LAG, greatest(&metrics, "quoit_table_lag_seconds")),
                (TOMBSTONES, tombstones.map(|count| count / 1e3)),
            ] {
                // A measure that is never there must not pass.
                let value = value.filter(|_| is_serving).unwrap_or(f64::NAN);
                self.add(measure, &node.id().to_string(), time, value);
            }
        }
    }

    fn add(&mut self, measure: Measure, subject: &str, time: Duration, value: f64) {
        let readings = self.series.entry((measure, subject.to_owned())).or_default();
        readings.extend(value.is_finite().then_some((time, value)));
        self.end = time;
    }

    /// The mean of each part. It is NaN for a part without readings.
    fn means(&self, readings: &[(Duration, f64)]) -> [f64; PARTS] {
        let part_of = |time: Duration| {
            ((time.div_duration_f64(self.end) * PARTS as f64) as usize).min(PARTS - 1)
        };
        std::array::from_fn(|part| {
            let values = readings.iter().filter(|(time, _)| part_of(*time) == part);
            values.clone().map(|(_, value)| value).sum::<f64>() / values.count() as f64
        })
    }

    /// # Errors
    /// The measures that still rise.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut rising = Vec::new();
        for ((measure, subject), readings) in &self.series {
            let means = self.means(readings);
            let (before, last) = (means[LEVEL_FROM], means[PARTS - 1]);
            let is_level = last <= before * (1.0 + GROWTH_MAX) + f64::from(measure.noise);
            if !is_level {
                rising.push(format!("{subject}: {} from {before:.1} to {last:.1}", measure.name));
            }
        }
        if rising.is_empty() { Ok(()) } else { Err(rising.join("; ")) }
    }

    pub(super) fn table(&self) -> String {
        let mut text = format!("  means of {PARTS} equal parts of the time:");
        for ((measure, subject), readings) in &self.series {
            let means = String::from_iter(self.means(readings).map(|mean| format!("{mean:8.1}")));
            let _ = write!(text, "\n  {:17}{subject:8}{means}", measure.name);
        }
        text
    }

    pub(super) fn csv(&self) -> String {
        let mut text = "measure,subject,seconds,value\n".to_owned();
        for ((measure, subject), readings) in &self.series {
            for (time, value) in readings {
                let _ =
                    writeln!(text, "{:?},{subject},{},{value:.3}", measure.name, time.as_secs());
            }
        }
        text
    }
}

/// The greatest value of a metric, over all its labels.
fn greatest(metrics: &str, name: &str) -> Option<f64> {
    let rests = metrics.lines().filter_map(|line| line.strip_prefix(name));
    let own = rests.filter(|rest| rest.starts_with([' ', '{']));
    own.filter_map(|rest| rest.rsplit(' ').next()?.parse().ok()).reduce(f64::max)
}

/// The number of table files that a process has open, and that of its other descriptors. A deleted file belongs to the others.
fn count_descriptors(process: u32) -> Option<(usize, usize)> {
    let links = fs::read_dir(format!("/proc/{process}/fd")).ok()?.flatten();
    let targets = Vec::from_iter(links.filter_map(|link| fs::read_link(link.path()).ok()));
    let is_table_file = |path: &&PathBuf| {
        path.parent().is_some_and(|folder| folder.ends_with("tables/tables")) && path.exists()
    };
    let table_files = BTreeSet::from_iter(targets.iter().filter(is_table_file)).len();
    Some((table_files, targets.len() - table_files))
}

/// The space that a file or a folder takes. Files that vanish meanwhile count as empty.
fn size_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_bytes(&entry.path())).sum(),
        // The files of a snapshot are links to those of the tables.
        Err(_) => fs::metadata(path).map_or(0, |it| it.blocks() * 512 / it.nlink().max(1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(measure: Measure, value_at_minute: impl Fn(f64) -> f64) -> Result<(), String> {
        let mut levels = Levels::default();
        for minute in 1..=120_u32 {
            let time = Duration::from_secs(60) * minute;
            levels.add(measure, "n1", time, value_at_minute(minute.into()));
        }
        levels.check()
    }

    #[test]
    fn a_level_may_rise_for_an_hour_and_swing_but_not_keep_rising() {
        assert_eq!(judge(MEMORY, |minute| minute.min(60.0)), Ok(()));
        assert_eq!(judge(MEMORY, |minute| 100.0 + minute % 17.5), Ok(()));
        let leak = judge(MEMORY, |minute| 100.0 + minute / 2.0).expect_err("it has not stopped");
        assert_eq!(leak, "n1: memory, MiB from 134.8 to 155.0");
    }

    #[test]
    fn tombstones_may_be_collected_at_any_moment_but_not_stay() {
        for shift in 0..17 {
            let swing = |minute| 10.0 + 1.5 * ((minute + f64::from(shift)) % 17.0);
            assert_eq!(judge(TOMBSTONES, swing), Ok(()), "{shift}");
        }
        assert!(judge(TOMBSTONES, |minute| 1.5 * minute).is_err());
    }

    #[test]
    fn a_measure_without_readings_does_not_pass() {
        assert!(judge(MEMORY, |_| f64::NAN).is_err());
    }

    #[test]
    fn a_metric_is_not_taken_for_one_with_a_longer_name() {
        let metrics = "lag{id=\"1\"} 2.5\nlag{id=\"2\"} 4\nlag_total 9\n";
        assert_eq!(greatest(metrics, "lag"), Some(4.0));
        assert_eq!(greatest(metrics, "la"), None);
    }
}
