//! The parts of `quoit tables` for tables with a schema.

use std::time::Duration;

use quoit_admin::{count_of, keys_text, safe_text, set_expiry_attribute, stored_name};
use quoit_client::{Client, SettleExpiryError, TableChangeError, TableSchema};
use quoit_protocol::schema::{is_protected, with_protection};
use quoit_ring::Table;

use crate::failure::{CommandError, one_line};
use crate::output::note;
use crate::progress::Lines;
use crate::render::Grid;

/// Maximum number of passes over a table. A pass does not count if members had not heard of the new schema at its start.
const PASSES_MAX: u32 = 5;
/// Time that members get to hear of the new schema before a further pass.
const PASS_PAUSE: Duration = Duration::from_millis(500);

/// The keys and the expiry attribute, for a message.
pub(super) fn schema_text(schema: &TableSchema) -> String {
    let expiry = match &schema.expiry_attribute {
        Some(name) => format!("items expire by the attribute {}", safe_text(name)),
        None => "items never expire".to_owned(),
    };
    format!("the key is {}, and {expiry}", keys_text(&schema.keys))
}

/// The schemas of tables as a table of their own, after an empty line; empty if no table has one.
pub(super) fn render(tables: &[Table]) -> String {
    let schemas: Vec<_> =
        tables.iter().filter_map(|it| Some((it.schema.as_deref()?, it.indexes()))).collect();
    if schemas.is_empty() {
        return String::new();
    }
    let mut grid = Grid::new(&["TABLE", "KEY", "SORT KEY", "TTL ATTRIBUTE", "INDEXES"], &[]);
    for (schema, indexes) in schemas {
        let pending = if schema.is_expiry_pending { " (pending)" } else { "" };
        let indexes: Vec<&str> =
            indexes.iter().map(|index| index.definition.name.as_str()).collect();
        let cells = [
            schema.full_name.clone(),
            schema.keys.partition.to_string(),
            schema.keys.sort.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string),
            format!("{}{pending}", schema.expiry_attribute.as_deref().unwrap_or("-")),
            if indexes.is_empty() { "-".to_owned() } else { indexes.join(",") },
        ];
        grid.row(cells);
    }
    let protected =
        Vec::from_iter(tables.iter().filter(|it| is_protected(it)).map(|it| it.name.as_str()));
    let protected = match &protected[..] {
        [] => String::new(),
        names => format!("\nwith deletion protection: {}\n", names.join(", ")),
    };
    format!("\n{}{protected}", grid.render())
}

/// Turns the deletion protection of a table on or off.
pub(super) async fn alter_protection(
    client: &Client,
    name: &str,
    is_on: bool,
) -> Result<(), CommandError> {
    let id = super::find(client, name).await?.definition().id;
    let refusal =
        |why: &str| CommandError::BadInput(format!("not altered: the table {name} {why}"));
    let changed = client.change_schema::<CommandError>(|record| {
        let table = record.table_by_id(id).ok_or_else(|| refusal("was dropped meanwhile"))?;
        let schema = table.schema.as_deref().ok_or_else(|| {
            refusal("has no schema, and only tables with one (--key) have deletion protection")
        })?;
        let schema = with_protection(schema, is_on)
            .ok_or_else(|| refusal("has settings in its schema that are no JSON object"))?;
        Ok(Some((id, schema, Vec::new())))
    });
    changed.await.map(drop)
}

/// Gives a table another expiry attribute, or none, and corrects the expiry of its items.
pub(super) async fn alter_expiry(
    client: &Client,
    name: &str,
    attribute: Option<&str>,
) -> Result<(), CommandError> {
    if super::find(client, name).await?.schema().is_none() {
        return Err(CommandError::BadInput(format!(
            "not altered: the table {name} has no schema, so its values have no attributes: use --ttl"
        )));
    }
    let name = stored_name(name);
    set_expiry_attribute(client, &name, attribute).await?;
    settle(client, &name).await.map_err(|error| {
        CommandError::NotDone(format!(
            "the table is altered, but some items are not corrected yet, and may expire as before on members that are cut off: {}; the nodes go on with that",
            one_line(&error)
        ))
    })
}

/// A node makes this pass too, but shows no progress.
async fn settle(client: &Client, name: &str) -> Result<(), SettleExpiryError> {
    let (mut progress, mut passes) = (Lines::delayed(), 0);
    let corrected = loop {
        passes += 1;
        let show = |read| progress.set(&format!("expiry: {} checked", count_of(read, "item")));
        match client.settle_expiry_with_progress(name, show).await {
            // If the schema has changed, the next pass follows the new one.
            Err(
                SettleExpiryError::MembersBehind
                | SettleExpiryError::Schema(TableChangeError::SchemaChanged),
            ) if passes < PASSES_MAX => {
                tokio::time::sleep(PASS_PAUSE).await;
                client.refresh_record().await?;
            }
            result => break result?,
        }
    };
    drop(progress);
    if corrected > 0 && passes == 1 {
        note(&format!("corrected the expiry of {}", count_of(corrected, "item")));
    }
    Ok(())
}
