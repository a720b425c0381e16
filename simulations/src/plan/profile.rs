//! Profiles: which runs the simulator draws from its seeds.

use super::Kind;

/// A selection of runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// The ordinary runs: each draws its features independently.
    Wide,
    /// Runs that concentrate on one subject each; the seed decides which.
    Swarm,
    /// Short runs with a mix of everything, on at most five nodes.
    Small,
    /// Runs of one kind only.
    Only(Kind),
    /// Five nodes, N=3, no faults, heavy load: measures the speed of the simulator.
    Calm,
    /// Five nodes, N=3, faults, 50 operations per second: measures long runs.
    Endurance {
        /// Length of the run in virtual minutes.
        minutes: u64,
    },
}

impl Profile {
    /// Whether the profile is for measurements, which need the same cluster for every seed.
    pub(super) fn is_measured(self) -> bool {
        matches!(self, Self::Calm | Self::Endurance { .. })
    }
}
