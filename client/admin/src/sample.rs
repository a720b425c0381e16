//! A small example cluster for the tests of this package, and of packages that show its results.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use quoit_client::{Context, Reading, Service, Trail, Value};
use quoit_protocol::activity::{
    Activity, CostlyPartitions, DeadRowRead, HotKey, LargePartition, LargeSet, Measured,
    OperationActivity, ShownKey, ShownPartition,
};
use quoit_protocol::feed::lag_entry;
use quoit_protocol::status::{
    MemberStatus, NodeStatus, SHARDS, StorageStatus, TableStatus, shard_counter,
};
use quoit_ring::layout::{Change, Staged, apply};
use quoit_ring::tracking::{FeedOptions, IndexDefinition, IndexField, IndexKind, TrackingChange};
use quoit_ring::{
    ClusterId, ClusterRecord, ConfigurationNumber, ConflictPolicy, Epoch, HybridTime, Level,
    Member, NodeId, RingKey, Table, TableId, TableOptions, VnodeCount, VnodeIndex, WallTime, Zone,
};

use crate::members::Disks;
use crate::overview::ClusterOverview;
use crate::status::ClusterView;

/// Returns a record with three members, four virtual nodes and two tables.
pub fn record() -> ClusterRecord {
    let carts = TableOptions {
        write_level: Level::All,
        policy: ConflictPolicy::Siblings,
        ttl_ms: Some(5_400_000),
        ..TableOptions::default()
    };
    ClusterRecord {
        cluster: ClusterId(42),
        epoch: Epoch(7),
        ring_key: RingKey(1, 2),
        vnodes: VnodeCount::new(4).expect("a power of two"),
        members: (1..=3).map(member).collect(),
        owners: vec![vec![0, 1], vec![1, 2], vec![2, 0], vec![0, 1]],
        configurations: [1, 1, 1, 2].map(ConfigurationNumber).to_vec(),
        tables: vec![
            Table::new(TableId(1), "unicode", TableOptions::default()),
            Table::new(TableId(2), "carts", carts),
        ],
        table_id_next: TableId(3),
        voters: (1..=3).map(NodeId).collect(),
        incarnations: Vec::new(),
        layout: None,
        extension: None,
    }
}

/// Returns a member in a rack of its own.
pub(crate) fn member(id: u16) -> Member {
    Member {
        id: NodeId(u64::from(id)),
        address: SocketAddr::from(([127, 0, 0, 1], 7_400 + id)),
        zone: Zone { datacenter: "local".into(), rack: format!("rack{id}") },
        capacity: 1,
    }
}

/// Returns a record as clients get it, with n1 to n3 in dc1 and n4 to n6 in dc2, which count separately. The first table
/// has three replicas of each key in both, the second one has three and two.
pub fn separate_record() -> ClusterRecord {
    let mut record = record();
    record.members = (1..=6).map(member).collect();
    for member in &mut record.members {
        member.zone.datacenter = if member.id.0 <= 3 { "dc1" } else { "dc2" }.into();
    }
    record.owners = vec![
        vec![0, 1, 2, 3, 4, 5],
        vec![1, 2, 0, 4, 5, 3],
        vec![2, 0, 1, 5, 3, 4],
        vec![0, 2, 1, 3, 5, 4],
    ];
    let numbers = |dc1, dc2| vec![("dc1".to_owned(), dc1), ("dc2".to_owned(), dc2)];
    record.tables[0].datacenters = numbers(3, 3);
    record.tables[1].options.replication = 128;
    record.tables[1].datacenters = numbers(3, 2);
    assert_eq!(record.check(), Ok(()));
    record
}

/// Returns a node's version of [`record`] with the table `orders`, which has a feed and the global index `by-user`. With
/// `is_filling`, the local index `by-day` is being added.
pub fn tracked_record(is_filling: bool) -> ClusterRecord {
    let mut record = record();
    let policy = ConflictPolicy::Register;
    record.tables.push(Table::new(
        TableId(3),
        "orders",
        TableOptions { policy, ..TableOptions::default() },
    ));
    record.table_id_next = TableId(4);
    let field = |pointer: &str| IndexField::Pointer(pointer.to_owned());
    let by_user = IndexDefinition::new("by-user", IndexKind::Global(field("/user")), None);
    let by_day = IndexDefinition::new("by-day", IndexKind::Local, Some(field("/day")));
    let first =
        [TrackingChange::EnableFeed(FeedOptions::default()), TrackingChange::CreateIndex(by_user)];
    record.change_tracking(TableId(3), &first, true, WallTime(0)).expect("a new table");
    if is_filling {
        let later = [TrackingChange::CreateIndex(by_day)];
        record.change_tracking(TableId(3), &later, false, WallTime(0)).expect("a new name");
    }
    record
}

/// Returns [`status`] with a lag of `orders`, and with data in its hidden tables.
pub fn tracked_status(id: u64, down: &[u64], lag_ms: u64) -> NodeStatus {
    let mut status = status(id, down);
    status.counters.push((lag_entry(TableId(3)), lag_ms));
    let record = tracked_record(false);
    let hidden = record.tables[2].hidden_tables().zip([2_048, 1_024]);
    status.tables.extend(hidden.map(|(table, bytes)| TableStatus {
        table,
        live_keys: 5,
        tombstones: 1,
        bytes,
    }));
    status
}

/// Like [`view`], for [`tracked_record`].
pub fn tracked_view(is_filling: bool, answers: Vec<NodeStatus>, silent: &[u64]) -> ClusterView {
    ClusterView { record: tracked_record(is_filling).for_clients().into(), ..view(answers, silent) }
}

/// Returns [`record`] with these staged changes, which must be possible.
pub fn staged(changes: Vec<Staged>) -> ClusterRecord {
    apply(&record(), &Change::Stage(changes)).expect("possible changes")
}

