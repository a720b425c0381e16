//! The requests that rounds carry out, after their admission.

use bytes::Bytes;
use quoit_protocol::edit::ItemEdit;
use quoit_ring::{Epoch, HybridTime, WallTime};
use quoit_storage::version::{ChangeName, Content, Dot, EventId, Try};

use super::{Attempt, BlindWindow};
use crate::messages::operation::Origin;
use crate::time::Instant;
use crate::turn::expiry::ValueExpiry;

/// A request for a key, which a round carries out.
#[derive(Debug, Clone)]
pub(crate) struct RegisterRequest {
    /// The client or node that gets the answer.
    pub(crate) origin: Origin,
    pub(crate) deadline: Instant,
    /// The name under which the states of the key list this change; `None` if the client has not given it an id.
    pub(crate) name: Option<ChangeName>,
    /// Set if the request is a call with receipts and fences.
    pub(crate) attempt: Option<Attempt>,
    /// A time before all ballots under which the change was tried, by any node. `None` if the client has not named one,
    /// and no attempt has sent the change.
    pub(crate) tried_since: Option<HybridTime>,
    /// Whether an earlier attempt may have made the change, or may still make it.
    pub(crate) may_be_done: bool,
    /// For a change that stands for a plain write: the latest time of a ballot under which its first attempt may be blind.
    pub(crate) blind_until: Option<HybridTime>,
    /// Whether a round has counted the call as in doubt. After a wait for an intent, another round has the same request.
    pub(crate) is_counted: bool,
    /// Whether the request is the task of a background job, which is answered by `TaskDone`.
    pub(crate) is_task: bool,
    /// For a read: the point in time whose value is wanted in place of the present one.
    pub(crate) at: Option<WallTime>,
    pub(crate) task: RegisterTask,
}

impl RegisterRequest {
    /// A request without an id, which no attempt has sent yet.
    pub(crate) fn new(origin: Origin, deadline: Instant, task: RegisterTask) -> Self {
        Self {
            origin,
            deadline,
            name: None,
            attempt: None,
            tried_since: None,
            may_be_done: false,
            blind_until: None,
            is_counted: false,
            is_task: false,
            at: None,
            task,
        }
    }

    /// Whether no client depends on the request. The steps of a transaction are tasks, but clients wait for them.
    pub(super) fn is_background(&self) -> bool {
        let is_step = matches!(self.task, RegisterTask::Prepare(_) | RegisterTask::Release { .. });
        (self.is_task && !is_step) || self.origin == Origin::Nobody
    }

    pub(crate) fn is_rebuild(&self) -> bool {
        matches!(self.task, RegisterTask::Rebuild)
    }
}

/// What a request wants.
#[derive(Debug, Clone)]
pub(crate) enum RegisterTask {
    /// Write or delete the key, whatever it holds. Answered by `Written`, or by `Changed` if it has come as a change.
    Write(NewValue),
    /// Change the key if the condition is true. Answered by `Changed`.
    Change { condition: Condition, action: Action },
    /// Edit the item of the key. Answered by `Edited`.
    Edit(Box<EditTask>),
    /// Return what the key holds. For reads that have found no state on a majority, or an expired value.
    /// Answered by `Got`.
    Read,
    /// Bring the key into one state on a majority: a replica has lost it, or could not accept it. No one waits.
    Rebuild,
    /// Work on the extension of the state.
    Upkeep(Upkeep),
    /// Place the intent of a transaction. For this and the next two, see [`TransactionTask`](crate::messages::transactions::TransactionTask).
    Prepare(Box<PrepareTask>),
    /// Remove it.
    Release { try_id: Dot, committed: Option<Dot>, cut: Option<WallTime> },
    /// Work on the decision of a transaction.
    Decide(Box<DecisionTask>),
}

/// The step of a transaction for one key.
#[derive(Debug, Clone)]
pub(crate) struct PrepareTask {
    pub(crate) owner: Try,
    /// How long others wait for the release, in milliseconds.
    pub(crate) patience_ms: u32,
    /// Until when the prepare waits behind those of other calls. The rest of its time is for the commit and the answer.
    pub(crate) queues_until: Instant,
    /// Whether the result has the old value: if the step is impossible, and if it is possible.
    pub(crate) returns_old: [bool; 2],
    /// A change or an edit.
    pub(crate) step: RegisterTask,
}

/// A task for the key of a decision.
#[derive(Debug, Clone)]
pub(crate) enum DecisionTask {
    Commit { try_time: HybridTime, begun: HybridTime, value: NewValue },
    Close(HybridTime),
    Refuse(HybridTime),
}

/// Background work on a key of a tracked table. See [`KeyTask`](crate::messages::tasks::KeyTask).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Upkeep {
    Collect,
    Trim(EventId),
    Settle(Dot),
    Refresh,
}

