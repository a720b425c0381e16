//! Finding the virtual nodes in which a table has no keys, so that an export can skip them.

use std::ops::Range;

use quoit_ring::{Placement, TableId, VnodeCount, VnodeIndex};

use super::skipping::scan_table;
use super::{PageRange, Reader};
use crate::layout::{foreign_prefix, token_of, vnode_contents};

/// Maximum number of virtual nodes with keys that a search passes. Each costs a seek.
const OCCUPIED_MAX: usize = 64;
/// Maximum size of the entries of other tables that a search reads.
const FOREIGN_BYTES_MAX: usize = 4 << 20;

/// Where a scan for a table's keys has ended. The virtual nodes before have none.
enum Stop {
    /// At a key in this virtual node.
    Key(u32),
    /// In this virtual node, at damage or at the limit; or at the end of the range.
    Unknown(u32),
}

impl Reader {
    /// The runs of virtual nodes in a range in which a table certainly has no key, not even a deleted one, and which are
    /// trusted. They ascend. The search is limited, so the other virtual nodes may be empty too.
    pub fn empty_vnodes(
        &self,
        table: TableId,
        placement: Placement,
        range: Range<u32>,
    ) -> Vec<Range<u32>> {
        let count = self.vnodes.get().count();
        self.with_trust(|trust| {
            let (mut empty, mut foreign_bytes) = (Vec::<Range<u32>>::new(), 0);
            let mut rest = range.start..range.end.min(count.get());
            for _ in 0..OCCUPIED_MAX {
                if rest.is_empty() {
                    break;
                }
                let stop = self.first_key(table, (count, &rest), &mut foreign_bytes);
                let (Stop::Key(end) | Stop::Unknown(end)) = stop;
                for vnode in
                    (rest.start..end).filter(|it| trust.covers_vnode(VnodeIndex(*it), placement))
                {
                    match empty.last_mut().filter(|last| last.end == vnode) {
                        Some(last) => last.end += 1,
                        None => empty.push(vnode..vnode + 1),
                    }
                }
                let Stop::Key(occupied) = stop else { break };
                rest.start = occupied + 1;
            }
            empty
        })
    }

    fn first_key(
        &self,
        table: TableId,
        (count, vnodes): (VnodeCount, &Range<u32>),
        foreign_bytes: &mut usize,
    ) -> Stop {
        let [first, last] =
            [vnodes.start, vnodes.end - 1].map(|it| vnode_contents(count, VnodeIndex(it)));
        let (mut stop, mut reached) = (None, vnodes.start);
        let range = PageRange::ascending(&first.start, Some(&last.end));
        scan_table(&*self.engine, table, range, &mut |entry| {
            stop = match entry {
                Ok((key, value)) => {
                    reached = count.vnode_of(token_of(&key)).0;
                    match foreign_prefix(&key, table) {
                        None => Some(Stop::Key(reached)),
                        Some(_) => {
                            *foreign_bytes += key.len() + value.len();
                            (*foreign_bytes > FOREIGN_BYTES_MAX).then_some(Stop::Unknown(reached))
                        }
                    }
                }
                Err(error) => {
                    self.note_damage(&error);
                    Some(Stop::Unknown(reached))
                }
            };
            stop.is_none()
        });
        stop.unwrap_or(Stop::Unknown(vnodes.end))
    }
}
