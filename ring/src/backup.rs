//! The schedule of backups in the cluster record.
//!
//! Backups have no leader. Each node derives from the schedule when a backup is due, and uploads its own part
//! (`quoit-backup`). The record is copied into every backup, so it holds no secret: keys, credentials and the address of the
//! object store are settings of each node.

mod lineage;

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use self::lineage::{Claim, Lineage, LineageChange};
use crate::{ClusterRecord, Epoch, WallTime};

/// The allowed time between two scheduled backups, in seconds: up to a year.
pub const INTERVAL_SECONDS: RangeInclusive<u64> = 5..=366 * 86_400;
/// How long after its time a node may still make its part of a backup, in seconds. A later part could contain the very
/// mistake that the backup is to undo.
pub const LATE_SECONDS_MAX: u64 = 30;
/// Maximum length of a prefix, in bytes. S3 allows 1,024 for the whole name of an object.
const PREFIX_BYTES_MAX: usize = 400;
const SCHEME: &str = "s3://";

/// A bucket, and the folder in it that holds the backups: `s3://bucket/prefix`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Destination {
    bucket: String,
    prefix: String,
}

/// A text that is no destination. No variant repeats the text, because it may contain credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DestinationError {
    /// The text does not begin with `s3://`.
    #[error(
        "write the place of the backups as s3://BUCKET or s3://BUCKET/PREFIX; the address of the server is the setting \
         [backup] endpoint"
    )]
    Scheme,
    /// The text has credentials, a port or a query.
    #[error(
        "write only s3://BUCKET/PREFIX; the credentials and the address of the server belong into the settings [backup] \
         credentials_file and endpoint"
    )]
    Extras,
    /// The bucket's name is impossible.
    #[error("the name of a bucket has 3 to 63 letters, digits, '-', '_' and '.'")]
    Bucket,
    /// The prefix is impossible.
    #[error(
        "a prefix has up to 400 letters, digits, '-', '_', '.', '=' and single '/', and none of its parts is '.' or '..'"
    )]
    Prefix,
}

impl Destination {
    /// Whether a text is meant as a destination, and not as the path of a folder.
    pub fn is_meant(text: &str) -> bool {
        text.trim_start().get(..SCHEME.len()).is_some_and(|it| it.eq_ignore_ascii_case(SCHEME))
    }

    /// The name of the bucket.
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// The folder in the bucket, without `/` at its ends; empty for the whole bucket.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }
}

impl FromStr for Destination {
    type Err = DestinationError;

    fn from_str(text: &str) -> Result<Self, DestinationError> {
        if !Self::is_meant(text) {
            return Err(DestinationError::Scheme);
        }
        let rest = text.trim()[SCHEME.len()..].trim_end_matches('/');
        if rest.contains(['@', ':', '?']) {
            return Err(DestinationError::Extras);
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if !(3..=63).contains(&bucket.len()) || !bucket.chars().all(is_plain) {
            return Err(DestinationError::Bucket);
        }
        let is_folder = |part: &str| {
            !matches!(part, "" | "." | "..") && part.chars().all(|c| is_plain(c) || c == '=')
        };
        if prefix.len() > PREFIX_BYTES_MAX
            || !(prefix.is_empty() || prefix.split('/').all(is_folder))
        {
            return Err(DestinationError::Prefix);
        }
        Ok(Self { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl TryFrom<String> for Destination {
    type Error = DestinationError;

    fn try_from(text: String) -> Result<Self, DestinationError> {
        text.parse()
    }
}

impl From<Destination> for String {
    fn from(destination: Destination) -> Self {
        destination.to_string()
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{SCHEME}{}{separator}{}", self.bucket, self.prefix)
    }
}

/// The time of a backup, in seconds since 1970. It identifies the backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BackupTime(pub u64);

impl BackupTime {
    /// The second in which `time` lies.
    pub fn of(time: WallTime) -> Self {
        Self(time.0 / 1_000)
    }

    /// The beginning of this second.
    pub fn wall(self) -> WallTime {
        WallTime(self.0.saturating_mul(1_000))
    }

    /// The seconds since `earlier`; 0 if that time is later.
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// What an operator chooses about backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// Where the backups go.
    pub destination: Destination,
    /// Time between two backups, within [`INTERVAL_SECONDS`]. Backups are due at the multiples of this time.
    pub interval_seconds: u64,
    /// Age from which a backup is deleted, provided that a later one is complete.
    pub keep_seconds: u64,
}

/// The backups that the cluster makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The operator's choices.
    pub policy: BackupPolicy,
    /// Since when backups go to this destination at this interval.
    pub since: BackupTime,
    /// The last backup that an operator has asked for. It is never at a multiple of the interval.
    pub requested: BackupTime,
    /// Needs an [upgraded](ClusterRecord::is_upgraded) record. Clients get it only if they ask for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Box<Lineage>>,
}

/// A change of the schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupChange {
    /// Make backups by this policy, the first one at once.
    Schedule(BackupPolicy),
    /// Make a further backup at once.
    Request,
    /// Make and delete no more backups.
    Stop,
    /// For nodes.
    Lineage(LineageChange),
}

/// Why the schedule was not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The interval is outside of [`INTERVAL_SECONDS`].
    #[error("the time between two backups must be from 5s to 366d")]
    Interval,
    /// A backup was requested, and the record has no destination for it.
    #[error(
        "no backups are scheduled, so there is no place for this one: run `quoit backup schedule` first"
    )]
    NoSchedule,
}

