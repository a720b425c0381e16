//! Registers that keep all concurrent values: what each quorum read must return, and what it may return.
//!
//! A write names the values that its context covers, and so replaces. A value is *known* once its write
//! was acknowledged or a read that returned it has ended. A read that begins later *must* return the
//! value, unless a covering write may have been applied before the read ended. It *must not* return the
//! value if a covering write was known before the read began. This is the model of the simulator's
//! ledger (section 4.4 of the Dynamo paper).

use std::collections::{BTreeMap, BTreeSet};

use super::keyed::{Keyed, impossible};
use super::verdict::{Anomaly, Verdict};
use crate::history::{Call, HistoryError, Kind};

struct Write<'a> {
    call: Call<'a>,
    is_delete: bool,
    /// Index of the line from which on the write is known to be applied.
    known: usize,
    /// The read that proves it, if the value was read before the write was acknowledged.
    shown_by: Option<Call<'a>>,
    /// Values of the writes whose contexts cover this one.
    covered_by: Vec<i64>,
}

impl Write<'_> {
    /// The lines that prove that the write was applied.
    fn proof(&self) -> Vec<usize> {
        match self.shown_by {
            Some(read) => [vec![self.call.began()], read.lines()].concat(),
            None => self.call.lines(),
        }
    }
}

struct Read<'a> {
    call: Call<'a>,
    values: BTreeSet<i64>,
}

/// Checks one key. Stale reads that began before line `strict_from` are allowed.
pub(super) fn check(
    key: i64,
    calls: &[Keyed<'_>],
    strict_from: usize,
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let (writes, reads) = parse(key, calls, verdict)?;
    let mut reported = BTreeSet::new();
    for read in &reads {
        let mut report = |name, is_allowed: bool, value: i64, message, lines: Vec<usize>| {
            // Report each value once per kind of anomaly, however often it is read.
            if reported.insert((name, value, is_allowed)) {
                let operations = [lines, read.call.lines()].concat();
                verdict.add(Anomaly { name, is_allowed, key, message, operations });
            }
        };
        let is_early = read.call.began() < strict_from;
        for value in &read.values {
            let write = writes.get(value).map(|write| write.call);
            if let Some((name, lines)) = impossible(write, read.call) {
                report(name, false, *value, format!("value {value} is read"), lines);
            } else if let Some((name, by, lines)) = superseded(*value, &writes, read) {
                let message = format!("value {value} is read after {by} had replaced it");
                report(name, is_early, *value, message, lines);
            }
        }
        for (value, write) in writes.iter().filter(|(value, _)| !read.values.contains(value)) {
            // A delete has no value to return. A write that was not known when the read began may be
            // missing.
            if write.is_delete
                || write.known > read.call.began()
                || may_be_covered(write, &writes, read)
            {
                continue;
            }
            let shown_later = reads.iter().find(|later| {
                later.call.began() > read.call.began() && later.values.contains(value)
            });
            let (name, mut lines) =
                (if shown_later.is_some() { "stale" } else { "lost" }, write.proof());
            lines.extend(shown_later.iter().flat_map(|later| later.call.lines()));
            let message =
                format!("value {value} is missing, and no write that covers it had begun");
            report(name, is_early, *value, message, lines);
        }
    }
    Ok(())
}

type Parsed<'a> = (BTreeMap<i64, Write<'a>>, Vec<Read<'a>>);

fn parse<'a>(
    key: i64,
    calls: &[Keyed<'a>],
    verdict: &mut Verdict,
) -> Result<Parsed<'a>, HistoryError> {
    let mut writes: BTreeMap<i64, Write<'a>> = BTreeMap::new();
    let mut reads = Vec::new();
    let mut covers = Vec::new();
    for keyed in calls {
        match keyed.f() {
            "write" | "delete" => {
                let value = keyed.value.field("value").and_then(|value| value.as_int());
                let covered = keyed.value.field("covers").and_then(|covers| covers.as_ints());
                let (Some(value), Some(covered)) = (value, covered) else {
                    return Err(keyed.malformed("a write is {:value NUMBER, :covers [NUMBER ...]}"));
                };
                covers.extend(covered.into_iter().map(|covered| (value, covered)));
                let write = Write {
                    call: keyed.call,
                    is_delete: keyed.f() == "delete",
                    known: keyed.call.ended(),
                    shown_by: None,
                    covered_by: Vec::new(),
                };
                if writes.insert(value, write).is_some() {
                    return Err(
                        keyed.malformed("the value was written before: each is written once")
                    );
                }
            }
            "read" if keyed.call.is_ok() => {
                let values = keyed.value.as_ints();
                let values =
                    values.ok_or_else(|| keyed.malformed("a read gives a list of numbers"))?;
                let distinct: BTreeSet<i64> = values.iter().copied().collect();
                if distinct.len() < values.len() {
                    let message = "a read gives a value twice".to_owned();
                    verdict.report("duplicate", key, message, keyed.call.lines());
                }
                reads.push(Read { call: keyed.call, values: distinct });
            }
            "read" => {}
            _ => return Err(keyed.malformed("a register has `write`, `delete` and `read`")),
        }
    }
    // A covering write may come before the covered one in the history, so they are linked once all are
    // known.
    for (by, covered) in covers {
        if let Some(write) = writes.get_mut(&covered) {
            write.covered_by.push(by);
        }
    }
    for read in &reads {
        for value in &read.values {
            // A write is known from its acknowledgement on or from the first read that returned its
            // value, whichever ended first.
            if let Some(write) = writes.get_mut(value)
                && read.call.ended() < write.known
            {
                (write.known, write.shown_by) = (read.call.ended(), Some(read.call));
            }
        }
    }
    Ok((writes, reads))
}

