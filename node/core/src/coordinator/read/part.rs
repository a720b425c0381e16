//! Reads of a part of a value. This node's replica reads no more than the part, which serves only the client's answer. A repair fetches the
//! whole value. If the answer has whole values, [`Turn::reply`] cuts them.

use bytes::Bytes;
use quoit_protocol::{Sibling, value_checksum};
use quoit_ring::{ConflictPolicy, HybridTime};
use quoit_storage::codec;
use quoit_storage::version::{OutOfLineValue, Version};

use super::{Origin, ReadOperation};
use crate::coordinator::live_siblings;
use crate::turn::Turn;

impl ReadOperation {
    /// The positions of the bytes for which the client has asked, unless it wants all.
    pub(super) fn wanted_part(&self, turn: &mut Turn<'_>) -> Option<(u32, u32)> {
        let Origin::Client { connection, request } = self.origin else { return None };
        let (bytes, _) = turn.outbox.parts().get(&(connection, request))?;
        let part = (bytes.start.try_into().ok()?, bytes.end.try_into().ok()?);
        (self.policy != ConflictPolicy::Register).then_some(part)
    }

    /// Whether the part that was read is all that the client needs of a set.
    pub(super) fn has_part_of(&self, set: &Bytes) -> bool {
        self.part.is_some()
            && codec::decode(set).is_ok_and(|set| self.part_of(set.versions()).is_some())
    }

    fn part_of(&self, versions: &[Version]) -> Option<&OutOfLineValue> {
        self.part.as_deref().filter(|part| matches!(versions, [only] if only.dot == part.dot))
    }

    /// The siblings of the client's answer.
    pub(super) fn siblings(
        &self,
        versions: &[Version],
        at: HybridTime,
        turn: &mut Turn<'_>,
    ) -> Vec<Sibling> {
        let (Some(part), Origin::Client { connection, request }) =
            (self.part_of(versions), self.origin)
        else {
            return live_siblings(versions, &self.values, at);
        };
        turn.outbox.parts().remove(&(connection, request));
        let checksum = value_checksum(self.stored_key.token(), &part.bytes);
        let live = live_siblings(versions, std::slice::from_ref(part), at);
        live.into_iter().map(|sibling| Sibling { checksum, ..sibling }).collect()
    }
}

/// Whether these bytes are only a part of the value of a set.
pub(super) fn is_part(value: &OutOfLineValue, set: &Bytes) -> bool {
    codec::decode(set).is_ok_and(
        |set| matches!(set.versions(), [only] if value.bytes.len() < only.content.value_bytes()),
    )
}
