//! The checks of clients' requests, before an operation begins. `values` has those of a written value and its context,
//! `registers` those that only `register` tables need, `items` those of tables with a schema, `tasks` those of background jobs.
//! `ordered` has those of ordered tables and buckets, `indexes` the queries of indexes, `past` the requests of restores, and `transactions` the requests for several keys. `replicas` finds the replicas that a request may ask, and how many
//! of them its level needs.

mod indexes;
mod items;
mod ordered;
mod past;
mod registers;
mod replicas;
mod tasks;
mod transactions;
mod values;
mod watches;

use std::sync::Arc;

use bytes::Bytes;
use quoit_protocol::{
    ClientResponse, Export, ExportSpan, Failure, FailureCode, Get, Head, Hello, Key,
    PROTOCOL_VERSION, RecordAnswer, Scan, Seen, Welcome, Write,
};
use quoit_ring::{
    ClusterRecord, HybridTime, Level, Quorum, Table, TableId, TableOptions, TableSchema,
};
use quoit_storage::engine::Direction;
use quoit_storage::layout::{StoredKey, after_prefix, partition_prefix, vnode_range};

use crate::cluster::Cluster;
use crate::cluster::quorum::Tally;
use crate::coordinator::read::ReadParts;
use crate::coordinator::scan::ScanParts;
use crate::coordinator::span::SpanParts;
use crate::coordinator::write::WriteParts;
use crate::messages::context;
use crate::messages::operation::{OperationId, Origin, Routing, not_done};
use crate::replica::PAGE_ROWS_MAX;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::{self, ValueExpiry, rules};
use crate::turn::rebuilds::Rebuild;
pub(crate) use indexes::{IndexRead, active_index, admit_index_export, admit_query};
pub(crate) use past::{PastRead, admit_past, restore_refusal};
pub(crate) use registers::{
    KeyMessage, admit_register, coordinated_routing, forwarded_head, no_conditions_in,
    route_rebuild,
};
use replicas::{export_level, level_of, primaries_tally, strict_tally, tally_of};
pub(crate) use replicas::{rebuild_required, reroute, reroute_scan, reroute_write};
pub(crate) use transactions::admit_call;
use values::{adopt_context_time, content_of, open_context, verify_reachable};
pub(crate) use watches::admit_lane_read;

/// Minimum time in milliseconds that a request is given; shorter deadlines are extended to it.
const DEADLINE_MS_MIN: u32 = 1;
/// Deadline in milliseconds of the read from which a key is rebuilt.
const REBUILD_DEADLINE_MS: u32 = 5_000;

/// A write or a change whose key and routing are known. It may have to be forwarded to another node.
pub(crate) struct RoutedWrite {
    pub(crate) deadline: Instant,
    pub(crate) level: Level,
    options: TableOptions,
    schema: Option<Arc<TableSchema>>,
    has_companions: bool,
    pub(crate) routing: Routing,
    pub(crate) stored_key: StoredKey,
}

/// The checked fields that all requests about keys have in common.
struct Admitted {
    options: TableOptions,
    routing: Routing,
    deadline: Instant,
}

/// Checks the common fields of a request.
fn admit(head: &Head, turn: &mut Turn<'_>) -> Result<Admitted, Failure> {
    adopt_client_time(head.time, turn)?;
    let config = &turn.cluster.config;
    let deadline_ms = head.deadline_ms.clamp(DEADLINE_MS_MIN, config.deadline_ms_max);
    let deadline = turn.instant().plus_ms(u64::from(deadline_ms));
    let record = turn.cluster.record()?;
    if !turn.cluster.has(head.vnode) || !serves_configuration(record, head, turn.cluster) {
        return Err(not_done(
            FailureCode::WrongConfiguration,
            "the owners of the key have changed: ask for the cluster record",
        ));
    }
    let table = record.table_by_id(head.table).ok_or_else(|| unknown_table(record, head.table))?;
    // Under a record that is being saved, the owners may be others. Replicas would then refuse all that this node asks.
    let decided = turn.cluster.consensus.newest().unwrap_or(record);
    if decided.epoch > record.epoch
        && decided.configuration(head.vnode) != record.configuration(head.vnode)
        && let Some(failure) = turn
            .cluster
            .lag_refusal(record.primaries(head.vnode, table.placement()), turn.instant())
    {
        return Err(failure);
    }
    Ok(Admitted {
        options: table.options.clone(),
        routing: Routing { trace: head.trace, ..Routing::new(record, table, head.vnode) },
        deadline,
    })
}

