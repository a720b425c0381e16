//! Invariant 35: a global index holds only values that took effect. While all outboxes are empty, it equals what its table
//! implies.
//!
//! Each entry is judged when a replica is asked to accept it, so no query needs to meet a wrong one. In the end, the decided
//! entries are compared with the decided items. Queries then are judged like those of [local indexes](super::local_indexes).

use quoit_protocol::index::EntryContent;

use super::Verdict;
use crate::workloads::indexes::IndexModel;
use crate::workloads::items;

/// Checks an entry that a replica is asked to accept. `taken` are the values of its item that have taken effect.
pub(crate) fn check_entry<'a>(
    verdict: &mut Verdict,
    entry: &EntryContent,
    mut taken: impl Iterator<Item = &'a bytes::Bytes>,
) {
    verdict.expect(taken.any(|value| *value == entry.value), || {
        format!("an index gets {}, which has not taken effect", shown(entry))
    });
}

/// Compares all entries of an index with all items of its table.
pub(crate) fn find_difference(
    index: IndexModel,
    entries: &[EntryContent],
    items: &[EntryContent],
) -> Option<String> {
    let wanted =
        |it: &EntryContent| usize::from(items.contains(it) && index.place(&it.value).is_some());
    let count = |it: &EntryContent| entries.iter().filter(|entry| *entry == it).count();
    let wrong = entries.iter().chain(items).find(|it| count(it) != wanted(it));
    wrong.map(|it| {
        format!("{} has {} {} times, not {}", index.name, shown(it), count(it), wanted(it))
    })
}

/// An item by its key and the operation that has written it last.
pub(crate) fn shown(item: &EntryContent) -> String {
    format!("the write {:?} of {:?}", items::writer_of(&item.value), item.key)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::workloads;
    use crate::workloads::items::{Call, Effect, Guard, Intent};

    /// The item that a put has written. If its number is a multiple of 4, it has no attributes for expiry.
    pub(crate) fn item(key: u32, id: u32) -> EntryContent {
        let (effect, guard) = (Effect::Put, Guard::Always);
        let call = Call { effect, guard, is_large: None, returns_old: false, returns_new: false };
        let value = Intent::new(id, key, call, 0).value().expect("a put has a value");
        EntryContent { key: workloads::key(key), value }
    }

    #[test]
    fn an_entry_of_a_value_that_has_not_taken_effect_is_found() {
        let failed = [1, 2].map(|id| {
            let mut verdict = Verdict::default();
            check_entry(&mut verdict, &item(0, id), [item(0, 1).value].iter());
            verdict.violation.is_some()
        });
        assert_eq!(failed, [false, true]);
    }

    #[test]
    fn missing_surplus_and_repeated_entries_are_found() {
        let (index, items) = (IndexModel::named("by-sort"), [item(0, 2), item(1, 4)]);
        let differs = |entries: &[EntryContent]| find_difference(index, entries, &items).is_some();
        assert!(!differs(&[item(0, 2)]));
        assert!(differs(&[]) && differs(&[item(0, 2), item(0, 1)]));
        assert!(differs(&[item(0, 2), item(0, 2)]) && differs(&items));
    }
}
