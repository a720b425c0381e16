//! Requests of operators about backups to object storage.
//!
//! Only nodes need the backup key and the credentials of the bucket: a node inspects the bucket for the operator. An
//! inspection may take hours, so the client starts it with one request, and asks for its result with further ones.

use quoit_ring::backup::{BackupChange, BackupTime, Destination, Schedule};
use quoit_ring::{Epoch, NodeId};
use serde::{Deserialize, Serialize};

use crate::facts::{Blank, Describe, Facts, Label, Needs, Repeat, Target};
use crate::rights::Need;

/// Name of the entry in [`NodeStatus::counters`](crate::status::NodeStatus::counters) with the time between scheduled
/// backups. A node reports none of these entries while no backups are scheduled.
pub const BACKUP_INTERVAL_SECONDS: &str = "backup_interval_seconds";
/// Name of the entry with the [`BackupTime`] of the newest complete backup that the node has seen in the bucket.
pub const BACKUP_NEWEST: &str = "backup_newest";
/// Name of the entry with the age of this backup, or else with that of the schedule. It is absent until the node has tried
/// to look into the bucket.
pub const BACKUP_AGE_SECONDS: &str = "backup_age_seconds";
/// Name of the entry with the age of the schedule.
pub const BACKUP_SCHEDULE_AGE_SECONDS: &str = "backup_schedule_age_seconds";
/// Name of the entry that identifies the node's backup key. The key cannot be computed from it.
pub const BACKUP_KEY_ID: &str = "backup_key_id";
/// Name of the entry with the number of the node's parts that wait for their upload.
pub const BACKUP_PENDING: &str = "backup_pending";
/// Name of the entry with the bytes that the node has uploaded since its start.
pub const BACKUP_UPLOADED_BYTES: &str = "backup_uploaded_bytes";
/// Name of the entry with the number of the node's failed attempts since its start.
pub const BACKUP_FAILURES: &str = "backup_failures";

/// Changes the schedule of backups. Answered by [`BackupAnswer`] once the change is decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeBackups {
    /// The change.
    pub change: Box<BackupChange>,
    /// Time until the client stops waiting for the answer, in milliseconds.
    pub deadline_ms: u32,
}

impl Describe for ChangeBackups {
    type Answer = Box<BackupAnswer>;

    fn facts(&self) -> Facts<'_> {
        let is_of_node = matches!(*self.change, BackupChange::Lineage(_));
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Operate),
            // A repetition could undo what another operator has done meanwhile.
            repeat: Repeat::Never,
            is_write: true,
            label: Some(Label::Status),
            // Nodes ask for such changes at each backup. They delete nothing.
            audit: (!is_of_node).then_some("change_backups"),
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Deadline(&mut self.deadline_ms)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.change.to_string())
    }
}

/// Asks a node about backups. Answered at once, by [`BackupAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskBackups {
    /// What the client wants beside the schedule and the node's progress.
    pub question: BackupQuestion,
}

impl Describe for AskBackups {
    type Answer = Box<BackupAnswer>;

    fn facts(&self) -> Facts<'_> {
        let audit = match &self.question {
            BackupQuestion::Start(_, Inspection::Verify(_)) => Some("verify_backups"),
            BackupQuestion::Start(_, Inspection::Probe(_)) => Some("probe_bucket"),
            BackupQuestion::Start(_, Inspection::List | Inspection::ListFrom(_))
            | BackupQuestion::Progress
            | BackupQuestion::Lineage
            | BackupQuestion::Result(_) => None,
        };
        Facts {
            target: Target::Node,
            needs: Needs::Other(if audit.is_some() { Need::Operate } else { Need::Observe }),
            repeat: Repeat::Never,
            is_write: false,
            label: Some(Label::Status),
            audit,
        }
    }

    fn audit_target(&self) -> Option<String> {
        let BackupQuestion::Start(_, Inspection::Probe(destination)) = &self.question else {
            return None;
        };
        Some(destination.to_string())
    }
}

/// What a client can ask about backups. The client draws the number of an inspection at random.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupQuestion {
    /// Nothing else.
    Progress,
    /// Start an inspection with this number.
    Start(u64, Inspection),
    /// Tell the result of the inspection with this number, if it has ended.
    Result(u64),
    /// Give the schedule with its [lineage](Schedule::lineage), also if it is stopped.
    Lineage,
}

/// What a node can find out about the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inspection {
    /// Which backups exist, and which are complete.
    List,
    /// The same after reading every object of this backup, or of all. Damaged objects are marked in the bucket.
    Verify(Option<BackupTime>),
    /// Whether the node can write, read, list and delete objects at this destination.
    Probe(Box<Destination>),
    /// Like [`Inspection::List`], without the backups before this time.
    ListFrom(BackupTime),
}

/// The answer to [`AskBackups`] and [`ChangeBackups`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupAnswer {
    /// The node that answers.
    pub node: NodeId,
    /// The version of the node's record; 0 without a record.
    pub epoch: Epoch,
    /// The schedule in this record.
    pub schedule: Option<Schedule>,
    /// How far the node is with its parts. The answer to a change has the default.
    pub progress: BackupProgress,
    /// The result of the inspection that was asked for, or why it has failed; `None` while it runs.
    pub inspected: Option<Result<Inventory, String>>,
}

/// How far a node is with its parts of backups.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The last requested backup for which the node has made its part, has failed to, or was too late.
    pub requested: Option<BackupTime>,
    /// The backups whose parts wait for their upload, ascending.
    pub pending: Vec<BackupTime>,
    /// The bytes that the node has uploaded since its start.
    pub uploaded_bytes: u64,
    /// Why the last attempt has failed, as text for people; `None` if it has succeeded.
    pub problem: Option<String>,
}

/// The backups of one series: those of one cluster under one key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The name of the series, which is its folder in the bucket.
    pub series: String,
    /// The backups, ascending.
    pub backups: Vec<ListedBackup>,
    /// The bytes that a verification has read.
    pub verified_bytes: u64,
    /// What a verification has found wrong, as texts for people.
    pub damage: Vec<String>,
}

/// One backup in the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBackup {
    /// The backup's time.
    pub time: BackupTime,
    /// Why the backup may lack acknowledged writes, as text for people; `None` if it is complete.
    pub shortage: Option<String>,
    /// The nodes whose parts a restore uses.
    pub nodes: Vec<NodeId>,
    /// The nodes whose parts cannot be used, each with the reason.
    pub unusable: Vec<(NodeId, String)>,
    /// Number of files in the parts that a restore uses.
    pub files: u64,
    /// The size of these files.
    pub bytes: u64,
}
