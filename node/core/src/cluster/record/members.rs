//! What has become of a change of the members, the access rules or the backups for which an operator waits.
//!
//! A record does not say from which change it was made, and the same change may be possible again: `Cancel` discards
//! whatever is staged by then. So a change is made once the record in force is the one that was proposed for it. If
//! another record of that version was decided, the change was not made, and is proposed again. If this node has missed
//! the version, it cannot know, and does not propose the change a second time.

use std::cmp::Ordering;

use quoit_ring::access::{Access, AccessChange};
use quoit_ring::backup::BackupChange;
use quoit_ring::layout::{Change, Loss, Plan, Rejected, Staged, apply};
use quoit_ring::{Applicant, ClusterRecord, Epoch, ShardCount, WallTime};

use super::RecordEvent;
use super::change_result::ChangeResult;
use crate::messages::handshake::record_hash;

/// Version and hash of a record. They identify its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordId {
    pub(super) epoch: Epoch,
    pub(super) hash: u64,
}

impl RecordId {
    pub(super) fn of(record: &ClusterRecord) -> Self {
        Self { epoch: record.epoch, hash: record_hash(record) }
    }
}

/// A change by an operator, with the record that was last proposed for it.
#[derive(Debug)]
pub(crate) struct OperatorChange {
    subject: Subject,
    /// `None` if there was no proposal, or if another record was decided in its place.
    proposed: Option<RecordId>,
}

#[derive(Debug)]
enum Subject {
    Members(Change),
    /// A [`Change::AcceptLoss`] whose client waits for the status of the node.
    UnseenLosses(Change),
    /// A plan whose changes take the place of the staged ones.
    OtherPlan(Plan),
    Claim(Box<Applicant>),
    Shards(ShardCount),
    Access {
        change: Box<AccessChange>,
        /// The time of the request, so that all proposals for one version have the same content.
        now: WallTime,
        /// The rules by which the operator was allowed to ask.
        judged_by: Box<Access>,
    },
    Backups {
        change: Box<BackupChange>,
        /// The time of the request, as above.
        now: WallTime,
    },
}

impl OperatorChange {
    pub(crate) fn of_other_plan(plan: Plan) -> Self {
        Self { subject: Subject::OtherPlan(plan), proposed: None }
    }

    pub(crate) fn of_claim(applicant: Box<Applicant>) -> Self {
        Self { subject: Subject::Claim(applicant), proposed: None }
    }

    pub(crate) fn of_shards(count: ShardCount) -> Self {
        Self { subject: Subject::Shards(count), proposed: None }
    }

    pub(crate) fn of_members(change: Change) -> Self {
        Self { subject: Subject::Members(change), proposed: None }
    }

    pub(crate) fn of_unseen_losses(losses: Vec<Loss>) -> Self {
        Self { subject: Subject::UnseenLosses(Change::AcceptLoss(losses)), proposed: None }
    }

    pub(crate) fn of_access(change: Box<AccessChange>, now: WallTime, rules: &Access) -> Self {
        let judged_by = Box::new(rules.clone());
        Self { subject: Subject::Access { change, now, judged_by }, proposed: None }
    }

    pub(crate) fn of_backups(change: Box<BackupChange>, now: WallTime) -> Self {
        Self { subject: Subject::Backups { change, now }, proposed: None }
    }

    /// The report for the operator who waits.
    pub(super) fn end<O>(&self, origin: O, result: ChangeResult) -> RecordEvent<O> {
        match self.subject {
            Subject::Members(_)
            | Subject::OtherPlan(_)
            | Subject::Claim(_)
            | Subject::Shards(_) => RecordEvent::MembersChange(origin, result),
            Subject::UnseenLosses(_) => RecordEvent::LossesAccepted(origin, result),
            Subject::Access { .. } => RecordEvent::AccessChange(origin, result),
            Subject::Backups { .. } => RecordEvent::BackupsChange(origin, result),
        }
    }

    pub(super) fn on_proposed(&mut self, record: &ClusterRecord) {
        self.proposed = Some(RecordId::of(record));
    }

