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
/// Takes the place of [`DEAD_DIVISOR`] while writes are refused.
const FULL_DEAD_DIVISOR: u64 = 32;
/// Number of blob files above which small ones are joined. Each commit writes the whole list.
const UNJOINED_MAX: usize = 1_024;
/// A blob file is small below the greatest size of a file divided by this.
const SMALL_DIVISOR: u64 = 4;
/// Minimum number of joined blob files for each table file that is rewritten. Each of these gets a new blob file.
const JOINED_PER_TABLE_MIN: usize = 4;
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
    /// Whether writes are refused for lack of space, so that any gain is worth its work.
    pub is_disk_full: bool,
    /// Blob files that go first, however much of them is live.
    pub damaged: &'a BTreeSet<u64>,
    /// Blob files that are left out.
    pub postponed: &'a BTreeSet<u64>,
}

/// The size of the live values of each blob file, and the table files that point to them.
fn users_of(list: &FileList) -> BTreeMap<u64, (u64, Vec<&ListedFile>)> {
    let mut users = BTreeMap::<u64, (u64, Vec<&ListedFile>)>::new();
    for file in list.files().into_values() {
        // A table file counts as a whole, also if parts of it are merged or masked. An estimate could have live files copied.
        for (number, bytes) in file.blobs.by_number() {
            let (live, files) = users.entry(*number).or_default();
            *live += bytes;
            files.push(file);
        }
    }
    users
}

/// The size of the live values of each blob file that is due for an evacuation, whether there is room or not.
pub fn due_blobs(list: &FileList, outlook: &EvacuationOutlook<'_>) -> BTreeMap<u64, u64> {
    let divisor = match (outlook.is_disk_full, outlook.is_space_scarce) {
        (true, _) => FULL_DEAD_DIVISOR,
        (false, true) => SCARCE_DEAD_DIVISOR,
        (false, false) => DEAD_DIVISOR,
    };
    let users = users_of(list);
    let due = list.blobs().iter().filter_map(|(number, blob)| {
        let live = users.get(number)?.0.min(blob.bytes);
        let (dead, is_intact) = (blob.bytes - live, !outlook.damaged.contains(number));
        let is_due = !is_intact || dead * divisor >= blob.bytes;
        (is_due && !outlook.postponed.contains(number)).then_some((*number, live))
    });
    due.collect()
}

