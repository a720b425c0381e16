//! The commands of the `quoit` program that speak to a cluster as a client.
//!
//! The program flattens [`DataCommand`] and [`ClusterCommand`] into its own subcommands and [`ConnectionOptions`] into
//! its options, and passes the future of a command's `execute` to [`run`]. Results go to standard output, messages for
//! people to standard error. The exit code says how the command ended:
//!
//! | code | meaning |
//! |---|---|
//! | 0 | done |
//! | 1 | the key is absent (`get`), the condition of a write is false, or an index differs from its table; nothing changed |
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
mod buckets;
mod change;
mod clock;
mod consent;
mod copy;
pub mod decoding;
mod definitions;
mod disks;
mod durability;
mod duration;
mod edit;
mod export;
mod failure;
mod help;
mod hints;
mod import;
mod index;
mod interrupt;
mod items;
mod jobs;
mod keys;
pub mod members;
mod order;
mod output;
mod partition;
mod point_in_time;
mod progress;
mod render;
mod repair;
mod restoration;
mod ring;
mod scrub;
mod size;
mod snapshot;
mod status;
mod tables;
mod terminal;
mod top;
mod trace;
mod transact;
mod watch;

use std::process::ExitCode;

use clap::Subcommand;
use quoit_client::Throttling;

// For commands in other packages.
pub use quoit_admin::{
    Shortage, advise_for, bytes_text, command, count_of, count_text, parse_whole_seconds,
    shortages, uptime_text,
};

pub use access::{AccessArguments, TokenArguments, change_access, restore_access};
pub use arguments::{
    ConnectionOptions, KeyArguments, LevelArguments, Origin, Origins, ReadLevelArguments,
    names_cluster_in_variables,
};
pub use buckets::BucketsArguments;
pub use change::AddArguments;
pub use clock::utc_text;
pub use consent::Consent;
pub use copy::CopyArguments;
pub use definitions::Definitions;
pub use disks::DisksArguments;
pub use durability::DurabilityArguments;
pub use duration::TimeToLive;
pub use edit::EditArguments;
pub use export::{ExportArguments, ExportFormat};
pub use failure::CommandError;
pub use help::{parse_command_line, parse_words};
pub use hints::HintsArguments;
pub use import::{
    Column, ColumnError, Delimiter, Format, ImportArguments, OnError, ParseDelimiterError,
};
pub use index::IndexArguments;
pub use interrupt::{is_signal_ignored, remove_when_interrupted, when_interrupted};
pub use items::{DeleteArguments, GetArguments, PutArguments, ScanArguments};
pub use jobs::JobsArguments;
pub use keys::KeysArguments;
pub use members::{
    AlterArguments, ApplyArguments, CancelArguments, InitArguments, JoinArguments, LeaveArguments,
    PlanArguments, RecoverArguments, RemoveArguments, ReplaceArguments, ResizeArguments,
    ShardsArguments,
};
pub use order::Order;
pub use output::{Output, note, say, say_words, write_out};
pub use point_in_time::{PastTables, PointInTime};
pub use progress::{Lines, Progress, rate};
pub use render::{Grid, NodeRow, node_rows, render_nodes_table};
pub use repair::RepairArguments;
pub use restoration::*;
pub use ring::RingArguments;
pub use scrub::ScrubArguments;
pub use size::parse_size;
pub use snapshot::SnapshotArguments;
pub use status::StatusArguments;
pub use tables::replicas::{Replicas, ReplicasParser};
pub use tables::{QuotaArguments, TablesArguments, default_table_options};
pub use top::TopArguments;
pub use trace::TraceArguments;
pub use transact::TransactArguments;
pub use watch::WatchArguments;

/// A command about tables and their items.
#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "each variant is documented by its arguments")]
// The aliases are the names of these commands in redis-cli, etcdctl, kubectl and nodetool.
pub enum DataCommand {
    #[command(visible_alias = "set")]
    Put(PutArguments),
    Get(GetArguments),
    #[command(
        visible_alias = "del",
        alias = "rm",
        after_help = "To delete objects, use `quoit rm quoit://BUCKET/KEY`: see `quoit help buckets rm`."
    )]
    Delete(DeleteArguments),
    #[command(alias = "incr")]
    Add(AddArguments),
    Edit(EditArguments),
    #[command(alias = "txn")]
    Transact(TransactArguments),
    Scan(ScanArguments),
    Keys(KeysArguments),
    Watch(WatchArguments),
    #[command(
        visible_alias = "ls",
        alias = "table",
        after_help = "To list objects, use `quoit ls quoit://BUCKET/PREFIX`: see `quoit help buckets ls`."
    )]
    Tables(TablesArguments),
    #[command(alias = "indexes")]
    Index(IndexArguments),
    #[command(alias = "bucket")]
    Buckets(BucketsArguments),
    Cp(CopyArguments),
    Import(ImportArguments),
    Export(ExportArguments),
}

