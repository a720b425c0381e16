//! Holds the requests of clients to the quotas of their tables (`internals/quotas.md`).
//!
//! Only the node that a client asks does so. Forwarded requests, repair, moves and the work of feeds are never refused for a quota.

use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::edit::EditAction;
use quoit_protocol::quota::{Exceeded, account_of};
use quoit_protocol::rights::{Need, Rights};
use quoit_protocol::transaction::Work;
use quoit_protocol::{ClientRequest, Failure, FailureCode};
use quoit_ring::{ClusterRecord, Table};

use super::NodeCore;
use crate::cluster::ClientRequestId;
use crate::messages::operation::not_done;
use crate::time::Now;
use crate::turn::throttles::Charge;

/// The pause that a full table asks for, in milliseconds. The library does not try again by itself.
const FULL_PAUSE_MS: u32 = 1_000;

impl NodeCore {
    /// The failure for a request that exceeds a quota. Any other request is charged, so this must be the last check.
    pub(super) fn quota_refusal(
        &mut self,
        from: ClientRequestId,
        message: &ClientRequest,
        rights: &Rights,
        now: Now,
    ) -> Option<Failure> {
        let throttles = &mut self.shard.pending.throttles;
        if !throttles.follow(&self.cluster, now.instant) {
            return None;
        }
        if message.head()?.is_exempt && rights.refuse(Need::Operate).is_none() {
            return None;
        }
        let record = self.cluster.consensus.current()?;
        let sizes = message.step_sizes().into_iter();
        let mut steps =
            Vec::from_iter(sizes.map(|(account, bytes)| Charge { account, bytes, copies: 1 }));
        for (step, Charge { account: table, copies, .. }) in steps.iter_mut().enumerate() {
            let Some(owner) = record.table_or_owner(*table) else { continue };
            let is_bookkeeping =
                if *table == owner.id { owner.facts().is_bookkeeping } else { only_notes(message) };
            if *table == owner.id && writes(message, step) {
                *copies += owner.indexes().iter().filter(|it| !it.definition.is_local()).count();
            }
            *table = account_of(*table, owner);
            let refusal = match throttles.is_closed(owner, now.instant)
                && stores(message, step)
                && !is_bookkeeping
            {
                true => Some((Exceeded::Bytes, FULL_PAUSE_MS, full_prefix(owner, record))),
                false => throttles
                    .pause_ms(*table, now.instant)
                    .map(|(pause_ms, prefix)| (Exceeded::Rate, pause_ms, prefix)),
            };
            if let Some((exceeded, retry_after_ms, prefix)) = refusal {
                let reason = match prefix.and_then(|it| record.access().quotas.get_key_value(it)) {
                    Some((prefix, quota)) => exceeded.message_for_prefix(owner, prefix, *quota),
                    None => exceeded.message(owner),
                };
                self.observer.load.note_refusal(owner.id, exceeded);
                return Some(Failure {
                    retry_after_ms,
                    ..not_done(FailureCode::Overloaded, reason)
                });
            }
        }
        throttles.on_admitted(from, steps, now.instant);
        None
    }
}

/// The prefix for which a table takes no more data; `None` if the table itself is full.
fn full_prefix<'a>(table: &'a Table, record: &'a ClusterRecord) -> Option<&'a str> {
    let full = record.prefix_quotas_of(table).find(|(_, quota)| quota.is_full);
    full.filter(|_| !table.quota.is_full).map(|(prefix, _)| prefix.as_str())
}

/// Whether a step of a request may store or delete a value.
fn writes(message: &ClientRequest, step: usize) -> bool {
    match message {
        ClientRequest::Transact(transact) => transact.steps[step].work.writes(),
        _ => message.facts().is_write,
    }
}

/// Whether a step of a request may store a value.
fn stores(message: &ClientRequest, step: usize) -> bool {
    let changes = |action: &KeyAction| !matches!(action, KeyAction::Delete | KeyAction::Keep);
    let edits =
        |action: &EditAction| matches!(action, EditAction::Put { .. } | EditAction::Update(_));
    match message {
        ClientRequest::Write(write) => write.value.is_some(),
        ClientRequest::ChangeKey(change) => changes(&change.action),
        ClientRequest::EditKey(request) => edits(&request.edit.action),
        ClientRequest::Transact(transact) => match &transact.steps[step].work {
            Work::Change { action, .. } => changes(action),
            Work::Edit(edit) => edits(&edit.action),
        },
        _ => false,
    }
}

/// Whether a write to a companion only leaves a note, or updates a record. The deletion of an object needs both, and the trim of
/// a volume writes empty pieces.
fn only_notes(message: &ClientRequest) -> bool {
    match message {
        ClientRequest::Write(write) => write.value.as_ref().is_none_or(|it| it.is_empty()),
        ClientRequest::ChangeKey(change) => {
            matches!(change.condition, KeyCondition::Context(_))
                || change.action.value().is_none_or(|it| it.is_empty())
        }
        _ => false,
    }
}
