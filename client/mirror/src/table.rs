//! The calls about one table and its items. All reads are consistent.

use std::collections::HashMap;

use futures_util::{TryStreamExt, stream};
use quoit_items::Item;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::answers::{BatchRead, BatchWritten, Checked, Scanned};
use crate::definition::{Definition, Described, ExpiryDescribed};
use crate::error::MirrorError;
use crate::service::{Retries, Service};

/// Maximum number of keys in one BatchGetItem.
pub(crate) const BATCH_KEYS_MAX: usize = 100;
/// Maximum number of writes in one BatchWriteItem.
const BATCH_WRITES_MAX: usize = 25;
/// Size of the JSON with which a BatchWriteItem is full. One more item still keeps the request below 16 MB.
const BATCH_BYTES_FULL: usize = 4 << 20;
/// Maximum number of batches of one page that are in flight.
const BATCHES_IN_FLIGHT_MAX: usize = 4;

pub(crate) struct Table<'a> {
    pub(crate) service: Service<'a>,
    pub(crate) name: &'a str,
}

/// One of the parallel parts of a Scan.
#[derive(Clone, Copy)]
pub(crate) struct Segment {
    pub(crate) index: usize,
    pub(crate) count: usize,
}

/// How far a segment has been read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cursor {
    Start,
    After(Checked),
    End,
}

/// An element of BatchWriteItem.
#[derive(Serialize)]
#[serde(rename_all_fields = "PascalCase")]
pub(crate) enum Write {
    #[serde(rename = "PutRequest")]
    Put { item: Item },
    #[serde(rename = "DeleteRequest")]
    Delete { key: Item },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct BatchWrite<'a> {
    request_items: HashMap<&'a str, &'a [Box<RawValue>]>,
}

