//! Scans: the entries of the memtables, merged with those of the files. A scan reads no blob file.

use bytes::Bytes;
use lsm_tree::Slice;
use quoit_storage::engine::{Direction, EngineError, Scope};
use quoit_storage::file_list::Border;

use super::Tables;
use super::blobs::is_pointer;
use super::failure::contained;
use super::memtable::{Entry, Merged};
use super::merge::{Read, seek};
use super::view::into_bytes;

/// Gets a key and its value, and returns whether the scan goes on.
type Visit<'a> = dyn FnMut(Bytes, Bytes) -> bool + 'a;

impl Tables {
    /// Does the work of [`Engine::scan_in`](quoit_storage::engine::Engine::scan_in), but returns the error that ends it.
    pub(super) fn visit_range(
        &self,
        scope: Scope<'_>,
        direction: Direction,
        (from, to): (&[u8], Option<&[u8]>),
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let range = Border::before(from)..to.map_or(Border::END, Border::before);
        let start = match direction {
            Direction::Ascending => Some(from),
            Direction::Descending => to,
        };
        let view = self.views.current();
        let (memtables, files) = (view.sorted(), view.files.clone());
        // A commit waits for the last use of a view.
        drop(view);
        let is_removal = |entry: &Read| entry.as_ref().is_ok_and(|it| it.key.is_tombstone());
        let mut stored = seek(files.parts_in(scope, &range)).filter(|entry| !is_removal(entry));
        let in_memory = direction.walk(Merged::new(&memtables, from, to));
        let mut in_memory = in_memory.filter(|entry| scope.has(entry.key())).peekable();
        let mut last = start.map(Slice::from);
        loop {
            let stored = contained(|| direction.next(&mut stored).transpose())
                .inspect_err(|error| self.note_damage(error, direction, last.as_deref()))?
                .map(|entry| match is_pointer(&entry) {
                    true => (entry.key.user_key, Slice::empty()),
                    false => (entry.key.user_key, entry.value),
                });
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
