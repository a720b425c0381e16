//! Turns the merged keys of all folders ([`quoit_core::restore`]) into the rows to restore, and counts what is left out.

use std::collections::BTreeSet;

use quoit_cli::{StoredValue, note};
use quoit_client::Key;
use quoit_client::objects::ObjectInfo;
use quoit_core::decision::key_of;
pub(super) use quoit_core::restore::{Found, MergeError, Source, value_of};
use quoit_core::restore::{Gathered, Keys, bytes_of, known, pairs};
use quoit_ring::TableKind;
use quoit_ring::{ClusterRecord, HybridTime, TableId};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::Content;

use super::coverage::Copies;
use super::expiry::Expiries;
use super::write::key_text;

/// Maximum number of lost keys that are named, and of keys that are left out. All are counted.
const NAMED_MAX: u64 = 100;

/// A key to restore, with at least one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) table: TableId,
    pub(super) key: Key,
    pub(super) values: Vec<StoredValue>,
    /// In a bucket: the size of the object, whose manifest is the value.
    pub(super) object_bytes: Option<u64>,
}

/// Counts of what the merge has found and does not restore.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct MergeCounts {
    /// Keys without a live value: deleted or expired.
    pub(super) gone: u64,
    /// Those of these keys whose values have expired.
    pub(super) expired: u64,
    /// Keys with a value that is damaged or missing in all folders, or that depends on such a decision. This value is not restored.
    pub(super) lost: u64,
    /// The tables of the lost keys.
    pub(super) lost_in: BTreeSet<TableId>,
    /// Keys with too few intact copies. Keys of which no row is left are unknown, and not counted.
    pub(super) left_out: u64,
    /// Rows that were damaged on their node before the snapshot. The rows of other nodes are used instead.
    pub(super) damaged: u64,
}

/// Merges all streams of all folders.
pub(super) struct Merge<'a> {
    sources: &'a [Source],
    record: &'a ClusterRecord,
    expiries: &'a Expiries,
    copies: Copies,
    keys: Keys<'a>,
    pub(super) counts: MergeCounts,
}

impl<'a> Merge<'a> {
    pub(super) fn new(
        sources: &'a [Source],
        record: &'a ClusterRecord,
        expiries: &'a Expiries,
    ) -> Self {
        Self {
            sources,
            record,
            expiries,
            copies: Copies::default(),
            keys: Keys::new(sources, record),
            counts: MergeCounts::default(),
        }
    }

    /// Leaves out the keys that have too few copies. What is left of them may be an outdated or deleted value.
    pub(super) fn requiring(self, copies: Copies) -> Self {
        Self { copies, ..self }
    }

    /// The next key to restore, with the values that are live at `now`. Skips tables that `wants` refuses.
    pub(super) fn next(
        &mut self,
        now: HybridTime,
        wants: &dyn Fn(TableId) -> bool,
    ) -> Result<Option<Row>, MergeError> {
        while let Some(gathered) = self.keys.gather()? {
            let table = self.record.table_by_id(gathered.key.table());
            let Some(table) = table.filter(|table| !table.facts().is_bookkeeping) else { continue };
            // The rows of a table of volumes are its pieces.
            let id = self
                .record
                .table_or_owner(table.id)
                .filter(|owner| owner.facts().is_bookkeeping)
                .unwrap_or(table)
                .id;
            if !wants(id) {
                continue;
            }
            let damaged = gathered.rows.iter().filter(|(_, row)| row.is_damaged).count();
            self.counts.damaged += damaged as u64;
            let key = Key { partition: gathered.key.partition(), sort: gathered.key.sort() };
            if self.copies.may_lack(table) && self.lacks_copies(table, &gathered) {
                self.counts.left_out += 1;
                if self.counts.left_out <= NAMED_MAX {
                    let key = key_text(table, &key);
                    note(&format!("{key} of {} has too few intact copies", table.name));
                }
                continue;
            }
            let pairs = pairs(self.sources, self.record, table, &gathered)?;
            let (mut values, mut is_lost) = (Vec::new(), pairs.is_none());
            for version in pairs.iter().flatten() {
                if !self.expiries.may_be_live(id, version, now) {
                    continue;
                }
                let Some(bytes) = bytes_of(self.sources, &gathered, version)? else {
                    is_lost = true;
                    continue;
                };
                let expiry = self.expiries.of(id, version, &bytes, now);
                values.extend(expiry.map(|expiry| StoredValue { bytes, expiry }));
            }
            if is_lost {
                self.counts.lost += 1;
                self.counts.lost_in.insert(id);
                if self.counts.lost <= NAMED_MAX {
                    note(&format!(
                        "{} of {} has a value that is damaged in every folder",
                        key_text(table, &key),
                        table.name
                    ));
                }
            }
            if values.is_empty() {
                self.counts.gone += u64::from(!is_lost);
                let had_value = pairs.iter().flatten().any(|it| it.content != Content::Tombstone);
                self.counts.expired += u64::from(had_value && !is_lost);
                continue;
            }
            let object_bytes = (table.kind() == TableKind::Bucket)
                .then(|| ObjectInfo::of_manifest(&values[0].bytes).map_or(0, |it| it.size));
            return Ok(Some(Row { table: id, key, values, object_bytes }));
        }
        Ok(None)
    }

    /// Whether a key, or the decision about its intent, has too few copies.
    fn lacks_copies(&mut self, table: &quoit_ring::Table, gathered: &Gathered) -> bool {
        let Self { sources, record, copies, .. } = self;
        let state = known(sources, record, table, gathered).set;
        let decision = state.intent().filter(|it| it.write.is_some()).and_then(|intent| {
            let Key { partition, sort } = key_of(&intent.owner.decision);
            StoredKey::new(record.token(&partition), intent.owner.decision.table, &partition, &sort)
                .ok()
        });
        decision.iter().chain([&gathered.key]).any(|key| copies.lack(sources, record, key))
    }
}

#[cfg(test)]
mod tests;
