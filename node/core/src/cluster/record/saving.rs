//! Which document a decided record is saved to.
//!
//! [`RECORD_FILE`] has a whole record. Later ones go to [`CHANGES_FILE`], without the tables that this whole one has. That document grows with
//! each changed table. So a record is saved whole again once the saves of changes have cost as much as that would.

use bytes::Bytes;
use quoit_protocol::{KnownTables, RecordDelta};
use quoit_ring::{ClusterRecord, Epoch, NodeId};

use super::{CHANGES_FILE, RECORD_FILE};
use crate::messages::document::write_file;

/// What [`RECORD_FILE`] holds, unless a save has failed. By default nothing is known of it, so the next record is saved whole.
#[derive(Debug, Default)]
pub(super) struct SavedWhole {
    tables: KnownTables,
    /// The length of the document, less that of all changes that were saved since.
    bytes_left: usize,
    /// The epoch of the record whose save has failed last, until another one is saved.
    failed: Option<Epoch>,
}

impl SavedWhole {
    pub(super) fn after_failure(epoch: Epoch) -> Self {
        Self { failed: Some(epoch), ..Self::default() }
    }

    /// Whether the disk may have later changes, although their save has failed. They would not fit a whole record of this epoch.
    pub(super) fn may_have_later(&self, epoch: Epoch) -> bool {
        self.failed.is_some_and(|failed| epoch < failed)
    }

    /// Returns the file name and the bytes with which `record` is saved: as changes, or whole.
    pub(super) fn document_for(
        &mut self,
        record: &ClusterRecord,
        node: NodeId,
    ) -> (&'static str, Bytes) {
        // A node that has left empties its directory. It deletes the whole record last, which must tell a later start to go on with that.
        if !self.tables.is_empty() && record.member(node).is_some() {
            let changes = write_file(&RecordDelta::new(record, &self.tables));
            if let Some(left) = self.bytes_left.checked_sub(changes.len()) {
                self.bytes_left = left;
                return (CHANGES_FILE, changes);
            }
        }
        let whole = write_file(record);
        *self = Self {
            tables: super::known_to_members(Some(record)),
            bytes_left: whole.len(),
            failed: None,
        };
        (RECORD_FILE, whole)
    }
}
