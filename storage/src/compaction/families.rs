//! The choice among the families of a file list, and the jobs that move a table's entries out of the shared family.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Backlog, Job, Limits, Situation, backlog, choose};
use crate::file_list::{BASE, Border, Family, FamilyId, FileList, KeyRange};

/// The backlog of each family, and the limits by which it was measured.
#[derive(Debug, Clone)]
pub struct Backlogs(BTreeMap<FamilyId, (Backlog, Limits)>);

/// What the choice among the families depends on, besides the list.
#[derive(Debug, Clone, Copy)]
pub struct Outlook<'a> {
    /// Approximate size of the input of a job.
    pub job_bytes: u64,
    /// The merges that have begun, and are not in the list yet.
    pub running: &'a [Chosen],
    /// The family that is being reclaimed, and its newest age when that began.
    pub reclaim: Option<(FamilyId, u64)>,
    /// See [`Situation::is_short_of_space`].
    pub is_short_of_space: bool,
}

/// A merge. It has one job, unless it is a [`separation`]. All jobs have the same keys.
pub type Chosen = BTreeMap<FamilyId, Job>;

impl Backlogs {
    /// Measures all families. They divide the slack by their sizes, so many tables leave no more garbage than one.
    pub fn of(list: &FileList, limits: Limits) -> Self {
        let bytes_of = |family: &Family| family.files().values().map(|it| it.weight() as f64).sum();
        let sizes: Vec<f64> = list.families().values().map(bytes_of).collect();
        let all_bytes = sizes.iter().sum::<f64>().max(1.0);
        let measured = list.families().iter().zip(sizes).map(|((id, family), bytes)| {
            let slack_bytes = (limits.slack_bytes as f64 * (bytes / all_bytes)) as u64;
            let limits = Limits { slack_bytes, ..limits };
            (*id, (backlog(family, limits), limits))
        });
        Self(measured.collect())
    }

    /// The backlog of all families together.
    pub fn total(&self) -> Backlog {
        self.0.values().fold(Backlog::default(), |all, (one, _)| Backlog {
            runs: all.runs.max(one.runs),
            bytes: all.bytes.saturating_add(one.bytes),
            lag: all.lag.max(one.lag),
        })
    }
}

/// Chooses the next job of any family; `None` if none is due beside the running ones. The family that slows writers down most
/// goes first, then the one with most runs. A job that only a reclaim needs goes last, unless space is short.
pub fn choose_among(list: &FileList, backlogs: &Backlogs, outlook: &Outlook<'_>) -> Option<Chosen> {
    let reclaimed_age = |id| outlook.reclaim.filter(|(of, _)| *of == id).map(|(_, age)| age);
    let mut due: Vec<_> = backlogs.0.iter().map(|(id, (it, limits))| (*id, it, limits)).collect();
    due.retain(|(id, backlog, _)| backlog.bytes > 0 || reclaimed_age(*id).is_some());
    due.sort_by_key(|(_, backlog, _)| Reverse((backlog.bytes > 0, backlog.lag, backlog.runs)));
    if outlook.is_short_of_space {
        // The reclaim frees the space without which the other jobs may fail. Only writers that wait are more urgent.
        due.sort_by_key(|(id, backlog, _)| reclaimed_age(*id).is_none() && backlog.lag == 0);
    }
    due.into_iter().find_map(|(id, _, limits)| {
        let running: Vec<Job> =
            outlook.running.iter().filter_map(|it| it.get(&id).cloned()).collect();
        let situation = Situation {
            limits: Limits { job_bytes: outlook.job_bytes, ..*limits },
            running: &running,
            reclaimed_age: reclaimed_age(id),
            is_short_of_space: outlook.is_short_of_space,
        };
        Some(Chosen::from([(id, choose(&list.families()[&id], &situation)?)]))
    })
}

/// The next merge that moves entries out of the shared family; `None` if all tables with a family are separate, or if a running
/// job is in the way.
///
/// In its range of keys, the merge takes all runs of the shared family, and the bases of the tables whose older entries begin
/// there. Each entry goes to the base of its family. Nothing older is left, so removals are dropped.
pub fn separation(list: &FileList, outlook: &Outlook<'_>) -> Option<Chosen> {
    let borders = || list.families().values().map(|family| &family.shared_from);
    let start = borders().min().filter(|start| **start < Border::END)?;
    // Tables that are ahead wait for the others, so that the shared family is rewritten once for all of them.
    let limit = borders().filter(|border| *border > start).min()?;
    let inputs = list.families().iter().filter_map(|(id, family)| match id {
        FamilyId::Shared => Some((*id, family, family.newest_age())),
        FamilyId::Table(_) => (family.shared_from == *start).then_some((*id, family, BASE)),
    });
    let inputs: Vec<(FamilyId, &Family, u64)> = inputs.collect();
    let pieces = inputs.iter().flat_map(|(_, family, _)| family.pieces());
    let mut ends: Vec<&Border> = pieces.map(|piece| &piece.range.end).chain([limit]).collect();
    ends.retain(|end| start < *end && *end <= limit);
    ends.sort_unstable();
    let jobs_until = |end: &Border| -> Chosen {
        let job = |&(id, family, age): &(FamilyId, &Family, u64)| {
            let range = start.clone()..end.clone();
            let bytes = bytes_in(family, &range, age);
            (id, Job { range, ages: BASE..=age, bytes, is_reclaim: false })
        };
        inputs.iter().map(job).collect()
    };
    let bytes_until = |end: &Border| jobs_until(end).values().map(|job| job.bytes).sum::<u64>();
    let fitting = ends.partition_point(|end| bytes_until(end) <= outlook.job_bytes);
    let chosen = jobs_until(ends[fitting.saturating_sub(1)]);
    let is_in_the_way = |other: &Chosen| {
        chosen.iter().any(|(id, job)| other.get(id).is_some_and(|other| job.meets(other)))
    };
    (!outlook.running.iter().any(is_in_the_way)).then_some(chosen)
}

/// Estimates the size of a range in the runs up to an age.
fn bytes_in(family: &Family, range: &KeyRange, age: u64) -> u64 {
    let runs = family.runs().iter().filter(|run| run.age <= age);
    let parts = runs.flat_map(|run| &run.pieces[run.indexes_in(range)]);
    let parts = parts.filter_map(|piece| piece.part(range.clone()));
    parts.map(|it| it.file.bytes_between(&it.range.start, &it.range.end)).sum::<f64>() as u64
}
