//! The current activity of the whole cluster, combined from the status of each member. `quoit top` and the web
//! page of a node show it.
//!
//! Rates are the sum over all nodes. Response times are those of the slowest node, because percentiles of
//! several nodes cannot be combined, and the slowest node is the one that clients notice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quoit_client::Client;
use quoit_protocol::activity::{
    Activity, CostlyPartitions, LargeSet, OperationActivity, ShownKey, ShownPartition, SlowKey,
};
use quoit_protocol::status::{DISK_SIZE_BYTES, KEYS_WITHHELD, NodeStatus, TableStatus};
use quoit_ring::{ClusterRecord, NodeId, TableId};
use serde_json::{Map, Value, json};

use crate::hints;
use crate::json::{key_json, nodes_json};
use crate::members::KnownChanges;
use crate::notation::{Notation, written_index_partition};
use crate::shares::{Share, share_json, shares};
use crate::status::{BackupState, ClusterView};

/// Maximum length of each list of keys or partitions for the whole cluster.
const KEYS_MAX: usize = 20;

/// The state and activity of the whole cluster at one moment.
pub struct ClusterOverview {
    /// The answers from which the other fields are computed.
    pub view: ClusterView,
    /// The rates and response times of each kind of request.
    pub operations: Vec<OperationActivity>,
    /// The same for the recent operations of APIs such as DynamoDB's. `operations` counts the requests that they cause.
    pub api_operations: Vec<OperationActivity>,
    /// The hot keys, the most requested one first.
    pub hot_keys: Vec<HotKeyRow>,
    /// The large sibling sets, the largest one first.
    pub large_sets: Vec<LargeSet>,
    /// The slow requests, the slowest one first.
    pub slow_keys: Vec<SlowKeyRow>,
    /// The large partitions and the reads of many dead rows, each the worst one first.
    pub partitions: CostlyPartitions,
}

/// A key that is requested often, with its rates over all nodes.
pub struct HotKeyRow {
    /// The key, with its table and virtual node.
    pub key: ShownKey,
    /// Number of reads and writes in a second.
    pub per_second: u64,
    /// Number of writes in a second.
    pub writes_per_second: u64,
    /// The nodes that coordinate the requests.
    pub nodes: Vec<NodeId>,
}

/// A slow request, and its key.
pub struct SlowKeyRow {
    /// The request, as its coordinator reports it.
    pub slow: SlowKey,
    /// The node that coordinated the request.
    pub node: NodeId,
}

impl ClusterOverview {
    /// Asks all members at the same time. A member that does not answer within `patience` is shown as silent.
    ///
    /// A caller that fetches several overviews passes the same `changes` each time. Then the cluster record is fetched
    /// only after it has changed.
    pub async fn fetch(client: &Client, patience: Duration, changes: &mut KnownChanges) -> Self {
        let (view, _) = ClusterView::ask_activity(client, patience).await;
        Self::of(changes.add_to(view, client, patience).await)
    }

    pub(crate) fn of(view: ClusterView) -> Self {
        let reported =
            view.answers.iter().filter_map(|(id, it)| Some((*id, *it.activity.clone()?)));
        let mut activities: Vec<(NodeId, Activity)> = reported.collect();
        activities.iter_mut().for_each(|(_, activity)| write_keys(activity, &view.record));
        let (mut api_operations, operations): (Vec<_>, _) =
            operations(&activities).into_iter().partition(OperationActivity::is_of_api);
        api_operations.sort_by(|one, other| one.name.cmp(&other.name));
        let (hot_keys, large_sets) = (hot_keys(&activities), large_sets(&activities));
        let slow_keys = slow_keys(&activities);
        let partitions = partitions(&activities);
        Self { view, operations, api_operations, hot_keys, large_sets, slow_keys, partitions }
    }

