//! Query: a page of the items with one partition key of a table or an index, in either direction.

use std::collections::BTreeMap;

use quoit_client::ScanRange;
use quoit_client::index::{FieldValue, Index, SortRange};
use quoit_items::legacy::{self, Comparison};
use quoit_items::{
    AttributeValue, Item, KeyAttribute, KeyBytes, KeyCondition, KeyRange, KeySchema, SortCondition,
};

use super::index::{IndexRead, Start};
use super::{End, INVALID_START, Page, PageParameters, Selection};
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

pub(crate) struct PartitionRead {
    key_condition: KeyCondition,
    is_descending: bool,
    has_legacy_filter: bool,
    selection: Selection,
}

impl Request for Query {
    type Valid = PartitionRead;

    fn validate(mut self) -> Result<PartitionRead, Error> {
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
        let selection = &self.selection;
        let table = context.readable(&selection.table).await?;
        if let Some(index) = selection.find_index(&table).await? {
            return self.read_index(&table, &index).await;
        }
        let keys = table.rules().keys;
        let KeyRange { partition, from, to } = self.remaining_range(&keys)?;
        if let Some(filter) = &selection.filter {
            keys.check_query_filter(filter, self.has_legacy_filter)?;
        }
        selection.check_paths(&table)?;
        if to.as_ref().is_some_and(|to| *to <= from) {
            return selection.reply(&keys, Page::default(), End::Exhausted);
        }
        let limit = selection.limit.map(u64::from);
        let range = ScanRange { from: from.into(), to: to.map(Into::into), limit };
        let pages = table.0.scan(partition, range);
        let mut pages = if self.is_descending { pages.descending() } else { pages };
        let (page, end) = selection.fill(&keys, &mut pages).await?;
        selection.reply(&keys, page, end)
    }
}

impl PartitionRead {
    async fn read_index(&self, table: &ItemTable, index: &Index) -> Result<Reply, Error> {
        let read = IndexRead::new(&self.selection, table, index)?;
        let (keys, start) = (&read.index.keys, read.start()?);
        let range = self.key_condition.range(keys)?;
        let (partition, sort) = self.key_condition.values(keys)?;
        let pages = index.query(field(partition), sort.map_or(SortRange::All, sort_range));
        let position = start.as_ref().map(|start| read.position_of(start, &pages)).transpose()?;
        if let Some(Start::Keys(start)) = start {
            let bytes = |key: &KeyAttribute| key.key_type.encode(start.get(&key.name)?);
            let [partition, sort] = [Some(&keys.partition), keys.sort.as_ref()]
                .map(|key| key.and_then(bytes).unwrap_or_default());
            range.check_start(&KeyBytes { partition, sort })?;
        }
        read.check_query_filter(self.has_legacy_filter)?;
        self.selection.check_paths(table)?;
        let pages = if self.is_descending { pages.descending() } else { pages };
        let mut pages = read.prepared(pages, position.clone());
        let (page, end) = read.fill(&mut pages).await?;
        read.reply(page, end, || {
            pages.position().filter(|it| Some(*it) != position.as_ref()).cloned()
        })
    }

    /// The keys that fulfil the condition and come after the start key.
    fn remaining_range(&self, keys: &KeySchema) -> Result<KeyRange, Error> {
        let start =
            self.selection.start.as_ref().map(|start| start_key(keys, start)).transpose()?;
        let mut range = self.key_condition.range(keys)?;
        if let Some(start) = start {
            range.check_start(&start)?;
            match self.is_descending {
                true => range.to = Some(start.sort),
                false => range.from = [start.sort, vec![0]].concat(),
            }
        }
        Ok(range)
    }
}

fn sort_range(condition: SortCondition<'_>) -> SortRange {
    match condition {
        SortCondition::Between(from, to) => SortRange::Between(from.map(field), to.map(field)),
        SortCondition::Prefix(prefix) => SortRange::Prefix(field(prefix)),
    }
}

fn field(value: &AttributeValue) -> FieldValue {
    FieldValue::of_attribute(value).expect("the value has the type of its key")
}

fn start_key(keys: &KeySchema, start: &Item) -> Result<KeyBytes, Error> {
    let has_keys = keys.attributes().all(|key| start.get(&key.name).is_some());
    refuse_if! {
        !has_keys || start.len() != keys.attributes().count() => "{INVALID_START}",
    }
    Ok(keys.encode_key(start)?)
}