/// Returns the change with which a node joins [`record`], in a rack of its own.
pub fn join_of(id: u16) -> Staged {
    Staged::Join(member(id))
}

/// Returns disks on which members 1 to 3 have 100 bytes in each virtual node, and 3 GiB of free disk.
pub fn disks() -> Disks {
    let of_all = |bytes: u64| (1..=3).map(|id| (NodeId(id), bytes)).collect();
    Disks { vnode_bytes: of_all(100), free_bytes: of_all(3 << 30), ..Disks::default() }
}

/// Returns the status of a node without problems. The node sees the nodes in `down` as down.
pub fn status(id: u64, down: &[u64]) -> NodeStatus {
    let member = |member: u64| MemberStatus {
        node: NodeId(member),
        up: !down.contains(&member),
        clock_offset_ms: 0,
    };
    NodeStatus {
        node: NodeId(id),
        state: "serving".into(),
        problems: Vec::new(),
        epoch: Epoch(7),
        boot_count: 1,
        incarnation: 9,
        replica_vnodes: 3,
        recovering_vnodes: 0,
        hints: Vec::new(),
        scrub: Default::default(),
        repair: None,
        activity: None,
        jobs: Vec::new(),
        uptime_ms: 65_000,
        version: "0.1.0".into(),
        members: (1..=3).map(member).collect(),
        tables: vec![TableStatus {
            table: TableId(1),
            live_keys: 34_924,
            tombstones: 3,
            bytes: 1 << 21,
        }],
        storage: StorageStatus {
            disk_bytes: 3 << 20,
            memory_bytes: 512,
            log_sequence: 99,
            unreadable: 0,
        },
        counters: Vec::new(),
    }
}

/// Returns [`status`] of a node with several shards, which have answered these numbers of requests.
pub fn sharded_status(id: u64, requests: &[u64]) -> NodeStatus {
    let counters = requests.iter().enumerate().map(|(index, count)| (shard_counter(index), *count));
    let counters = counters.chain([(SHARDS.to_owned(), requests.len() as u64)]).collect();
    NodeStatus { counters, ..status(id, &[]) }
}

/// Returns a view of [`record`] with these answers, in which the nodes in `silent` have not answered.
pub fn view(answers: Vec<NodeStatus>, silent: &[u64]) -> ClusterView {
    ClusterView {
        record: record().into(),
        answers: answers.into_iter().map(|status| (status.node, status)).collect(),
        silent: silent.iter().map(|&id| (NodeId(id), "no answer within 9 ms".into())).collect(),
        changes: Default::default(),
    }
}

/// Returns a partition of `carts` with this number of rows, and a query of its index that has passed as many dead ones.
pub(crate) fn partitions(rows: u64) -> CostlyPartitions {
    let partition = |name: &[u8], index: Option<&str>| ShownPartition {
        key: ShownKey::new(TableId(2), VnodeIndex(1), name, b""),
        index: index.map(str::to_owned),
    };
    let large =
        LargePartition { partition: partition(b"bob", None), rows, bytes: 3 << 20, weight: rows };
    let partition = partition(b"monday", Some("by-day"));
    let read = DeadRowRead { partition, is_export: false, dead_rows: rows, age_ms: 5_000 };
    CostlyPartitions { large: vec![large], dead_row_reads: vec![read] }
}

/// Returns an overview of two nodes that answer and one that is down.
pub fn overview() -> ClusterOverview {
    let key = ShownKey::new(TableId(2), VnodeIndex(3), b"alice", b"");
    let operation = |name: &str, per_second| OperationActivity {
        name: name.into(),
        per_second,
        failed_per_second: 0,
        p50_us: 300,
        p99_us: 1_250,
        max_us: 20_000,
    };
    let activity = Activity {
        hot_keys: vec![HotKey { key: key.clone(), per_second: 900, writes_permille: 100 }],
        large_sets: vec![LargeSet { key, siblings: 5, bytes: 2_048, age_ms: 61_000 }],
        exchanges: Vec::new(),
        slow_keys: Vec::new(),
        partitions: partitions(4_000),
        measured: Measured {
            operations: vec![operation("get", 1_200), operation("put", 30)],
            in_flight: 3,
            resident_bytes: 80 << 20,
            busy_permille: 125,
            sync_p99_us: 90,
            ..Measured::default()
        },
    };
    let active = |id| NodeStatus { activity: Some(Box::new(activity.clone())), ..status(id, &[3]) };
    ClusterOverview::of(view(vec![active(1), active(2)], &[3]))
}

/// Returns a value that was written a second after the beginning of 1970.
pub fn value(bytes: &'static [u8]) -> Value {
    let written = HybridTime::at(WallTime(1_000));
    Value { bytes: Bytes::from_static(bytes), expires: None, written }
}

/// Returns a reading of a key with these values, and with the context `ab`.
pub fn reading(values: &[&'static [u8]]) -> Reading {
    Reading {
        siblings: values.iter().copied().map(value).collect(),
        context: Context::from_bytes(vec![0xab]),
        answered: 2,
        repaired: false,
        service: Service {
            coordinator: NodeId(1),
            level: Level::Quorum,
            trail: Trail::default(),
            took: Duration::ZERO,
            stages: Vec::new(),
        },
    }
}

/// The notation of a table with these key attributes, such as `id:S`.
pub fn notation(partition: &str, sort: Option<&str>) -> crate::Notation {
    let key = |text: &str| crate::parse_key_attribute(text).expect("it has a name and a type");
    let keys = quoit_ring::SchemaKeys { partition: key(partition), sort: sort.map(key) };
    std::sync::Arc::new(quoit_ring::TableSchema::new("orders", keys)).into()
}
