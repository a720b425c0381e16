//! Lists to which elements are appended, each once: every read is a prefix of all later ones. So the
//! longest read tells the order of all appends, and the check takes almost linear time.
//!
//! An append reads the list and writes the longer one, on the condition that nobody has changed it in the
//! meantime. If the condition is false, the append counts as a read of what it found.

use std::collections::{BTreeMap, BTreeSet};

use super::growth::{self, Step};
use super::keyed::Keyed;
use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Kind};

/// A list that a client has read.
#[derive(Debug)]
struct Reading<'a> {
    call: Call<'a>,
    elements: Vec<i64>,
}

/// Checks one key's list.
pub(super) fn check(
    key: i64,
    calls: &[Keyed<'_>],
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let (appends, readings) = parse(calls)?;
    let Some(longest) = readings.iter().max_by_key(|reading| reading.elements.len()) else {
        verdict.never_read += appends.values().filter(|append| append.is_ok()).count();
        return Ok(());
    };
    let mut steps = Vec::new();
    for reading in &readings {
        // Elements of prefixes are checked with the longest list.
        if !longest.elements.starts_with(&reading.elements) {
            let message = format!(
                "the lists of {} and {} elements differ before the shorter one ends",
                reading.elements.len(),
                longest.elements.len()
            );
            let lines = [reading.call.lines(), longest.call.lines()].concat();
            verdict.report("no prefix", key, message, lines);
            continue;
        }
        let (call, length) = (reading.call, size(reading.elements.len()));
        steps.push(Step { call, ended: call.completed(), before: length, after: length });
    }
    let mut places = BTreeSet::new();
    for (before, element) in longest.elements.iter().enumerate() {
        let message = || format!("element {element} is read");
        if !places.insert(*element) {
            let message = format!("element {element} is there twice");
            verdict.report("duplicate", key, message, longest.call.lines());
            continue;
        }
        match appends.get(element) {
            None => verdict.report("never written", key, message(), longest.call.lines()),
            Some(append) if append.kind() == Kind::Fail => {
                let lines = [append.lines(), longest.call.lines()].concat();
                verdict.report("failed but there", key, message(), lines);
            }
            Some(append) => {
                let (before, after) = (size(before), size(before + 1));
                steps.push(Step { call: *append, ended: append.ended(), before, after });
            }
        }
    }
    // The read that began last must have every element that was acknowledged before.
    let last = readings.iter().max_by_key(|reading| reading.call.began()).unwrap_or(longest);
    for (element, append) in appends.iter().filter(|(element, _)| !places.contains(*element)) {
        if append.ended() < last.call.began() {
            let message = format!("element {element} is missing, although it was acknowledged");
            verdict.report("lost", key, message, [append.lines(), last.call.lines()].concat());
        } else {
            verdict.never_read += usize::from(append.is_ok());
        }
    }
    growth::check_order(key, "the length of the list", &steps, verdict);
    Ok(())
}

/// The appends by their elements, and what clients have read.
type Parsed<'a> = (BTreeMap<i64, Call<'a>>, Vec<Reading<'a>>);

fn parse<'a>(calls: &[Keyed<'a>]) -> Result<Parsed<'a>, HistoryError> {
    let (mut appends, mut readings) = (BTreeMap::new(), Vec::new());
    for keyed in calls {
        let call = keyed.call;
        let read = match keyed.f() {
            "append" => {
                let element = keyed.value.as_int();
                let element =
                    element.ok_or_else(|| keyed.malformed("an append is of one number"))?;
                if appends.insert(element, call).is_some() {
                    return Err(
                        keyed.malformed("the element was appended before: each is appended once")
                    );
                }
                call.found()
            }
            "read" => call.is_ok().then_some(keyed.value),
            _ => return Err(keyed.malformed("a list has `append` and `read`")),
        };
        if let Some(list) = read {
            let elements = list.as_ints();
            let elements =
                elements.ok_or_else(|| keyed.malformed("a read gives a list of numbers"))?;
            readings.push(Reading { call, elements });
        }
    }
    Ok((appends, readings))
}

/// The length of a list as the size of a step.
fn size(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::{Model, tests::found};

    /// Two appends that were acknowledged, and one of unknown outcome.
    const APPENDED: &str = "
        0 invoke append [5 1]
        0 ok append [5 1]
        1 invoke append [5 2]
        1 info append [5 2]
        0 invoke append [5 3]
        0 ok append [5 3]\n";

    fn after(text: &str) -> Vec<(&'static str, Vec<usize>)> {
        found(Model::Append, &format!("{APPENDED}{text}"))
    }

    fn with_read(elements: &str) -> Vec<(&'static str, Vec<usize>)> {
        after(&format!("2 invoke read [5 nil]\n2 ok read [5 {elements}]"))
    }

    #[test]
    fn an_append_of_unknown_outcome_may_be_anywhere_after_its_beginning() {
        for elements in ["[1 3]", "[1 2 3]", "[1 3 2]"] {
            assert_eq!(with_read(elements), [], "{elements}");
        }
        // The first append had ended before this one began.
        assert_eq!(with_read("[2 1 3]"), [("went back", vec![0, 1, 2, 3])]);
    }

    #[test]
    fn an_acknowledged_element_that_is_missing_is_lost() {
        assert_eq!(with_read("[1 2]"), [("lost", vec![4, 5, 6, 7])]);
        let unread =
            "0 invoke append [5 1]\n2 invoke read [5 nil]\n0 ok append [5 1]\n2 ok read [5 []]";
        assert_eq!(found(Model::Append, unread), []);
    }

    #[test]
    fn a_read_that_is_shorter_than_an_earlier_one_is_stale() {
        let read = |process, elements| {
            format!("{process} invoke read [5 nil]\n{process} ok read [5 {elements}]\n")
        };
        let text = format!("{}{}{}", read(2, "[1 3]"), read(2, "[1 3]"), read(3, "[1 3 2]"));
        assert_eq!(after(&text), []);
        let text = format!("{}{}{}", read(2, "[1 3 2]"), read(3, "[1 3]"), read(2, "[1 3 2]"));
        assert_eq!(after(&text), [("went back", vec![6, 7, 8, 9])]);
    }

    #[test]
    fn reads_that_are_no_prefixes_of_one_another_are_reported() {
        let text = "
            2 invoke read [5 nil]
            3 invoke read [5 nil]
            2 ok read [5 [1 3]]
            3 ok read [5 [1 2 3]]";
        assert_eq!(after(text), [("no prefix", vec![6, 7, 8, 9])]);
    }

    #[test]
    fn an_append_whose_condition_was_false_is_a_read() {
        let refused = |list| format!("2 invoke append [5 4]\n2 fail append [5 {{:found {list}}}]");
        assert_eq!(after(&refused("[1 3]")), []);
        assert_eq!(after(&refused("[1]")), [("lost", vec![4, 5, 6, 7])]);
        let there = format!("{}\n3 invoke read [5 nil]\n3 ok read [5 [1 3 4]]", refused("[1 3]"));
        assert_eq!(after(&there), [("failed but there", vec![6, 7, 8, 9])]);
    }

    #[test]
    fn elements_that_are_there_twice_or_were_not_appended_are_reported() {
        assert_eq!(with_read("[1 3 3]"), [("duplicate", vec![6, 7])]);
        assert_eq!(with_read("[1 3 9]"), [("never written", vec![6, 7])]);
    }
}
