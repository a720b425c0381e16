//! The checks of a transaction at its coordinator, and of its tasks at the coordinators of their keys.

use std::hash::Hasher;

use quoit_protocol::edit::EditKey;
use quoit_protocol::transaction::{IDEMPOTENCY_MS, Step, Transact, Work};
use quoit_protocol::{Failure, FailureCode, Key};
use quoit_ring::{ClusterRecord, ConflictPolicy, HybridTime};
use siphasher::sip::SipHasher13;

use super::items::{check_task, edit_task};
use super::registers::{action_of, adopt_begin, condition_of};
use super::tasks::hidden_value;
use super::{RoutedWrite, admit, invalid, stored_key_of, unknown_table};
use crate::coordinator::register::{DecisionTask, PrepareTask, RegisterTask};
use crate::messages::decision::Decision;
use crate::messages::operation::{Origin, Routing, not_done};
use crate::messages::transactions::{PrepareKey, TransactionTask};
use crate::replica::latest_ballot;
use crate::transaction::CallParts;
use crate::turn::Turn;
use crate::turn::expiry::ValueExpiry;

/// Checks a call of the client with this name. Its conditions and values are checked by its prepares.
pub(crate) fn admit_call(
    origin: Origin,
    transact: Transact,
    client: &str,
    turn: &mut Turn<'_>,
) -> Result<CallParts, Failure> {
    transact.check().map_err(|error| not_done(FailureCode::Invalid, error.to_string()))?;
    let deadline = admit(&transact.head, turn)?.deadline;
    let record = turn.cluster.record()?;
    for (number, step) in (1_u32..).zip(&transact.steps) {
        let numbered =
            |it: Failure| Failure { message: format!("action {number}: {}", it.message), ..it };
        check_step(step, record, turn).map_err(numbered)?;
    }
    let (home, is_read_only) = (transact.head.table, transact.is_read_only());
    if transact.steps.iter().all(|step| step.table != home) {
        return Err(not_done(
            FailureCode::Invalid,
            "the home of a transaction must be one of its tables",
        ));
    }
    let stands_alone = is_read_only || !(transact.writes() || transact.is_named);
    let Transact { id, mut begun, mut is_named, mut is_repeated, steps, .. } = transact;
    let mut client = hash(record, client.as_bytes());
    if stands_alone {
        // The call may be done twice, and must return its values each time. So it shares its decision with no other one.
        (begun, is_named, is_repeated) = (turn.time(), false, false);
        client = hash(record, format!("{client} {origin:?} {} {begun:?}", turn.own()).as_bytes());
    }
    adopt_begin(begun, is_repeated, turn)?;
    // A repetition with other steps must not be told that these are done.
    let request_hash = match stands_alone {
        true => 0,
        false => {
            hash(record, &rmp_serde::to_vec(&steps).expect("plain data always encodes into memory"))
        }
    };
    Ok(CallParts {
        origin,
        deadline,
        home,
        id,
        client,
        begun,
        request_hash,
        is_named,
        is_repeated,
        is_read_only,
        steps,
    })
}

fn check_step(step: &Step, record: &ClusterRecord, turn: &Turn<'_>) -> Result<(), Failure> {
    let table = record.table_by_id(step.table).filter(|it| !it.is_hidden() && !it.is_kept());
    let table = table.ok_or_else(|| unknown_table(record, step.table))?;
    if table.options.policy != ConflictPolicy::Register {
        let (name, policy) = (&table.name, table.options.policy);
        let reason = format!(
            "the table {name} has the policy {policy}, and only register tables have transactions: create one with `--policy register`"
        );
        return Err(invalid(reason));
    }
    if let Some(failure) = super::past::incomplete_table(table) {
        return Err(failure);
    }
    if table.has_companions() {
        super::ordered::check_work(&step.work, &step.key, table)?;
    }
    let vnode = record.vnodes.vnode_of(record.token(&step.key.partition));
    stored_key_of(Routing::new(record, table, vnode), &step.key, turn.cluster).map(drop)
}

