//! The results of a run: the measurements of all processes, added up.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::measured::{Measured, PackedHistogram, UnpackError, histogram};
use crate::shares::Shares;
use crate::tracking::Lag;

/// Name of the entry that combines all kinds of operations.
pub(crate) const ALL: &str = "all";

/// The results of a run. Latencies are in microseconds.
#[derive(Debug)]
pub(crate) struct Results {
    /// Time from the end of the warm-up to the end of the last operation.
    pub(crate) seconds: f64,
    /// The kinds of operations that occurred, in a fixed order. If there are several, a last entry combines
    /// them.
    pub(crate) kinds: Vec<KindResults>,
    pub(crate) absent: u64,
    pub(crate) items: u64,
    pub(crate) rounds_more: u64,
    pub(crate) open: Option<OpenResults>,
    /// Set in a closed loop. In an open loop, the slots take operations from a common backlog, so they are no clients.
    pub(crate) clients: Option<Shares>,
    /// `None` unless the table has a feed or an index.
    pub(crate) lag: Option<Lag>,
    pub(crate) interval_ms: u64,
    pub(crate) series: Vec<Interval>,
}

/// The results of one kind of operation.
#[derive(Debug)]
pub(crate) struct KindResults {
    pub(crate) name: &'static str,
    pub(crate) latencies: Histogram<u64>,
    /// Number of operations that were certainly not done, by reason.
    pub(crate) failed: BTreeMap<String, u64>,
    /// Number of operations whose outcome is unknown, by reason.
    pub(crate) unknown: BTreeMap<String, u64>,
}

/// Additional results of an open loop.
#[derive(Debug)]
pub(crate) struct OpenResults {
    /// Time from the intended start of each operation to its actual start.
    pub(crate) waited: Histogram<u64>,
    /// Number of operations that were not started because the backlog was full.
    pub(crate) refused: u64,
    /// Number of operations that were not started because the time was over.
    pub(crate) left: u64,
}

/// The results of one interval.
#[derive(Debug)]
pub(crate) struct Interval {
    /// When the interval began, in seconds after the warm-up.
    pub(crate) begins_s: f64,
    /// Length of the interval. The last interval may be shorter than the others.
    pub(crate) seconds: f64,
    /// The kinds of operations that occurred in the interval, ordered as in [`Results::kinds`].
    pub(crate) kinds: Vec<IntervalKind>,
    pub(crate) errors: u64,
}

/// The results of one kind of operation in an interval.
#[derive(Debug)]
pub(crate) struct IntervalKind {
    pub(crate) name: &'static str,
    pub(crate) summary: Summary,
    /// Histogram in its compact encoding. A series of decoded histograms would take too much memory.
    pub(crate) latencies: PackedHistogram,
}

/// Number of operations, and their latencies. `result.json` contains them under the names of these fields.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) done: u64,
    pub(crate) mean_us: f64,
    pub(crate) p50_us: u64,
    pub(crate) p95_us: u64,
    pub(crate) p99_us: u64,
    pub(crate) p999_us: u64,
    pub(crate) max_us: u64,
}

impl Summary {
    pub(crate) fn new(latencies: &Histogram<u64>) -> Self {
        Self {
            done: latencies.len(),
            mean_us: latencies.mean(),
            p50_us: latencies.value_at_quantile(0.5),
            p95_us: latencies.value_at_quantile(0.95),
            p99_us: latencies.value_at_quantile(0.99),
            p999_us: latencies.value_at_quantile(0.999),
            max_us: latencies.max(),
        }
    }
}

impl Results {
    /// Adds up the measurements of all processes.
    pub(crate) fn new(
        parts: &[Measured],
        interval_ms: u64,
        is_open: bool,
    ) -> Result<Self, UnpackError> {
        let seconds = parts.iter().map(|part| part.seconds).fold(0.0, f64::max);
        let sum = |count: fn(&Measured) -> u64| parts.iter().map(count).sum();
        let open = if is_open {
            let mut waited = histogram();
            parts.iter().try_for_each(|part| part.waited.add_to(&mut waited))?;
            Some(OpenResults {
                waited,
                refused: sum(|part| part.refused),
                left: sum(|part| part.left),
            })
        } else {
            None
        };
        let done_by_slot = parts.iter().flat_map(|part| part.done_by_slot.iter().copied());
        Ok(Self {
            seconds,
            kinds: kinds(parts)?,
            absent: sum(|part| part.absent),
            items: sum(|part| part.items),
            rounds_more: sum(|part| part.rounds_more),
            open,
            clients: if is_open { None } else { Shares::new(done_by_slot) },
            lag: None,
            interval_ms,
            series: series(parts, interval_ms, seconds)?,
        })
    }

    /// Returns the number of operations that failed or whose outcome is unknown, by reason, for all kinds
    /// together.
    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        let mut errors = BTreeMap::new();
        for kind in self.kinds.iter().filter(|kind| kind.name != ALL) {
            add_counts(&mut errors, &kind.failed);
            add_counts(&mut errors, &kind.unknown);
        }
        errors
    }
}

