//! The writer's view of one key: its set, and whether that set can be trusted.

use bytes::Bytes;
use quoit_ring::{HybridTime, Placement};

use super::heads::Head;
use crate::codec;
use crate::layout::StoredKey;
use crate::stored::{Era, Flag, Standing, Stored};
use crate::version::{SiblingSet, VersionVector};

/// The state of a key after all mutations that were prepared so far.
#[derive(Clone)]
pub(super) struct Held {
    pub(super) set: SiblingSet,
    /// `set`, encoded.
    pub(super) encoded: Bytes,
    /// The placement whose digests count the key; `None` if the key is absent or cannot be read.
    pub(super) label: Option<Placement>,
    /// The key itself is marked as incomplete, whatever holds for its virtual node.
    pub(super) is_marked: bool,
    /// The era in which the key was last known to be complete. If its virtual node is trusted only from a later
    /// era on, the key is incomplete.
    pub(super) era: Era,
    /// Writes under the key may have been lost, because of its own mark or because of its era. Then a missing pair
    /// does not mean that the pair was deleted.
    pub(super) is_incomplete: bool,
    /// The stored bytes could not be read. `set` is empty, but the digests still count the lost pairs.
    pub(super) is_damaged: bool,
    /// The digests contain the key's mark.
    pub(super) counts_mark: bool,
    /// `set` comes from the cache of heads: it has the lengths of the values, not their bytes and checksums.
    pub(super) is_head: bool,
    /// `set` is the state of a key in a `register` table, as a coordinator has sent it.
    pub(super) is_accepted: bool,
    /// Whether the key needs an event (see `flags`).
    pub(super) flag: Option<Flag>,
}

impl Held {
    /// An empty set. With `is_marked` nothing is known of the key; without, the key is absent.
    pub(super) fn nothing(is_marked: bool, era: Era) -> Self {
        let (set, encoded) = (SiblingSet::default(), Bytes::new());
        Self {
            set,
            encoded,
            label: None,
            is_marked,
            era,
            is_incomplete: is_marked,
            is_damaged: false,
            counts_mark: false,
            is_head: false,
            is_accepted: false,
            flag: None,
        }
    }

    /// A key whose stored bytes cannot be read.
    pub(super) fn damaged(era: Era) -> Self {
        Self { is_damaged: true, ..Self::nothing(true, era) }
    }

    /// A key of which only the head is in memory.
    pub(super) fn of_head(head: &Head) -> Self {
        Self {
            set: head.set(),
            label: Some(head.label),
            is_head: true,
            ..Self::nothing(false, head.era)
        }
    }

    /// Decodes what the tables have under a key; `None` if it is damaged. The caller compares the era with that of
    /// the virtual node.
    pub(super) fn open(key: &StoredKey, sealed: &Bytes) -> Option<Self> {
        let Stored { standing, set: encoded } = Stored::open(key.bytes(), sealed).ok()?;
        let set = codec::decode(&encoded).ok()?;
        let Standing { incomplete: is_marked, era, placement, flag } = standing;
        let label = Some(placement);
        Some(Self {
            set,
            encoded,
            label,
            counts_mark: is_marked,
            flag,
            ..Self::nothing(is_marked, era)
        })
    }

    /// The head to cache for later writes; `None` if the key needs a read of the tables next time.
    pub(super) fn head(&self) -> Option<Head> {
        let is_fit = !(self.is_incomplete
            || self.is_marked
            || self.is_damaged
            || self.counts_mark
            || self.is_head);
        match self.is_accepted {
            _ if !is_fit || self.set.is_empty() || self.flag.is_some() => None,
            true => Head::of_state(&self.set, self.era, self.label?),
            false => Head::new(&self.set, self.era, self.label?),
        }
    }

    /// All dots that this replica has seen for the key, where `floor` is that of the virtual node.
    pub(super) fn seen(&self, floor: HybridTime) -> VersionVector {
        let mut seen = self.set.vector().clone();
        // A floor says that every dot up to it was applied here. An incomplete key may have lost some since.
        if !self.is_incomplete {
            seen.raise_base(floor);
        }
        seen
    }
}
