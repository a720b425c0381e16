//! `quoit recover`: continues a cluster that has lost a majority of its voters for good.
//!
//! No majority can decide the next cluster record then, so the command computes one, and all members that are left
//! follow it. It continues the latest record that any of them knows. What only the lost members knew is lost: writes,
//! tables and changes of members.
//!
//! Invariant: the command does nothing while a lost member answers, or while the voters can still decide. Otherwise two
//! parts of the cluster could continue with different records.

use std::collections::BTreeMap;

use clap::Args;
use futures_util::future::{join, join_all};
use quoit_admin::{
    ClusterView, STATUS_PATIENCE, list_text, nodes_json, tables_at_risk, tables_text,
};
use quoit_client::{Client, MembersError};
use quoit_protocol::members::{Members, MembersChange, latest_record, recovered_record};
use quoit_ring::{ClusterRecord, Epoch, NodeId};
use serde_json::json;

use super::answers::Answers;
use crate::command;
use crate::consent::Consent;
use crate::failure::{CommandError, one_line};
use crate::members::MemberName;
use crate::output::{Output, note};

/// The word that the user types to confirm the recovery.
const CONFIRMATION: &str = "recover";

/// Continue a cluster in which most of the voting members are lost for good.
///
/// The lost members must be off, and must never come back. Writes, tables and changes of members that only they knew
/// are lost. If a majority of the voting members is left, use `quoit remove` instead.
#[derive(Debug, Args)]
pub struct RecoverArguments {
    /// The lost members, such as n2,n3.
    #[arg(long, value_name = "NODES", required = true, value_delimiter = ',')]
    lost: Vec<MemberName>,
    #[command(flatten)]
    consent: Consent,
}

pub(crate) async fn recover(
    client: &Client,
    arguments: &RecoverArguments,
    output: Output,
) -> Result<(), CommandError> {
    let lost = &MemberName::ids(&arguments.lost, client).await?;
    let (answers, (view, _)) =
        join(Answers::ask_all(client), ClusterView::ask(client, STATUS_PATIENCE)).await;
    let Some(record) = latest_record(&answers.members).cloned() else {
        return answers.into_present().map(drop);
    };
    check_lost(&record, lost, |node| !view.is_down(node))?;
    if let Some(decided) = answers.newest()
        && can_decide(decided, &answers.members)
    {
        return Err(CommandError::BadInput(format!(
            "a majority of the voting members answers, so nothing has to be recovered: use `{} remove`",
            command::client()
        )));
    }
    let recovered = recovered_record(&record, lost, &answers.members)?;
    check_silent(&recovered, lost, &answers.members)?;
    let tables = tables_at_risk(&record, lost);
    // Only the lost members may have known the cluster's very first rule, so the warning does not depend on the record.
    note(&format!(
        "the latest revocations, roles and deletions of tokens may be lost: look at `{} access list` afterwards",
        command::client()
    ));
    let mut text = loss_text(lost, &tables);
    let interrupted = recovered.tables_lost_with(|node| recovered.is_dead(node));
    text.extend(
        quoit_admin::interruption_text(&interrupted)
            .map(|it| format!("; with the next plan, {it}")),
    );
    arguments.consent.require(client, &text, CONFIRMATION)?;

    let changes = answers.members.keys().map(|node| {
        let change = MembersChange::Recover(Box::new(recovered.clone()));
        async move { (*node, client.change_members(Some(*node), change).await) }
    });
    let outcome = Outcome::of(join_all(changes).await, recovered.epoch);
    if output.is_json() {
        output.json(&json!({
            "epoch": recovered.epoch.0,
            "followed_by": nodes_json(&outcome.following),
            "lost": nodes_json(lost),
            "tables_at_risk": tables,
        }))?;
    }
    outcome.check()?;
    note(&format!(
        "the recovered cluster record is in force at {}; now let others take over the data of {}: `{quoit} plan`, and \
         then `{quoit} apply`",
        list_text(&outcome.following),
        list_text(lost),
        quoit = command::client()
    ));
    Ok(())
}

/// Refuses members that are not lost.
fn check_lost(
    record: &ClusterRecord,
    lost: &[NodeId],
    is_up: impl Fn(NodeId) -> bool,
) -> Result<(), CommandError> {
    for &node in lost {
        if record.member(node).is_none() {
            return Err(CommandError::BadInput(format!("{node} is not a member")));
        }
        if is_up(node) {
            return Err(CommandError::BadInput(format!(
                "{node} answers, so it is not lost: leave it out of --lost, or stop it for good first"
            )));
        }
    }
    Ok(())
}

