//! The commands of the `quoit` program that speak to a cluster as a client.
//!
//! The program flattens [`ClientCommand`] into its own subcommands and [`ConnectionOptions`] into its options,
//! and passes both to [`run`]. Results go to standard output, messages for people to standard error. The exit
//! code says how the command ended:
//!
//! | code | meaning |
//! |---|---|
//! | 0 | done |
//! | 1 | the key is absent (`get`), or the condition of a write is false; nothing changed |
//! | 2 | the input is invalid and will always be refused; the request was not carried out |
//! | 3 | the request was certainly not carried out; it may succeed later (nodes down, too few replicas, overload) |
//! | 4 | it is unknown whether the request was carried out |
//! | 5 | this client's role does not allow the request; it was not carried out |
//!
//! An import or an export that fails has processed a part of its data; the error message says which part.
//!
//! An export restores an imported file byte for byte if the file's keys are unique and ascend in one of the
//! orders that an export offers ([`Order`]). The import's last message says whether they do, and which flags
//! restore the file.

mod access;
mod arguments;
mod bench;
mod change;
mod clock;
mod duration;
mod export;
mod failure;
mod help;
mod hints;
mod import;
mod interrupt;
mod items;
mod keys;
pub mod members;
mod order;
mod output;
mod partition;
mod progress;
mod render;
mod repair;
mod restoration;
mod ring;
mod scrub;
mod snapshot;
mod status;
mod tables;
mod terminal;
mod top;
mod trace;

use std::process::ExitCode;

use clap::Subcommand;

// For commands in other packages.
pub use quoit_admin::{
    Shortage, advise_for, bytes_text, command, count_of, count_text, shortages, shortages_among,
    uptime_text,
};

pub use access::{AccessArguments, TokenArguments, change_access};
pub use arguments::{ConnectionOptions, KeyArguments, LevelArguments, ReadLevelArguments};
pub use bench::{ArrivalKind, BenchArguments, Distribution, Workload};
pub use change::AddArguments;
pub use duration::{ParseTimeToLiveError, TimeToLive};
pub use export::{ExportArguments, ExportFormat};
pub use failure::CommandError;
pub use help::parse_command_line;
pub use hints::HintsArguments;
pub use import::{
    Column, ColumnError, Delimiter, Format, ImportArguments, OnError, ParseDelimiterError,
};
pub use interrupt::{is_signal_ignored, remove_when_interrupted};
pub use items::{DeleteArguments, GetArguments, PutArguments, ScanArguments};
pub use keys::KeysArguments;
pub use members::{
    AlterArguments, ApplyArguments, CancelArguments, JoinArguments, LeaveArguments, PlanArguments,
    RecoverArguments, RemoveArguments, ReplaceArguments,
};
pub use order::Order;
pub use output::{Output, note, say, say_words, write_out};
pub use progress::{Progress, rate};
pub use render::{NodeRow, node_rows, render_nodes_table};
pub use repair::RepairArguments;
pub use restoration::{COUNTERS_GO_BACK, INEXACT_EXPIRY, Restoration, StoredValue};
pub use ring::RingArguments;
pub use scrub::ScrubArguments;
pub use snapshot::SnapshotArguments;
pub use status::StatusArguments;
pub use tables::TablesArguments;
pub use top::TopArguments;
pub use trace::TraceArguments;

/// A command that connects to a cluster as a client.
#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "each variant is documented by its arguments")]
// The aliases are the names of these commands in redis-cli, etcdctl, kubectl and nodetool.
pub enum ClientCommand {
    #[command(visible_alias = "set")]
    Put(PutArguments),
    Get(GetArguments),
    #[command(visible_alias = "del", alias = "rm")]
    Delete(DeleteArguments),
    #[command(alias = "incr")]
    Add(AddArguments),
    Scan(ScanArguments),
    Keys(KeysArguments),
    #[command(visible_alias = "ls", alias = "table")]
    Tables(TablesArguments),
    Import(ImportArguments),
    Export(ExportArguments),
    Bench(Box<BenchArguments>),
    #[command(visible_alias = "nodes", alias = "members")]
    Status(StatusArguments),
    Top(TopArguments),
    Ring(RingArguments),
    Hints(HintsArguments),
    Scrub(ScrubArguments),
    Repair(RepairArguments),
    Snapshot(SnapshotArguments),
    Join(JoinArguments),
    #[command(alias = "decommission")]
    Leave(LeaveArguments),
    Replace(ReplaceArguments),
    Alter(AlterArguments),
    #[command(alias = "removenode")]
    Remove(RemoveArguments),
    Plan(PlanArguments),
    Apply(ApplyArguments),
    Cancel(CancelArguments),
    Recover(RecoverArguments),
    Access(AccessArguments),
    Token(TokenArguments),
}

