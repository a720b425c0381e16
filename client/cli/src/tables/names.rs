//! `quoit tables drop`, `truncate` and `rename`, and the list of dropped tables that can still be restored.

use clap::Args;
use quoit_admin::stored_name;
use quoit_client::{Client, Renaming};
use quoit_protocol::schema::refusal_by_protection;
use quoit_ring::{Table, WallTime};
use serde_json::{Value, json};

use super::{find, losses, table_json};
use crate::clock::{now_ms, utc_text};
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::output::Output;
use crate::render::Grid;

#[derive(Debug, Args)]
pub(super) struct DropArguments {
    /// The table's name.
    name: String,
    /// Also delete what point-in-time recovery keeps of the table, and of earlier tables with its name.
    #[arg(long)]
    purge: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, Args)]
pub(super) struct TruncateArguments {
    /// The table's name.
    name: String,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, Args)]
pub(super) struct RenameArguments {
    /// The table's name.
    name: String,
    /// Its new name.
    new_name: String,
    /// Drop the table that has the new name, at the same moment.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn drop_table(
    client: &Client,
    DropArguments { name, purge, consent }: &DropArguments,
    output: Output,
) -> Result<(), CommandError> {
    let (record, stored) = (client.record(), stored_name(name));
    let table = record.table(&stored);
    table.map_or(Ok(()), check_protection)?;
    let is_kept = !purge && table.is_some_and(Table::outlasts_drop);
    let loss = if *purge { losses::of_purge(name, table) } else { losses::of_drop(name, table) };
    consent.require(client, &loss, name)?;
    if *purge {
        client.purge_table(&stored).await?;
    } else {
        client.drop_table(&stored).await?;
    }
    let text = if is_kept {
        format!(
            "the table {name} is dropped; `quoit restore --table {name} --at now` brings it back"
        )
    } else {
        format!("the table {name} and its data are dropped")
    };
    output.tell(&json!({ "dropped": name }), &text)
}

pub(super) async fn truncate(
    client: &Client,
    TruncateArguments { name, consent }: &TruncateArguments,
    output: Output,
) -> Result<(), CommandError> {
    let table = find(client, name).await?;
    check_protection(table.definition())?;
    consent.require(client, &losses::of_replacement(table.definition()), name)?;
    client.truncate_table(table.name()).await?;
    output.tell(&json!({ "truncated": name }), &format!("the table {name} is empty"))
}

pub(super) async fn rename(
    client: &Client,
    RenameArguments { name, new_name, replace, consent }: &RenameArguments,
    output: Output,
) -> Result<(), CommandError> {
    let table = find(client, name).await?;
    let mut renaming = Renaming::new(table.definition(), new_name);
    let record = client.record();
    if let Some(holder) = record.table(&stored_name(new_name)) {
        if holder.id == table.definition().id {
            return Err(CommandError::BadInput(format!(
                "not renamed: the table has the name {name}"
            )));
        }
        if !replace {
            return Err(CommandError::BadInput(format!(
                "not renamed: a table {new_name} exists: choose another name, or drop that table with --replace"
            )));
        }
        check_protection(holder)?;
        consent.require(client, &losses::of_replacement(holder), new_name)?;
        renaming = renaming.replacing(holder);
    }
    let record = client.rename_tables([renaming]).await?;
    let renamed = record.table_by_id(table.definition().id).unwrap_or(table.definition());
    output.tell(&table_json(renamed), &format!("the table {name} has the name {new_name}"))
}

/// The nodes enforce the protection. This check spares the user a question whose answer cannot matter.
pub(crate) fn check_protection(table: &Table) -> Result<(), CommandError> {
    let refused = |refusal| Err(CommandError::BadInput(format!("nothing was changed: {refusal}")));
    refusal_by_protection(table).map_or(Ok(()), refused)
}

/// The dropped tables as a table of their own, after an empty line.
pub(super) fn render(dropped: &[Table]) -> String {
    if dropped.is_empty() {
        return String::new();
    }
    let mut grid = Grid::new(&["DROPPED TABLE", "EARLIEST TIME", "DROPPED", "KEPT UNTIL"], &[]);
    let text = |time: Option<WallTime>| time.map_or_else(|| "-".to_owned(), |it| utc_text(it.0));
    for table in dropped {
        // The text has whole seconds, and must name a time within the window.
        let earliest = earliest(table).map(|it| WallTime(it.0 + 999));
        let name = table.role_name().to_owned();
        grid.row([name, text(earliest), text(table.dropped), text(table.kept_until())]);
    }
    format!("\n{}", grid.render())
}

pub(super) fn dropped_json(table: &Table) -> Value {
    json!({
        "table": table.role_name(),
        "id": table.id.0,
        "earliest_ms": earliest(table).map(|time| time.0),
        "dropped_ms": table.dropped.map(|time| time.0),
        "kept_until_ms": table.kept_until().map(|time| time.0),
    })
}

fn earliest(table: &Table) -> Option<WallTime> {
    Some(table.history()?.window(WallTime(now_ms()))?.earliest)
}
