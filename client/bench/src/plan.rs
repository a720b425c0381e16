//! The plan of a run: which operations, on which keys, and for how long.

use serde::{Deserialize, Serialize};

use crate::arrivals::OpenLoop;
use crate::keys::KeySpace;
use crate::values::Values;
use crate::workload::Workload;

/// The plan of a run in one process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) task: Task,
    pub(crate) keys: KeySpace,
    pub(crate) values: Values,
    pub(crate) in_flight: usize,
    pub(crate) limit: Limit,
    /// The settings of an open loop; `None` in a closed loop.
    pub(crate) open_loop: Option<OpenLoop>,
    pub(crate) interval_ms: u64,
    pub(crate) seed: u64,
}

/// The operations of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Task {
    /// The operations of a workload.
    Workload(Workload),
    /// One write of each key, in order.
    Load,
}

/// Determines when a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Limit {
    /// After a warm-up that is not measured, and a time that is measured, both in seconds. Operations that are
    /// in flight at the end are finished and counted.
    Seconds { warm_up: u64, measured: u64 },
    /// After this number of operations.
    Operations(u64),
}

impl Limit {
    /// Returns when the measurement begins and ends, in nanoseconds since the start.
    pub(crate) fn bounds_ns(self) -> (u64, Option<u64>) {
        const SECOND: u64 = 1_000_000_000;
        match self {
            Self::Seconds { warm_up, measured } => {
                (warm_up * SECOND, Some((warm_up + measured) * SECOND))
            }
            Self::Operations(_) => (0, None),
        }
    }
}
