//! `quoit snapshot`: creates, lists and deletes snapshots, on every node.
//!
//! Each member creates its own part of a snapshot. If a member is down, the others still create theirs, because
//! an incomplete backup is better than none. The exit code then says that the snapshot is not complete.

mod gaps;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quoit_admin::{
    Shortage, ask_nodes, bytes_text, count_of, count_text, list_text, nodes_json, shortages,
    uptime_text,
};
use quoit_client::{Client, FailureCode, StatusError, new_trace_id};
use quoit_protocol::snapshot::{
    NodeSnapshots, PartGaps, SnapshotAction, SnapshotInfo, SnapshotState,
};
use quoit_ring::{ClusterRecord, NodeId};
use serde_json::{Value, json};

use self::gaps::{Gaps, gap_text, part_gaps};
use crate::clock;
use crate::command;
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::members::member_ids;
use crate::output::{Output, note};
use crate::render::Grid;

/// Timeout of a node's answer. It does not limit how long a snapshot may take, because nodes answer before
/// their snapshots are complete.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two requests for the state of a snapshot that is being created.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of requests in a row that a node may leave unanswered while it creates a snapshot. After that, its
/// snapshot counts as failed.
const UNANSWERED_MAX: u32 = 5;

/// Create, list and delete snapshots of all data. `quoit restore` restores them.
#[derive(Debug, Args)]
pub struct SnapshotArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a snapshot on every node. It contains every write that was acknowledged before.
    Create {
        /// The snapshot's name: 1 to 64 letters, digits, '_', '-' and '.'.
        name: String,
        /// Return exit code 0 although nodes are missing, if the others have every acknowledged write.
        #[arg(long)]
        allow_missing: bool,
    },
    /// List the snapshots.
    List,
    /// Delete a snapshot on every node.
    Delete {
        /// The snapshot's name.
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

pub(crate) async fn run(
    client: &Client,
    arguments: &SnapshotArguments,
    output: Output,
) -> Result<(), CommandError> {
    match &arguments.action {
        Action::Create { name, allow_missing } => {
            create(client, name, *allow_missing, output.of_change()).await
        }
        Action::List => list(client, output).await,
        Action::Delete { name, consent } => {
            delete(client, name, *consent, output.of_change()).await
        }
    }
}

/// The answer of each node, or the reason why there is none.
#[derive(Default)]
struct Answers {
    nodes: BTreeMap<NodeId, NodeSnapshots>,
    silent: BTreeMap<NodeId, String>,
    /// The message of a node that refused the request as invalid. Repeating the request cannot succeed.
    invalid: Option<String>,
    /// The message of a node that refused the client's role.
    forbidden: Option<String>,
}

impl Answers {
    async fn ask(
        client: &Client,
        nodes: impl IntoIterator<Item = NodeId>,
        action: &SnapshotAction,
    ) -> Self {
        let ask = |node| client.snapshots(node, action.clone());
        let mut answers = Self::default();
        for (node, answer) in ask_nodes(nodes, ANSWER_TIMEOUT, ask).await {
            let why = match answer {
                Some(Ok(snapshots)) => {
                    answers.nodes.insert(node, snapshots);
                    continue;
                }
                Some(Err(StatusError::Forbidden { message })) => {
                    answers.forbidden = Some(message.clone());
                    message
                }
                Some(Err(error)) => match error.refusal() {
                    Some((code, message)) => {
                        if code == FailureCode::Invalid {
                            answers.invalid.get_or_insert_with(|| message.to_owned());
                        }
                        message.to_owned()
                    }
                    None => crate::failure::one_line(&error),
                },
                None => format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()),
            };
            answers.silent.insert(node, why);
        }
        answers
    }

    /// Fails if no node has answered, and one has refused the client's role.
    fn allowed(self) -> Result<Self, CommandError> {
        match self.forbidden {
            Some(message) if self.nodes.is_empty() => Err(CommandError::Forbidden(message)),
            _ => Ok(self),
        }
    }

    /// Returns the snapshots of this name, by node.
    fn named(&self, name: &str) -> BTreeMap<NodeId, &SnapshotInfo> {
        let found = self.nodes.iter().filter_map(|(node, all)| {
            Some((*node, all.snapshots.iter().find(|snapshot| snapshot.name == name)?))
        });
        found.collect()
    }

    /// The names of all snapshots of which a node has a part.
    fn names(&self) -> BTreeSet<&str> {
        self.nodes.values().flat_map(|node| &node.snapshots).map(|it| it.name.as_str()).collect()
    }

    fn note_silent(&self) {
        for (node, why) in &self.silent {
            note(&format!("{node}: {why}"));
        }
    }
}

