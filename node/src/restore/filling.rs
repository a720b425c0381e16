//! The part of a restore that changes the cluster: opens the tables, fills them, and publishes them if they are whole.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quoit_cli::{CommandError, Definitions, Destinations, Original, Progress, Restoration};
use quoit_client::Client;
use quoit_client::objects::Bucket;
use quoit_ring::{TableId, TableKind};
use tokio::sync::mpsc;

use super::expiry::Expiries;
use super::merge::{MergeCounts, MergeError, Row};
use super::objects::Buckets;
use super::report::Report;
use super::write::{Target, Writer};
use super::{Contents, RestoreArguments, lifecycle, merge_failed, revocations, tables, volumes};

/// Maximum number of rows that the merge passes on together.
const BATCH_ROWS_MAX: usize = 128;
/// Size, in bytes, at which rows are passed on together.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Maximum number of such batches that wait to be written.
const BATCHES_MAX: usize = 4;

/// Restores the revocations and the report's tables. If keys are missing, the report says so, and no staged table is published.
pub(super) async fn restore(
    client: &Client,
    contents: &Contents,
    arguments: &RestoreArguments,
    timeout: Duration,
    report: &mut Report,
) -> Result<(), CommandError> {
    let (originals, images) = find_originals(client, contents, arguments, report).await?;
    if report.is_staged {
        report.check_whole()?;
    }
    let mut destinations = Destinations::begin(client, arguments.choice, &originals).await?;
    // The leftover of a stopped restore would have these names, so this follows its removal.
    for (table, images) in &images {
        volumes::check_names(client, images, table).await?;
    }
    // A revoked certificate must be refused before there is anything to read.
    revocations::restore(client, &contents.record, contents.clock).await?;
    let mut targets = BTreeMap::new();
    let result = async {
        for original in originals.clone() {
            let id = original.table.id;
            let target =
                open_target(client, contents, &mut destinations, original, timeout, report).await?;
            targets.insert(id, target);
        }
        fill(contents, arguments, &targets, report).await?;
        let published = volumes::publish(&targets, arguments.allow_missing, report).await;
        if report.is_staged {
            published.clone()?;
            report.check_whole()?;
        }
        destinations.complete(&Vec::from_iter(report.refusals.tables.iter().copied())).await?;
        if report.is_staged {
            volumes::check_unused(client, &originals).await?;
        }
        destinations.publish().await?;
        report.is_published = true;
        destinations.secure().await.and(published)
    }
    .await;
    volumes::abandon_unpublished(&targets, report).await;
    destinations.abandon().await;
    result
}

/// The names of the images that each table of volumes gets.
type Images = BTreeMap<String, Vec<String>>;

/// Checks all tables, so that a refusal leaves no new table behind. A table of volumes whose catalog is lost leaves the report's tables.
async fn find_originals(
    client: &Client,
    contents: &Contents,
    arguments: &RestoreArguments,
    report: &mut Report,
) -> Result<(Vec<Original>, Images), CommandError> {
    client.refresh_record().await?;
    let (mut originals, mut all_images) = (Vec::new(), Images::new());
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
            all_images.insert(name.to_owned(), images);
        }
        let present = tables::find(client, name, was, arguments.choice).await?;
        if present.is_some()
            && arguments.choice.replaces()
            && report.at_risk.contains(&was.name)
            && arguments.allow_missing
        {
            return Err(CommandError::BadInput(format!(
                "the table {name} may have the last copy of keys that the folders lack, and is not replaced: use --merge, \
                 or --table and --into"
            )));
        }
        let definitions = Definitions::of(was);
        originals.push(Original {
            name: name.to_owned(),
            table: was.clone(),
            definitions,
            present,
        });
    }
    report.tables.retain(|was| originals.iter().any(|it| it.table.id == was.id));
    if arguments.choice.replaces() {
        volumes::check_unused(client, &originals).await?;
    }
    Ok((originals, all_images))
}

/// Opens or creates the table into which an old table is restored.
async fn open_target(
    client: &Client,
    contents: &Contents,
    destinations: &mut Destinations,
    original: Original,
    timeout: Duration,
    report: &mut Report,
) -> Result<Target, CommandError> {
    let (name, was) = (original.name.clone(), original.table.clone());
    let destination = destinations.open(original).await?;
    let mut table = destination.table.clone();
    if let (Some(model), Ok(bucket)) = (&destination.model, Bucket::try_from(table.clone())) {
        tables::configure(&bucket, model).await?;
        table = client.table(table.name()).await?;
    }
    let model = destination.model.as_ref().unwrap_or(&was);
    report.warnings.extend(lifecycle::warning(model, table.definition(), &name));
    let table = table.with_timeout(timeout).idempotent(true);
    let bucket = Bucket::try_from(table.clone()).ok();
    let buckets = bucket.map(|bucket| Buckets::new(contents, &was, bucket, &client.limits()));
    let volumes = volumes::begin(client, contents, &was, &table, &name).await?;
    let restoration = Restoration::new(table, contents.clock.lead_ms, client.limits());
    Ok(Target { name, restoration, is_new: destination.model.is_some(), buckets, volumes })
}

/// Merges the folders on another thread, and writes the results at the same time.
async fn fill(
    contents: &Contents,
    arguments: &RestoreArguments,
    targets: &BTreeMap<TableId, Target>,
    report: &mut Report,
) -> Result<(), CommandError> {
    let tables =
        report.tables.iter().map(|was| (was, targets[&was.id].restoration.table().definition()));
    let contents = Contents { expiries: Expiries::new(contents.made, tables), ..contents.clone() };
    report.created = targets.values().any(|target| target.is_new);
    let wanted: BTreeSet<TableId> = targets.keys().copied().collect();
    let (sender, mut rows) = mpsc::channel(BATCHES_MAX);
    let merging = tokio::task::spawn_blocking(move || send_rows(&contents, &wanted, &sender));
    let mut writer = Writer::new(targets, arguments.in_flight.into());
    let mut progress = Progress::new("restore", None);
    let written = writer.run(&mut rows, &mut progress).await;
    // After an error, this ends the merge too: it can no longer send rows.
    drop(rows);
    report.tallies.extend(writer.tallies);
    report.refusals = writer.refusals;
    report.seconds = progress.seconds();
    progress.finish();
    let merged = merging.await;
    written?;
    let merged =
        merged.map_err(|error| CommandError::NotDone(format!("the merge has died: {error}")))?;
    let counts = merged.map_err(merge_failed)?;
    report.counts = MergeCounts { lost: counts.lost + writer.incomplete, ..counts };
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