/// Chooses the numbers of the blob files to evacuate; none if no evacuation is due.
pub fn blobs_to_evacuate(list: &FileList, outlook: &EvacuationOutlook<'_>) -> BTreeSet<u64> {
    let users = users_of(list);
    let due = due_blobs(list, outlook).into_iter().map(|(number, live)| {
        let bytes = list.blobs()[&number].bytes;
        let rank = (!outlook.damaged.contains(&number), live * 1_000 / bytes.max(1));
        (rank, number, live, bytes - live)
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
        if !is_intact || outlook.is_disk_full || freed >= rewritten / TABLES_DIVISOR {
            worthwhile = chosen.len();
        }
    }
    chosen.into_iter().take(worthwhile).collect()
}

/// Chooses small blob files whose evacuation makes few large ones of up to `file_bytes`; none while the list is short. Small
/// memtables would otherwise make the list so long that a flush writes more of the list than of data.
pub fn blobs_to_join(
    list: &FileList,
    outlook: &EvacuationOutlook<'_>,
    file_bytes: u64,
) -> BTreeSet<u64> {
    let small = list.blobs().iter().filter(|(number, blob)| {
        blob.bytes < file_bytes / SMALL_DIVISOR && !outlook.postponed.contains(number)
    });
    if small.clone().count() <= UNJOINED_MAX {
        return BTreeSet::new();
    }
    let users = users_of(list);
    let (mut chosen, mut tables) = (BTreeSet::new(), BTreeSet::new());
    let (mut copied, mut rewritten) = (0, 0);
    for (number, (live, files)) in small.filter_map(|(number, _)| users.get_key_value(number)) {
        copied += live;
        if copied > outlook.room_bytes {
            break;
        }
        chosen.insert(*number);
        let further = files.iter().filter(|file| tables.insert(file.number));
        rewritten += further.map(|file| file.bytes).sum::<u64>();
        if copied >= outlook.job_bytes.max(rewritten)
            && chosen.len() >= JOINED_PER_TABLE_MIN * tables.len()
        {
            return chosen;
        }
    }
    BTreeSet::new()
}

/// The next job of the evacuation of some blob files. It rewrites one table file within its run. `None` if no table file points
/// into these blob files, or if running jobs are in the way.
pub fn evacuation(list: &FileList, blobs: &BTreeSet<u64>, running: &[Chosen]) -> Option<Chosen> {
    job_for_file(list, running, false, |file| {
        let shares = blobs.iter().filter_map(|it| file.blobs.by_number().get(it));
        shares.copied().reduce(|sum, bytes| sum + bytes)
    })
}

/// The job of a purge that rewrites the table file with this number within its run; `None` if running jobs are in the way.
pub fn rewrite(list: &FileList, number: u64, running: &[Chosen]) -> Option<Chosen> {
    job_for_file(list, running, true, |file| (file.number == number).then_some(0))
}

/// The job for the first free table file for which `copied_bytes` gives the size of the values to copy from blob files.
fn job_for_file(
    list: &FileList,
    running: &[Chosen],
    is_reclaim: bool,
    copied_bytes: impl Fn(&ListedFile) -> Option<u64>,
) -> Option<Chosen> {
    let families = list.families().iter();
    let mut runs = families.flat_map(|(id, it)| it.runs().iter().map(move |run| (*id, run)));
    runs.find_map(|(id, run)| {
        run.pieces.chunk_by(|one, next| one.file.number == next.file.number).find_map(|pieces| {
            let (first, last) = (pieces.first()?, pieces.last()?);
            let bytes = first.file.bytes + copied_bytes(&first.file)?;
            let range = first.range.start.clone()..last.range.end.clone();
            let job = Job { range, ages: run.age..=run.age, bytes, is_reclaim };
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
            is_disk_full: false,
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
        check(9_000, EvacuationOutlook { is_disk_full: true, ..usual }, &[101, 102, 103]);
        check(9_000, EvacuationOutlook { damaged: first, ..usual }, &[100]);
        check(10, EvacuationOutlook { damaged: first, postponed: first, ..usual }, &[102, 103]);
    }

    #[test]
    fn small_blob_files_are_joined_once_they_make_the_list_long() {
        let outlook = EvacuationOutlook {
            job_bytes: 50_000,
            room_bytes: 100_000,
            is_space_scarce: false,
            is_disk_full: false,
            damaged: &BTreeSet::new(),
            postponed: &BTreeSet::new(),
        };
        let joined = |count, table_bytes, file_bytes| {
            let mut list = list_with_blobs(table_bytes, &vec![1_000; count]);
            let blob = list.blobs()[&100];
            list.update_blobs((100..).take(count).map(|number| (number, blob)));
            blobs_to_join(&list, &outlook, file_bytes).len()
        };
        assert_eq!([UNJOINED_MAX, UNJOINED_MAX + 1].map(|it| joined(it, 10, 32_000)), [0, 50]);
        assert_eq!(joined(2_000, 10, 2_000), 0, "the files are not small");
        assert_eq!([80_000, 200_000].map(|tables| joined(2_000, tables, 32_000)), [80, 0]);
    }

    #[test]
    fn a_job_takes_only_a_free_table_file_that_points_into_the_blob_files() {
        let list = list_with_blobs(10, &[500]);
        assert_eq!(evacuation(&list, &[7].into(), &[]), None);
        let job = evacuation(&list, &[100].into(), &[]).unwrap();
        assert_eq!(evacuation(&list, &[100].into(), &[job]), None);
    }
}
