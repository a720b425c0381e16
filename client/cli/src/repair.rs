//! `quoit repair`: shows how far replicas are in sync, starts a comparison, and accepts the loss of data that no
//! replica has any more.

mod rounds;

use std::time::Duration;

use clap::{Args, Subcommand};
use quoit_admin::acceptance_text;
use quoit_client::{Client, StatusError};
use quoit_protocol::members::MembersChange;
use quoit_protocol::status::NodeStatus;
use quoit_ring::VnodeIndex;
use serde_json::{Value, json};

use crate::command;
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::members::{MemberName, newest_record};
use crate::output::Output;

/// The word that the user types to accept a loss.
const CONFIRMATION: &str = "accept";
/// Pause between two requests for the node's status after a loss was accepted.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of requests for the node's status after a loss was accepted. Then the command prints the last
/// answer.
const POLLS_MAX: u32 = 100;
/// How long the command waits for a node that is still finding out what it cannot repair.
const REPAIR_PATIENCE: Duration = Duration::from_secs(15);
/// Pause between two requests for its losses. Each has the node compare itself with the others.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Show whether replicas are in sync, compare them now, or accept a loss of data.
#[derive(Debug, Args)]
pub struct RepairArguments {
    #[command(subcommand)]
    action: RepairAction,
}

#[derive(Debug, Subcommand)]
enum RepairAction {
    /// Show up to which time replicas are in sync, and which comparisons are running.
    Status(rounds::StatusArguments),
    /// Compare replicas now, and merge what differs.
    Run(rounds::RunArguments),
    /// Give up the data that a node waits for and cannot get back.
    ///
    /// That is what only lost, damaged or removed replicas had. What the others can still repair is not concerned. If members were
    /// removed from the cluster before, make sure that they are off. The change needs a majority of the voting members.
    ///
    /// The command first names the tables, feeds, indexes and histories concerned.
    AcceptLoss(AcceptLossArguments),
}

