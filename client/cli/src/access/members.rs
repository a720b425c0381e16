//! Asks the members which access rules they enforce, changes the rules, and waits until the change has reached them all.

use quoit_admin::{STATUS_PATIENCE, ask_nodes, list_text};
use quoit_client::{Client, MembersError};
use quoit_protocol::FailureCode;
use quoit_protocol::access::{AccessAction, AccessAnswer, FileQuestion};
use quoit_ring::access::{Access, AccessChange};
use quoit_ring::{ClusterRecord, Epoch, NodeId};

use crate::command;
use crate::failure::CommandError;
use crate::members::is_for_another;
use crate::output::note;

/// Maximum number of times that a change is sent again because changes of others came first.
const CONFLICTS_MAX: usize = 100;

/// The newest access rules that a member has reported.
pub(super) struct Rules {
    pub(super) access: Access,
    pub(super) epoch: Epoch,
    /// The members that enforce these rules.
    pub(super) enforcing: Vec<NodeId>,
    /// The members that have older rules, or have not answered.
    pub(super) behind: Vec<NodeId>,
    /// The members that are never asked.
    distrusted: Vec<NodeId>,
}

impl Rules {
    pub(super) async fn ask(client: &Client, distrusted: &[NodeId]) -> Result<Self, CommandError> {
        let record = client.members(None).await?.record.map_or_else(|| client.record(), Into::into);
        let nodes = to_ask(&record, distrusted);
        let (mut answers, mut errors) = (Vec::new(), Vec::new());
        for answer in ask_each(client, &nodes, &AccessAction::Show).await {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(error) => errors.push(error),
            }
        }
        // A member with the newest record comes first, because changes are sent to the first one.
        answers.sort_by_key(|answer| std::cmp::Reverse(answer.epoch));
        let Some(newest) = answers.first() else {
            return Err(why_no_answer(errors));
        };
        let enforcing = answers.iter().filter(|answer| answer.rules == newest.rules);
        let enforcing: Vec<NodeId> = enforcing.map(|answer| answer.node).collect();
        let behind = nodes.into_iter().filter(|node| !enforcing.contains(node)).collect();
        Ok(Self {
            access: newest.rules.clone(),
            epoch: newest.epoch,
            enforcing,
            behind,
            distrusted: distrusted.to_vec(),
        })
    }

    /// All members that are not declared dead, ascending.
    pub(super) fn members(&self) -> Vec<NodeId> {
        let mut members = [&self.enforcing[..], &self.behind].concat();
        members.sort_unstable();
        members
    }

    /// Has the cluster decide a change, and waits for the members. Returns the rules after the change.
    pub(super) async fn change(
        &self,
        client: &Client,
        change: AccessChange,
    ) -> Result<Self, CommandError> {
        let AccessAnswer { node, epoch, rules, .. } = self.decide(client, change).await?;
        let own_answer = client.access(node, AccessAction::Show).await;
        let is_locked_out = matches!(own_answer, Err(MembersError::Forbidden { .. }));
        if is_locked_out {
            note(
                "this client has given up the role admin; `quoit ca issue --role admin` makes one with another name",
            );
        }
        let mut nodes = self.members();
        // A member may have joined since the first question.
        if let Some(record) =
            client.members(Some(node)).await.ok().and_then(|members| members.record)
        {
            nodes = to_ask(&record, &self.distrusted);
        }
        let enforces = |node| async move {
            match client.access(node, AccessAction::Show).await {
                Ok(answer) => answer.epoch >= epoch,
                // If the change takes the role from this client, a member shows it by a refusal.
                Err(error) => is_locked_out && matches!(error, MembersError::Forbidden { .. }),
            }
        };
        let enforcing = client.wait_for_each(&nodes, enforces).await;
        nodes.retain(|node| !enforcing.contains(node));
        Ok(Self {
            access: rules,
            epoch,
            enforcing,
            behind: nodes,
            distrusted: self.distrusted.clone(),
        })
    }

    async fn decide(
        &self,
        client: &Client,
        change: AccessChange,
    ) -> Result<AccessAnswer, CommandError> {
        let action = AccessAction::Change(Box::new(change));
        let (mut unknown, mut refusal) = (None, None);
        for node in &self.enforcing {
            let mut answer = client.access(*node, action.clone()).await;
            for _ in 0..CONFLICTS_MAX {
                let Err(MembersError::Refused { code: FailureCode::Conflict, .. }) = answer else {
                    break;
                };
                answer = client.access(*node, action.clone()).await;
            }
            match answer {
                Ok(answer) => return Ok(answer),
                // This member may be cut off from a majority that works. To make a change twice does no harm.
                Err(MembersError::Unknown { trail }) => unknown = Some(trail),
                Err(error) if is_for_another(&error) => refusal = Some(error),
                Err(error) => {
                    refusal = Some(error);
                    break;
                }
            }
        }
        Err(match unknown {
            Some(trail) => CommandError::Unknown(format!(
                "it is not known whether the rules were changed ({trail}): see `{} access list`",
                command::client()
            )),
            None => refusal.expect("the member that has reported the rules enforces them").into(),
        })
    }

    /// Says where a change is in force. Fails unless that is everywhere.
    pub(super) fn conclude(&self) -> Result<(), CommandError> {
        if self.behind.is_empty() {
            note(&format!("in force on {}", list_text(&self.enforcing)));
            return Ok(());
        }
        Err(CommandError::Unknown(format!(
            "the change is decided, but {} may still use the old rules; a member gets the change as soon as it reaches \
             the others: see `{} access list`",
            list_text(&self.behind),
            command::client()
        )))
    }
}

/// Why no member has answered: a refusal that every member would give, or else the reason of each.
fn why_no_answer(errors: Vec<CommandError>) -> CommandError {
    let mut reasons = Vec::new();
    for error in errors {
        match error {
            CommandError::NotDone(reason) => reasons.push(reason),
            refusal => return refusal,
        }
    }
    reasons.dedup();
    if reasons.is_empty() {
        reasons.push("no member is left to ask".to_owned());
    }
    CommandError::NotDone(reasons.join("; "))
}

/// The members but the distrusted ones, and those that were declared dead.
fn to_ask(record: &ClusterRecord, distrusted: &[NodeId]) -> Vec<NodeId> {
    let members = record.members.iter().map(|member| member.id);
    members.filter(|node| !record.is_dead(*node) && !distrusted.contains(node)).collect()
}

/// Asks these members at the same time. The answers have the order of `nodes`.
pub(super) async fn ask_each(
    client: &Client,
    nodes: &[NodeId],
    action: &AccessAction,
) -> Vec<Result<AccessAnswer, CommandError>> {
    let ask = |node| client.access(node, action.clone());
    let late = |node| CommandError::NotDone(format!("{node} has not answered in time"));
    let answers = ask_nodes(nodes.iter().copied(), STATUS_PATIENCE, ask).await;
    answers.into_iter().map(|(node, answer)| Ok(answer.ok_or_else(|| late(node))??)).collect()
}

/// The rules in the files of these members. Fails unless all of them answer.
pub(super) async fn files_of(
    client: &Client,
    nodes: &[NodeId],
) -> Result<Vec<AccessAnswer>, CommandError> {
    ask_each(client, nodes, &AccessAction::FromFiles(FileQuestion::Rules))
        .await
        .into_iter()
        .collect()
}
