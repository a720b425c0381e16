//! BatchGetItem: reads of up to 100 keys, several at a time.
//!
//! A key is returned as unprocessed if its read fails, or if the answer has no room for it. The request fails only if no key
//! was read.

use std::collections::{BTreeMap, HashSet};

use futures_util::{StreamExt, stream};
use quoit_client::Key;
use quoit_gateway::{Need, Share};
use quoit_items::json::UncheckedItem;
use quoit_items::{Item, Projection};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::{Found, REPEATED_KEYS, key_to_read};
use crate::capacity::{CapacityRequest, ConsumedCapacity, read_units};
use crate::context::{Context, ItemTable, TIMEOUT};
use crate::error::{Error, refuse_if};
use crate::model::Constraint::{KeysAreTables, LengthAtLeast, LengthAtMost, Required, Terse};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::parameters::ReadParameters;
use crate::reply::{ANSWER_BYTES_FREE, JsonArray, Reply, end_object};
use crate::table_name::TableName;

const KEYS_MAX: usize = 100;
/// Maximum size of the items in an answer, as JSON.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// Maximum number of reads of a batch that are in progress, or wait to be added to the answer.
const READS_IN_FLIGHT: usize = 25;

structure! {
    pub(crate) struct BatchGetItem {
        "RequestItems" tables: BTreeMap<String, KeysAndAttributes> = [Required, KeysAreTables],
        ..capacity: CapacityRequest,
    }
}

structure! {
    pub(crate) struct KeysAndAttributes {
        "Keys" keys: Vec<UncheckedItem> = [Required, LengthAtLeast(1), Terse(&LengthAtMost(KEYS_MAX))],
        ..read: ReadParameters,
    }
}

struct BatchRead {
    parts: Vec<Part>,
    capacity: CapacityRequest,
}

/// The reads in one table.
struct Part {
    table: TableName,
    keys: Vec<Item>,
    projection: Option<Projection>,
    /// As in the request, for the unprocessed keys.
    parameters: ReadParameters,
}

/// The results of a batch so far, by the position of the [`Part`].
struct Results {
    parts: Vec<PartResults>,
    size_bytes: usize,
    memory: Vec<Share>,
}

struct PartResults {
    items: JsonArray,
    /// One flag for each key.
    is_processed: Vec<bool>,
    units: f64,
}

/// The answer without its items.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Summary<'a> {
    unprocessed_keys: BTreeMap<&'a str, Unprocessed<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    consumed_capacity: Vec<ConsumedCapacity<'a>>,
}

/// A [`KeysAndAttributes`] that the client can send again.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Unprocessed<'a> {
    keys: Vec<&'a Item>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes_to_get: Option<&'a Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    projection_expression: Option<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expression_attribute_names: Option<&'a BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consistent_read: Option<bool>,
}

impl Request for BatchGetItem {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        let tables = present(self.tables);
        let count: usize = tables.values().flat_map(|part| &part.keys).map(Vec::len).sum();
        refuse_if! {
            tables.is_empty() => "The requestItems parameter is required for BatchGetItem",
            count > KEYS_MAX => "Too many items requested for the BatchGetItem call",
        }
        let parts = tables.into_iter().map(Part::new).collect::<Result<_, _>>()?;
        Ok(BatchRead { parts, capacity: self.capacity })
    }
}

impl Part {
    fn new((table, request): (String, KeysAndAttributes)) -> Result<Self, Error> {
        request.read.check_styles()?;
        let projection = request.read.parse_projection()?;
        let keys = present(request.keys).into_iter().map(UncheckedItem::check);
        let keys: Vec<Item> = keys.collect::<Result<_, _>>()?;
        refuse_if! {
            keys.iter().collect::<HashSet<_>>().len() < keys.len() => "{REPEATED_KEYS}",
        }
        let table = TableName::of_items(Some(table))?;
        Ok(Self { table, keys, projection, parameters: request.read })
    }

    fn unprocessed(&self, is_processed: &[bool]) -> Option<Unprocessed<'_>> {
        let keys = self.keys.iter().zip(is_processed).filter(|(_, is_processed)| !**is_processed);
        let keys: Vec<_> = keys.map(|(key, _)| key).collect();
        (!keys.is_empty()).then_some(Unprocessed {
            keys,
            attributes_to_get: self.parameters.attributes_to_get.as_ref(),
            projection_expression: self.parameters.projection.as_ref(),
            expression_attribute_names: self.parameters.names.as_ref(),
            consistent_read: self.parameters.is_consistent,
        })
    }
}

