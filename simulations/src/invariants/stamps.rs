//! Invariant 38: background rounds change no context, and the states of untracked tables have no extension.
//!
//! Contexts name stamps. So while a table is tracked, two successive decided states with the same value must have the same stamp.
//! That is judged where each write has a value of its own, and so not for items.

use quoit_storage::version::{Extension, Version};

use super::Verdict;
use crate::decisions::Value;

/// Checks a state that a replica is asked to accept, under a record in which its table is tracked or not. In a table that
/// `was_tracked` at some time, a state may keep its stamp, but nothing else.
pub(crate) fn check_extension(
    verdict: &mut Verdict,
    version: &Version,
    is_tracked: bool,
    was_tracked: bool,
) {
    let is_right = match version.extension.as_deref() {
        None => !is_tracked,
        Some(it) => {
            is_tracked
                || (was_tracked && *it == Extension { stamp: it.stamp, ..Extension::default() })
        }
    };
    verdict.expect(is_right, || {
        let lack = if is_tracked { "tracked, but has no" } else { "not tracked, but has an" };
        format!("the key of the state {:?} is {lack} extension", version.dot)
    });
}

/// Checks two successive decided states of a key whose table was tracked all the time between them.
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
    fn an_extension_in_an_untracked_table_is_found() {
        let failed = [true, false].map(|is_tracked| {
            fails(|it| check_extension(it, &version(1, 1, 7), is_tracked, false))
        });
        assert_eq!(failed, [false, true]);
    }
}
