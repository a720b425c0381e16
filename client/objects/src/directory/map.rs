//! The root and the map of a directory, and the keys under which a directory stores them.
//!
//! | partition key | sort key | value |
//! |---|---|---|
//! | `root` | | [`Root`]; absent in a new directory |
//! | `m` and an id | | [`Map`], which never changes |
//! | `r` and an id | a key of the table | an entry: [`CREATED`] or [`COPIED`] |
//! | `notes` | the id of a range | nothing |
//! | `pass` | | the progress of the worker |
//!
//! Invariant: a range never gains keys. So an entry that does not belong into its range will never belong there.

use bytes::Bytes;
use quoit_protocol::Key;
use serde::{Deserialize, Serialize};

use crate::Id;
use crate::format::Stored;
use crate::table::key_of;

/// The value of an entry that a creator has written.
pub(super) const CREATED: &[u8] = &[1];
/// The value of an entry that the worker has written. It does not make its range count as busy.
pub(super) const COPIED: &[u8] = &[0];
pub(super) const ROOT: Bytes = Bytes::from_static(b"root");
pub(crate) const NOTES: Bytes = Bytes::from_static(b"notes");
pub(crate) const PASS: Bytes = Bytes::from_static(b"pass");
pub(super) const MAP_TAG: u8 = b'm';
pub(super) const RANGE_TAG: u8 = b'r';

/// The one key of a directory that changes when its ranges do.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Root {
    /// The default id stands for the default map, which is not stored.
    pub(crate) map: Id,
    pub(crate) work: Option<Work>,
    pub(crate) door: Door,
}

/// A split or a merge that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Work {
    /// The entries are being copied. Creators write to both ranges.
    Copying(Transfer),
    /// The map has the new range. The old entries and the former map are being deleted.
    Cleaning(Transfer, Id),
}

/// Some keys that get a new range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transfer {
    /// The new range. The next map gets its id too, so all workers store the same one.
    pub(crate) target: Range,
    /// The ranges that have these keys so far.
    pub(crate) sources: Vec<Id>,
}

/// Whether keys may be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Door {
    #[default]
    Open,
    /// A client is checking that the table is empty. The id names this attempt.
    Closing(Id),
    /// The table is empty for ever, and is to be dropped.
    Closed,
}

/// A range and its keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Range {
    pub(crate) id: Id,
    pub(crate) from: Bytes,
    /// The end, which is excluded; `None` for the last range.
    pub(crate) to: Option<Bytes>,
}

/// The least key and the id of each range, ascending. The first key is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Map(Vec<(Bytes, Id)>);

impl Stored for Root {
    const NAME: &'static str = "the root of the directory";

    fn is_valid(&self) -> bool {
        let Some(Work::Copying(it) | Work::Cleaning(it, _)) = &self.work else { return true };
        it.target.to.as_ref().is_none_or(|to| it.target.from < to)
    }
}

impl Stored for Map {
    const NAME: &'static str = "the map of the directory";

    fn is_valid(&self) -> bool {
        self.0.first().is_some_and(|(from, _)| from.is_empty())
            && self.0.is_sorted_by(|a, b| a.0 < b.0)
    }
}

impl Default for Map {
    fn default() -> Self {
        Self(vec![(Bytes::new(), Id::default())])
    }
}

impl Range {
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.from.as_ref() <= key && self.to.as_deref().is_none_or(|to| key < to)
    }

    pub(crate) fn partition(&self) -> Bytes {
        self.id.tagged(RANGE_TAG)
    }
}

impl Map {
    pub(crate) fn range_of(&self, key: &[u8]) -> Range {
        self.range_at(self.0.partition_point(|(from, _)| from.as_ref() <= key) - 1)
    }

    /// The range of the greatest keys before `end`; with `None`, the last range.
    pub(crate) fn range_before(&self, end: Option<&Bytes>) -> Range {
        let count = self.0.partition_point(|(from, _)| end.is_none_or(|end| from < end));
        self.range_at(count.saturating_sub(1))
    }

    pub(crate) fn range_with(&self, id: Id) -> Option<Range> {
        Some(self.range_at(self.0.iter().position(|(_, other)| *other == id)?))
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = Range> {
        (0..self.0.len()).map(|at| self.range_at(at))
    }

    /// The map in which a new range has taken its keys from the others.
    pub(crate) fn with(&self, new: &Range) -> Self {
        let mut ranges =
            Vec::from_iter(self.0.iter().filter(|(from, _)| *from < new.from).cloned());
        ranges.push((new.from.clone(), new.id));
        if let Some(to) = &new.to {
            ranges.push((to.clone(), self.range_of(to).id));
            ranges.extend(self.0.iter().filter(|(from, _)| from > to).cloned());
        }
        Self(ranges)
    }

    fn range_at(&self, at: usize) -> Range {
        let (from, id) = self.0[at].clone();
        Range { id, from, to: self.0.get(at + 1).map(|(from, _)| from.clone()) }
    }
}

pub(super) fn entry_key(range: Id, key: &Bytes) -> Key {
    Key { partition: range.tagged(RANGE_TAG), sort: key.clone() }
}

pub(super) fn map_key(map: Id) -> Key {
    key_of(map.tagged(MAP_TAG))
}

pub(super) fn note_key(range: Id) -> Key {
    Key { partition: NOTES, sort: Bytes::copy_from_slice(&range.to_bytes()) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_new_range_takes_its_keys_and_no_other_range_gains_any(
            cuts in prop::collection::vec((0_u8..8, 1_u8..8), 1..12),
        ) {
            let mut map = Map::default();
            for (number, (from, length)) in (1_u128..).zip(cuts) {
                let id = Id::from_bytes(&number.to_be_bytes()).unwrap();
                let bound = |byte: u8| Bytes::from(Vec::from_iter((byte > 0).then_some(byte)));
                let new = Range { id, from: bound(from), to: (from + length < 9).then(|| bound(from + length)) };
                let next = Map::decode(&map.with(&new).encode()).unwrap();
                for key in (0..10).map(|byte| [byte, 1]) {
                    let wanted = if new.contains(&key) { id } else { map.range_of(&key).id };
                    prop_assert_eq!(next.range_of(&key).id, wanted);
                    prop_assert!(next.range_of(&key).contains(&key));
                }
                prop_assert_eq!(next.range_before(new.to.as_ref()), new);
                map = next;
            }
        }
    }
}
