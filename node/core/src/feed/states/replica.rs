//! A replica's side of the tasks: checks a question about a flag, and passes it to the storage worker.

use quoit_ring::tracking::Phase;
use quoit_ring::{ConflictPolicy, HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::FlagChange;
use quoit_storage::stored::Flag;

use super::send;
use crate::event::{CoreTask, StorageAnswer, StorageRequest};
use crate::messages::flags::{AskFlag, FlagAction, FlagAnswer, Published, ReplicaFlag, WireFlag};
use crate::shard::back_pressure::BackPressure;
use crate::turn::Turn;

/// A node asks about the flag of a key.
pub(crate) fn on_question(
    from: NodeId,
    request: u64,
    question: AskFlag,
    pressure: &mut BackPressure,
    turn: &mut Turn<'_>,
) {
    let admitted = admit(question, pressure, turn).filter(|_| !turn.is_storage_full());
    match admitted
        .and_then(|(storage, is_active)| Some((turn.verify_disk(storage).ok()?, is_active)))
    {
        Some((storage, is_active)) => {
            turn.outbox.ask_storage_for_core(CoreTask::Flag { from, request, is_active }, storage);
        }
        None => send(from, request, Box::new(FlagAnswer::Refused), turn),
    }
}

/// The request to the storage worker, and whether the table's feed is active.
fn admit(
    question: AskFlag,
    pressure: &mut BackPressure,
    turn: &Turn<'_>,
) -> Option<(StorageRequest, bool)> {
    let record =
        turn.cluster.consensus.current().filter(|_| turn.cluster.continuity.is_confirmed())?;
    let table = record.table_by_id(question.table)?;
    let (policy, placement, feed) = (table.options.policy, table.placement(), table.feed()?);
    let (partition, sort) = (&question.key.partition, &question.key.sort);
    let key = StoredKey::new(record.token(partition), table.id, partition, sort).ok()?;
    let is_primary = record.is_primary(turn.own(), record.vnodes.vnode_of(key.token()), placement);
    if !is_primary || policy == ConflictPolicy::Register {
        return None;
    }
    let is_active = feed.phase == Phase::Active;
    let change = match question.action {
        FlagAction::Read => return Some((StorageRequest::ReadFlag(key, placement), is_active)),
        FlagAction::Clear(Published { dots, at }) => {
            let set = codec::decode(&dots).ok()?;
            pressure.on_published(&key, set.vector().greatest().wall(), table.replicas_max(), turn);
            FlagChange::Published(set, at)
        }
        FlagAction::AwaitExpiry => FlagChange::Expiring(HybridTime::at(feed.began)),
    };
    Some((StorageRequest::ChangeFlag { key, placement, policy, change: change.into() }, is_active))
}

/// Answers a question with what the storage worker has found.
pub(crate) fn on_storage(
    (to, request): (NodeId, u64),
    is_active: bool,
    answer: StorageAnswer,
    turn: &mut Turn<'_>,
) {
    let wire =
        |flag: Flag| WireFlag { due: flag.due(), is_changed: matches!(flag, Flag::Changed(_)) };
    let answer = match answer {
        StorageAnswer::FlagRead(Some(state)) => FlagAnswer::Read(ReplicaFlag {
            dots: codec::encode(&state.set),
            flag: state.flag.map(wire),
            floor: state.floor,
            is_active,
        }),
        StorageAnswer::FlagChanged(Ok(flag)) => FlagAnswer::Changed(flag.map(wire)),
        _ => FlagAnswer::Refused,
    };
    send(to, request, Box::new(answer), turn);
}
