//! Stacks: the runs in the range of each file of the base, and in each gap between these files.

use std::ops::{Range, RangeInclusive};

use super::{JOB_RUNS_MAX, JOB_RUNS_MIN, Job, Limits, NEGLIGIBLE_DIVISOR, RECLAIMED_MASKED_SHARE};
use crate::file_list::{BASE, Border, Family, Piece, RING};

static START: Border = Border::START;
static END: Border = Border::END;

/// Walks through the stacks of a family, in the order of their keys.
pub(super) struct Stacks<'a> {
    /// The age of each run, and its pieces that reach beyond the present stack.
    rests: Vec<(u64, &'a [Piece])>,
    stack: Stack<'a>,
}

/// The runs in one range of keys.
pub(super) struct Stack<'a> {
    pub(super) range: Range<&'a Border>,
    /// The oldest first.
    pub(super) layers: Vec<Layer<'a>>,
    /// The estimated share of the base's file for which the file no longer counts.
    pub(super) masked_share: f64,
}

/// The part of a run in a stack.
pub(super) struct Layer<'a> {
    pub(super) age: u64,
    /// Where the run's first piece begins in the stack.
    from: &'a Border,
    /// An estimate.
    bytes: f64,
    /// `bytes` together with the values in blob files.
    weight: f64,
    block_bytes: u64,
}

impl<'a> Stacks<'a> {
    /// Begins with the first stack.
    pub(super) fn all(family: &'a Family) -> Self {
        Self::from(family, &START)
    }

    /// Begins at the first border of a stack.
    pub(super) fn from(family: &'a Family, from: &'a Border) -> Self {
        let rests = family.runs().iter().map(|run| {
            let behind = run.pieces.partition_point(|piece| piece.range.end <= *from);
            (run.age, &run.pieces[behind..])
        });
        let stack = Stack { range: from..from, layers: Vec::new(), masked_share: 0.0 };
        Self { rests: rests.collect(), stack }
    }

    /// Goes on to the next stack; `None` after the last one.
    pub(super) fn next(&mut self) -> Option<&Stack<'a>> {
        let from = Some(self.stack.range.end).filter(|from| **from < END)?;
        let (to, file_bytes) = match self.rests.first() {
            Some((BASE, [piece, others @ ..])) if piece.range.start <= *from => {
                // Masks cut a file into several pieces.
                let same = others.iter().take_while(|it| it.file.number == piece.file.number);
                (&same.last().unwrap_or(piece).range.end, piece.file.bytes)
            }
            Some((BASE, [piece, ..])) => (&piece.range.start, 0),
            _ => (&END, 0),
        };
        self.stack.range = from..to;
        self.stack.layers.clear();
        for (age, rest) in &mut self.rests {
            let Some(first) = rest.first().filter(|piece| piece.range.start < *to) else {
                continue;
            };
            let mut layer = Layer {
                age: *age,
                from: from.max(&first.range.start),
                bytes: 0.0,
                weight: 0.0,
                block_bytes: 0,
            };
            while let [Piece { file, range }, others @ ..] = *rest
                && range.start < *to
            {
                let bytes = file.bytes_between(from.max(&range.start), to.min(&range.end));
                layer.bytes += bytes;
                layer.weight += bytes * file.weight_per_byte();
                layer.block_bytes = layer.block_bytes.max(file.block_bytes);
                if range.end > *to {
                    break;
                }
                *rest = others;
            }
            self.stack.layers.push(layer);
        }
        self.stack.masked_share = match file_bytes {
            0 => 0.0,
            _ => 1.0 - self.stack.base_bytes() / file_bytes as f64,
        };
        Some(&self.stack)
    }
}

impl<'a> Stack<'a> {
    /// The layers above the base.
    pub(super) fn newer(&self) -> &[Layer<'a>] {
        let has_base = self.layers.first().is_some_and(|layer| layer.age == BASE);
        &self.layers[usize::from(has_base)..]
    }

    pub(super) fn base_bytes(&self) -> f64 {
        self.layers.first().filter(|layer| layer.age == BASE).map_or(0.0, |layer| layer.bytes)
    }

    fn base_weight(&self) -> f64 {
        self.layers.first().filter(|layer| layer.age == BASE).map_or(0.0, |layer| layer.weight)
    }

    pub(super) fn bytes_in(&self, ages: &RangeInclusive<u64>) -> f64 {
        self.layers_in(ages).map(|layer| layer.bytes).sum()
    }

    /// Whether the newer runs exceed the base divided by `divisor`, and the stack's share of the slack.
    pub(super) fn outweighs_base(&self, divisor: f64, limits: Limits) -> bool {
        let bytes: f64 = self.newer().iter().map(|layer| layer.bytes).sum();
        let weight: f64 = self.newer().iter().map(|layer| layer.weight).sum();
        let share = || self.range.start.tokens_until(self.range.end) as f64 / RING as f64;
        let exceeds = |newer: f64, base: f64| {
            newer > base / divisor && newer > limits.slack_bytes as f64 * share()
        };
        exceeds(bytes, self.base_bytes()) || exceeds(weight, self.base_weight())
    }

    /// Whether a reclaim of the runs up to this age has work here.
    pub(super) fn is_reclaimed(&self, age: u64) -> bool {
        self.newer().first().is_some_and(|layer| layer.age <= age)
            || self.masked_share >= RECLAIMED_MASKED_SHARE
    }

    /// The age of the newest run that a merge into the base should take.
    pub(super) fn last_notable_age(&self) -> u64 {
        let (negligible, mut bytes) = (self.base_bytes() / NEGLIGIBLE_DIVISOR, 0.0);
        let (negligible_weight, mut weight) = (self.base_weight() / NEGLIGIBLE_DIVISOR, 0.0);
        let notable = self.newer().iter().rev().find(|layer| {
            bytes += layer.bytes;
            weight += layer.weight;
            bytes >= negligible || weight >= negligible_weight
        });
        notable.map_or(BASE, |layer| layer.age)
    }

    /// Where the first piece begins that a merge of these ages would move to another run; `None` if there is none.
    pub(super) fn first_unmerged(&self, ages: &RangeInclusive<u64>) -> Option<&'a Border> {
        self.layers_in(ages).filter(|layer| layer.age > *ages.start()).map(|it| it.from).min()
    }

    /// The oldest of these ages, as many as one job can merge.
    pub(super) fn ages_that_fit(
        &self,
        ages: RangeInclusive<u64>,
        memory_bytes: u64,
    ) -> RangeInclusive<u64> {
        let mut block_bytes = 0;
        let surplus = self.layers_in(&ages).enumerate().find(|(taken, layer)| {
            block_bytes += layer.block_bytes;
            *taken >= JOB_RUNS_MAX || (*taken >= JOB_RUNS_MIN && block_bytes > memory_bytes)
        });
        *ages.start()..=surplus.map_or(*ages.end(), |(_, layer)| layer.age - 1)
    }

    /// Whether a running job has some of these ages in the stack's range.
    pub(super) fn is_taken(&self, ages: &RangeInclusive<u64>, running: &[Job]) -> bool {
        running.iter().any(|job| {
            job.ages.start() <= ages.end()
                && ages.start() <= job.ages.end()
                && job.range.start < *self.range.end
                && *self.range.start < job.range.end
        })
    }

    fn layers_in(&self, ages: &RangeInclusive<u64>) -> impl Iterator<Item = &Layer<'a>> {
        self.layers.iter().filter(move |layer| ages.contains(&layer.age))
    }
}