    /// Shows members that did not answer as in `earlier`, unless no other member reaches them either.
    ///
    /// For callers that fetch an overview every second: a busy member may miss one, which is no problem to report.
    #[must_use]
    pub fn with_earlier_answers(self, earlier: &BTreeMap<NodeId, NodeStatus>) -> Self {
        let mut view = self.view;
        let is_late = |node: &NodeId| view.silent.contains_key(node) && !view.is_down(*node);
        let late: Vec<NodeId> = earlier.keys().copied().filter(is_late).collect();
        for node in late {
            view.silent.remove(&node);
            view.answers.insert(node, earlier[&node].clone());
        }
        Self::of(view)
    }

    /// Whether the role of this client may see keys. Otherwise the lists of keys are empty, whatever the nodes do.
    pub fn shows_keys(&self) -> bool {
        self.view.answers.values().all(|status| status.counter(KEYS_WITHHELD).is_none())
    }

    /// Returns the cluster record that the members were taken from.
    pub fn record(&self) -> &ClusterRecord {
        &self.view.record
    }

    /// Returns the status of each member that answered.
    pub fn answers(&self) -> &BTreeMap<NodeId, NodeStatus> {
        &self.view.answers
    }

    /// Whether any node has sent the changes of members. Otherwise the overview shows none, although members may be
    /// joining or leaving.
    pub fn knows_changes(&self) -> bool {
        self.view.changes.is_known()
    }

    /// Returns how many replicas still have to move in each of
    /// [`RING_PARTS`](quoit_protocol::status::RING_PARTS) equal parts of the ring.
    pub fn moves_by_part(&self) -> Vec<u64> {
        self.view.changes.moves_by_part(self.record().vnodes)
    }

    /// Returns the overview as JSON, for programs and for the web page.
    pub fn json(&self) -> Value {
        let record = self.record();
        // A client's record lacks retired tables. So this is the list of the others, and not that of the hidden ones.
        let visible = record.visible_tables().map(|table| table.id).collect();
        let nodes = record.members.iter().zip(shares(record));
        let nodes: Vec<Value> =
            nodes.map(|(member, share)| self.node_json(member, &share, &visible)).collect();
        let hot_keys = self.hot_keys.iter().map(|hot| {
            let mut row = self.key_json(&hot.key);
            row.insert("per_second".into(), hot.per_second.into());
            row.insert("writes_per_second".into(), hot.writes_per_second.into());
            row.insert("nodes".into(), nodes_json(&hot.nodes));
            Value::Object(row)
        });
        let large_sets = self.large_sets.iter().map(|set| {
            let mut row = self.key_json(&set.key);
            row.insert("siblings".into(), set.siblings.into());
            row.insert("bytes".into(), set.bytes.into());
            row.insert("age_ms".into(), set.age_ms.into());
            Value::Object(row)
        });
        let slow_keys = self.slow_keys.iter().map(|row| {
            let mut shown = self.key_json(&row.slow.key);
            shown.insert("operation".into(), row.operation().into());
            shown.insert("took_us".into(), row.slow.took_us.into());
            shown.insert("age_ms".into(), row.slow.age_ms.into());
            shown.insert("node".into(), row.node.to_string().into());
            Value::Object(shown)
        });
        let large_partitions = self.partitions.large.iter().map(|large| {
            let mut row = self.partition_json(&large.partition);
            row.insert("rows".into(), large.rows.into());
            row.insert("bytes".into(), large.bytes.into());
            Value::Object(row)
        });
        let dead_row_reads = self.partitions.dead_row_reads.iter().map(|read| {
            let mut row = self.partition_json(&read.partition);
            row.insert("is_export".into(), read.is_export.into());
            row.insert("dead_rows".into(), read.dead_rows.into());
            row.insert("age_ms".into(), read.age_ms.into());
            Value::Object(row)
        });
        let problems: Vec<Value> =
            self.view.problems().iter().map(crate::problem::Problem::json).collect();
        json!({
            "cluster": record.cluster.to_string(),
            "epoch": record.epoch.0,
            "vnode_count": record.vnodes.get(),
            "problems": problems,
            "operations": operations_json(&self.operations),
            "api_operations": operations_json(&self.api_operations),
            "nodes": nodes,
            "hot_keys": self.shows_keys().then(|| Vec::from_iter(hot_keys)),
            "large_sets": self.shows_keys().then(|| Vec::from_iter(large_sets)),
            "slow_keys": self.shows_keys().then(|| Vec::from_iter(slow_keys)),
            "large_partitions": self.shows_keys().then(|| Vec::from_iter(large_partitions)),
            "dead_row_reads": self.shows_keys().then(|| Vec::from_iter(dead_row_reads)),
            "hints": self.hints_json(),
            "exchanges": self.exchanges_json(),
            "changes": self.view.changes_json(),
            "backups": self.view.backups().as_ref().map(BackupState::json),
            "tracked_tables": self.view.tracked_tables_json(),
            "jobs": self.view.jobs_json(),
        })
    }

