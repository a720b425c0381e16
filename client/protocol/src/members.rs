//! Requests about changes of the cluster's members. `quoit plan` computes a plan from the answer, and `quoit apply`
//! sends it to a node.

use std::collections::BTreeMap;

use quoit_ring::layout::{
    Loss, Marks, Plan, Rejected, Staged, planned_owners, recover, recover_accepted,
};
use quoit_ring::{Applicant, ClusterRecord, NodeId, Replicas, ShardCount, TableId};
use serde::{Deserialize, Serialize};

use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::rights::Need;

/// The request number of a [`RecordAnswer`](crate::RecordAnswer) that a node sends without a request. When members have
/// joined or left, each node sends the record to all its clients in this way. Otherwise, after enough changes, an idle
/// client might know no member any more. Older clients ignore such an answer.
///
/// A [`Failure`](crate::Failure) with this number says that the node is about to close its connections.
pub const ANNOUNCED_RECORD: u64 = u64::MAX;

/// Asks a node for the cluster record with its membership changes. Answered by [`Members`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskMembers {}

impl Describe for AskMembers {
    type Answer = Box<Members>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Observe),
            repeat: Repeat::Hedged,
            is_write: false,
            label: Some(Label::Status),
            audit: None,
        }
    }
}

/// Asks a node to change the members. Answered by [`Members`] once the change is decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeMembers {
    /// The change.
    pub change: MembersChange,
    /// Time until the client stops waiting for the answer, in milliseconds.
    pub deadline_ms: u32,
}

impl Describe for ChangeMembers {
    type Answer = Box<Members>;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Operate),
            // A repetition could undo what another operator has done meanwhile.
            repeat: Repeat::Never,
            is_write: true,
            label: Some(Label::Status),
            audit: Some(match self.change {
                MembersChange::Stage(_) => "stage_members",
                MembersChange::Cancel => "cancel_plan",
                MembersChange::Apply(_) | MembersChange::ApplyInstead(_) => "apply_plan",
                MembersChange::Claim(_) => "claim_name",
                MembersChange::Recover(_) => "recover_cluster",
                MembersChange::StageReplicas(..) => "stage_replicas",
                MembersChange::Rescale(_) => "apply_replicas",
                MembersChange::Shards(_) => "split_shards",
                MembersChange::Rebuilt(_) => "clear_marks",
                MembersChange::AcceptLoss(_) => "accept_loss",
            }),
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Deadline(&mut self.deadline_ms)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::Other, self.change.encoded_bytes());
    }

    fn audit_target(&self) -> Option<String> {
        match &self.change {
            MembersChange::Stage(staged) => {
                Some(staged.iter().map(|it| it.node().to_string()).collect::<Vec<_>>().join(" "))
            }
            MembersChange::Cancel => None,
            MembersChange::AcceptLoss(losses) => losses.first().map(|it| it.node.to_string()),
            MembersChange::Shards(count) => Some(format!("{count} shards")),
            MembersChange::Rebuilt(marks) => Some(format!("{} vnodes", marks.len())),
            MembersChange::Apply(plan) | MembersChange::ApplyInstead(plan) => {
                Some(format!("{} moves", plan.moves.len()))
            }
            MembersChange::Claim(applicant) => Some(applicant.name.to_string()),
            MembersChange::Recover(record) => Some(format!("version {}", record.epoch)),
            MembersChange::StageReplicas(table, replicas) => Some(replicas_text(*table, replicas)),
            MembersChange::Rescale(staged) => {
                let texts = staged.iter().map(|(table, replicas)| replicas_text(*table, replicas));
                Some(texts.collect::<Vec<_>>().join(", "))
            }
        }
    }
}

fn replicas_text(table: TableId, replicas: &Replicas) -> String {
    format!("table {} N={replicas}", table.0)
}

/// A change of the members that an operator asks for. See [`quoit_ring::layout::Change`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembersChange {
    /// Stage changes. They have no effect before `Apply`.
    Stage(Vec<Staged>),
    /// Discard the staged changes and the rest of the running plan.
    Cancel,
    /// Perform the staged changes, and start the moves of this plan.
    Apply(Plan),
    /// Follow this record, although no majority of the voters has decided it: they are lost. The node that is asked
    /// follows it at once, so it must be sent to every member that is left (`quoit recover`).
    Recover(Box<ClusterRecord>),
    /// Give an id to this empty node ([`ClusterRecord::with_claim`]). The record of the answer has the id.
    Claim(Box<Applicant>),
    /// Like `Apply`, but the changes of this plan take the place of all staged ones. Its joins must be staged. Nodes that
    /// wait stage their joins again and again, so separate steps could be overtaken for ever.
    ApplyInstead(Plan),
    /// Stage other numbers of replicas for a table. They have no effect before `Rescale`.
    StageReplicas(TableId, Replicas),
    /// Start these staged changes of N.
    Rescale(Vec<(TableId, Replicas)>),
    /// Have each member split its data into this number of shards.
    Shards(ShardCount),
    /// Clear these marks, because a coder has rebuilt their fragments.
    Rebuilt(Marks),
    /// Gives up the data that a node has [reported](crate::AskLosses) as lost.
    AcceptLoss(Vec<Loss>),
}

impl MembersChange {
    /// Size of the change in a message. A plan for many virtual nodes could be too large for one.
    pub fn encoded_bytes(&self) -> usize {
        rmp_serde::to_vec(self).expect("plain data always encodes into memory").len()
    }
}