/// Names the members that neither answer nor are declared lost. Refuses if the recovered cluster could not decide
/// anything without them.
fn check_silent(
    recovered: &ClusterRecord,
    lost: &[NodeId],
    answers: &BTreeMap<NodeId, Members>,
) -> Result<(), CommandError> {
    let members = recovered.members.iter().map(|member| member.id);
    let silent: Vec<NodeId> =
        members.filter(|node| !lost.contains(node) && !answers.contains_key(node)).collect();
    if silent.is_empty() {
        return Ok(());
    }
    let nodes = list_text(&silent);
    let answering = recovered.voters.iter().filter(|&voter| answers.contains_key(voter)).count();
    if answering <= recovered.voters.len() / 2 {
        return Err(CommandError::BadInput(format!(
            "nothing was recovered: too few members would be left to decide without {nodes}, which cannot be reached; \
             start them first, or name them in --lost too if they never come back"
        )));
    }
    note(&format!("not reached: {nodes}; what only they know is lost too"));
    Ok(())
}

/// Whether the voters that answer can decide the next record. A voter that has lost its data votes only once the record
/// names its new incarnation.
fn can_decide(record: &ClusterRecord, answers: &BTreeMap<NodeId, Members>) -> bool {
    // A node that has just started finds out whether it has lost its data once half of the members answer it. With the
    // node itself, these are more than half.
    let are_enough = 2 * answers.len() > record.members.len();
    let can_vote = |voter: &NodeId| match answers.get(voter).map(|members| members.votes_as) {
        Some(Some(incarnation)) => incarnation == record.incarnation(*voter),
        Some(None) => are_enough,
        None => false,
    };
    let voting = record.voters.iter().filter(|&voter| can_vote(voter)).count();
    voting > record.voters.len() / 2
}

fn loss_text(lost: &[NodeId], tables: &[String]) -> String {
    let nodes = list_text(lost);
    let mut text = format!(
        "{nodes} must be off, and must never start again. Changes of tables and members that only {nodes} knew are lost"
    );
    if !tables.is_empty() {
        text.push_str(&format!(", and some writes to {} may be", tables_text(tables.to_vec())));
    }
    text
}

/// Which members follow the recovered record.
#[derive(Debug, Default, PartialEq, Eq)]
struct Outcome {
    following: Vec<NodeId>,
    /// The other members, each with the reason why it may not follow the record yet.
    failed: Vec<(NodeId, String)>,
}

impl Outcome {
    fn of(answers: Vec<(NodeId, Result<Members, MembersError>)>, epoch: Epoch) -> Self {
        let mut outcome = Self::default();
        for (node, answer) in answers {
            match answer {
                Ok(members) if members.record.as_ref().is_some_and(|it| it.epoch >= epoch) => {
                    outcome.following.push(node);
                }
                Ok(_) => {
                    outcome.failed.push((node, "it still follows an earlier record".to_owned()));
                }
                Err(error) => outcome.failed.push((node, one_line(&error))),
            }
        }
        outcome
    }

    /// The command has succeeded if all members that had answered follow the recovered record.
    fn check(&self) -> Result<(), CommandError> {
        if self.failed.is_empty() {
            return Ok(());
        }
        for (node, why) in &self.failed {
            note(&format!("{node}: {why}"));
        }
        let failed: Vec<NodeId> = self.failed.iter().map(|(node, _)| *node).collect();
        let (failed, quoit) = (list_text(&failed), command::client());
        Err(CommandError::Unknown(match self.following.as_slice() {
            [] => format!(
                "it is not known whether the recovered record is in force at {failed}: see `{quoit} status`"
            ),
            following => format!(
                "the recovered record is in force at {}, but perhaps not yet at {failed}: it spreads from there; see \
                 `{quoit} status`",
                list_text(following)
            ),
        }))
    }
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_protocol::members::{AcceptedRecord, CopyingStatus};

    use super::*;

    fn of_version(epoch: u64) -> ClusterRecord {
        ClusterRecord { epoch: Epoch(epoch), ..sample::record() }
    }