    /// The bytes of the `hidden` tables count as the node's data. Their keys are no keys of users.
    fn node_json(
        &self,
        member: &quoit_ring::Member,
        share: &Share,
        visible: &BTreeSet<TableId>,
    ) -> Value {
        let status = self.view.answers.get(&member.id);
        let measured = self.measured(member.id);
        let key_sum = |of: fn(&TableStatus) -> u64| {
            Some(
                status?.tables.iter().filter(|it| visible.contains(&it.table)).map(of).sum::<u64>(),
            )
        };
        let operations = |of_api: bool| {
            let all = measured?.operations.iter();
            Some(operations_json(all.filter(|operation| operation.is_of_api() == of_api)))
        };
        let mut node = share_json(member, share);
        let now = json!({
            "name": self.view.changes.names.name_of(member.id),
            "host": self.view.changes.names.host_of(member.id),
            "state": self.view.state(member.id),
            "up": status.is_some(),
            "silence": self.view.silent.get(&member.id),
            "version": status.map(|status| &status.version),
            "uptime_ms": status.map(|status| status.uptime_ms),
            "epoch": status.map(|status| status.epoch.0),
            "recovering_vnodes": status.map(|status| status.recovering_vnodes),
            "scrub_permille": status.map(|status| status.scrub.permille),
            "live_keys": key_sum(|table| table.live_keys),
            "tombstones": key_sum(|table| table.tombstones),
            "data_bytes": status.map(|status| status.tables.iter().map(|it| it.bytes).sum::<u64>()),
            "disk_bytes": status.map(|status| status.storage.disk_bytes),
            "disk_free_bytes": status.and_then(quoit_client::NodeStatus::disk_free_bytes),
            "disk_size_bytes": status.and_then(|status| status.counter(DISK_SIZE_BYTES)),
            "memory_bytes": status.map(|status| status.storage.memory_bytes),
            "resident_bytes": measured.map(|measured| measured.resident_bytes),
            "clients": measured.map(|measured| measured.clients),
            "in_flight": measured.map(|measured| measured.in_flight),
            "queued_bytes": measured.map(|measured| measured.queued_bytes),
            "busy_permille": measured.map(|measured| measured.busy_permille),
            "sync_p50_us": measured.map(|measured| measured.sync_p50_us),
            "sync_p99_us": measured.map(|measured| measured.sync_p99_us),
            "operations": operations(false),
            "api_operations": operations(true),
            "round_trips_us": measured.map(|measured| measured.round_trips_us.iter()
                .map(|(peer, took)| (peer.to_string(), *took))
                .collect::<BTreeMap<_, _>>()),
            "clock_offsets_ms": status.map(|status| status.members.iter()
                .map(|member| (member.node.to_string(), member.clock_offset_ms))
                .collect::<BTreeMap<_, _>>()),
        });
        if let (Value::Object(node), Value::Object(now)) = (&mut node, now) {
            node.extend(now);
        }
        node
    }

