//! Handlers for the queries of indexes.

use quoit_protocol::Failure;
use quoit_protocol::index::{ExportIndex, QueryIndex};
use quoit_ring::{TableId, VnodeIndex};

use super::{NodeCore, turn};
use crate::admission::{self, IndexRead};
use crate::event::Effects;
use crate::index::local::{LocalQuery, QueryParts};
use crate::messages::operation::{Origin, Progress};
use crate::shard::operations::Operation;
use crate::time::Now;

impl NodeCore {
    pub(super) fn on_query_index(
        &mut self,
        origin: Origin,
        query: QueryIndex,
        now: Now,
        effects: &mut Effects,
    ) {
        let (table, vnode) = (query.scan.head.table, query.scan.head.vnode);
        let (id, lag_ms) = (self.new_id(origin), self.shard.due.lag_ms(table));
        let read =
            admission::admit_query(id, origin, query, lag_ms, &mut turn!(self, now, effects));
        self.begin_index_read(origin, (table, vnode), read, now, effects);
    }

    pub(super) fn on_export_index(
        &mut self,
        origin: Origin,
        export: ExportIndex,
        now: Now,
        effects: &mut Effects,
    ) {
        let (table, vnode) = (export.export.head.table, export.export.head.vnode);
        let (id, lag_ms) = (self.new_id(origin), self.shard.due.lag_ms(table));
        let read = admission::admit_index_export(
            id,
            origin,
            export,
            lag_ms,
            &mut turn!(self, now, effects),
        );
        self.begin_index_read(origin, (table, vnode), read, now, effects);
    }

    /// Begins a query of a local index that was counted as a request before.
    pub(super) fn begin_local_query(&mut self, parts: QueryParts, now: Now, effects: &mut Effects) {
        let id = parts.id;
        let (query, progress) = LocalQuery::begin(parts, &mut turn!(self, now, effects));
        if progress == Progress::Continue {
            self.shard.operations.keep(id, Operation::Query(Box::new(query)));
        }
    }

    /// Begins the operation. Its load counts for the table that the client has named, because users do not see hidden tables.
    fn begin_index_read(
        &mut self,
        origin: Origin,
        (table, vnode): (TableId, VnodeIndex),
        read: Result<IndexRead, Failure>,
        now: Now,
        effects: &mut Effects,
    ) {
        if let (Ok(_), Some(record)) = (&read, self.cluster.consensus.current()) {
            self.observer.load.note(table, record.vnodes.first_token(vnode), false);
        }
        match read {
            Ok(IndexRead::Global(parts)) => self.continue_scan(parts, now, effects),
            Ok(IndexRead::Local(parts)) => self.begin_local_query(parts, now, effects),
            Err(failure) => turn!(self, now, effects).refuse(origin, failure),
        }
    }
}
