//! The parts of answers about items and streams that a mirror reads.
//!
//! The member with an answer's contents is required. Otherwise the `{}` of a wrong server would pass for an empty table.

use std::collections::BTreeMap;

use quoit_items::Item;
use quoit_items::json::UncheckedItem;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// A valid item or key. Equal numbers and sets are equal in it, however they were spelled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Checked(pub(crate) Item);

impl<'de> Deserialize<'de> for Checked {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        UncheckedItem::deserialize(deserializer)?.check().map(Self).map_err(D::Error::custom)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Scanned {
    pub(crate) items: Vec<Checked>,
    pub(crate) last_evaluated_key: Option<Checked>,
}

/// The maps have the name of the table as their only key.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct BatchRead {
    pub(crate) responses: BTreeMap<String, Vec<Checked>>,
    pub(crate) unprocessed_keys: Option<BTreeMap<String, UnprocessedKeys>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UnprocessedKeys {
    pub(crate) keys: Vec<Checked>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct BatchWritten {
    pub(crate) unprocessed_items: Option<BTreeMap<String, Vec<Box<RawValue>>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StreamDescribed {
    pub(crate) stream_description: StreamDescription,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StreamDescription {
    pub(crate) stream_status: String,
    #[serde(default)]
    pub(crate) shards: Vec<ListedShard>,
    pub(crate) last_evaluated_shard_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ListedShard {
    pub(crate) shard_id: String,
    pub(crate) parent_shard_id: Option<String>,
    #[serde(default)]
    pub(crate) sequence_number_range: SequenceNumberRange,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SequenceNumberRange {
    pub(crate) starting_sequence_number: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Positioned {
    pub(crate) shard_iterator: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Records {
    pub(crate) records: Vec<Record>,
    /// `None` at the end of a closed shard. An empty page does not mean the end.
    pub(crate) next_shard_iterator: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Record {
    pub(crate) dynamodb: Modification,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Modification {
    pub(crate) keys: Checked,
    pub(crate) sequence_number: String,
    /// In seconds since 1970.
    pub(crate) approximate_creation_date_time: Option<f64>,
}
