//! Query, Scan and `SELECT`: what they have in common, from their parameters to the page that they return.
//!
//! A page ends after `Limit` examined items, after 1 MB of them, after too much work of its filter, or when its
//! time is up. The filter and the projection are
//! applied after that, so a page can be empty although more follow.

use std::collections::BTreeMap;

use quoit_client::{Key, Pages, ScanRange};
use quoit_items::json::{UncheckedItem, UncheckedValues};
use quoit_items::legacy::{self, Comparison};
use quoit_items::limits::WORK_BYTES_MAX;
use quoit_items::partiql::columns_of;
use quoit_items::{
    Condition, ExpressionParameters, Item, KeyBytes, KeyCondition, KeyRange, KeySchema, Projection,
};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::capacity::{CapacityRequest, ConsumedCapacity, Cost, read_units};
use crate::context::{ItemTable, TIMEOUT};
use crate::error::{Error, refuse_if};
use crate::model::Constraint::OneOf;
use crate::model::structure;
use crate::parameters::{ConditionalOperator, ReadParameters};
use crate::reply::{JsonArray, Reply};
use crate::table_name::TableName;
use crate::tables::INDEX_NAME;

mod index;
mod query;
mod scan;
mod select;
mod token;

pub(crate) use query::Query;
pub(crate) use scan::Scan;
pub(crate) use select::{SelectParameters, SelectRead};
pub(crate) use token::NextToken;

/// Size of the examined items with which a page is full.
const PAGE_BYTES_MAX: usize = 1 << 20;
const INVALID_START: &str = "The provided starting key is invalid";

structure! {
    pub(crate) struct PageParameters {
        "TableName" table: String,
        "IndexName" index: String = INDEX_NAME,
        "Select" select: String =
            [OneOf(&["SPECIFIC_ATTRIBUTES", "COUNT", "ALL_ATTRIBUTES", "ALL_PROJECTED_ATTRIBUTES"])],
        "ExclusiveStartKey" start: UncheckedItem,
        "FilterExpression" filter: String,
        "ExpressionAttributeValues" values: UncheckedValues,
        ..read: ReadParameters,
        ..operator: ConditionalOperator,
        ..capacity: CapacityRequest,
    }
}

/// What a valid request wants of the items that it reads.
struct Selection {
    table: TableName,
    index: Option<String>,
    start: Option<Item>,
    limit: Option<u32>,
    filter: Option<Condition>,
    projection: Option<Projection>,
    /// Whether the projection yields the columns of a `SELECT`.
    has_columns: bool,
    counts_only: bool,
    /// Whether the request asks for all attributes, and not only for those that its index projects.
    wants_all: bool,
    is_consistent: bool,
    capacity: CapacityRequest,
}

/// A page while it is filled. A `SELECT` may fill it from several ranges of keys.
struct Page {
    items: JsonArray,
    /// Number of items that have passed the filter.
    count: u32,
    examined_count: u32,
    examined_bytes: usize,
    /// The work of the filter. All other requests of the node wait during it.
    work_bytes: usize,
    cost: Cost,
    deadline: Instant,
}

/// The result of a read into a page: the key after which the read continues, or `None` if it has no more items.
type Continuation = Result<Option<Item>, Error>;

/// Why a read into a page has ended.
enum End {
    /// There are no more items.
    Exhausted,
    Full,
    /// A read has failed, or the time is up. A later request may get further.
    Interrupted(Error),
}

/// The answer without its items.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Summary<'a> {
    count: u32,
    scanned_count: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_evaluated_key: Option<Item>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumed_capacity: Option<ConsumedCapacity<'a>>,
}

impl Page {
    fn new() -> Self {
        Self {
            items: JsonArray::default(),
            count: 0,
            examined_count: 0,
            examined_bytes: 0,
            work_bytes: 0,
            cost: Cost::default(),
            deadline: Instant::now() + TIMEOUT,
        }
    }
}

