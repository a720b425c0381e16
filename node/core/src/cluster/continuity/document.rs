//! The document in which a node stores its own incarnation, and what it remembers of the other members.

use bytes::Bytes;
use quoit_ring::NodeId;
use serde::{Deserialize, Serialize};

use crate::messages::document::{StateError, read_file, write_file};

/// Name of the document.
pub const CONTINUITY_FILE: &str = "continuity";

/// How far a node's life has come. A node reports only what is durable on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Life {
    /// Number that increases with each loss of data.
    pub incarnation: u64,
    /// Number of starts.
    pub starts: u64,
    /// Sequence number of the last durable record of the commit log.
    pub sequence: u64,
}

impl Life {
    /// Combines two reports about one node: the later incarnation, with its greatest values.
    #[must_use]
    pub fn latest(self, other: Self) -> Self {
        if self.incarnation != other.incarnation {
            return if self.incarnation > other.incarnation { self } else { other };
        }
        Self {
            starts: self.starts.max(other.starts),
            sequence: self.sequence.max(other.sequence),
            ..self
        }
    }

    /// Whether a disk that holds `self`, and once held `other`, has lost data since.
    pub fn is_short_of(self, other: Self) -> bool {
        other.incarnation > self.incarnation
            || (other.incarnation == self.incarnation
                && (other.starts > self.starts || other.sequence > self.sequence))
    }
}

/// Content of the document.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContinuityState {
    /// The node's incarnation; 0 if the node was never confirmed.
    pub incarnation: u64,
    /// Whether the incarnation was taken after a loss.
    pub was_renewed: bool,
    /// `Some` if the last start was not confirmed: what the disk held before the first such start. The additions of
    /// unconfirmed starts must not count. An old copy of a disk could otherwise grow, start by start, until it seems to
    /// hold all that the other members remember.
    pub unconfirmed: Option<Life>,
    /// The greatest life that was heard of each other member, ascending by id.
    pub peers: Vec<(NodeId, Life)>,
    /// Earlier releases have stored accepted losses here. An operator is asked for them again.
    #[serde(default, skip_serializing)]
    pub(super) _former: Unread,
}

/// Any value, which is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Unread;

impl<'de> Deserialize<'de> for Unread {
    fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        serde::de::IgnoredAny::deserialize(input).map(|_| Self)
    }
}

impl ContinuityState {
    /// Decodes the document; `None` stands for a document that does not exist.
    ///
    /// # Errors
    /// The bytes are no such document.
    pub fn read(bytes: Option<&[u8]>) -> Result<Option<Self>, StateError> {
        read_file(CONTINUITY_FILE, bytes)
    }

    pub(super) fn write(&self) -> Bytes {
        write_file(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn life(incarnation: u64, starts: u64, sequence: u64) -> Life {
        Life { incarnation, starts, sequence }
    }

    #[test]
    fn a_disk_has_lost_data_if_it_held_a_later_state() {
        let disk = life(5, 3, 100);
        assert!(!disk.is_short_of(disk));
        assert!(!disk.is_short_of(life(5, 2, 90)));
        assert!(
            !disk.is_short_of(life(4, 9, 900)),
            "that was before a loss that the disk knows of"
        );
        assert!(disk.is_short_of(life(5, 4, 100)));
        assert!(disk.is_short_of(life(5, 3, 101)));
        assert!(disk.is_short_of(life(5, 2, 101)));
        assert!(disk.is_short_of(life(6, 1, 1)));
    }

    #[test]
    fn a_document_is_decoded_as_it_was_encoded() {
        let state = ContinuityState {
            incarnation: 7,
            was_renewed: true,
            unconfirmed: Some(life(7, 2, 3)),
            peers: vec![(NodeId(2), life(1, 2, 3)), (NodeId(9), life(4, 5, 6))],
            _former: Unread,
        };
        let bytes = state.write();
        let earlier = write_file(&(7, true, state.unconfirmed, &state.peers, [(3, [NodeId(2)])]));
        assert_eq!(ContinuityState::read(Some(&earlier)), Ok(Some(state.clone())));
        assert_eq!(ContinuityState::read(Some(&bytes)), Ok(Some(state)));
        assert_eq!(ContinuityState::read(None), Ok(None));
        for length in 0..bytes.len() {
            assert!(ContinuityState::read(Some(&bytes[..length])).is_err());
        }
    }

    proptest! {
        #[test]
        fn reports_are_combined_in_any_order(
            lives in prop::collection::vec((1u64..3, 0u64..4, 0u64..4), 3)
        ) {
            let [a, b, c] = [0, 1, 2].map(|at| life(lives[at].0, lives[at].1, lives[at].2));
            prop_assert_eq!(a.latest(b), b.latest(a));
            prop_assert_eq!(a.latest(b).latest(c), a.latest(b.latest(c)));
            prop_assert_eq!(a.latest(a), a);
            prop_assert!(!a.latest(b).is_short_of(a));
        }
    }
}
