//! Scans for one table, which seek past the large partitions of other tables.
//!
//! Keys are ordered by token first, so the tables that share their files are interleaved. A scan must step over each partition
//! key of another table, but not over each of its items.

use bytes::Bytes;
use quoit_ring::TableId;

use super::PageRange;
use crate::engine::{Direction, Engine, Scope, Visit};
use crate::layout::{after_prefix, end_of_keys, foreign_prefix};

/// Number of entries of another table's partition after which a scan seeks past the rest. A seek begins anew in each
/// file, so it costs as much as many steps.
const STEPS_BEFORE_SEEK: usize = 64;

/// Like [`Engine::scan_in`], but may leave out entries that are no sets of `table`. After a seek the scan sees a later
/// moment, but it never visits a key twice.
pub(super) fn scan_table(
    engine: &dyn Engine,
    table: TableId,
    range: PageRange<'_>,
    visit: &mut Visit<'_>,
) {
    let mut seek = scan_until_seek(engine, table, range, visit);
    // The loop ends, because each seek makes the range shorter.
    while let Some(bound) = seek {
        let rest = match range.direction {
            Direction::Ascending => PageRange { from: &bound, ..range },
            Direction::Descending => PageRange { to: Some(&bound), ..range },
        };
        seek = scan_until_seek(engine, table, rest, visit);
    }
}

/// Returns the bound at which the scan goes on; `None` if it has ended.
fn scan_until_seek(
    engine: &dyn Engine,
    table: TableId,
    PageRange { from, to, direction }: PageRange<'_>,
    visit: &mut Visit<'_>,
) -> Option<Bytes> {
    let (mut previous, mut steps, mut seek) = (None, 0, None);
    engine.scan_in(Scope::Tables(&[table]), direction, from, end_of_keys(to), &mut |entry| {
        let prefix = entry.as_ref().ok().and_then(|(key, _)| foreign_prefix(key, table));
        steps = if prefix == previous { steps + 1 } else { 1 };
        previous = prefix;
        let Some(prefix) = prefix.filter(|_| steps > STEPS_BEFORE_SEEK) else {
            return visit(entry);
        };
        seek = match direction {
            Direction::Ascending => after_prefix(&prefix),
            Direction::Descending => Some(Bytes::copy_from_slice(&prefix)),
        };
        false
    });
    seek
}
