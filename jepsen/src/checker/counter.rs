//! Counters: a read returns at least the sum of the additions that were acknowledged before it began,
//! and at most the sum of those that had begun when it ended. If nothing is subtracted, no read returns
//! less than an earlier one.
//!
//! An addition may return the sum after it, as `[amount sum]`. Then it is known which counts include the
//! addition, and no other change or read may fall between the sums before and after it.

use super::growth::{self, Step};
use super::keyed::Keyed;
use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Kind, Value};

/// An addition that is done, or may be.
#[derive(Debug, Clone, Copy)]
struct Addition<'a> {
    call: Call<'a>,
    amount: i64,
    /// The sum after the addition, if the client was told.
    sum: Option<i64>,
}

/// Checks one key's counter.
pub(super) fn check(
    key: i64,
    calls: &[Keyed<'_>],
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let mut additions: Vec<Addition<'_>> = Vec::new();
    let mut steps: Vec<Step<'_>> = Vec::new();
    for keyed in calls {
        let (call, value) = (keyed.call, keyed.value);
        let malformed = || keyed.malformed("a count is a number");
        match keyed.f() {
            "add" if call.kind() == Kind::Fail => {}
            "add" => {
                let (amount, sum) = amount_and_sum(value).ok_or_else(malformed)?;
                additions.push(Addition { call, amount, sum });
            }
            "read" if call.is_ok() => {
                let count = value.as_int().ok_or_else(malformed)?;
                steps.push(Step { call, ended: call.ended(), before: count, after: count });
            }
            "read" => {}
            _ => return Err(keyed.malformed("a counter has `add` and `read`")),
        }
    }
    let only_grows = additions.iter().all(|addition| addition.amount >= 0);
    if only_grows {
        steps.extend(additions.iter().filter_map(Addition::step));
    } else {
        // The same sum may occur several times, so it does not tell which additions it includes.
        additions.iter_mut().for_each(|addition| addition.sum = None);
    }
    for step in &steps {
        check_bounds(key, step, &additions, verdict);
    }
    if only_grows {
        growth::check_order(key, "the count", &steps, verdict);
        growth::check_overlaps(key, "the count", &steps, verdict);
    }
    Ok(())
}

/// The value of an addition: its amount, or `[amount sum]`.
fn amount_and_sum(value: &Value) -> Option<(i64, Option<i64>)> {
    match value.as_list() {
        Some([amount, sum]) => Some((amount.as_int()?, Some(sum.as_int()?))),
        Some(_) => None,
        None => Some((value.as_int()?, None)),
    }
}

impl<'a> Addition<'a> {
    /// The step of the counter that the client knows from this addition.
    fn step(&self) -> Option<Step<'a>> {
        let (call, after) = (self.call, self.sum?);
        Some(Step { call, ended: call.ended(), before: after - self.amount, after })
    }

    /// Whether the count of this step includes the addition; `None` if both are possible.
    fn is_counted(&self, step: &Step<'_>) -> Option<bool> {
        if self.call.ended() < step.call.began() {
            return Some(true);
        }
        self.sum.map(|sum| sum <= step.after)
    }
}

