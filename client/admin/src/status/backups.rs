//! The state of the cluster's backups, from what each member has seen in the bucket.

use std::time::Duration;

use quoit_protocol::backup::{
    BACKUP_AGE_SECONDS, BACKUP_INTERVAL_SECONDS, BACKUP_KEY_ID, BACKUP_NEWEST, BACKUP_PENDING,
    BACKUP_SCHEDULE_AGE_SECONDS,
};
use quoit_ring::backup::BackupTime;
use quoit_ring::{NodeId, WallTime};
use serde_json::{Value, json};

use super::ClusterView;
use crate::command;
use crate::json::nodes_json;
use crate::problem::Problem;
use crate::text::{list_text, uptime_text};

/// Number of intervals without a complete backup after which backups are late. One is too few, because an upload takes time.
const LATE_INTERVALS: u64 = 2;

/// The state of the cluster's scheduled backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupState {
    /// Time between two scheduled backups.
    pub interval: Duration,
    /// The time of the newest complete backup; `None` if no member that answers has seen one.
    pub newest_complete: Option<WallTime>,
    /// The age of this backup, by the corrected clock of the nodes.
    pub age: Option<Duration>,
    /// Whether no backup has become complete for more than two intervals.
    pub is_late: bool,
    /// The members that have parts to upload.
    pub uploading: Vec<NodeId>,
}

impl BackupState {
    /// Returns one line for people: `every 6h0m; the newest complete one is 2h5m old`.
    pub fn text(&self) -> String {
        let newest = match self.age {
            Some(age) => format!("the newest complete one is {} old", duration_text(age)),
            None => "no complete one is known".to_owned(),
        };
        let uploading = match self.uploading.is_empty() {
            true => String::new(),
            false => format!("; uploading: {}", list_text(&self.uploading)),
        };
        format!("every {}; {newest}{uploading}", duration_text(self.interval))
    }

    /// Returns the member `backups` of `quoit status --json`.
    pub fn json(&self) -> Value {
        json!({
            "interval_seconds": self.interval.as_secs(),
            "newest_complete_ms": self.newest_complete.map(|time| time.0),
            "age_seconds": self.age.map(|age| age.as_secs()),
            "late": self.is_late,
            "uploading": nodes_json(&self.uploading),
        })
    }
}

impl ClusterView {
    /// Returns the state of the backups; `None` if none are scheduled, or if no member has answered.
    pub fn backups(&self) -> Option<BackupState> {
        // Members that have not heard of a change of the schedule yet report the former one.
        let latest = self.answers.values().max_by_key(|status| status.epoch)?;
        let interval = latest.counter(BACKUP_INTERVAL_SECONDS)?;
        let seen = self.answers.values().filter_map(|status| {
            Some((status.counter(BACKUP_NEWEST), status.counter(BACKUP_AGE_SECONDS)?))
        });
        let (newest, age) = seen.max().unwrap_or_default();
        // A new schedule gets its two intervals, however old the backups of an earlier one are.
        let waited = age.min(latest.counter(BACKUP_SCHEDULE_AGE_SECONDS).unwrap_or(age));
        let uploading = self.answers.values().filter(|it| it.counter(BACKUP_PENDING) > Some(0));
        Some(BackupState {
            interval: Duration::from_secs(interval),
            newest_complete: newest.map(|time| BackupTime(time).wall()),
            age: newest.map(|_| Duration::from_secs(age)),
            is_late: waited > interval.saturating_mul(LATE_INTERVALS),
            uploading: uploading.map(|status| status.node).collect(),
        })
    }

    /// Returns the problems of the backups as a whole. Each node reports its own failures.
    pub(super) fn backup_problems(&self) -> impl Iterator<Item = Problem> {
        let late = self.backups().filter(|state| state.is_late).map(|state| {
            let what = format!("a backup was missed: they are scheduled {}", state.text());
            Problem::of_cluster(what).remedied(format!(
                "`{0} backup list` says which parts are missing; solve the problems of these nodes, then run `{0} backup now`",
                command::client()
            ))
        });
        let mut lists = self.groups_by(BACKUP_KEY_ID);
        lists.sort();
        let differing = (lists.len() > 1).then(|| {
            let what = format!(
                "the members have different backup keys ({}), so their parts do not add up to one backup",
                lists.join(" | ")
            );
            Problem::of_cluster(what).remedied("give all nodes the same [backup] key_file")
        });
        late.into_iter().chain(differing)
    }
}

fn duration_text(duration: Duration) -> String {
    uptime_text(duration.as_secs().saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    /// Each member reports an interval of 100 s, and these entries.
    fn view(entries: [&[(&str, u64)]; 3]) -> ClusterView {
        let answers = (1..).zip(entries).map(|(id, entries)| {
            let mut status = sample::status(id, &[]);
            let entries = entries.iter().chain(&[(BACKUP_INTERVAL_SECONDS, 100)]);
            status.counters.extend(entries.map(|(name, value)| ((*name).to_owned(), *value)));
            status
        });
        sample::view(answers.collect(), &[])
    }

    #[test]
    fn backups_are_late_if_no_member_has_seen_a_complete_one_for_two_intervals() {
        let seen = |time, age| [(BACKUP_NEWEST, time), (BACKUP_AGE_SECONDS, age)];
        let fresh = view([&seen(10, 900), &seen(710, 200), &[]]);
        assert_eq!(fresh.backups().and_then(|it| it.newest_complete), Some(WallTime(710_000)));
        assert_eq!(fresh.problems(), []);
        let late = view([&seen(10, 901), &seen(710, 201), &[(BACKUP_AGE_SECONDS, 950)]]);
        assert!(late.problems()[0].what.ends_with("the newest complete one is 3m21s old"));
        let never = view([&[(BACKUP_AGE_SECONDS, 201)], &[], &[]]);
        assert!(never.problems()[0].what.ends_with("no complete one is known"));
        let resumed = [(BACKUP_SCHEDULE_AGE_SECONDS, 5)];
        assert_eq!(view([&seen(10, 901), &resumed, &resumed]).problems(), []);
        assert_eq!(sample::view(vec![sample::status(1, &[])], &[]).backups(), None);
    }

    #[test]
    fn different_keys_are_a_problem() {
        let problems =
            view([&[(BACKUP_KEY_ID, 7)], &[(BACKUP_KEY_ID, 2)], &[(BACKUP_KEY_ID, 7)]]).problems();
        assert!(problems[0].what.contains("keys (n1 and n3 | n2)"), "{problems:?}");
    }
}
