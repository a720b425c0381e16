//! A store without files, to study the choice of compactions at sizes that no test could write. Tests and the example
//! `compaction_model` use it; the product does not.
//!
//! Writes replace keys at random, so a file is described by the share of the keys in its range that it has.

use std::sync::Arc;

use super::{Job, Limits, Situation, backlog, choose, cut_between};
use crate::file_list::{BASE, BlobShares, Border, Family, KeyRange, ListedFile, Piece, RING};

/// Number of parts in which the range of a job is merged, at least.
const STEPS: u128 = 32;

/// The files of a store whose keys all exist from the beginning.
#[derive(Debug)]
pub struct Model {
    /// The present files.
    pub family: Family,
    /// The bytes that flushes and compactions have written, without the first copy of the data.
    pub written_bytes: u64,
    /// The greatest number of runs after a flush.
    pub runs_max: usize,
    /// The sizes by which jobs are chosen.
    pub limits: Limits,
    data_bytes: f64,
    flush_bytes: u64,
    next_number: u64,
}

impl Model {
    /// A store with this much data in its base, and memtables of this size. Files are twice as large.
    pub fn new(data_bytes: u64, flush_bytes: u64) -> Self {
        let (job_bytes, slack_bytes) = (8 * flush_bytes, 7 * flush_bytes);
        let mut model = Self {
            family: Family::default(),
            written_bytes: 0,
            runs_max: 0,
            limits: Limits { job_bytes, slack_bytes, memory_bytes: u64::MAX },
            data_bytes: data_bytes as f64,
            flush_bytes,
            next_number: 0,
        };
        let all = Border::START..Border::END;
        let steps = u128::from(data_bytes / flush_bytes) * 4;
        let pieces = model.write(&all, steps.max(STEPS), |_| 1.0);
        model.family.add_merge(&all, BASE..=BASE, pieces);
        Self { written_bytes: 0, ..model }
    }

    /// Flushes a memtable.
    pub fn flush(&mut self) {
        let share = 1.0 - (-(self.flush_bytes as f64) / self.data_bytes).exp();
        let pieces = self.write(&(Border::START..Border::END), STEPS, |_| share);
        self.family.add_flush(pieces);
        // No stack has more runs than the family.
        if self.family.runs().len() > self.runs_max {
            self.runs_max = self.runs_max.max(backlog(&self.family, self.limits).runs);
        }
    }

    /// The next job, if no other one runs.
    pub fn next_job(&self) -> Option<Job> {
        let limits = self.limits;
        let idle =
            Situation { limits, running: &[], reclaimed_age: None, is_short_of_space: false };
        choose(&self.family, &idle)
    }

    /// Carries out a job.
    pub fn merge(&mut self, job: &Job) {
        let (family, data_bytes) = (self.family.clone(), self.data_bytes);
        let share_at = |key: &[u8]| {
            let runs = family.runs().iter().filter(|run| job.ages.contains(&run.age));
            let files = runs.filter_map(|run| Some(&run.pieces[run.index_of(key)?].file));
            let lacking = files.map(|file| {
                let tokens = file.first.tokens_until(&file.last) as f64;
                1.0 - file.bytes as f64 / (data_bytes * tokens / RING as f64)
            });
            1.0 - lacking.product::<f64>()
        };
        let steps = STEPS * u128::from(job.bytes.div_ceil(self.limits.job_bytes).max(1));
        let pieces = self.write(&job.range, steps, share_at);
        // The copy would make the family clone each run that changes.
        drop(family);
        self.family.add_merge(&job.range, job.ages.clone(), pieces);
    }

    /// The size of all files.
    pub fn file_bytes(&self) -> u64 {
        self.family.files().values().map(|file| file.bytes).sum()
    }

    /// Writes the files of a range, in at least this many steps.
    fn write(
        &mut self,
        range: &KeyRange,
        steps: u128,
        share_at: impl Fn(&[u8]) -> f64,
    ) -> Vec<Piece> {
        let [mut at, end] = [&range.start, &range.end].map(|it| Border::START.tokens_until(it));
        let step = 1 << ((end - at) / steps).ilog2();
        let (mut pieces, mut start, mut bytes) = (Vec::new(), range.start.clone(), 0.0);
        while at < end {
            let next = (at + 1).next_multiple_of(step).min(end);
            let keys = [at, next - 1, next].map(|token| (token as u64).to_be_bytes());
            bytes += share_at(&keys[0]) * self.data_bytes * (next - at) as f64 / RING as f64;
            let border = match next == end {
                true => Some(range.end.clone()),
                false => {
                    cut_between((&start, bytes as u64), (&keys[1], &keys[2]), 2 * self.flush_bytes)
                }
            };
            if let Some(border) = border {
                let file = ListedFile {
                    number: self.next_number,
                    checksum: 0,
                    bytes: std::mem::take(&mut bytes) as u64,
                    block_bytes: 4_096,
                    first: start.clone(),
                    last: Border::before(&keys[1]),
                    blobs: BlobShares::default(),
                };
                (self.next_number, self.written_bytes) =
                    (self.next_number + 1, self.written_bytes + file.bytes);
                let from = std::mem::replace(&mut start, border.clone());
                pieces.push(Piece { file: Arc::new(file), range: from..border });
            }
            at = next;
        }
        pieces
    }
}
