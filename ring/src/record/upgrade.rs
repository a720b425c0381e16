//! What an upgrade does to the cluster record (`internals/compatibility.md`).
//!
//! This release talks to the previous one, and to nothing older. A record needs the newer protocol from the first use of a feature that
//! this protocol has added. Until then, members can go back.
//!
//! Earlier releases have decided records without a layout or an extension. Nodes see each of these [reshaped](ClusterRecord::reshaped).

use super::{ClusterRecord, Extension};
use crate::Epoch;
use crate::layout::Layout;

/// The version of both protocols, for clients and between nodes, that this release has added.
pub const VERSION: u16 = 9;
/// The version of both protocols in the previous release.
pub const PREVIOUS_VERSION: u16 = 8;

impl ClusterRecord {
    /// The oldest protocol that a member may speak.
    pub fn version(&self) -> u16 {
        self.extension.as_ref().map_or(0, |it| it.version).max(PREVIOUS_VERSION)
    }

    /// Whether the record needs [`VERSION`], so that no member can run the previous release.
    pub fn is_upgraded(&self) -> bool {
        self.version() >= VERSION
    }

    /// Makes the record [need](Self::is_upgraded) [`VERSION`].
    pub fn upgrade(&mut self) {
        self.extension_mut().version = self.version().max(VERSION);
    }

    /// Whether the record has a layout, and an extension with a version.
    pub fn is_in_shape(&self) -> bool {
        self.layout.is_some() && self.extension.as_ref().is_some_and(|it| it.version > 0)
    }

    /// The record [in shape](Self::is_in_shape), with the same epoch, and with the same replicas in the same order.
    #[must_use]
    pub fn reshaped(mut self) -> Self {
        self.extension_mut();
        if self.layout.is_none() {
            self.layout = Some(self.first_layout(self.epoch));
        }
        self
    }

    /// Makes each row as long as the greatest N, and returns the layout for these rows. The record has no layout yet.
    pub(crate) fn first_layout(&mut self, roster: Epoch) -> Layout {
        let initial = self.owners.iter().map(Vec::len).max().unwrap_or(0);
        let width = self.replication_max().map_or(0, usize::from).max(initial);
        let row = |vnode| self.walk_indexes(vnode).take(width).collect();
        self.owners = self.vnodes.all().map(row).collect();
        Layout { roster, ..Layout::default() }
    }

    /// The extension, with a version. Without one, its last fields would not be encoded.
    pub(crate) fn extension_mut(&mut self) -> &mut Extension {
        let extension = self.extension.get_or_insert_default();
        extension.version = extension.version.max(PREVIOUS_VERSION);
        extension
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ClusterId, Member, NodeId, RingKey, Table, TableId, TableOptions, VnodeCount, assignment,
    };

    /// Seven members, rows of three owners, and tables with N = 2 and N = 5, as the first release has stored them.
    fn of_first_release() -> ClusterRecord {
        let member = |id: u8| Member {
            id: NodeId(id.into()),
            address: ([10, 0, 0, id], 7100).into(),
            zone: format!("d/r{}", id % 2).parse().expect("a zone"),
            capacity: 1,
        };
        let (vnodes, members) = (VnodeCount::new(16).expect("a power of two"), (1..=7).map(member));
        let record =
            assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members.collect());
        let table = |(id, replication): (u32, u8)| {
            let options = TableOptions { replication, ..TableOptions::default() };
            Table::new(TableId(id), format!("t{id}"), options)
        };
        let tables = [(1, 2), (2, 5)].map(table).to_vec();
        ClusterRecord { tables, table_id_next: TableId(3), ..record.expect("seven members") }
    }

    #[test]
    fn a_reshaped_record_has_the_same_replicas_and_stays_open_to_the_previous_release() {
        let before = of_first_release();
        let after = before.clone().reshaped();
        assert!(!before.is_in_shape() && after.is_in_shape() && !after.is_upgraded());
        assert_eq!((after.check(), after.epoch), (Ok(()), before.epoch));
        for vnode in before.vnodes.all() {
            assert!(before.primaries(vnode, 5).all(|node| after.has_seat(node, vnode)));
            for n in [2, 5] {
                assert!(before.primaries(vnode, n).eq(after.primaries(vnode, n)));
            }
        }
        assert_eq!(after.clone().reshaped(), after);
    }

    #[test]
    fn an_upgrade_is_encoded_and_outlasts_reshaping() {
        let mut record = of_first_release();
        record.upgrade();
        let bytes = rmp_serde::to_vec(&record.reshaped()).expect("plain data");
        let read: ClusterRecord = rmp_serde::from_slice(&bytes).expect("a record");
        assert_eq!((read.version(), read.is_upgraded()), (VERSION, true));
    }
}
