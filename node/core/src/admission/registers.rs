//! The checks of writes and changes in `register` tables.

use bytes::Bytes;
use quoit_protocol::change::{ChangeKey, KeyAction, KeyCondition, unbind_context};
use quoit_protocol::edit::{EditAction, EditKey};
use quoit_protocol::past::RESTORING_CONTEXT;
use quoit_protocol::{Expiry, Failure, FailureCode, Head, Key, Write, WriteId};
use quoit_ring::{ConflictPolicy, HybridTime, Level};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::ChangeName;

use super::items::{check_task, edit_task};
use super::replicas::present_routing;
use super::tasks::admit_task;
use super::values::{adopt_context_time, content_of, open_context, open_former_context};
use super::{RoutedWrite, adopt_client_time, invalid, ordered, rebuild_head, route_write};
use crate::cluster::Cluster;
use crate::coordinator::register::{
    Action, Attempt, Condition, NewValue, RegisterRequest, RegisterTask,
};
use crate::messages::operation::{Origin, Routing, not_done};
use crate::messages::peer::{Forward, ForwardChange, ForwardEdit, PeerMessage, PeerTask};
use crate::shard::known_writes;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::{ValueExpiry, corrected_time};
use crate::turn::rebuilds::Rebuild;

/// A client's request to write, change or edit one key, or the task of a background job. Only `register` tables have changes and edits.
#[derive(Debug)]
pub(crate) enum KeyMessage {
    Write(Write),
    Change(ChangeKey),
    Edit(Box<EditKey>),
    Task(Box<PeerTask>),
}

impl KeyMessage {
    pub(crate) fn head(&self) -> &Head {
        match self {
            Self::Write(write) => &write.head,
            Self::Change(change) => &change.head,
            Self::Edit(edit) => &edit.head,
            Self::Task(task) => &task.head,
        }
    }

    pub(crate) fn key(&self) -> &Key {
        match self {
            Self::Write(write) => &write.key,
            Self::Change(change) => &change.key,
            Self::Edit(edit) => &edit.key,
            Self::Task(task) => &task.key,
        }
    }

    /// Whether the client has sent the change or the edit before, so that it may be done.
    pub(crate) fn is_repeated(&self) -> bool {
        match self {
            Self::Write(_) | Self::Task(_) => false,
            Self::Change(change) => change.is_repeated,
            Self::Edit(edit) => edit.is_repeated,
        }
    }

    /// The name under which the states of the key list the request; `None` if it may be carried out any number of times,
    /// or is never sent again.
    fn name(&self) -> Option<ChangeName> {
        let WriteId(high, low) = match self {
            Self::Write(write) => known_writes::id_of(write)?,
            Self::Change(change) => change.id.write,
            Self::Edit(edit) if edit.edit.action == EditAction::RenewExpiry => return None,
            Self::Edit(edit) => edit.id.write,
            Self::Task(_) => return None,
        };
        Some(ChangeName::of_id((high, low)))
    }

    /// The message that forwards the request to another node, with these common fields.
    pub(crate) fn into_forward(self, head: Head) -> PeerMessage {
        match self {
            Self::Write(write) => {
                // This node's time would hide that the request has waited here for long.
                let head = Head { time: begin_of(&write).unwrap_or(head.time), ..head };
                Box::new(Forward { write: Write { head, ..write } }).into()
            }
            Self::Change(change) => {
                // The repetition of a plain write relies on its client's time, however far ahead that is.
                let is_after_blind = change.is_repeated && change.id.blind_ms().is_some();
                let time = if is_after_blind { head.time.max(change.head.time) } else { head.time };
                let head = Head { time, ..head };
                Box::new(ForwardChange { change: ChangeKey { head, ..change } }).into()
            }
            Self::Edit(edit) => Box::new(ForwardEdit { edit: EditKey { head, ..*edit } }).into(),
            Self::Task(task) => Box::new(PeerTask { head, ..*task }).into(),
        }
    }
}

/// The time at which the client has sent an idempotent write, if it has seen any. The library sends changes instead. Another
/// client may send such a write to several nodes, and one of them may get to it long after the answer. Like a change, it is made only if the
/// key's list of changes goes back to this time. Otherwise it could replace later writes.
fn begin_of(write: &Write) -> Option<HybridTime> {
    write.write_id.map(|_| write.head.time).filter(|time| *time > HybridTime::ZERO)
}

