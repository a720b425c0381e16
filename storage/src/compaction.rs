//! The choice of the next compaction: a pure function of the [file list](crate::file_list) and the running jobs.
//!
//! This module chooses within one family, and `families` among them. Each file of the base has a range of keys, and the runs in this range form a **stack**. Each stack is judged alone:
//!
//! 1. **Tiers.** Ages are grouped like the digits of a counter: 8 flushes, then 4 such groups, then 4 of those, and so on. Once
//!    the last flush of a group is made, its runs are merged into one. So each byte is written once for each tier, as in
//!    Cassandra's unified strategy. Groups follow from ages and not from sizes, so that all stacks agree on them. Otherwise
//!    the wide files of the newest runs would be merged in thousands of tiny parts.
//! 2. **The base.** When the newer runs reach a third of the base, they are merged into it. Only this merge drops removals.
//!    Sizes are compared with and without the values in blob files: small removals may hide large values in the base.
//! 3. **Masked files.** The same is due when a file of the base no longer counts for a quarter of its keys.
//! 4. **A reclaim** does the same regardless of sizes, when nothing else is due.
//!
//! Newer runs go first, because their merges remove most runs for each byte. A job takes neighbouring stacks along, up to
//! [`Limits::job_bytes`]. Jobs on different keys or ages may run at the same time.

mod cut;
mod evacuation;
mod families;
pub mod model;
mod space;
mod stacks;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::ops::RangeInclusive;

pub use self::cut::cut_between;
pub use self::evacuation::{
    EvacuationOutlook, blobs_to_evacuate, blobs_to_join, due_blobs, evacuation, rewrite,
};
pub use self::families::{Backlogs, Chosen, Outlook, choose_among, separation};
pub use self::space::{space_to_finish, space_to_work};
use self::stacks::{Stack, Stacks};
use crate::file_list::{BASE, Border, Family, KeyRange, overlap};

/// Number of runs in a stack from which on writers should slow down.
pub const RUNS_SLOW: usize = 24;
/// Number of runs in a stack at which writers must stop.
pub const RUNS_HALT: usize = 36;
/// The greatest [`Backlog::lag`].
pub const LAG_MAX: u32 = 120;
/// The lowest tier groups 2 to the power of this number of flushes. With 4 flushes, a store of a few GiB would write much more.
const FIRST_TIER_BITS: u32 = 3;
/// A merge into the base is due when the newer runs exceed the base divided by this.
const BASE_DIVISOR: f64 = 3.0;
/// The same for a stack that is taken along with its neighbour.
const NEIGHBOUR_DIVISOR: f64 = 4.0;
/// While a merge into the base is due, groups above the base divided by this wait for it.
const WAITING_DIVISOR: f64 = 8.0;
/// A merge into the base leaves out the newest runs up to the base divided by this. It would only cut holes into their files.
const NEGLIGIBLE_DIVISOR: f64 = 64.0;
/// A file of the base is rewritten if it no longer counts for this share of its keys.
const MASKED_SHARE: f64 = 0.25;
/// The same during a reclaim.
const RECLAIMED_MASKED_SHARE: f64 = 0.01;
/// Number of runs that a job may take, however large their blocks are.
const JOB_RUNS_MIN: usize = 4;
/// Maximum number of runs of a job. Each needs a file descriptor.
const JOB_RUNS_MAX: usize = 64;

/// The sizes by which compactions are chosen, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Approximate size of the input of a job.
    pub job_bytes: u64,
    /// Size up to which newer runs are not merged into the base, however small the base is.
    pub slack_bytes: u64,
    /// Memory for the blocks of one job.
    pub memory_bytes: u64,
}

/// What the choice depends on, besides the family.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    /// The sizes.
    pub limits: Limits,
    /// The jobs that have begun, and are not in the family yet.
    pub running: &'a [Job],
    /// During a reclaim: the runs up to this age are to be merged into the base in any case.
    pub reclaimed_age: Option<u64>,
    /// The disk is nearly full. Merges into the base then go first, because they free most.
    pub is_short_of_space: bool,
}

/// A merge of everything in a range of keys and of ages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// The keys. A job may end earlier, if it finds more data than expected.
    pub range: KeyRange,
    /// The ages. The result gets the first one.
    pub ages: RangeInclusive<u64>,
    /// Estimated size of the input.
    pub bytes: u64,
    /// Only a reclaim needs the job.
    pub is_reclaim: bool,
}

