//! The labels of keys. The envelope of each key names the placement of its table, which selects the digests that count the
//! key. When a table gets another placement, because its N changes, its keys are **relabelled**.
//!
//! Only [`Change::Relabel`](super::Change::Relabel) changes a label. Other mutations keep it, so each of them changes the
//! digests of one placement only. Comparisons of replicas begin with these digests, so the caller must allow none while it
//! relabels keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quoit_ring::{Placement, TableId};

use super::Reader;
use super::scan::after_damage;
use crate::engine::EngineError;
use crate::layout::{StoredKey, end_of_keys};
use crate::stored::Stored;

/// Maximum number of entries that a step reads.
const ENTRIES_MAX: usize = 4_096;
/// A step ends once it has read this many bytes.
const READ_BYTES_MAX: usize = 8 << 20;
/// Maximum number of keys that a step finds.
const KEYS_MAX: usize = 512;
/// A step ends once the keys that it has found have this many bytes. They are written again in one batch.
const FOUND_BYTES_MAX: usize = 1 << 20;

/// Where a search for mislabelled keys continues, and what it looks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabelSearch {
    /// The first key's bytes (included).
    pub from: Bytes,
    /// The end (excluded).
    pub to: Option<Bytes>,
    /// The right labels. Keys of other tables are left alone.
    pub labels: Arc<BTreeMap<TableId, Placement>>,
    /// The tables of which all keys are listed, whatever their labels are.
    pub unwanted: Vec<TableId>,
}

/// The result of one step of a [`LabelSearch`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Mislabelled {
    /// The keys, ascending.
    pub keys: Vec<StoredKey>,
    /// Where the next step continues; `None` at the end of the range.
    pub until: Option<Bytes>,
    /// Damage hides keys. Some of them may have to be relabelled once it is repaired.
    pub hides_keys: bool,
}

impl Reader {
    /// Finds the next keys with a wrong label. A key whose envelope is damaged has no label: it gets the right one when it is
    /// rebuilt.
    ///
    /// # Errors
    /// The tables cannot be read now.
    pub fn mislabelled(&self, search: &LabelSearch) -> Result<Mislabelled, EngineError> {
        let (mut found, mut failed, mut last) = (Mislabelled::default(), None, search.from.clone());
        let (mut entries, mut read_bytes, mut found_bytes) = (0, 0, 0);
        self.engine.scan(&search.from, end_of_keys(search.to.as_deref()), &mut |entry| {
            let Ok((bytes, sealed)) = entry.map_err(|error| failed = Some(error)) else {
                return false;
            };
            let has_read_enough = entries >= ENTRIES_MAX || read_bytes >= READ_BYTES_MAX;
            if has_read_enough || found.keys.len() >= KEYS_MAX || found_bytes >= FOUND_BYTES_MAX {
                found.until = Some(bytes);
                return false;
            }
            (entries, read_bytes) = (entries + 1, read_bytes + sealed.len());
            last.clone_from(&bytes);
            if let Some(key) = search.wanted(bytes, &sealed) {
                found_bytes += sealed.len();
                found.keys.push(key);
            }
            true
        });
        match failed {
            None => Ok(found),
            Some(error @ EngineError::Damaged(_)) => {
                self.note_damage(&error);
                let is_inside = |next: &Bytes| search.to.as_ref().is_none_or(|to| next < to);
                Ok(Mislabelled {
                    until: after_damage(&last).filter(is_inside),
                    hides_keys: true,
                    ..found
                })
            }
            Some(error @ EngineError::Io(_)) => Err(error),
        }
    }
}

impl LabelSearch {
    /// The key of an entry of the tables, if the search lists it.
    fn wanted(&self, bytes: Bytes, sealed: &Bytes) -> Option<StoredKey> {
        let key = StoredKey::from_bytes(bytes).ok().filter(|key| !key.is_out_of_line())?;
        if self.unwanted.contains(&key.table()) {
            return Some(key);
        }
        let label = self.labels.get(&key.table())?;
        let stored = Stored::open(key.bytes(), sealed).ok()?;
        (stored.standing.placement != *label).then_some(key)
    }
}