/// The write that covers a value and was known before the read began. Every later quorum read meets that
/// write, so the value must not be returned any more.
fn superseded(
    value: i64,
    writes: &BTreeMap<i64, Write<'_>>,
    read: &Read<'_>,
) -> Option<(&'static str, i64, Vec<usize>)> {
    let write = &writes[&value];
    let known = |by: &&i64| writes[*by].known < read.call.began();
    let by = *write.covered_by.iter().find(known)?;
    let covering = &writes[&by];
    let name = if covering.is_delete { "resurrected" } else { "superseded but there" };
    Some((name, by, [vec![write.call.began()], covering.proof()].concat()))
}

/// Whether a covering write may have been applied before the read ended. That explains why the value is
/// missing, even if the outcome of the covering write is unknown.
fn may_be_covered(write: &Write<'_>, writes: &BTreeMap<i64, Write<'_>>, read: &Read<'_>) -> bool {
    write.covered_by.iter().map(|by| &writes[by]).any(|covering| {
        covering.call.kind() != Kind::Fail && covering.call.began() < read.call.ended()
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Model, tests::found};

    /// Two concurrent values, both acknowledged; a third covers the first.
    const WRITTEN: &str = "
        0 invoke write {:value 1 :covers []}
        0 ok write {:value 1 :covers []}
        1 invoke write {:value 2 :covers []}
        1 ok write {:value 2 :covers []}
        2 invoke write {:value 3 :covers [1]}
        2 ok write {:value 3 :covers [1]}\n";

    fn after(text: &str) -> Vec<(&'static str, Vec<usize>)> {
        found(Model::Siblings, &format!("{WRITTEN}{text}"))
    }

    #[test]
    fn a_value_may_be_missing_only_if_a_write_may_have_covered_it() {
        assert_eq!(after("0 invoke read\n0 ok read [2 3]"), []);
        // A covering write may have been applied while it runs, and also if its outcome is unknown.
        assert_eq!(
            after(
                "1 invoke write {:value 4 :covers [2 3]}
                 0 invoke read
                 0 ok read [4]
                 1 info write {:value 4 :covers [2 3]}
                 0 invoke read
                 0 ok read [4]"
            ),
            []
        );
    }

    #[test]
    fn a_missing_value_that_no_write_covers_is_lost_or_stale() {
        assert_eq!(after("0 invoke read\n0 ok read [3]"), [("lost", vec![2, 3, 6, 7])]);
        assert_eq!(
            after("0 invoke read\n0 ok read [3]\n0 invoke read\n0 ok read [2 3]"),
            [("stale", vec![2, 3, 6, 7, 8, 9])]
        );
    }

    #[test]
    fn reading_a_covered_value_is_reported() {
        assert_eq!(
            after("0 invoke read\n0 ok read [1 2 3]"),
            [("superseded but there", vec![0, 4, 5, 6, 7])]
        );
    }

    #[test]
    fn reading_a_deleted_value_is_reported() {
        assert_eq!(
            after(
                "0 invoke delete {:value 4 :covers [2 3]}
                 0 ok delete {:value 4 :covers [2 3]}
                 0 invoke read
                 0 ok read []
                 0 invoke read
                 0 ok read [3]"
            ),
            [("resurrected", vec![4, 6, 7, 10, 11])]
        );
    }

    #[test]
    fn reading_a_failed_or_unwritten_value_is_reported() {
        assert_eq!(
            after(
                "0 invoke write {:value 4 :covers []}
                 0 fail write {:value 4 :covers []}
                 0 invoke read
                 0 ok read [2 3 4 5]"
            ),
            [("failed but there", vec![6, 7, 8, 9]), ("never written", vec![8, 9])]
        );
    }

    #[test]
    fn a_value_that_was_read_stays_even_if_its_write_was_not_acknowledged() {
        assert_eq!(
            after(
                "0 invoke write {:value 4 :covers []}
                 0 info write {:value 4 :covers []}
                 1 invoke read
                 1 ok read [2 3 4]
                 1 invoke read
                 1 ok read [2 3]"
            ),
            [("lost", vec![6, 8, 9, 10, 11])]
        );
    }

    #[test]
    fn sloppy_registers_may_be_stale_before_the_final_reads_only() {
        let early = format!("{WRITTEN}0 invoke read\n0 ok read [3]\nn info final\n");
        let stale = |end: &str| {
            let text = format!("{early}0 invoke read\n0 ok read {end}");
            let verdict =
                super::super::check(Model::Sloppy, &crate::history::tests::history(&text));
            let verdict = verdict.expect("a register");
            (verdict.is_valid(), verdict.anomalies.len())
        };
        assert_eq!(stale("[2 3]"), (true, 1));
        assert_eq!(stale("[3]"), (false, 2));
    }
}