impl PageParameters {
    /// Stage 5, and the legacy parameters. The selection is complete after [`PageParameters::parse`].
    fn begin(
        &mut self,
        table: TableName,
        limit: Option<i32>,
        legacy_filter: Option<BTreeMap<String, Comparison>>,
    ) -> Result<Selection, Error> {
        let entries = legacy_filter.unwrap_or_default();
        let junction = self.operator.junction(entries.len(), "Filter")?;
        Ok(Selection {
            filter: legacy::filter(entries, junction)?,
            projection: self.read.legacy_projection()?,
            start: self.start.take().map(UncheckedItem::check_start_key).transpose()?,
            table,
            index: self.index.take(),
            limit: limit.map(i32::unsigned_abs),
            has_columns: false,
            counts_only: self.select.as_deref() == Some("COUNT"),
            wants_all: self.select.as_deref() == Some("ALL_ATTRIBUTES"),
            is_consistent: self.read.is_consistent(),
            capacity: std::mem::take(&mut self.capacity),
        })
    }

    /// Stage 6. The key condition of a query shares the placeholders, so it is parsed here too.
    fn parse(
        self,
        selection: &mut Selection,
        key_condition: Option<&str>,
    ) -> Result<Option<KeyCondition>, Error> {
        let parameters = ExpressionParameters {
            key_condition,
            filter: self.filter.as_deref(),
            projection: self.read.projection.as_deref(),
            names: self.read.names,
            values: self.values,
            ..ExpressionParameters::default()
        };
        let parsed = parameters.parse()?;
        let style =
            parsed.projection.as_ref().map_or("AttributesToGet", |_| "ProjectionExpression");
        selection.filter = selection.filter.take().or(parsed.filter);
        selection.projection = selection.projection.take().or(parsed.projection);

        let (select, projects) = (self.select.as_deref(), selection.projection.is_some());
        let chosen = select.unwrap_or("SPECIFIC_ATTRIBUTES");
        refuse_if! {
            select == Some("SPECIFIC_ATTRIBUTES") && !projects =>
                "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES",
            chosen == "COUNT" && projects =>
                "Cannot specify the {style} when choosing to get only the Count",
            chosen != "SPECIFIC_ATTRIBUTES" && projects =>
                "Cannot specify the {style} when choosing to get {chosen}",
            chosen == "ALL_PROJECTED_ATTRIBUTES" && selection.index.is_none() =>
                "ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName",
        }
        Ok(parsed.key_condition)
    }
}

impl Selection {
    fn check_paths(&self, table: &ItemTable) -> Result<(), Error> {
        table.check_paths(self.projection.iter().flat_map(Projection::paths))?;
        table.check_paths(self.filter.iter().flat_map(Condition::paths))
    }

    /// Reads the items of a range of a table that come after the start key.
    async fn read_range(
        &self,
        table: &ItemTable,
        mut range: KeyRange,
        is_descending: bool,
        page: &mut Page,
    ) -> Continuation {
        let keys = table.rules().keys;
        if let Some(start) = self.start_in(&keys)? {
            range.check_start(&start)?;
            match is_descending {
                true => range.to = Some(start.sort),
                false => range.from = [start.sort, vec![0]].concat(),
            }
        }
        let KeyRange { partition, from, to } = range;
        if to.as_ref().is_some_and(|to| *to <= from) {
            page.cost.add_to_table(read_units(0, self.is_consistent));
            return Ok(None);
        }
        let range =
            ScanRange { from: from.into(), to: to.map(Into::into), limit: self.room_in(page) };
        let pages = table.0.scan(partition, range);
        let mut pages = if is_descending { pages.descending() } else { pages };
        let (end, last) = self.fill(&keys, &mut pages, page).await?;
        continuation(&keys, end, last)
    }

    /// The start key of a query of a table.
    fn start_in(&self, keys: &KeySchema) -> Result<Option<KeyBytes>, Error> {
        let Some(start) = &self.start else { return Ok(None) };
        let has_keys = keys.attributes().all(|key| start.get(&key.name).is_some());
        refuse_if! {
            !has_keys || start.len() != keys.attributes().count() => "{INVALID_START}",
        }
        Ok(Some(keys.encode_key(start)?))
    }

