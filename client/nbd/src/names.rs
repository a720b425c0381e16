//! Finds volumes and snapshots by their names.
//!
//! A new volume gets a table with its name, which its snapshots and clones share. So a clone is searched in all tables that the client may
//! read. `TABLE/NAME` names the table too.

use quoit_cli::{CommandError, command, note};
use quoit_client::TableKind;
use quoit_client::{Client, Table};
use quoit_volumes::{Error, Image, Volumes, check_name};

use crate::command::failure;

/// A volume or a snapshot, with its table.
pub(crate) struct Found {
    pub(crate) table: Table,
    pub(crate) volumes: Volumes,
    pub(crate) name: String,
    pub(crate) image: Image,
}

/// The volumes of a table, with the settings of this handle.
pub fn volumes_of(client: &Client, table: &Table) -> Volumes {
    Volumes::new(table.cluster(), table.definition().id, &client.record())
}

pub(crate) async fn find(client: &Client, written: &str) -> Result<Found, CommandError> {
    let mut found = search(client, written).await?;
    if found.len() > 1 {
        let names =
            Vec::from_iter(found.iter().map(|it| format!("{}/{}", it.table.name(), it.name)));
        return Err(CommandError::BadInput(format!(
            "several tables have this name: write {}",
            names.join(" or ")
        )));
    }
    let advice = format!("see `{} volume list`", command::client());
    found.pop().ok_or_else(|| {
        CommandError::BadInput(format!("there is no volume or snapshot {written:?}: {advice}"))
    })
}

/// The table of a volume or a snapshot, or else the table with this name. After an interrupted restore, a table may have no volume.
pub(crate) async fn find_table(client: &Client, written: &str) -> Result<Volumes, CommandError> {
    let is_table = client.record().table(written).is_some_and(|it| it.kind() == TableKind::Volumes);
    match find(client, written).await {
        Err(CommandError::BadInput(_)) if is_table => {
            Ok(volumes_of(client, &client.table(written).await?))
        }
        found => Ok(found?.volumes),
    }
}

/// Refuses the name for a clone in `table` if another table has such a volume. The name of a table is always free for its own volume,
/// so the clone of a tenant cannot block it.
pub async fn check_free(client: &Client, name: &str, table: &str) -> Result<(), CommandError> {
    check_name(name).map_err(failure)?;
    for other in
        search(client, name).await?.iter().map(|it| it.table.name()).filter(|it| *it != table)
    {
        if name != table {
            return Err(failure(Error::Exists(name.to_owned())));
        }
        note(&format!(
            "the table {other} has a clone with this name: write {other}/{name} for that one"
        ));
    }
    Ok(())
}

/// All that a name may mean. The table with the volume's own name has priority.
async fn search(client: &Client, written: &str) -> Result<Vec<Found>, CommandError> {
    let volume = written.split('@').next().unwrap_or(written);
    let (table, name) = written.split_once('/').unwrap_or((volume, written));
    let named = |all: Vec<Found>| Vec::from_iter(all.into_iter().filter(|it| it.name == name));
    let is_table = client.record().table(table).is_some_and(|it| it.kind() == TableKind::Volumes);
    let own = if is_table { in_table(client, table).await.map(named) } else { Ok(Vec::new()) };
    // The table of another tenant must not hide this client's clone.
    if name != written || !matches!(own.as_deref(), Ok([]) | Err(CommandError::Forbidden(_))) {
        return own;
    }
    let elsewhere = named(all(client).await?);
    if elsewhere.is_empty() { own } else { Ok(elsewhere) }
}

/// The volumes and snapshots of all tables that the client may read.
pub(crate) async fn all(client: &Client) -> Result<Vec<Found>, CommandError> {
    let mut all = Vec::new();
    for table in
        client.refresh_record().await?.tables.iter().filter(|it| it.kind() == TableKind::Volumes)
    {
        match in_table(client, &table.name).await {
            Err(CommandError::Forbidden(_)) => {}
            Err(_) if client.record().is_dropped(table.id) => {}
            found => all.extend(found.map_err(|error| {
                error.prefixed(&format!("the volumes of {} cannot be listed", table.name))
            })?),
        }
    }
    Ok(all)
}

async fn in_table(client: &Client, table: &str) -> Result<Vec<Found>, CommandError> {
    let table = client.table(table).await?;
    let volumes = volumes_of(client, &table);
    let images = volumes.images().await.map_err(failure)?;
    Ok(images
        .into_iter()
        .map(|(name, image)| Found { table: table.clone(), volumes: volumes.clone(), name, image })
        .collect())
}
