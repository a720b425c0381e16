//! Checks that the tables which a restore meets can take the rows of the old ones.

use quoit_admin::keys_text;
use quoit_cli::{Choice, CommandError, Original, note};
use quoit_client::objects::{Bucket, DELETION_SETTING};
use quoit_client::{Client, ConflictPolicy};
use quoit_ring::{Table, TableSchema};

use super::lifecycle::restored_setting;

/// The table with this name, if it exists and can take the rows of the old table; `None` if it must be created.
pub(super) async fn find(
    client: &Client,
    name: &str,
    was: &Table,
    choice: Choice,
) -> Result<Option<quoit_client::Table>, CommandError> {
    let Some(table) = Original::find(client, name).await? else { return Ok(None) };
    if let Some(why) = mismatch(table.definition(), was, choice) {
        return Err(CommandError::BadInput(format!(
            "{why}; restore into another table with --table and --into"
        )));
    }
    if choice.replaces() {
        return Ok(Some(table));
    }
    if was.facts().has_directory && !table.definition().facts().has_directory {
        note(&format!("the table {name} is not ordered, and {} was", was.name));
    }
    let policy = table.definition().options.policy;
    if policy != was.options.policy {
        note(&format!(
            "the table {name} has the policy {policy}, and {} had {}",
            was.name, was.options.policy
        ));
    }
    if let (Some(held), Some(former)) = (table.schema(), &was.schema)
        && held.expiry_attribute != former.expiry_attribute
    {
        let text = |schema: &TableSchema| {
            schema
                .expiry_attribute
                .as_ref()
                .map_or_else(|| "no attribute".to_owned(), |name| format!("{name:?}"))
        };
        note(&format!(
            "the restored items expire by {}, as in the table {name}, and not by {}",
            text(held),
            text(former)
        ));
    }
    Ok(Some(table))
}

/// Why a table cannot take the rows of the old one; `None` if it can.
fn mismatch(table: &Table, was: &Table, choice: Choice) -> Option<String> {
    let (name, old_name) = (&table.name, &was.name);
    // The kinds that take keys can take each other's rows.
    let kind = |table: &Table| if table.names_data() { table.facts().noun } else { "a table" };
    if kind(table) != kind(was) {
        return Some(format!("{name} is {}, and {old_name} was {}", kind(table), kind(was)));
    }
    let keys = |table: &Table| table.schema.as_ref().map(|schema| schema.keys.clone());
    if keys(table) != keys(was) {
        let text = |table| {
            keys(table)
                .map_or_else(|| "no schema".to_owned(), |it| format!("the key {}", keys_text(&it)))
        };
        return Some(format!(
            "the table {name} has {}, and {old_name} had {}",
            text(table),
            text(was)
        ));
    }
    let loses_siblings =
        was.options.policy == ConflictPolicy::Siblings && table.options.policy.keeps_one();
    (loses_siblings && !choice.replaces()).then(|| {
        format!("the table {name} keeps only the latest value, and {old_name} kept siblings: of several one would be left")
    })
}

/// Gives a new bucket the settings of the old one.
pub(super) async fn configure(bucket: &Bucket, was: &Table) -> Result<(), CommandError> {
    let settings = was.as_bucket().into_iter().flat_map(|former| &former.settings);
    for (setting, text) in Vec::from_iter(settings.filter(|(name, _)| *name != DELETION_SETTING)) {
        bucket.configure(setting, Some(restored_setting(setting, text))).await?;
    }
    Ok(())
}