/// The results of creating a snapshot.
#[derive(Default)]
struct Results {
    /// The complete snapshots.
    complete: BTreeMap<NodeId, SnapshotInfo>,
    /// The reason why each other node has no snapshot.
    failed: BTreeMap<NodeId, String>,
    /// The replicas for which each complete part does not count.
    gaps: BTreeMap<NodeId, PartGaps>,
}

async fn create(
    client: &Client,
    name: &str,
    allow_missing: bool,
    output: Output,
) -> Result<(), CommandError> {
    let existing =
        Answers::ask(client, member_ids(client), &SnapshotAction::List).await.allowed()?;
    let taken: Vec<NodeId> = existing
        .named(name)
        .into_iter()
        .filter(|(_, info)| !matches!(info.state, SnapshotState::Failed(_)))
        .map(|(node, _)| node)
        .collect();
    if !taken.is_empty() {
        return Err(CommandError::BadInput(format!(
            "{} {} a snapshot {name} already, and nothing was done; choose another name, or delete \
             it first",
            list_text(&taken),
            if taken.len() == 1 { "has" } else { "have" }
        )));
    }
    if existing.nodes.is_empty() {
        existing.note_silent();
        return Err(CommandError::NotDone("no node answers: no snapshot was made".to_owned()));
    }
    let (began, before) = (Instant::now(), record_of_replicas(client).await?);
    // Only nodes that have just answered are asked. The others count as failed.
    let action = SnapshotAction::CreateWithId { name: name.to_owned(), id: new_trace_id().0 };
    let begun = Answers::ask(client, existing.nodes.keys().copied(), &action).await.allowed()?;
    if let (true, Some(why)) = (begun.nodes.is_empty(), begun.invalid) {
        return Err(CommandError::BadInput(format!("no snapshot was made: {why}")));
    }
    let mut results = Results { failed: existing.silent, ..Results::default() };
    results.failed.extend(begun.silent);
    wait(client, name, begun.nodes.into_keys().collect(), &mut results).await;
    let took = began.elapsed();
    for (node, gaps) in part_gaps(client, name, results.complete.keys().copied()).await {
        match gaps {
            Ok(gaps) => {
                results.gaps.insert(node, gaps);
            }
            Err(why) => {
                results.complete.remove(&node);
                results.failed.insert(node, format!("it was made, and then: {why}"));
            }
        }
    }
    let mut record = record_of_replicas(client).await?;
    // A part may lack the fragments of a seat whose mark was cleared meanwhile.
    record.add_marks(before.marks().clone());
    report(&record, name, results, took, allow_missing, output)
}

/// A record that shows all replicas and the marks. While a table's N changes, that of a client has only the replicas that stay throughout.
async fn record_of_replicas(client: &Client) -> Result<ClusterRecord, CommandError> {
    let shown = client.record();
    let whole = match shown.tables.iter().any(|table| table.is_rescaled || table.code().is_some()) {
        true => client.members(None).await.ok().and_then(|members| members.record),
        false => None,
    };
    if whole.is_none() && shown.fragment_seats() > 0 {
        return Err(CommandError::Unknown(
            "no node says whether fragments are being rebuilt: make a snapshot with another name"
                .to_owned(),
        ));
    }
    Ok(whole.unwrap_or_else(|| ClusterRecord::clone(&shown)))
}

