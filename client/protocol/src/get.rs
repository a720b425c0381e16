//! Reads of single keys.

use std::ops::Range;

use bytes::Bytes;
use quoit_ring::{HybridTime, Token};
use serde::{Deserialize, Serialize};

use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::{Head, Key, Seen, value_checksum};

/// Reads one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Get {
    /// Common fields.
    pub head: Head,
    /// The key.
    pub key: Key,
    /// Versions of the key that the client's session has seen. The answer must include them.
    #[serde(default, skip_serializing_if = "Seen::is_empty")]
    pub at_least: Seen,
}

impl Describe for Get {
    type Answer = Got;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Partition(&self.head, &self.key.partition),
            needs: Needs::Read(self.head.table),
            repeat: Repeat::Hedged,
            is_write: false,
            label: Some(Label::Get),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::Key("the key"), self.key.size_bytes());
    }
}

/// Like a [`Get`], but the answer has only some bytes of each value, with a checksum of their own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetPart {
    /// The read.
    pub get: Get,
    /// The positions of the bytes. A value that lacks one of them is answered with none.
    pub bytes: Range<usize>,
}

impl Describe for GetPart {
    type Answer = Got;

    fn facts(&self) -> Facts<'_> {
        self.get.facts()
    }

    fn blank(&mut self) -> Blank<'_> {
        self.get.blank()
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        self.get.measure(report);
    }
}

/// One value of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// The bytes.
    pub value: Bytes,
    /// [`crate::value_checksum`] of the value, as the first coordinator stored it.
    pub checksum: u64,
    /// When the value expires; `None` if it does not.
    pub expires: Option<HybridTime>,
    /// When the value was written.
    pub written: HybridTime,
}

impl Sibling {
    /// Keeps only these bytes of the value. If the checksum was wrong, it stays wrong.
    pub fn cut(&mut self, bytes: Range<usize>, token: Token) {
        if bytes == (0..self.value.len()) {
            return;
        }
        let part = Bytes::copy_from_slice(self.value.get(bytes).unwrap_or_default());
        self.checksum ^= value_checksum(token, &self.value) ^ value_checksum(token, &part);
        self.value = part;
    }
}

/// A key's live values and the context that covers them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Got {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The live values; empty if the key is absent.
    pub siblings: Vec<Sibling>,
    /// Context of all that was read, including deletions; empty if the key was never written. In a
    /// `register` table it is never empty: the context of an absent key has the floor under which the key was read.
    pub context: Bytes,
    /// Number of replicas that answered.
    pub answered: u8,
    /// Whether read repair was needed because replicas differed.
    pub repaired: bool,
}
