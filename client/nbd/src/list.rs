//! `quoit volume list`.

use std::time::Duration;

use quoit_cli::{CommandError, Grid, Output, bytes_text, command, note, utc_text};
use quoit_client::Client;
use serde_json::{Value, json};

use crate::command::failure;
use crate::names::{self, Found};

/// How long a member may take to report its sizes.
const SIZES_PATIENCE: Duration = Duration::from_secs(2);

pub(crate) async fn run(client: &Client, output: Output) -> Result<(), CommandError> {
    // Sizes need a role for the whole cluster.
    let sizes = client.table_sizes(SIZES_PATIENCE).await.unwrap_or_default();
    let mut grid = Grid::new(&["NAME", "SIZE", "STATE", "CREATED", "TABLE", "STORED"], &[1, 5])
        .expendable(&[3]);
    let mut entries = Vec::new();
    for found in names::all(client).await? {
        let state = match found.volumes.is_in_use(found.image).await.map_err(failure)? {
            true => "served",
            false if found.image.is_snapshot() => "snapshot",
            false => "idle",
        };
        let stored = sizes.with_chunks(found.table.definition()).map(|size| size.bytes);
        let mut entry = image_json(&found);
        (entry["state"], entry["table_bytes_estimate"]) = (state.into(), stored.into());
        entries.push(entry);
        let Found { name, image, table, .. } = found;
        let stored = stored.map_or_else(|| "-".to_owned(), bytes_text);
        grid.row([
            name,
            bytes_text(image.size_bytes),
            state.to_owned(),
            utc_text(image.created_ms),
            table.name().to_owned(),
            stored,
        ]);
    }
    if output.is_json() {
        return output.json(&json!({ "volumes": entries }));
    }
    if entries.is_empty() {
        note(&format!(
            "there are no volumes; make one with `{} volume create NAME --size 20G`",
            command::client()
        ));
        return Ok(());
    }
    output.text(&grid.render())?;
    note(
        "STORED is one replica of the whole table, which a volume shares with its snapshots and clones",
    );
    Ok(())
}

pub(crate) fn image_json(Found { name, image, table, .. }: &Found) -> Value {
    json!({
        "name": name,
        "table": table.name(),
        "size_bytes": image.size_bytes,
        "snapshot": image.is_snapshot(),
        "created_ms": image.created_ms,
    })
}