    /// Returns a node's measurements of its requests, connections, memory and disk. `None` if the node did not
    /// answer.
    pub fn measured(&self, node: NodeId) -> Option<&quoit_protocol::activity::Measured> {
        Some(&self.view.answers.get(&node)?.activity.as_ref()?.measured)
    }

    /// Returns the name of the key's table, or the table's number if the record does not contain the table.
    pub fn table_name(&self, key: &ShownKey) -> String {
        let table = self.record().table_or_owner(key.table);
        table.map_or_else(|| format!("table {}", key.table.0), |table| table.name.clone())
    }

    fn key_json(&self, shown: &ShownKey) -> Map<String, Value> {
        let mut row = key_json(&shown.key);
        row.insert("table".into(), self.table_name(shown).into());
        row.insert("is_cut".into(), shown.is_cut.into());
        row.insert("vnode".into(), shown.vnode.0.into());
        row
    }

    fn partition_json(&self, shown: &ShownPartition) -> Map<String, Value> {
        let mut row = self.key_json(&shown.key);
        row.insert("index".into(), shown.index.clone().into());
        row
    }

    fn hints_json(&self) -> Vec<Value> {
        let of_node = |(holder, status): (&NodeId, &NodeStatus)| {
            let holder = holder.to_string();
            let row = move |hint| {
                let mut row = hints::hint_json(hint);
                row["kept_by"] = holder.clone().into();
                row
            };
            status.hints.iter().map(row).collect::<Vec<_>>()
        };
        self.view.answers.iter().flat_map(of_node).collect()
    }

    /// Returns a row for each pair of nodes that has a running exchange, or whose last exchange has failed.
    fn exchanges_json(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        for (node, status) in &self.view.answers {
            let Some(activity) = &status.activity else { continue };
            for exchange in &activity.exchanges {
                if exchange.running.is_none() && exchange.failure.is_none() {
                    continue;
                }
                rows.push(json!({
                    "node": node.to_string(),
                    "peer": exchange.peer.to_string(),
                    "failure": exchange.failure,
                    "vnodes": exchange.running.map(|running| running.vnodes),
                    "left": exchange.running.map(|running| running.left),
                    "keys": exchange.running.map(|running| running.keys),
                    "bytes": exchange.running.map(|running| running.bytes),
                }));
            }
        }
        rows
    }
}

impl SlowKeyRow {
    /// Returns `read` or `write`.
    pub fn operation(&self) -> &'static str {
        if self.slow.is_write { "write" } else { "read" }
    }
}

fn operations_json<'a>(operations: impl IntoIterator<Item = &'a OperationActivity>) -> Value {
    let row = |operation: &OperationActivity| {
        json!({
            "name": operation.name,
            "per_second": operation.per_second,
            "failed_per_second": operation.failed_per_second,
            "p50_us": operation.p50_us,
            "p99_us": operation.p99_us,
            "max_us": operation.max_us,
        })
    };
    operations.into_iter().map(row).collect()
}

/// Gives the keys the form in which users write them. Nodes report the stored form.
fn write_keys(activity: &mut Activity, record: &ClusterRecord) {
    let hot = activity.hot_keys.iter_mut().map(|it| &mut it.key);
    let large = activity.large_sets.iter_mut().map(|it| &mut it.key);
    let slow = activity.slow_keys.iter_mut().map(|it| &mut it.key);
    let sized = activity.partitions.large.iter_mut().map(|it| &mut it.partition);
    let read = activity.partitions.dead_row_reads.iter_mut().map(|it| &mut it.partition);
    let (of_indexes, of_tables): (Vec<_>, Vec<_>) =
        sized.chain(read).partition(|it| it.index.is_some());
    for ShownPartition { key: shown, .. } in of_indexes {
        shown.key.partition = written_index_partition(&shown.key.partition);
    }
    let of_tables = of_tables.into_iter().map(|it| &mut it.key);
    for shown in hot.chain(large).chain(slow).chain(of_tables) {
        if let Some(table) = record.table_by_id(shown.table) {
            shown.key = Notation::of(table).written_key(&shown.key);
        }
    }
}

