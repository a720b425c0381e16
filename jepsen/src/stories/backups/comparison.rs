//! Compares a restored backup with the history.
//!
//! Each key must have the result of a write that may have taken effect, and that no write had replaced at the backup's time. A write
//! has replaced another one if both were acknowledged, and it began after the end of the other.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::{Call, Kind, Value};

/// How long after a backup's time a node may make its part, with the wait for a hold. Later writes cannot be in the backup.
const LATE_MAX: Duration = Duration::from_secs(60);

/// The numbers of the values of each key that has any. A key is named `TABLE/KEY`.
pub(super) type Contents = BTreeMap<String, Vec<i64>>;

/// The argument of a write in the history. A deletion has no number.
pub(super) fn argument(key: &str, number: Option<i64>) -> Value {
    Value::List(vec![key.into(), number.into()])
}

/// Describes each key that is wrong. `time` is that of the backup, counted from the beginning of the history.
pub(super) fn anomalies(writes: &[Call<'_>], time: Duration, restored: &Contents) -> Vec<String> {
    let mut keys: BTreeMap<&str, Vec<_>> =
        restored.keys().map(|key| (key.as_str(), Vec::new())).collect();
    for write in writes {
        if let Some([Value::Text(key), number]) = write.invoke.value.as_list() {
            keys.entry(key).or_default().push((write, number.as_int()));
        }
    }
    let mut anomalies = Vec::new();
    for (key, writes) in keys {
        let allowed = allowed(&writes, time);
        let found = restored.get(key);
        let is_right = match found {
            Some(numbers) => numbers.iter().all(|number| allowed.contains(&Some(*number))),
            None => allowed.contains(&None),
        };
        if !is_right {
            anomalies.push(format!("{key} has {found:?}, but the history allows {allowed:?}"));
        }
    }
    anomalies
}

/// What a key with these writes may have in a backup of this time. `None` stands for no value.
fn allowed(writes: &[(&Call<'_>, Option<i64>)], time: Duration) -> Vec<Option<i64>> {
    let is_promised = |write: &&Call<'_>| {
        write.is_ok() && write.completion.is_some_and(|end| Duration::from_nanos(end.time) < time)
    };
    let last_began =
        writes.iter().map(|(write, _)| *write).filter(is_promised).map(Call::began).max();
    let is_possible = |write: &Call<'_>| {
        write.kind() != Kind::Fail
            && last_began.is_none_or(|began| write.ended() > began)
            && Duration::from_nanos(write.invoke.time) < time + LATE_MAX
    };
    let possible = writes.iter().filter(|(write, _)| is_possible(write));
    possible.map(|(_, number)| *number).chain(last_began.is_none().then_some(None)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Process, calls};
    use crate::recorder::{Details, Recorder};

    /// Whether a backup of second 10 may have these values, after writes with a second, a number and an outcome.
    fn is_valid(writes: &[(u64, Option<i64>, Kind)], found: &[i64]) -> bool {
        let recorder = Recorder::start();
        for (_, number, outcome) in writes {
            for kind in [Kind::Invoke, *outcome] {
                recorder.record(
                    Process::Client(0),
                    kind,
                    "write",
                    argument("t/k", *number),
                    Details::default(),
                );
            }
        }
        let mut history = recorder.history();
        history.iter_mut().for_each(|line| line.time = writes[line.index / 2].0 * 1_000_000_000);
        let restored =
            Contents::from_iter((!found.is_empty()).then(|| ("t/k".to_owned(), found.to_vec())));
        anomalies(&calls(&history).expect("in order"), Duration::from_secs(10), &restored)
            .is_empty()
    }

    #[test]
    fn lost_outdated_and_resurrected_values_are_found() {
        let replaced = [(1, Some(1), Kind::Ok), (2, Some(2), Kind::Ok)];
        assert!(is_valid(&replaced, &[2]));
        assert!(!is_valid(&replaced, &[]));
        assert!(!is_valid(&replaced, &[1]));
        assert!(!is_valid(&replaced, &[1, 2]));
        let deleted = [(1, Some(1), Kind::Ok), (2, None, Kind::Ok)];
        assert!(is_valid(&deleted, &[]));
        assert!(!is_valid(&deleted, &[1]));
    }

    #[test]
    fn values_of_failed_writes_and_of_no_write_are_found() {
        assert!(!is_valid(&[(1, Some(1), Kind::Fail)], &[1]));
        assert!(!is_valid(&[], &[1]));
    }

    #[test]
    fn writes_of_unknown_outcome_and_writes_during_the_backup_may_be_in_it() {
        let writes = [(1, Some(1), Kind::Info), (2, Some(2), Kind::Ok), (11, Some(3), Kind::Ok)];
        assert!((1..=3).all(|number| is_valid(&writes, &[number])));
        assert!(is_valid(&writes[2..], &[]));
    }

    #[test]
    fn a_much_later_deletion_excuses_no_loss() {
        assert!(!is_valid(&[(1, Some(1), Kind::Ok), (100, None, Kind::Ok)], &[]));
    }
}
