//! The recorder: adds lines to the history with their index and time while the test runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crate::checker::is_observation;
use crate::history::{Dot, Kind, OPERATIONS_MAX, Operation, Process, Value};

/// Name of the nemesis operation that records the offsets of the nodes' clocks, in milliseconds.
pub(crate) const CLOCKS: &str = "clocks";

/// The history of a running test. Clones are cheap and share it.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    started: Instant,
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug, Default)]
struct Inner {
    history: Vec<Operation>,
    /// Number of the workload's lines by kind.
    counts: BTreeMap<&'static str, u64>,
    /// The index of the invocation of each repeated call, by its name.
    repeated: BTreeMap<u64, usize>,
    /// Description of the active fault.
    fault: String,
    /// The clock offsets that were recorded last, in milliseconds.
    clocks: Vec<i64>,
}

/// The optional fields of a line. See [`Operation`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Details {
    pub(crate) error: Option<String>,
    pub(crate) written: Option<u64>,
    pub(crate) dot: Option<Dot>,
    pub(crate) node: Option<i64>,
    pub(crate) actors: Vec<String>,
}

impl Details {
    /// Details with an error alone.
    pub(crate) fn of(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }
}

impl Recorder {
    pub(crate) fn start() -> Self {
        Self { started: Instant::now(), inner: Arc::default() }
    }

    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Adds a line. Record an invocation before its request is sent and a completion after its answer
    /// has arrived. Then the order of the lines is that of real time, on which the checkers rely.
    pub(crate) fn record(
        &self,
        process: Process,
        kind: Kind,
        f: &str,
        value: Value,
        details: Details,
    ) {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        if inner.history.len() >= OPERATIONS_MAX {
            return;
        }
        let Details { error, written, dot, node, actors } = details;
        let (index, time) = (inner.history.len(), self.now_ns());
        if process != Process::Nemesis && !is_observation(f) {
            *inner.counts.entry(kind.name()).or_default() += 1;
        }
        let f = f.to_owned();
        inner.history.push(Operation {
            index,
            time,
            process,
            kind,
            f,
            value,
            error,
            written,
            dot,
            node,
            actors,
        });
    }

    /// Adds a line of the nemesis. From then on `fault` is shown as the active fault.
    pub(crate) fn nemesis(&self, f: &str, what: &str, fault: &str) {
        self.record(Process::Nemesis, Kind::Info, f, Value::from(what), Details::default());
        fault.clone_into(&mut self.inner.lock().unwrap_or_else(PoisonError::into_inner).fault);
    }

    /// Adds the line with which a fault begins, or a step of a fault.
    pub(crate) fn fault_begins(&self, description: &str) {
        self.nemesis("start", description, description);
    }

    /// Adds a line with the offsets of the nodes' clocks, in milliseconds, if they have changed.
    pub(crate) fn clocks(&self, offsets_ms: &[i64]) {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        inner.clocks.resize(offsets_ms.len(), 0);
        if inner.clocks == offsets_ms {
            return;
        }
        inner.clocks.copy_from_slice(offsets_ms);
        drop(inner);
        let of = |(at, offset): (usize, &i64)| (format!("n{}", at + 1), Value::Int(*offset));
        let offsets = Value::Map(offsets_ms.iter().enumerate().map(of).collect());
        self.record(Process::Nemesis, Kind::Info, CLOCKS, offsets, Details::default());
    }

    /// The number of the workload's lines by kind, and the active fault.
    pub(crate) fn progress(&self) -> (BTreeMap<&'static str, u64>, String) {
        let inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        (inner.counts.clone(), inner.fault.clone())
    }

    /// Notes that the running operation of a process has repeated the call with this name.
    pub(crate) fn note_repeated(&self, process: Process, name: u64) {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let index = inner.history.iter().rposition(|line| line.process == process);
        inner.repeated.extend(index.map(|index| (name, index)));
    }

    /// The history in which the calls with these names may be made again.
    pub(crate) fn history_with_doubts(&self, names: &[u64]) -> Vec<Operation> {
        let inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let mut history = inner.history.clone();
        crate::sdk::doubts::allow(&mut history, &inner.repeated, names);
        history
    }

    /// The history so far.
    pub(crate) fn history(&self) -> Vec<Operation> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner).history.clone()
    }
}
