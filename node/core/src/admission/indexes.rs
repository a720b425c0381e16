//! The admission of queries of indexes. A client names the table of the items, and the node finds the index.

use bytes::Bytes;
use quoit_protocol::index::{BOUND_BYTES_MAX, ExportIndex, QueryIndex};
use quoit_protocol::{Failure, FailureCode, Key};
use quoit_ring::tracking::{Index, IndexProjection, Phase};
use quoit_ring::{Level, Table, TableId};
use quoit_storage::engine::Direction;

use super::{
    Admitted, admit, admit_export, admit_scan, invalid, rows, stored_key_of, strict_tally,
};
use crate::cluster::Cluster;
use crate::coordinator::scan::ScanParts;
use crate::index::local::QueryParts;
use crate::messages::operation::{OperationId, Origin, not_done};
use crate::messages::rows::RowRange;
use crate::turn::Turn;

/// The operation that reads a page of an index.
pub(crate) enum IndexRead {
    Global(ScanParts),
    Local(QueryParts),
}

/// Checks a query. `lag_ms` is the lag of its table.
pub(crate) fn admit_query(
    id: OperationId,
    origin: Origin,
    query: QueryIndex,
    lag_ms: u64,
    turn: &mut Turn<'_>,
) -> Result<IndexRead, Failure> {
    let QueryIndex { mut scan, index, is_descending, wants_whole_values } = query;
    let Admitted { options, routing, deadline } = admit(&scan.head, turn)?;
    let (table, index) = active_index(routing.table, index, turn.cluster)?;
    if scan.from.len().max(scan.to.as_ref().map_or(0, Bytes::len)) > BOUND_BYTES_MAX {
        return Err(invalid("the range begins or ends with a longer key than an entry can have"));
    }
    if scan.to.as_ref().is_some_and(|to| *to < scan.from) {
        return Err(invalid("the range ends before it begins"));
    }
    let mut definition = index.definition.clone();
    if !definition.is_local() {
        if wants_whole_values && definition.projection != IndexProjection::All {
            return Err(invalid(
                "a global index has only the fields of its projection: read the items from the table",
            ));
        }
        scan.head.table = index.id;
        let direction = if is_descending { Direction::Descending } else { Direction::Ascending };
        let parts = admit_scan(id, origin, scan, direction, turn)?;
        return Ok(IndexRead::Global(ScanParts { index_lag_ms: Some(lag_ms), ..parts }));
    }
    if wants_whole_values {
        definition.projection = IndexProjection::All;
    }
    let key = Key { partition: scan.partition, sort: Bytes::new() };
    stored_key_of(routing, &key, turn.cluster)?;
    Ok(IndexRead::Local(QueryParts {
        id,
        origin,
        deadline,
        routing,
        tally: strict_tally(routing, &options, Level::Quorum, turn.cluster)?,
        range: RowRange {
            index: index.id,
            partition: key.partition,
            from: scan.from,
            to: scan.to,
            is_descending,
        },
        limit: rows(scan.limit),
        definition,
        has_schema: table.schema.is_some(),
        ring_key: turn.cluster.record()?.ring_key,
        lag_ms,
    }))
}

/// Checks a page of a virtual node's part of a global index.
pub(crate) fn admit_index_export(
    id: OperationId,
    origin: Origin,
    ExportIndex { mut export, index }: ExportIndex,
    lag_ms: u64,
    turn: &mut Turn<'_>,
) -> Result<IndexRead, Failure> {
    admit(&export.head, turn)?;
    if active_index(export.head.table, index, turn.cluster)?.1.definition.is_local() {
        return Err(invalid("a local index is read by partition key: export its table instead"));
    }
    export.head.table = index;
    let parts = admit_export(id, origin, export, turn)?;
    Ok(IndexRead::Global(ScanParts { index_lag_ms: Some(lag_ms), ..parts }))
}

/// The index with this id and its table, if the index answers queries. It must belong to this table, whose rights were checked.
pub(crate) fn active_index(
    table: TableId,
    id: TableId,
    cluster: &Cluster,
) -> Result<(&Table, &Index), Failure> {
    let record = cluster.record()?;
    let dropped = || not_done(FailureCode::UnknownTable, "the table was dropped meanwhile");
    let table = record.table_by_id(table).ok_or_else(dropped)?;
    // Clients ask only for active indexes. So in the two cases with `NotServing`, other nodes may have a later record.
    match table.indexes().iter().find(|index| index.id == id) {
        Some(index) if index.phase == Phase::Active => Ok((table, index)),
        Some(Index { definition, phase, .. }) => Err(not_done(
            FailureCode::NotServing,
            format!("the index {} is {phase}, and answers once it is active", definition.name),
        )),
        None if id >= record.table_id_next => Err(not_done(
            FailureCode::NotServing,
            format!(
                "version {} of the cluster record has no index with the id {}",
                record.epoch, id.0
            ),
        )),
        None => Err(invalid(format!(
            "the table {} has no index with the id {}: it was dropped",
            table.name, id.0
        ))),
    }
}
