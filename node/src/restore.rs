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
mod exact;
mod expiry;
mod folders;
mod lifecycle;
mod merge;
mod objects;
mod report;
mod search;
mod tables;
mod volumes;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use quoit_admin::stored_name;
use quoit_cli::{
    CommandError, ConnectionOptions, Definitions, Output, PointInTime, Progress, Restoration, note,
    remove_when_interrupted, restore_access,
};
use quoit_client::objects::Bucket;
use quoit_client::{Client, HybridTime, Key, Throttling, with_sources};
use quoit_ring::TableKind;
use quoit_ring::access::Access;
use quoit_ring::{ClusterRecord, Table, TableId};
use tokio::sync::mpsc;

use crate::backup::bucket::blocking;
use clock::Clock;
use coverage::Copies;
use download::DownloadOptions;
use expiry::Expiries;
use folders::Folders;
use merge::{Merge, MergeCounts, MergeError, Row, Source};
use objects::Buckets;
use report::Report;
use write::{Target, Writer};

/// Maximum number of rows that the merge passes on together.
const BATCH_ROWS_MAX: usize = 128;
/// Size, in bytes, at which rows are passed on together.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Maximum number of such batches that wait to be written.
const BATCHES_MAX: usize = 4;
/// Default time limit for writing one key, as for an import.
const KEY_TIMEOUT: Duration = Duration::from_secs(30);