fn unknown_table(record: &ClusterRecord, table: TableId) -> Failure {
    // This node may not have received the record with the new table yet.
    let code = if table >= record.table_id_next {
        FailureCode::NotServing
    } else {
        FailureCode::UnknownTable
    };
    not_done(
        code,
        format!(
            "version {} of the cluster record has no table with the id {}",
            record.epoch, table.0
        ),
    )
}

/// Whether this node serves requests of a client that knows this configuration number.
///
/// While members change, the numbers change often, and the client's number only says which nodes it believes to be
/// the owners. A node that owns nothing there sends clients with an older number to the present owners.
fn serves_configuration(record: &ClusterRecord, head: &Head, cluster: &Cluster) -> bool {
    let present = record.configuration(head.vnode);
    let own = cluster.own();
    let learns = || record.joint_move(head.vnode).is_some_and(|it| it.learner == own);
    head.configuration >= present || record.has_seat(own, head.vnode) || learns()
}

/// Adopts a client's hybrid time, unless it is so late that it would push the cluster into the future. A time
/// that this node has already reached is accepted in any case.
fn adopt_client_time(time: HybridTime, turn: &mut Turn<'_>) -> Result<(), Failure> {
    if time > turn.time() && !turn.cluster.is_plausible(time, turn.now) {
        if let Some(problem) = turn.cluster.clocks.problem.clone() {
            return Err(not_done(FailureCode::NotServing, problem));
        }
        return Err(not_done(
            FailureCode::TimeAhead,
            "the client has sent a time far ahead of this node's clock: check the clocks of the \
             cluster's nodes",
        ));
    }
    // The time may still be beyond the bound, if this node's own clock is wrong and a session returns a time
    // that came from this node. Then it is not adopted, but the request goes on.
    turn.adopt_peer_time(time);
    Ok(())
}

/// Checks a key, and that it belongs to the virtual node that the client has named.
fn stored_key_of(routing: Routing, key: &Key, cluster: &Cluster) -> Result<StoredKey, Failure> {
    let length = key.partition.len() + key.sort.len();
    let limit = cluster.limits().key_bytes_max as usize;
    if key.partition.is_empty() {
        return Err(invalid("the partition key is empty"));
    }
    if length > limit && !is_only_for_nodes(routing.table, cluster) {
        return Err(invalid(format!(
            "the key has {length} bytes; partition key and sort key together may have {limit}"
        )));
    }
    held_key_of(routing, key, cluster)
}

/// Like [`stored_key_of`], for a key that a background job has found. It may have been written under a higher limit.
pub(crate) fn held_key_of(
    routing: Routing,
    key: &Key,
    cluster: &Cluster,
) -> Result<StoredKey, Failure> {
    let record = cluster.record()?;
    let token = record.token(&key.partition);
    if record.vnodes.vnode_of(token) != routing.vnode {
        return Err(not_done(
            FailureCode::WrongConfiguration,
            "the key is not in the virtual node that the request names: ask for the cluster record",
        ));
    }
    StoredKey::new(token, routing.table, &key.partition, &key.sort)
        .map_err(|error| invalid(error.to_string()))
}

/// Whether a table keeps data for another one.
pub(crate) fn is_hidden(table: TableId, cluster: &Cluster) -> bool {
    cluster.table(table).is_some_and(Table::is_hidden)
}