fn kinds(parts: &[Measured]) -> Result<Vec<KindResults>, UnpackError> {
    let mut kinds = BTreeMap::new();
    let mut all = KindResults::new(ALL);
    for (kind, measured) in parts.iter().flat_map(|part| &part.kinds) {
        let own = kinds.entry(kind).or_insert_with(|| KindResults::new(kind.name()));
        for sum in [own, &mut all] {
            measured.latencies.add_to(&mut sum.latencies)?;
            add_counts(&mut sum.failed, &measured.failed);
            add_counts(&mut sum.unknown, &measured.unknown);
        }
    }
    let mut kinds = Vec::from_iter(kinds.into_values());
    if kinds.len() > 1 {
        kinds.push(all);
    }
    Ok(kinds)
}

impl KindResults {
    fn new(name: &'static str) -> Self {
        Self { name, latencies: histogram(), failed: BTreeMap::new(), unknown: BTreeMap::new() }
    }
}

fn add_counts(sum: &mut BTreeMap<String, u64>, counts: &BTreeMap<String, u64>) {
    for (reason, count) in counts {
        *sum.entry(reason.clone()).or_default() += count;
    }
}

fn series(
    parts: &[Measured],
    interval_ms: u64,
    seconds: f64,
) -> Result<Vec<Interval>, UnpackError> {
    let length = parts.iter().map(|part| part.intervals.len()).max().unwrap_or(0);
    let interval_s = interval_ms as f64 / 1e3;
    let mut series = Vec::with_capacity(length);
    for number in 0..length {
        let begins_s = number as f64 * interval_s;
        let is_last = number + 1 == length;
        let measured: Vec<_> = parts.iter().filter_map(|part| part.intervals.get(number)).collect();
        let mut interval = Interval {
            begins_s,
            seconds: if is_last { (seconds - begins_s).max(0.0) } else { interval_s },
            kinds: Vec::new(),
            errors: measured.iter().map(|part| part.errors).sum(),
        };
        let mut all = histogram();
        let mut kinds = BTreeMap::new();
        for (kind, packed) in measured.iter().flat_map(|part| &part.kinds) {
            packed.add_to(kinds.entry(kind).or_insert_with(histogram))?;
        }
        for (kind, latencies) in kinds {
            all.add(&latencies).expect("they have the same bounds");
            interval.kinds.push(IntervalKind::new(kind.name(), &latencies));
        }
        if interval.kinds.len() > 1 {
            interval.kinds.push(IntervalKind::new(ALL, &all));
        }
        series.push(interval);
    }
    Ok(series)
}

impl IntervalKind {
    fn new(name: &'static str, latencies: &Histogram<u64>) -> Self {
        Self { name, summary: Summary::new(latencies), latencies: PackedHistogram::new(latencies) }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::measured::{OperationCounts, OperationResult, Recorder, Times};
    use crate::workload::Kind;

    const MS: u64 = 1_000_000;

    /// Returns measurements over 2 s: a thousand gets that took 1 to 1,000 us, a put of 20 ms, and errors. Two slots
    /// have done 700 and 301 of these.
    pub(crate) fn measured() -> Measured {
        let mut recorder = Recorder::new(0, 1_000 * MS);
        let absent = |absent| {
            OperationResult::Done(OperationCounts { absent, ..OperationCounts::default() })
        };
        let times =
            |intended_ns, ended_ns| Times { intended_ns, started_ns: intended_ns, ended_ns };
        for latency_us in 1..=1_000 {
            let ended_ns = 500 * MS + latency_us * 1_000;
            let ended = absent(u64::from(latency_us <= 3));
            recorder.record(Kind::Get, times(500 * MS, ended_ns), ended);
        }
        recorder.record(Kind::Put, times(1_300 * MS, 1_320 * MS), absent(0));
        recorder.record(Kind::Put, times(0, 1_400 * MS), OperationResult::Failed("timeout"));
        recorder.record(Kind::Put, times(0, 1_400 * MS), OperationResult::Failed("timeout"));
        recorder.record(
            Kind::Put,
            times(0, 1_400 * MS),
            OperationResult::Unknown("unknown outcome"),
        );
        Measured { done_by_slot: vec![700, 301], ..recorder.finish(2_000 * MS, 5, 7) }
    }

    #[test]
    fn measurements_of_all_processes_are_added_up() {
        let results = Results::new(&[measured(), measured()], 1_000, true).expect("packed here");
        let names: Vec<_> = results.kinds.iter().map(|kind| kind.name).collect();
        assert_eq!(names, ["get", "put", "all"]);
        let all = &results.kinds[2];
        assert_eq!(all.latencies.len(), 2_002);
        assert_eq!(all.unknown["unknown outcome"], 2);
        assert_eq!(results.errors()["timeout"], 4);
        assert_eq!(results.absent, 6);
        let open = results.open.as_ref().expect("asked for");
        assert_eq!((open.refused, open.left), (10, 14));
        assert_eq!(results.series.len(), 2);
        assert_eq!(results.series[0].kinds[0].summary.done, 2_000);
        assert_eq!(results.series[0].kinds[0].summary.p99_us, 990);
        assert_eq!(results.series[1].errors, 6);
    }

    #[test]
    fn the_clients_of_all_processes_are_compared_in_a_closed_loop_only() {
        let closed = Results::new(&[measured(), measured()], 1_000, false).expect("packed here");
        assert_eq!(closed.clients, Shares::new([700, 301, 700, 301].into_iter()));
        let open = Results::new(&[measured()], 1_000, true).expect("packed here");
        assert_eq!(open.clients, None);
    }
}