/// Waits until each node has completed its snapshot or failed.
async fn wait(client: &Client, name: &str, mut waiting: BTreeSet<NodeId>, results: &mut Results) {
    let mut unanswered = BTreeMap::<NodeId, u32>::new();
    while !waiting.is_empty() {
        let answers = Answers::ask(client, waiting.iter().copied(), &SnapshotAction::List).await;
        for (node, why) in &answers.silent {
            let unanswered = unanswered.entry(*node).or_default();
            *unanswered += 1;
            if *unanswered >= UNANSWERED_MAX {
                results.failed.insert(*node, format!("it was begun, and then: {why}"));
                waiting.remove(node);
            }
        }
        let found = answers.named(name);
        for node in answers.nodes.keys() {
            unanswered.remove(node);
            match found.get(node).map(|info| (&info.state, *info)) {
                Some((SnapshotState::Making, _)) => continue,
                Some((SnapshotState::Whole, info)) => {
                    results.complete.insert(*node, info.clone());
                }
                Some((SnapshotState::Failed(why) | SnapshotState::Damaged(why), _)) => {
                    results.failed.insert(*node, why.clone());
                }
                None => {
                    let why = "it was begun, and is not there: has the node started anew?";
                    results.failed.insert(*node, why.to_owned());
                }
            }
            waiting.remove(node);
        }
        if !waiting.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn report(
    record: &ClusterRecord,
    name: &str,
    results: Results,
    took: Duration,
    allow_missing: bool,
    output: Output,
) -> Result<(), CommandError> {
    let short = shortages(record, |node, vnode, table| {
        let placement = table.placement();
        let replica = (vnode, placement.to_byte());
        results.gaps.get(&node).is_some_and(|gaps| !gaps.replicas.contains(&replica))
    });
    let gaps =
        Vec::from_iter(results.gaps.iter().filter_map(|(node, it)| gap_text(name, *node, it)));
    let (files, bytes) = results
        .complete
        .values()
        .fold((0, 0), |(files, bytes), info| (files + u64::from(info.files), bytes + info.bytes));
    if output.is_json() {
        let nodes = results.complete.iter().map(|(node, info)| info_json(*node, info));
        let failed = results.failed.iter().map(|(node, why)| (node.to_string(), why));
        output.json(&json!({
            "snapshot": name,
            "nodes": nodes.collect::<Vec<_>>(),
            "missing": failed.collect::<BTreeMap<_, _>>(),
            "has_all_acknowledged": short.is_empty(),
            "seconds": took.as_secs_f64(),
        }))?;
    } else {
        let nodes: Vec<_> = results.complete.keys().copied().collect();
        if !nodes.is_empty() {
            output.text(&format!(
                "snapshot {name} made on {}: {}, {}, in {:.1} s\n",
                list_text(&nodes),
                count_of(files, "file"),
                bytes_text(bytes),
                took.as_secs_f64()
            ))?;
        }
        results.failed.iter().for_each(|(node, why)| note(&format!("not on {node}: {why}")));
        gaps.iter().for_each(|text| note(text));
    }
    if let Some(Shortage { table, .. }) = short.first().filter(|_| results.failed.is_empty()) {
        return Err(CommandError::NotDone(if gaps.is_empty() {
            format!(
                "the snapshot may lack objects of {table}, whose fragments are being rebuilt: delete it, and make another one afterwards"
            )
        } else {
            format!(
                "the snapshot may lack acknowledged writes of {table}: see `{} status`, and make another one after the repair",
                command::client()
            )
        }));
    }
    if results.failed.is_empty() || (allow_missing && short.is_empty()) {
        return Ok(());
    }
    let nodes: Vec<_> = results.failed.keys().copied().collect();
    let judgement = match short.first() {
        None => {
            "the parts of the other nodes have all writes that were acknowledged at the levels of \
                 their tables, so it can be restored (with --allow-missing this is no error)"
                .to_owned()
        }
        Some(shortage) => format!(
            "it may lack acknowledged writes of {}: delete it, and make another one",
            shortage.table
        ),
    };
    Err(CommandError::NotDone(format!(
        "the snapshot {name} lacks {}; {judgement}",
        list_text(&nodes)
    )))
}

async fn list(client: &Client, output: Output) -> Result<(), CommandError> {
    let answers =
        Answers::ask(client, member_ids(client), &SnapshotAction::List).await.allowed()?;
    if answers.nodes.is_empty() {
        answers.note_silent();
        return Err(CommandError::NotDone("no node answers".to_owned()));
    }
    let gaps = Gaps::ask(client, answers.nodes.keys().copied()).await;
    let mut partial = Vec::new();
    for name in answers.names() {
        let parts = part_gaps(client, name, answers.named(name).into_keys()).await;
        partial.extend(parts.into_iter().filter_map(|(node, it)| gap_text(name, node, &it.ok()?)));
    }
    if output.is_json() {
        let mut json = list_json(&answers);
        json["gaps"] = gaps.json();
        json["warnings"] = json!(partial);
        return output.json(&json);
    }
    answers.note_silent();
    let partial: String = partial.into_iter().map(|text| text + "\n").collect();
    output.text(&(render(&answers, clock::now_ms()) + &gaps.render() + &partial))
}

fn render(answers: &Answers, now_ms: u64) -> String {
    let names = answers.names();
    if names.is_empty() {
        return format!(
            "no snapshots; make one with `{} snapshot create NAME`\n",
            command::client()
        );
    }
    let headings = ["SNAPSHOT", "MADE", "ON", "FILES", "BYTES", "DELETING FREES"];
    let mut grid = Grid::new(&headings, &[3, 4, 5]).expendable(&[3, 5]);
    let mut troubles = String::new();
    for name in &names {
        let found = answers.named(name);
        let complete: Vec<_> =
            found.iter().filter(|(_, info)| info.state == SnapshotState::Whole).collect();
        let nodes: Vec<NodeId> = complete.iter().map(|(node, _)| **node).collect();
        let made_ms = complete.iter().map(|(_, info)| info.made_ms).max();
        let sum = |of: fn(&SnapshotInfo) -> u64| complete.iter().map(|(_, info)| of(info)).sum();
        grid.row([
            (*name).to_owned(),
            made_ms.map_or_else(
                || "-".to_owned(),
                |made_ms| format!("{} ago", uptime_text(now_ms.saturating_sub(made_ms))),
            ),
            if nodes.is_empty() { "-".to_owned() } else { list_text(&nodes) },
            count_text(sum(|info| info.files.into())),
            bytes_text(sum(|info| info.bytes)),
            bytes_text(sum(|info| info.own_bytes)),
        ]);
        for (node, info) in &found {
            let what = match &info.state {
                SnapshotState::Whole => continue,
                SnapshotState::Making => "is being made".to_owned(),
                SnapshotState::Failed(why) => format!("was not made: {why}"),
                SnapshotState::Damaged(why) => format!("cannot be used: {why}"),
            };
            troubles.push_str(&format!("{name} on {node} {what}\n"));
        }
    }
    grid.render() + &troubles
}

fn list_json(answers: &Answers) -> Value {
    let nodes = answers.nodes.values().map(|node| {
        let snapshots = node.snapshots.iter().map(|info| info_json(node.node, info));
        json!({
            "node": node.node.to_string(),
            "directory": node.directory,
            "free_bytes": node.free_bytes,
            "snapshots": snapshots.collect::<Vec<_>>(),
        })
    });
    let silent = answers.silent.iter().map(|(node, why)| (node.to_string(), why));
    json!({
        "nodes": nodes.collect::<Vec<_>>(),
        "silent": silent.collect::<BTreeMap<_, _>>(),
    })
}

fn info_json(node: NodeId, info: &SnapshotInfo) -> Value {
    let (state, reason) = match &info.state {
        SnapshotState::Making => ("making", None),
        SnapshotState::Whole => ("whole", None),
        SnapshotState::Failed(why) => ("failed", Some(why)),
        SnapshotState::Damaged(why) => ("damaged", Some(why)),
    };
    json!({
        "node": node.to_string(),
        "snapshot": info.name,
        "state": state,
        "reason": reason,
        "made_ms": info.made_ms,
        "took_ms": info.took_ms,
        "files": info.files,
        "bytes": info.bytes,
        "own_bytes": info.own_bytes,
    })
}

async fn delete(
    client: &Client,
    name: &str,
    consent: Consent,
    output: Output,
) -> Result<(), CommandError> {
    let existing =
        Answers::ask(client, member_ids(client), &SnapshotAction::List).await.allowed()?;
    let found: Vec<NodeId> = existing.named(name).into_keys().collect();
    if found.is_empty() && existing.silent.is_empty() {
        return Err(CommandError::BadInput(format!(
            "no node has a snapshot {name}; `{quoit} snapshot list` shows those that there are",
            quoit = command::client()
        )));
    }
    if !found.is_empty() {
        let loss = format!("the snapshot {name} will be lost for good, on {}", list_text(&found));
        consent.require(client, &loss, name)?;
    }
    let action = SnapshotAction::Delete { name: name.to_owned() };
    let deleted = Answers::ask(client, found, &action).await.allowed()?;
    let nodes: Vec<NodeId> = deleted.nodes.keys().copied().collect();
    if output.is_json() {
        output.json(&json!({
            "deleted": name,
            "nodes": nodes_json(&nodes),
        }))?;
    } else if !nodes.is_empty() {
        output.text(&format!("snapshot {name} deleted on {}\n", list_text(&nodes)))?;
    }
    existing.note_silent();
    deleted.note_silent();
    let left: Vec<NodeId> = existing.silent.keys().chain(deleted.silent.keys()).copied().collect();
    if left.is_empty() {
        return Ok(());
    }
    Err(CommandError::NotDone(format!(
        "the snapshot {name} may be left on {}: delete it again once they answer",
        list_text(&left)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers() -> Answers {
        let info = |state, bytes| SnapshotInfo {
            name: "nightly".to_owned(),
            state,
            made_ms: 40_000,
            took_ms: 12,
            files: 7,
            bytes,
            own_bytes: 1 << 10,
        };
        let node = |id, snapshots| NodeSnapshots {
            node: NodeId(id),
            directory: "/data/snapshots".to_owned(),
            free_bytes: 1 << 30,
            snapshots,
        };
        let complete = node(1, vec![info(SnapshotState::Whole, 3 << 20)]);
        let failed = node(2, vec![info(SnapshotState::Failed("no space".to_owned()), 0)]);
        Answers {
            nodes: [(NodeId(1), complete), (NodeId(2), failed)].into(),
            silent: [(NodeId(3), "no answer".to_owned())].into(),
            ..Answers::default()
        }
    }

    #[test]
    fn the_list_is_golden() {
        assert_eq!(
            render(&answers(), 100_000),
            "SNAPSHOT  MADE      ON  FILES    BYTES  DELETING FREES\n\
             nightly   1m0s ago  n1      7  3.0 MiB         1.0 KiB\n\
             nightly on n2 was not made: no space\n"
        );
        let json = list_json(&answers());
        assert_eq!(json["nodes"][1]["snapshots"][0]["reason"], "no space");
        assert_eq!(json["silent"]["n3"], "no answer");
        let none = Answers::default();
        assert!(render(&none, 0).starts_with("no snapshots"));
    }
}