    /// Compares the change with a new record, whose id is `id`. Returns the result if the change ends with this record.
    pub(super) fn follow(&mut self, record: &ClusterRecord, id: RecordId) -> Option<ChangeResult> {
        let proposed = self.proposed?;
        match id.epoch.cmp(&proposed.epoch) {
            Ordering::Less => None,
            Ordering::Equal if id == proposed => Some(ChangeResult::Done),
            Ordering::Equal => {
                self.proposed = None;
                None
            }
            Ordering::Greater if self.is_contained_in(record) => Some(ChangeResult::Done),
            Ordering::Greater => Some(ChangeResult::Unknown),
        }
    }

    fn is_contained_in(&self, record: &ClusterRecord) -> bool {
        match &self.subject {
            Subject::Members(change) | Subject::UnseenLosses(change) => {
                matches!(apply(record, change), Err(Rejected::NothingToDo))
            }
            Subject::Shards(count) => record.shard_count() >= *count,
            // The record may have been outdated before the request came: then equal contents prove nothing.
            Subject::Access { .. }
            | Subject::Backups { .. }
            | Subject::OtherPlan(_)
            | Subject::Claim(_) => false,
        }
    }

    /// The record to propose for the change, or the result if none is needed. `was_possible` tells whether an
    /// earlier record has allowed the change.
    pub(super) fn next_record(
        &self,
        record: &ClusterRecord,
        was_possible: bool,
    ) -> Result<ClusterRecord, ChangeResult> {
        match &self.subject {
            Subject::Members(change) | Subject::UnseenLosses(change) => {
                apply(record, change).map_err(|rejected| match rejected {
                    // Another operator has made the same change meanwhile.
                    Rejected::NothingToDo if was_possible => ChangeResult::Done,
                    rejected => ChangeResult::Invalid(rejected.to_string()),
                })
            }
            Subject::OtherPlan(plan) => apply_instead(record, plan)
                .map_err(|rejected| ChangeResult::Invalid(rejected.to_string())),
            Subject::Claim(applicant) => record
                .with_claim(applicant)
                .map_err(|rejected| ChangeResult::Invalid(rejected.to_string())),
            Subject::Shards(count) if record.shard_count() == *count => Err(ChangeResult::Done),
            Subject::Shards(count) => {
                record.with_shards(*count).map_err(|error| ChangeResult::Invalid(error.to_string()))
            }
            // A node that was behind may have accepted the request of an operator who was locked out meanwhile. The
            // operator must ask again: otherwise the change could undo that for good.
            Subject::Access { judged_by, .. } if **judged_by != *record.access() => {
                Err(ChangeResult::Overtaken { may_be_done: false })
            }
            Subject::Access { change, now, .. } => record
                .with_access(change, *now)
                .map_err(|error| ChangeResult::Invalid(error.to_string())),
            Subject::Backups { change, now } => record
                .with_backups(change, *now)
                .map_err(|error| ChangeResult::Invalid(error.to_string())),
        }
    }
}

/// The next version, in which a plan has started, and all other staged changes are discarded.
fn apply_instead(record: &ClusterRecord, plan: &Plan) -> Result<ClusterRecord, Rejected> {
    let is_outdated = |change: &Staged| match change {
        Staged::Join(member) => record.staged_join(member.id) != Some(member),
        Staged::Leave(_) | Staged::Remove(_) | Staged::Set { .. } => false,
    };
    if plan.staged.iter().any(is_outdated) {
        return Err(Rejected::OutdatedPlan("one of its joins is not staged any more"));
    }
    let mut restaged = record.clone();
    restaged.layout_mut().staged.clear();
    if !plan.staged.is_empty() {
        restaged = apply(&restaged, &Change::Stage(plan.staged.clone()))?;
    }
    // Both steps are one version.
    restaged.epoch = record.epoch;
    restaged.layout_mut().roster = restaged.layout().roster.min(record.epoch);
    apply(&restaged, &Change::Apply(plan.clone()))
}
