//! Keys that only grow: counters without subtractions, and lists to which elements are appended. Each step
//! of such a key has a size before it and a size after it, so all steps have one order.

use super::verdict::Verdict;
use crate::history::Call;

/// What a client knows of the size of a key: it has read the size, or has changed it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step<'a, Size = i64> {
    pub(super) call: Call<'a>,
    /// Index of the line with which the client knew that the step was done; `usize::MAX` if it never did.
    pub(super) ended: usize,
    pub(super) before: Size,
    /// The same as `before` if the step is a read.
    pub(super) after: Size,
}

/// Reports the [`regressions`] of a key. `quantity` names the size.
pub(super) fn check_order(key: i64, quantity: &str, steps: &[Step<'_>], verdict: &mut Verdict) {
    for (earlier, step) in regressions(steps.to_vec()) {
        let message =
            format!("{quantity} is {} here, after it had been {}", step.before, earlier.after);
        let lines = [earlier.call.lines(), step.call.lines()].concat();
        verdict.report("went back", key, message, lines);
    }
}

/// The pairs of an earlier step and a later one that begins at a smaller size than the earlier one has reached.
/// Concurrent steps are not compared: they may be answered in either order.
pub(super) fn regressions<Size: Ord + Copy>(
    mut steps: Vec<Step<'_, Size>>,
) -> Vec<(Step<'_, Size>, Step<'_, Size>)> {
    let mut by_end = steps.clone();
    by_end.sort_by_key(|step| step.ended);
    steps.sort_by_key(|step| step.call.began());
    // One pass over the steps in the order of their beginnings; `greatest` is the step with the greatest
    // size among those that had ended by then.
    let mut ended = by_end.into_iter().peekable();
    let mut greatest: Option<Step<'_, Size>> = None;
    let mut found = Vec::new();
    for step in steps {
        while let Some(earlier) = ended.next_if(|earlier| earlier.ended < step.call.began()) {
            if greatest.is_none_or(|greatest| earlier.after > greatest.after) {
                greatest = Some(earlier);
            }
        }
        if let Some(earlier) = greatest.filter(|earlier| earlier.after > step.before) {
            found.push((earlier, step));
        }
    }
    found
}

/// Reports each step that begins between the sizes before and after another step. No key grows in this way:
/// each change follows the one before it, so one of the two is lost. `quantity` names the size.
pub(super) fn check_overlaps(key: i64, quantity: &str, steps: &[Step<'_>], verdict: &mut Verdict) {
    let mut by_size = steps.to_vec();
    by_size.sort_by_key(|step| (step.before, step.after));
    let mut last: Option<&Step<'_>> = None;
    for step in &by_size {
        if let Some(last) = last
            && last.after > step.before
        {
            let Step { before, after, .. } = last;
            let message = format!(
                "one change leads {quantity} from {before} to {after}, and another step begins at {}",
                step.before
            );
            let lines = [last.call.lines(), step.call.lines()].concat();
            verdict.report("lost update", key, message, lines);
        }
        if last.is_none_or(|last| step.after > last.after) {
            last = Some(step);
        }
    }
}
