//! Asks the members about backups, changes the schedule, and has members inspect the bucket.

use std::cmp::Reverse;

use futures_util::future::join_all;
use quoit_admin::STATUS_PATIENCE;
use quoit_cli::{CommandError, command};
use quoit_client::runtime::Backoff;
use quoit_client::{Client, MembersError, NodeId, new_trace_id};
use quoit_protocol::backup::{BackupAnswer, BackupQuestion, Inspection, Inventory};
use quoit_ring::backup::{BackupChange, Schedule};
use tokio::time::timeout;

/// The pauses of a command that waits for nodes.
pub(super) const PAUSES: Backoff = Backoff::new(20, 500);
/// Maximum number of questions in a row that a node may leave unanswered while it inspects the bucket.
const SILENCES_MAX: u32 = 3;

/// The answers of the members.
pub(super) struct Answers {
    /// At least one; those with the newest record come first.
    pub(super) answered: Vec<BackupAnswer>,
    pub(super) silent: Vec<NodeId>,
}

impl Answers {
    pub(super) async fn ask(client: &Client) -> Result<Self, CommandError> {
        Self::ask_some(client, client.record().members.iter().map(|member| member.id)).await
    }

    /// Asks the members that have answered before. Each question to the others would take the whole patience.
    pub(super) async fn ask_again(&self, client: &Client) -> Result<Self, CommandError> {
        Self::ask_some(client, self.nodes()).await
    }

    async fn ask_some(
        client: &Client,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Result<Self, CommandError> {
        let asked = nodes.map(|node| async move {
            (node, timeout(STATUS_PATIENCE, client.backups(node, BackupQuestion::Progress)).await)
        });
        let (mut answered, mut silent) = (Vec::new(), Vec::new());
        let mut why = CommandError::NotDone("no member has answered in time".to_owned());
        for (node, answer) in join_all(asked).await {
            match answer {
                Ok(Ok(answer)) => answered.push(answer),
                Ok(Err(error)) => {
                    why = error.into();
                    silent.push(node);
                }
                Err(_) => silent.push(node),
            }
        }
        answered.sort_by_key(|answer| Reverse(answer.epoch));
        if answered.is_empty() { Err(why) } else { Ok(Self { answered, silent }) }
    }

    pub(super) fn schedule(&self) -> Option<&Schedule> {
        self.answered[0].schedule.as_ref()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.answered.iter().map(|answer| answer.node)
    }

    /// Has the cluster decide a change. Returns the schedule after it.
    pub(super) async fn change(
        &self,
        client: &Client,
        change: BackupChange,
    ) -> Result<Option<Schedule>, CommandError> {
        match client.change_backups(self.answered[0].node, change).await {
            Ok(answer) => Ok(answer.schedule),
            Err(MembersError::Unknown { trail }) => Err(CommandError::Unknown(format!(
                "it is not known whether the change was made ({trail}): see `{} backup show`",
                command::client()
            ))),
            Err(error) => Err(error.into()),
        }
    }
}

/// Has a member inspect the bucket of the schedule. Those without a problem are preferred.
pub(super) async fn inspect_through_any(
    client: &Client,
    answers: &Answers,
    inspection: &Inspection,
) -> Result<Inventory, CommandError> {
    if answers.schedule().is_none() {
        return Err(CommandError::BadInput(format!(
            "no backups are scheduled: run `{} backup schedule`, or name the bucket of earlier backups: \
             s3://BUCKET/PREFIX --key-file FILE",
            command::client()
        )));
    }
    let current = answers.answered.iter().filter(|it| it.schedule.as_ref() == answers.schedule());
    let best = current.min_by_key(|answer| answer.progress.problem.is_some());
    let node = best.expect("the schedule is that of an answer").node;
    let found = inspect(client, node, inspection.clone()).await?;
    let found = found.map_err(|why| CommandError::NotDone(format!("{node}: {why}")))?;
    if !found.damage.is_empty() {
        // A node that lists the damage looks at once whether it can repair it. Otherwise it would within minutes.
        let others = answers.nodes().filter(|other| *other != node);
        join_all(others.map(|other| client.backups(other, start(Inspection::List).1))).await;
    }
    Ok(found)
}

/// Has a node inspect the bucket. The inner error is the node's own.
pub(super) async fn inspect(
    client: &Client,
    node: NodeId,
    inspection: Inspection,
) -> Result<Result<Inventory, String>, CommandError> {
    let (number, question) = start(inspection);
    let mut inspected = client.backups(node, question).await?.inspected;
    let (mut pauses, mut silences) = (PAUSES, 0);
    loop {
        if let Some(result) = inspected.take() {
            return Ok(result);
        }
        tokio::time::sleep(pauses.pause()).await;
        match client.backups(node, BackupQuestion::Result(number)).await {
            Ok(answer) => (inspected, silences) = (answer.inspected, 0),
            Err(MembersError::NotDone(_)) if silences < SILENCES_MAX => silences += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// The question that starts an inspection, and its random number.
fn start(inspection: Inspection) -> (u64, BackupQuestion) {
    let number = new_trace_id().0;
    (number, BackupQuestion::Start(number, inspection))
}
