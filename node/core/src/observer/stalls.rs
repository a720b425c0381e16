//! The work that waits for a hidden key without a majority. Clients cannot see such keys, so errors and the status name them.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_ring::TableId;

use crate::cluster::Cluster;
use crate::time::Instant;
use crate::turn::Turn;

/// For how long a stall is reported at most, in milliseconds. The due job meets it again before that.
const REPORTED_MS: u64 = 40_000;

/// What the hidden key is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stall {
    Decision,
    /// The state or the present batch of a lane.
    Lane,
    Entry,
}

/// The latest stall of each kind in each table, with the table and the partition key that it waits for.
#[derive(Default)]
pub(crate) struct Stalls(BTreeMap<(TableId, Stall), (TableId, Bytes, Instant)>);

impl Stall {
    /// If the hidden key has no majority: notes that for the status of `table`, and returns the end of a sentence that says so.
    pub(crate) fn find(
        self,
        table: TableId,
        (hidden, partition): (TableId, &Bytes),
        turn: &mut Turn<'_>,
    ) -> Option<String> {
        let outage = turn.cluster.outage(hidden, partition)?;
        let (now, stalls) = (turn.instant(), &mut turn.observer.stalls.0);
        stalls.retain(|_, (.., noted)| now.ms_since(*noted) < REPORTED_MS);
        stalls.insert((table, self), (hidden, Bytes::copy_from_slice(partition), now));
        Some(outage)
    }
}

impl Stalls {
    pub(crate) fn problems(&self, cluster: &Cluster, now: Instant) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |((table, stall), (hidden, partition, noted))| {
            let outage = cluster.outage(*hidden, partition).filter(|_| now.ms_since(*noted) < REPORTED_MS)?;
            let name = &cluster.table(*table)?.name;
            let cause = match stall {
                Stall::Decision => format!("keys of the table {name} are held by a transaction whose decision"),
                Stall::Lane => format!("a lane of the table {name} has stopped, so its busy keys will refuse writes: its log"),
                Stall::Entry => format!("keys of the table {name} publish nothing, and will refuse writes: their index entry"),
            };
            Some(format!("{cause} {outage}; start these nodes, or remove them if they are lost"))
        })
    }
}