/// How far compactions are behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Backlog {
    /// The greatest number of runs in a stack.
    pub runs: usize,
    /// Estimated size of the input of the merges that are due; 0 only if none is.
    pub bytes: u64,
    /// How much writers should slow down, from 0 to [`LAG_MAX`]: because of the runs, or because of the space that they take.
    pub lag: u32,
}

/// A merge that is due in one stack.
struct Due {
    ages: RangeInclusive<u64>,
    is_reclaim: bool,
}

impl Job {
    /// Whether nothing is older than the job's input in this family, so that its result needs no removals.
    pub fn drops_removals(&self, family: &Family) -> bool {
        *self.ages.start() == BASE && self.range.end <= family.shared_from
    }

    /// Whether two jobs of one family have inputs in common.
    fn meets(&self, other: &Self) -> bool {
        self.ages.start() <= other.ages.end()
            && other.ages.start() <= self.ages.end()
            && overlap(&self.range, &other.range).is_some()
    }
}

/// Chooses the next job; `None` if none is due beside the running ones.
pub fn choose(family: &Family, situation: &Situation<'_>) -> Option<Job> {
    let (mut stacks, mut best) = (Stacks::all(family), None::<(_, &Border, Due)>);
    while let Some(stack) = stacks.next() {
        for_each_due(stack, family.newest_age(), situation, |due| {
            let ages = &due.ages;
            let is_base = *ages.start() == BASE;
            // The least goes first. Of equals, the first in the order of keys does, so that the inputs leave the family soon.
            let rank = (
                !(is_base && situation.is_short_of_space),
                Reverse(*ages.start()),
                if is_base { 0 } else { *ages.end() },
                due.is_reclaim,
                Reverse(if is_base { stack.layers.len() } else { 0 }),
            );
            if best.as_ref().is_none_or(|(least, ..)| rank < *least)
                && !stack.is_taken(ages, situation.running)
            {
                best = Some((rank, stack.range.start, due));
            }
        });
    }
    best.map(|(_, from, due)| job_from(family, from, due, situation))
}

/// Measures how far compactions are behind. Running jobs and reclaims do not count.
pub fn backlog(family: &Family, limits: Limits) -> Backlog {
    let situation =
        Situation { limits, running: &[], reclaimed_age: None, is_short_of_space: false };
    let (mut stacks, mut runs, mut bytes) = (Stacks::all(family), 0, 0.0);
    let (mut base_bytes, mut all_bytes) = (0.0, 0.0);
    while let Some(stack) = stacks.next() {
        base_bytes += stack.base_bytes();
        all_bytes += stack.bytes_in(&(BASE..=u64::MAX));
        let mut greatest = 0.0_f64;
        for_each_due(stack, family.newest_age(), &situation, |due| {
            greatest = greatest.max(stack.bytes_in(&due.ages)).max(1.0);
        });
        (runs, bytes) = (runs.max(stack.layers.len()), bytes + greatest);
    }
    let of_runs = (runs + 1).saturating_sub(RUNS_SLOW) as f64 / (RUNS_HALT - RUNS_SLOW) as f64;
    // Merges into the base come last, so the runs alone would let the files grow to several times the data. The lag rises
    // while the newer runs grow from a half to three quarters of the base.
    let allowance = limits.slack_bytes as f64 + limits.job_bytes as f64;
    let of_space = (all_bytes - 1.5 * base_bytes - allowance) / (0.25 * base_bytes + allowance);
    let lag = (of_runs.max(of_space).min(1.0) * f64::from(LAG_MAX)).round() as u32;
    Backlog { runs, bytes: bytes as u64, lag }
}

/// Whether a reclaim of the runs up to this age has work left.
pub fn has_reclaimable(family: &Family, age: u64) -> bool {
    let mut stacks = Stacks::all(family);
    std::iter::from_fn(|| stacks.next().map(|stack| stack.is_reclaimed(age))).any(|it| it)
}

