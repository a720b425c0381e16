//! `quoit restore`: writes the contents of a snapshot into a cluster: the same one or another one, of any size. A backup in
//! a bucket is downloaded first, and is then a snapshot like any other.
//!
//! The folders of all nodes (or enough of them) are verified file by file. Then all that is intact is read side by side and merged
//! key by key, as replicas merge. The results are written through the client library, as new writes: with their old
//! dots, they would lose against everything that has replaced or deleted them since.
//!
//! Of feeds and indexes, only the definitions are restored. The new writes make new events and entries. Of transactions, only the values
//! of the committed ones are.

mod clock;
mod coverage;
mod download;
mod expiry;
mod filling;
mod folders;
mod lifecycle;
mod merge;
mod objects;
mod report;
mod revocations;
mod search;
mod tables;
mod volumes;
mod write;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use quoit_admin::stored_name;
use quoit_cli::{
    Choice, CommandError, ConnectionOptions, Output, PointInTime, Progress, is_staged, note,
    remove_when_interrupted, restore_access,
};
use quoit_client::{Client, HybridTime, Throttling, with_sources};
use quoit_ring::access::Access;
use quoit_ring::{ClusterRecord, Table, TableId};

use crate::backup::bucket::blocking;
use clock::Clock;
use coverage::Copies;
use download::DownloadOptions;
use expiry::Expiries;
use folders::Folders;
use merge::{Merge, MergeError, Source};
use report::Report;

/// Default time limit for writing one key, as for an import.
const KEY_TIMEOUT: Duration = Duration::from_secs(30);

/// Restore a backup from a bucket, a snapshot from its folders, or a table to a point in time.
///
/// Verifies every file before it writes anything.
/// The tables appear all at once when they are whole, so a failure changes nothing. If a table has data, choose --replace or --merge.
/// Revocations of certificates are always restored.
///
/// With --at, the nodes fill a new table from the history of a table that has point-in-time recovery.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// The folders of one snapshot, one from each node, or a folder that holds them; or s3://BUCKET/PREFIX.
    #[arg(required_unless_present = "at", value_name = "FOLDER")]
    folders: Vec<PathBuf>,
    /// Only this table. Repeat the option for tables that belong together.
    #[arg(long, value_name = "NAME")]
    table: Vec<String>,
    /// Restore the table under this name, beside the existing one.
    #[arg(long, value_name = "NAME", requires = "table")]
    into: Option<String>,
    /// Restore the table as it was at this time: "10 minutes ago", 2027-01-03T09:30:00Z or now.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["folders", "merge", "allow_missing", "access", "dry_run"])]
    at: Option<PointInTime>,
    #[command(flatten)]
    choice: Choice,
    /// Restore although too many copies are missing or damaged, and with them perhaps acknowledged writes or parts of transactions.
    #[arg(long)]
    allow_missing: bool,
    /// Also restore roles and access tokens, as far as the cluster has no others for the same clients. With --yes, those return
    /// too that this cluster has removed since.
    #[arg(long)]
    access: bool,
    /// Create no feeds and no indexes.
    #[arg(long)]
    untracked: bool,
    /// Only verify the files and show what would be restored. Needs no cluster.
    #[arg(long)]
    dry_run: bool,
    /// How many keys are written at the same time.
    #[arg(
        long,
        value_name = "KEYS",
        default_value_t = 1_024,
        value_parser = clap::value_parser!(u16).range(1..=4_096)
    )]
    in_flight: u16,
    #[command(flatten)]
    download: DownloadOptions,
}

