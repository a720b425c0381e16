//! The requests that change a key, and their results.

use bytes::Bytes;
use quoit_ring::{ConflictPolicy, HybridTime, Placement};

use crate::codec;
use crate::layout::StoredKey;
use crate::version::{Content, Dot, OutOfLineValue, SiblingSet, Version, VersionVector};

/// The reason of [`MutationOutcome::Refused`] if the tables cannot be read now. This says nothing about the key.
pub(super) const UNREADABLE: &str = "the tables cannot be read";

/// One atomic read-merge-write of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    /// The key.
    pub key: StoredKey,
    /// The placement of the key's table: decides whether the key is trusted, and is the label of a new key.
    pub placement: Placement,
    /// The conflict policy of the key's table.
    pub policy: ConflictPolicy,
    /// What to do.
    pub change: Change,
    /// Out-of-line values of the sets in `change`. Values that the store has already may be missing.
    pub values: Vec<OutOfLineValue>,
}

/// What a mutation does to the set under its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A coordinator's write: `version` replaces what `context` covers.
    Write {
        /// What the writer has read.
        context: VersionVector,
        /// The new pair.
        version: Version,
        /// Whether the pair is one of the siblings that a restore or an import copies. Merges may have given the original
        /// more siblings than writers may add, so the copy has a higher limit.
        is_copy: bool,
    },
    /// Merges a set from another replica or from a repair.
    Merge {
        /// The set.
        set: SiblingSet,
        /// The set contains everything that a read quorum of the other replicas knows, so the key is complete
        /// afterwards. In a `register` table this has no effect: [`Writer::accept`](super::Writer::accept) makes its
        /// keys complete.
        rebuild: bool,
        /// The floor of the complete replica that sent the set; `None` if the sender may have lost writes. If this
        /// floor is higher than the receiver's, pairs up to it that the set lacks were deleted and garbage-collected.
        /// If both are equal, the same holds for incomplete keys only. A lower floor says nothing.
        authority: Option<HybridTime>,
    },
    /// Garbage-collects the key up to the floor of its virtual node. Incomplete keys stay as they are.
    Collect,
    /// Removes the key, because its table was dropped, or is not stored here any more.
    Drop,
    /// Removes the key if it is damaged, so that it counts as absent. If only out-of-line values are damaged, their siblings stay. Only for
    /// fragments, which are rebuilt from other keys, and for accepted losses. The outcome is [`MutationOutcome::Refused`] if the key is intact.
    DropDamaged,
    /// Gives the key the placement of the mutation as its label, and moves its pairs to the digests of this placement.
    Relabel,
    /// Stores the values of the mutation for a set that comes later, if all of them together are too large for one
    /// message. The key's set stays as it is.
    KeepValues,
    /// Removes the out-of-line value of a write, unless the key's set refers to it or a later set may.
    DropValue(Dot),
}

/// When merged mutations are durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Saving {
    /// As the store's durability says.
    Usual,
    /// With their commit, also if the durability is `periodic`. For a sender that deletes its own copy afterwards.
    Synced,
    /// In a distrusted range, a crash may take them until the range is trusted. For rows that are fetched again after a restart.
    Ingested,
}

impl Saving {
    /// [`Saving::Synced`] or [`Saving::Usual`].
    pub fn synced_if(is_synced: bool) -> Self {
        if is_synced { Self::Synced } else { Self::Usual }
    }
}

/// The result of a mutation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MutationOutcome {
    /// Merged, and durable once the next [`Writer::commit`](super::Writer::commit) returns. Contains the key's new
    /// set, encoded, which a coordinator sends to the other replicas.
    Merged(Bytes),
    /// The dot is not greater than what the key has seen, or a `latest` or `register` table holds a greater one, or has
    /// promised a greater ballot. Nothing changed. Make a dot above this time, and send the write again.
    Older(HybridTime),
    /// The key may have lost writes, so this replica does not count for it. A coordinator's write changed nothing:
    /// let another replica coordinate. A merge was stored, unless it might have brought back a deleted pair.
    Incomplete,
    /// The key would have more siblings than allowed. Nothing changed.
    TooManySiblings,
    /// The key's set would be larger than allowed; after a merge, larger than a record of the log can be. Nothing
    /// changed.
    TooLarge,
    /// A value does not have the checksum that came with it. Nothing changed.
    Corrupt,
    /// The set refers to an out-of-line value that neither came with it nor is stored here. Nothing changed. Send the
    /// set again with all values.
    Lacks,
    /// In a `register` table: this replica has promised a greater ballot than that of the merged state, or may have
    /// done so before it was restarted. Or one of the two states is a blind write that overlooks the intent of the other.
    /// Nothing changed. Contains the key: a round of its coordinator makes the replicas equal.
    Blocked(StoredKey),
    /// The tables cannot be read or do not keep up, or a disk error has stopped the store. Nothing changed. Try again
    /// later.
    Refused(&'static str),
}

impl Mutation {
    /// The size of the values that the mutation brings.
    pub fn value_bytes(&self) -> usize {
        let out_of_line: usize = self.values.iter().map(|value| value.bytes.len()).sum();
        let inline = match &self.change {
            Change::Write { version: Version { content, .. }, .. } => match content {
                Content::Value { bytes, .. } => bytes.len(),
                Content::OutOfLine { .. } | Content::Tombstone => 0,
            },
            Change::Merge { set, .. } => codec::encoded_bytes(set),
            Change::Collect
            | Change::Drop
            | Change::DropDamaged
            | Change::Relabel
            | Change::KeepValues
            | Change::DropValue(_) => 0,
        };
        inline + out_of_line
    }
}