impl RoutedWrite {
    /// Whether the key belongs to a `register` table.
    pub(crate) fn is_register(&self) -> bool {
        self.options.policy == ConflictPolicy::Register
    }
}

/// The common fields of a request that this node forwards.
pub(crate) fn forwarded_head(
    routing: Routing,
    deadline: Instant,
    level: Option<Level>,
    turn: &Turn<'_>,
) -> Head {
    let Routing { table, vnode, configuration, trace, .. } = routing;
    let deadline_ms = u32::try_from(deadline.ms_since(turn.instant())).unwrap_or(u32::MAX);
    Head {
        table,
        vnode,
        configuration,
        time: forwarded_time(turn),
        deadline_ms,
        level,
        trace,
        is_exempt: false,
    }
}

/// This node's hybrid time, unless a wrong clock has left it so far ahead that a coordinator might refuse it. The client
/// could do nothing about that refusal.
fn forwarded_time(turn: &Turn<'_>) -> HybridTime {
    let (corrected, bound_ms) =
        (corrected_time(turn).wall(), turn.cluster.config.clock_offset_ms_max);
    // Each node judges by its own clock. One whose clock is beyond the bound coordinates nothing.
    let walls = turn
        .cluster
        .liveness
        .offsets_ms(turn.now)
        .map(|it| turn.now.wall.0.saturating_add_signed(it));
    let slowest =
        walls.filter(|wall| wall.abs_diff(corrected.0) <= bound_ms).fold(corrected.0, u64::min);
    let is_accepted = turn.time().wall().0 < slowest.saturating_add(bound_ms);
    if is_accepted { turn.time() } else { HybridTime::at(corrected) }
}

/// The failure of a change in a table with another policy.
pub(crate) fn no_conditions_in(routed: &RoutedWrite, cluster: &Cluster) -> Failure {
    let table = cluster.table(routed.routing.table);
    invalid(format!(
        "the table {} has the policy {}, and only register tables have exact conditions",
        table.map_or("", |table| table.name.as_str()),
        routed.options.policy
    ))
}

/// Determines the routing of a key that is to be rebuilt.
pub(crate) fn route_rebuild(
    rebuild: &Rebuild,
    turn: &mut Turn<'_>,
) -> Result<RoutedWrite, Failure> {
    route_write(&rebuild_head(rebuild.routing), &rebuild.key, turn)
}

/// The present routing of requests that have waited, if this node may still coordinate them.
pub(crate) fn coordinated_routing(routing: Routing, cluster: &Cluster) -> Result<Routing, Failure> {
    let (routing, _) = present_routing(routing, cluster)?;
    if cluster.record()?.is_primary(cluster.own(), routing.vnode, routing.placement) {
        return Ok(routing);
    }
    Err(not_done(
        FailureCode::WrongConfiguration,
        "the owners of the key have changed while the request waited: ask for the cluster record",
    ))
}

/// Checks a write, a change or an edit that this node will coordinate.
pub(crate) fn admit_register(
    origin: Origin,
    message: KeyMessage,
    routed: &RoutedWrite,
    turn: &mut Turn<'_>,
) -> Result<RegisterRequest, Failure> {
    if routed.has_companions
        && let Some(table) = turn.cluster.record()?.table_by_id(routed.routing.table)
    {
        ordered::check_message(&message, table)?;
    }
    let name = message.name();
    let attempt = match &message {
        KeyMessage::Edit(edit) => {
            edit.attempt.map(|number| Attempt { number, needs_fence: edit.is_repeated })
        }
        _ => None,
    };
    let schema = routed.schema.as_deref().map(|schema| (schema, message.key().clone()));
    let mut blind_until = None;
    let (tried_since, may_be_done, task) = match message {
        KeyMessage::Write(write) => {
            let context = open_context(&routed.stored_key, &write.context, turn.cluster)?;
            let expiry = ValueExpiry::of(&write, &routed.options)?;
            let begun = begin_of(&write);
            let value = new_value(routed, write.value, write.checksum, expiry, turn.cluster)?;
            adopt_context_time(&context, turn)?;
            (begun, false, RegisterTask::Write(value))
        }
        KeyMessage::Change(change) => {
            adopt_begin(change.id.begun, change.is_repeated, turn)?;
            let condition = condition_of(&routed.stored_key, change.condition, turn)?;
            let action = action_of(routed, change.action, turn.cluster)?;
            let task = match (condition, action, change.id.blind_ms()) {
                (Condition::Any, Action::Write(value), Some(window_ms)) => {
                    blind_until = Some(change.id.begun.plus_ms(window_ms.into()));
                    RegisterTask::Write(value)
                }
                (condition, action, _) => RegisterTask::Change { condition, action },
            };
            (Some(change.id.begun), change.is_repeated, task)
        }
        KeyMessage::Edit(edit) => {
            adopt_begin(edit.id.begun, edit.is_repeated, turn)?;
            (name.map(|_| edit.id.begun), edit.is_repeated, edit_task(*edit, routed, turn)?)
        }
        KeyMessage::Task(task) => return admit_task(origin, *task, routed, turn),
    };
    if let Some((schema, key)) = schema {
        check_task(&task, &key, schema, turn)?;
    }
    let request = RegisterRequest::new(origin, routed.deadline, task);
    Ok(RegisterRequest { name, attempt, tried_since, may_be_done, blind_until, ..request })
}

