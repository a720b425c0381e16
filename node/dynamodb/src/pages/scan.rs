//! Scan: a page of a whole table, in the order of the ring. Segment i of n is the i-th part of the virtual nodes.

use std::collections::BTreeMap;

use quoit_client::{Key, Table, VnodeIndex};
use quoit_items::legacy::Comparison;
use quoit_items::{KeySchema, KeyType, Number};

use super::{End, INVALID_START, PageParameters, Selection};
use crate::context::Context;
use crate::error::{Error, refuse_if};
use crate::model::Constraint::{AtLeast, AtMost};
use crate::model::{self, structure};
use crate::operation::{Operation, Request};
use crate::parameters::Styles;
use crate::reply::Reply;
use crate::table_name::TableName;

/// Maximum number of keys that are tried for a place in a virtual node. On average, one try for each virtual node of the
/// cluster is needed.
const KEYS_TRIED_MAX: u32 = 1 << 18;

structure! {
    pub(crate) struct Scan {
        "ScanFilter" scan_filter: BTreeMap<String, Comparison>,
        "TotalSegments" segments: i32 = [AtLeast(1), AtMost(1_000_000)],
        "Segment" segment: i32 = [AtLeast(0), AtMost(999_999)],
        "Limit" limit: i32 = [AtLeast(1)],
        ..page: PageParameters,
    }
}

pub(crate) struct TableRead {
    segment: u32,
    segments: u32,
    selection: Selection,
}

impl Request for Scan {
    type Valid = TableRead;

    fn validate(mut self) -> Result<TableRead, Error> {
        let table = TableName::of_items(self.page.table.take())?;
        model::check(&self)?;
        self.check_styles()?;
        let mut selection = self.page.begin(table, self.limit, self.scan_filter)?;
        let segment = self.segment.map_or(0, i32::unsigned_abs);
        let segments = self.segments.map_or(1, i32::unsigned_abs);
        refuse_if! {
            self.segment.is_some() && self.segments.is_none() =>
                "The TotalSegments parameter is required but was not present in the request when Segment \
                 parameter is present",
            self.segment.is_none() && self.segments.is_some() =>
                "The Segment parameter is required but was not present in the request when parameter \
                 TotalSegments is present",
            segment >= segments =>
                "The Segment parameter is zero-based and must be less than parameter TotalSegments: \
                 Segment: {segment} is not less than TotalSegments: {segments}",
        }
        self.page.parse(&mut selection, None)?;
        Ok(TableRead { segment, segments, selection })
    }
}

impl Scan {
    fn check_styles(&self) -> Result<(), Error> {
        let page = &self.page;
        let styles = Styles {
            expressions: &[
                ("ProjectionExpression", page.read.projection.is_some()),
                ("FilterExpression", page.filter.is_some()),
            ],
            legacy: &[
                ("AttributesToGet", page.read.attributes_to_get.is_some()),
                ("ScanFilter", self.scan_filter.is_some()),
                ("ConditionalOperator", page.operator.name.is_some()),
            ],
            has_names: page.read.names.is_some(),
            has_values: page.values.is_some(),
        };
        styles.check()
    }
}

impl Operation for TableRead {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let selection = &self.selection;
        let table = context.readable(&selection.table).await?;
        selection.refuse_index(&table)?;
        selection.check_paths(&table)?;
        let (keys, table) = (table.rules().keys, &table.0);
        let start = self.start_key(table, &keys)?;
        let first = start.as_ref().map(|start| table.vnode_of(&start.partition));
        let mut pages = table.export_part(self.segment, self.segments, start);
        if let Some(limit) = selection.limit {
            pages = pages.page_items(limit);
        }
        let (mut page, end) = selection.fill(&keys, &mut pages).await?;
        if matches!(end, End::Interrupted(_)) && page.last.is_none() {
            // Only empty virtual nodes were read. The next request must not begin with them again, or it may never get
            // further. A key in the virtual node of the start key will not do: it could lie before that key.
            let finished = pages.finished_vnodes().filter(|vnode| Some(*vnode) > first);
            page.last = finished.and_then(|vnode| key_in(table, &keys, vnode));
            page.last.take_if(|key| table.part_of(&key.partition, self.segments) != self.segment);
        }
        selection.reply(&keys, page, end)
    }
}

impl TableRead {
    fn start_key(&self, table: &Table, keys: &KeySchema) -> Result<Option<Key>, Error> {
        let Self { segment, segments, selection } = self;
        let Some(start) = &selection.start else { return Ok(None) };
        let start = keys.encode_key(start);
        let start = start.map_err(|error| Error::invalid(format!("{INVALID_START}: {error}")))?;
        refuse_if! {
            table.part_of(&start.partition, *segments) != *segment =>
                "{INVALID_START}: Invalid ExclusiveStartKey. Please use ExclusiveStartKey with correct Segment. \
                 TotalSegments: {segments} Segment: {segment}",
        }
        Ok(Some(start.into()))
    }
}

/// Makes up a key of the table that belongs to this virtual node.
fn key_in(table: &Table, keys: &KeySchema, vnode: VnodeIndex) -> Option<Key> {
    let bytes_of = |key_type: KeyType, number: u32| match key_type {
        KeyType::Number => Number::from(number).key_bytes(),
        KeyType::String | KeyType::Binary => number.to_string().into_bytes(),
    };
    let mut partitions =
        (0..KEYS_TRIED_MAX).map(|number| bytes_of(keys.partition.key_type, number));
    let partition = partitions.find(|partition| table.vnode_of(partition) == vnode)?;
    let sort = keys.sort.as_ref().map(|sort| bytes_of(sort.key_type, 0)).unwrap_or_default();
    Some(Key { partition: partition.into(), sort: sort.into() })
}
