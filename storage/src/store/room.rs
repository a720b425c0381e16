//! Which changes a store takes once the free space of its disk is down to the reserve ([`Room`]).
//!
//! New values are refused, whoever sends them: a coordinator, a repair, a hint or a move. Everything that a deletion needs goes on.

use quoit_ring::ConflictPolicy;

use super::{MutationOutcome, Writer};
use crate::engine::Room;
use crate::layout::StoredKey;
use crate::version::{Content, SiblingSet, Version};

/// The reason of a refusal for lack of space.
pub(super) const NO_ROOM: &str = "the disk is full, except for the reserve that deletions need: \
     delete data or snapshots, enlarge the disk, or add nodes";
/// Maximum growth of a value of a bookkeeping table that is never refused. Deletions add marks and times to such values.
const MARK_BYTES_MAX: usize = 512;

impl Writer {
    /// Whether the disk has room for new values.
    pub(super) fn has_room(&self) -> bool {
        self.engine.room() == Room::Ample
    }

    /// Refuses to replace the set `before` by `after` if the disk has no room for that.
    pub(super) fn check_room(
        &self,
        key: &StoredKey,
        policy: ConflictPolicy,
        before: &SiblingSet,
        after: &SiblingSet,
    ) -> Result<(), MutationOutcome> {
        let room = self.engine.room();
        let is_free = |pair: &Version| {
            before.holds(pair.dot)
                || (pair.content == Content::Tombstone && pair.intent().is_none())
        };
        if room == Room::Ample || after.versions().iter().all(is_free) {
            return Ok(());
        }
        let [old_bytes, new_bytes] =
            [before, after].map(|set| values_of(set).map(|(length, _)| length).sum::<usize>());
        // Rounds that read a key or release it write a value again that the key has already. A put of the same bytes may look alike.
        let is_rewrite = policy == ConflictPolicy::Register
            && !after.may_be_blind()
            && values_of(after).all(|new| values_of(before).any(|old| old == new));
        let is_release = before.intent().is_some();
        if is_rewrite && (room == Room::Scarce || is_release || new_bytes <= MARK_BYTES_MAX) {
            return Ok(());
        }
        let is_bookkeeping = self.engine.is_bookkeeping(key.table());
        let fits = if room == Room::Scarce {
            // Expired values are garbage-collected only after all replicas have got them. An empty value trims a volume.
            let has_expired = after.intent().is_none() && !after.is_live(self.lease);
            is_bookkeeping || has_expired || new_bytes == 0
        } else {
            let bytes_max = if old_bytes == 0 { 0 } else { old_bytes + MARK_BYTES_MAX };
            is_bookkeeping && new_bytes <= bytes_max
        };
        if fits { Ok(()) } else { Err(MutationOutcome::Refused(NO_ROOM)) }
    }
}

/// The length and the checksum of each value of a set, including the value that a transaction intends to write.
fn values_of(set: &SiblingSet) -> impl Iterator<Item = (usize, u64)> {
    let held = |version: &Version| match version.content {
        Content::Value { checksum, .. } | Content::OutOfLine { checksum, .. } => {
            Some((version.content.value_bytes(), checksum))
        }
        Content::Tombstone => None,
    };
    let intended = set.intent().and_then(|intent| intent.write.as_ref()?.value.as_ref());
    let intended = intended.map(|(bytes, checksum)| (bytes.len(), *checksum));
    set.versions().iter().filter_map(held).chain(intended)
}
