//! Scans for one table, which seek past the large partitions of other tables, and past folders.
//!
//! Keys are ordered by token first, so the tables that share their files are interleaved. A scan must step over each partition
//! key of another table, but not over each of its items.

use bytes::Bytes;
use quoit_ring::{HybridTime, TableId};

use super::PageRange;
use crate::codec;
use crate::engine::{Direction, Engine, Scope, Visit};
use crate::layout::{StoredKey, after_prefix, end_of_keys, foreign_prefix};
use crate::stored::Stored;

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
    PageRange { from, to, direction, folders }: PageRange<'_>,
    visit: &mut Visit<'_>,
) -> Option<Bytes> {
    let (mut previous, mut steps, mut seek) = (None, 0, None);
    let mut folder: Option<(Bytes, usize)> = None;
    engine.scan_in(Scope::Tables(&[table]), direction, from, end_of_keys(to), &mut |entry| {
        if let (Some(folders), Ok((key, sealed)), Direction::Ascending) =
            (folders, &entry, direction)
        {
            if let Some((prefix, skipped)) = folder.as_mut().filter(|(it, _)| key.starts_with(it)) {
                *skipped += 1;
                seek = (*skipped > STEPS_BEFORE_SEEK).then(|| after_prefix(prefix)).flatten();
                return seek.is_none();
            }
            folder = live_folder(key, sealed, folders).map(|prefix| (prefix, 0));
        }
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

/// The stored bytes that all keys in the folder of this one begin with; `None` if it is in no folder, or is not live.
fn live_folder(
    bytes: &Bytes,
    sealed: &Bytes,
    (start, delimiter): &(usize, Bytes),
) -> Option<Bytes> {
    let sort = StoredKey::from_bytes(bytes.clone()).ok().filter(|it| !it.is_out_of_line())?.sort();
    let rest = sort.get(*start..).filter(|_| !delimiter.is_empty())?;
    let at = rest.windows(delimiter.len()).position(|it| it == delimiter)?;
    let set = codec::decode(&Stored::open(bytes, sealed).ok()?.set).ok()?;
    set.is_live(HybridTime::ZERO)
        .then(|| bytes.slice(..bytes.len() - rest.len() + at + delimiter.len()))
}
