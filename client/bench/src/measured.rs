//! The measurements of one process: latencies by kind of operation, errors, and a series of intervals.
//!
//! Histograms are sent between processes in HdrHistogram's V2 encoding, in base64, so that those of several
//! processes can be added without loss.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer, V2Serializer};
use serde::{Deserialize, Serialize};

use crate::workload::Kind;

/// Maximum latency that the histograms distinguish, in microseconds: a minute. Longer ones count as this one.
const LATENCY_US_MAX: u64 = 60_000_000;
/// Number of significant digits of latencies in the histograms.
const DIGITS: u8 = 3;
/// Maximum number of intervals in a series. The last one includes everything later.
pub(crate) const INTERVALS_MAX: usize = 2_000;

/// Returns an empty histogram for latencies in microseconds.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS).expect("the bounds are in range")
}

/// A histogram in HdrHistogram's V2 encoding, in base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PackedHistogram(String);

/// Error for a histogram from another process that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a histogram is not what this program writes")]
pub(crate) struct UnpackError;

impl PackedHistogram {
    pub(crate) fn new(histogram: &Histogram<u64>) -> Self {
        let mut bytes = Vec::new();
        V2Serializer::new()
            .serialize(histogram, &mut bytes)
            .expect("memory takes it, and no count reaches 2^63");
        Self(STANDARD.encode(bytes))
    }

    /// Adds this histogram to `sum`.
    pub(crate) fn add_to(&self, sum: &mut Histogram<u64>) -> Result<(), UnpackError> {
        let bytes = STANDARD.decode(&self.0).map_err(|_| UnpackError)?;
        let histogram: Histogram<u64> =
            Deserializer::new().deserialize(&mut bytes.as_slice()).map_err(|_| UnpackError)?;
        sum.add(&histogram).map_err(|_| UnpackError)
    }
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperationResult {
    /// The operation was done.
    Done(OperationCounts),
    /// The operation was certainly not done, or returned no answer. Contains the reason.
    Failed(&'static str),
    /// It is unknown whether the operation was done. Contains the reason.
    Unknown(&'static str),
}

/// The counts that an operation adds to the results, beside its latency.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct OperationCounts {
    /// Number of reads that found no value. These reads count as done.
    pub(crate) absent: u64,
    /// Number of items that a scan returned.
    pub(crate) items: u64,
    /// Number of times that an update was repeated because another writer had changed the key.
    pub(crate) rounds_more: u64,
}

/// The times of an operation: when it was due, when it started and when it ended, in nanoseconds since the
/// start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Times {
    pub(crate) intended_ns: u64,
    pub(crate) started_ns: u64,
    pub(crate) ended_ns: u64,
}

/// The counts of a run that is still in progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// How long the measurement has lasted, in milliseconds; 0 during the warm-up.
    pub(crate) ms: u64,
    /// Number of operations that were done.
    pub(crate) done: u64,
    /// Number of operations that failed or whose outcome is unknown.
    pub(crate) errors: u64,
}

/// The measurements of one process. Latencies are in microseconds, and only of operations that were done.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// Time from the end of the warm-up to the end of the last operation.
    pub(crate) seconds: f64,
    pub(crate) kinds: BTreeMap<Kind, MeasuredKind>,
    /// In an open loop: time from the intended start of each operation to its actual start.
    pub(crate) waited: PackedHistogram,
    pub(crate) absent: u64,
    pub(crate) items: u64,
    pub(crate) rounds_more: u64,
    /// In an open loop: number of operations that were not started because the backlog was full.
    pub(crate) refused: u64,
    /// In an open loop: number of operations that still waited at the end.
    pub(crate) left: u64,
    /// Number of operations that each slot has done.
    pub(crate) done_by_slot: Vec<u64>,
    /// Each operation belongs to the interval in which it ended.
    pub(crate) intervals: Vec<MeasuredInterval>,
}

/// The measurements of one kind of operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct MeasuredKind {
    pub(crate) latencies: PackedHistogram,
    /// Number of operations that were certainly not done, by reason.
    pub(crate) failed: BTreeMap<String, u64>,
    /// Number of operations whose outcome is unknown, by reason.
    pub(crate) unknown: BTreeMap<String, u64>,
}

/// The measurements of one interval.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct MeasuredInterval {
    pub(crate) kinds: BTreeMap<Kind, PackedHistogram>,
    /// Number of operations that failed or whose outcome is unknown.
    pub(crate) errors: u64,
}

/// Records operations as they end.
#[derive(Debug)]
pub(crate) struct Recorder {
    measured_from_ns: u64,
    interval_ns: u64,
    kinds: BTreeMap<Kind, RecordedKind>,
    waited: Histogram<u64>,
    extra: OperationCounts,
    intervals: Vec<MeasuredInterval>,
    /// Number of errors in the current interval.
    errors: u64,
}

#[derive(Debug)]
struct RecordedKind {
    total: Histogram<u64>,
    /// Latencies in the current interval.
    interval: Histogram<u64>,
    failed: BTreeMap<&'static str, u64>,
    unknown: BTreeMap<&'static str, u64>,
}

