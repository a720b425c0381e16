//! The budget of file descriptors. A node that exceeded its limit could not open table files, so each use has a fixed share:
//!
//! | share | use |
//! |---|---|
//! | half | the shards, in equal parts: logs, ports, jobs, and the table files that stay open |
//! | a quarter, at most [`RESERVE_MAX`] | snapshots, backups, the audit log, threads, and connections that are being closed |
//! | the rest | HTTP connections |
//!
//! QUIC connections need no descriptors.

use quoit_ring::ShardCount;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// No process uses more descriptors than this, whatever the system allows.
const LIMIT_MAX: u64 = 1 << 20;
/// Maximum number of descriptors that belong neither to a shard nor to an HTTP connection.
const RESERVE_MAX: usize = 256;
/// Descriptors of a shard beside its open table files: for locks, the log, the port, the thread, and the files of jobs and reads.
const SHARD_FIXED: usize = 24;
/// Minimum number of table files that a shard keeps open. The cache of open files may round its size up to a multiple of this.
const TABLE_FILES_MIN: usize = 32;

/// Raises the soft limit of this process to its hard limit. The usual 1,024 exist only for programs that call `select`.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(LIMIT_MAX).min(LIMIT_MAX);
    if current.is_some_and(|current| current < wanted) {
        // If the system refuses, the budget follows the lower limit.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
}

/// The number of descriptors that a node may have open.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Descriptors(usize);

impl Descriptors {
    pub(crate) fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(LIMIT_MAX).min(LIMIT_MAX);
        Self(usize::try_from(limit).unwrap_or(usize::MAX))
    }

    /// Maximum number of HTTP connections. It does not depend on the shards, because HTTP starts before their number is known.
    pub(crate) fn connections(self) -> usize {
        self.0 / 2 - (self.0 / 4).min(RESERVE_MAX)
    }

    /// Maximum number of table files that one shard keeps open.
    pub(crate) fn table_files(self, shards: ShardCount) -> usize {
        let share = (self.0 / 2 / shards.get()).saturating_sub(SHARD_FIXED);
        (share / TABLE_FILES_MIN).max(1) * TABLE_FILES_MIN
    }

    /// Why the limit is too low for this number of shards, as text for operators.
    pub(crate) fn shortage(self, shards: ShardCount) -> Option<String> {
        let needed = 2 * shards.get() * (SHARD_FIXED + TABLE_FILES_MIN);
        (self.0 < needed).then(|| {
            format!(
                "{shards} shards need {needed} file descriptors, and the process may open {}: raise its hard limit \
                 (`LimitNOFILE`, `ulimit -Hn`), and restart the node",
                self.0
            )
        })
    }

    /// Logs the settings for which the limit is too low.
    pub(crate) fn warn(self, shards: ShardCount, connections_max: usize) {
        if let Some(shortage) = self.shortage(shards) {
            tracing::warn!("{shortage}");
        }
        if self.connections() < connections_max {
            tracing::warn!(
                limit = self.0,
                connections = self.connections(),
                "the limit of file descriptors allows fewer connections than http.connections_max: raise the hard limit"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_leave_a_reserve_unless_a_shortage_is_reported() {
        for limit in [64, 256, 1_000, 1_024, 4_096, 65_536] {
            let budget = Descriptors(limit);
            for shards in (0..=6).map(|bits| ShardCount::at_most(1 << bits)) {
                let of_shards =
                    shards.get() * (SHARD_FIXED + budget.table_files(shards).next_multiple_of(32));
                let fits = of_shards + budget.connections() + RESERVE_MAX.min(limit / 4) <= limit;
                assert_eq!(fits, budget.shortage(shards).is_none(), "{shards} shards in {limit}");
            }
        }
    }
}