impl ClientCommand {
    /// Returns the number of runtime threads for this command. One is best for everything except a large
    /// benchmark: the client shares the machine with nodes, and waking another thread costs more than the
    /// thread gains.
    fn threads(&self) -> usize {
        match self {
            Self::Bench(arguments) => arguments.threads(),
            _ => 1,
        }
    }
}

/// Runs a command on a new runtime, prints its error to standard error, and returns the exit code. Inside a
/// runtime, call [`execute`] instead.
pub fn run(command: &ClientCommand, options: &ConnectionOptions) -> ExitCode {
    run_to_end(command.threads(), execute(command, options))
}

/// Runs a command's future on a new runtime with `threads` threads, prints its error to standard error, and
/// returns the exit code. Must not be called inside a runtime.
pub fn run_to_end(
    threads: usize,
    command: impl Future<Output = Result<(), CommandError>>,
) -> ExitCode {
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        threads => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(threads);
            builder
        }
    };
    let result = match builder.enable_all().build() {
        Ok(runtime) => runtime.block_on(command),
        Err(error) => Err(CommandError::NotDone(format!("no runtime could be made: {error}"))),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if error != CommandError::OutputClosed {
                note(&format!("quoit: {error}"));
            }
            error.exit_code()
        }
    }
}

/// Runs a command inside the current runtime.
///
/// # Errors
/// [`CommandError`], whose variants say whether the request was carried out.
///
/// # Panics
/// Outside a tokio runtime with I/O and time enabled.
pub async fn execute(
    command: &ClientCommand,
    options: &ConnectionOptions,
) -> Result<(), CommandError> {
    let output = Output::new(options.json);
    if let ClientCommand::Bench(arguments) = command
        && let Some(comparison) = arguments.comparison()
    {
        return bench::compare(comparison, output);
    }
    let of_change = output.of_change();
    let repeats = match command {
        ClientCommand::Put(arguments) => arguments.repeats(),
        ClientCommand::Delete(arguments) => arguments.repeats(),
        ClientCommand::Add(arguments) => arguments.repeats,
        _ => None,
    };
    let connected = options.connect().await;
    let client = connected.map_err(|error| change::not_sent(error, repeats, of_change))?;
    let result = match command {
        ClientCommand::Put(arguments) => items::put(&client, arguments, of_change).await,
        ClientCommand::Get(arguments) => items::get(&client, arguments, output).await,
        ClientCommand::Delete(arguments) => items::delete(&client, arguments, of_change).await,
        ClientCommand::Add(arguments) => change::add(&client, arguments, of_change).await,
        ClientCommand::Scan(arguments) => items::scan(&client, arguments, output).await,
        ClientCommand::Keys(arguments) => keys::list(&client, arguments, output).await,
        ClientCommand::Tables(arguments) => tables::run(&client, arguments, output).await,
        ClientCommand::Import(arguments) => {
            import::run(&client, arguments, options, of_change).await
        }
        ClientCommand::Export(arguments) => export::run(&client, arguments, options, output).await,
        ClientCommand::Bench(arguments) => bench::run(&client, arguments, options, output).await,
        ClientCommand::Status(arguments) => status::show(&client, arguments, output).await,
        ClientCommand::Top(arguments) => top::run(&client, arguments, output).await,
        ClientCommand::Ring(arguments) => ring::show(&client, arguments, output).await,
        ClientCommand::Hints(arguments) => hints::show(&client, arguments, output).await,
        ClientCommand::Scrub(arguments) => scrub::run(&client, arguments, output).await,
        ClientCommand::Repair(arguments) => repair::run(&client, arguments, output).await,
        ClientCommand::Snapshot(arguments) => snapshot::run(&client, arguments, output).await,
        ClientCommand::Join(arguments) => members::join(&client, arguments, of_change).await,
        ClientCommand::Leave(arguments) => members::leave(&client, arguments, of_change).await,
        ClientCommand::Replace(arguments) => members::replace(&client, arguments, of_change).await,
        ClientCommand::Alter(arguments) => members::alter(&client, arguments, of_change).await,
        ClientCommand::Remove(arguments) => members::remove(&client, arguments, of_change).await,
        ClientCommand::Plan(arguments) => members::plan(&client, arguments, output).await,
        ClientCommand::Apply(arguments) => members::apply(&client, arguments, of_change).await,
        ClientCommand::Cancel(arguments) => members::cancel(&client, arguments, of_change).await,
        ClientCommand::Access(arguments) => access::run(&client, arguments, output).await,
        ClientCommand::Token(arguments) => access::run_token(&client, arguments, output).await,
        ClientCommand::Recover(arguments) => members::recover(&client, arguments, of_change).await,
    };
    client.close().await;
    result
}

#[cfg(test)]
mod tests;
