//! Query: a page of the items with one partition key of a table or an index, in either direction.

use std::collections::BTreeMap;

use quoit_client::index::{Index, SortRange};
use quoit_items::legacy::{self, Comparison};
use quoit_items::{KeyCondition, SortCondition};

use super::index::{IndexRead, field};
use super::{Continuation, Page, PageParameters, Selection};
use crate::context::{Context, ItemTable};
use crate::error::{Error, refuse_if};
use crate::model::Constraint::{AtLeast, Terse};
use crate::model::{self, structure};
use crate::operation::{Operation, Request};
use crate::parameters::Styles;
use crate::reply::Reply;
use crate::table_name::TableName;

structure! {
    pub(crate) struct Query {
        "KeyConditionExpression" key_condition: String,
        "KeyConditions" key_conditions: BTreeMap<String, Comparison>,
        "QueryFilter" query_filter: BTreeMap<String, Comparison>,
        "ScanIndexForward" is_ascending: bool,
        "Limit" limit: i32 = [Terse(&AtLeast(1))],
        ..page: PageParameters,
    }
}

struct PartitionRead {
    key_condition: KeyCondition,
    is_descending: bool,
    has_legacy_filter: bool,
    selection: Selection,
}

impl Request for Query {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_items(self.page.table.take())?;
        model::check(&self)?;
        self.check_styles()?;
        let has_legacy_filter = self.query_filter.is_some();
        let mut selection = self.page.begin(table, self.limit, self.query_filter)?;
        refuse_if! {
            self.key_condition.is_none() && self.key_conditions.is_none() =>
                "Either the KeyConditions or KeyConditionExpression parameter must be specified in the request.",
        }
        let key_condition = match self.page.parse(&mut selection, self.key_condition.as_deref())? {
            Some(parsed) => parsed,
            None => legacy::key_conditions(self.key_conditions.unwrap_or_default())?,
        };
        if selection.index.is_none() {
            key_condition.check_count()?;
        }
        let is_descending = self.is_ascending == Some(false);
        Ok(PartitionRead { key_condition, is_descending, has_legacy_filter, selection })
    }
}

impl Query {
    fn check_styles(&self) -> Result<(), Error> {
        let page = &self.page;
        let styles = Styles {
            expressions: &[
                ("ProjectionExpression", page.read.projection.is_some()),
                ("FilterExpression", page.filter.is_some()),
                ("KeyConditionExpression", self.key_condition.is_some()),
            ],
            legacy: &[
                ("AttributesToGet", page.read.attributes_to_get.is_some()),
                ("QueryFilter", self.query_filter.is_some()),
                ("ConditionalOperator", page.operator.name.is_some()),
                // AWS had the other expressions before that for keys, so they may be combined with `KeyConditions`.
                ("KeyConditions", self.key_conditions.is_some() && self.key_condition.is_some()),
            ],
            has_names: page.read.names.is_some(),
            has_values: page.values.is_some(),
        };
        styles.check()
    }
}

impl Operation for PartitionRead {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let table = context.readable(&self.selection.table).await?;
        let _room = context.requester.page_room().await?;
        let (index, mut page) = (self.selection.find_index(&table, context).await?, Page::new());
        let last = match index {
            Some(index) => self.read_index(&table, &index, &mut page).await?,
            None => self.read_table(&table, &mut page).await?,
        };
        Ok(self.selection.answer(page, last))
    }
}

impl PartitionRead {
    async fn read_table(&self, table: &ItemTable, page: &mut Page) -> Continuation {
        let (selection, keys) = (&self.selection, table.rules().keys);
        // AWS reports the faults of the start key before those of the filter.
        let start = selection.start_in(&keys)?;
        let range = self.key_condition.range(&keys)?;
        start.as_ref().map(|start| range.check_start(start)).transpose()?;
        let has_one_row = keys.sort.is_none();
        refuse_if! {
            has_one_row && start.is_some() =>
                "The query can return at most one row and cannot be restarted",
        }
        if let Some(filter) = &selection.filter {
            keys.check_query_filter(filter, self.has_legacy_filter)?;
        }
        selection.check_paths(table)?;
        let last = selection.read_range(table, range, self.is_descending, page).await?;
        Ok(last.filter(|_| !has_one_row))
    }

    async fn read_index(&self, table: &ItemTable, index: &Index, page: &mut Page) -> Continuation {
        let read = IndexRead::new(&self.selection, table, index)?;
        let (keys, start) = (&read.index.keys, read.start()?);
        let (values, last) = keys.select(&self.key_condition)?;
        let range = last.map_or(SortRange::All, sort_range);
        let pages = index.query_fields(values.into_iter().map(field), range);
        let position = read.position_in(start, &pages)?;
        if let Some(filter) = &self.selection.filter {
            keys.check_query_filter(filter, self.has_legacy_filter)?;
        }
        read.check_query_filter()?;
        self.selection.check_paths(table)?;
        read.query(pages, position, self.is_descending, page).await
    }
}

fn sort_range(condition: SortCondition<'_>) -> SortRange {
    match condition {
        SortCondition::Between(from, to) => SortRange::Between(from.map(field), to.map(field)),
        SortCondition::Prefix(prefix) => SortRange::Prefix(field(prefix)),
    }
}
