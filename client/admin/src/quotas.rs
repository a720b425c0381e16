//! The quotas of tables and prefixes, for people and as JSON.

use std::collections::BTreeSet;

use quoit_ring::{ClusterRecord, Quota, Table};
use serde_json::{Value, json};

use crate::command;
use crate::problem::Problem;
use crate::text::{bytes_text, count_of};

/// The limits of a table, and under `prefixes` those that it shares with others; `None` if it has neither.
pub fn quota_json(table: &Table) -> Option<Value> {
    let mut object = limits_json(table.own_quota());
    object["full"] = table.quota.is_full.into();
    if !table.prefix_quotas().is_empty() {
        let shared = table.prefix_quotas().iter();
        object["prefixes"] = shared.map(|(prefix, it)| prefix_quota_json(prefix, *it)).collect();
    }
    table.quota.is_set().then_some(object)
}

/// The limits of all tables with a prefix together.
pub fn prefix_quota_json(prefix: &str, quota: Quota) -> Value {
    let mut object = limits_json(quota);
    object["prefix"] = prefix.into();
    object
}

fn limits_json(quota: Quota) -> Value {
    json!({ "max_rate": quota.rate_max, "max_bytes": quota.bytes_max, "full": quota.is_full })
}

/// The limits of a table and of its prefixes for people; `None` if there are none.
pub fn quota_text(table: &Table) -> Option<String> {
    let shared = table.prefix_quotas().iter().filter_map(|(prefix, quota)| {
        Some(format!("with the other tables {prefix} {}", limits_text(*quota)?))
    });
    let all = Vec::from_iter(limits_text(table.own_quota()).into_iter().chain(shared));
    (!all.is_empty()).then(|| all.join("; "))
}

/// One quota for people: `at most 100 units a second and 1.0 GiB in all replicas`. `None` if it has no limit.
pub fn limits_text(quota: Quota) -> Option<String> {
    let rate = quota.rate_max.map(|rate| format!("{} a second", count_of(rate.get(), "unit")));
    let bytes = quota.bytes_max.map(|bytes| format!("{} in all replicas", bytes_text(bytes.get())));
    quota
        .is_set()
        .then(|| format!("at most {}", Vec::from_iter(rate.into_iter().chain(bytes)).join(" and ")))
}

/// A problem for each table and each prefix that is full.
pub(crate) fn full_tables(record: &ClusterRecord) -> impl Iterator<Item = Problem> {
    let problem = |what: String, command: String| {
        Problem::of_cluster(what).remedied(format!(
            "delete data until it is below 95 % of its limit, or run `{} {command} --max-bytes SIZE`",
            command::client()
        ))
    };
    let tables = record.tables.iter().filter(|table| table.own_quota().is_full);
    let tables = tables.map(move |Table { name, .. }| {
        problem(format!("{name} is full, and takes no more data"), format!("tables alter {name}"))
    });
    let shared = record.tables.iter().flat_map(Table::prefix_quotas);
    let prefixes = BTreeSet::from_iter(shared.filter(|it| it.1.is_full).map(|it| &it.0));
    tables.chain(prefixes.into_iter().map(move |prefix| {
        let what = format!("the tables {prefix} are full together, and take no more data");
        problem(what, format!("access quota '{prefix}'"))
    }))
}
