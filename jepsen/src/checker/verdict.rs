//! The result of a check: anomalies with their proofs, and remarks.

use std::collections::BTreeMap;

/// Maximum number of anomalies of one kind that are kept with their lines. Further ones are only
/// counted.
pub(super) const EXAMPLES_MAX: usize = 20;

/// A violation of the model, with its proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Anomaly {
    /// The kind of anomaly, such as `lost`. Reports and `results.json` use this text, so it stays as it
    /// is.
    pub(crate) name: &'static str,
    /// Whether the model permits this anomaly. It is then counted and shown, but the history stays
    /// valid.
    pub(crate) is_allowed: bool,
    pub(crate) key: i64,
    pub(crate) message: String,
    /// Indexes of the history's lines that prove the anomaly.
    pub(crate) operations: Vec<usize>,
}

/// A transaction in a cycle of dependencies, and why it must precede the next one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    /// The name and the steps of the transaction.
    pub(crate) transaction: String,
    /// `ww`, `wr`, `rw` or `rt`, as in Elle.
    pub(crate) dependency: &'static str,
    pub(crate) reason: String,
}

/// The result of checking a history.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// At most [`EXAMPLES_MAX`] anomalies of each kind.
    pub(crate) anomalies: Vec<Anomaly>,
    /// The cycles of the anomalies that have one, by their positions in `anomalies`.
    cycles: BTreeMap<usize, Vec<Link>>,
    /// Number of anomalies by kind and by whether the model allows them.
    pub(crate) counts: BTreeMap<(&'static str, bool), usize>,
    /// Number of acknowledged elements for which no read began after the acknowledgement: their loss
    /// could not have been noticed.
    pub(super) never_read: usize,
    /// Remarks for the reader of the report: what was checked, and what could not be.
    pub(crate) notes: Vec<String>,
}

impl Verdict {
    /// Whether the model allows every anomaly that was found.
    pub(crate) fn is_valid(&self) -> bool {
        self.counts.keys().all(|(_, is_allowed)| *is_allowed)
    }

    /// The cycle of the anomaly at this position. It is empty if the anomaly is no cycle.
    pub(crate) fn cycle(&self, anomaly: usize) -> &[Link] {
        self.cycles.get(&anomaly).map_or(&[], Vec::as_slice)
    }

    /// Adds an anomaly that the model does not allow. `operations` are the lines that prove it.
    pub(super) fn report(
        &mut self,
        name: &'static str,
        key: i64,
        message: String,
        operations: Vec<usize>,
    ) {
        self.add(Anomaly { name, is_allowed: false, key, message, operations });
    }

    pub(super) fn add_cycle(&mut self, anomaly: Anomaly, cycle: Vec<Link>) {
        let position = self.anomalies.len();
        self.add(anomaly);
        if self.anomalies.len() > position {
            self.cycles.insert(position, cycle);
        }
    }

    pub(super) fn add(&mut self, mut anomaly: Anomaly) {
        anomaly.operations.sort_unstable();
        anomaly.operations.dedup();
        let count = self.counts.entry((anomaly.name, anomaly.is_allowed)).or_default();
        *count += 1;
        if *count <= EXAMPLES_MAX {
            self.anomalies.push(anomaly);
        }
    }
}