/// Adopts the time at which a client says that it has begun a change. The ballots of the change must be later:
/// otherwise a repetition could miss that the change is done, and do it again.
pub(super) fn adopt_begin(
    begun: HybridTime,
    is_repeated: bool,
    turn: &mut Turn<'_>,
) -> Result<(), Failure> {
    adopt_client_time(begun, turn).map_err(|failure| match failure.code {
        // A client chooses a new id for a change that it has sent only once. The id of a repeated change stays the
        // same, so to try again would not help.
        FailureCode::TimeAhead if is_repeated => invalid(
            "the id of the change contains a time far ahead of this node's clock, so it is \
             unknown whether an earlier attempt has made the change",
        ),
        _ => failure,
    })
}

pub(super) fn condition_of(
    key: &StoredKey,
    condition: KeyCondition,
    turn: &mut Turn<'_>,
) -> Result<Condition, Failure> {
    Ok(match condition {
        KeyCondition::Any => Condition::Any,
        KeyCondition::Absent => Condition::Absent,
        KeyCondition::Present => Condition::Present,
        KeyCondition::Value(value) => Condition::Value(value),
        KeyCondition::Context(context) if context == RESTORING_CONTEXT => Condition::Restoring,
        KeyCondition::Context(context) => {
            let (context, epoch) = unbind_context(&context);
            // No key of this table has a version of the replaced one, so such a condition is false.
            let context = match open_former_context(key, &context, turn.cluster) {
                Some(former) => former,
                None => open_context(key, &context, turn.cluster)?,
            };
            adopt_context_time(&context, turn)?;
            let unchanged = match context.greatest_dot() {
                None if !context.is_empty() => Condition::Unwritten { floor: context.base() },
                dot => Condition::Version(dot),
            };
            match epoch {
                Some(epoch) => Condition::Under(epoch, Box::new(unchanged)),
                None => unchanged,
            }
        }
    })
}

pub(super) fn action_of(
    routed: &RoutedWrite,
    action: KeyAction,
    cluster: &Cluster,
) -> Result<Action, Failure> {
    Ok(match action {
        KeyAction::Put { value, checksum, ttl_ms } => {
            let stated = ttl_ms.map_or(Expiry::TableDefault, Expiry::AfterMs);
            let expiry = ValueExpiry::of_stated(stated, &routed.options)?;
            Action::Write(new_value(routed, Some(value), checksum, expiry, cluster)?)
        }
        KeyAction::PutExpiring { value, checksum, expiry } => {
            let expiry = ValueExpiry::of_stated(expiry, &routed.options)?;
            Action::Write(new_value(routed, Some(value), checksum, expiry, cluster)?)
        }
        KeyAction::Delete => {
            Action::Write(new_value(routed, None, 0, ValueExpiry::Never, cluster)?)
        }
        KeyAction::Add(amount) => Action::Add { amount, ttl_ms: routed.options.ttl_ms },
        KeyAction::AddExpiring { amount, ttl_ms } => {
            ValueExpiry::of_stated(Expiry::AfterMs(ttl_ms), &routed.options)?;
            Action::Add { amount, ttl_ms: Some(ttl_ms) }
        }
        KeyAction::Keep => Action::Keep,
    })
}

/// Checks a value to be written; `None` deletes the key.
fn new_value(
    routed: &RoutedWrite,
    value: Option<Bytes>,
    checksum: u64,
    expiry: ValueExpiry,
    cluster: &Cluster,
) -> Result<NewValue, Failure> {
    let (content, out_of_line) = content_of(&routed.stored_key, value, checksum, cluster)?;
    Ok(NewValue { content, out_of_line, expiry })
}
