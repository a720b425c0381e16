//! `quoit disks`: shows the data directories of the members, replaces one, or evens out their shards.
//!
//! The node carries out an order by itself, and starts again for it. So the command may be interrupted.

mod risk;

use self::risk::Losses;
use crate::members::newest_record;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quoit_admin::{STATUS_PATIENCE, ask_nodes};
use quoit_client::{Client, MembersError};
use quoit_protocol::disks::{Balance, DataDirectory, Disks, DisksAction};
use quoit_ring::{NodeId, bytes_text};
use serde_json::{Value, json};

use crate::command;
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::members::{MemberName, member_ids};
use crate::output::{Output, note};
use crate::progress::Lines;
use crate::render::Grid;

/// The word that the user types to give up a directory.
const CONFIRMATION: &str = "replace";
/// Pause between two questions to a node that carries out an order.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the command waits for a node that neither copies nor has started again.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// What each member has answered, or why it has not.
type Answers = BTreeMap<NodeId, Result<Disks, String>>;

/// Show the data directories of each member, replace a failed one, or even out their shards.
///
/// A node with `[node] data_directories` keeps each shard on one disk. If a disk fails, only its shards stop, and the other
/// replicas answer for them.
#[derive(Debug, Args)]
pub struct DisksArguments {
    #[command(subcommand)]
    command: Option<DisksCommand>,
}

#[derive(Debug, Subcommand)]
enum DisksCommand {
    /// Give up the data of a directory that does not work, and have its shards refilled.
    ///
    /// Mount an empty disk at its path first, or remove the path from the configuration and restart the node. The node starts
    /// again by itself, and the other replicas refill the shards. Tables with N = 1 lose the keys that were there.
    Replace {
        /// The member.
        node: MemberName,
        /// The path of the directory, as `quoit disks` shows it.
        directory: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Move shards until each directory of a member has its share.
    ///
    /// The node copies the shards while it serves, and then starts again by itself. Run this after a disk was added, or after a
    /// split, for one member after the other.
    Balance {
        /// The member.
        node: MemberName,
    },
}

pub(crate) async fn run(
    client: &Client,
    arguments: &DisksArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (answers, output) = match &arguments.command {
        None => (ask_all(client).await?, output),
        Some(DisksCommand::Replace { node, directory, consent }) => {
            let node = node.id(client).await?;
            (
                Answers::from([(node, Ok(replace(client, node, directory, *consent).await?))]),
                output.of_change(),
            )
        }
        Some(DisksCommand::Balance { node }) => {
            let node = node.id(client).await?;
            (Answers::from([(node, Ok(balance(client, node).await?))]), output.of_change())
        }
    };
    if output.is_json() {
        return output.json(&json!({ "nodes": Vec::from_iter(answers.iter().map(as_json)) }));
    }
    output.text(&render(&answers))?;
    remarks(&answers).iter().for_each(|remark| note(remark));
    Ok(())
}

async fn ask_all(client: &Client) -> Result<Answers, CommandError> {
    let list = |node| client.disks(node, DisksAction::List);
    let mut answers = Answers::new();
    for (node, answer) in ask_nodes(member_ids(client), STATUS_PATIENCE, list).await {
        let answer = match answer {
            Some(Err(error @ MembersError::Forbidden { .. })) => return Err(error.into()),
            Some(answer) => answer.map_err(|error| error.to_string()),
            None => Err("no answer in time".to_owned()),
        };
        answers.insert(node, answer);
    }
    Ok(answers)
}

async fn replace(
    client: &Client,
    node: NodeId,
    directory: &str,
    consent: Consent,
) -> Result<Disks, CommandError> {
    let before = client.disks(node, DisksAction::List).await?;
    // The node refuses a directory that it does not have, or that works.
    let listed = before.directories.iter().rfind(|it| Path::new(&it.path) == Path::new(directory));
    let mut consequences =
        format!("{node} gives up the data of {directory} for good, and starts again");
    if let Some(failed) = listed.filter(|it| it.problem.is_some()) {
        let risk =
            Losses::ask(client, newest_record(client).await?).await.of_directory(node, failed);
        consequences = format!("{consequences}; {risk}");
    }
    consent.require(client, &consequences, CONFIRMATION)?;
    let after = match client.disks(node, DisksAction::Replace(directory.to_owned())).await {
        // The node may have stopped before its answer was sent.
        Ok(_) | Err(MembersError::Unknown { .. }) => wait_for_start(client, &before).await?,
        Err(error) => return Err(error.into()),
    };
    note(&format!(
        "{node} has started again; `{} status` shows how far the refill is",
        command::client()
    ));
    Ok(after)
}

async fn balance(client: &Client, node: NodeId) -> Result<Disks, CommandError> {
    // A directory that does not work is the reason of a refusal.
    let before = client.disks(node, DisksAction::Balance).await?;
    if before.balance == Balance::Even {
        note(&format!("each directory of {node} has its share of the shards already"));
        return Ok(before);
    }
    let after = wait_for_start(client, &before).await?;
    match after.balance {
        Balance::Even => Ok(after),
        _ => {
            Err(CommandError::NotDone(format!("{node} has not moved all shards: its log says why")))
        }
    }
}

/// Shows the progress of a node until it has started again.
async fn wait_for_start(client: &Client, before: &Disks) -> Result<Disks, CommandError> {
    let (node, mut lines, mut active_at) = (before.node, Lines::delayed(), Instant::now());
    while active_at.elapsed() < WAIT_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.disks(node, DisksAction::List).await {
            Ok(disks) if disks.boot_count != before.boot_count => return Ok(disks),
            Ok(Disks { balance: Balance::Copying { copied_bytes, total_bytes }, .. }) => {
                lines.set(&format!(
                    "{node} has copied {} of {}",
                    bytes_text(copied_bytes),
                    bytes_text(total_bytes)
                ));
                active_at = Instant::now();
            }
            Ok(Disks { balance: Balance::Failed(reason), .. })
                if !matches!(before.balance, Balance::Failed(_)) =>
            {
                return Err(CommandError::NotDone(format!("{node} has moved no shard: {reason}")));
            }
            _ => lines.set(&format!("{node} is starting again")),
        }
    }
    Err(CommandError::Unknown(format!(
        "{node} has not started again within {} s: look at `{} disks` and at its log",
        WAIT_MAX.as_secs(),
        command::client()
    )))
}

