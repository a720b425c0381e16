//! Registers in which the write with the greatest dot wins: reads are regular and monotonic, but not
//! linearizable.
//!
//! A write that begins after another one was acknowledged replaces it for good. A write with an unknown
//! outcome may become visible at any later time. Quorum reads never return an earlier dot than a
//! completed read did. Two reads that are concurrent with one write may return the new value and then
//! the old one: the linearizability check finds such a pair, and the model allows it.

use std::collections::{BTreeMap, BTreeSet};

use super::growth::{Step, regressions};
use super::keyed::{Keyed, impossible};
use super::linearizable;
use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Kind, Value};

/// Checks one key.
pub(super) fn check(
    key: i64,
    calls: &[Keyed<'_>],
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let mut written: BTreeMap<i64, Call<'_>> = BTreeMap::new();
    let mut deletes = Vec::new();
    let mut reads = Vec::new();
    for keyed in calls {
        match (keyed.f(), keyed.value) {
            ("write", Value::Int(value)) => {
                if written.insert(*value, keyed.call).is_some() {
                    return Err(
                        keyed.malformed("the value was written before: each is written once")
                    );
                }
            }
            ("write", Value::Nil) => deletes.push(keyed.call),
            ("read", Value::Int(_) | Value::Nil) if keyed.call.is_ok() => reads.push(*keyed),
            ("read", _) if !keyed.call.is_ok() => {}
            _ => {
                return Err(keyed.malformed("a register has `write` and `read` of numbers and nil"));
            }
        }
    }
    let writes: Vec<Call<'_>> =
        written.values().chain(&deletes).filter(|call| call.is_ok()).copied().collect();
    let mut reported = BTreeSet::new();
    for read in &reads {
        let violation = match read.value.as_int() {
            Some(value) => check_value(value, written.get(&value), read, &writes),
            None => check_absence(&deletes, read, &writes),
        };
        // A wrong value is usually read many times: each is reported once.
        if let Some((name, message, lines)) = violation
            && reported.insert((name, read.value.as_int()))
        {
            let operations = [lines, read.call.lines()].concat();
            verdict.report(name, key, message, operations);
        }
    }
    check_monotonic(key, &reads, verdict);
    linearizable::check(key, calls, true, verdict)
}

/// Name and message of an anomaly, and the lines that prove it together with the read.
type Violation = (&'static str, String, Vec<usize>);

/// The write that was acknowledged before the read began and, of all such writes, began last. If any
/// acknowledged write proves that a value is stale, this one does.
fn newest<'a>(writes: &[Call<'a>], read: &Keyed<'_>) -> Option<Call<'a>> {
    let before = writes.iter().filter(|write| write.ended() < read.call.began());
    before.max_by_key(|write| write.began()).copied()
}

/// Checks a read that returned a value.
fn check_value(
    value: i64,
    write: Option<&Call<'_>>,
    read: &Keyed<'_>,
    writes: &[Call<'_>],
) -> Option<Violation> {
    if let Some((name, lines)) = impossible(write.copied(), read.call) {
        return Some((name, format!("value {value} is read"), lines));
    }
    let write = write.expect("a value that was never written is impossible");
    // Concurrent writes may win in either order. Only a write that began after this one had ended is
    // certain to have the greater dot. A write with an unknown outcome never ends, so it is never stale.
    let by = newest(writes, read).filter(|by| write.ended() < by.began())?;
    let message = format!("value {value} is read after a later write was acknowledged");
    Some(("stale", message, [write.lines(), by.lines()].concat()))
}

/// Checks a read that returned nothing: a delete must explain it if any write was acknowledged before.
fn check_absence(deletes: &[Call<'_>], read: &Keyed<'_>, writes: &[Call<'_>]) -> Option<Violation> {
    let by = newest(writes, read)?;
    // The delete may have the greater dot unless it had ended before the newest write began.
    let may_explain = |delete: &Call<'_>| {
        delete.kind() != Kind::Fail
            && delete.began() < read.call.ended()
            && delete.ended() >= by.began()
    };
    if deletes.iter().any(may_explain) {
        return None;
    }
    let message = "nothing is read after a write was acknowledged".to_owned();
    Some(("lost", message, by.lines()))
}

/// Reports each read that returns an earlier dot than a read that had ended before it began.
fn check_monotonic(key: i64, reads: &[Keyed<'_>], verdict: &mut Verdict) {
    let steps = reads.iter().filter_map(|&Keyed { call, .. }| {
        // The hybrid time at which the value that was read was written.
        let time = call.completion?.written?;
        Some(Step { call, ended: call.ended(), before: time, after: time })
    });
    for (earlier, read) in regressions(steps.collect()) {
        let message = "a read gives an earlier dot than a read that had ended before".to_owned();
        let lines = [earlier.call.lines(), read.call.lines()].concat();
        verdict.report("went back", key, message, lines);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Model, tests::found};

    #[test]
    fn reads_concurrent_with_a_write_may_return_the_new_value_then_the_old() {
        let text = "
            0 invoke write 1
            0 ok write 1
            0 invoke write 2
            1 invoke read
            1 ok read 2
            1 invoke read
            1 ok read 1
            0 ok write 2";
        // Regular, but not linearizable: the model allows it.
        let verdict = super::super::check(Model::Latest, &crate::history::tests::history(text));
        let verdict = verdict.expect("a register");
        assert!(verdict.is_valid());
        assert_eq!(verdict.counts.keys().collect::<Vec<_>>(), [&("not linearizable", true)]);
    }

    #[test]
    fn reading_a_replaced_value_is_stale() {
        let text = "
            0 invoke write 1
            0 ok write 1
            0 invoke write 2
            0 ok write 2
            1 invoke read
            1 ok read 1";
        assert_eq!(found(Model::Latest, text)[0], ("stale", vec![0, 1, 2, 3, 4, 5]));
    }

    #[test]
    fn a_write_of_unknown_outcome_may_become_visible_late() {
        let text = "
            0 invoke write 1
            0 info write 1
            1 invoke write 2
            1 ok write 2
            1 invoke read
            1 ok read 1@5";
        assert_eq!(found(Model::Latest, text), []);
    }

    #[test]
    fn an_acknowledged_write_may_be_absent_only_if_a_delete_may_be_later() {
        let text = "
            0 invoke write [3 1]
            0 ok write [3 1]
            1 invoke read [3 nil]
            1 ok read [3 nil]";
        assert_eq!(found(Model::Latest, text)[0], ("lost", vec![0, 1, 2, 3]));
        let deleted =
            text.replace("1 invoke read [3 nil]", "2 invoke write [3 nil]\n1 invoke read [3 nil]");
        assert_eq!(found(Model::Latest, &deleted), []);
    }

    #[test]
    fn a_read_with_an_earlier_dot_than_a_previous_read_is_reported() {
        let text = "
            0 invoke write 1
            1 invoke write 2
            2 invoke read
            2 ok read 2@20
            2 invoke read
            2 ok read 1@10";
        assert_eq!(found(Model::Latest, text)[0], ("went back", vec![2, 3, 4, 5]));
    }

    #[test]
    fn reading_a_failed_write_is_reported() {
        let text = "
            0 invoke write 1
            0 fail write 1
            1 invoke read
            1 ok read 1";
        assert_eq!(found(Model::Latest, text)[0], ("failed but there", vec![0, 1, 2, 3]));
    }
}
