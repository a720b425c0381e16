//! `quoit scrub run`: has nodes verify all their data now.

use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::join_all;
use quoit_admin::list_text;
use quoit_client::{Cause, Client};
use quoit_protocol::status::NodeStatus;

use crate::command;
use crate::failure::{CommandError, one_line};
use crate::members::{MemberName, member_ids};
use crate::output::Output;
use crate::status::AnswerTimeout;

/// Pause between two requests for a node's status.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node may be silent, or its repair without progress, before the wait ends. A refill may need the next regular comparison.
const STALL_MAX: Duration = Duration::from_secs(90);
/// How long a node must stay without damage after a repair. The refill of a block shows about a second after its removal.
const QUIET_MIN: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct RunArguments {
    /// Only this node, such as n2. The default is all members.
    #[arg(long)]
    node: Option<MemberName>,
    /// Wait until all data is verified and repaired. Fails if damage remains.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    timeout: AnswerTimeout,
}

pub(super) async fn run(
    client: &Client,
    arguments: &RunArguments,
    output: Output,
) -> Result<(), CommandError> {
    let nodes = match &arguments.node {
        Some(node) => vec![node.id(client).await?],
        None => member_ids(client),
    };
    let answers = join_all(nodes.iter().map(|node| client.run_scrub(*node))).await;
    let (mut begun, mut failures) = (Vec::new(), Vec::new());
    for (node, answer) in nodes.iter().zip(answers) {
        match answer {
            Ok(status) => begun.push(status),
            Err(error) if error.class().cause == Cause::Forbidden => {
                return Err(CommandError::Forbidden(one_line(&error)));
            }
            Err(error) => failures.push(format!("{node} has not begun: {}", one_line(&error))),
        }
    }
    if arguments.wait {
        let ends = join_all(begun.iter().map(|status| wait(client, status))).await;
        failures.extend(ends.into_iter().filter_map(Result::err));
    }
    if arguments.wait || output.is_json() {
        super::show(&arguments.timeout.ask_members(client).await?, output)?;
    } else if !begun.is_empty() {
        let nodes = list_text(&Vec::from_iter(begun.iter().map(|status| status.node)));
        let program = command::client();
        output.text(&format!("a pass has begun on {nodes}; see `{program} scrub status`\n"))?;
    }
    if failures.is_empty() { Ok(()) } else { Err(CommandError::NotDone(failures.join("; "))) }
}

/// Waits until a node has ended the pass that began with this status, and has repaired its damage.
async fn wait(client: &Client, first: &NodeStatus) -> Result<(), String> {
    let node = first.node;
    let mut first = first.clone();
    let (mut last_left, mut changed_at) = (None, Instant::now());
    let mut trouble = String::new();
    while changed_at.elapsed() < STALL_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = match client.status(node).await {
            // A new start forgets the order.
            Ok(status) if status.boot_count != first.boot_count => client.run_scrub(node).await,
            answer => answer,
        };
        let Ok(status) = status.inspect_err(|error| trouble = one_line(error)) else { continue };
        let scrub = &status.scrub;
        if status.boot_count != first.boot_count {
            first = status.clone();
        }
        // The next pass may have begun already. And shards begin at slightly different times, of which an idle node shows the first.
        let has_ended = scrub.ended_ms >= scrub.began_ms.min(first.scrub.began_ms);
        let left = has_ended.then_some((scrub.waiting, scrub.hidden, status.recovering_vnodes));
        if left.is_none() || left != last_left {
            (last_left, changed_at) = (left, Instant::now());
        } else if left == Some((0, 0, 0)) && changed_at.elapsed() >= QUIET_MIN {
            return Ok(());
        }
        trouble = status.problems.join("; ");
    }
    Err(format!("{node} is not verified and repaired: {trouble}"))
}
