//! The size of each table, and the request rates of the tables and of the parts of the ring.
//!
//! Nodes count requests since their start. A rate is the difference between the counters of two overviews, divided by
//! the difference between the node's uptimes. So neither a late answer nor a restart causes a false peak.

use std::collections::BTreeMap;

use quoit_client::TableSizes;
use quoit_protocol::status::{NodeStatus, RING_PARTS, ring_part_counter, table_counter};
use quoit_ring::{ClusterRecord, NodeId, Table};
use serde_json::{Value, json};

use crate::put_size;

/// Maximum number of tables that are shown, the largest first.
const TABLES_SHOWN_MAX: usize = 100;

/// The counters of the last overview, with which the next overview is compared.
#[derive(Debug, Default)]
pub struct Load {
    previous: BTreeMap<NodeId, Counters>,
}

/// The counters of a node, and its uptime when they were read.
#[derive(Debug)]
struct Counters {
    uptime_ms: u64,
    by_name: BTreeMap<String, u64>,
}

/// Requests per second of all nodes together since the last overview, by the name of the counter.
struct Rates {
    per_second: BTreeMap<String, f64>,
    /// `false` for the first overview, which has none to compare with.
    is_known: bool,
}

impl Load {
    /// Adds an overview. Returns the fields `tables` and `ring_load` of the web page's document.
    pub fn note(
        &mut self,
        record: &ClusterRecord,
        answers: &BTreeMap<NodeId, NodeStatus>,
    ) -> (Value, Value) {
        let rates = self.rates(answers);
        let sizes = TableSizes::of(record, answers);
        let mut tables: Vec<&Table> = record.tables.iter().collect();
        tables.sort_by_key(|table| {
            std::cmp::Reverse(sizes.with_chunks(table).map(|size| size.bytes))
        });
        let shown = tables.into_iter().take(TABLES_SHOWN_MAX);
        let tables = shown.map(|table| table_json(record, table, &sizes, &rates)).collect();
        let parts = (0..RING_PARTS).map(|part| rates.of(&ring_part_counter(part)));
        (tables, parts.collect())
    }

    fn rates(&mut self, answers: &BTreeMap<NodeId, NodeStatus>) -> Rates {
        let mut rates = Rates { per_second: BTreeMap::new(), is_known: false };
        let mut current = BTreeMap::new();
        for (node, status) in answers {
            let now = Counters {
                uptime_ms: status.uptime_ms,
                by_name: status.counters.iter().cloned().collect(),
            };
            // A node that has restarted counts from 0 again. It is compared from the next overview on.
            let previous = self.previous.get(node);
            let previous = previous.filter(|previous| previous.uptime_ms < now.uptime_ms);
            if let Some(previous) = previous {
                rates.is_known = true;
                let seconds = (now.uptime_ms - previous.uptime_ms) as f64 / 1_000.0;
                for (name, count) in &now.by_name {
                    let known = previous.by_name.get(name).copied().unwrap_or(0);
                    let rate = count.saturating_sub(known) as f64 / seconds;
                    *rates.per_second.entry(name.clone()).or_default() += rate;
                }
            }
            current.insert(*node, now);
        }
        self.previous = current;
        rates
    }
}

impl Rates {
    /// The rate of a counter with one decimal; `None` for the first overview.
    fn of(&self, counter: &str) -> Option<f64> {
        let rate = self.per_second.get(counter).copied().unwrap_or(0.0);
        self.is_known.then_some((10.0 * rate).round() / 10.0)
    }
}

/// The row of a table. It has no size if none of the table's replicas has answered.
fn table_json(record: &ClusterRecord, table: &Table, sizes: &TableSizes, rates: &Rates) -> Value {
    let mut shown = json!({
        "table": table.name,
        "n": table.replicas_max(),
        "policy": table.options.policy.to_string(),
        "reads_per_second": rates.of(&table_counter(table.id, false)),
        "writes_per_second": rates.of(&table_counter(table.id, true)),
    });
    if record.is_separate() {
        shown["replicas"] = table.replicas_text().into();
    }
    if let Some(size) = sizes.with_chunks(table) {
        put_size(&mut shown, size);
    }
    shown
}

#[cfg(test)]
mod tests {
    use quoit_protocol::status::TableStatus;
    use quoit_ring::assignment::initial_record;
    use quoit_ring::{ClusterId, Epoch, RingKey, TableId, TableOptions, VnodeCount};

    use super::*;
    use crate::sample;

