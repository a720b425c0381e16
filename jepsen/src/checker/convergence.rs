//! Convergence: at the end of a test all replicas of a key, each read alone, must hold the same values
//! under the same dots. In addition no two writes may share a dot, and no replica may hold a dot, or
//! mention an actor in its context, that no write can have produced.
//!
//! The dot of a write with an unknown outcome is unknown too. Each such write therefore excuses one
//! unexplained dot and one unexplained actor.

use std::collections::{BTreeMap, BTreeSet};

use super::keyed::{Keyed, REPLICA_READ, by_key};
use super::verdict::Verdict;
use crate::history::{Call, Dot, HistoryError, Kind, Value};

/// What one replica holds for a key at the end.
struct Replica<'a> {
    node: i64,
    read: Call<'a>,
    /// Each value with the time of its dot.
    held: Vec<(&'a Value, i64)>,
    /// Actors in the contexts of the replica's answer, including those whose values were replaced since.
    actors: &'a [String],
}

/// Compares the last answers of each key's replicas with each other and with the writes.
pub(super) fn check(calls: &[Call<'_>], verdict: &mut Verdict) -> Result<(), HistoryError> {
    let replicas = replicas(calls, verdict)?;
    for (key, keyed) in &by_key(calls) {
        check_dots(*key, keyed, replicas.get(key).map_or(&[], Vec::as_slice), verdict);
    }
    for (key, replicas) in &replicas {
        // One differing pair proves the anomaly, so only the first replica that differs is named.
        let [first, others @ ..] = replicas.as_slice() else { continue };
        if let Some(other) = others.iter().find(|other| other.held != first.held) {
            let message = format!(
                "node {} and node {} hold different values at the end",
                first.node, other.node
            );
            let lines = [first.read.lines(), other.read.lines()].concat();
            verdict.report("replicas differ", *key, message, lines);
        }
    }
    Ok(())
}

/// The last answer of each replica, grouped by key. Earlier answers do not count: repair may still have
/// been running.
fn replicas<'a>(
    calls: &[Call<'a>],
    verdict: &mut Verdict,
) -> Result<BTreeMap<i64, Vec<Replica<'a>>>, HistoryError> {
    let mut keys: BTreeMap<i64, BTreeMap<i64, Replica<'a>>> = BTreeMap::new();
    let mut unread = 0;
    for call in calls.iter().filter(|call| call.invoke.f == REPLICA_READ) {
        let Some(completion) = call.completion.filter(|_| call.is_ok()) else {
            unread += 1;
            continue;
        };
        let node = completion.node.ok_or_else(|| call.malformed("a replica-read has a :node"))?;
        let pair = completion.value.as_pair();
        let (key, held) = pair.ok_or_else(|| call.malformed("a replica-read is of [KEY HELD]"))?;
        let held = held.as_list().and_then(|held| held.iter().map(parse_held).collect());
        let held =
            held.ok_or_else(|| call.malformed("what a replica holds is a list of [VALUE TIME]"))?;
        let replica = Replica { node, read: *call, held, actors: &completion.actors };
        keys.entry(key).or_default().insert(node, replica);
    }
    if unread > 0 {
        verdict.notes.push(format!("{unread} reads of one replica alone were not answered"));
    }
    let compared: usize = keys.values().map(BTreeMap::len).sum();
    if compared > 0 {
        verdict.notes.push(format!("{compared} replicas of {} keys were compared", keys.len()));
    }
    Ok(keys.into_iter().map(|(key, nodes)| (key, nodes.into_values().collect())).collect())
}

/// Parses `[VALUE TIME]`: a stored value and the time of its dot.
fn parse_held(held: &Value) -> Option<(&Value, i64)> {
    match held.as_list()? {
        [value, time] => Some((value, time.as_int()?)),
        _ => None,
    }
}

/// The unique number that identifies a write. A stored value has one too if it comes from a single
/// write; merged values, such as sets and counters of several parts, have none.
fn number(value: &Value) -> Option<i64> {
    match value {
        Value::Text(text) => text.parse().ok(),
        Value::Map(_) => value.field("value")?.as_int(),
        other => other.as_int(),
    }
}

