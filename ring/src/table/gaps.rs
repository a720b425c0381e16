//! Where a table of volumes may lack keys for good (`internals/losses.md`).
//!
//! A volume takes an absent key for zeros. So its table keeps a note of each accepted loss, and the volume answers with an error there.

use serde::{Deserialize, Serialize};

use crate::{Epoch, Table, Token, VnodeCount, VnodeIndex};

/// Maximum number of gaps of a table. Beyond it, the oldest one joins the next.
const GAPS_MAX: usize = 8;
/// Maximum number of single partitions in a gap. Beyond it, their virtual nodes take their place.
const TOKENS_MAX: usize = 128;

/// The partitions from which one accepted loss may have taken keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The version of the record that has given up the keys.
    pub epoch: Epoch,
    /// Q, and a bit for each virtual node.
    count: VnodeCount,
    vnodes: Vec<u64>,
    tokens: Vec<Token>,
}

impl Gap {
    /// A gap in whole virtual nodes and in single partitions.
    pub fn new(epoch: Epoch, count: VnodeCount, vnodes: &[VnodeIndex], tokens: &[Token]) -> Self {
        let mut gap = Self { epoch, count, vnodes: Vec::new(), tokens: Vec::new() };
        gap.add(vnodes.iter().copied(), tokens);
        gap
    }

    /// Whether the partition with this token may lack keys.
    pub fn contains(&self, token: Token) -> bool {
        self.has(self.count.vnode_of(token)) || self.tokens.contains(&token)
    }

    fn has(&self, VnodeIndex(index): VnodeIndex) -> bool {
        self.vnodes.get(index as usize / 64).is_some_and(|word| word >> (index % 64) & 1 == 1)
    }

    fn add(&mut self, vnodes: impl Iterator<Item = VnodeIndex>, tokens: &[Token]) {
        self.tokens.extend(tokens);
        let count = self.count;
        let widened = if self.tokens.len() > TOKENS_MAX {
            std::mem::take(&mut self.tokens)
        } else {
            Vec::new()
        };
        for VnodeIndex(index) in vnodes.chain(widened.into_iter().map(|it| count.vnode_of(it))) {
            let at = index as usize / 64;
            self.vnodes.resize(self.vnodes.len().max(at + 1), 0);
            self.vnodes[at] |= 1 << (index % 64);
        }
    }
}

impl Table {
    /// Notes a gap, if the table has volumes. Gaps are ordered by their epochs.
    pub(crate) fn add_gap(&mut self, gap: Gap) {
        if !self.has_volumes {
            return;
        }
        self.gaps.push(gap);
        if self.gaps.len() > GAPS_MAX {
            let oldest = self.gaps.remove(0);
            self.gaps[0].add(oldest.count.all().filter(|it| oldest.has(*it)), &oldest.tokens);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TableId, TableOptions};

    #[test]
    fn gaps_grow_when_they_are_too_many_and_never_shrink() {
        let count = VnodeCount::DEFAULT;
        let token = |number: u64| Token(number << 56);
        let mut table =
            Table { has_volumes: true, ..Table::new(TableId(1), "t", TableOptions::default()) };
        for epoch in 0..20 {
            let tokens = Vec::from_iter((1..=11).map(|it| token(12 * epoch + it)));
            table.add_gap(Gap::new(
                Epoch(epoch),
                count,
                &[count.vnode_of(token(12 * epoch))],
                &tokens,
            ));
        }
        assert_eq!(table.gaps.len(), GAPS_MAX);
        assert!(table.gaps.iter().all(|it| it.tokens.len() <= TOKENS_MAX));
        for number in 0..256 {
            let is_noted = |it: &Gap| it.contains(token(number)) && it.epoch.0 >= number / 12;
            assert_eq!(table.gaps.iter().any(is_noted), number < 240, "{number}");
        }
    }
}