/// Checks that a count is between the least and the greatest sum that is possible.
fn check_bounds(key: i64, step: &Step<'_>, additions: &[Addition<'_>], verdict: &mut Verdict) {
    let count = step.after;
    // An addition that is concurrent with the step, or whose outcome is unknown, may count or not. A
    // positive one therefore raises only the upper bound, and a negative one lowers only the lower
    // bound.
    let (mut least, mut most) = (0, 0);
    for addition in additions.iter().filter(|addition| addition.call.began() < step.ended) {
        let amount = addition.amount;
        let (lower, upper) = match addition.is_counted(step) {
            Some(true) => (amount, amount),
            Some(false) => (0, 0),
            None => (amount.min(0), amount.max(0)),
        };
        least += lower;
        most += upper;
    }
    let message = format!("the count is {count} here, and must be from {least} to {most}");
    if count < least {
        // Just enough additions to prove it: their sum exceeds the count even if every subtraction was
        // applied.
        let mut operations = step.call.lines();
        let mut sum = additions.iter().map(|addition| addition.amount.min(0)).sum::<i64>();
        let is_proof = |addition: &&Addition<'_>| {
            addition.is_counted(step) == Some(true) && addition.amount > 0
        };
        for addition in additions.iter().filter(is_proof) {
            if sum > count {
                break;
            }
            sum += addition.amount;
            operations.extend(addition.call.lines());
        }
        verdict.report("too low", key, message, operations);
    } else if count > most {
        verdict.report("too high", key, message, step.call.lines());
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Model, tests::found};

    #[test]
    fn additions_that_are_concurrent_or_of_unknown_outcome_may_count() {
        let text = "
            0 invoke add 1
            0 ok add 1
            0 invoke add 2
            1 invoke read
            0 info add 2
            1 ok read 3
            2 invoke add 5
            2 fail add 5
            1 invoke read
            1 ok read 3";
        assert_eq!(found(Model::Counter, text), []);
    }

    #[test]
    fn a_lost_addition_makes_the_count_too_low() {
        let text = "
            0 invoke add 1
            0 ok add 1
            0 invoke add 1
            0 ok add 1
            0 invoke add 1
            0 ok add 1
            1 invoke read
            1 ok read 1";
        assert_eq!(found(Model::Counter, text), [("too low", vec![0, 1, 2, 3, 6, 7])]);
    }

    #[test]
    fn a_failed_addition_that_counts_makes_the_count_too_high() {
        let text = "
            0 invoke add [1 1]
            0 fail add [1 1]
            1 invoke read [1 nil]
            1 ok read [1 1]
            1 invoke read [2 nil]
            1 ok read [2 0]";
        assert_eq!(found(Model::Counter, text), [("too high", vec![2, 3])]);
    }

    #[test]
    fn a_count_below_an_earlier_read_is_reported() {
        let text = "
            0 invoke add 1
            0 info add 1
            1 invoke read
            1 ok read 1
            1 invoke read
            1 ok read 0";
        assert_eq!(found(Model::Counter, text), [("went back", vec![2, 3, 4, 5])]);
    }

    /// Two additions, and the sums after them.
    const ADDED: &str = "
        0 invoke add [5 2]
        0 ok add [5 [2 2]]
        1 invoke add [5 1]
        1 ok add [5 [1 3]]";

    #[test]
    fn an_addition_that_returns_its_sum_counts_once_in_it_and_in_later_counts() {
        let read = |count| format!("{ADDED}\n2 invoke read [5 nil]\n2 ok read [5 {count}]");
        assert_eq!(found(Model::Counter, &read(3)), []);
        let twice = ADDED.replace("[1 3]", "[1 4]");
        assert_eq!(found(Model::Counter, &twice), [("too high", vec![2, 3])]);
        let names = |text: &str| -> Vec<&'static str> {
            found(Model::Counter, text).into_iter().map(|(name, _)| name).collect()
        };
        assert_eq!(names(&read(2)), ["too low", "went back"]);
        assert_eq!(names(&read(4)), ["too high"]);
    }

    #[test]
    fn a_concurrent_addition_counts_only_in_counts_from_its_sum_on() {
        let concurrent = |count| {
            format!(
                "0 invoke add [5 2]
                 1 invoke add [5 4]
                 2 invoke read [5 nil]
                 2 ok read [5 {count}]
                 0 ok add [5 [2 2]]
                 1 ok add [5 [4 6]]"
            )
        };
        for count in [0, 2, 6] {
            assert_eq!(found(Model::Counter, &concurrent(count)), [], "{count}");
        }
        // Without the sums, the second addition alone would explain this count.
        assert_eq!(found(Model::Counter, &concurrent(4))[0].0, "too high");
    }

    #[test]
    fn two_additions_to_one_sum_are_a_lost_update() {
        let text = "
            0 invoke add [5 2]
            1 invoke add [5 1]
            0 ok add [5 [2 2]]
            1 ok add [5 [1 1]]";
        let lines = vec![0, 1, 2, 3];
        let expected = [("too low", lines.clone()), ("lost update", lines)];
        assert_eq!(found(Model::Counter, text), expected);
        // An addition of unknown outcome explains a read, but not that another one skips its sum.
        let between = "
            0 invoke add [5 2]
            1 invoke add [5 1]
            1 info add [5 1]
            2 invoke read [5 nil]
            2 ok read [5 1]
            0 ok add [5 [2 2]]";
        assert_eq!(found(Model::Counter, between), [("lost update", vec![0, 3, 4, 5])]);
    }

    #[test]
    fn an_addition_whose_sum_is_not_known_counts_all_the_same() {
        let text = "
            0 invoke add [5 2]
            0 ok add [5 2]
            1 invoke add [5 1]
            1 ok add [5 [1 3]]
            2 invoke read [5 nil]
            2 ok read [5 3]";
        assert_eq!(found(Model::Counter, text), []);
        let lost = text.replace("[1 3]", "[1 1]").replace("[5 3]", "[5 1]");
        assert_eq!(found(Model::Counter, &lost)[0], ("too low", vec![0, 1, 4, 5]));
    }
}
