//! What answers report about the cost of an operation. Quoit computes it by AWS's formulas, and enforces nothing.

use quoit_items::Item;
use serde::Serialize;

use crate::context::ItemTable;
use crate::model::Constraint::OneOf;
use crate::model::structure;
use crate::table_name::TableName;

/// Size of the items that one unit reads.
const READ_UNIT_BYTES: usize = 4 << 10;
/// Size of the item that one unit writes.
const WRITE_UNIT_BYTES: usize = 1 << 10;

structure! {
    /// The member by which a request asks for [`ConsumedCapacity`].
    pub(crate) struct CapacityRequest {
        "ReturnConsumedCapacity" detail: String = [OneOf(&["INDEXES", "TOTAL", "NONE"])],
    }
}

structure! {
    /// The member by which a write asks for [`ItemCollectionMetrics`].
    pub(crate) struct CollectionRequest {
        "ReturnItemCollectionMetrics" detail: String = [OneOf(&["SIZE", "NONE"])],
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ConsumedCapacity<'a> {
    table_name: &'a str,
    capacity_units: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    table: Option<Capacity>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Capacity {
    capacity_units: f64,
}

/// The size of the items with one partition key. Only tables with a local index report it.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct ItemCollectionMetrics {
    #[serde(rename = "ItemCollectionKey")]
    key: Item,
    #[serde(rename = "SizeEstimateRangeGB")]
    range_gb: [f64; 2],
}

impl CapacityRequest {
    /// The report, if the request asks for one.
    pub(crate) fn report<'a>(
        &self,
        table: &'a TableName,
        units: f64,
    ) -> Option<ConsumedCapacity<'a>> {
        let of_table = match self.detail.as_deref()? {
            "INDEXES" => Some(Capacity { capacity_units: units }),
            "TOTAL" => None,
            _ => return None,
        };
        Some(ConsumedCapacity {
            table_name: table.as_given(),
            capacity_units: units,
            table: of_table,
        })
    }
}

impl CollectionRequest {
    /// The report for the collection of an item or a key, if the request asks for one and the table has a local index.
    pub(crate) fn report(&self, table: &ItemTable, item: &Item) -> Option<ItemCollectionMetrics> {
        let has_local_index = table.indexes().iter().any(|index| index.definition.is_local());
        if self.detail.as_deref() != Some("SIZE") || !has_local_index {
            return None;
        }
        let name = &table.schema().keys.partition.name;
        let key = Item::from_iter([(name, item.get(name)?.clone())]);
        // Quoit neither measures nor limits a collection, so the estimate is always AWS's lowest.
        Some(ItemCollectionMetrics { key, range_gb: [0.0, 1.0] })
    }
}

/// The cost of reading items of this size. A read that finds nothing costs as much as the smallest one.
pub(crate) fn read_units(size_bytes: usize, is_consistent: bool) -> f64 {
    let units = size_bytes.div_ceil(READ_UNIT_BYTES).max(1) as f64;
    if is_consistent { units } else { units / 2.0 }
}

/// The cost of writing an item. The size is that of the old or of the new item, whichever is larger.
pub(crate) fn write_units(size_bytes: usize) -> f64 {
    size_bytes.div_ceil(WRITE_UNIT_BYTES).max(1) as f64
}
