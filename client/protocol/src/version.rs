//! The versions and the name of the client protocol.

use quoit_ring::backup::BackupChange;

use crate::access::AccessAction;
use crate::backup::BackupQuestion;
use crate::members::MembersChange;
use crate::{ClientRequest, TableChange};

/// The newest client protocol that this program speaks. Both sides name a range of versions, and use the greatest
/// version that is in both.
///
/// At most one field of a message may be left out while it has its default, and it must be the last one. With two
/// such fields, a decoder would take the second for the first.
pub const PROTOCOL_VERSION: u16 = quoit_ring::VERSION;
/// The oldest client protocol that this program speaks.
pub const PROTOCOL_VERSION_MIN: u16 = quoit_ring::PREVIOUS_VERSION;
/// ALPN name of client connections.
pub const ALPN_CLIENT: &[u8] = b"quoit-client";

impl ClientRequest {
    /// The oldest client protocol that has the request. An older node would close the connection, or not keep its rules.
    pub fn version_min(&self) -> u16 {
        let is_new = match self {
            Self::AskKeptTables(_) | Self::AskLosses(_) | Self::AskTable(_) => true,
            Self::ChangeMembers(it) => matches!(it.change, MembersChange::AcceptLoss(_)),
            Self::ChangeKey(it) => it.id.blind_ms().is_some(),
            Self::AskAccess(it) => {
                matches!(&it.action, AccessAction::Change(it) if it.has_quotas())
            }
            Self::AskBackups(it) => matches!(it.question, BackupQuestion::Lineage),
            Self::ChangeBackups(it) => matches!(*it.change, BackupChange::Lineage(_)),
            Self::ChangeTables(it) => match &it.change {
                TableChange::Purge { .. }
                | TableChange::Truncate { .. }
                | TableChange::Rename { .. } => true,
                other => other.leaves_replicas_open(),
            },
            _ => false,
        };
        if is_new { PROTOCOL_VERSION } else { PROTOCOL_VERSION_MIN }
    }
}