    fn members(node: u64, votes_as: Option<u64>, epoch: u64) -> (NodeId, Members) {
        let members = Members {
            node: NodeId(node),
            votes_as,
            record: Some(of_version(epoch)),
            accepted: None,
            copying: CopyingStatus::default(),
        };
        (NodeId(node), members)
    }

    #[test]
    fn the_latest_record_may_be_one_that_was_only_accepted() {
        let accepted = |epoch, round, ring_key| {
            let record = ClusterRecord { ring_key, ..of_version(epoch) };
            Some(AcceptedRecord { ballot: (round, 1, 1), record })
        };
        let (first, second) = (quoit_ring::RingKey(1, 1), quoit_ring::RingKey(2, 2));
        let mut answers = BTreeMap::from([members(1, Some(0), 7), members(3, Some(0), 7)]);
        assert_eq!(latest_record(&answers), Some(&of_version(7)));
        answers.get_mut(&NodeId(1)).expect("it is there").accepted = accepted(8, 5, first);
        answers.get_mut(&NodeId(3)).expect("it is there").accepted = accepted(8, 4, second);
        assert_eq!(latest_record(&answers).map(|record| record.ring_key), Some(first));
        let accepted = latest_record(&answers).unwrap().clone();
        let continued = |answers: &_| recovered_record(&accepted, &[], answers).unwrap();
        let if_accepted = continued(&answers);
        answers.extend([members(2, Some(0), 8)]);
        assert_eq!(latest_record(&answers), Some(&of_version(8)), "it was decided");
        answers.values_mut().for_each(|it| it.record = Some(accepted.clone()));
        assert_ne!(continued(&answers), if_accepted);
    }

    #[test]
    fn a_majority_of_voters_decides_by_itself_unless_it_has_lost_its_votes() {
        let decides = |answers: &[(NodeId, Members)]| {
            can_decide(&sample::record(), &answers.iter().cloned().collect())
        };
        assert!(decides(&[members(1, Some(0), 7), members(2, Some(0), 7)]));
        assert!(!decides(&[members(1, Some(0), 7)]));
        assert!(!decides(&[members(1, Some(0), 7), members(2, Some(99), 7)]));
        assert!(decides(&[members(1, None, 7), members(2, Some(0), 7)]), "n1 is still starting");
    }

    #[test]
    fn a_voter_that_has_restarted_cannot_decide_without_the_other_half_of_the_members() {
        let mut record = sample::record();
        record.members.truncate(2);
        record.voters.truncate(1);
        assert!(can_decide(&record, &BTreeMap::from([members(1, Some(0), 7)])));
        assert!(!can_decide(&record, &BTreeMap::from([members(1, None, 7)])));
    }

    #[test]
    fn a_member_that_answers_is_not_lost() {
        let check = |lost| check_lost(&sample::record(), &[NodeId(lost)], |node| node == NodeId(2));
        assert_eq!(check(3), Ok(()));
        assert!(check(2).expect_err("it answers").to_string().contains("n2 answers"));
        assert!(check(9).expect_err("it is unknown").to_string().contains("not a member"));
    }

    #[test]
    fn members_that_are_away_but_not_lost_must_not_be_needed() {
        let check = |answering: &[u64]| {
            let answers = answering.iter().map(|node| members(*node, Some(0), 7)).collect();
            check_silent(&sample::record(), &[], &answers)
        };
        assert_eq!(check(&[1, 2, 3]), Ok(()));
        assert_eq!(check(&[1, 2]), Ok(()));
        let error = check(&[1]).expect_err("n1 is one of three voters");
        assert!(
            error.to_string().contains("without n2 and n3, which cannot be reached"),
            "{error}"
        );
    }

    #[test]
    fn all_members_that_are_left_have_to_follow_the_record() {
        let answer = |node, epoch| {
            let (node, members) = members(node, Some(0), epoch);
            (node, Ok(members))
        };
        let all = Outcome::of(vec![answer(1, 9), answer(3, 10)], Epoch(9));
        assert_eq!((all.check(), all.following), (Ok(()), vec![NodeId(1), NodeId(3)]));
        let some = Outcome::of(vec![answer(1, 9), answer(3, 7)], Epoch(9));
        let error = some.check().expect_err("n3 does not follow it");
        let text = error.to_string();
        assert!(text.contains("in force at n1, but perhaps not yet at n3"), "{text}");
    }
}