/// Restore a backup from a bucket, a snapshot from its folders, or a table to a point in time.
///
/// Verifies every file before it writes anything. Each key gets the values that it had, also if it has newer ones.
/// Keys that are not in the snapshot stay, unless you use --exact. To continue an interrupted restore, run it again.
///
/// With --at, the nodes fill a new table from the history of a table that has point-in-time recovery.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// The folders of one snapshot, one from each node, or a folder that holds them; or s3://BUCKET/PREFIX.
    #[arg(required_unless_present = "at", value_name = "FOLDER")]
    folders: Vec<PathBuf>,
    /// Only this table.
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// Restore the table under this name, beside the existing one.
    #[arg(long, value_name = "NAME", requires = "table")]
    into: Option<String>,
    /// Restore the table as it was at this time: "10 minutes ago", 2027-01-03T09:30:00Z or now.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["folders", "allow_missing", "access", "dry_run"])]
    at: Option<PointInTime>,
    /// Also delete keys that are not in the snapshot, if they were written before the restore began.
    #[arg(long, alias = "replace")]
    exact: bool,
    /// Restore although too many copies are missing or damaged, and with them perhaps acknowledged writes or parts of transactions.
    #[arg(long)]
    allow_missing: bool,
    /// Also restore roles, access tokens and revocations, as far as the cluster has no others for the same clients.
    #[arg(long)]
    access: bool,
    /// With --access: do not ask before tokens and roles return that this cluster has removed since.
    #[arg(long)]
    yes: bool,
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
    if let Some(at) = arguments.at {
        let client = options.connect().await?;
        let now = Clock::of(Some(&client)).now().wall();
        let wanted = quoit_cli::PastTables {
            tables: arguments.table.as_slice(),
            into: arguments.into.as_deref(),
            replaces: arguments.exact,
            consent: if arguments.yes { quoit_cli::Consent::GIVEN } else { Default::default() },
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
    let mut tables = selected_tables(&folders.record, arguments.table.as_deref())?;
    folders.only = tables.first().filter(|_| arguments.table.is_some()).cloned();
    if tables.iter().any(|table| table.has_transactions() || table.names_data()) {
        folders.keep_one_hold(arguments.allow_missing)?;
        tables = selected_tables(&folders.record, arguments.table.as_deref())?;
        folders.only = folders.only.and(tables.first().cloned());
    }
    for table in folders
        .record
        .visible_tables()
        .filter(|it| arguments.table.is_none() && !tables.contains(it))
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
    let mut restored = restore(&client, &contents, arguments, timeout, &mut report).await;
    // The rules come last, because they may take this client's rights.
    let rules = contents.record.access();
    if restored.is_ok() && arguments.access && rules != Access::NONE {
        restored = restore_access(&client, &contents.record, arguments.yes)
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
        selected_tables(&folders.record, arguments.table.as_deref())?;
        let client = connect().await?;
        let clock = Clock::of(client.as_ref());
        return Ok((folders, client, clock));
    };
    let client = connect().await?;
    let clock = Clock::of(client.as_ref());
    let (download, directory) = (arguments.download.clone(), scratch.to_owned());
    let allows_missing = arguments.allow_missing;
    let table = arguments.table.clone();
    let paths = blocking(move || {
        download.download(&destination, allows_missing, table.as_deref(), &directory)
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

/// The tables to restore: all of the snapshot, or the one with this name.
fn selected_tables(record: &ClusterRecord, name: Option<&str>) -> Result<Vec<Table>, CommandError> {
    // A restore to a point in time was filling such a table. As an ordinary table, it would hide that it lacks values.
    let is_whole = |table: &&Table| table.refusal_while_restored().is_none();
    let Some(name) = name else {
        return Ok(record.visible_tables().filter(is_whole).cloned().collect());
    };
    match record.table(&stored_name(name)) {
        Some(table) if !is_whole(&table) => Err(CommandError::BadInput(format!(
            "the table {name} was itself being restored when the snapshot was made, and lacks values: restore its source"
        ))),
        Some(table) => Ok(vec![table.clone()]),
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

/// Opens the targets, and fills them.
async fn restore(
    client: &Client,
    contents: &Contents,
    arguments: &RestoreArguments,
    timeout: Duration,
    report: &mut Report,
) -> Result<(), CommandError> {
    let began = match arguments.exact {
        true => Some(Beginning {
            of_nodes: exact::beginning(client).await?,
            of_clock: contents.clock.now(),
        }),
        false => None,
    };
    let mut targets = BTreeMap::new();
    let mut result = open_targets(client, contents, arguments, timeout, &mut targets, report).await;
    if result.is_ok() {
        result = fill(client, contents, arguments, began, &targets, report).await;
    }
    volumes::abandon_unpublished(&targets, report).await;
    result
}

/// Merges the folders on another thread, and writes the results at the same time.
async fn fill(
    client: &Client,
    contents: &Contents,
    arguments: &RestoreArguments,
    began: Option<Beginning>,
    targets: &BTreeMap<TableId, Target>,
    report: &mut Report,
) -> Result<(), CommandError> {
    let tables =
        report.tables.iter().map(|was| (was, targets[&was.id].restoration.table().definition()));
    let expiries = Expiries::new(contents.made, tables);
    let contents = &Contents { expiries, ..contents.clone() };
    report.created = targets.values().any(|target| target.is_new);
    let is_first =
        |(_, target): &(&TableId, &Target)| exact::is_cleared_first(target.restoration.table());
    let (cleared_first, cleared_last): (Vec<_>, Vec<_>) =
        targets.iter().filter(|(_, target)| target.volumes.is_none()).partition(is_first);
    if let Some(began) = began {
        delete_others(client, contents, &cleared_first, began, report).await?;
    }
    let wanted: BTreeSet<TableId> = targets.keys().copied().collect();
    let (sender, mut rows) = mpsc::channel(BATCHES_MAX);
    let merging = {
        let contents = contents.clone();
        tokio::task::spawn_blocking(move || send_rows(&contents, &wanted, &sender))
    };
    let mut writer = Writer::new(targets, arguments.in_flight.into());
    let mut progress = Progress::new("restore", None);
    let written = writer.run(&mut rows, &mut progress).await;
    // After an error, this ends the merge too: it can no longer send rows.
    drop(rows);
    report.tallies.extend(writer.tallies);
    report.refusals = writer.refusals;
    report.has_inexact_expiry = targets.values().any(|target| target.restoration.is_inexact());
    report.seconds = progress.seconds();
    progress.finish();
    let merged = merging.await;
    written?;
    match merged {
        Ok(Ok(counts)) => {
            report.counts = MergeCounts { lost: counts.lost + writer.incomplete, ..counts }
        }
        Ok(Err(error)) => return Err(merge_failed(error)),
        Err(error) => return Err(CommandError::NotDone(format!("the merge has died: {error}"))),
    }
    if let Some(began) = began {
        delete_others(client, contents, &cleared_last, began, report).await?;
    }
    let published = volumes::publish(targets, arguments.allow_missing, report).await;
    published.and(complete_definitions(client, report, targets).await)
}

/// Gives each target the feed and the indexes of its old table, as far as it lacks them, and waits until they are active.
async fn complete_definitions(
    client: &Client,
    report: &Report,
    targets: &BTreeMap<TableId, Target>,
) -> Result<(), CommandError> {
    let mut names = Vec::new();
    for was in report.tables.iter().filter(|was| was.is_tracked()) {
        let table = targets[&was.id].restoration.table();
        // A further index could refuse the missing values when the restore is repeated.
        if !report.refusals.tables.contains(&table.definition().id) {
            Definitions::of(was).complete(client, table.name()).await?;
            names.push(table.name());
        }
    }
    if !names.is_empty() {
        Definitions::wait(client, &names).await;
    }
    Ok(())
}

/// Opens or creates the table into which each of the old tables is restored.
/// A table of volumes whose catalog is lost leaves the report's tables.
async fn open_targets(
    client: &Client,
    contents: &Contents,
    arguments: &RestoreArguments,
    timeout: Duration,
    targets: &mut BTreeMap<TableId, Target>,
    report: &mut Report,
) -> Result<(), CommandError> {
    // All tables are checked first, so that a refusal leaves no new table behind.
    let mut found = Vec::new();
    for was in &report.tables {
        let name = arguments
            .into
            .as_deref()
            .unwrap_or(was.schema.as_ref().map_or(&was.name, |it| &it.full_name));
        if was.kind() == TableKind::Volumes {
            let Ok(images) = volumes::images(contents, was, name).await else {
                report.unpublished.push(format!("no volume of {name} is restored, because their catalog is damaged in every folder"));
                continue;
            };
            if name != was.name && !images.iter().any(|it| it == name) {
                quoit_nbd::check_free(client, name, name).await?;
            }
            volumes::check_names(client, &images, name).await?;
        }
        found.push((was, name, tables::find(client, name, was).await?));
    }
    for (was, name, existing) in found {
        let is_new = existing.is_none();
        let table = match existing {
            Some(table) => table,
            None => tables::with_quota(tables::create(client, name, was).await?, was).await,
        };
        report.warnings.extend(lifecycle::warning(was, table.definition()));
        let table = table.with_timeout(timeout).idempotent(true);
        let restoration = Restoration::new(table, contents.clock.lead_ms);
        let bucket = Bucket::try_from(restoration.table().clone()).ok();
        let buckets = bucket.map(|bucket| Buckets::new(contents, was, bucket, &client.limits()));
        let volumes =
            volumes::begin(client, contents, (was, restoration.table()), arguments.exact).await?;
        targets.insert(was.id, Target { restoration, is_new, buckets, volumes });
    }
    report.tables.retain(|was| targets.contains_key(&was.id));
    Ok(())
}

/// Merges the folders, and sends the results in batches. Ends early if the receiver is dropped.
fn send_rows(
    contents: &Contents,
    wanted: &BTreeSet<TableId>,
    rows: &mpsc::Sender<Vec<Row>>,
) -> Result<MergeCounts, MergeError> {
    let mut merge = contents.merge();
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some(row) = merge.next(contents.clock.now(), &|table| wanted.contains(&table))? {
        bytes += row.bytes();
        batch.push(row);
        if batch.len() >= BATCH_ROWS_MAX || bytes >= BATCH_BYTES_MAX {
            bytes = 0;
            if rows.blocking_send(std::mem::take(&mut batch)).is_err() {
                return Ok(merge.counts);
            }
        }
    }
    // If the receiver is dropped, the restore has failed already.
    let _ = rows.blocking_send(batch);
    Ok(merge.counts)
}

/// When a restore with `--exact` has begun.
#[derive(Clone, Copy)]
struct Beginning {
    /// The hybrid time of the nodes, with which the times of values are compared.
    of_nodes: HybridTime,
    /// The time by which the values in the snapshot expire.
    of_clock: HybridTime,
}

/// Deletes the keys that are not in the snapshot, for `--exact`.
async fn delete_others(
    client: &Client,
    contents: &Contents,
    targets: &[(&TableId, &Target)],
    began: Beginning,
    report: &mut Report,
) -> Result<(), CommandError> {
    for &(id, target) in targets.iter().filter(|(_, target)| !target.is_new) {
        let table = contents.record.table_by_id(*id).expect("targets are of the record's tables");
        if contents.copies.may_lack(table) {
            note(&format!(
                "--exact deletes nothing for {}, because the folders may lack keys",
                table.name
            ));
            continue;
        }
        let is_at_risk = report.at_risk.contains(&table.name);
        let mut is_wanted = |key: &Key| {
            // The cluster may have the last copy of a key that the folders lack.
            if is_at_risk
                && !coverage::has_all_copies(&contents.sources, &contents.record, table, key)
            {
                return Ok(true);
            }
            merge::is_live(
                &contents.sources,
                &contents.record,
                table,
                key,
                &contents.expiries,
                began.of_clock,
            )
            .map_err(merge_failed)
        };
        let handle = target.restoration.table();
        report.deleted +=
            exact::delete_others(client, handle, began.of_nodes, &mut is_wanted).await?;
    }
    Ok(())
}