impl BackupPolicy {
    /// Checks the interval.
    pub fn check(&self) -> Result<(), ScheduleError> {
        let is_allowed = INTERVAL_SECONDS.contains(&self.interval_seconds);
        if is_allowed { Ok(()) } else { Err(ScheduleError::Interval) }
    }
}

impl Schedule {
    /// The last multiple of the interval up to `now`.
    pub fn last_slot(&self, now: BackupTime) -> BackupTime {
        BackupTime(now.0 - now.0 % self.policy.interval_seconds)
    }

    /// The first multiple of the interval after `now`.
    pub fn next_slot(&self, now: BackupTime) -> BackupTime {
        BackupTime(self.last_slot(now).0 + self.policy.interval_seconds)
    }
}

/// One line for the audit log.
impl fmt::Display for BackupChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Schedule(BackupPolicy { destination, interval_seconds, keep_seconds }) => {
                write!(
                    f,
                    "back up to {destination} every {interval_seconds}s, keep {keep_seconds}s"
                )
            }
            Self::Request => f.write_str("back up now"),
            Self::Stop => f.write_str("stop backups"),
            Self::Lineage(change) => change.fmt(f),
        }
    }
}

impl ClusterRecord {
    /// The schedule of backups. A record as clients get it has none.
    pub fn backup_schedule(&self) -> Option<&Schedule> {
        self.last_backup_schedule().filter(|_| !self.backup_lineage().is_stopped)
    }

    /// The schedule, also if it is stopped and stays only for its lineage.
    pub fn last_backup_schedule(&self) -> Option<&Schedule> {
        self.extension.as_ref()?.backups.as_ref()
    }

    /// What tells this cluster from its clones.
    pub fn backup_lineage(&self) -> &Lineage {
        self.last_backup_schedule().and_then(|it| it.lineage.as_deref()).unwrap_or(Lineage::NONE)
    }

