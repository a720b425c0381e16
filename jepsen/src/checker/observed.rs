//! The lines that the observers of a tracked table add to a history, and what the checkers of feeds and indexes have in
//! common: the writes by key, and the export with which a test ends.

use std::collections::BTreeMap;

use super::keyed::{Keyed, by_key};
use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Kind, Value};

/// Name of the operation with which a watcher gets one event: `{:feed :lane :number :key :kind :old :new}`. If it fails
/// with `{:feed :refusal}`, the watcher cannot continue. Each watcher is one process for the whole test.
pub(crate) const WATCH: &str = "watch";
/// Name of the operation that reads a partition of an index, `{:index :partition}`, or without a partition all of it. The
/// completion adds `:rows [[KEY VALUE] ...]`.
pub(crate) const QUERY: &str = "query";
/// Name of the operation that reads the whole table after the last write: `[[KEY VALUE] ...]`. The last export of a history
/// says that all feeds and indexes had enough time to catch up.
pub(crate) const EXPORT: &str = "export";
/// Name of the nemesis operation from which on a feed promises to have every write. Its value is the feed's id.
pub(crate) const FEED_ACTIVE: &str = "feed-active";

/// Whether an operation with this name is one of the observers, and not of the workload.
pub(crate) fn is_observation(f: &str) -> bool {
    [WATCH, QUERY, EXPORT].contains(&f)
}

/// A put or a deletion.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write<'a> {
    pub(super) call: Call<'a>,
    /// The value that a compare-and-set replaces; `None` for a write without a condition.
    pub(super) expected: Option<i64>,
    /// `None` for a deletion.
    pub(super) new: Option<i64>,
}

/// The writes of each key, in the order of their invocations.
#[derive(Debug)]
pub(super) struct Writes<'a>(pub(super) BTreeMap<i64, Vec<Write<'a>>>);

impl<'a> Writes<'a> {
    pub(super) fn parse(calls: &[Call<'a>]) -> Result<Self, HistoryError> {
        let write = |keyed: &Keyed<'a>| {
            let (expected, new) = match (keyed.f(), keyed.value.as_list()) {
                ("write", None) => (None, keyed.value),
                ("cas", Some([Value::Int(expected), new])) => (Some(*expected), new),
                _ => {
                    let message = "a tracked table has `read`, `write`, and `cas` from a number";
                    return Err(keyed.malformed(message));
                }
            };
            Ok(Write { call: keyed.call, expected, new: new.as_int() })
        };
        let of_key = |(key, calls): (i64, Vec<Keyed<'a>>)| {
            let writes = calls.iter().filter(|keyed| keyed.f() != "read").map(write);
            Ok((key, writes.collect::<Result<_, HistoryError>>()?))
        };
        by_key(calls).into_iter().map(of_key).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn of_key(&self, key: i64) -> &[Write<'a>] {
        self.0.get(&key).map_or(&[], Vec::as_slice)
    }
}

/// Finds the write that explains what an observer has seen, among the `candidates` with this effect. `what` names the
/// effect. Without such a write, reports why there is none.
pub(super) fn explain<'a, 'b>(
    candidates: impl Iterator<Item = &'b Write<'a>>,
    (key, what, seen): (i64, &str, Call<'_>),
    verdict: &mut Verdict,
) -> Option<&'b Write<'a>> {
    // Several deletions can have the same effect. An acknowledged one has certainly had it.
    let is_late = |write: &Write<'_>| write.call.began() > seen.completed();
    let rank =
        |write: &&Write<'_>| (write.call.kind() == Kind::Fail, is_late(write), !write.call.is_ok());
    let best = candidates.min_by_key(rank);
    let (name, reason) = match best {
        None => ("never written", "no process has asked for it"),
        Some(write) if write.call.kind() == Kind::Fail => {
            ("failed but there", "it was certainly not done")
        }
        Some(write) if is_late(write) => ("read before it was written", "it began only later"),
        Some(_) => return best,
    };
    let message = format!("a {} shows {what}, but {reason}", seen.invoke.f);
    report(verdict, name, key, message, [seen].into_iter().chain(best.map(|write| write.call)));
    None
}

/// Adds an anomaly that the lines of these operations prove.
pub(super) fn report<'a>(
    verdict: &mut Verdict,
    name: &'static str,
    key: i64,
    message: String,
    proof: impl IntoIterator<Item = Call<'a>>,
) {
    let operations = proof.into_iter().flat_map(|call| call.lines()).collect();
    verdict.report(name, key, message, operations);
}

/// The table at the end of a test.
#[derive(Debug)]
pub(super) struct Export<'a> {
    pub(super) call: Call<'a>,
    pub(super) values: BTreeMap<i64, i64>,
}

impl<'a> Export<'a> {
    /// The last export; `None` if the history ends before it.
    pub(super) fn last(observations: &[Call<'a>]) -> Result<Option<Self>, HistoryError> {
        let is_export = |call: &&Call<'_>| call.invoke.f == EXPORT && call.is_ok();
        let Some(call) = observations.iter().rfind(is_export) else { return Ok(None) };
        let rows =
            call.value().as_int_pairs().ok_or_else(|| malformed(call, "[[KEY VALUE] ...]"))?;
        Ok(Some(Self { call: *call, values: rows.into_iter().collect() }))
    }
}

/// The error for an observation whose value does not have this form.
pub(super) fn malformed(call: &Call<'_>, form: &str) -> HistoryError {
    call.malformed(&format!("the result of `{}` has the form {form}", call.invoke.f))
}

/// A value or its absence, for messages.
pub(super) fn shown(value: Option<i64>) -> String {
    value.map_or("no value".to_owned(), |value| format!("value {value}"))
}