impl Operation for BatchRead {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        for part in &self.parts {
            context.check(Need::Read(&part.table.in_record()))?;
        }
        let (mut tables, mut reads) = (Vec::new(), Vec::new());
        for (part_at, part) in self.parts.iter().enumerate() {
            let table = context.readable(&part.table).await?;
            for (key_at, key) in part.keys.iter().enumerate() {
                reads.push((part_at, key_at, key_to_read(&table, key, part.projection.as_ref())?));
            }
            tables.push(table);
        }
        let _room = context.requester.page_room().await?;
        let results = self.read(context, &tables, reads).await?;
        Ok(self.reply(results))
    }
}

impl BatchRead {
    /// Each read has the positions of its part and of its key in that part.
    async fn read(
        &self,
        context: &Context<'_>,
        tables: &[ItemTable],
        reads: Vec<(usize, usize, Key)>,
    ) -> Result<Results, Error> {
        let read = |(part_at, key_at, key): (usize, usize, Key)| async move {
            (part_at, key_at, tables[part_at].0.get(key).await)
        };
        let mut readings = stream::iter(reads).map(read).buffer_unordered(READS_IN_FLIGHT);
        let (mut results, mut failure) = (Results::new(&self.parts), None);
        let deadline = Instant::now() + TIMEOUT;
        while let Ok(Some((part_at, key_at, reading))) = timeout_at(deadline, readings.next()).await
        {
            let part = &self.parts[part_at];
            let found = reading.map_err(Error::from);
            let found = match found.and_then(|it| Found::of(&it, part.projection.as_ref())) {
                Ok(found) => found,
                Err(error) if error.is_temporary() => {
                    failure = Some(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            if let Some(item) = &found.item
                && !results.add(context, part_at, item)
            {
                break;
            }
            let of_part = &mut results.parts[part_at];
            of_part.is_processed[key_at] = true;
            of_part.units += read_units(found.size_bytes, part.parameters.is_consistent());
        }
        if results.parts.iter().any(|part| part.is_processed.contains(&true)) {
            return Ok(results);
        }
        Err(failure.unwrap_or_else(Error::timed_out))
    }

    fn reply(&self, results: Results) -> Reply {
        let mut json = Vec::with_capacity(results.size_bytes);
        json.extend_from_slice(br#"{"Responses":{"#);
        let mut summary =
            Summary { unprocessed_keys: BTreeMap::new(), consumed_capacity: Vec::new() };
        for (position, (part, results)) in self.parts.iter().zip(results.parts).enumerate() {
            let table = part.table.as_given();
            if position > 0 {
                json.push(b',');
            }
            results.items.write_member(&mut json, table);
            let unprocessed = part.unprocessed(&results.is_processed);
            summary.unprocessed_keys.extend(unprocessed.map(|keys| (table, keys)));
            summary.consumed_capacity.extend(self.capacity.report(&part.table, results.units));
        }
        json.push(b'}');
        end_object(&mut json, &summary);
        Reply::of_json(json).holding(results.memory)
    }
}

impl Results {
    fn new(parts: &[Part]) -> Self {
        let of_part = |part: &Part| PartResults {
            items: JsonArray::default(),
            is_processed: vec![false; part.keys.len()],
            units: 0.0,
        };
        Self { parts: parts.iter().map(of_part).collect(), size_bytes: 0, memory: Vec::new() }
    }

    /// Adds an item to the answer, or returns `false` if there is no room. The first item always has room.
    fn add(&mut self, context: &Context<'_>, part_at: usize, item: &Item) -> bool {
        let items = &mut self.parts[part_at].items;
        let before = items.len_bytes();
        items.push(item);
        let added = items.len_bytes() - before;
        if self.size_bytes > 0 && self.size_bytes + added > ANSWER_BYTES_FREE {
            let fits = self.size_bytes + added <= ANSWER_BYTES_MAX;
            match context.requester.reserve(added as u64) {
                Ok(memory) if fits => self.memory.push(memory),
                _ => {
                    items.truncate(before);
                    return false;
                }
            }
        }
        self.size_bytes += added;
        true
    }
}