    /// The next version, with a change of the schedule. `now` is the corrected clock at the time of the request.
    ///
    /// A change that has no effect gives a new version too, because this record may be outdated.
    pub fn with_backups(
        &self,
        change: &BackupChange,
        now: WallTime,
    ) -> Result<Self, ScheduleError> {
        let (now, present) = (BackupTime::of(now), self.backup_schedule());
        let mut next = Self { epoch: Epoch(self.epoch.0 + 1), ..self.clone() };
        let existing = || present.ok_or(ScheduleError::NoSchedule);
        let last = self.last_backup_schedule();
        let mut lineage = last.and_then(|it| it.lineage.clone());
        let schedule = match change {
            BackupChange::Schedule(policy) => Some(scheduled(policy, present, now)?),
            BackupChange::Request => Some(scheduled(&existing()?.policy, present, now)?),
            BackupChange::Stop => last.filter(|_| lineage.is_some()).cloned(),
            BackupChange::Lineage(change) => {
                next.upgrade();
                lineage.get_or_insert_default().apply(change, self);
                Some(existing()?.clone())
            }
        };
        if let Some(lineage) = &mut lineage {
            lineage.is_stopped = *change == BackupChange::Stop;
        }
        let schedule = schedule.map(|schedule| Schedule { lineage, ..schedule });
        next.extension.get_or_insert_default().backups = schedule;
        Ok(next)
    }
}

/// The schedule with this policy, and with a request for a backup at about `now`.
fn scheduled(
    policy: &BackupPolicy,
    present: Option<&Schedule>,
    now: BackupTime,
) -> Result<Schedule, ScheduleError> {
    policy.check()?;
    // The requested backup must contain all writes up to the request, so it needs a time whose parts do not exist yet: one
    // after the last request, and none at which a backup is scheduled. A request far ahead came from a wrong clock.
    let last = present.map(|it| it.requested).filter(|last| last.since(now) <= LATE_SECONDS_MAX);
    let mut requested = last.map_or(now, |last| now.max(BackupTime(last.0 + 1)));
    let policies = || present.map(|it| &it.policy).into_iter().chain([policy]);
    while policies().any(|it| requested.0.is_multiple_of(it.interval_seconds)) {
        requested.0 += 1;
    }
    // To set the same schedule again must not hide that backups are overdue.
    let continued = present.filter(|it| {
        it.policy.destination == policy.destination
            && it.policy.interval_seconds == policy.interval_seconds
            && it.since <= now
    });
    let since = continued.map_or(now, |it| it.since);
    Ok(Schedule { policy: policy.clone(), since, requested, lineage: None })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn policy(interval_seconds: u64) -> BackupPolicy {
        let destination = "s3://bucket/a".parse().expect("a destination");
        BackupPolicy { destination, interval_seconds, keep_seconds: 60 }
    }

    #[test]
    fn destinations_are_understood_or_refused_with_the_cause() {
        for (text, expected) in [
            ("s3://bucket", Ok("s3://bucket")),
            (" S3://bucket/a/b/ ", Ok("s3://bucket/a/b")),
            ("https://example.org/bucket", Err(DestinationError::Scheme)),
            ("s3://key:se/cret@bucket/a", Err(DestinationError::Extras)),
            ("s3://", Err(DestinationError::Bucket)),
            ("s3://bucket/a//b", Err(DestinationError::Prefix)),
            ("s3://bucket/../b", Err(DestinationError::Prefix)),
        ] {
            let parsed = text.parse::<Destination>().map(String::from);
            assert_eq!(parsed, expected.map(str::to_owned), "{text}");
        }
    }

    #[test]
    fn each_request_gets_a_time_of_its_own() {
        let next = |present: Option<&Schedule>, now| {
            scheduled(&policy(10), present, BackupTime(now)).expect("a valid policy")
        };
        let first = next(None, 109);
        let second = next(Some(&first), 109);
        assert_eq!((first.requested, second.requested), (BackupTime(109), BackupTime(111)));
        let later = next(Some(&second), 505);
        assert_eq!((later.since, later.requested), (BackupTime(109), BackupTime(505)));
        assert_eq!(next(Some(&later), 205).requested, BackupTime(205), "the clock was ahead");
        assert_eq!(scheduled(&policy(0), None, BackupTime(1)), Err(ScheduleError::Interval));
    }

    proptest! {
        #[test]
        fn a_destination_reads_back_as_it_is_written(text in "(s3://)?[a-c./:é ]{0,12}") {
            if let Ok(destination) = text.parse::<Destination>() {
                prop_assert_eq!(destination.to_string().parse(), Ok(destination));
            }
        }
    }
}
