//! Counts clients' requests for each table and for each part of the ring, since the start. A rate is the difference
//! between two reports. Counting costs a request one search in a small map.

use std::collections::BTreeMap;

use quoit_protocol::quota::Exceeded;
use quoit_protocol::status::{RING_PARTS, ring_part_counter, table_counter};
use quoit_ring::{ClusterRecord, TableId, Token};

/// The numbers of requests. A page of a scan counts as one read.
#[derive(Debug)]
pub(crate) struct Load {
    /// The number of reads and the number of writes, by table.
    tables: BTreeMap<TableId, [u64; 2]>,
    /// The number of requests for each of the equal parts of the ring.
    parts: [u64; RING_PARTS],
    /// The number of requests that were refused for a quota.
    refusals: BTreeMap<(TableId, Exceeded), u64>,
}

impl Default for Load {
    fn default() -> Self {
        Self { tables: BTreeMap::new(), parts: [0; RING_PARTS], refusals: BTreeMap::new() }
    }
}

impl Load {
    /// Counts a client's request. The table must be in the current cluster record.
    pub(crate) fn note(&mut self, table: TableId, token: Token, is_write: bool) {
        self.tables.entry(table).or_default()[usize::from(is_write)] += 1;
        let part = token.0 >> (u64::BITS - RING_PARTS.trailing_zeros());
        self.parts[usize::try_from(part).expect("a few bits are left")] += 1;
    }

    /// Counts a request that has exceeded the quota of a table.
    pub(crate) fn note_refusal(&mut self, table: TableId, exceeded: Exceeded) {
        *self.refusals.entry((table, exceeded)).or_default() += 1;
    }

    /// The counts of [`Load::note_refusal`] with their names.
    pub(crate) fn named_refusals(&self) -> impl Iterator<Item = (String, u64)> {
        self.refusals.iter().map(|((table, exceeded), count)| (exceeded.counter(*table), *count))
    }

    /// Forgets dropped tables, whose ids are never used again.
    pub(crate) fn forget_dropped(&mut self, record: &ClusterRecord) {
        self.tables.retain(|table, _| !record.is_dropped(*table));
        self.refusals.retain(|(table, _), _| !record.is_dropped(*table));
    }

    /// The counts with their names. Counts of 0 are left out.
    pub(crate) fn named(&self) -> Vec<(String, u64)> {
        let tables = self.tables.iter().flat_map(|(table, counts)| {
            [false, true]
                .map(|is_write| (table_counter(*table, is_write), counts[usize::from(is_write)]))
        });
        let parts = self.parts.iter().enumerate();
        let parts = parts.map(|(part, count)| (ring_part_counter(part), *count));
        tables.chain(parts).filter(|(_, count)| *count > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_table_and_by_part_of_the_ring() {
        let mut load = Load::default();
        assert!(load.named().is_empty());
        load.note(TableId(2), Token(0), false);
        load.note(TableId(2), Token(u64::MAX), true);
        load.note(TableId(7), Token(u64::MAX), true);
        let counted = [("table_2_reads", 1), ("table_2_writes", 1), ("table_7_writes", 1)];
        let counted = counted.into_iter().chain([("ring_part_0", 1), ("ring_part_63", 2)]);
        let counted: Vec<_> = counted.map(|(name, count)| (name.to_owned(), count)).collect();
        assert_eq!(load.named(), counted);
    }
}