/// Combines the operations of all nodes: the sum of the rates, and the times of the slowest node.
fn operations(activities: &[(NodeId, Activity)]) -> Vec<OperationActivity> {
    let mut all: Vec<OperationActivity> = Vec::new();
    for operation in activities.iter().flat_map(|(_, activity)| &activity.measured.operations) {
        match all.iter_mut().find(|known| known.name == operation.name) {
            None => all.push(operation.clone()),
            Some(known) => {
                known.per_second += operation.per_second;
                known.failed_per_second += operation.failed_per_second;
                known.p50_us = known.p50_us.max(operation.p50_us);
                known.p99_us = known.p99_us.max(operation.p99_us);
                known.max_us = known.max_us.max(operation.max_us);
            }
        }
    }
    all
}

fn hot_keys(activities: &[(NodeId, Activity)]) -> Vec<HotKeyRow> {
    let mut rows: BTreeMap<&ShownKey, HotKeyRow> = BTreeMap::new();
    for (node, activity) in activities {
        for hot in &activity.hot_keys {
            let row = rows.entry(&hot.key).or_insert_with(|| HotKeyRow {
                key: hot.key.clone(),
                per_second: 0,
                writes_per_second: 0,
                nodes: Vec::new(),
            });
            row.per_second += hot.per_second;
            // Divide after the sum, because the share of a single node may be less than one write a second.
            row.writes_per_second += hot.per_second * u64::from(hot.writes_permille);
            row.nodes.push(*node);
        }
    }
    let mut rows: Vec<HotKeyRow> = rows.into_values().collect();
    for row in &mut rows {
        row.writes_per_second /= 1_000;
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.per_second));
    rows.truncate(KEYS_MAX);
    rows
}

/// Returns the largest sibling sets. If several nodes report the same key, the most recent report counts.
fn large_sets(activities: &[(NodeId, Activity)]) -> Vec<LargeSet> {
    let mut rows = Vec::from_iter(activities.iter().flat_map(|(_, it)| it.large_sets.clone()));
    rows.sort_by(|one, other| (&one.key, one.age_ms).cmp(&(&other.key, other.age_ms)));
    rows.dedup_by(|one, other| one.key == other.key);
    rows.sort_by_key(|row| std::cmp::Reverse((row.siblings, row.bytes)));
    rows.truncate(KEYS_MAX);
    rows
}

fn slow_keys(activities: &[(NodeId, Activity)]) -> Vec<SlowKeyRow> {
    let mut rows = Vec::new();
    for &(node, ref activity) in activities {
        rows.extend(activity.slow_keys.iter().cloned().map(|slow| SlowKeyRow { slow, node }));
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.slow.took_us));
    rows.truncate(KEYS_MAX);
    rows
}

/// Returns the costly partitions. Of several reports of one partition, the worst counts.
fn partitions(activities: &[(NodeId, Activity)]) -> CostlyPartitions {
    let reports = || activities.iter().map(|(_, activity)| &activity.partitions);
    let large = reports().flat_map(|it| &it.large);
    let reads = reports().flat_map(|it| &it.dead_row_reads);
    CostlyPartitions {
        large: worst(large, |it| (&it.partition, it.weight)),
        dead_row_reads: worst(reads, |it| (&it.partition, it.dead_rows)),
    }
}

/// Returns the rows with the greatest figures, one for each partition.
fn worst<'a, T: Clone + 'a>(
    rows: impl Iterator<Item = &'a T>,
    facts: impl Fn(&'a T) -> (&'a ShownPartition, u64),
) -> Vec<T> {
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|row| std::cmp::Reverse(facts(*row).1));
    let mut seen = BTreeSet::new();
    rows.into_iter().filter(|row| seen.insert(facts(*row).0)).take(KEYS_MAX).cloned().collect()
}

#[cfg(test)]
mod tests;