impl DataCommand {
    /// Connects to the cluster, and runs the command inside the current runtime.
    ///
    /// # Errors
    /// [`CommandError`], whose variants say whether the request was carried out.
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub async fn execute(&self, options: &ConnectionOptions) -> Result<(), CommandError> {
        let output = Output::new(options.json);
        let of_change = output.of_change();
        let repeats = match self {
            Self::Put(arguments) => arguments.condition.repeats,
            Self::Delete(arguments) => arguments.condition.repeats,
            Self::Add(arguments) => arguments.repeats,
            Self::Edit(arguments) => arguments.repeats,
            // It reads its input first, and has ids of its own to repeat.
            Self::Transact(arguments) => return transact::run(arguments, options, of_change).await,
            _ => None,
        };
        let is_bulk = matches!(
            self,
            Self::Import(_)
                | Self::Export(_)
                | Self::Cp(_)
                | Self::Buckets(_)
                | Self::Scan(_)
                | Self::Keys(_)
                | Self::Index(_)
                | Self::Tables(_)
        );
        let connected =
            options.connect_with(if is_bulk { Throttling::Pace } else { Throttling::Wait }).await;
        let client = connected.map_err(|error| change::not_sent(error, repeats, of_change))?;
        let result = match self {
            Self::Put(arguments) => items::put(&client, arguments, of_change).await,
            Self::Get(arguments) => items::get(&client, arguments, output).await,
            Self::Delete(arguments) => items::delete(&client, arguments, of_change).await,
            Self::Add(arguments) => change::add(&client, arguments, of_change).await,
            Self::Edit(arguments) => edit::run(&client, arguments, of_change).await,
            Self::Transact(_) => unreachable!("it has connected by itself"),
            Self::Scan(arguments) => items::scan(&client, arguments, output).await,
            Self::Keys(arguments) => keys::list(&client, arguments, output).await,
            Self::Watch(arguments) => watch::run(&client, arguments, output).await,
            Self::Tables(arguments) => tables::run(&client, arguments, output).await,
            Self::Index(arguments) => index::run(&client, arguments, output).await,
            Self::Buckets(arguments) => buckets::run(&client, arguments, output).await,
            Self::Cp(arguments) => copy::run(&client, arguments, of_change).await,
            Self::Import(arguments) => import::run(&client, arguments, options, of_change).await,
            Self::Export(arguments) => export::run(&client, arguments, options, output).await,
        };
        client.close().await;
        result
    }
}

/// A command that shows or changes the cluster: its nodes, members and access rules.
#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "each variant is documented by its arguments")]
pub enum ClusterCommand {
    #[command(visible_alias = "nodes", alias = "members")]
    Status(StatusArguments),
    Top(TopArguments),
    Ring(RingArguments),
    Durability(DurabilityArguments),
    Hints(HintsArguments),
    Scrub(ScrubArguments),
    Jobs(JobsArguments),
    Repair(RepairArguments),
    Snapshot(SnapshotArguments),
    Init(InitArguments),
    Resize(ResizeArguments),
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
    Shards(ShardsArguments),
    Disks(DisksArguments),
    Recover(RecoverArguments),
    Access(AccessArguments),
    Token(TokenArguments),
}

impl ClusterCommand {
    /// Connects to the cluster, and runs the command inside the current runtime.
    ///
    /// # Errors
    /// [`CommandError`], whose variants say whether the request was carried out.
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub async fn execute(&self, options: &ConnectionOptions) -> Result<(), CommandError> {
        let output = Output::new(options.json);
        let of_change = output.of_change();
        let client = match self {
            // These wait for nodes that do not answer yet.
            Self::Init(arguments) => return members::init(arguments, options, of_change).await,
            Self::Resize(arguments) => return members::resize(arguments, options, of_change).await,
            _ => options.connect().await?,
        };
        let result = match self {
            Self::Init(_) | Self::Resize(_) => unreachable!("they have connected by themselves"),
            Self::Status(arguments) => status::show(&client, arguments, output).await,
            Self::Top(arguments) => top::run(&client, arguments, output).await,
            Self::Ring(arguments) => ring::show(&client, arguments, output).await,
            Self::Durability(arguments) => durability::show(&client, arguments, output).await,
            Self::Hints(arguments) => hints::show(&client, arguments, output).await,
            Self::Jobs(arguments) => jobs::run(&client, arguments, output).await,
            Self::Scrub(arguments) => scrub::run(&client, arguments, output).await,
            Self::Repair(arguments) => repair::run(&client, arguments, output).await,
            Self::Snapshot(arguments) => snapshot::run(&client, arguments, output).await,
            Self::Join(arguments) => members::join(&client, arguments, of_change).await,
            Self::Leave(arguments) => members::leave(&client, arguments, of_change).await,
            Self::Replace(arguments) => members::replace(&client, arguments, of_change).await,
            Self::Alter(arguments) => members::alter(&client, arguments, of_change).await,
            Self::Remove(arguments) => members::remove(&client, arguments, of_change).await,
            Self::Plan(arguments) => members::plan(&client, arguments, output).await,
            Self::Apply(arguments) => members::apply(&client, arguments, of_change).await,
            Self::Cancel(arguments) => members::cancel(&client, arguments, of_change).await,
            Self::Shards(arguments) => members::shards(&client, arguments, output).await,
            Self::Disks(arguments) => disks::run(&client, arguments, output).await,
            Self::Access(arguments) => access::run(&client, arguments, output).await,
            Self::Token(arguments) => access::run_token(&client, arguments, output).await,
            Self::Recover(arguments) => members::recover(&client, arguments, of_change).await,
        };
        client.close().await;
        result
    }
}

/// Like [`run_to_end`], with one thread. That is best for every command of this package: the client shares the machine
/// with nodes, and waking another thread costs more than the thread gains.
pub fn run(command: impl Future<Output = Result<(), CommandError>>) -> ExitCode {
    run_to_end(1, command)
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

#[cfg(test)]
mod tests;