fn state(directory: &DataDirectory) -> &'static str {
    if directory.problem.is_some() { "failed" } else { "working" }
}

fn render(answers: &Answers) -> String {
    let mut grid = Grid::new(&["NODE", "DIRECTORY", "STATE", "SHARDS", "FREE", "SIZE"], &[3, 4, 5]);
    let bytes = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), bytes_text);
    for (node, answer) in answers {
        let Ok(disks) = answer else {
            grid.row([&node.to_string(), "-", "unknown", "-", "-", "-"].map(str::to_owned));
            continue;
        };
        for it in &disks.directories {
            let (path, shards) = (it.path.clone(), it.shards.len().to_string());
            grid.row([
                node.to_string(),
                path,
                state(it).to_owned(),
                shards,
                bytes(it.free_bytes),
                bytes(it.size_bytes),
            ]);
        }
    }
    grid.render()
}

/// What operators should know or do, one sentence each.
fn remarks(answers: &Answers) -> Vec<String> {
    let mut remarks = Vec::new();
    for (node, answer) in answers {
        let disks = match answer {
            Ok(disks) => disks,
            Err(reason) => {
                remarks.push(format!("{node}: {reason}"));
                continue;
            }
        };
        remarks.extend(
            disks
                .directories
                .iter()
                .filter_map(|it| Some(format!("{node}: {}", it.problem.as_ref()?))),
        );
        let (program, count) = (command::client(), disks.directories.len());
        remarks.extend(match &disks.balance {
            Balance::Uneven => Some(format!(
                "{node}: the shards are spread unevenly: run `{program} disks balance {node}`"
            )),
            Balance::Copying { .. } => {
                Some(format!("{node}: shards are being copied to other directories"))
            }
            Balance::Failed(reason) => {
                Some(format!("{node}: the shards could not be moved: {reason}"))
            }
            Balance::Even => None,
        });
        if disks.directories.iter().map(|it| it.shards.len()).sum::<usize>() < count {
            let wanted = count.next_power_of_two();
            remarks.push(format!(
                "{node}: there are fewer shards than directories: run `{program} shards {wanted}`"
            ));
        }
    }
    remarks
}

fn as_json((node, answer): (&NodeId, &Result<Disks, String>)) -> Value {
    let directory = |it: &DataDirectory| {
        json!({
            "path": it.path,
            "state": state(it),
            "problem": it.problem,
            "shards": it.shards,
            "free_bytes": it.free_bytes,
            "size_bytes": it.size_bytes,
        })
    };
    let disks = answer.as_ref().ok();
    json!({
        "node": node.to_string(),
        "error": answer.as_ref().err(),
        "is_balanced": disks.map(|it| it.balance == Balance::Even),
        "directories": disks.map(|it| Vec::from_iter(it.directories.iter().map(directory))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_has_a_row_and_each_problem_a_remark() {
        let directory = |path: &str, shards: &[u32], problem: Option<&str>| DataDirectory {
            path: path.to_owned(),
            shards: shards.to_vec(),
            problem: problem.map(str::to_owned),
            free_bytes: problem.is_none().then_some(1 << 30),
            size_bytes: problem.is_none().then_some(2 << 30),
        };
        let directories = vec![
            directory("/a", &[0], None),
            directory("/b", &[1], Some("worn")),
            directory("/c", &[], None),
        ];
        let disks = Disks { node: NodeId(1), boot_count: 1, directories, balance: Balance::Uneven };
        let answers = Answers::from([(NodeId(1), Ok(disks)), (NodeId(2), Err("down".to_owned()))]);
        assert_eq!(
            render(&answers),
            "NODE  DIRECTORY  STATE    SHARDS     FREE     SIZE\n\
             n1    /a         working       1  1.0 GiB  2.0 GiB\n\
             n1    /b         failed        1        -        -\n\
             n1    /c         working       0  1.0 GiB  2.0 GiB\n\
             n2    -          unknown       -        -        -\n"
        );
        let remarks = remarks(&answers);
        let ends = ["n1: worn", "disks balance n1`", "shards 4`", "n2: down"];
        assert!(
            remarks.len() == 4 && remarks.iter().zip(ends).all(|(it, end)| it.ends_with(end)),
            "{remarks:?}"
        );
    }
}
