//! Placement, and the types that all packages of Quoit share. This package does no I/O, reads no clock and draws no
//! random numbers.
//!
//! - [`Token`], [`VnodeIndex`]: the position of a partition key on the ring. [`ShardId`]: the part of the ring that one
//!   core of a node works on.
//! - [`NodeId`], [`Member`], [`Zone`]: the nodes of a cluster, and their datacenters and racks. [`Address`] and
//!   [`Names`]: their host names and names.
//! - [`ClusterRecord`]: one version of members, owners and tables. [`assignment`] computes owners, and [`layout`]
//!   changes members. [`access`] has the roles, access tokens and revocations in the record, and [`backup`] the
//!   schedule of backups. [`holds`] stops the decisions of transactions, for snapshots. [`durability`] calculates the risk of losses.
//! - [`HybridTime`], [`HybridClock`]: the time that orders writes.
//! - [`CorrectedClock`]: the wall time by which values expire.
//! - [`Level`], [`TableOptions`]: consistency levels and the options of a table. [`Quorum`]: the answers that a level
//!   needs. [`TableSchema`]: the key attributes of a table of items.

pub mod access;
mod address;
pub mod assignment;
pub mod backup;
mod code;
mod corrected;
mod decisions;
pub mod durability;
mod error_text;
pub mod growth;
pub mod holds;
mod hybrid;
pub mod layout;
mod level;
mod names;
mod node;
mod odd_characters;
mod ordered;
mod placement;
mod quorum;
mod quota;
mod record;
mod registers;
mod renaming;
mod replicas;
mod shards;
mod size_text;
mod spelling;
mod table;
mod token;
pub mod tracking;
mod unmet;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use address::{Address, ParseAddressError};
pub use code::{Code, CodeError};
pub use corrected::CorrectedClock;
pub use error_text::with_sources;
pub use hybrid::{HybridClock, HybridTime, LeaseExhausted, WallTime};
pub use level::{Level, LevelError, ParseLevelError};
pub use names::{Applicant, Names, Naming, NodeName, ParseNodeNameError, Standing};
pub use node::{
    ClusterId, Member, NodeId, ParseClusterIdError, ParseNodeIdError, ParseZoneError, Zone,
    canonical, source_of,
};
pub use odd_characters::odd_character_hint;
pub use ordered::{Bucket, Companion, OrderError};
pub use placement::{DatacentersError, Placement};
pub use quorum::{Quorum, QuorumError, QuorumPart};
pub use quota::{Quota, QuotaChange, SharedQuotas};
pub use record::{
    ClusterRecord, Extension, JointLists, PREVIOUS_VERSION, Preference, REPLICAS_MAX, RecordError,
    VERSION, VOTERS_MAX, voter_count,
};
pub use renaming::{Renaming, RenamingError};
pub use replicas::Replicas;
pub use shards::{SEATS_WANTED, ShardCount, ShardCountError, ShardId, Shards};
pub use size_text::bytes_text;
pub use spelling::{Misspelling, check_spelling};
pub use table::gaps::Gap;
pub use table::kind::{KindFacts, TableKind};
pub use table::{
    ConflictPolicy, DefaultTtl, ParsePolicyError, SchemaError, SchemaKey, SchemaKeyType,
    SchemaKeys, TABLES_MAX, Table, TableAlteration, TableId, TableOptions, TableOptionsError,
    TableSchema,
};
pub use token::{RingKey, Token, VnodeCount, VnodeCountError, VnodeIndex};
pub use unmet::UnmetLevel;

/// The version of the cluster record. Epoch 0 is the list of initial members in the configuration, and epoch 1 is the
/// first record that was decided.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Number of changes of one virtual node's owners. Every request carries this number, and a replica refuses a request
/// with another number than its own.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ConfigurationNumber(pub u32);

impl fmt::Display for ConfigurationNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