impl Table<'_> {
    /// `None` if there is no such table.
    pub(crate) async fn describe(&self) -> Result<Option<Definition>, MirrorError> {
        let input = json!({ "TableName": self.name });
        match self.service.call::<Described>("DynamoDB_20120810.DescribeTable", &input).await {
            Ok(described) => Ok(Some(described.table)),
            Err(error) if error.is("ResourceNotFound") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The definition of a table that must exist.
    pub(crate) async fn definition(&self) -> Result<Definition, MirrorError> {
        self.describe().await?.ok_or_else(|| {
            MirrorError::Refused(format!("{} has no table {}", self.service.side, self.name))
        })
    }

    /// The attribute by which items expire.
    pub(crate) async fn expiry_attribute(&self) -> Result<Option<String>, MirrorError> {
        self.expiry().await.map(ExpiryDescribed::attribute)
    }

    /// Turns the time to live on or off.
    pub(crate) async fn set_expiry(&self, attribute: &str, is_on: bool) -> Result<(), MirrorError> {
        let setting = json!({ "Enabled": is_on, "AttributeName": attribute });
        let input = json!({ "TableName": self.name, "TimeToLiveSpecification": setting });
        let changed = self.change("DynamoDB_20120810.UpdateTimeToLive", &input).await;
        // An attempt is refused if an earlier one has taken effect.
        if changed.is_err()
            && self.expiry_attribute().await?.as_deref() != is_on.then_some(attribute)
        {
            changed?;
        }
        Ok(())
    }

    /// Waits until the end of an earlier time to live is complete. Until then, a server may delete items by it.
    pub(crate) async fn await_end_of_expiry(&self) -> Result<(), MirrorError> {
        let mut retries = Retries::new();
        while self.expiry().await?.is_ending() {
            self.service.pause(&mut retries, "its time to live is being turned off").await?;
        }
        Ok(())
    }

    async fn expiry(&self) -> Result<ExpiryDescribed, MirrorError> {
        let input = json!({ "TableName": self.name });
        self.service.call("DynamoDB_20120810.DescribeTimeToLive", &input).await
    }

    /// Makes a call whose output is not needed.
    pub(crate) async fn change(
        &self,
        target: &'static str,
        input: &Value,
    ) -> Result<(), MirrorError> {
        self.service.call::<IgnoredAny>(target, input).await.map(drop)
    }

    /// Reads the page at a cursor that is not at its end, and advances the cursor. The page may be empty before the end.
    pub(crate) async fn scan(
        &self,
        segment: Segment,
        cursor: &mut Cursor,
        limit: u32,
    ) -> Result<Vec<Item>, MirrorError> {
        assert!(*cursor != Cursor::End, "a finished segment is not read again");
        let mut input = json!({ "TableName": self.name, "ConsistentRead": true, "Limit": limit });
        if segment.count > 1 {
            input["Segment"] = segment.index.into();
            input["TotalSegments"] = segment.count.into();
        }
        if let Cursor::After(key) = &*cursor {
            input["ExclusiveStartKey"] = json!(key);
        }
        let page: Scanned = self.service.call("DynamoDB_20120810.Scan", &input).await?;
        let last = page.last_evaluated_key.filter(|key| !key.0.is_empty());
        *cursor = last.map_or(Cursor::End, Cursor::After);
        Ok(page.items.into_iter().map(|item| item.0).collect())
    }

    /// For each of the items or keys, this table's item with the same key. There are at most [`BATCH_KEYS_MAX`], all distinct.
    pub(crate) async fn counterparts(
        &self,
        definition: &Definition,
        items: &[Item],
    ) -> Result<Vec<Option<Item>>, MirrorError> {
        let keys: Vec<Item> = items.iter().map(|item| definition.key_of(item)).collect();
        let mut found = HashMap::new();
        let mut unread = keys.clone();
        let mut retries = Retries::new();
        while !unread.is_empty() {
            let input = json!({ "RequestItems": { self.name: { "Keys": unread, "ConsistentRead": true } } });
            let read: BatchRead =
                self.service.call("DynamoDB_20120810.BatchGetItem", &input).await?;
            let answered = read.responses.into_values().flatten();
            found.extend(answered.map(|Checked(item)| (definition.key_of(&item), item)));
            let left = read.unprocessed_keys.unwrap_or_default().into_values();
            unread = left.flat_map(|it| it.keys).map(|key| key.0).collect();
            if !unread.is_empty() {
                self.service.pause(&mut retries, "BatchGetItem leaves keys unprocessed").await?;
            }
        }
        Ok(keys.iter().map(|key| found.remove(key)).collect())
    }

    /// Makes all writes, in any order. So no two of them may have the same key.
    pub(crate) async fn write(
        &self,
        definition: &Definition,
        writes: Vec<Write>,
    ) -> Result<(), MirrorError> {
        match self.write_all(&writes).await {
            Err(error) if error.is("Validation") => {}
            written => return written,
        }
        // The refusal of a batch does not say which item is at fault.
        for write @ (Write::Put { item } | Write::Delete { key: item }) in &writes {
            match self.write_all(std::slice::from_ref(write)).await {
                Err(error) if error.is("Validation") => {
                    return Err(MirrorError::Refused(format!(
                        "{error}; the item has the key {}: correct it at the source or, if it does not fit an index, drop \
                         that index at the target; then run the same command again",
                        definition.key_of(item).to_json()
                    )));
                }
                written => written?,
            }
        }
        Ok(())
    }

    async fn write_all(&self, writes: &[Write]) -> Result<(), MirrorError> {
        stream::iter(batches(writes).into_iter().map(Ok::<_, MirrorError>))
            .try_for_each_concurrent(BATCHES_IN_FLIGHT_MAX, |batch| self.write_batch(batch))
            .await
    }

    async fn write_batch(&self, mut batch: Vec<Box<RawValue>>) -> Result<(), MirrorError> {
        let mut retries = Retries::new();
        loop {
            let input = BatchWrite { request_items: HashMap::from([(self.name, &batch[..])]) };
            let written: BatchWritten =
                self.service.call("DynamoDB_20120810.BatchWriteItem", &input).await?;
            batch = written.unprocessed_items.unwrap_or_default().into_values().flatten().collect();
            if batch.is_empty() {
                return Ok(());
            }
            self.service.pause(&mut retries, "BatchWriteItem leaves items unprocessed").await?;
        }
    }
}

fn batches(writes: &[Write]) -> Vec<Vec<Box<RawValue>>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    for write in writes {
        let text = to_raw_value(write).expect("all keys of maps are strings");
        batch_bytes += text.get().len();
        batch.push(text);
        if batch.len() == BATCH_WRITES_MAX || batch_bytes >= BATCH_BYTES_FULL {
            batches.push(std::mem::take(&mut batch));
            batch_bytes = 0;
        }
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}
