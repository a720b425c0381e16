//! What nodes tell each other about holds. Both messages are repeated, and have no answer.

use std::collections::BTreeSet;

use quoit_ring::{Epoch, TableId};
use serde::{Deserialize, Serialize};

/// How far the sender is with its part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartReport {
    /// The name of the snapshot.
    pub snapshot: String,
    /// The progress.
    pub stage: PartStage,
}

/// See [`PartReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartStage {
    /// The sender waits for a hold that begins after this epoch.
    Waiting(Epoch),
    /// The sender follows the hold that has begun in this epoch.
    Following(Epoch),
    /// The sender has frozen its store under the hold that has begun in this epoch.
    Frozen(Epoch),
    /// The sender makes no part under a hold.
    GivenUp,
}

/// The retired tables of which the sender holds no unfinished decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetirementReport {
    /// The version of the record under which the sender has searched them.
    pub epoch: Epoch,
    /// The tables.
    pub finished: BTreeSet<TableId>,
}
