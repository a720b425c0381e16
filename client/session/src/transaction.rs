//! What transactions need beyond changes: an idempotency id, a home, and checks of several keys.
//!
//! The session begins and repeats a call like a change. Its attempts never overlap, and the answer to an attempt that was given up is
//! ignored. So "refused" comes from the latest attempt, which has made sure that no earlier one can commit.

use std::cmp::Reverse;

use bytes::Bytes;
use quoit_protocol::change::{ChangeId, KeyAction};
use quoit_protocol::edit::{EditAction, ItemEdit};
use quoit_protocol::transaction::{
    Step, StepVerdict, Transact, Transacted, TransactionId, TransactionVerdict, Work,
};
use quoit_protocol::{ClientRequest, FailureCode, WriteId, value_checksum};
use quoit_ring::{ClusterRecord, NodeId, Table};

use crate::check::{AnswerFault, verify_siblings};
use crate::random::Random;
use crate::retry::own_refusal;
use crate::{OperationError, Request, Trail};

impl Request {
    /// The id under which a transaction can be repeated, given the id of its last attempt. `None` for other requests.
    pub(crate) fn transaction_id(&self, change: Option<ChangeId>) -> Option<TransactionId> {
        let ClientRequest::Transact(transact) = &self.message else { return None };
        Some(TransactionId { home: transact.head.table, change: change? })
    }
}

/// Checks that the record has the tables of all steps.
pub(crate) fn verify_tables(
    transact: &Transact,
    record: &ClusterRecord,
) -> Result<(), OperationError> {
    let missing = transact.steps.iter().find(|step| record.table_by_id(step.table).is_none());
    missing.map_or(Ok(()), |step| Err(OperationError::UnknownTable(step.table)))
}

/// Fills in what all attempts of a call share, and checks its limits.
pub(crate) fn complete(
    transact: &mut Transact,
    record: &ClusterRecord,
    random: &mut Random,
) -> Result<(), OperationError> {
    let drawn = (transact.id.is_empty() && !transact.is_named).then(|| random.write_id());
    if let Some(drawn) = drawn {
        transact.id = Transact::drawn_id(drawn);
    }
    transact.check().map_err(|unfit| OperationError::Refused {
        failure: own_refusal(FailureCode::Invalid, unfit.to_string()),
        trail: Trail::default(),
    })?;
    // A repetition finds the decision only at the home of the first call, also if a table's N has changed since.
    if !transact.is_repeated {
        let tables = transact.steps.iter().filter_map(|step| record.table_by_id(step.table));
        // The decision must outlast as many failures as any of the keys.
        let home = tables.min_by_key(|table| (Reverse(replicas_of(table)), table.id));
        transact.head.table = home.map_or(transact.head.table, |table| table.id);
    }
    if let Some(id) = drawn.and_then(|drawn| id_beside_keys(drawn, transact, record)) {
        transact.id = id;
    }
    transact.steps.iter_mut().for_each(|step| set_checksum(step, record));
    Ok(())
}

/// The first id from `drawn` on whose decision has the same shard and replicas as a key of the call. Then the call needs no other disks
/// than its keys do.
fn id_beside_keys(drawn: WriteId, transact: &Transact, record: &ClusterRecord) -> Option<Bytes> {
    let home = record.table_by_id(transact.head.table)?;
    let replicas =
        |key: &[u8]| record.primaries(record.vnodes.vnode_of(record.token(key)), home.placement());
    let step = transact.steps.iter().find(|step| step.table == home.id)?;
    let wanted: Vec<NodeId> = replicas(&step.key.partition).collect();
    // At least one virtual node fits, so all these ids miss it less than once in a million calls.
    let offsets = 0..16 * u64::from(record.vnodes.get());
    let mut ids =
        offsets.map(|offset| Transact::drawn_id(WriteId(drawn.0.wrapping_add(offset), drawn.1)));
    let shard = |key: &[u8]| record.shard_count().shard_of(record.token(key));
    let home_shard = shard(&step.key.partition);
    ids.find(|id| shard(id) == home_shard && replicas(id).all(|node| wanted.contains(&node)))
}

/// Number of a table's replicas in all datacenters together.
fn replicas_of(table: &Table) -> u32 {
    match table.datacenters.as_slice() {
        [] => table.replicas_max().into(),
        listed => listed.iter().map(|(_, replicas)| u32::from(*replicas)).sum(),
    }
}

fn set_checksum(step: &mut Step, record: &ClusterRecord) {
    if let Work::Change {
        action:
            KeyAction::Put { value, checksum, .. } | KeyAction::PutExpiring { value, checksum, .. },
        ..
    }
    | Work::Edit(ItemEdit { action: EditAction::Put { item: value, checksum }, .. }) =
        &mut step.work
    {
        *checksum = value_checksum(record.token(&step.key.partition), value);
    }
}

/// Checks that the verdict is possible for the call, that the results agree with it, and that their values are intact.
pub(crate) fn verify(
    answer: &Transacted,
    request: &ClientRequest,
    record: &ClusterRecord,
) -> Result<(), AnswerFault> {
    let ClientRequest::Transact(transact) = request else { unreachable!("the kind was checked") };
    let is_complete = answer.results.len() == transact.steps.len();
    let are_fine = answer.results.iter().all(|result| result.verdict == StepVerdict::Fine);
    let may_have_earlier = answer.results.is_empty() && !transact.is_read_only();
    let fits = match answer.verdict {
        TransactionVerdict::Done => is_complete && are_fine,
        TransactionVerdict::Refused => is_complete && !are_fine,
        TransactionVerdict::DoneEarlier | TransactionVerdict::Mismatch => may_have_earlier,
    };
    if !fits {
        return Err(AnswerFault::Wrong("its results do not fit the transaction"));
    }
    transact.steps.iter().zip(&answer.results).try_for_each(|(step, result)| {
        verify_siblings(result.old.as_slice(), record.token(&step.key.partition))
    })
}