impl RecordedKind {
    fn new() -> Self {
        Self {
            total: histogram(),
            interval: histogram(),
            failed: BTreeMap::new(),
            unknown: BTreeMap::new(),
        }
    }
}

impl Recorder {
    /// Creates a recorder that ignores operations that were started before `measured_from_ns`. Those that were only due by then count:
    /// under overload, the backlog has no others.
    pub(crate) fn new(measured_from_ns: u64, interval_ns: u64) -> Self {
        assert!(interval_ns > 0, "time is cut into intervals");
        Self {
            measured_from_ns,
            interval_ns,
            kinds: BTreeMap::new(),
            waited: histogram(),
            extra: OperationCounts::default(),
            intervals: Vec::new(),
            errors: 0,
        }
    }

    /// Records an operation that has ended. Returns whether it counts as done in the measurement.
    pub(crate) fn record(&mut self, kind: Kind, times: Times, ended: OperationResult) -> bool {
        if times.started_ns < self.measured_from_ns {
            return false;
        }
        self.pack_intervals_before(times.ended_ns);
        let recorded = self.kinds.entry(kind).or_insert_with(RecordedKind::new);
        match ended {
            OperationResult::Done(extra) => {
                self.extra.absent += extra.absent;
                self.extra.items += extra.items;
                self.extra.rounds_more += extra.rounds_more;
                let latency_us = times.ended_ns.saturating_sub(times.intended_ns) / 1_000;
                recorded.total.saturating_record(latency_us);
                recorded.interval.saturating_record(latency_us);
            }
            OperationResult::Failed(reason) => {
                *recorded.failed.entry(reason).or_default() += 1;
                self.errors += 1;
            }
            OperationResult::Unknown(reason) => {
                *recorded.unknown.entry(reason).or_default() += 1;
                self.errors += 1;
            }
        }
        let waited_us = times.started_ns.saturating_sub(times.intended_ns) / 1_000;
        self.waited.saturating_record(waited_us);
        matches!(ended, OperationResult::Done(_))
    }

    /// Returns the number of operations that were done.
    fn done(&self) -> u64 {
        self.kinds.values().map(|kind| kind.total.len()).sum()
    }

    /// Returns the counts so far.
    pub(crate) fn tally(&self, now_ns: u64) -> Tally {
        let counts =
            self.kinds.values().flat_map(|kind| kind.failed.values().chain(kind.unknown.values()));
        Tally {
            ms: now_ns.saturating_sub(self.measured_from_ns) / 1_000_000,
            done: self.done(),
            errors: counts.sum(),
        }
    }

