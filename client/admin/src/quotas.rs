//! The quotas of tables, for people and as JSON.

use quoit_ring::{ClusterRecord, Table};
use serde_json::{Value, json};

use crate::command;
use crate::problem::Problem;
use crate::text::{bytes_text, count_of};

/// The limits of a table; `None` if it has none.
pub fn quota_json(Table { quota, .. }: &Table) -> Option<Value> {
    quota.is_set().then(|| json!({ "max_rate": quota.rate_max, "max_bytes": quota.bytes_max, "full": quota.is_full }))
}

/// The same for people: `at most 100 units a second and 1.0 GiB in all replicas`.
pub fn quota_text(Table { quota, .. }: &Table) -> Option<String> {
    let rate = quota.rate_max.map(|rate| format!("{} a second", count_of(rate.get(), "unit")));
    let bytes = quota.bytes_max.map(|bytes| format!("{} in all replicas", bytes_text(bytes.get())));
    quota
        .is_set()
        .then(|| format!("at most {}", Vec::from_iter(rate.into_iter().chain(bytes)).join(" and ")))
}

/// A problem for each table that is full.
pub(crate) fn full_tables(record: &ClusterRecord) -> impl Iterator<Item = Problem> {
    record.tables.iter().filter(|table| table.quota.is_full).map(|Table { name, .. }| {
        Problem::of_cluster(format!("{name} is full, and takes no more data")).remedied(format!(
            "delete data until it is below 95 % of its limit, or run `{} tables alter {name} --max-bytes SIZE`",
            command::client()
        ))
    })
}
