//! Availability: while no client may notice the faults, every request succeeds. The nemesis marks these times in the
//! history.

use super::keyed::REPLICA_READ;
use super::verdict::Verdict;
use super::{AVAILABLE, EXCUSED, FINAL};
use crate::history::{Call, Kind, Operation, Process};

/// Reports the requests that had to succeed, and failed or have an unknown outcome.
pub(super) fn check(calls: &[Call<'_>], history: &[Operation], verdict: &mut Verdict) {
    let is_mark = |line: &&Operation| {
        line.process == Process::Nemesis && [AVAILABLE, EXCUSED, FINAL].contains(&&*line.f)
    };
    let marks: Vec<&Operation> = history.iter().filter(is_mark).collect();
    let mut demanded = 0;
    for call in calls.iter().filter(|call| call.invoke.f != REPLICA_READ) {
        // A request without a completion was still in progress when the history ended.
        let Some(completion) = call.completion else { continue };
        let (before, after) = marks.split_at(marks.partition_point(|it| it.index < call.began()));
        let mut during = after.iter().take_while(|mark| mark.index < completion.index);
        if before.last().is_none_or(|mark| mark.f != AVAILABLE)
            || during.any(|mark| mark.f == EXCUSED)
        {
            continue;
        }
        demanded += 1;
        // A false condition is an answer. So is a conflict, whose likelihood depends on the speed of the machine.
        if completion.kind == Kind::Ok || call.is_refused() {
            continue;
        }
        if completion.kind == Kind::Info && may_be_forgotten(call, calls) {
            continue;
        }
        let error = completion.error.as_deref().unwrap_or("no reason is known");
        let key = call.invoke.value.as_pair().map_or(0, |(key, _)| key);
        let message = format!("every request must succeed at this time: {error}");
        verdict.report("request failed", key, message, call.lines());
    }
    if marks.iter().any(|mark| mark.f == AVAILABLE) {
        verdict.notes.push(format!("{demanded} requests had to succeed"));
    }
}

/// Whether a plain write of the same key overlaps a write or a compare-and-set. In a `register` table, a plain write
/// erases the key's list of changes. If a step of a plan interrupts a round, the coordinator looks into this list to learn
/// whether the request has taken effect. Without the list, the outcome is unknown (`node/docs/guarantees.md`).
fn may_be_forgotten(call: &Call<'_>, calls: &[Call<'_>]) -> bool {
    let key = |call: &Call<'_>| call.invoke.value.as_pair().map(|(key, _)| key);
    let overlaps =
        |write: &Call<'_>| write.began() < call.completed() && call.began() < write.completed();
    let is_rival =
        |other: &Call<'_>| other.invoke.f == "write" && other.is_ok() && key(other) == key(call);
    let is_register = calls.iter().any(|other| other.invoke.f == "cas");
    is_register
        && matches!(call.invoke.f.as_str(), "cas" | "write")
        && calls.iter().any(|other| is_rival(other) && overlaps(other))
}

#[cfg(test)]
mod tests {
    use super::super::{Model, check, tests::found};
    use crate::history::tests::history;

    #[test]
    fn a_refused_transaction_is_an_answer() {
        for (error, is_valid) in [("refused: others had the keys", true), ("time ran out", false)] {
            let mut history = history(
                "nemesis info available\n0 invoke txn [[:append 1 1]]\n0 fail txn [[:append 1 1]]",
            );
            history[2].error = Some(error.to_owned());
            assert_eq!(
                check(Model::ListAppend, &history).expect("transactions").is_valid(),
                is_valid
            );
        }
    }

    #[test]
    fn requests_may_only_fail_where_clients_may_notice_faults() {
        let failing = "
            0 invoke add 1
            0 fail add 1
            1 invoke add 2
            1 info add 2
            2 invoke add 3";
        assert_eq!(found(Model::Set, failing), []);
        let available = format!("nemesis info available{failing}");
        let failed = "request failed";
        assert_eq!(found(Model::Set, &available), [(failed, vec![1, 2]), (failed, vec![3, 4])]);
        let refused = "nemesis info available\n0 invoke cas [3 [1 2]]\n0 fail cas [3 {:found 4}]";
        assert!(found(Model::Register, refused).iter().all(|(name, _)| *name != failed));
        let later = format!("nemesis info available\nnemesis info final{failing}");
        assert_eq!(found(Model::Set, &later), []);
    }

    #[test]
    fn a_change_may_end_as_unknown_only_beside_a_plain_write_of_its_key() {
        let fails = |lines: &str| {
            let found = found(Model::Register, &format!("nemesis info available\n{lines}"));
            found.iter().any(|(name, _)| *name == "request failed")
        };
        let (begin, end) = ("0 invoke cas [3 [1 2]]", "0 info cas [3 [1 2]]");
        let write = |key| format!("1 invoke write [{key} 7]\n1 ok write [{key} 7]");
        assert!(!fails(&format!("{begin}\n{}\n{end}", write(3))));
        assert!(fails(&format!("{begin}\n{}\n{end}", write(4))));
        assert!(fails(&format!("{}\n{begin}\n{end}", write(3))));
        let beside = format!("0 invoke write [3 8]\n{}\n0 info write [3 8]", write(3));
        assert!(fails(&beside), "in other tables, writes do not depend on each other");
        assert!(!fails(&format!("2 invoke cas [4 [1 2]]\n2 fail cas [4 {{:found 4}}]\n{beside}")));
    }

    #[test]
    fn only_requests_that_overlap_an_excused_time_may_fail() {
        let history = "nemesis info available
            0 invoke add 1
            0 fail add 1
            0 invoke add 2
            nemesis info excused
            0 fail add 2
            0 invoke add 3
            nemesis info available
            0 fail add 3
            0 invoke add 4
            nemesis info available
            0 fail add 4";
        let failed = "request failed";
        assert_eq!(found(Model::Set, history), [(failed, vec![1, 2]), (failed, vec![9, 11])]);
    }
}