fn hash(record: &ClusterRecord, bytes: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(record.ring_key.0, record.ring_key.1);
    hasher.write(bytes);
    hasher.finish()
}

/// What a round does for the task of a transaction.
pub(super) fn round_task(
    task: TransactionTask,
    key: Key,
    routed: &RoutedWrite,
    turn: &mut Turn<'_>,
) -> Result<RegisterTask, Failure> {
    let (time, task) = match task {
        TransactionTask::Prepare(prepare) => return prepare_task(*prepare, key, routed, turn),
        TransactionTask::Release { try_id, committed, cut } => {
            // No state has a cut time after its ballot.
            turn.outbox.clock.observe(HybridTime::at(cut.unwrap_or_default()));
            return Ok(RegisterTask::Release {
                try_id: try_id.into(),
                committed: committed.map(Into::into),
                cut,
            });
        }
        TransactionTask::Commit { try_id, begun, value } => {
            // A decision gets its expiry when it is finished. A reservation is finished from its beginning.
            let expiry = if Decision::decode(&value).is_some_and(|it| it.is_reservation()) {
                ValueExpiry::AfterMs(IDEMPOTENCY_MS)
            } else {
                ValueExpiry::Never
            };
            let value = hidden_value(Some(value), expiry, routed);
            (try_id.0, DecisionTask::Commit { try_time: try_id.0, begun, value })
        }
        TransactionTask::Close(try_time) => (try_time, DecisionTask::Close(try_time)),
        TransactionTask::Refuse(begun) => (begun, DecisionTask::Refuse(begun)),
    };
    let record = turn.cluster.record()?;
    if !record.table_by_id(routed.routing.table).is_some_and(|it| record.is_of_decisions(it)) {
        return Err(invalid("the table keeps no decisions"));
    }
    // Only a later ballot closes a try.
    turn.outbox.clock.observe(time);
    Ok(RegisterTask::Decide(Box::new(task)))
}

fn prepare_task(
    prepare: PrepareKey,
    key: Key,
    routed: &RoutedWrite,
    turn: &mut Turn<'_>,
) -> Result<RegisterTask, Failure> {
    let PrepareKey { owner, patience_ms, work } = prepare;
    let (record, table) = (turn.cluster.record()?, routed.routing.table);
    // Without these tables, this node and the replicas would neither guard nor resolve the intent.
    let is_enabled = record.table_by_id(table).is_some_and(|it| it.has_transactions());
    if !is_enabled || owner.decision.0 >= record.table_id_next {
        return Err(not_done(
            FailureCode::NotServing,
            "a node has not yet learnt that the table has transactions",
        ));
    }
    super::check_default_ttl(&routed.options, turn)?;
    // No node could draw a ballot that closes such a try.
    if owner.id.0 > latest_ballot(turn) {
        return Err(not_done(
            FailureCode::NotServing,
            "the coordinator's clock is far ahead of another node's",
        ));
    }
    turn.outbox.clock.observe(owner.id.0);
    let returns_old = [work.returns_old(false), work.returns_old(true)];
    let step = match work {
        Work::Change { condition, action, .. } => RegisterTask::Change {
            condition: condition_of(&routed.stored_key, condition, turn)?,
            action: action_of(routed, action, turn.cluster)?,
        },
        Work::Edit(edit) => edit_task(*EditKey::new(table, key.clone(), edit, None), routed, turn)?,
    };
    if let Some(schema) = &routed.schema {
        check_task(&step, &key, schema, turn)?;
    }
    Ok(RegisterTask::Prepare(Box::new(PrepareTask {
        owner: owner.into(),
        patience_ms,
        queues_until: turn.instant().plus_ms(routed.deadline.ms_since(turn.instant()) / 2),
        returns_old,
        step,
    })))
}
