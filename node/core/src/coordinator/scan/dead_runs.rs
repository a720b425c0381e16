//! Passing a run of dead rows. The replicas send a digest of the run in place of its rows.
//!
//! If R replicas have no live row in a range, the merged rows have none either. But a later read must not go back, so a deletion
//! counts only once all of them hold it. Equal digests prove that. Otherwise the scan asks for shorter runs, and at last for the
//! rows themselves, which it then repairs.

use quoit_ring::{HybridTime, NodeId};
use quoit_storage::engine::Direction;
use quoit_storage::store::DEAD_ROWS_MAX;

use super::ScanOperation;
use crate::messages::operation::Progress;
use crate::messages::peer::{PeerDeadRun, PeerHead, Refusal, WireRun};
use crate::replica::ReplicaRequest;
use crate::turn::Turn;

/// Number of rows of a stretch without an item from which the rest of the run is passed.
const STRETCH_ROWS_MIN: u32 = 16;
/// Maximum number of rows of the first run. If the replicas differ early, the longer walk of one of them is in vain.
const FIRST_ROWS: u32 = 8_192;
/// Factor by which that number grows after a run that has reached it.
const GROWTH: u32 = 16;
/// Divisor by which it shrinks if replicas have different runs of the same length.
const NARROWING: u32 = 4;
/// Number of rows below which a stretch takes the place of a run.
const ROWS_MIN: u32 = 64;

/// The present round of a scan that asks for runs.
#[derive(Debug)]
pub(super) struct Passing {
    rows_max: u32,
    /// All replicas must judge expiry by the same time.
    at: HybridTime,
    /// Whether the replicas differ within the next `rows_max` rows, or soon after them.
    is_near_difference: bool,
    runs: Vec<(NodeId, WireRun)>,
}

impl Passing {
    pub(super) fn request(&self, head: PeerHead, scan: &ScanOperation) -> ReplicaRequest {
        ReplicaRequest::DeadRun(Box::new(PeerDeadRun {
            head,
            from: scan.parts.from.clone(),
            to: scan.parts.to.clone(),
            is_descending: scan.parts.direction == Direction::Descending,
            at: self.at,
            floor: scan.floor,
            rows_max: self.rows_max,
        }))
    }
}

impl ScanOperation {
    /// What follows a stretch without an item; `None` for another stretch.
    pub(super) fn first_passing(&self, turn: &Turn<'_>) -> Option<Passing> {
        let at = self.parts.expired_at(turn)?;
        // A learner without data would count, although it does not hold the deletions.
        let may_pass = !turn.cluster.has_previous_release() && !self.parts.tally.is_joint();
        (may_pass && self.stretch_rows >= STRETCH_ROWS_MIN).then(|| Passing {
            rows_max: FIRST_ROWS,
            at,
            is_near_difference: false,
            runs: Vec::new(),
        })
    }

    /// Tells the observer of further dead rows that the scan has passed.
    pub(super) fn count_dead_rows(&mut self, count: usize, turn: &mut Turn<'_>) {
        self.dead_rows += count as u64;
        let (range, now) = ((&self.parts.from, self.parts.to.as_ref()), turn.instant());
        if let Some(record) = turn.cluster.consensus.current() {
            let table = self.parts.routing.table;
            turn.observer.dead_row_reads.note(table, range, self.dead_rows, record, now);
        }
    }

    /// A replica has sent its run. For the tally, that is like an empty page.
    pub(super) fn on_run(
        &mut self,
        node: NodeId,
        run: Result<WireRun, Refusal>,
        turn: &mut Turn<'_>,
    ) -> Progress {
        let Some(passing) = &mut self.passing else { return Progress::Continue };
        let page = run.map(|run| {
            passing.runs.push((node, run));
            (Vec::new(), false)
        });
        self.on_page(node, page, turn)
    }

    /// R replicas have sent their runs. Begins the next round.
    pub(super) fn pass(&mut self, mut passing: Passing, turn: &mut Turn<'_>) -> Progress {
        let counted = std::mem::take(&mut self.pages);
        let mut runs = std::mem::take(&mut passing.runs);
        runs.retain(|(node, _)| counted.iter().any(|(other, ..)| other == node));
        let fewest = runs.iter().map(|(_, run)| run.rows).min().unwrap_or(0);
        if runs.iter().any(|(_, run)| run.digest != runs[0].1.digest) {
            // Mostly one replica lacks the latest deletions, and its run is the beginning of the others.
            let is_shorter = runs.iter().any(|(_, run)| run.rows > fewest);
            passing.rows_max = if is_shorter { fewest } else { fewest / NARROWING };
            passing.is_near_difference = true;
            self.passing =
                Some(passing).filter(|it| it.rows_max >= ROWS_MIN && self.may_stretch(turn));
            return self.begin_stretch(turn);
        }
        self.count_dead_rows(fewest as usize, turn);
        // Runs may end with different rows that do not count.
        let ends: Option<Vec<_>> = runs.into_iter().map(|(_, run)| run.last).collect();
        let direction = self.parts.direction;
        if let Some(end) =
            ends.into_iter().flatten().min_by(|one, other| direction.compare(one, other))
        {
            if !self.may_stretch(turn) {
                return self.reply(Vec::new(), Some(end), turn);
            }
            self.parts.continue_after(&end);
        }
        if fewest < passing.rows_max {
            self.stretch_rows = self.parts.limit;
        } else if passing.is_near_difference {
            self.passing = Some(passing);
        } else {
            let rows_max = (passing.rows_max * GROWTH).min(DEAD_ROWS_MAX);
            self.passing = Some(Passing { rows_max, ..passing });
        }
        self.begin_stretch(turn)
    }
}