/// Runs the command.
///
/// # Errors
/// See [`CommandError`].
pub async fn execute(
    arguments: &RestoreArguments,
    options: &ConnectionOptions,
) -> Result<(), CommandError> {
    let output = Output::new(options.json);
    if arguments.into.is_some() && arguments.table.len() > 1 {
        return Err(CommandError::BadInput("--into needs one --table".to_owned()));
    }
    if let Some(at) = arguments.at {
        let client = options.connect().await?;
        let now = Clock::of(Some(&client)).now().wall();
        let wanted = quoit_cli::PastTables {
            tables: &arguments.table,
            into: arguments.into.as_deref(),
            replaces: arguments.choice.replaces(),
            consent: arguments.choice.consent(),
            has_indexes: !arguments.untracked,
        };
        let restored = at.restore(&client, wanted, now, output.of_change()).await;
        client.close().await;
        return restored;
    }
    let parent = arguments.download.temporary_dir.clone().unwrap_or_else(std::env::temp_dir);
    let scratch = tempfile::tempdir_in(parent)
        .map_err(|error| CommandError::NotDone(format!("no temporary directory: {error}")))?;
    remove_when_interrupted(scratch.path());
    let (mut folders, client, clock) = open(arguments, options, scratch.path()).await?;
    let mut tables = selected_tables(&folders.record, &arguments.table)?;
    folders.only = (!arguments.table.is_empty()).then(|| tables.clone());
    if tables.iter().any(|table| table.has_transactions() || table.names_data()) {
        folders.keep_one_hold(arguments.allow_missing)?;
        tables = selected_tables(&folders.record, &arguments.table)?;
        folders.only = folders.only.and(Some(tables.clone()));
    }
    for table in folders
        .record
        .visible_tables()
        .filter(|it| arguments.table.is_empty() && !tables.contains(it))
    {
        note(&format!(
            "the table {} is left out: it was itself being restored, and lacks values",
            table.name
        ));
    }
    if arguments.untracked {
        tables.iter_mut().for_each(|table| table.tracking = None);
    }
    folders.verify();
    let sources = folders.read(&scratch.path().join("intact"))?;
    let at_risk = folders.check_enough(&sources, arguments.allow_missing)?;
    let mut report = Report::new(&folders, tables, arguments.into.as_deref());
    report.is_partial = !at_risk.is_empty() && !arguments.allow_missing;
    let copies = if report.is_partial { Copies::of(at_risk.clone()) } else { Copies::default() };
    report.at_risk = at_risk;
    report.allows_missing = arguments.allow_missing;
    report.is_staged = !arguments.choice.merges() && !arguments.dry_run;
    report.unpublished = volumes::leave_out_short(&mut report.tables, &copies);
    let is_download = arguments.download.destination(&arguments.folders)?.is_some();
    let fails_test = folders.damaged_files() > 0 && !is_download && !arguments.allow_missing;
    let made = folders.made();
    let expiries = Expiries::new(made, report.tables.iter().map(|table| (table, table)));
    let contents = Contents {
        sources: sources.into(),
        record: folders.record.into(),
        made,
        expiries,
        copies,
        clock,
    };
    let Some(client) = client else {
        report.is_dry = true;
        count(&contents, &mut report)?;
        report.show(Ok(()), output)?;
        // A dry run is the only test of copied folders. A bucket has `quoit backup verify`.
        let text = "files of the snapshot are damaged: a restore works with the other copies, but replace these files";
        return if fails_test { Err(CommandError::BadInput(text.to_owned())) } else { Ok(()) };
    };
    let timeout = options.timeout().unwrap_or(KEY_TIMEOUT);
    let mut restored = filling::restore(&client, &contents, arguments, timeout, &mut report).await;
    // The rules come last, because they may take this client's rights.
    let rules = contents.record.access();
    if restored.is_ok() && arguments.access && rules != Access::NONE {
        restored = restore_access(&client, &contents.record, arguments.choice.consent())
            .await
            .map(|is_whole| report.has_restored_access = is_whole);
    }
    client.close().await;
    report.show(restored, output.of_change())
}

