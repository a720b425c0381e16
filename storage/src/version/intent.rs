//! Intents: what a transaction leaves in the state of each of its keys, from the prepare to the release (`internals/transactions.md`).

use bytes::Bytes;
use quoit_ring::{HybridTime, NodeId, TableId};

use super::{Dot, IndexRow, SiblingSet, Version};

/// A transaction holds a key. The pair keeps the old value meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Intent {
    /// The try that has placed the intent.
    pub owner: Try,
    /// The dot of the request that has placed it. It becomes the stamp of the new value.
    pub dot: Dot,
    /// From this time of the corrected clock on, others do not wait for the release any more.
    pub due: HybridTime,
    /// What the transaction writes; `None` if it only reads or checks the key.
    pub write: Option<IntendedWrite>,
}

/// One execution of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Try {
    /// The id.
    pub id: Dot,
    /// The key that tells whether the try is committed.
    pub decision: DecisionKey,
    /// When the call has begun. In a conflict, the lesser priority wins.
    pub priority: Dot,
    /// The node that carries out the try.
    pub coordinator: NodeId,
}

/// The key of a decision. All tries of an idempotency id have the same one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DecisionKey {
    /// The hidden table.
    pub table: TableId,
    /// The idempotency id, which is the partition key.
    pub id: Bytes,
    /// A hash of the client's name, which is the sort key. So two clients never share an id.
    pub client: u64,
}

/// What a key holds if the transaction commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IntendedWrite {
    /// The value and its end-to-end checksum; `None` deletes the key.
    pub value: Option<(Bytes, u64)>,
    /// When the value expires.
    pub expires: Option<HybridTime>,
    /// The keys of the value in the local indexes. By them a query finds an item that is committed, and not yet released.
    pub rows: Vec<IndexRow>,
}

impl Version {
    /// The intent of the state.
    pub fn intent(&self) -> Option<&Intent> {
        self.extension.as_ref()?.intent.as_deref()
    }
}

impl SiblingSet {
    /// The intent of the state.
    pub fn intent(&self) -> Option<&Intent> {
        self.versions.last()?.intent()
    }

    /// Whether the value of the key depends on a transaction that may be committed. No reader may return the pair then.
    pub fn has_intended_write(&self) -> bool {
        self.intent().is_some_and(|intent| intent.write.is_some())
    }

    /// Whether the state may have been written without promises, so that its coordinator has not seen an intent before it. Such a
    /// state has no extension, and lists no earlier change.
    pub fn may_be_blind(&self) -> bool {
        let is_blind =
            |it: &Version| it.extension.is_none() && self.vector.base() >= it.dot.time.previous();
        self.versions.last().is_some_and(is_blind)
    }

    /// Whether this state would replace the intent of an earlier one without knowing it. Only a round may choose between the two,
    /// once the try cannot commit any more.
    pub fn overlooks(&self, earlier: &Self) -> bool {
        earlier.intent().is_some() && earlier.ballot() < self.ballot() && self.may_be_blind()
    }
}
