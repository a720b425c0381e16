//! `quoit top`: shows the current activity of the whole cluster on a terminal, until the user presses q.
//!
//! Every second, all members are asked for their activity (see [`ClusterOverview`]). Answering costs a member less than
//! a request for data. With `--once`, or if standard output is not a terminal, the command prints one overview
//! as plain text; with `--json`, as one document.

mod keyboard;
mod panes;
mod plain;
mod screen;
mod sorting;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use quoit_admin::{ClusterOverview, KnownChanges};
use quoit_client::{Client, MembersError};

use crate::failure::CommandError;
use crate::output::Output;

/// Show what the cluster is doing: rates, response times, hot keys, large partitions, reads of dead rows, repair.
///
/// Keys: 1 to 8 or Tab switch panes, s sorts by the next column, r reverses the order, p pauses,
/// q or Ctrl-C quits.
#[derive(Debug, Args)]
pub struct TopArguments {
    /// Print everything once, and end.
    #[arg(long)]
    once: bool,
    /// How often all nodes are asked, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 1_000,
        value_parser = clap::value_parser!(u64).range(250..=60_000))]
    interval_ms: u64,
    /// How long each node may take to answer, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 1_000,
        value_parser = clap::value_parser!(u64).range(1..=60_000))]
    patience_ms: u64,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &TopArguments,
    output: Output,
) -> Result<(), CommandError> {
    let patience = Duration::from_millis(arguments.patience_ms);
    // Otherwise members that refuse this client would be shown as down.
    if let Ok(Err(error @ MembersError::Forbidden { .. })) =
        tokio::time::timeout(patience, client.members(None)).await
    {
        return Err(error.into());
    }
    if output.is_json() || arguments.once || !std::io::stdout().is_terminal() {
        let overview = ClusterOverview::fetch(client, patience, &mut KnownChanges::default()).await;
        return match output.is_json() {
            true => output.json(&overview.json()),
            false => output.text(&plain::render(&overview)),
        };
    }
    screen::run(client, patience, Duration::from_millis(arguments.interval_ms)).await
}