/// Whether only nodes use a table. Its keys and values obey the limits of the store, and not those for clients.
pub(crate) fn is_only_for_nodes(table: TableId, cluster: &Cluster) -> bool {
    let table = cluster.consensus.current().and_then(|record| record.table_or_owner(table));
    table.is_some_and(Table::is_hidden)
}

/// Checks a read.
pub(crate) fn admit_get(
    id: OperationId,
    origin: Origin,
    get: Get,
    turn: &mut Turn<'_>,
) -> Result<ReadParts, Failure> {
    let Admitted { options, routing, deadline } = admit(&get.head, turn)?;
    let level = level_of(get.head.level.unwrap_or(options.read_level), &options);
    let tally_of = if origin.is_for_states() { strict_tally } else { tally_of };
    let tally = tally_of(routing, &options, level, turn.cluster)?;
    let key_of = if let Origin::Own { .. } = origin { held_key_of } else { stored_key_of };
    Ok(ReadParts {
        id,
        origin,
        deadline,
        routing,
        policy: options.policy,
        stored_key: key_of(routing, &get.key, turn.cluster)?,
        key: get.key,
        at_least: context::of_session(get.at_least)?,
        expired_at: expiry::expired_at(routing.table, options.policy, turn),
        rebuild_required: rebuild_required(routing, turn.cluster)?,
        to_rebuild: Vec::new(),
        level,
        tally,
    })
}

/// Prepares the read for a rebuild: a read of all replicas but the one that has lost the key.
pub(crate) fn admit_rebuild(
    id: OperationId,
    rebuild: &Rebuild,
    turn: &mut Turn<'_>,
) -> Result<ReadParts, Failure> {
    let Rebuild { routing, key, node } = rebuild.clone();
    // Only the number of other replicas matters, and no level.
    let head = Head { level: Some(Level::One), ..rebuild_head(routing) };
    let get = Get { head, key, at_least: Seen::default() };
    let mut parts = admit_get(id, Origin::Nobody, get, turn)?;
    let mut spared = vec![node];
    if turn.cluster.may_salvage(&parts.stored_key) {
        let replicas = turn.cluster.record()?.primaries(routing.vnode, routing.placement);
        spared.extend(replicas.filter(|it| *it != node && turn.cluster.is_dead(*it)));
        parts.rebuild_required -= (spared.len() - 1).min(parts.rebuild_required);
    }
    if parts.rebuild_required == 0 {
        return Err(invalid("the key has no other replica"));
    }
    // The primaries together have every acknowledged write. The learner of a joint configuration may lack some.
    parts.tally = primaries_tally(routing, Quorum::of_count(parts.rebuild_required), turn.cluster)?;
    if parts.tally.slot(node).is_none() {
        return Err(not_done(
            FailureCode::WrongConfiguration,
            "the replica that lacks the key is no owner: it gets the key with all others",
        ));
    }
    spared.into_iter().for_each(|it| parts.tally.refuse(it));
    parts.to_rebuild.push(node);
    parts.expired_at = None;
    Ok(parts)
}

/// Determines the routing of a write.
pub(crate) fn route_write(
    head: &Head,
    key: &Key,
    turn: &mut Turn<'_>,
) -> Result<RoutedWrite, Failure> {
    route(head, key, false, turn)
}

/// Determines the routing of a request for the coordinator of a key.
pub(crate) fn route_message(
    message: &KeyMessage,
    turn: &mut Turn<'_>,
) -> Result<RoutedWrite, Failure> {
    route(message.head(), message.key(), matches!(message, KeyMessage::Task(_)), turn)
}

fn route(
    head: &Head,
    key: &Key,
    is_task: bool,
    turn: &mut Turn<'_>,
) -> Result<RoutedWrite, Failure> {
    let Admitted { options, routing, deadline } = admit(head, turn)?;
    if !is_task {
        check_default_ttl(&options, turn)?;
    }
    let level = level_of(head.level.unwrap_or(options.write_level), &options);
    let stored_key = match is_task {
        true => held_key_of(routing, key, turn.cluster)?,
        false => stored_key_of(routing, key, turn.cluster)?,
    };
    let table = turn.cluster.record()?.table_by_id(routing.table);
    let schema = table.and_then(|table| table.schema.clone());
    let has_companions = table.is_some_and(|table| table.has_companions());
    Ok(RoutedWrite { deadline, level, options, schema, has_companions, routing, stored_key })
}

