//! The tasks with which nodes carry out transactions.

use bytes::Bytes;
use quoit_protocol::transaction::{StepResult, Work};
use quoit_ring::{HybridTime, NodeId, TableId, WallTime};
use quoit_storage::version::{DecisionKey, Try};
use serde::{Deserialize, Serialize};

use super::tasks::WireDot;

/// A task for the coordinator of a transaction's key, or of its decision. All may be repeated.
///
/// The answer to a task for a decision has the decision's value, if it has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionTask {
    /// Check the condition of a step, compute the new value, and place an intent. Answered with [`Finding::Step`].
    Prepare(Box<PrepareKey>),
    /// Remove the intent of a try. The sender knows that the try is committed, or never will be.
    Release {
        /// The try.
        try_id: WireDot,
        /// The dot that the decision lists for this key, if the try is committed. Only an intent with this dot takes effect.
        committed: Option<WireDot>,
        /// [`Decision::cut`](crate::messages::decision::Decision::cut) of the committed try.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cut: Option<WallTime>,
    },
    /// Write this value to the decision if the try is open, and close the try otherwise.
    Commit {
        /// The try.
        try_id: WireDot,
        /// When the call was begun.
        begun: HybridTime,
        /// The encoded [`Decision`](crate::messages::decision::Decision).
        value: Bytes,
    },
    /// Make sure that no try up to this time can commit any more.
    Close(HybridTime),
    /// Unless the decision has a value, make sure that no call can commit that has begun so far. The sender's has begun at this time.
    Refuse(HybridTime),
}

/// See [`TransactionTask::Prepare`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareKey {
    /// The try.
    pub owner: WireTry,
    /// How long others wait for the release, in milliseconds.
    pub patience_ms: u32,
    /// The condition and the action.
    pub work: Work,
}

/// A [`Try`] as messages carry it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireTry {
    /// [`Try::id`].
    pub id: WireDot,
    /// [`Try::decision`]: table, id and client.
    pub decision: (TableId, Bytes, u64),
    /// [`Try::priority`].
    pub priority: WireDot,
    /// [`Try::coordinator`].
    pub coordinator: NodeId,
}

/// What the answer to a task says beside a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    /// The result of a prepare, and the dot of its intent if the step is possible. Last: if the
    /// key's table has a history, the least cut time that the transaction may have.
    Step(
        StepResult,
        Option<WireDot>,
        #[serde(default, skip_serializing_if = "Option::is_none")] Option<WallTime>,
    ),
    /// The decision has no value, and does not tell whether it has had one since the call was begun. The call cannot commit any more.
    Forgotten {
        /// Whether the round has made earlier attempts, one of which may have committed.
        is_retried: bool,
    },
    /// For a read of the past: when the value expires. The previous release cannot decode this.
    Expiry(HybridTime),
}

impl TransactionTask {
    /// Whether the task frees keys. It is never refused because of load, which only grows while keys are held.
    pub(crate) fn frees_keys(&self) -> bool {
        !matches!(self, Self::Prepare(_))
    }
}

impl From<Try> for WireTry {
    fn from(Try { id, decision, priority, coordinator }: Try) -> Self {
        let decision = (decision.table, decision.id, decision.client);
        Self { id: id.into(), decision, priority: priority.into(), coordinator }
    }
}

impl From<WireTry> for Try {
    fn from(
        WireTry { id, decision: (table, name, client), priority, coordinator }: WireTry,
    ) -> Self {
        let decision = DecisionKey { table, id: name, client };
        Self { id: id.into(), decision, priority: priority.into(), coordinator }
    }
}
