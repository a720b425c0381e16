//! The output of `quoit backup list` and `verify`, as text and as JSON.

use quoit_backup::name_of;
use quoit_cli::{CommandError, Grid, Output, bytes_text, command, count_text, note};
use quoit_client::NodeId;
use quoit_protocol::backup::{Inventory, ListedBackup};
use serde_json::{Value, json};

pub(super) fn list(found: &[Inventory], output: Output) -> Result<(), CommandError> {
    if output.is_json() {
        return output.json(&json!({ "backups": backups_json(found) }));
    }
    output.text(&found.iter().map(series_text).collect::<Vec<_>>().join("\n"))
}

/// Fails if an object is damaged, or if no verified backup is complete.
pub(super) fn verification(found: &[Inventory], output: Output) -> Result<(), CommandError> {
    let damage: Vec<&String> = found.iter().flat_map(|it| &it.damage).collect();
    let bytes = found.iter().map(|it| it.verified_bytes).sum();
    if output.is_json() {
        let backups = backups_json(found);
        output.json(&json!({ "backups": backups, "verified_bytes": bytes, "damage": damage }))?;
    } else {
        list(found, output)?;
        damage.iter().for_each(|finding| note(&format!("damaged: {finding}")));
    }
    if !damage.is_empty() {
        return Err(CommandError::NotDone(format!(
            "objects are damaged or missing, and their parts no longer count; the nodes upload those again that they \
             still have: run `{} backup now` for a backup without damage",
            command::client()
        )));
    }
    if found.iter().flat_map(|it| &it.backups).all(|backup| backup.shortage.is_some()) {
        return Err(CommandError::NotDone(
            "nothing is damaged, but no backup is complete".to_owned(),
        ));
    }
    note(&format!("{} verified: nothing is damaged", bytes_text(bytes)));
    Ok(())
}

fn series_text(found: &Inventory) -> String {
    if found.backups.is_empty() {
        return format!("series {} has no backups yet\n", found.series);
    }
    let mut grid = Grid::new(&["BACKUP", "STATE", "FILES", "BYTES", "PARTS"], &[2, 3]);
    let mut remarks = String::new();
    for backup in &found.backups {
        let name = name_of(backup.time);
        remarks.extend(backup.shortage.iter().map(|why| format!("{name}: {why}\n")));
        let unusable = backup.unusable.iter();
        remarks.extend(unusable.map(|(node, why)| format!("{name}, part of {node}: {why}\n")));
        grid.row([
            name,
            if backup.shortage.is_none() { "complete" } else { "incomplete" }.to_owned(),
            count_text(backup.files),
            bytes_text(backup.bytes),
            node_names(&backup.nodes).join(" "),
        ]);
    }
    format!("series {}\n{}{remarks}", found.series, grid.render())
}

fn backups_json(found: &[Inventory]) -> Vec<Value> {
    let of_series = found.iter().flat_map(|it| it.backups.iter().map(move |backup| (it, backup)));
    let with_series = of_series.map(|(inventory, backup)| {
        let mut document = backup_json(backup);
        document["series"] = inventory.series.as_str().into();
        document
    });
    with_series.collect()
}

pub(super) fn backup_json(backup: &ListedBackup) -> Value {
    let unusable = backup.unusable.iter();
    let unusable = unusable.map(|(node, why)| json!({ "node": node.to_string(), "reason": why }));
    json!({
        "name": name_of(backup.time),
        "time_ms": backup.time.wall().0,
        "complete": backup.shortage.is_none(),
        "shortage": backup.shortage,
        "nodes": node_names(&backup.nodes),
        "unusable": unusable.collect::<Vec<_>>(),
        "files": backup.files,
        "bytes": backup.bytes,
    })
}

fn node_names(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(NodeId::to_string).collect()
}