    /// Reads items of a table until the page ends. Also returns the key up to which it has read.
    async fn fill(
        &self,
        keys: &KeySchema,
        pages: &mut Pages,
        page: &mut Page,
    ) -> Result<(End, Option<Key>), Error> {
        let (mut last, earlier_bytes) = (None, page.examined_bytes);
        let end = 'reading: loop {
            if let Some(limit) = self.limit {
                pages.set_page_items(limit - page.examined_count);
            }
            let read =
                timeout_at(page.deadline, pages.next()).await.map_err(|_| Error::timed_out());
            let stored = match read.and_then(|read| Ok(read?)) {
                Ok(Some(stored)) => stored,
                Ok(None) => break End::Exhausted,
                Err(error) if error.is_temporary() => {
                    // The next request must not begin with the same deleted items again, or it may never get further.
                    let is_key = |key: &&Key| keys.decode_key(&key.partition, &key.sort).is_some();
                    last = pages.position().filter(is_key).cloned().or(last);
                    break End::Interrupted(error);
                }
                Err(error) => return Err(error),
            };
            for stored in stored {
                let Some(value) = stored.siblings.first() else { continue };
                self.examine_stored(&value.bytes, page)?;
                last = Some(stored.key);
                if self.is_full(page) {
                    break 'reading End::Full;
                }
            }
        };
        page.cost.add_to_table(read_units(page.examined_bytes - earlier_bytes, self.is_consistent));
        Ok((end, last))
    }

    /// The number of items that the limit still allows.
    fn room_in(&self, page: &Page) -> Option<u64> {
        self.limit.map(|limit| (limit - page.examined_count).into())
    }

    fn is_full(&self, page: &Page) -> bool {
        Some(page.examined_count) == self.limit
            || page.examined_bytes >= PAGE_BYTES_MAX
            || page.work_bytes >= WORK_BYTES_MAX
    }

    /// [`Selection::examine`] for the stored form of an item.
    fn examine_stored(&self, stored: &[u8], page: &mut Page) -> Result<(), Error> {
        if self.filter.is_some() || self.projection.is_some() || self.counts_only {
            return self.examine(&Item::decode(stored)?, page);
        }
        let earlier_bytes = page.items.len_bytes();
        let written = Item::write_stored_as_json(stored, page.items.begin_element());
        // A `SELECT` may still answer with the items before a damaged one.
        page.examined_bytes += written.inspect_err(|_| page.items.truncate(earlier_bytes))?;
        page.examined_count += 1;
        page.count += 1;
        Ok(())
    }

    fn examine(&self, item: &Item, page: &mut Page) -> Result<(), Error> {
        let size_bytes = item.size_bytes();
        page.examined_count += 1;
        page.examined_bytes += size_bytes;
        if let Some(filter) = &self.filter {
            page.work_bytes += filter.work_bytes(size_bytes).map_err(Error::invalid)?;
            if !filter.holds(item) {
                return Ok(());
            }
        }
        page.count += 1;
        match &self.projection {
            _ if self.counts_only => {}
            Some(columns) if self.has_columns => page.items.push(&columns_of(columns, item)),
            Some(projection) => page.items.push(&projection.apply(item)),
            None => page.items.push(item),
        }
        Ok(())
    }

    fn answer(&self, page: Page, last: Option<Item>) -> Reply {
        let summary = Summary {
            count: page.count,
            scanned_count: page.examined_count,
            last_evaluated_key: last,
            consumed_capacity: self.capacity.report(&self.table, page.cost),
        };
        if self.counts_only {
            return Reply::of(&summary);
        }
        Reply::of_array("Items", page.items, &summary)
    }
}

/// Where a read of a table continues that has ended like this, after the key `last`.
fn continuation(keys: &KeySchema, end: End, last: Option<Key>) -> Continuation {
    match (end, last) {
        (End::Exhausted, _) | (End::Full, None) => Ok(None),
        (End::Interrupted(error), None) => Err(error),
        // Without its last key, a page would look like the end of the items.
        (End::Interrupted(_) | End::Full, Some(key)) => {
            keys.decode_key(&key.partition, &key.sort).map(Some).ok_or_else(Error::foreign_key)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_that_cannot_be_read_leaves_nothing_in_its_page() {
        let table = TableName::of_items(Some("items".to_owned())).unwrap();
        let selection = PageParameters::default().begin(table, None, None).unwrap();
        let stored = Item::from_json(br#"{"id":{"S":"a"}}"#).unwrap().encode().unwrap();
        let mut page = Page::new();
        selection.examine_stored(&stored, &mut page).unwrap();
        let before = page.items.len_bytes();
        assert!(selection.examine_stored(&stored[..stored.len() - 1], &mut page).is_err());
        assert_eq!((page.items.len_bytes(), page.count), (before, 1));
    }
}
