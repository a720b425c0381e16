//! Histories: every operation of every process and its outcome, in Jepsen's form.
//!
//! An operation is an `invoke` and, later, its completion by the same process: `ok` (it succeeded),
//! `fail` (it certainly had no effect) or `info` (the outcome is unknown). A process does no more
//! operations after an `info`; a process with a new number replaces it.
//!
//! If a conditional write fails because its condition is false, the `fail` has `{:found VALUE}` in the
//! place of the argument: what the key held. Checkers that do not know this form lose nothing but a read.

pub(crate) mod edn;
pub(crate) mod json;
mod operation;
mod transaction;
mod value;

use std::collections::BTreeMap;

pub(crate) use operation::{Dot, HistoryError, Kind, OPERATIONS_MAX, Operation, Process};
pub(crate) use transaction::{Step, TXN};
pub(crate) use value::Value;

/// Begins the error of an operation that was answered, but not done: a condition was false, or other clients had its keys.
pub(crate) const REFUSED: &str = "refused: ";
/// The field with what a key held, in the completion of an operation whose condition was false.
const FOUND: &str = "found";

/// The value of the `fail` line of an operation whose condition was false: [`Call::found`] returns `held`.
pub(crate) fn not_met(key: i64, held: Value) -> Value {
    Value::pair(key, Value::Map(vec![(FOUND.to_owned(), held)]))
}

/// An operation: its invocation, and its completion if there is one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) invoke: &'a Operation,
    /// `None` if the history ends before the operation does.
    pub(crate) completion: Option<&'a Operation>,
}

impl<'a> Call<'a> {
    /// The outcome. Without a completion it is unknown.
    pub(crate) fn kind(&self) -> Kind {
        self.completion.map_or(Kind::Info, |completion| completion.kind)
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.kind() == Kind::Ok
    }

    /// The value of the completion if the operation succeeded (what a read returned), or else the
    /// argument of the invocation.
    pub(crate) fn value(&self) -> &'a Value {
        match self.completion {
            Some(completion) if completion.kind == Kind::Ok => &completion.value,
            Some(_) | None => &self.invoke.value,
        }
    }

    /// Index of the invocation. The order of the indexes is that of real time.
    pub(crate) fn began(&self) -> usize {
        self.invoke.index
    }

    /// Index of the completion of a successful operation. `usize::MAX` if the outcome is unknown,
    /// because the operation may still take effect at any time, and for a failed operation.
    pub(crate) fn ended(&self) -> usize {
        match self.completion {
            Some(completion) if completion.kind == Kind::Ok => completion.index,
            Some(_) | None => usize::MAX,
        }
    }

    /// What the key held when it made the condition of this operation false. Such an operation has
    /// changed nothing, and has read the key.
    pub(crate) fn found(&self) -> Option<&'a Value> {
        let failed = self.completion.filter(|completion| completion.kind == Kind::Fail)?;
        let value = failed.value.as_pair().map_or(&failed.value, |(_, value)| value);
        value.field(FOUND)
    }

    /// Whether the cluster has answered that a condition is false, or that other clients had the keys.
    pub(crate) fn is_refused(&self) -> bool {
        let error = self.completion.and_then(|completion| completion.error.as_ref());
        self.found().is_some()
            || (self.kind() == Kind::Fail && error.is_some_and(|it| it.starts_with(REFUSED)))
    }

    /// Index of the completion, whatever the outcome is. `usize::MAX` if there is none.
    pub(crate) fn completed(&self) -> usize {
        self.completion.map_or(usize::MAX, |completion| completion.index)
    }

    /// The error for an operation that does not belong to the model.
    pub(crate) fn malformed(&self, message: &str) -> HistoryError {
        HistoryError::Operation { operation: self.began(), message: message.to_owned() }
    }

    /// Indexes of the operation's lines, to show in an anomaly.
    pub(crate) fn lines(&self) -> Vec<usize> {
        let end = self.completion.map(|completion| completion.index);
        std::iter::once(self.invoke.index).chain(end).collect()
    }
}

