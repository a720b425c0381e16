//! Session guarantees: each process reads its own writes, and never less than it has read before (Terry
//! et al., "Session guarantees for weakly consistent replicated data", 1994).
//!
//! The argument of `write` is the number of this process' write to the key, rising from 1. `read`
//! returns for each process the greatest number among its writes that the value includes, as
//! `[[process number] ...]`. What a process sees of other processes may be arbitrarily old until the
//! final reads, which must include every acknowledged write.

use std::collections::BTreeMap;

use super::keyed::{Keyed, impossible};
use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Process};

/// The number of a write, and the operation that proves that the write is visible or acknowledged.
type Proof<'a> = (i64, Call<'a>);

/// Checks one key. Reads that began at line `final_from` or later must include every acknowledged write.
pub(super) fn check(
    key: i64,
    calls: &[Keyed<'_>],
    final_from: usize,
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let mut checker = Checker { key, final_from, ..Checker::default() };
    for keyed in calls {
        if keyed.f() == "write" {
            checker.register_write(keyed)?;
        }
    }
    for keyed in calls {
        match keyed.f() {
            "read" if keyed.call.is_ok() => checker.read(keyed, verdict)?,
            "read" => {}
            "write" => checker.on_acknowledged(keyed.call),
            _ => return Err(keyed.malformed("a session has `write` and `read`")),
        }
    }
    Ok(())
}

#[derive(Debug, Default)]
struct Checker<'a> {
    key: i64,
    final_from: usize,
    /// Every write, by process and number.
    writes: BTreeMap<(i64, i64), Call<'a>>,
    /// By process: its greatest acknowledged write in the whole history.
    done: BTreeMap<i64, Proof<'a>>,
    /// By session and writing process: the greatest write that the session has read so far.
    seen: BTreeMap<(i64, i64), Proof<'a>>,
    /// By session: its own greatest write that was acknowledged so far.
    own: BTreeMap<i64, Proof<'a>>,
}

/// The session of an operation: each client process is one.
fn session(call: &Call<'_>) -> Option<i64> {
    match call.invoke.process {
        Process::Client(process) => Some(process),
        Process::Nemesis => None,
    }
}

/// Stores the write if its number is greater than the one that is known.
fn keep_greatest<'a, K: Ord>(
    greatest: &mut BTreeMap<K, Proof<'a>>,
    of: K,
    number: i64,
    call: Call<'a>,
) {
    let known = greatest.entry(of).or_insert((number, call));
    if known.0 < number {
        *known = (number, call);
    }
}

impl<'a> Checker<'a> {
    /// Registers a write before any read is checked, because a read may return a write that completes
    /// later.
    fn register_write(&mut self, keyed: &Keyed<'a>) -> Result<(), HistoryError> {
        let number = keyed.value.as_int().filter(|number| *number > 0);
        let number =
            number.ok_or_else(|| keyed.malformed("a write gives its number, from 1 on"))?;
        let Some(process) = session(&keyed.call) else { return Ok(()) };
        let last = self.writes.range((process, 0)..=(process, i64::MAX)).next_back();
        if last.is_some_and(|((_, last), _)| *last >= number) {
            return Err(keyed
                .malformed("a process numbers its writes of a key, each greater than the last"));
        }
        self.writes.insert((process, number), keyed.call);
        if keyed.call.is_ok() {
            keep_greatest(&mut self.done, process, number, keyed.call);
        }
        Ok(())
    }

    /// Calls come in the order in which operations begin. A process does one operation at a time, so for
    /// one session that is also the order in which they end.
    fn on_acknowledged(&mut self, call: Call<'a>) {
        if let (true, Some(process), Some(number)) = (call.is_ok(), session(&call), value(&call)) {
            keep_greatest(&mut self.own, process, number, call);
        }
    }

