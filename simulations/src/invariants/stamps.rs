//! Invariant 38: background rounds change no context, and the states of untracked tables have no extension, unless
//! they have transactions.
//!
//! Contexts name stamps. So while a table is tracked, two successive decided states with the same value must have the same stamp.
//! That is judged where each write has a value of its own, and so not for items.

use std::collections::BTreeMap;

use quoit_ring::TableId;
use quoit_storage::version::{Extension, Version};

use super::Verdict;
use crate::decisions::Value;

/// What the states of a key have beside their values, under a version of the record. Each allows more than the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Keeps {
    Nothing,
    /// The table was tracked at some time. A state may keep its stamp, or the floor under which it is absent.
    Stamp,
    /// The table has transactions. A state may also have an intent, and is due when the intent is.
    Intent,
    /// The table is tracked, or the key is a lane or a decision. Each state has an extension.
    All,
}

/// The most that the states of each untracked table may keep. `quoit recover` can lose the version of the record that has made a
/// table tracked, or has given it transactions, while states from that time remain.
#[derive(Default)]
pub(crate) struct KeptEarlier(BTreeMap<TableId, Keeps>);

impl KeptEarlier {
    /// What a state may keep, if the present version of the record says `keeps`.
    pub(crate) fn widen(&mut self, table: TableId, keeps: Keeps) -> Keeps {
        let earlier = self.0.entry(table).or_insert(Keeps::Nothing);
        let lasting = if keeps == Keeps::All { Keeps::Stamp } else { keeps };
        *earlier = lasting.max(*earlier);
        keeps.max(*earlier)
    }
}

/// Checks a state that a replica is asked to accept.
pub(crate) fn check_extension(verdict: &mut Verdict, version: &Version, keeps: Keeps) {
    let is_tracked = keeps == Keeps::All;
    let is_right = version.extension.as_deref().map_or(!is_tracked, |it| {
        let intent = it.intent.clone().filter(|_| keeps == Keeps::Intent);
        let due = intent.as_ref().map(|intent| intent.due);
        let kept = Extension {
            stamp: it.stamp,
            absent_under: it.absent_under,
            due,
            intent,
            ..Extension::default()
        };
        is_tracked || (keeps != Keeps::Nothing && *it == kept)
    });
    verdict.expect(is_right, || {
        let lack = if is_tracked { "tracked, but has no" } else { "not tracked, but has an" };
        format!("the key of the state {:?} is {lack} extension", version.dot)
    });
}

/// Checks two successive decided states of a key whose table was tracked all the time between them, or has had
/// transactions while the first state has an extension.
pub(crate) fn check_stamp(verdict: &mut Verdict, before: &Version, after: &Version) {
    let checksum = |version| Value::of_version(version).map(|value| value.checksum);
    if checksum(before).is_some() && checksum(before) == checksum(after) {
        let [before, after] = [before, after].map(|version| (version.dot, version.stamp()));
        verdict.expect(before.1 == after.1, || {
            format!("nobody has written, but ballot and stamp go from {before:?} to {after:?}")
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quoit_ring::HybridTime;
    use quoit_storage::version::{Actor, ChangeName, Content, Dot, Stamp};

    use super::*;

    fn version(ballot: u64, stamp: u64, checksum: u64) -> Version {
        let dot = |time| Dot { time: HybridTime(time), actor: Actor(1) };
        let stamp = Some(Stamp { dot: dot(stamp), change: ChangeName::of_dot(dot(stamp)) });
        let extension = Some(Arc::new(Extension { stamp, ..Extension::default() }));
        Version {
            extension,
            ..Version::new(dot(ballot), Content::Value { bytes: "".into(), checksum }, None)
        }
    }

    fn fails(check: impl FnOnce(&mut Verdict)) -> bool {
        let mut verdict = Verdict::default();
        check(&mut verdict);
        verdict.violation.is_some()
    }

    #[test]
    fn only_another_value_may_have_another_stamp() {
        let afters = [version(2, 1, 7), version(2, 2, 8), version(2, 2, 7)];
        let failed = afters.map(|after| fails(|it| check_stamp(it, &version(1, 1, 7), &after)));
        assert_eq!(failed, [false, false, true]);
    }

    #[test]
    fn only_a_table_that_was_tracked_in_a_lost_version_may_keep_its_stamps() {
        let mut earlier = KeptEarlier::default();
        assert_eq!(earlier.widen(TableId(1), Keeps::All), Keeps::All);
        assert_eq!(earlier.widen(TableId(1), Keeps::Nothing), Keeps::Stamp);
        assert_eq!(earlier.widen(TableId(2), Keeps::Nothing), Keeps::Nothing);
    }

    #[test]
    fn an_extension_in_an_untracked_table_is_found() {
        let failed = |state: Version| {
            [Keeps::All, Keeps::Intent, Keeps::Stamp, Keeps::Nothing]
                .map(|keeps| fails(|it| check_extension(it, &state, keeps)))
        };
        assert_eq!(failed(version(1, 1, 7)), [false, false, false, true]);
        assert_eq!(failed(super::super::tries::tests::prepared()), [false, false, true, true]);
    }
}
