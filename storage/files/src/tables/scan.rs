//! Scans: the entries of the memtables, merged with those of the files.

use std::ops::Bound;

use bytes::Bytes;
use lsm_tree::{AbstractTree, Guard as _, SeqNo, Slice};
use quoit_storage::engine::{Direction, EngineError};

use super::Tables;
use super::failure::contained;
use super::memtable::{Entry, Merged};
use super::view::into_bytes;

/// Gets a key and its value, and returns whether the scan goes on.
type Visit<'a> = dyn FnMut(Bytes, Bytes) -> bool + 'a;

impl Tables {
    /// Does the work of [`Engine::scan_in`](quoit_storage::engine::Engine::scan_in), but returns the error that ends it.
    pub(super) fn visit_range(
        &self,
        direction: Direction,
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let range = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        let start = match direction {
            Direction::Ascending => Some(from),
            Direction::Descending => to,
        };
        // Keeps the files of the scan from being deleted as leftovers.
        let _reading = self.views.reading();
        // The loop ends: another round is needed only if a memtable was closed during the last one. The files may then
        // be newer than the memtables of the view.
        let (memtables, mut files) = loop {
            let view = self.views.current();
            let files = contained(|| Ok(self.tree.range::<&[u8], _>(range, SeqNo::MAX, None)))
                .inspect_err(|error| self.note_damage(error, direction, start))?;
            if view.has_same_memtable(&self.views.current()) {
                break (view.sorted(), files);
            }
        };
        let mut in_memory = direction.walk(Merged::new(&memtables, from, to)).peekable();
        let mut last = start.map(Slice::from);
        loop {
            let stored =
                contained(|| direction.next(&mut files).map(|item| item.into_inner()).transpose())
                    .inspect_err(|error| self.note_damage(error, direction, last.as_deref()))?;
            let is_due = |entry: &&Entry| {
                stored.as_ref().is_none_or(|(key, _)| direction.compare(entry.key(), key).is_le())
            };
            let mut is_replaced = false;
            while let Some(entry) = in_memory.next_if(is_due) {
                is_replaced = stored.as_ref().is_some_and(|(key, _)| entry.key() == &**key);
                if let Some(value) = entry.owned_value()
                    && !visit(Bytes::copy_from_slice(entry.key()), value)
                {
                    return Ok(());
                }
            }
            let Some((key, value)) = stored else { return Ok(()) };
            last = Some(key.clone());
            if !is_replaced && !visit(into_bytes(key), into_bytes(value)) {
                return Ok(());
            }
        }
    }
}
