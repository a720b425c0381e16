//! Hints: notes that a node has missed a write of a key.
//!
//! There are two kinds. A reference is for a key that this node holds as a primary; delivery sends the key's state at
//! that moment. A stand-in is for data that this node keeps in the target's place (see [`super::stand_ins`]).
//!
//! Hints use the same log, batches and tables as keys, but digests, pages and the figures of tables ignore them. If the
//! record of a reference is damaged, the hint is lost, and anti-entropy finds the difference instead.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_ring::{HybridTime, NodeId, Placement};

use super::room::NO_ROOM;
use super::{Reader, Writer};
use crate::engine::Pressure;
use crate::layout::{HintKind, StoredKey, after_prefix, all_hints_prefix, hints_prefix};

/// The stored value of a hint: its format. Everything else is in the key.
pub(super) const FORMAT: &[u8] = &[1];

/// A note that a node has missed a write of a key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hint {
    /// Whose data is to be delivered: see [`HintKind`].
    pub kind: HintKind,
    /// The node that has missed the write.
    pub target: NodeId,
    /// When the hint was created.
    pub time: HybridTime,
    /// The key.
    pub key: StoredKey,
}

impl Hint {
    pub(super) fn at(&self) -> StoredKey {
        self.key.hint(self.kind, self.target, self.time)
    }

    /// Approximate size of the hint in the tables.
    pub fn bytes(&self) -> u64 {
        let fixed = hints_prefix(self.kind, self.target).len() + 8 + FORMAT.len();
        (fixed + self.key.bytes().len()) as u64
    }
}

/// Number and size of the hints for one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HintFigures {
    /// Number of hints.
    pub number: u64,
    /// Size of the hints.
    pub bytes: u64,
    /// Time of the oldest hint.
    pub oldest: HybridTime,
    /// Time of the newest hint.
    pub newest: HybridTime,
}

/// Number and size of the hints for all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CountedHints {
    /// The readable hints, by kind and target.
    pub waiting: BTreeMap<(HintKind, NodeId), HintFigures>,
    /// Damage may hide hints for data that is kept for other nodes.
    pub hides_stand_ins: bool,
}

impl HintFigures {
    /// Counts a hint, which must not be older than the hints counted before.
    pub fn add(&mut self, hint: &Hint) {
        if self.number == 0 {
            self.oldest = hint.time;
        }
        self.number += 1;
        self.bytes += hint.bytes();
        self.newest = hint.time;
    }
}

/// Hints for one node, the oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hints {
    /// The hints.
    pub hints: Vec<Hint>,
    /// The tables are damaged after the last hint, so there may be more.
    pub broken: bool,
}

impl Writer {
    /// Adds references to the batch, and removes stored hints. With a hint of kind [`HintKind::StandIn`] the data
    /// that it was for is removed as well.
    ///
    /// # Errors
    /// A message for the operator. Nothing was added to the batch.
    pub fn change_hints<'a>(
        &mut self,
        added: impl IntoIterator<Item = &'a Hint>,
        removed: impl IntoIterator<Item = &'a Hint>,
    ) -> Result<(), &'static str> {
        if self.engine.pressure() == Pressure::Halt {
            return Err(self.halt_reason());
        }
        // Removals free space, and the caller cannot send them apart from its additions.
        let mut removed = removed.into_iter().peekable();
        if removed.peek().is_none() && !self.has_room() {
            return Err(NO_ROOM);
        }
        for hint in added {
            self.put_value(hint.at(), Placement::NONE, Some(Bytes::from_static(FORMAT)));
        }
        for hint in removed {
            // Remove the data first: a crash may cut off the batch between the two. A hint without data does no harm,
            // but nothing would hand over data without a hint.
            if hint.kind == HintKind::StandIn {
                self.forget_stand_in(&hint.key, hint.target);
            }
            self.put_value(hint.at(), Placement::NONE, None);
        }
        Ok(())
    }
}

impl Reader {
    /// Up to `count_max` hints of one kind for a node, created at `from` or later, the oldest first.
    pub fn hints(
        &self,
        kind: HintKind,
        target: NodeId,
        from: HybridTime,
        count_max: usize,
    ) -> Hints {
        let prefix = hints_prefix(kind, target);
        let from = [&prefix[..], &from.0.to_be_bytes()].concat();
        let mut found = Hints { hints: Vec::new(), broken: false };
        if count_max > 0 {
            found.broken = !self.scan_hints(&from, after_prefix(&prefix), &mut |hint| {
                found.hints.push(hint);
                found.hints.len() < count_max
            });
        }
        found
    }

    /// Counts all hints. Slow, because it reads all of them: for the start.
    pub fn count_hints(&self) -> CountedHints {
        let mut counted = CountedHints::default();
        for kind in HintKind::ALL {
            let prefix = all_hints_prefix(kind);
            let is_whole = self.scan_hints(&prefix, after_prefix(&prefix), &mut |hint| {
                counted.waiting.entry((kind, hint.target)).or_default().add(&hint);
                true
            });
            counted.hides_stand_ins |= !is_whole && kind == HintKind::StandIn;
        }
        counted
    }

    /// Calls `visit` for each hint until it returns `false`. Returns whether all of them could be read.
    fn scan_hints(
        &self,
        from: &[u8],
        to: Option<Bytes>,
        visit: &mut dyn FnMut(Hint) -> bool,
    ) -> bool {
        let mut whole = true;
        self.engine.scan(from, to.as_deref(), &mut |entry| {
            let hint = entry.ok().and_then(|(key, _)| StoredKey::from_bytes(key).ok()?.hinted());
            match hint {
                Some((kind, target, time, key)) => visit(Hint { kind, target, time, key }),
                None => {
                    whole = false;
                    false
                }
            }
        });
        whole
    }
}
