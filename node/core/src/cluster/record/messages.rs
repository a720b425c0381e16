//! Messages about the cluster record: the Paxos round that decides its next version, and how nodes get a decided one.
//!
//! The records of a round may leave out the tables of the version before, which all who take part in the round follow.

use quoit_protocol::{KnownTables, RecordDelta};
use quoit_ring::{ClusterRecord, Epoch};
use serde::{Deserialize, Serialize};

/// The number of a proposal in a Paxos round. Voters follow the greatest one.
///
/// Each attempt has a ballot of its own. The `nonce` ensures this even after a restart, when a node has forgotten which
/// rounds it has used.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Ballot {
    /// Number of the attempt, greater than all that the proposer has seen.
    pub round: u64,
    /// Id of the proposer; 0 in the default ballot, which is lower than all others.
    pub node: u64,
    /// Random number of this attempt.
    pub nonce: u64,
}

/// Paxos, phase 1a: asks a voter to ignore lower ballots from now on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    /// The version that is to be decided.
    pub epoch: Epoch,
    /// The ballot.
    pub ballot: Ballot,
}

/// Paxos, phase 1b: the answer to [`Prepare`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The version that is to be decided.
    pub epoch: Epoch,
    /// The ballot that the voter has promised to follow. If it is greater than the one in the request, the request is
    /// refused.
    pub ballot: Ballot,
    /// The record that this voter has accepted last, with its ballot.
    pub accepted: Option<(Ballot, RecordDelta)>,
}

/// Paxos, phase 2a: asks a voter to accept a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accept {
    /// The ballot.
    pub ballot: Ballot,
    /// The record. Its epoch is the version that is being decided.
    pub record: RecordDelta,
}

/// Paxos, phase 2b: the answer to [`Accept`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// The version that is to be decided.
    pub epoch: Epoch,
    /// The accepted ballot; after a refusal, the ballot that the voter has promised to follow.
    pub ballot: Ballot,
    /// Whether the voter has accepted the record.
    pub accepted: bool,
}

/// Announces a decided record. Also the answer to [`AskRecord`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decided {
    /// The record. A receiver that cannot complete it asks for it.
    pub record: RecordDelta,
}

/// Asks for the cluster record, if the receiver has a newer one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskRecord {
    /// Version of the sender's record; 0 without a record.
    pub have: Epoch,
    /// The tables that the answer may leave out.
    #[serde(default, skip_serializing_if = "KnownTables::is_empty")]
    pub known: KnownTables,
}

/// The answer to a [`Ping`](crate::messages::peer::Ping) from a node that is no member by the answering node's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotMember {
    /// Version of the answering node's record. If it is lower than the receiver's, the receiver sends its own record
    /// with [`Decided`]: the answering node has missed that the receiver joined.
    pub epoch: Epoch,
    /// The answering node's record, if it is newer than the one in the ping. From it, the receiver learns that it has
    /// left the cluster.
    pub record: Option<ClusterRecord>,
}