    /// Checks a read against what its session has written and read before it, then adds what it
    /// returned.
    fn read(&mut self, keyed: &Keyed<'a>, verdict: &mut Verdict) -> Result<(), HistoryError> {
        let Some(reader) = session(&keyed.call) else { return Ok(()) };
        let found = keyed.value.as_int_pairs().map(BTreeMap::from_iter);
        let found =
            found.ok_or_else(|| keyed.malformed("a read finds `[[process number] ...]`"))?;
        self.report_impossible(keyed.call, &found, verdict);
        let of = |process: i64| found.get(&process).copied().unwrap_or(0);
        let mut report = |name, message: String, proof: &Proof<'_>| {
            let operations = [proof.1.lines(), keyed.call.lines()].concat();
            verdict.report(name, self.key, message, operations);
        };
        if let Some(own) = self.own.get(&reader).filter(|own| of(reader) < own.0) {
            let (number, was) = (own.0, of(reader));
            let message =
                format!("process {reader} has written {number}, and reads {was} of its own writes");
            report("own write not read", message, own);
        }
        for ((_, process), seen) in self.seen.range((reader, i64::MIN)..=(reader, i64::MAX)) {
            if of(*process) < seen.0 {
                let (number, is) = (seen.0, of(*process));
                let message = format!(
                    "process {reader} has read write {number} of process {process}, and then {is}"
                );
                report("went back", message, seen);
            }
        }
        if keyed.call.began() >= self.final_from {
            for (process, done) in self.done.iter().filter(|(process, done)| of(**process) < done.0)
            {
                let (number, is) = (done.0, of(*process));
                let message = format!(
                    "write {number} of process {process} was acknowledged, and {is} is read at the end"
                );
                report("lost", message, done);
            }
        }
        for (process, number) in found {
            keep_greatest(&mut self.seen, (reader, process), number, keyed.call);
        }
        Ok(())
    }

    /// Reports writes that a read returned although they cannot have been applied.
    fn report_impossible(&self, read: Call<'a>, found: &BTreeMap<i64, i64>, verdict: &mut Verdict) {
        for (process, number) in found {
            let write = self.writes.get(&(*process, *number)).copied();
            let Some((name, lines)) = impossible(write, read) else { continue };
            let message = format!("write {number} of process {process} is read");
            let operations = [lines, read.lines()].concat();
            verdict.report(name, self.key, message, operations);
        }
    }
}

/// The number of a write, without the key.
fn value(call: &Call<'_>) -> Option<i64> {
    let value = call.value();
    value.as_pair().map_or(value, |(_, value)| value).as_int()
}

#[cfg(test)]
mod tests {
    use super::super::{Model, tests::found};

    #[test]
    fn a_session_must_read_its_own_writes_and_may_miss_those_of_others() {
        let text = "
            1 invoke write [7 1]
            1 ok write [7 1]
            2 invoke read [7 nil]
            2 ok read [7 []]
            1 invoke read [7 nil]
            1 ok read [7 [[1 1]]]
            2 invoke read [7 nil]
            2 ok read [7 [[1 1]]]";
        assert_eq!(found(Model::Session, text), []);
        let stale = text.replace("1 ok read [7 [[1 1]]]", "1 ok read [7 []]");
        assert_eq!(found(Model::Session, &stale), [("own write not read", vec![0, 1, 4, 5])]);
    }

    #[test]
    fn a_session_that_reads_less_than_before_is_reported() {
        let text = "
            1 invoke write [7 1]
            1 ok write [7 1]
            1 invoke write [7 2]
            1 ok write [7 2]
            2 invoke read [7 nil]
            2 ok read [7 [[1 2]]]
            3 invoke read [7 nil]
            3 ok read [7 [[1 1]]]
            3 invoke read [7 nil]
            3 ok read [7 [[1 2]]]";
        assert_eq!(found(Model::Session, text), []);
        let back = text.replace("3 invoke", "2 invoke").replace("3 ok", "2 ok");
        assert_eq!(found(Model::Session, &back), [("went back", vec![4, 5, 6, 7])]);
    }

    #[test]
    fn a_write_of_unknown_outcome_may_be_read_and_a_failed_one_may_not() {
        let text = "
            1 invoke write [7 1]
            1 ok write [7 1]
            1 invoke write [7 2]
            1 info write [7 2]
            2 invoke read [7 nil]
            2 ok read [7 [[1 1]]]
            2 invoke read [7 nil]
            2 ok read [7 [[1 2]]]";
        assert_eq!(found(Model::Session, text), []);
        let failed = text.replace("1 info", "1 fail");
        assert_eq!(found(Model::Session, &failed), [("failed but there", vec![2, 3, 6, 7])]);
    }

    #[test]
    fn reading_a_write_that_was_not_begun_is_reported() {
        let text = "
            2 invoke read [7 nil]
            2 ok read [7 [[1 1]]]
            1 invoke write [7 1]
            1 ok write [7 1]
            3 invoke read [7 nil]
            3 ok read [7 [[1 1] [4 1]]]";
        let names: Vec<_> = found(Model::Session, text).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["read before it was written", "never written"]);
    }

    #[test]
    fn a_final_read_without_an_acknowledged_write_is_reported() {
        let text = "
            1 invoke write [7 1]
            1 ok write [7 1]
            2 invoke read [7 nil]
            2 ok read [7 []]
            n info final
            9 invoke read [7 nil]
            9 ok read [7 []]";
        assert_eq!(found(Model::Session, text), [("lost", vec![0, 1, 5, 6])]);
    }
}