/// Pairs invocations with their completions, in the order of the invocations. Operations of the nemesis
/// are left out.
///
/// # Errors
/// [`HistoryError::Order`] if a process begins an operation before its last one has ended, or ends an
/// operation that it did not begin.
pub(crate) fn calls(history: &[Operation]) -> Result<Vec<Call<'_>>, HistoryError> {
    let mut open: BTreeMap<i64, usize> = BTreeMap::new();
    let mut calls: Vec<Call<'_>> = Vec::new();
    for operation in history {
        let Process::Client(process) = operation.process else { continue };
        let wrong = |message| HistoryError::Order { operation: operation.index, process, message };
        if operation.kind == Kind::Invoke {
            if open.insert(process, calls.len()).is_some() {
                return Err(wrong("begins something before its last operation has ended"));
            }
            calls.push(Call { invoke: operation, completion: None });
        } else {
            let at = open.remove(&process).ok_or_else(|| wrong("ends what it never began"))?;
            if calls[at].invoke.f != operation.f {
                return Err(wrong("ends another operation than it began"));
            }
            calls[at].completion = Some(operation);
        }
    }
    Ok(calls)
}

/// Numbers the lines from 0, as the checkers expect. A history from a file may be a part of a longer
/// one.
pub(crate) fn number(history: &mut [Operation]) {
    for (index, operation) in history.iter_mut().enumerate() {
        operation.index = index;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Parses a history from lines such as `0 invoke add [1 2]`. A suffix adds details: `@7` is the time
    /// at which the value that was read was written, and `@a7` is the dot of a write by actor `a`. In a
    /// `replica-read` the process is the node, and `@ab` lists the actors in its contexts.
    pub(crate) fn history(text: &str) -> Vec<Operation> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let operation = |(index, line): (usize, &str)| {
            let (line, version) = line.split_once('@').unwrap_or((line, ""));
            let digits = version.trim_start_matches(char::is_alphabetic);
            let actors: Vec<String> =
                version.chars().filter(|sign| sign.is_alphabetic()).map(String::from).collect();
            let time: Option<u64> = digits.parse().ok();
            let mut parts = line.splitn(4, ' ');
            let process = parts.next().expect("a process");
            let kind = Kind::from_name(parts.next().expect("a kind")).expect("a kind");
            let f = parts.next().expect("a function").to_owned();
            let value = edn::parse_all(parts.next().unwrap_or("nil")).expect("EDN")[0].to_value();
            let number = process.parse();
            let dot = time.filter(|_| f != "replica-read").zip(actors.first());
            Operation {
                index,
                time: index as u64 * 1_000_000,
                node: number.clone().ok().filter(|_| f == "replica-read"),
                process: number.map_or(Process::Nemesis, Process::Client),
                kind,
                f,
                value,
                error: None,
                written: time.filter(|_| dot.is_none()),
                dot: dot.map(|(time, actor)| Dot { actor: actor.clone(), time: time as i64 }),
                actors: if dot.is_none() { actors.clone() } else { Vec::new() },
            }
        };
        lines.enumerate().map(operation).collect()
    }

    #[test]
    fn invocations_are_paired_with_completions() {
        let history =
            history("0 invoke add 1\n1 invoke read\n0 info add 1\n1 ok read [1]\n2 invoke add 3");
        let calls = calls(&history).expect("in order");
        let ends: Vec<_> =
            calls.iter().map(|call| (call.began(), call.kind(), call.ended())).collect();
        assert_eq!(
            ends,
            [(0, Kind::Info, usize::MAX), (1, Kind::Ok, 3), (4, Kind::Info, usize::MAX)]
        );
    }

    #[test]
    fn only_a_false_condition_tells_what_the_key_held() {
        let history = history(
            "0 invoke cas [7 [1 2]]
             0 fail cas [7 {:found 3}]
             0 invoke cas [1 2]
             0 fail cas {:found nil}
             0 invoke cas [7 [1 2]]
             0 fail cas [7 [1 2]]
             0 invoke cas [7 [1 2]]
             0 ok cas [7 [1 2]]
             0 invoke cas [7 [1 2]]",
        );
        let calls = calls(&history).expect("in order");
        let found: Vec<_> = calls.iter().map(Call::found).collect();
        assert_eq!(found, [Some(&Value::Int(3)), Some(&Value::Nil), None, None, None]);
        assert_eq!(history[1].value, not_met(7, Value::Int(3)));
        let completed: Vec<_> = calls.iter().map(Call::completed).collect();
        assert_eq!(completed, [1, 3, 5, 7, usize::MAX]);
    }

    #[test]
    fn a_process_with_two_operations_at_once_is_refused() {
        for wrong in
            ["0 ok read [1]", "0 invoke add 1\n0 invoke add 2", "0 invoke add 1\n0 ok read"]
        {
            assert!(matches!(calls(&history(wrong)), Err(HistoryError::Order { .. })), "{wrong}");
        }
    }
}
