//! Reading the rows of local indexes (see `derived`).

use bytes::Bytes;
use quoit_ring::{Placement, TableId, Token};

use super::derived::source_of;
use super::{Reader, lock};
use crate::engine::{Direction, Scope};
use crate::layout::{StoredKey, after_prefix, rows_prefix};

/// A range of the rows that one partition key has in a local index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowSearch {
    /// The table with the items.
    pub table: TableId,
    /// The placement of the table.
    pub placement: Placement,
    /// The id of the index.
    pub index: TableId,
    /// The token of `partition`.
    pub token: Token,
    /// The partition key.
    pub partition: Bytes,
    /// The least row (included).
    pub from: Bytes,
    /// The upper bound (excluded); `None` for no bound.
    pub to: Option<Bytes>,
    /// The order of the rows. A descending search begins with the greatest row of the range.
    pub direction: Direction,
    /// Maximum number of rows.
    pub rows_max: usize,
    /// Approximate maximum size of the rows. The first row is returned whatever its size.
    pub bytes_max: usize,
}

impl Reader {
    /// Reads rows of a local index: the bytes of each row, and the sort key of its item. The second value tells whether more rows
    /// may follow. A row may be outdated, so compare it with its item.
    ///
    /// Returns `None` if rows may be missing in the result, because they are damaged or distrusted.
    pub fn index_rows(&self, search: &RowSearch) -> Option<(Vec<(Bytes, Bytes)>, bool)> {
        let token = search.token.0.to_be_bytes();
        // A loss begins an era, so the read is repeated if rows are lost after this check.
        self.with_trust(|trust| {
            let underived = lock(&self.shared.underived).clone();
            let is_trusted = underived.is_none_or(|it| !it.contains(search.token))
                && trust.covers_range(
                    &token,
                    after_prefix(&token).as_deref(),
                    Some(search.placement),
                );
            is_trusted.then(|| self.scan_index(search)).flatten()
        })
    }

    fn scan_index(&self, search: &RowSearch) -> Option<(Vec<(Bytes, Bytes)>, bool)> {
        let prefix = rows_prefix(search.token, search.table, search.index);
        let bound = |row: &Bytes| Bytes::from([&prefix[..], row].concat());
        let (from, to) = (bound(&search.from), search.to.as_ref().map(bound));
        let to = to.or_else(|| after_prefix(&prefix));
        let (mut rows, mut bytes, mut more, mut broken) = (Vec::new(), 0, false, false);
        if to.as_ref().is_some_and(|to| *to <= from) {
            return Some((rows, more));
        }
        let scope = Scope::Tables(&[search.table]);
        self.engine.scan_in(scope, search.direction, &from, to.as_deref(), &mut |entry| {
            let entry = entry.map_err(|error| self.note_damage(&error)).ok();
            let found = entry.and_then(|(at, value)| {
                let at = StoredKey::from_bytes(at).ok()?;
                Some((at.index_row()?.1.sort, source_of(&at, &value)?))
            });
            let Some((row, item)) = found else {
                broken = true;
                return false;
            };
            // Another partition key may have the same token.
            if item.partition() != search.partition {
                return true;
            }
            bytes += row.len() + item.sort().len();
            more = rows.len() >= search.rows_max || (!rows.is_empty() && bytes > search.bytes_max);
            if !more {
                rows.push((row, item.sort()));
            }
            !more
        });
        (!broken).then_some((rows, more))
    }
}