/// Refuses a write while this node is catching up, if the table has a default time to live.
fn check_default_ttl(options: &TableOptions, turn: &Turn<'_>) -> Result<(), Failure> {
    if options.ttl_ms.is_some() && rules::is_catching_up(turn) {
        let reason = "this node may have missed a change of the table's time to live: ask another, or try again";
        return Err(not_done(FailureCode::NotServing, reason));
    }
    Ok(())
}

/// The replicas of a write. A round of a `register` table determines them itself, for each attempt.
pub(crate) fn write_tally(routed: &RoutedWrite, cluster: &Cluster) -> Result<Tally, Failure> {
    tally_of(routed.routing, &routed.options, routed.level, cluster)
}

/// Checks a write that this node will coordinate.
pub(crate) fn admit_write(
    id: OperationId,
    origin: Origin,
    write: Write,
    routed: RoutedWrite,
    tally: Tally,
    turn: &mut Turn<'_>,
) -> Result<WriteParts, Failure> {
    let RoutedWrite { deadline, level, options, routing, stored_key, .. } = routed;
    let context = open_context(&stored_key, &write.context, turn.cluster)?;
    let expiry = ValueExpiry::of(&write, &options)?;
    let (content, out_of_line) =
        content_of(&stored_key, write.value, write.checksum, turn.cluster)?;
    // A write that is refused here is certainly not done. Once a replica is asked, a failure may leave it unknown.
    verify_reachable(&tally, turn.cluster)?;
    adopt_context_time(&context, turn)?;
    Ok(WriteParts {
        id,
        origin,
        write_id: write.write_id,
        deadline,
        routing,
        policy: options.policy,
        key: write.key,
        stored_key,
        content,
        out_of_line,
        expiry,
        context,
        is_copy: write.head.is_exempt,
        level,
        tally,
    })
}

/// Checks a scan of one partition key.
pub(crate) fn admit_scan(
    id: OperationId,
    origin: Origin,
    scan: Scan,
    direction: Direction,
    turn: &mut Turn<'_>,
) -> Result<ScanParts, Failure> {
    let Admitted { options, routing, deadline } = admit(&scan.head, turn)?;
    let level = level_of(scan.head.level.unwrap_or(options.read_level), &options);
    let tally = strict_tally(routing, &options, level, turn.cluster)?;
    let longest = scan.from.len().max(scan.to.as_ref().map_or(0, |to| to.len()));
    // One byte more than a sort key may have: "after this key" is the key and a zero byte.
    if longest > turn.cluster.limits().key_bytes_max as usize + 1
        && !is_only_for_nodes(routing.table, turn.cluster)
    {
        return Err(invalid("the range begins or ends with a longer key than is allowed"));
    }
    let key = Key { partition: scan.partition, sort: Bytes::new() };
    let token = stored_key_of(routing, &key, turn.cluster)?.token();
    let prefix = partition_prefix(token, routing.table, &key.partition);
    let bound = |sort: &[u8]| Bytes::from([&prefix[..], sort].concat());
    if scan.to.as_ref().is_some_and(|to| *to < scan.from) {
        return Err(invalid("the range ends before it begins"));
    }
    Ok(ScanParts {
        id,
        origin,
        deadline,
        routing,
        policy: options.policy,
        from: bound(&scan.from),
        to: scan.to.map(|to| bound(&to)).or_else(|| after_prefix(&prefix)),
        direction,
        limit: rows(scan.limit),
        index_lag_ms: None,
        has_only_keys: false,
        folders: None,
        past: None,
        level,
        tally,
    })
}

