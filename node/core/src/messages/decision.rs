//! The value of a decision. Its key is absent, or has a tombstone, until a try is committed.
//!
//! The decided state of the key tells the fate of a try:
//! - **committed**, if the value names the try and lists its intents;
//! - otherwise **open**, if the ballot (for an absent key: the floor) is earlier than the try;
//! - otherwise **closed**: aborted, or committed and released. No commit is computed for a closed try.

use bytes::Bytes;
use quoit_protocol::transaction::STEPS_MAX;
use quoit_protocol::{Key, decode};
use quoit_ring::{HybridTime, TableId, WallTime};
use quoit_storage::version::{Content, DecisionKey, Dot, Intent, Version};
use serde::{Deserialize, Serialize};

use crate::messages::tasks::WireDot;

/// What a reservation has in place of a try. No node draws this dot.
const NO_TRY: WireDot = WireDot(HybridTime::ZERO, 0);

/// A try is committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The try.
    pub try_id: WireDot,
    /// A hash of the steps, if the caller has named the idempotency id. Otherwise 0.
    pub request_hash: u64,
    /// The keys with the dots of their intents. Empty once all are released: then the decision is **finished**.
    pub intents: Vec<(TableId, Key, WireDot)>,
    /// If a table of the transaction has a history: the cut time of all its writes. It is the latest one of the prepares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<WallTime>,
}

impl Decision {
    /// The value that binds an idempotency id to the steps with this hash, whose decision is in another table. It commits no try.
    pub fn reservation(request_hash: u64) -> Self {
        Self { try_id: NO_TRY, request_hash, intents: Vec::new(), cut: None }
    }

    /// Whether this is a [reservation](Self::reservation).
    pub fn is_reservation(&self) -> bool {
        self.try_id == NO_TRY
    }

    /// The value. Its first byte says whether the decision is unfinished, so that rounds need not decode it.
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![u8::from(!self.intents.is_empty())];
        rmp_serde::encode::write(&mut bytes, self).expect("plain data always encodes into memory");
        bytes.into()
    }

    /// The decision with this value; `None` if no node would write the value.
    pub fn decode(value: &[u8]) -> Option<Self> {
        let (first, rest) = value.split_first()?;
        let decision: Self = decode(rest).ok()?;
        let count = decision.intents.len();
        (count <= STEPS_MAX && *first == u8::from(count > 0)).then_some(decision)
    }

    /// Whether an encoded decision lists intents.
    pub fn is_unfinished(value: &[u8]) -> bool {
        value.first() == Some(&1)
    }

    /// The dot of the intent that takes effect for a key, if this decision commits the try.
    pub fn listed(&self, try_id: Dot, table: TableId, key: &Key) -> Option<WireDot> {
        let listed = self.intents.iter().find(|it| it.0 == table && it.1 == *key);
        listed.map(|(.., dot)| *dot).filter(|_| self.try_id == try_id.into())
    }

    /// Whether this decision commits the intent of a key. A late prepare may have placed another intent of the same try.
    pub fn commits(&self, table: TableId, key: &Key, intent: &Intent) -> bool {
        self.listed(intent.owner.id, table, key) == Some(intent.dot.into())
    }
}

/// The key of a decision in its table.
pub fn key_of(decision: &DecisionKey) -> Key {
    Key {
        partition: decision.id.clone(),
        sort: Bytes::copy_from_slice(&decision.client.to_be_bytes()),
    }
}

/// The reverse of [`key_of`].
pub(crate) fn of_key(table: TableId, key: &Key) -> Option<DecisionKey> {
    let client = u64::from_be_bytes(key.sort[..].try_into().ok()?);
    Some(DecisionKey { table, id: key.partition.clone(), client })
}

/// The pair that a key gets from the intent in its state, if the state of the intent's decision commits it. Otherwise the key keeps
/// its own pair. A restore applies this to the latest states in the parts of a snapshot.
///
/// A later state without the intent needs no such look, even if it is a blind write on a minority: it follows the transaction.
pub fn committed_pair(
    table: TableId,
    key: &Key,
    intent: &Intent,
    decision: &Decision,
) -> Option<Version> {
    let write = intent.write.clone().filter(|_| decision.commits(table, key, intent))?;
    let content = write
        .value
        .map_or(Content::Tombstone, |(bytes, checksum)| Content::Value { bytes, checksum });
    Some(Version::new(intent.dot, content, write.expires))
}