/// Calls `offer` for the merges that are due in a stack.
fn for_each_due(
    stack: &Stack<'_>,
    newest_age: u64,
    situation: &Situation<'_>,
    mut offer: impl FnMut(Due),
) {
    let (base_bytes, newer) = (stack.base_bytes(), stack.newer());
    let is_base_due = stack.outweighs_base(BASE_DIVISOR, situation.limits);
    let (reclaimed_age, mut has_work) = (situation.reclaimed_age.unwrap_or(BASE), is_base_due);
    for pair in newer.windows(2) {
        let (first, last) = group_of(pair[0].age, pair[1].age).into_inner();
        // Later runs must not get an age that is being reclaimed, or the reclaim would do their stacks again.
        let ages = match pair[0].age > reclaimed_age {
            true => first.max(reclaimed_age + 1)..=last,
            false => first..=last.min(reclaimed_age),
        };
        if last > newest_age || !ages.contains(&pair[1].age) {
            continue;
        }
        // Under more writes than compactions can take, large groups would otherwise keep the base waiting for ever.
        if !is_base_due || stack.bytes_in(&ages) < base_bytes / WAITING_DIVISOR {
            has_work = true;
            offer(Due { ages, is_reclaim: false });
        }
    }
    let is_base_due = is_base_due || stack.masked_share >= MASKED_SHARE;
    if situation.reclaimed_age.is_some_and(|age| stack.is_reclaimed(age)) {
        let last = stack.last_notable_age().max(reclaimed_age);
        offer(Due { ages: BASE..=last, is_reclaim: !is_base_due });
    } else if is_base_due {
        offer(Due { ages: BASE..=stack.last_notable_age(), is_reclaim: false });
    }
    // Very many small flushes make many tiers. Writers must never wait for a group that only their own flushes would complete.
    if let [.., one, other] = newer
        && !has_work
        && stack.layers.len() >= RUNS_SLOW
    {
        let group = group_of(one.age, other.age);
        offer(Due { ages: *group.start()..=newest_age.min(*group.end()), is_reclaim: false });
    }
}

/// The ages of the smallest group that has two different ages of flushes.
fn group_of(one: u64, other: u64) -> RangeInclusive<u64> {
    let differing_bits = u64::BITS - ((one - 1) ^ (other - 1)).leading_zeros();
    let bits = FIRST_TIER_BITS + differing_bits.saturating_sub(FIRST_TIER_BITS).next_multiple_of(2);
    let before = (one - 1) >> bits << bits;
    before + 1..=before + (1 << bits)
}

/// The job that begins with the stack at a border, and takes as many of the next stacks along as is useful.
fn job_from(
    family: &Family,
    from: &Border,
    Due { ages, is_reclaim }: Due,
    situation: &Situation<'_>,
) -> Job {
    let (mut stacks, limits) = (Stacks::from(family, from), situation.limits);
    let first = stacks.next().expect("a merge is due in this stack");
    let ages = first.ages_that_fit(ages, limits.memory_bytes);
    let is_base = *ages.start() == BASE;
    // An earlier job may have ended inside the stack. To merge its result again would make no progress.
    let start = if is_base { from } else { first.first_unmerged(&ages).unwrap_or(from) }.clone();
    let mut bytes = first.bytes_in(&ages);
    let mut ends = vec![(first.range.end, bytes)];
    while let Some(stack) = stacks.next() {
        let is_reclaimed = |age: u64| Some(age) <= situation.reclaimed_age;
        let is_useful = match (is_base, is_reclaim) {
            (true, true) => situation.reclaimed_age.is_some_and(|age| stack.is_reclaimed(age)),
            (true, false) => {
                stack.outweighs_base(NEIGHBOUR_DIVISOR, limits)
                    || stack.masked_share >= MASKED_SHARE
            }
            // A stack without these ages is passed, so that the result is not cut into small files.
            (false, _) => {
                stack.first_unmerged(&ages).is_some()
                    || (stack.bytes_in(&ages) == 0.0 && !is_reclaimed(*ages.start()))
            }
        };
        let fits = || stack.ages_that_fit(ages.clone(), limits.memory_bytes) == ages;
        if !is_useful || !fits() || stack.is_taken(&ages, situation.running) {
            break;
        }
        bytes += stack.bytes_in(&ages);
        if bytes > limits.job_bytes as f64 {
            // Files end at round tokens. A job that does so too leaves few parts of files behind.
            let last = ends.len() - 1;
            let half = ends.partition_point(|(_, bytes)| *bytes < limits.job_bytes as f64 / 2.0);
            let roundest = (half.min(last)..=last).max_by_key(|at| ends[*at].0.roundness());
            ends.truncate(roundest.unwrap_or(last) + 1);
            break;
        }
        ends.push((stack.range.end, bytes));
    }
    let (end, bytes) = ends[ends.len() - 1];
    Job { range: start..end.clone(), ages, bytes: bytes as u64, is_reclaim }
}
