//! Asks all members for the cluster record, with its changes of members, and sends changes to a member that follows it.

use std::collections::BTreeMap;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quoit_admin::STATUS_PATIENCE;
use quoit_client::{Client, MembersError};
use quoit_protocol::FailureCode;
use quoit_protocol::members::{Members, MembersChange};
use quoit_ring::{ClusterRecord, NodeId};
use tokio::time::{Instant, timeout_at};

use crate::command;
use crate::failure::CommandError;

/// The answers of the members that have answered in time.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) members: BTreeMap<NodeId, Members>,
    /// The most informative error of the members that have not answered.
    error: Option<MembersError>,
}

/// The newest cluster record, with its layout and its hidden tables.
pub(crate) async fn newest_record(client: &Client) -> Result<ClusterRecord, CommandError> {
    Ok(Present::ask(client).await?.record)
}

/// The members in the record that the client has.
pub(crate) fn member_ids(client: &Client) -> Vec<NodeId> {
    client.record().members.iter().map(|member| member.id).collect()
}

impl Answers {
    /// Asks all members at the same time, and waits for all of them.
    pub(super) async fn ask_all(client: &Client) -> Self {
        Self::ask_until(client, |_| false).await
    }

    /// Asks all members at the same time, and returns as soon as `is_enough` says that the answers suffice.
    pub(super) async fn ask_until(client: &Client, is_enough: impl Fn(&Self) -> bool) -> Self {
        let deadline = Instant::now() + STATUS_PATIENCE;
        let ask = |node| async move { (node, client.members(Some(node)).await) };
        let mut asked: FuturesUnordered<_> = member_ids(client).into_iter().map(ask).collect();
        let mut answers = Self::default();
        while let Ok(Some((node, answer))) = timeout_at(deadline, asked.next()).await {
            match answer {
                Ok(members) => drop(answers.members.insert(node, members)),
                Err(error) => answers.note(error),
            }
            if is_enough(&answers) {
                break;
            }
        }
        answers
    }

    /// Whether no later record can be in force than [`Answers::newest`]. A single member could be some versions behind.
    pub(super) fn have_newest(&self) -> bool {
        let Some(record) = self.newest() else { return false };
        // A majority of these voters decides the next version. Any other majority of them contains a voter that has
        // accepted it. A voter that has lost its data does not count, because it may have forgotten that.
        let remembers = |voter: NodeId| {
            let votes_as = self.members.get(&voter).and_then(|members| members.votes_as);
            votes_as == Some(record.incarnation(voter))
        };
        let answering = record.voters.iter().filter(|&&voter| remembers(voter));
        let mut accepted = self.members.values().filter_map(|members| members.accepted.as_ref());
        answering.count() > record.voters.len() / 2
            && accepted.all(|accepted| accepted.record.epoch <= record.epoch)
    }

    /// Keeps the most informative error: a refusal says more than a missing answer.
    fn note(&mut self, error: MembersError) {
        let is_refusal =
            matches!(error, MembersError::Refused { .. } | MembersError::Forbidden { .. });
        if is_refusal || self.error.is_none() {
            self.error = Some(error);
        }
    }

    /// The newest record that is in force at any of the members.
    pub(super) fn newest(&self) -> Option<&ClusterRecord> {
        let records = self.members.values().filter_map(|members| members.record.as_ref());
        records.max_by_key(|record| record.epoch)
    }

    /// The newest record with its followers, or the reason why there is none.
    pub(super) fn into_present(self) -> Result<Present, CommandError> {
        let newest = self.newest().cloned().map(|record| {
            let follows = |members: &Members| members.record.as_ref() == Some(&record);
            let followers = self.members.iter().filter(|(_, members)| follows(members));
            Present { followers: followers.map(|(node, _)| *node).collect(), record }
        });
        match (newest, self.error) {
            (Some(present), _) => Ok(present),
            (None, Some(error)) => Err(error.into()),
            (None, None) => Err(CommandError::NotDone(format!(
                "no member has answered in time: see `{} status`",
                command::client()
            ))),
        }
    }
}

/// The newest record, and the members that follow it already.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Present {
    pub(super) record: ClusterRecord,
    followers: Vec<NodeId>,
}

impl Present {
    pub(super) async fn ask(client: &Client) -> Result<Self, CommandError> {
        Answers::ask_until(client, Answers::have_newest).await.into_present()
    }

    /// Like [`Present::ask`], but fails unless a majority of the voters shows that no later record is in force.
    pub(super) async fn ask_majority(client: &Client) -> Result<Self, CommandError> {
        let answers = Answers::ask_until(client, Answers::have_newest).await;
        if answers.newest().is_some() && !answers.have_newest() {
            return Err(CommandError::NotDone(
                "no majority of the voters has confirmed the members".to_owned(),
            ));
        }
        answers.into_present()
    }

    /// Changes the members through one that follows this record. Others may be some versions behind, and would refuse a
    /// change that does not fit their version.
    pub(super) async fn change(
        &self,
        client: &Client,
        change: MembersChange,
    ) -> Result<Members, MembersError> {
        for node in &self.followers {
            match client.change_members(Some(*node), change.clone()).await {
                Err(error) if is_for_another(&error) => {}
                ended => return ended,
            }
        }
        client.change_members(None, change).await
    }
}

/// Whether nothing was changed because this member cannot change anything at the moment.
pub(crate) fn is_for_another(error: &MembersError) -> bool {
    match error {
        MembersError::NotDone(_) | MembersError::UnknownNode(_) => true,
        MembersError::Refused { code, .. } => {
            matches!(code, FailureCode::NotServing | FailureCode::Overloaded)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_protocol::members::{AcceptedRecord, CopyingStatus};
    use quoit_ring::Epoch;

    use super::*;

    /// A member that follows version 7, and has perhaps accepted a later one.
    fn answer(node: u64, accepted: Option<u64>) -> (NodeId, Members) {
        let accepted = accepted.map(|epoch| AcceptedRecord {
            ballot: (1, 1, 1),
            record: ClusterRecord { epoch: Epoch(epoch), ..sample::record() },
        });
        let record = Some(sample::record());
        let copying = CopyingStatus::default();
        (NodeId(node), Members { node: NodeId(node), votes_as: Some(0), record, accepted, copying })
    }

    #[test]
    fn a_majority_of_the_voters_is_enough_unless_one_has_accepted_a_later_record() {
        let have_newest = |answers: &[(NodeId, Members)]| {
            Answers { members: answers.iter().cloned().collect(), error: None }.have_newest()
        };
        assert!(!have_newest(&[]));
        assert!(!have_newest(&[answer(1, None)]));
        assert!(have_newest(&[answer(1, None), answer(3, None)]));
        assert!(!have_newest(&[answer(1, None), answer(3, Some(8))]));
        let (node, members) = answer(3, None);
        let forgetful = (node, Members { votes_as: Some(99), ..members });
        assert!(!have_newest(&[answer(1, None), forgetful]));
    }

    #[test]
    fn a_change_is_sent_to_members_that_follow_the_newest_record() {
        let mut behind = answer(1, None);
        behind.1.record = Some(ClusterRecord { epoch: Epoch(6), ..sample::record() });
        let members = [behind, answer(2, None), answer(3, None)].into();
        let present = Answers { members, error: None }.into_present().expect("members answered");
        let followers = vec![NodeId(2), NodeId(3)];
        assert_eq!(present, Present { record: sample::record(), followers });
    }
}
