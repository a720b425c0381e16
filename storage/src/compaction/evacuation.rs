//! The choice of blob files whose dead values are worth their space, and of the jobs that empty them.
//!
//! A value is **dead** once no table file points to it. An **evacuation** rewrites all table files that point into some blob
//! files, and copies the live values of these blob files into new ones. The blob file of a flush has keys of the whole ring, so
//! its space returns only with the last job. An evacuation therefore takes few blob files, and ends before the next one begins.

use std::collections::{BTreeMap, BTreeSet};

use super::{Chosen, Job};
use crate::file_list::{FileList, ListedFile};

/// A blob file is evacuated if its dead bytes reach its size divided by this.
const DEAD_DIVISOR: u64 = 3;
/// Takes the place of [`DEAD_DIVISOR`] while space is scarce.
const SCARCE_DEAD_DIVISOR: u64 = 8;
/// An evacuation must free the size of the table files that it rewrites, divided by this.
const TABLES_DIVISOR: u64 = 3;

/// What the choice of an evacuation depends on, besides the list.
#[derive(Debug, Clone, Copy)]
pub struct EvacuationOutlook<'a> {
    /// Size of the live values after which an evacuation takes no further blob file, if it is worth its work by then.
    pub job_bytes: u64,
    /// Maximum size of the live values.
    pub room_bytes: u64,
    /// Whether space matters more than writes.
    pub is_space_scarce: bool,
    /// Blob files that go first, however much of them is live.
    pub damaged: &'a BTreeSet<u64>,
    /// Blob files that are left out.
    pub postponed: &'a BTreeSet<u64>,
}

/// Chooses the numbers of the blob files to evacuate; none if no evacuation is due.
pub fn blobs_to_evacuate(list: &FileList, outlook: &EvacuationOutlook<'_>) -> BTreeSet<u64> {
    let mut users = BTreeMap::<u64, (u64, Vec<&ListedFile>)>::new();
    for file in list.files().into_values() {
        // A table file counts as a whole, also if parts of it are merged or masked. An estimate could have live files copied.
        for (number, bytes) in file.blobs.by_number() {
            let (live, files) = users.entry(*number).or_default();
            *live += bytes;
            files.push(file);
        }
    }
    let divisor = if outlook.is_space_scarce { SCARCE_DEAD_DIVISOR } else { DEAD_DIVISOR };
    let due = list.blobs().iter().filter_map(|(number, blob)| {
        let live = users.get(number)?.0.min(blob.bytes);
        let (dead, is_intact) = (blob.bytes - live, !outlook.damaged.contains(number));
        let is_due = !is_intact || dead * divisor >= blob.bytes;
        let rank = (is_intact, live * 1_000 / blob.bytes.max(1));
        (is_due && !outlook.postponed.contains(number)).then_some((rank, *number, live, dead))
    });
    let (mut chosen, mut tables, mut worthwhile) = (Vec::new(), BTreeSet::new(), 0);
    let (mut copied, mut freed, mut rewritten) = (0, 0, 0);
    for ((is_intact, _), number, live, dead) in due.collect::<BTreeSet<_>>() {
        if worthwhile > 0 && copied + live > outlook.job_bytes {
            break;
        } else if copied + live > outlook.room_bytes {
            continue;
        }
        let further = users[&number].1.iter().filter(|file| tables.insert(file.number));
        rewritten += further.map(|file| file.bytes).sum::<u64>();
        (copied, freed) = (copied + live, freed + dead);
        chosen.push(number);
        if !is_intact || freed >= rewritten / TABLES_DIVISOR {
            worthwhile = chosen.len();
        }
    }
    chosen.into_iter().take(worthwhile).collect()
}

/// The next job of the evacuation of some blob files. It rewrites one table file within its run. `None` if no table file points
/// into these blob files, or if running jobs are in the way.
pub fn evacuation(list: &FileList, blobs: &BTreeSet<u64>, running: &[Chosen]) -> Option<Chosen> {
    let families = list.families().iter();
    let mut runs = families.flat_map(|(id, it)| it.runs().iter().map(move |run| (*id, run)));
    runs.find_map(|(id, run)| {
        run.pieces.chunk_by(|one, next| one.file.number == next.file.number).find_map(|pieces| {
            let (first, last) = (pieces.first()?, pieces.last()?);
            let shares = blobs.iter().filter_map(|it| first.file.blobs.by_number().get(it));
            let bytes = first.file.bytes + shares.copied().reduce(|sum, bytes| sum + bytes)?;
            let range = first.range.start.clone()..last.range.end.clone();
            let job = Job { range, ages: run.age..=run.age, bytes, is_reclaim: false };
            let is_free = !running.iter().filter_map(|it| it.get(&id)).any(|it| job.meets(it));
            is_free.then(|| Chosen::from([(id, job)]))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file_list::tests::list_with_blobs;

    #[test]
    fn the_emptiest_blob_files_go_first_as_far_as_they_fit_and_are_worth_the_work() {
        let (none, first) = (&BTreeSet::new(), &BTreeSet::from([100]));
        let usual = EvacuationOutlook {
            job_bytes: 5_000,
            room_bytes: 5_000,
            is_space_scarce: false,
            damaged: none,
            postponed: none,
        };
        let check = |table_bytes, outlook, expected: &[u64]| {
            let list = list_with_blobs(table_bytes, &[1_000, 800, 600, 100]);
            assert_eq!(Vec::from_iter(blobs_to_evacuate(&list, &outlook)), expected);
        };
        check(10, usual, &[102, 103]);
        check(10, EvacuationOutlook { is_space_scarce: true, ..usual }, &[101, 102, 103]);
        check(10, EvacuationOutlook { room_bytes: 500, ..usual }, &[103]);
        check(10, EvacuationOutlook { job_bytes: 1, ..usual }, &[103]);
        check(3_000, EvacuationOutlook { job_bytes: 1, ..usual }, &[102, 103]);
        check(9_000, usual, &[]);
        check(9_000, EvacuationOutlook { damaged: first, ..usual }, &[100]);
        check(10, EvacuationOutlook { damaged: first, postponed: first, ..usual }, &[102, 103]);
    }

    #[test]
    fn a_job_takes_only_a_free_table_file_that_points_into_the_blob_files() {
        let list = list_with_blobs(10, &[500]);
        assert_eq!(evacuation(&list, &[7].into(), &[]), None);
        let job = evacuation(&list, &[100].into(), &[]).unwrap();
        assert_eq!(evacuation(&list, &[100].into(), &[job]), None);
    }
}
