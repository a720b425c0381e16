//! Handlers for the pages of runs of virtual nodes.

use quoit_protocol::index::ExportIndex;
use quoit_protocol::{Export, ExportSpan};
use quoit_ring::TableId;

use super::clients::overloaded;
use super::{NodeCore, turn};
use crate::admission;
use crate::coordinator::span::SpanExport;
use crate::event::Effects;
use crate::messages::operation::Origin;
use crate::shard::operations::Operation;
use crate::time::Now;

impl NodeCore {
    pub(super) fn on_export_span(
        &mut self,
        origin: Origin,
        span: ExportSpan,
        now: Now,
        effects: &mut Effects,
    ) {
        let id = self.new_id(origin);
        let mut turn = turn!(self, now, effects);
        match admission::admit_span(id, origin, span, &mut turn) {
            Ok(parts) => {
                // The pages of an index count by themselves.
                if let (None, Some(record)) = (parts.index, turn.cluster.consensus.current()) {
                    let token = record.vnodes.first_token(parts.first.head.vnode);
                    turn.observer.load.note(parts.first.head.table, token, false);
                }
                let span = SpanExport::begin(parts, &mut turn);
                self.shard.operations.keep(id, Operation::Span(Box::new(span)));
            }
            Err(failure) => turn.refuse(origin, failure),
        }
    }

    /// Begins the page of one virtual node for a span.
    pub(super) fn begin_span_read(
        &mut self,
        request: u64,
        export: Export,
        index: Option<TableId>,
        now: Now,
        effects: &mut Effects,
    ) {
        let origin = Origin::Scan { request };
        // The span itself is an operation too. With a limit of one, no export would ever succeed.
        if self.is_full() && self.foreground_count() > 1 {
            return turn!(self, now, effects).refuse(origin, overloaded());
        }
        match index {
            Some(index) => {
                self.on_export_index(origin, ExportIndex { export, index }, now, effects)
            }
            None => self.on_export(origin, export, now, effects),
        }
    }
}
