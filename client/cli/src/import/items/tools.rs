//! The forms in which other tools of AWS hold items.
//!
//! | object | written for or by |
//! |---|---|
//! | `{"TABLE": [{"PutRequest": {"Item": ITEM}}]}`, also inside `RequestItems` | `aws dynamodb batch-write-item` |
//! | `{"DataModel": [{"TableName": ..., "TableData": [ITEM], "TableFacets": [{"TableData": [ITEM]}]}]}` | NoSQL Workbench |
//! | an item whose types are written `s`, `nS`, `bOOL` and so on | Data Pipeline, and the connector of EMR |

use std::collections::{BTreeMap, HashSet};

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::unfit;
use crate::import::malformed::Malformed;

/// The objects of one table in a file that may have several tables.
pub(super) struct Contained<'a> {
    /// Items, or requests that have an item.
    pub(super) objects: Vec<&'a str>,
    /// A sentence about the other tables, if there are any.
    pub(super) left_out: Option<String>,
}

type Tables<'a> = BTreeMap<String, Vec<&'a RawValue>>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document<'a> {
    #[serde(borrow)]
    request_items: Option<Tables<'a>>,
    #[serde(borrow)]
    data_model: Option<Vec<Modelled<'a>>>,
}

/// A table of a model, or one of its facets.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Modelled<'a> {
    #[serde(default)]
    table_name: String,
    #[serde(default, borrow)]
    table_data: Vec<&'a RawValue>,
    #[serde(default, borrow)]
    table_facets: Vec<Modelled<'a>>,
}

/// The objects of the only table in a batch or a model, or else those of `table`. `None` if the object is neither.
pub(super) fn contained<'a>(
    object: &'a [u8],
    table: &str,
) -> Option<Result<Contained<'a>, Malformed>> {
    let mut tables = match serde_json::from_slice::<Document<'a>>(object) {
        Ok(Document { data_model: Some(model), .. }) => model.into_iter().map(of_model).collect(),
        Ok(Document { request_items: Some(tables), .. }) => tables,
        _ => serde_json::from_slice::<Tables<'a>>(object).ok().filter(has_requests)?,
    };
    let own = if tables.len() == 1 { tables.pop_first() } else { tables.remove_entry(table) };
    let others = Vec::from_iter(tables.into_keys()).join(", ");
    Some(match own {
        Some((_, objects)) => Ok(Contained {
            objects: objects.into_iter().map(RawValue::get).collect(),
            left_out: (!others.is_empty())
                .then(|| format!("the file's other tables are left out: {others}")),
        }),
        None => Err(unfit(format_args!(
            "it is a model of Workbench or a batch of PutRequests, and has the tables [{others}]: name one with --table"
        ))),
    })
}

fn has_requests(tables: &Tables<'_>) -> bool {
    tables.values().flatten().any(|it| it.get().contains("Request\""))
}

/// Several facets may show the same item.
fn of_model(table: Modelled<'_>) -> (String, Vec<&RawValue>) {
    let of_facets = table.table_facets.into_iter().flat_map(|facet| facet.table_data);
    let mut seen = HashSet::new();
    let is_new = |item: &&RawValue| {
        serde_json::from_str::<Value>(item.get()).map_or(true, |it| seen.insert(it.to_string()))
    };
    (table.table_name, table.table_data.into_iter().chain(of_facets).filter(is_new).collect())
}

/// An item of Data Pipeline as DynamoDB JSON. `None` if the object is no such item.
pub(super) fn of_pipeline(object: &[u8]) -> Option<String> {
    Some(attributes(serde_json::from_slice(object).ok()?)?.to_string())
}

fn attributes(members: Value) -> Option<Value> {
    let Value::Object(members) = members else { return None };
    members.into_iter().map(|(name, value)| Some((name, typed(value)?))).collect()
}

fn typed(value: Value) -> Option<Value> {
    let Value::Object(members) = value else { return None };
    let convert = |(kind, content): (String, Value)| {
        Some(match (kind.as_str(), content) {
            ("m", members) => ("M".to_owned(), attributes(members)?),
            ("l", Value::Array(list)) => {
                ("L".to_owned(), list.into_iter().map(typed).collect::<Option<_>>()?)
            }
            ("nULLValue" | "nULL", content) => ("NULL".to_owned(), content),
            ("s" | "n" | "b" | "sS" | "nS" | "bS" | "bOOL", content) => {
                (kind.to_uppercase(), content)
            }
            _ => return None,
        })
    };
    members.into_iter().map(convert).collect::<Option<Map<_, _>>>().map(Value::Object)
}
