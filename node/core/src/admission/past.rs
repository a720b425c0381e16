//! The checks of what the job of a restore reads, and of requests for a table that is being restored.

use quoit_protocol::change::KeyCondition;
use quoit_protocol::past::{PastPart, RESTORING_CONTEXT, ReadPast};
use quoit_protocol::{ClientRequest, Export, Failure, FailureCode, Head, Key};
use quoit_ring::{Level, Table};

use super::{admit, admit_export, invalid};
use crate::coordinator::scan::ScanParts;
use crate::feed::past::Source;
use crate::messages::history::HistoryBatch;
use crate::messages::lane::LaneId;
use crate::messages::operation::{OperationId, Origin, not_done};
use crate::messages::tasks::KeyTask;
use crate::turn::Turn;
use crate::turn::own_requests::{OwnAction, OwnRequest};

/// A checked [`ReadPast`].
pub(crate) enum PastRead {
    Scan(Box<ScanParts>),
    /// The read of one key.
    Task(Box<OwnRequest>, Source),
}

/// Checks the read of a part of a table's past.
pub(crate) fn admit_past(
    id: OperationId,
    origin: Origin,
    ReadPast { head, at, began, history, part }: ReadPast,
    turn: &mut Turn<'_>,
) -> Result<PastRead, Failure> {
    let deadline = admit(&head, turn)?.deadline;
    let record = turn.cluster.record()?;
    if record.epoch < began {
        return Err(not_done(
            FailureCode::NotServing,
            "this node has not heard of the restore yet",
        ));
    }
    // The client's right was checked for the table, so the history must be that of the table.
    let tracking = record.table_by_id(head.table).and_then(|table| table.tracking.as_ref());
    let tracking = tracking.filter(|it| it.history.as_ref().is_some_and(|it| it.id == history));
    let tracking = tracking.ok_or_else(|| invalid("the table has this history no more"))?;
    let read = |table, key, task, source| {
        let request = OwnRequest { table, key, deadline, action: OwnAction::Task(task) };
        Ok(PastRead::Task(Box::new(request), source))
    };
    match part {
        PastPart::Keys(after) => {
            let head = Head { level: Some(Level::Quorum), ..head };
            let parts = admit_export(id, origin, Export { head, after, limit: u32::MAX }, turn)?;
            Ok(PastRead::Scan(Box::new(ScanParts { past: Some((at, began)), ..parts })))
        }
        PastPart::Batches(after) => {
            let head = Head { table: history, level: Some(Level::Quorum), ..head };
            let parts = admit_export(id, origin, Export { head, after, limit: u32::MAX }, turn)?;
            Ok(PastRead::Scan(Box::new(ScanParts {
                past: Some((at, began)),
                has_only_keys: true,
                ..parts
            })))
        }
        PastPart::Key(key) => {
            let source = Source::Key(key.clone(), record.token(&key.partition));
            read(head.table, key, KeyTask::ReadAt(at), source)
        }
        PastPart::Batch { partition, number } => {
            let lane = LaneId::of_state_key(&Key { partition, sort: bytes::Bytes::new() });
            let lane = lane.filter(|it| it.table == head.table && tracking.lanes.contains(it.lane));
            let lane = lane.ok_or_else(|| invalid("the table has no such lane"))?;
            match number {
                Some(number) => {
                    read(history, HistoryBatch::key(lane, number), KeyTask::Read, Source::Batch(at))
                }
                None => {
                    read(tracking.log, lane.state_key(), KeyTask::Read, Source::Lane(history, at))
                }
            }
        }
    }
}

/// The failure of a client's request for a table whose restore is not done. Only the writes of the restore itself pass.
pub(crate) fn restore_refusal(table: &Table, request: &ClientRequest) -> Option<Failure> {
    table.restore.as_ref()?;
    let is_of_restore = matches!(request, ClientRequest::ChangeKey(change)
        if matches!(&change.condition, KeyCondition::Context(it) if it == RESTORING_CONTEXT));
    if is_of_restore { None } else { incomplete_table(table) }
}

/// The failure of a request for a table whose restore is not done.
pub(super) fn incomplete_table(table: &Table) -> Option<Failure> {
    // Another node may know already that a running restore is done.
    let code = table.running_restore().map_or(FailureCode::Invalid, |_| FailureCode::Unavailable);
    Some(not_done(code, table.refusal_while_restored()?))
}
