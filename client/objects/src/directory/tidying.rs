//! The worker's pass over a directory: removes what nothing needs, and writes the entries again that the cluster has lost.
//!
//! Invariant 50: after faults stop, transfers end and surplus entries vanish, within a bounded time.

use bytes::Bytes;
use futures_util::FutureExt;
use quoit_protocol::change::KeyCondition;
use quoit_protocol::{Item, Key};

use super::Directory;
use super::map::{MAP_TAG, RANGE_TAG, Range, Work};
use super::scan::Cursor;
use crate::table::{PAGE_ROWS, key_of};
use crate::worker::failures::try_each;
use crate::{Chore, Counts, Error, Id};

impl Directory {
    /// Deletes the entries of a range whose keys are absent.
    pub(crate) async fn remove_surplus(&self, range: &Range, counts: &Counts) -> Result<(), Error> {
        let mut cursor = Cursor::of_range(range);
        let mut outcome = Ok(());
        while !cursor.is_finished() {
            let page = self.entries.page(&range.partition(), &mut cursor, PAGE_ROWS).await?;
            let remove = |entry| self.remove_if_surplus(entry, counts).boxed();
            outcome = outcome.and(try_each(page.items, remove).await);
        }
        outcome
    }

    async fn remove_if_surplus(&self, entry: Item, counts: &Counts) -> Result<(), Error> {
        if self.fence_if_absent(entry.key.sort.clone()).await? {
            let is_done =
                self.entries.set_if(entry.key, None, KeyCondition::Context(entry.context)).await?;
            counts.add(Chore::SurplusEntry, is_done.into());
        }
        Ok(())
    }

    /// Deletes a key again if it is absent, so that no creator succeeds which has read it before. Returns whether that is done.
    pub(super) async fn fence_if_absent(&self, key: Bytes) -> Result<bool, Error> {
        let held = self.keys.get(key_of(key.clone())).await?;
        Ok(held.is_absent() && self.keys.set_if(key_of(key), None, held.unchanged()).await?)
    }

    /// Deletes those of these keys of the directory that delayed clients and workers have written to former ranges and maps.
    pub(crate) async fn remove_strays(
        &self,
        mut listed: Vec<Key>,
        counts: &Counts,
    ) -> Result<(), Error> {
        // Each range and map was in the root before anybody wrote it. So one that this later root lacks is gone for ever.
        let view = self.view().await?;
        let next_map = match &view.root.work {
            Some(Work::Copying(transfer)) => Some(transfer.target.id),
            Some(Work::Cleaning(..)) | None => None,
        };
        listed.retain(|key| {
            let (range, map) = (
                Id::from_tagged(&key.partition, RANGE_TAG),
                Id::from_tagged(&key.partition, MAP_TAG),
            );
            range.is_some_and(|range| view.ranges_of(&key.sort).all(|it| it != range))
                || map.is_some_and(|map| map != view.root.map && Some(map) != next_map)
        });
        counts.add(Chore::SurplusEntry, listed.len() as u64);
        try_each(listed, |key| self.entries.set(key, None)).await
    }

    /// Writes the entries of those keys of the table that lack one.
    pub(crate) async fn restore_entries(
        &self,
        listed: Vec<Key>,
        counts: &Counts,
    ) -> Result<(), Error> {
        try_each(listed, |key| self.restore_entry(key, counts).boxed()).await
    }

    async fn restore_entry(&self, key: Key, counts: &Counts) -> Result<(), Error> {
        if self.entry(&key.partition).await?.held.is_absent()
            && !self.keys.get(key.clone()).await?.is_absent()
        {
            self.enter(&key.partition).await?;
            counts.add(Chore::RestoredEntry, 1);
        }
        Ok(())
    }
}
