//! Invariant 6: with strict quorums and a majority R, reads of one key are monotonic: a read never
//! returns an earlier state than a read that finished before it began. The write-back before the
//! answer ensures this (Attiya, Bar-Noy and Dolev, 1995).
//!
//! Reads that overlap may return their states in any order, so they are not compared. Garbage
//! collection removes entries from version vectors, so everything up to the greatest floor counts
//! as seen.

use quoit_ring::{ConflictPolicy, HybridTime};
use quoit_storage::version::VersionVector;

use super::Verdict;

/// What the reads of one key have returned, by the time at which they ended.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// For each read: when it ended, and the union and the greatest dot of everything that was
    /// returned by then.
    ended: Vec<(u64, VersionVector, HybridTime)>,
}

/// Maximum number of reads that are kept. Reads do not overlap with older ones.
const READS_MAX: usize = 256;

impl Seen {
    /// Compares a read with all reads that ended before it began, and adds it.
    pub(crate) fn on_read(
        &mut self,
        verdict: &mut Verdict,
        policy: ConflictPolicy,
        (began, now): (u64, u64),
        floor: HybridTime,
        vector: &VersionVector,
        what: impl FnOnce() -> String,
    ) {
        let before = self.ended.partition_point(|(ended, ..)| *ended < began);
        if let Some((_, seen, greatest)) = before.checked_sub(1).map(|at| &self.ended[at]) {
            let holds = match policy {
                ConflictPolicy::Latest => vector.greatest().max(floor) >= *greatest,
                // The context of an absent key has the time just after the floor of its reading.
                ConflictPolicy::Register => {
                    vector.greatest().max(floor.next().unwrap_or(floor)) >= *greatest
                }
                ConflictPolicy::Siblings => {
                    let mut known = vector.clone();
                    known.raise_base(floor);
                    known.covers(seen)
                }
            };
            verdict.expect(holds, || {
                format!("{}: {seen:?} was seen before, {vector:?} after", what())
            });
        }
        let (mut all, mut greatest) = match self.ended.last() {
            Some((_, all, greatest)) => (all.clone(), *greatest),
            None => Default::default(),
        };
        if policy == ConflictPolicy::Siblings {
            all.join(vector);
        }
        greatest = greatest.max(vector.greatest());
        if self.ended.len() == READS_MAX {
            self.ended.drain(..READS_MAX / 2);
        }
        self.ended.push((now, all, greatest));
    }
}