#[derive(Debug, Args)]
struct AcceptLossArguments {
    /// The node that has lost its data.
    #[arg(long)]
    node: MemberName,
    #[command(flatten)]
    selection: VnodeSelection,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct VnodeSelection {
    /// Accept the loss for this virtual node only.
    #[arg(long)]
    vnode: Option<u32>,
    /// Accept the loss for every virtual node that this node has not recovered.
    #[arg(long)]
    all: bool,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &RepairArguments,
    output: Output,
) -> Result<(), CommandError> {
    match &arguments.action {
        RepairAction::Status(arguments) => rounds::show(client, arguments, output).await,
        RepairAction::Run(arguments) => rounds::run(client, arguments, output.of_change()).await,
        RepairAction::AcceptLoss(arguments) => {
            accept_loss(client, arguments, output.of_change()).await
        }
    }
}

async fn accept_loss(
    client: &Client,
    arguments: &AcceptLossArguments,
    output: Output,
) -> Result<(), CommandError> {
    let node = arguments.node.id(client).await?;
    let vnode = vnode_of(client, arguments.selection.vnode)?;
    let patience = tokio::time::Instant::now() + REPAIR_PATIENCE;
    let mut found = client.losses(node, vnode).await.map_err(to_command_error)?;
    while found.is_repairing && tokio::time::Instant::now() < patience {
        tokio::time::sleep(REPORT_INTERVAL).await;
        found = client.losses(node, vnode).await.map_err(to_command_error)?;
    }
    let text = acceptance_text(&newest_record(client).await?, node, &found.losses)?;
    arguments.consent.require(client, &text, CONFIRMATION)?;
    let mut status = client.status(node).await.map_err(to_command_error)?;
    // The node gives up exactly what was shown, whatever it has lost since.
    client.change_members(Some(node), MembersChange::AcceptLoss(found.losses)).await?;
    // The node repairs after it has answered, so ask until its status shows the change.
    // With `--vnode`, one virtual node less must be recovering; with `--all`, none may be left.
    let recovering_max =
        if vnode.is_some() { status.recovering_vnodes.saturating_sub(1) } else { 0 };
    for _ in 0..POLLS_MAX {
        if status.recovering_vnodes <= recovering_max
            && (vnode.is_some() || status.scrub.waiting == 0)
        {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = client.status(node).await.map_err(to_command_error)?;
    }
    if output.is_json() {
        output.json(&recovery_json(&status))?;
    } else {
        output.text(&render_recovery(&status))?;
    }
    // With `--vnode`, the number stays as it is if that virtual node has lost nothing.
    if vnode.is_none() && status.recovering_vnodes > 0 {
        return Err(CommandError::Unknown(format!(
            "{node} has the order, but does not count everywhere yet: `{} status` says what it waits for",
            command::client()
        )));
    }
    Ok(())
}

/// Returns the virtual node with this number, if the ring has it.
fn vnode_of(client: &Client, number: Option<u32>) -> Result<Option<VnodeIndex>, CommandError> {
    let vnodes = client.record().vnodes.get();
    match number {
        Some(number) if number >= vnodes => Err(CommandError::BadInput(format!(
            "the ring has {vnodes} virtual nodes, numbered from 0: there is no {number}"
        ))),
        _ => Ok(number.map(VnodeIndex)),
    }
}

fn to_command_error(error: StatusError) -> CommandError {
    let text = error.to_string();
    match error {
        StatusError::UnknownNode(_) => CommandError::BadInput(text),
        StatusError::Forbidden { .. } => CommandError::Forbidden(text),
        StatusError::Refused { .. } => CommandError::NotDone(text),
        _ => CommandError::Unknown(format!(
            "{text}; `{quoit} status` tells whether it is done",
            quoit = command::client()
        )),
    }
}

fn render_recovery(status: &NodeStatus) -> String {
    let NodeStatus { node, recovering_vnodes: left, replica_vnodes: all, .. } = status;
    match (left, all) {
        // The node joins a recovered cluster. Accepting the loss lets it copy what the remaining replicas have.
        (0, 0) => format!(
            "{node} has no virtual nodes yet; its moves no longer wait for data that is lost: `{quoit} status` shows \
             their progress\n",
            quoit = command::client()
        ),
        (0, _) => format!("{node} counts in all of its {all} virtual nodes\n"),
        _ => format!("{node} is still recovering {left}/{all} virtual nodes\n"),
    }
}

fn recovery_json(status: &NodeStatus) -> Value {
    json!({
        "node": status.node.to_string(),
        "incarnation": status.incarnation,
        "replica_vnodes": status.replica_vnodes,
        "recovering_vnodes": status.recovering_vnodes,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use quoit_admin::sample;

    use quoit_ring::NodeId;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        repair: RepairArguments,
    }

    fn parse(words: &str) -> Result<(NodeId, Option<u32>), clap::error::ErrorKind> {
        let words = ["repair"].into_iter().chain(words.split_whitespace());
        let line = Line::try_parse_from(words).map_err(|error| error.kind())?;
        let RepairAction::AcceptLoss(arguments) = line.repair.action else {
            panic!("another action");
        };
        assert_eq!(arguments.selection.all, arguments.selection.vnode.is_none());
        let MemberName::Id(node) = arguments.node else { panic!("no id") };
        Ok((node, arguments.selection.vnode))
    }

    #[test]
    fn a_loss_is_accepted_of_one_virtual_node_or_expressly_of_all() {
        assert_eq!(parse("accept-loss --node n1 --vnode 7"), Ok((NodeId(1), Some(7))));
        assert_eq!(parse("accept-loss --node n1 --all"), Ok((NodeId(1), None)));
        assert!(parse("accept-loss --node n1").is_err());
        assert!(parse("accept-loss --node n1 --all --vnode 7").is_err());
        assert!(parse("accept-loss --all").is_err());
    }

    #[test]
    fn the_virtual_nodes_that_still_recover_are_counted() {
        let mut status = sample::status(1, &[]);
        assert_eq!(render_recovery(&status), "n1 counts in all of its 3 virtual nodes\n");
        status.recovering_vnodes = 2;
        assert_eq!(render_recovery(&status), "n1 is still recovering 2/3 virtual nodes\n");
        assert_eq!(recovery_json(&status)["recovering_vnodes"], 2);
        (status.recovering_vnodes, status.replica_vnodes) = (0, 0);
        let text = render_recovery(&status);
        assert!(
            text.starts_with("n1 has no virtual nodes yet; its moves no longer wait"),
            "{text}"
        );
    }
}
