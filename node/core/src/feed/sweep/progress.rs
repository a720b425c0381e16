//! The progress of a sweep, which its sweeper stores in the table's log, so that another node can continue.
//!
//! ```text
//! partition key u32 table; sort key u8 kind of the sweep, for one of several shards also u8 count and u8 index;
//! value: `Progress` in MessagePack
//! ```
//! Each stored progress is true by itself. So sweepers write it without a condition: if a late write wins, work is only repeated.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_protocol::{Key, decode};
use quoit_ring::tracking::{Sweep, SweepKind};
use quoit_ring::{Epoch, ShardId, TableId, Token};
use serde::{Deserialize, Serialize};

/// How far a sweep has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) sweep: Sweep,
    /// The epoch in which the first sweeper began.
    pub(super) began: Epoch,
    /// Stored bytes of the first key that is not swept.
    pub(super) from: Bytes,
    /// For each index: the number of swept values that are too long for an entry.
    pub(super) omitted: BTreeMap<TableId, u64>,
}

impl Progress {
    pub(super) fn new(sweep: Sweep, shard: ShardId, began: Epoch) -> Self {
        let from = Bytes::copy_from_slice(&shard.first_token().0.to_be_bytes());
        Self { sweep, began, from, omitted: BTreeMap::new() }
    }

    /// The token at which the sweep goes on.
    pub(super) fn token(&self) -> Token {
        Token(self.from.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)))
    }

    pub(super) fn key(&self, table: TableId, shard: ShardId) -> Key {
        let mut sort = vec![match self.sweep.kind {
            SweepKind::Prepare => 0,
            SweepKind::Feed => 1,
            SweepKind::Indexes => 2,
            SweepKind::Drain => 3,
            SweepKind::Rows => 4,
        }];
        if !shard.is_whole() {
            sort.extend([shard.count().get(), shard.index()].map(|it| it.to_le_bytes()[0]));
        }
        Key { partition: partition(table), sort: sort.into() }
    }

    pub(super) fn encode(&self) -> Bytes {
        rmp_serde::to_vec(self).expect("plain data always encodes into memory").into()
    }

    /// The stored progress of this sweep; `None` if the value is that of an earlier sweep, or no progress at all.
    pub(super) fn decode(value: &[u8], sweep: Sweep) -> Option<Self> {
        decode(value).ok().filter(|it: &Self| it.sweep == sweep && it.began >= sweep.since)
    }
}

/// Checks a value in a log as the progress of a sweep, for [`crate::messages::decoding`].
pub(crate) fn check_decoding(value: &[u8]) {
    let Ok(progress) = decode::<Progress>(value) else { return };
    let again = Progress::decode(&progress.encode(), progress.sweep);
    let is_possible = progress.began >= progress.sweep.since;
    assert_eq!(again.as_ref().map(Progress::token), is_possible.then(|| progress.token()));
    assert_eq!(again, is_possible.then_some(progress), "what is written reads back");
}

/// The partition key of the progress of a table's sweeps. It is shorter than those of lanes and batches.
pub(super) fn partition(table: TableId) -> Bytes {
    Bytes::copy_from_slice(&table.0.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SWEEP: Sweep = Sweep { kind: SweepKind::Indexes, since: Epoch(7) };

    proptest! {
        #[test]
        fn only_the_same_sweep_continues_from_a_stored_progress(from: Vec<u8>, count: u64) {
            let omitted = BTreeMap::from([(TableId(3), count)]);
            let progress = Progress { from: from.into(), omitted, ..Progress::new(SWEEP, ShardId::WHOLE, Epoch(9)) };
            let value = progress.encode();
            prop_assert_eq!(Progress::decode(&value, Sweep { since: Epoch(8), ..SWEEP }), None);
            prop_assert!((0..value.len()).all(|end| Progress::decode(&value[..end], SWEEP).is_none()));
            prop_assert_eq!(Progress::decode(&value, SWEEP), Some(progress));
        }
    }
}
