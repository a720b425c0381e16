//! The JSON forms of keys, values, nodes and tables, which are the same for the commands and the HTTP API.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quoit_client::{Key, TableSize};
use quoit_ring::{Member, NodeId, Table};
use serde_json::{Map, Value, json};

/// Returns a key as JSON. An empty sort key is left out.
pub(crate) fn key_json(key: &Key) -> Map<String, Value> {
    let mut object = Map::new();
    put_bytes(&mut object, "key", &key.partition);
    if !key.sort.is_empty() {
        put_bytes(&mut object, "sort", &key.sort);
    }
    object
}

/// The ids of nodes as a JSON array: `["n1", "n3"]`.
pub fn nodes_json<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Value {
    nodes.into_iter().map(NodeId::to_string).collect()
}

/// A node that holds a key, as `quoit ring KEY --json` and the HTTP API show it.
pub fn holder_json(member: &Member) -> Value {
    json!({
        "node": member.id.to_string(),
        "address": member.address.to_string(),
        "datacenter": member.zone.datacenter,
        "rack": member.zone.rack,
    })
}

/// Returns the number of replicas in each datacenter, as JSON; `None` unless datacenters count separately.
pub fn datacenters_json(table: &Table) -> Option<Value> {
    let numbers =
        table.datacenters.iter().map(|(name, replicas)| (name.clone(), (*replicas).into()));
    let numbers: Map<String, Value> = numbers.collect();
    (!numbers.is_empty()).then_some(Value::Object(numbers))
}

/// Adds bytes to a JSON object: valid UTF-8 as text under `name`, anything else in base64 under `name_base64`.
pub fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => object.insert(format!("{name}_base64"), STANDARD.encode(bytes).into()),
    };
}

/// Returns the fields with which the JSON object of a table states its size.
pub fn size_json(size: TableSize) -> Map<String, Value> {
    let fields = [
        ("live_keys_estimate", size.live_keys),
        ("tombstones_estimate", size.tombstones),
        ("bytes_estimate", size.bytes),
    ];
    fields.into_iter().map(|(name, figure)| (name.to_owned(), figure.into())).collect()
}

/// Adds the fields of [`size_json`] to the JSON object of a table.
pub fn put_size(table: &mut Value, size: TableSize) {
    for (name, figure) in size_json(size) {
        table[name] = figure;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_utf_8_are_written_in_base64() {
        let mut object = Map::new();
        put_bytes(&mut object, "value", "é".as_bytes());
        put_bytes(&mut object, "key", b"\xff\x00");
        assert_eq!(Value::Object(object).to_string(), r#"{"key_base64":"/wA=","value":"é"}"#);
    }
}
