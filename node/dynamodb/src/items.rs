//! Operations on items with known keys: alone, or in batches.

use quoit_client::{Key, Reading};
use quoit_items::{Item, Projection};

use crate::context::ItemTable;
use crate::error::Error;

mod batch_get;
mod batch_write;
mod change;
mod get;
mod write;

pub(crate) use batch_get::BatchGetItem;
pub(crate) use batch_write::BatchWriteItem;
pub(crate) use change::{Change, Write};
pub(crate) use get::GetItem;
pub(crate) use write::{DeleteItem, PutItem, UpdateItem};

pub(crate) const REPEATED_KEYS: &str = "Provided list of item keys contains duplicates";

/// What a read of one key returns.
pub(crate) struct Found {
    /// The projected item; `None` if the key has no item.
    pub(crate) item: Option<Item>,
    /// The size of the whole item.
    pub(crate) size_bytes: usize,
}

impl Found {
    pub(crate) fn of(reading: &Reading, projection: Option<&Projection>) -> Result<Self, Error> {
        let Some(value) = reading.single() else { return Ok(Self { item: None, size_bytes: 0 }) };
        let item = Item::decode(&value.bytes)?;
        let size_bytes = item.size_bytes();
        let item = projection.map(|projection| projection.apply(&item)).unwrap_or(item);
        Ok(Self { item: Some(item), size_bytes })
    }
}

/// Stage 8 for a read: checks its key and its projection against the table.
fn key_to_read(
    table: &ItemTable,
    key: &Item,
    projection: Option<&Projection>,
) -> Result<Key, Error> {
    let key = table.rules().keys.encode_key(key)?;
    table.check_paths(projection.iter().flat_map(|projection| projection.paths()))?;
    Ok(key.into())
}