/// Checks the dots of one key, or of all keys in one partition.
fn check_dots(key: i64, keyed: &[Keyed<'_>], replicas: &[Replica<'_>], verdict: &mut Verdict) {
    let mut dots: BTreeMap<&Dot, Call<'_>> = BTreeMap::new();
    // Time of the dot by the number that was written, to recognise the write of a stored value.
    let mut of_number: BTreeMap<i64, (i64, Call<'_>)> = BTreeMap::new();
    // Number of writes that may have been applied under a dot that the history does not have.
    let mut unknown = 0;
    for Keyed { call, value } in keyed.iter().filter(|keyed| keyed.f() != "read") {
        let dot = call.completion.filter(|_| call.is_ok()).and_then(|done| done.dot.as_ref());
        let Some(dot) = dot else {
            unknown += usize::from(call.kind() != Kind::Fail);
            continue;
        };
        if let Some(number) = number(value) {
            of_number.insert(number, (dot.time, *call));
        }
        if let Some(other) = dots.insert(dot, *call) {
            let message = format!("the dot {} of actor {} names both", dot.time, dot.actor);
            let lines = [other.lines(), call.lines()].concat();
            verdict.report("two writes under one dot", key, message, lines);
        }
    }
    // A dot or actor without an acknowledged write is suspicious, but not yet wrong: a write with an
    // unknown outcome may have produced it. Only more of them than there are such writes prove an
    // anomaly.
    let times: BTreeSet<i64> = dots.keys().map(|dot| dot.time).collect();
    let actors: BTreeSet<&str> = dots.keys().map(|dot| dot.actor.as_str()).collect();
    let mut unexplained_times = BTreeMap::new();
    let mut unexplained_actors = BTreeMap::new();
    for replica in replicas {
        for &(value, time) in &replica.held {
            if !times.contains(&time) {
                unexplained_times.entry(time).or_insert(replica.read);
            }
            if let Some((written, call)) = number(value).and_then(|it| of_number.get(&it))
                && *written != time
            {
                let message =
                    format!("{value:?} was written at {written} and is held as of {time}");
                let lines = [call.lines(), replica.read.lines()].concat();
                verdict.report("held under another dot", key, message, lines);
            }
        }
        let mentioned = replica.actors.iter().map(String::as_str);
        for actor in mentioned.filter(|actor| !actors.contains(actor)) {
            unexplained_actors.entry(actor).or_insert(replica.read);
        }
    }
    let mut report_unexplained = |name, what: &str, of: Vec<(String, Call<'_>)>| {
        if of.len() > unknown {
            let (names, reads): (Vec<String>, Vec<_>) = of.into_iter().unzip();
            let message = format!(
                "{what} {}: {} more than the {unknown} writes whose outcome is unknown can account for",
                names.join(", "),
                names.len() - unknown,
            );
            let lines = reads.iter().flat_map(Call::lines).collect();
            verdict.report(name, key, message, lines);
        }
    };
    let of_times = unexplained_times.into_iter().map(|(time, read)| (time.to_string(), read));
    report_unexplained(
        "held under an unknown dot",
        "no acknowledged write has the time",
        of_times.collect(),
    );
    let of_actors = unexplained_actors.into_iter().map(|(actor, read)| (actor.to_owned(), read));
    report_unexplained(
        "unknown actor",
        "no acknowledged write is of the actor",
        of_actors.collect(),
    );
}

#[cfg(test)]
mod tests {
    use super::super::{Model, check, tests::found};
    use crate::history::tests::history;

    #[test]
    fn replicas_that_differ_at_the_end_are_reported() {
        let text = "
            0 invoke add [5 1]
            0 ok add [5 1]@a7
            0 invoke add [5 2]
            0 ok add [5 2]@b8
            1 invoke replica-read [5 nil]
            1 ok replica-read [5 [[1 7] [2 8]]]@ab
            2 invoke replica-read [5 nil]
            2 fail replica-read [5 nil]
            3 invoke replica-read [5 nil]
            3 ok replica-read [5 [[1 7] [2 8]]]@ab";
        assert_eq!(found(Model::Set, text), []);
        let with = |other: &str| {
            let (own, other) =
                ("3 ok replica-read [5 [[1 7] [2 8]]]", format!("3 ok replica-read [5 {other}]"));
            found(Model::Set, &text.replace(own, &other))
        };
        let differ = ("replicas differ", vec![4, 5, 8, 9]);
        assert_eq!(with("[[1 7]]"), std::slice::from_ref(&differ));
        let first = ("held under another dot", vec![0, 1, 8, 9]);
        let second = ("held under another dot", vec![2, 3, 8, 9]);
        assert_eq!(with("[[1 8] [2 7]]"), [first, second, differ]);
    }

    #[test]
    fn only_the_last_read_of_each_replica_is_compared() {
        let text = "
            0 invoke add [5 1]
            0 ok add [5 1]@a7
            1 invoke replica-read [5 nil]
            1 ok replica-read [5 []]@a
            2 invoke replica-read [5 nil]
            2 ok replica-read [5 [[1 7]]]@a
            1 invoke replica-read [5 nil]
            1 ok replica-read [5 [[1 7]]]@a";
        assert_eq!(found(Model::Set, text), []);
    }

    #[test]
    fn two_writes_with_the_same_dot_are_reported() {
        let text = "
            0 invoke add [5 1]
            0 ok add [5 1]@a7
            1 invoke add [6 2]
            1 ok add [6 2]@a7
            1 invoke add [5 3]
            1 ok add [5 3]@b7
            0 invoke add [5 4]
            0 ok add [5 4]@a8";
        assert_eq!(found(Model::Set, text), []);
        let twice = text.replace("@a8", "@b7");
        assert_eq!(found(Model::Set, &twice), [("two writes under one dot", vec![4, 5, 6, 7])]);
    }

    /// An acknowledged write, one with an unknown outcome, and a failed one.
    const WRITTEN: &str = "
        0 invoke add [5 1]
        0 ok add [5 1]@a7
        1 invoke add [5 2]
        1 info add [5 2]
        2 invoke add [5 3]
        2 fail add [5 3]\n";

    /// The anomalies if the only replica that was read holds `held` and mentions `actors`.
    fn with_final_replica(
        written: &str,
        held: &str,
        actors: &str,
    ) -> Vec<(&'static str, Vec<usize>)> {
        let read = format!("1 invoke replica-read [5 nil]\n1 ok replica-read [5 {held}]@{actors}");
        found(Model::Set, &format!("{written}{read}"))
    }

    #[test]
    fn a_stored_value_without_a_write_under_its_dot_is_reported() {
        let held = |held| with_final_replica(WRITTEN, held, "a");
        assert_eq!(held("[[1 7]]"), []);
        // The write with the unknown outcome explains one dot.
        assert_eq!(held("[[1 7] [2 9]]"), []);
        let (another, unknown) = ("held under another dot", "held under an unknown dot");
        assert_eq!(held("[[1 8] [2 9]]"), [(another, vec![0, 1, 6, 7]), (unknown, vec![6, 7])]);
        assert_eq!(held("[[1 7] [2 9] [3 10]]"), [(unknown, vec![6, 7])]);
    }

    #[test]
    fn an_actor_that_wrote_nothing_is_reported() {
        let mentioned = |actors| with_final_replica(WRITTEN, "[]", actors);
        assert_eq!(mentioned("a"), []);
        assert_eq!(mentioned("ab"), []);
        assert_eq!(mentioned("abc"), [("unknown actor", vec![6, 7])]);
        let other_key = WRITTEN
            .replace("info add [5 2]", "info add [6 2]")
            .replace("invoke add [5 2]", "invoke add [6 2]");
        assert_eq!(with_final_replica(&other_key, "[]", "ab"), [("unknown actor", vec![6, 7])]);
    }

    #[test]
    fn a_replica_read_without_dot_times_is_refused() {
        let text = "1 invoke replica-read [5 nil]\n1 ok replica-read [5 [1 2]]";
        let error = check(Model::Set, &history(text)).expect_err("refused").to_string();
        assert!(error.contains("a list of [VALUE TIME]"), "{error}");
    }
}
