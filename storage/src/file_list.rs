//! The file list: which table files there are, for which keys each of them counts, and which of them are newer.
//!
//! Each file belongs to one [`Family`]. A large table has a family of its own. All other tables, and the data for other nodes,
//! are in the **shared** family. So a flush writes few files, however many tables there are.
//!
//! A table begins in the shared family. From the moment at which it gets its own, flushes write there, and reads look into
//! both. Compactions then move its older entries, in the order of their keys ([`Family::shared_from`]). Afterwards the table
//! is **separate**.

mod blobs;
mod border;
mod encoding;
mod family;
pub mod suspects;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quoit_ring::TableId;

pub use self::blobs::{BLOB_VALUE_BYTES_MAX, BlobShares, ListedBlob, PAGE_BYTES, Pointer};
pub use self::border::{Border, KeyRange, RING, overlap};
pub use self::encoding::ListError;
pub use self::family::{BASE, Family, ListedFile, Piece, Run, outside};
use crate::engine::{Mask, Scope, Sequence};
use crate::layout::table_of;

/// The table files of one moment. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileList {
    /// Rises with each list that is saved.
    pub generation: u64,
    /// The files contain the commit log up to this sequence.
    pub sequence: Sequence,
    /// The sequence of the last mask, or of the last change by which a purge has removed entries. It may be later than `sequence`.
    pub masked: Sequence,
    /// Always has the shared family.
    families: BTreeMap<FamilyId, Family>,
    /// Blob files belong to no family, because a separation moves only their pointers.
    blobs: Arc<BTreeMap<u64, ListedBlob>>,
    /// Whether all blob files are from a release whose pointers had no pages. It can still read them.
    has_only_old_blobs: bool,
}

/// The name of a family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FamilyId {
    /// The family of everything that has no other.
    Shared,
    /// The family of one table.
    Table(TableId),
}

impl Default for FileList {
    fn default() -> Self {
        Self::of_shared(Family::default())
    }
}

impl FileList {
    /// A list in which all tables share their files.
    pub fn of_shared(shared: Family) -> Self {
        let families = BTreeMap::from([(FamilyId::Shared, shared)]);
        Self {
            generation: 0,
            sequence: Sequence(0),
            masked: Sequence(0),
            families,
            blobs: Arc::default(),
            has_only_old_blobs: false,
        }
    }

    /// All families.
    pub fn families(&self) -> &BTreeMap<FamilyId, Family> {
        &self.families
    }

    /// The shared family.
    pub fn shared(&self) -> &Family {
        &self.families[&FamilyId::Shared]
    }

    /// A family, to change its runs.
    pub fn family_mut(&mut self, id: FamilyId) -> Option<&mut Family> {
        self.families.get_mut(&id)
    }

    /// The family to which a flush writes the entry with this key.
    pub fn family_of(&self, key: &[u8]) -> FamilyId {
        let own = table_of(key).map(FamilyId::Table);
        own.filter(|id| self.families.contains_key(id)).unwrap_or(FamilyId::Shared)
    }

    /// Whether a scan needs a family.
    pub fn is_needed(&self, id: FamilyId, scope: Scope<'_>) -> bool {
        match (scope, id) {
            (Scope::All | Scope::Newest(_), _) => true,
            (Scope::Tables(tables), FamilyId::Table(table)) => tables.contains(&table),
            (Scope::Tables(tables), FamilyId::Shared) => {
                tables.iter().any(|table| !self.is_separate(*table))
            }
        }
    }

    /// Whether a table has all its entries in a family of its own.
    pub fn is_separate(&self, table: TableId) -> bool {
        self.families.get(&FamilyId::Table(table)).is_some_and(Family::is_separate)
    }

    /// All table files, by their numbers.
    pub fn files(&self) -> BTreeMap<u64, &Arc<ListedFile>> {
        let pieces = self.families.values().flat_map(Family::pieces);
        pieces.map(|piece| (piece.file.number, &piece.file)).collect()
    }

    /// All blob files, by their numbers.
    pub fn blobs(&self) -> &BTreeMap<u64, ListedBlob> {
        &self.blobs
    }

    /// The checksums of all table files and blob files, by their numbers.
    pub fn checksums(&self) -> BTreeMap<u64, u128> {
        let tables = self.files().into_values().map(|file| (file.number, file.checksum));
        tables.chain(self.blobs.iter().map(|(number, blob)| (*number, blob.checksum))).collect()
    }

    /// Adds blob files, and then removes all blob files into which no table file points.
    pub fn update_blobs(&mut self, added: impl IntoIterator<Item = (u64, ListedBlob)>) {
        let count = self.blobs.len();
        Arc::make_mut(&mut self.blobs).extend(added);
        self.has_only_old_blobs &= self.blobs.len() == count;
        if !self.blobs.is_empty() {
            let used = self.files().into_values().flat_map(|file| file.blobs.by_number().keys());
            let used: BTreeSet<u64> = used.copied().collect();
            Arc::make_mut(&mut self.blobs).retain(|number, _| used.contains(number));
        }
    }

    /// Gives a table a family, unless it has one. No flush may be under way, because it would add to the shared family.
    pub fn add_family(&mut self, table: TableId) {
        let shared_from = if self.shared().runs.is_empty() { Border::END } else { Border::START };
        let new = || Family { shared_from, ..Family::default() };
        self.families.entry(FamilyId::Table(table)).or_insert_with(new);
    }

    /// Whether a table can do without its family. A replay repeats the masks after `sequence`, and they need their families.
    pub fn is_dispensable(&self, table: TableId) -> bool {
        let is_empty = |family: &Family| family.is_separate() && family.runs.is_empty();
        self.masked <= self.sequence
            && self.families.get(&FamilyId::Table(table)).is_some_and(is_empty)
    }

    /// Removes the family of a table if it [is dispensable](Self::is_dispensable).
    pub fn remove_family(&mut self, table: TableId) {
        if self.is_dispensable(table) {
            self.families.remove(&FamilyId::Table(table));
        }
    }

    /// Applies the mask of a separate table, which the log has at `sequence`.
    pub fn mask(&mut self, mask: &Mask, sequence: Sequence) {
        self.masked = self.masked.max(sequence);
        if let Some(family) = self.family_mut(FamilyId::Table(mask.table)) {
            family.mask(&mask.ranges);
        }
    }

    /// Notes that a file was rewritten in place. Does nothing if the file has left the list.
    pub fn set_checksum(&mut self, number: u64, checksum: u128) {
        self.families.values_mut().for_each(|family| family.set_checksum(number, checksum));
    }
}
