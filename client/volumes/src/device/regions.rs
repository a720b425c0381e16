//! The cached keys of a device's pieces, by region.
//!
//! Invariant: an entry has each piece that the device has written since the entry was made, unless a later one hides it. All earlier
//! pieces were durable by then. So together with a list that begins later, the entry has every piece that shows.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{BoxFuture, Shared};

use super::log::Log;
use crate::Error;
use crate::piece::{Piece, Region};

/// The memory of an entry without pieces, as a number of keys.
const ENTRY_KEYS: usize = 16;

/// A list of a region's pieces that is being read. All who need it wait for the same one.
pub(super) type Listing = Shared<BoxFuture<'static, Result<Vec<Piece>, Error>>>;

#[derive(Default)]
pub(super) struct Regions {
    entries: BTreeMap<Region, Entry>,
    /// Number of pieces in all entries.
    keys: usize,
    /// Number of accesses so far.
    uses: u64,
}

#[derive(Default)]
struct Entry {
    pieces: BTreeSet<Piece>,
    is_listed: bool,
    listing: Option<Listing>,
    used: u64,
}

impl Regions {
    /// The pieces of a region, if all that show are known.
    pub(super) fn listed(&mut self, region: Region) -> Option<&BTreeSet<Piece>> {
        let entry = self.entry(region);
        entry.is_listed.then_some(&entry.pieces)
    }

    /// The running listing of a region, or a new one.
    pub(super) fn listing(&mut self, region: Region, begin: impl FnOnce() -> Listing) -> Listing {
        self.entry(region).listing.get_or_insert_with(begin).clone()
    }

    /// Takes the result of a listing, unless its entry was evicted meanwhile. `None` stands for a failure.
    pub(super) fn on_listed(
        &mut self,
        region: Region,
        listing: &Listing,
        pieces: Option<&[Piece]>,
    ) {
        let entry = self.entry(region);
        if entry.listing.take_if(|it| it.ptr_eq(listing)).is_some() {
            entry.is_listed = pieces.is_some();
            self.change(region, |known| known.extend(pieces.unwrap_or_default()));
        }
    }

    /// Adds or removes pieces.
    pub(super) fn change(&mut self, region: Region, change: impl FnOnce(&mut BTreeSet<Piece>)) {
        let pieces = &mut self.entry(region).pieces;
        let before = pieces.len();
        change(pieces);
        self.keys = pieces.len() + self.keys - before;
    }

    /// Evicts the least recently used entries if there are too many keys. A region with an unacknowledged piece stays, because a list
    /// could miss that piece.
    pub(super) fn shrink(&mut self, keys_max: usize, log: &Log) {
        if self.weight() <= keys_max {
            return;
        }
        let unacknowledged = log.regions();
        let idle = self
            .entries
            .iter()
            .filter(|(region, entry)| !unacknowledged.contains(region) && !entry.is_awaited());
        for (_, region) in BTreeSet::from_iter(idle.map(|(region, entry)| (entry.used, *region))) {
            // A quarter goes at once, so that sorting is rare.
            if self.weight() > keys_max / 4 * 3 {
                self.keys -= self.entries.remove(&region).map_or(0, |entry| entry.pieces.len());
            }
        }
    }

    fn weight(&self) -> usize {
        self.keys + ENTRY_KEYS * self.entries.len()
    }

    fn entry(&mut self, region: Region) -> &mut Entry {
        let entry = self.entries.entry(region).or_default();
        self.uses += 1;
        entry.used = self.uses;
        entry
    }
}

impl Entry {
    fn is_awaited(&self) -> bool {
        self.listing.as_ref().is_some_and(|listing| listing.strong_count() > Some(1))
    }
}