/// The members and their changes, as one node knows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The node that answers.
    pub node: NodeId,
    /// The incarnation under which the node votes: 0 if it has never lost its data, `None` while it does not know
    /// whether it has. Only `quoit recover` needs it.
    pub votes_as: Option<u64>,
    /// The whole cluster record; `None` while the node has none. Clients of data get the record without `layout`. Only
    /// administrators and nodes get its `extension`: they continue the record in a recovery or a join. Others get only
    /// its names.
    pub record: Option<ClusterRecord>,
    /// The later version that the node has accepted as a voter, if any. It may have been decided. Only `quoit recover`
    /// needs it.
    pub accepted: Option<AcceptedRecord>,
    /// What the node has copied of the virtual nodes that it is to get.
    pub copying: CopyingStatus,
}

/// A record that a voter has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedRecord {
    /// The ballot: its round, the proposer and a random number. Of two records of one version, the one with the greater
    /// ballot may have been decided.
    pub ballot: (u64, u64, u64),
    /// The record.
    pub record: ClusterRecord,
}

/// What a node has copied of the virtual nodes that it is to get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CopyingStatus {
    /// Number of bytes that were copied for moves since the node was started.
    pub bytes: u64,
    /// Number of bytes that were copied in the last ten seconds.
    pub recent_bytes: u64,
    /// Maximum rate while no clients are active, in bytes per second; 0 if the node does not say.
    #[serde(default)]
    pub bytes_per_second_max: u64,
    /// Maximum rate while clients are active, in bytes per second; 0 if the node does not say.
    #[serde(default)]
    pub busy_bytes_per_second_max: u64,
}

/// The latest record that the members know: by version; then one in force before one that was only accepted; then by
/// ballot. An accepted record may have been decided with the votes of lost members.
pub fn latest_record(answers: &BTreeMap<NodeId, Members>) -> Option<&ClusterRecord> {
    let in_force = answers.values().filter_map(|members| Some((members.record.as_ref()?, None)));
    let accepted = answers.values().flat_map(|members| &members.accepted);
    let all = in_force.chain(accepted.map(|it| (&it.record, Some(it.ballot))));
    let latest = all.max_by_key(|(record, ballot)| (record.epoch, ballot.is_none(), *ballot));
    latest.map(|(record, _)| record)
}

/// The record for [`MembersChange::Recover`]: it continues the [`latest_record`] without the lost members.
pub fn recovered_record(
    latest: &ClusterRecord,
    lost: &[NodeId],
    answers: &BTreeMap<NodeId, Members>,
) -> Result<ClusterRecord, Rejected> {
    let incarnation = |it: &Members| (it.node, it.votes_as.unwrap_or(latest.incarnation(it.node)));
    let incarnations = Vec::from_iter(answers.values().map(incarnation));
    if answers.values().any(|members| members.record.as_ref() == Some(latest)) {
        recover(latest, lost, &incarnations)
    } else {
        recover_accepted(latest, lost, &incarnations)
    }
}

/// The name of a plan: four hexadecimal digits. `quoit plan` shows the name, and `quoit apply` takes it as an argument,
/// so that no other plan is started than the one that was shown.
///
/// The name stands for the staged changes and for the owners after the plan. So it stays the same while moves of a
/// running plan finish.
pub fn plan_name(record: &ClusterRecord, plan: &Plan) -> String {
    name_of(&(&plan.staged, planned_owners(record, plan)))
}

/// The same for the plan of staged changes of N.
pub fn replicas_name(staged: &[(TableId, Replicas)]) -> String {
    name_of(&staged)
}

fn name_of(plan: &impl Serialize) -> String {
    let bytes = rmp_serde::to_vec(plan).expect("plain data always encodes into memory");
    format!("{:04x}", xxhash_rust::xxh3::xxh3_64_with_seed(&bytes, 0) & 0xffff)
}

#[cfg(test)]
mod tests {
    use quoit_ring::layout::{Change, apply, plan};
    use quoit_ring::{ClusterId, Member, RingKey, VnodeCount, Zone, assignment};

    use super::*;
    use crate::SharedRecord;
    use crate::message::decode;

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        }
    }

    /// Three members, and a fourth that is to join.
    fn staged() -> ClusterRecord {
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let members = (1..=3).map(member).collect();
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let join = Change::Stage(vec![Staged::Join(member(4))]);
        apply(&record.expect("three members"), &join).expect("a valid change")
    }

    #[test]
    fn a_plan_has_another_name_if_it_has_other_changes_or_owners() {
        let record = staged();
        let layout = record.layout.as_ref().expect("something is staged");
        let planned = plan(&record, &layout.staged).expect("possible changes");
        let name = plan_name(&record, &planned);
        assert_eq!((name.len(), &name), (4, &plan_name(&record, &planned)));
        let nothing_staged = Plan { staged: Vec::new(), ..planned.clone() };
        assert_ne!(name, plan_name(&record, &nothing_staged));
        let mut fewer_moves = planned;
        assert!(fewer_moves.moves.pop().is_some());
        assert_ne!(name, plan_name(&record, &fewer_moves));
    }

    /// Clients of the first release refuse a record with more fields than they know.
    #[test]
    fn clients_get_the_record_without_the_changes_of_members() {
        let record = staged();
        let encoded = rmp_serde::to_vec(&SharedRecord::from(record.clone())).expect("plain data");
        let read: SharedRecord = decode(&encoded).expect("a record");
        assert_eq!(*read, ClusterRecord { layout: None, ..record });
    }
}