/// Checks a page of a virtual node's keys.
pub(crate) fn admit_export(
    id: OperationId,
    origin: Origin,
    export: Export,
    turn: &mut Turn<'_>,
) -> Result<ScanParts, Failure> {
    let Admitted { options, routing, deadline } = admit(&export.head, turn)?;
    let level = export_level(export.head.level, routing, &options, turn.cluster);
    let tally = strict_tally(routing, &options, level, turn.cluster)?;
    let (first, to) = vnode_range(turn.cluster.record()?.vnodes, routing.vnode);
    let from = match &export.after {
        Some(key) => {
            let key = stored_key_of(routing, key, turn.cluster)?;
            Bytes::from([&key.bytes()[..], &[0]].concat())
        }
        None => first,
    };
    Ok(ScanParts {
        id,
        origin,
        deadline,
        routing,
        policy: options.policy,
        from,
        to,
        direction: Direction::Ascending,
        limit: rows(export.limit),
        index_lag_ms: None,
        has_only_keys: false,
        folders: None,
        past: None,
        level,
        tally,
    })
}

/// Checks a page of a run of virtual nodes. The page of each virtual node is checked again when it begins.
pub(crate) fn admit_span(
    id: OperationId,
    origin: Origin,
    ExportSpan { export, index, end }: ExportSpan,
    turn: &mut Turn<'_>,
) -> Result<SpanParts, Failure> {
    let Admitted { deadline, .. } = admit(&export.head, turn)?;
    if !(export.head.vnode.0 + 1..=turn.cluster.record()?.vnodes.get()).contains(&end) {
        return Err(invalid("the run of virtual nodes is empty or too long"));
    }
    // The client asks again for the rest.
    let end = end.min(turn.cluster.shard().range(turn.cluster.vnode_count()).end);
    let first = Export { limit: rows(export.limit), ..export };
    Ok(SpanParts { id, origin, deadline, first, index, end })
}

/// The replicas whose pages of a virtual node are enough at a level; `None` if its owners are changing, or are too few.
pub(crate) fn settled_tally(
    routing: Routing,
    level: Option<Level>,
    cluster: &Cluster,
) -> Option<Tally> {
    let record = cluster.record().ok().filter(|it| it.joint_move(routing.vnode).is_none())?;
    let options = &record.table_by_id(routing.table)?.options;
    strict_tally(routing, options, export_level(level, routing, options, cluster), cluster).ok()
}

/// The answer to a client's `Hello`.
pub(crate) fn welcome(hello: &Hello, turn: &Turn<'_>) -> ClientResponse {
    if let Some(reason) = hello.mismatch() {
        return not_done(FailureCode::Protocol, reason).into();
    }
    let own = turn.cluster.config.genesis.cluster;
    if let Some(cluster) = hello.cluster
        && cluster != own
    {
        return invalid(format!(
            "this node belongs to cluster {own}, not {cluster}: check the contact points"
        ))
        .into();
    }
    Box::new(Welcome {
        version: hello.version_max.min(PROTOCOL_VERSION),
        node: turn.own(),
        record: turn.cluster.consensus.current_shared().cloned(),
        time: turn.time(),
        limits: turn.cluster.limits(),
        shard_ports: Vec::new(),
    })
    .into()
}

/// The answer to a request for the cluster record.
pub(crate) fn tell_record(turn: &Turn<'_>) -> ClientResponse {
    let record = turn.cluster.consensus.current_shared().cloned();
    Box::new(RecordAnswer::new(record, turn.time())).into()
}

fn rows(limit: u32) -> u32 {
    limit.clamp(1, u32::try_from(PAGE_ROWS_MAX).expect("a small number"))
}

/// The common fields of a rebuild.
fn rebuild_head(routing: Routing) -> Head {
    Head {
        table: routing.table,
        vnode: routing.vnode,
        configuration: routing.configuration,
        time: HybridTime::ZERO,
        deadline_ms: REBUILD_DEADLINE_MS,
        level: None,
        trace: None,
        is_exempt: false,
    }
}

/// The failure of a request that is the client's fault.
fn invalid(reason: impl Into<String>) -> Failure {
    not_done(FailureCode::Invalid, reason)
}