    /// Three members, and the table `carts` with three replicas.
    fn record() -> ClusterRecord {
        let members = (1..=3).map(sample::member).collect();
        let vnodes = VnodeCount::new(64).unwrap();
        let mut record = initial_record(ClusterId(1), RingKey(1, 2), vnodes, 3, members).unwrap();
        let options = TableOptions::default();
        record.tables.push(Table::new(TableId(1), "carts", options));
        record
    }

    /// A node that holds 30 keys and has counted this number of writes, all in the last part of the ring.
    fn status(id: u64, uptime_ms: u64, writes: u64) -> (NodeId, NodeStatus) {
        let counters = [table_counter(TableId(1), true), ring_part_counter(RING_PARTS - 1)];
        let status = NodeStatus {
            epoch: Epoch(1),
            uptime_ms,
            tables: vec![TableStatus {
                table: TableId(1),
                live_keys: 30,
                tombstones: 0,
                bytes: 3_000,
            }],
            counters: counters.map(|name| (name, writes)).to_vec(),
            replica_vnodes: 64,
            ..sample::status(id, &[])
        };
        (NodeId(id), status)
    }

    #[test]
    fn rates_are_differences_over_the_nodes_own_time() {
        let (record, mut load) = (record(), Load::default());
        let (tables, parts) =
            load.note(&record, &[status(1, 1_000, 500), status(2, 900, 7)].into());
        assert_eq!((&tables[0]["writes_per_second"], &parts[63]), (&Value::Null, &Value::Null));
        // Node 2 has restarted: what it has counted since is not compared with what it had counted before.
        let later = [status(1, 3_000, 525), status(2, 100, 5)].into();
        let (tables, parts) = load.note(&record, &later);
        assert_eq!(tables[0]["writes_per_second"], 12.5);
        assert_eq!(tables[0]["reads_per_second"], 0.0);
        assert_eq!((&parts[0], &parts[63]), (&json!(0.0), &json!(12.5)));
    }

    #[test]
    fn a_table_does_not_shrink_when_a_node_is_down() {
        let (record, mut load) = (record(), Load::default());
        for up in [3, 2, 1] {
            let answers = (1..=up).map(|id| status(id, 1_000, 0)).collect();
            let (tables, _) = load.note(&record, &answers);
            let shown = &tables[0];
            assert_eq!((&shown["table"], &shown["n"]), (&json!("carts"), &json!(3)));
            assert_eq!(shown["live_keys_estimate"], 30, "{up} nodes answer");
            assert_eq!(shown["bytes_estimate"], 3_000, "{up} nodes answer");
        }
        let (tables, _) = load.note(&record, &BTreeMap::new());
        assert_eq!(tables[0]["live_keys_estimate"], Value::Null);
    }

    #[test]
    fn a_table_does_not_shrink_while_a_node_is_refilled() {
        let keys = |answers: &BTreeMap<NodeId, NodeStatus>| {
            TableSizes::of(&record(), answers).get(TableId(1)).map(|size| size.live_keys)
        };
        for (state, recovering_vnodes) in [("degraded", 64), ("starting", 0)] {
            let (node, mut wiped) = status(3, 1_000, 0);
            wiped.tables[0].live_keys = 6;
            let wiped = (node, NodeStatus { state: state.into(), recovering_vnodes, ..wiped });
            assert_eq!(keys(&[status(1, 1_000, 0), wiped.clone()].into()), Some(30), "{state}");
            assert_eq!(keys(&[wiped].into()), Some(6), "no other replica answers");
        }
    }

    #[test]
    fn each_table_is_estimated_from_the_replicas_of_its_own_n() {
        // n1 is the only replica of the second table, and one of three replicas of the first.
        let mut record = record();
        record.owners.iter_mut().for_each(|row| *row = vec![0, 1, 2]);
        let alone = TableOptions { replication: 1, ..TableOptions::default() };
        record.tables.push(Table::new(TableId(2), "alone", alone));
        let (node, mut first) = status(1, 1_000, 0);
        first.tables.push(TableStatus {
            table: TableId(2),
            live_keys: 7,
            tombstones: 1,
            bytes: 70,
        });
        let keys = |answer: (NodeId, NodeStatus)| {
            let sizes = TableSizes::of(&record, &[answer].into());
            [1, 2].map(|id| sizes.get(TableId(id)).map(|size| size.live_keys))
        };
        assert_eq!(keys((node, first)), [Some(30), Some(7)]);
        assert_eq!(keys(status(2, 1_000, 0)), [Some(30), None]);
    }
}