    /// Returns the measurements, after the last operation has ended at `ended_ns`. The recorder does not know the
    /// slots, so the caller adds `done_by_slot`.
    pub(crate) fn finish(mut self, ended_ns: u64, refused: u64, left: u64) -> Measured {
        self.pack_intervals_before(ended_ns);
        let last = self.pack_interval();
        if !last.kinds.is_empty() || last.errors > 0 {
            self.intervals.push(last);
        }
        let names = |counts: BTreeMap<&'static str, u64>| {
            counts.into_iter().map(|(reason, count)| (reason.to_owned(), count)).collect()
        };
        let kinds = self.kinds.into_iter().map(|(kind, recorded)| {
            let latencies = PackedHistogram::new(&recorded.total);
            let (failed, unknown) = (names(recorded.failed), names(recorded.unknown));
            (kind, MeasuredKind { latencies, failed, unknown })
        });
        Measured {
            seconds: ended_ns.saturating_sub(self.measured_from_ns) as f64 / 1e9,
            kinds: kinds.collect(),
            waited: PackedHistogram::new(&self.waited),
            absent: self.extra.absent,
            items: self.extra.items,
            rounds_more: self.extra.rounds_more,
            refused,
            left,
            done_by_slot: Vec::new(),
            intervals: self.intervals,
        }
    }

    /// Encodes the current interval, and empty ones after it, until the interval of `now_ns` is the current
    /// one.
    fn pack_intervals_before(&mut self, now_ns: u64) {
        let number = now_ns.saturating_sub(self.measured_from_ns) / self.interval_ns;
        let number = usize::try_from(number).unwrap_or(usize::MAX).min(INTERVALS_MAX - 1);
        while self.intervals.len() < number {
            let packed = self.pack_interval();
            self.intervals.push(packed);
        }
    }

    fn pack_interval(&mut self) -> MeasuredInterval {
        let mut packed =
            MeasuredInterval { kinds: BTreeMap::new(), errors: std::mem::take(&mut self.errors) };
        for (kind, recorded) in &mut self.kinds {
            if !recorded.interval.is_empty() {
                packed.kinds.insert(*kind, PackedHistogram::new(&recorded.interval));
                recorded.interval.reset();
            }
        }
        packed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn times(intended_ns: u64, started_ns: u64, ended_ns: u64) -> Times {
        Times { intended_ns, started_ns, ended_ns }
    }

    fn unpacked(packed: &PackedHistogram) -> Histogram<u64> {
        let mut sum = histogram();
        packed.add_to(&mut sum).expect("packed here");
        sum
    }

    #[test]
    fn the_backlog_of_the_warm_up_counts_once_it_is_started() {
        let mut recorder = Recorder::new(SECOND, SECOND);
        let late = times(0, 2 * SECOND, 3 * SECOND);
        assert!(recorder.record(
            Kind::Put,
            late,
            OperationResult::Done(OperationCounts::default())
        ));
        recorder.record(Kind::Put, late, OperationResult::Failed("overloaded"));
        assert_eq!(recorder.tally(3 * SECOND), Tally { ms: 2_000, done: 1, errors: 1 });
    }

    #[test]
    fn only_what_was_done_after_the_warm_up_has_a_latency_from_its_intended_start() {
        let mut recorder = Recorder::new(SECOND, SECOND);
        let done =
            OperationResult::Done(OperationCounts { absent: 1, ..OperationCounts::default() });
        assert!(!recorder.record(Kind::Get, times(0, SECOND - 1, 2 * SECOND), done));
        assert!(recorder.record(
            Kind::Get,
            times(SECOND, SECOND + 250_000, SECOND + 750_000),
            done
        ));
        recorder.record(Kind::Put, times(SECOND, SECOND, 95 * SECOND), done);
        let failed = OperationResult::Failed("timeout");
        assert!(!recorder.record(Kind::Put, times(SECOND, SECOND, 2 * SECOND), failed));
        recorder.record(
            Kind::Put,
            times(SECOND, SECOND, 2 * SECOND),
            OperationResult::Unknown("lost"),
        );
        assert_eq!(recorder.tally(3 * SECOND), Tally { ms: 2_000, done: 2, errors: 2 });
        assert_eq!(recorder.tally(SECOND / 2).ms, 0);
        let measured = recorder.finish(95 * SECOND, 3, 4);
        assert_eq!(unpacked(&measured.kinds[&Kind::Get].latencies).max(), 750);
        assert!(unpacked(&measured.kinds[&Kind::Put].latencies).max() >= LATENCY_US_MAX);
        assert_eq!(unpacked(&measured.waited).max(), 250);
        assert_eq!(measured.absent, 2);
        let put = &measured.kinds[&Kind::Put];
        assert_eq!(put.failed, BTreeMap::from([("timeout".to_owned(), 1)]));
        assert_eq!(put.unknown, BTreeMap::from([("lost".to_owned(), 1)]));
        assert_eq!((measured.refused, measured.left), (3, 4));
        assert!((measured.seconds - 94.0).abs() < 1e-9);
    }

    #[test]
    fn operations_belong_to_the_interval_that_they_ended_in() {
        let mut recorder = Recorder::new(0, SECOND);
        let done = OperationResult::Done(OperationCounts::default());
        recorder.record(Kind::Get, times(0, 0, SECOND / 2), done);
        recorder.record(Kind::Get, times(0, 0, 3 * SECOND), done);
        // This operation ended earlier than another one that was recorded before it. It still counts.
        recorder.record(Kind::Get, times(0, 0, 3 * SECOND - 1), done);
        recorder.record(Kind::Get, times(0, 0, 4 * SECOND), OperationResult::Failed("timeout"));
        let measured = recorder.finish(4 * SECOND + 1, 0, 0);
        let counts: Vec<u64> = measured
            .intervals
            .iter()
            .map(|interval| interval.kinds.values().map(|packed| unpacked(packed).len()).sum())
            .collect();
        assert_eq!(counts, [1, 0, 0, 2, 0]);
        assert_eq!(measured.intervals[4].errors, 1);
    }

    #[test]
    fn a_series_has_a_bound() {
        let mut recorder = Recorder::new(0, 1);
        for ended_ns in [1, SECOND, 2 * SECOND] {
            recorder.record(
                Kind::Get,
                times(0, 0, ended_ns),
                OperationResult::Done(OperationCounts::default()),
            );
        }
        let measured = recorder.finish(2 * SECOND, 0, 0);
        assert_eq!(measured.intervals.len(), INTERVALS_MAX);
        let last = measured.intervals.last().expect("some");
        assert_eq!(unpacked(&last.kinds[&Kind::Get]).len(), 2);
    }

    #[test]
    fn measurements_are_the_same_after_they_were_sent_to_another_process() {
        let mut recorder = Recorder::new(0, SECOND);
        let done =
            OperationResult::Done(OperationCounts { rounds_more: 2, ..OperationCounts::default() });
        recorder.record(Kind::ReadModifyWrite, times(0, 0, 5_000_000), done);
        let measured = recorder.finish(SECOND / 2, 0, 0);
        let line = serde_json::to_string(&measured).expect("it has a JSON form");
        assert!(line.contains("\"read-modify-write\""), "{line}");
        assert_eq!(serde_json::from_str::<Measured>(&line).expect("as written"), measured);
        for damaged in ["", "AAAA", "%"] {
            assert_eq!(PackedHistogram(damaged.into()).add_to(&mut histogram()), Err(UnpackError));
        }
    }
}