/// An edit of an item, in a table with a schema.
#[derive(Debug, Clone)]
pub(crate) struct EditTask {
    pub(crate) edit: ItemEdit,
    /// The size of the item that the edit puts, by DynamoDB's formula; 0 if it puts none.
    pub(crate) item_bytes: u32,
    /// What a repeated plain edit waits for; `None` for other edits.
    pub(crate) blind_window: Option<BlindWindow>,
    /// Whether the edit is made if nothing tells whether it was made before.
    pub(crate) may_be_made_again: bool,
}

/// What a key must hold. See [`quoit_protocol::change::KeyCondition`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    Any,
    Absent,
    Present,
    Value(Bytes),
    /// The version with this dot; `None` if the key must have neither a value nor traces of one.
    Version(Option<Dot>),
    /// The key was absent under this floor, and has not been written since.
    Unwritten {
        floor: HybridTime,
    },
    /// The ballot of the key, or the floor if it is absent, is earlier than this date.
    Before {
        date: HybridTime,
        /// Whether the date may serve as the ballot.
        is_ballot: bool,
    },
    /// The cluster record of this epoch is in force, and the inner condition is true.
    Under(Epoch, Box<Condition>),
    /// The key is absent, and its table is being restored.
    Restoring,
}

/// What is done if the condition is true. See [`quoit_protocol::change::KeyAction`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Write(NewValue),
    /// Adds a number. A new counter gets this time to live.
    Add {
        amount: i64,
        ttl_ms: Option<u64>,
    },
    /// Changes nothing.
    Keep,
}

/// A value to write, or a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewValue {
    pub(crate) content: Content,
    /// The bytes of an out-of-line value.
    pub(crate) out_of_line: Option<Bytes>,
    /// [`ValueExpiry::Never`] for a deletion.
    pub(crate) expiry: ValueExpiry,
}

impl RegisterTask {
    /// Whether the request can change what clients read.
    pub(crate) fn may_change(&self) -> bool {
        match self {
            Self::Write(_) | Self::Edit(_) => true,
            Self::Change { action, .. } => *action != Action::Keep,
            // The tasks of transactions recognise their own effects, so no list of changes is searched for them.
            Self::Read
            | Self::Rebuild
            | Self::Upkeep(_)
            | Self::Prepare(_)
            | Self::Release { .. }
            | Self::Decide(_) => false,
        }
    }

    /// Whether the request must wait for the release of this try's intent. `hides_value`: the key's value depends on the release.
    pub(crate) fn waits_for(&self, try_id: Dot, hides_value: bool) -> bool {
        match self {
            Self::Prepare(task) => task.owner.id != try_id,
            Self::Read | Self::Change { action: Action::Keep, .. } => hides_value,
            _ => self.may_change(),
        }
    }

    /// The try, if the request is a prepare.
    pub(crate) fn preparing_try(&self) -> Option<&Try> {
        let Self::Prepare(task) = self else { return None };
        Some(&task.owner)
    }

    /// Whether other requests wait for this one: for room in the outbox, or for the end of a try. They must not keep it out.
    pub(crate) fn makes_room(&self) -> bool {
        matches!(
            self,
            Self::Upkeep(Upkeep::Collect | Upkeep::Trim(_))
                | Self::Release { .. }
                | Self::Decide(_)
        )
    }

    /// Whether the request may depend on the present value, or keep it. A write without a condition replaces the value.
    pub(super) fn needs_value(&self) -> bool {
        match self {
            Self::Write(_)
            | Self::Change {
                condition: Condition::Any | Condition::Before { .. },
                action: Action::Write(_),
            } => false,
            Self::Edit(task) => !task.edit.is_plain(),
            Self::Change { .. }
            | Self::Read
            | Self::Rebuild
            | Self::Upkeep(_)
            | Self::Prepare(_)
            | Self::Release { .. }
            | Self::Decide(_) => true,
        }
    }

    /// The size of the edit, if the request is one. A byte of a condition counts many times, because a test of a few bytes
    /// may read the whole item.
    pub(crate) fn edit_bytes(&self) -> usize {
        const CONDITION_WEIGHT: usize = 256;
        let task = match self {
            Self::Edit(task) => task,
            Self::Prepare(prepare) => return prepare.step.edit_bytes(),
            _ => return 0,
        };
        task.edit.size_bytes()
            + CONDITION_WEIGHT * task.edit.condition.as_ref().map_or(0, Bytes::len)
    }
}

impl NewValue {
    /// The bytes of the value; `None` for a deletion.
    pub(crate) fn bytes(&self) -> Option<&Bytes> {
        match &self.content {
            Content::Value { bytes, .. } => Some(bytes),
            Content::OutOfLine { .. } | Content::Tombstone => self.out_of_line.as_ref(),
        }
    }
}
