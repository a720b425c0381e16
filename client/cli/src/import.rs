//! `quoit import`: every record of a file becomes an item.
//!
//! The key is the content of a column or field. The value is the whole record, byte for byte, without its line
//! end, so that an export returns the same lines. Tables with a schema get items instead ([`items`]). A thread reads the file and splits it into records. The
//! writer keeps a limited number of rows and bytes in flight.
//!
//! Files come from many programs. [`source`] converts their bytes to text, and [`form`] determines how the text
//! is split into rows. A file that cannot be read correctly is refused before anything is stored. Rows that may
//! be wrong are stored with a warning ([`warnings`]): when a problem first occurs, since a pipe may never end,
//! and at the end with the number of rows.

mod arguments;
mod binary;
pub(crate) mod columns;
mod delimiter;
mod destination;
mod exported;
mod form;
pub(crate) mod items;
mod json;
pub(crate) mod malformed;
mod plan;
pub(crate) mod reader;
pub(crate) mod records;
mod report;
pub(crate) mod source;
mod table;
#[cfg(test)]
mod tests;
mod unsupported;
mod warnings;
mod writer;

use std::time::Duration;

use quoit_client::{Client, ConflictPolicy, Table};

use crate::arguments::ConnectionOptions;
use crate::definitions::Definitions;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::progress::Progress;
use crate::restoration::{COUNTERS_GO_BACK, Restoration};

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
    // Open the file first, so that a wrong path does not leave a new table behind.
    let opened = Opened::new(arguments)?;
    let existing = table::find(client, arguments).await?;
    let schema =
        items::schema_for(arguments, existing.as_ref().map(Table::definition), opened.sample())?;
    let definitions = table::definitions(
        client,
        arguments,
        opened.definitions(),
        (existing.as_ref(), schema.as_ref()),
    )?;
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
    let table = match existing {
        Some(table) => table,
        None => table::create(client, arguments, (schema, &definitions), may_be_export).await?,
    };
    let has_items = table.schema().is_some();
    let policy = table.definition().options.policy;
    if let Some(wanted) = arguments.policy.filter(|wanted| *wanted != policy) {
        return Err(CommandError::BadInput(format!(
            "the table {} has the policy {policy}, not {wanted}, and nothing was imported: name another table",
            arguments.table
        )));
    }
    if may_be_export && policy == ConflictPolicy::Register {
        note(COUNTERS_GO_BACK);
    }
    let table = arguments
        .levels
        .apply(table)
        .with_timeout(options.timeout().unwrap_or(ROW_TIMEOUT))
        .idempotent(true);

    let mut progress = Progress::new("import", total_bytes);
    let lead_ms = Restoration::clock_lead_ms(client);
    let restoration = Restoration::new(table, lead_ms);
    let mut writer =
        Writer::new(restoration.clone(), arguments.in_flight.into(), arguments.on_error);
    writer.lead_ms = lead_ms;
    writer.prints_notes = !output.is_json();
    let mut result = plan.run(&mut writer, &mut progress).await;
    let seconds = progress.seconds();
    progress.finish();
    let name = restoration.table().name();
    if result.is_ok() && !definitions.is_empty() {
        match definitions.complete(client, name).await {
            Ok(()) => Definitions::wait(client, &[name]).await,
            Err(error) => result = Err(error),
        }
    }
    let report = Report {
        tally: writer.tally,
        seconds,
        left_out,
        has_items,
        has_inexact_expiry: restoration.is_inexact(),
        result,
    };
    report.show(arguments, options, output)
}
