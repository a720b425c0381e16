//! `quoit import`: every record of a file becomes an item.
//!
//! The key is the content of a column or field. The value is the whole record, byte for byte, without its line
//! end, so that an export returns the same lines. Tables with a schema get items instead ([`items`]). A thread reads the file and splits it into records. The
//! writer keeps a limited number of rows and bytes in flight.
//!
//! Files come from many programs. [`source`] converts their bytes to text, and [`form`] determines how the text
//! is split into rows. A file that cannot be read correctly is refused before anything is stored. A row that may
//! not be stored as the file means it is malformed, unless the user allows its kind ([`warnings`]).

mod arguments;
pub(crate) mod columns;
mod delimiter;
mod destination;
mod exported;
mod form;
mod header;
pub(crate) mod items;
mod json;
pub(crate) mod malformed;
mod plan;
pub(crate) mod reader;
pub(crate) mod records;
mod repeats;
mod report;
mod scrutiny;
pub(crate) mod source;
pub(crate) mod syntax;
mod table;
#[cfg(test)]
mod tests;
mod warnings;
mod writer;

use std::time::Duration;

use quoit_admin::Notation;
use quoit_client::{Client, ConflictPolicy};

use crate::arguments::ConnectionOptions;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::progress::Progress;
use crate::restoration::{COUNTERS_GO_BACK, Destinations, Restoration};

pub use arguments::{Format, ImportArguments, OnError};
pub use columns::{Column, ColumnError};
pub use delimiter::{Delimiter, ParseDelimiterError};

use plan::{Opened, Plan};
use report::Report;
use writer::Writer;

/// Timeout of a row without `--timeout-ms`. It leaves time for retries while another node replaces one that is
/// down.
const ROW_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn run(
    client: &Client,
    arguments: &ImportArguments,
    options: &ConnectionOptions,
    output: Output,
) -> Result<(), CommandError> {
    let lead_ms = Restoration::clock_lead_ms(client);
    // Open the file first, so that a wrong path does not leave a new table behind.
    let opened = Opened::new(arguments)?;
    let existing = table::find(client, arguments).await?;
    let written = arguments.definitions.clone().or(opened.definitions()).unwrap_or_default();
    let exported = written.table(&arguments.table);
    let takes_options = arguments.choice.replaces() && exported.is_some();
    let kept = existing.as_ref().filter(|_| !takes_options).map(|it| it.definition().clone());
    let exported_schema = exported.as_ref().and_then(|it| it.schema.as_deref());
    let schema = items::schema_for(arguments, kept.as_ref(), opened.sample(), exported_schema)?;
    let key_bytes_max = client.limits().key_bytes_max as usize;
    let (mut plan, total_bytes) = Plan::new(opened, arguments, schema.as_ref(), key_bytes_max)?;
    let (mut left_out, mut may_be_export) = (Vec::new(), false);
    if let Plan::Records(prepared) = &mut plan {
        prepared
            .reader
            .type_index_keys(existing.as_ref().map_or(&[], |it| it.definition().indexes()));
        (left_out, may_be_export) = (prepared.left_out.clone(), prepared.reader.may_be_export());
        if !output.is_json() {
            prepared.notes.iter().for_each(|text| note(text));
        }
    }
    if existing.is_none() && arguments.on_error == OnError::Stop {
        plan.check_first_item(arguments)?;
    }
    let lacks_options =
        existing.is_none() && exported.is_none() && (may_be_export || schema.is_some());
    let original = table::original(client, arguments, &written, existing, kept.as_ref(), schema)?;
    let mut destinations =
        table::destinations(client, arguments, &original, exported.is_some()).await?;
    let is_staged = destinations.are_staged();
    let table = match destinations.open(original).await {
        Ok(destination) => destination.table.clone(),
        Err(error) => {
            destinations.abandon().await;
            return Err(error);
        }
    };
    if lacks_options {
        table::note_defaults(&arguments.table, &table);
    }
    if may_be_export && table.definition().options.policy == ConflictPolicy::Register {
        note(COUNTERS_GO_BACK);
    }
    let has_items = table.schema().is_some();
    let notation = table.definition().schema.clone().map(Notation::from).unwrap_or_default();
    let table = arguments
        .levels
        .apply(table)
        .with_timeout(options.timeout().unwrap_or(ROW_TIMEOUT))
        .idempotent(true);

    let mut progress = Progress::new("import", total_bytes);
    let restoration = Restoration::new(table, lead_ms, client.limits());
    let mut writer =
        Writer::new(restoration.clone(), arguments.in_flight.into(), arguments.on_error);
    writer.lead_ms = lead_ms;
    writer.prints_notes = !output.is_json();
    writer.is_staged = is_staged;
    writer.allowed.clone_from(&arguments.allow);
    writer.notation = notation;
    let mut result =
        plan.run(&mut writer, &mut progress).await.and_then(|end| writer.conclude(end));
    let seconds = progress.seconds();
    progress.finish();
    if result.is_ok() {
        result = conclude(&mut destinations).await.and(result);
    }
    let secured = if result.is_ok() { destinations.secure().await } else { Ok(()) };
    destinations.abandon().await;
    let report = Report { tally: writer.tally, seconds, left_out, has_items, is_staged, result };
    report.show(arguments, options, output).and(secured)
}

async fn conclude(destinations: &mut Destinations) -> Result<(), CommandError> {
    destinations.complete(&[]).await?;
    destinations.publish().await
}
