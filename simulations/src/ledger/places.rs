//! What a read must include if datacenters count separately: that depends on the levels of the write and of the read, and
//! on the datacenters in which they were coordinated (see [`Place`]). Otherwise it depends on the table alone.

use super::{Ledger, TableKey, Write};
use crate::plan::Place;

impl Ledger {
    /// Records where a part of an operation was coordinated.
    pub(crate) fn note_place(&mut self, operation: u32, place: Place) {
        self.places.insert(operation, place);
    }

    pub(super) fn place(&self, operation: u32) -> Option<Place> {
        self.places.get(&operation).copied()
    }

    /// Where an acknowledged write was coordinated.
    pub(crate) fn place_of_write(&self, id: u32) -> Option<Place> {
        self.writes.get(&id)?.place
    }

    /// Whether a read must include a write that was acknowledged before the read began, or a later one that has replaced
    /// it.
    pub(super) fn sees(&self, read: Option<Place>, write: &Write) -> bool {
        match (write.place, read) {
            (Some(write), Some(read)) => write.is_seen_by(read),
            (None, Some(_)) => false,
            (_, None) => true,
        }
    }

    /// Whether a write was replaced before a read began, and the read must know that.
    pub(super) fn was_replaced(&self, write: &Write, read: Option<Place>, began: u64) -> bool {
        let is_known = |id: &u32| {
            let later = &self.writes[id];
            later.acknowledged.is_some_and(|at| at < began) && self.sees(read, later)
        };
        match read {
            Some(_) => write.replaced_by.iter().any(is_known),
            None => write.replaced.is_some_and(|at| at < began),
        }
    }

    /// Whether the value of a `latest` table that a read has returned may have won, although later writes were acknowledged
    /// before the read began. `id` is the write of this value, or a deletion if the read has returned nothing.
    pub(super) fn may_win_at(&self, id: u32, key: TableKey, read: Place, began: u64) -> bool {
        let write = &self.writes[&id];
        let is_beaten_by = |later: &u32| {
            let later = &self.writes[later];
            let is_replaced = match (write.place, later.place) {
                (Some(write), Some(later)) => write.is_replaced_by(later),
                _ => false,
            };
            later.acknowledged.is_some_and(|at| at < began)
                && later.began > write.ended()
                && self.sees(Some(read), later)
                && is_replaced
        };
        !write.refused && !self.keys[&key].acknowledged.iter().any(is_beaten_by)
    }

    /// Whether the value comes from a write that a replica in this datacenter must have when it counts again after a loss.
    pub(crate) fn concerns(&self, value: &[u8], datacenter: u32) -> bool {
        let place = self.write_of(value).and_then(|write| write.place);
        place.is_none_or(|place| place.concerns(datacenter))
    }
}