/// Opens the folders, or downloads them into `scratch`. Also connects, unless this is a dry run: the download and the
/// verification may take hours, and should not end with a cluster that cannot be reached.
async fn open(
    arguments: &RestoreArguments,
    options: &ConnectionOptions,
    scratch: &Path,
) -> Result<(Folders, Option<Client>, Clock), CommandError> {
    let connect = async || match arguments.dry_run {
        true => Ok(None),
        false => options.connect_with(Throttling::Exempt).await.map(Some),
    };
    let Some(destination) = arguments.download.destination(&arguments.folders)? else {
        let folders = Folders::open(&arguments.folders)?;
        selected_tables(&folders.record, &arguments.table)?;
        let client = connect().await?;
        let clock = Clock::of(client.as_ref());
        return Ok((folders, client, clock));
    };
    let client = connect().await?;
    let clock = Clock::of(client.as_ref());
    let (download, directory) = (arguments.download.clone(), scratch.to_owned());
    let allows_missing = arguments.allow_missing;
    let tables = arguments.table.clone();
    let heir = match &client {
        Some(client) => crate::backup::bucket::heir_of(client).await?,
        None => None,
    };
    let paths = blocking(move || {
        download.download(&destination, heir.as_ref(), allows_missing, &tables, &directory)
    })
    .await;
    let paths = paths.map_err(|error| error.advised("nothing was restored"))?;
    Ok((Folders::open(&paths)?, client, clock))
}

/// The opened folders. Clones share them.
#[derive(Clone)]
struct Contents {
    sources: Arc<[Source]>,
    record: Arc<ClusterRecord>,
    /// When the snapshot was made.
    made: HybridTime,
    expiries: Expiries,
    copies: Copies,
    clock: Clock,
}

impl Contents {
    fn merge(&self) -> Merge<'_> {
        Merge::new(&self.sources, &self.record, &self.expiries).requiring(self.copies.clone())
    }
}

/// The tables to restore: those with these names, or else all of the snapshot.
fn selected_tables(record: &ClusterRecord, names: &[String]) -> Result<Vec<Table>, CommandError> {
    if names.is_empty() {
        return Ok(record.visible_tables().filter(|table| is_whole(table)).cloned().collect());
    }
    let mut tables =
        names.iter().map(|name| named_table(record, name)).collect::<Result<Vec<_>, _>>()?;
    tables.sort_by_key(|table| table.id);
    tables.dedup_by_key(|table| table.id);
    Ok(tables)
}

/// Whether no other restore was filling a table. As an ordinary table, such a one would hide that it lacks values.
fn is_whole(table: &Table) -> bool {
    table.refusal_while_restored().is_none() && !is_staged(table)
}

fn named_table(record: &ClusterRecord, name: &str) -> Result<Table, CommandError> {
    match record.table(&stored_name(name)) {
        Some(table) if !is_whole(table) => Err(CommandError::BadInput(format!(
            "the table {name} was itself being restored when the snapshot was made, and lacks values: restore its source"
        ))),
        Some(table) => Ok(table.clone()),
        None => {
            let names: Vec<_> = record.visible_tables().map(|table| table.name.as_str()).collect();
            let names = if names.is_empty() { "no table".to_owned() } else { names.join(", ") };
            Err(CommandError::BadInput(format!("the snapshot has no table {name}: it has {names}")))
        }
    }
}

/// Counts the keys that would be restored, for `--dry-run`.
fn count(contents: &Contents, report: &mut Report) -> Result<(), CommandError> {
    let mut progress = Progress::new("count", None);
    let mut merge = contents.merge();
    let wanted: BTreeSet<TableId> = report.tables.iter().map(|table| table.id).collect();
    let (mut bytes, mut keys) = (0, 0);
    while let Some(row) =
        merge.next(contents.clock.now(), &|table| wanted.contains(&table)).map_err(merge_failed)?
    {
        bytes += row.bytes() as u64;
        keys += 1;
        report.tallies.entry(row.table).or_default().take(&row);
        progress.set(bytes, keys);
    }
    report.counts = merge.counts;
    report.seconds = progress.seconds();
    Ok(())
}

fn merge_failed(error: MergeError) -> CommandError {
    CommandError::NotDone(with_sources(&error))
}
