//! Splits and merges of ranges. Both copy some entries into a new range, in three steps:
//!
//! 1. Enter the transfer in the root, and copy the entries. From then on, creators write to both ranges.
//! 2. Store the next map, and have the root name it.
//! 3. Delete the old entries and the former map.
//!
//! Any worker continues a transfer, and no request waits for one. A delayed step only writes surplus entries, or deletes entries that
//! will never belong into their range again.

use bytes::Bytes;
use quoit_protocol::Item;

use super::Directory;
use super::map::{
    COPIED, CREATED, Map, RANGE_TAG, Range, Root, Transfer, Work, entry_key, map_key, note_key,
};
use super::scan::Cursor;
use super::view::View;
use crate::format::Stored;
use crate::table::{PAGE_ROWS, in_batches};
use crate::{Chore, Counts, Error, Id};

/// A range is hot if it gets `hot_entries` within this time, in milliseconds.
const HOT_MS: u64 = 2_000;

/// The first entries of a range.
#[derive(Default)]
struct Census {
    keys: Vec<Bytes>,
    /// When a creator has written an entry, in milliseconds, and the position of its key. The latest comes first.
    creations: Vec<(u64, usize)>,
}

impl Directory {
    /// Splits a range, or merges it with a neighbour, if its size asks for that. Returns `false` if another transfer was in the way.
    pub(crate) async fn balance(&self, range: Id, counts: &Counts) -> Result<bool, Error> {
        let view = self.view().await?;
        if view.root.work.is_some() {
            return Ok(false);
        }
        let Some(range) = view.map.range_with(range) else { return Ok(true) };
        let census = self.census(&range, self.tuning.split_entries).await?;
        let (transfer, chore) = match self.split(&range, &census) {
            Some(transfer) => (transfer, Chore::Split),
            None => match self.merge(&view, &range, &census).await? {
                Some(transfer) => (transfer, Chore::Merge),
                None => return Ok(true),
            },
        };
        // What is left may need a further split, and what is merged a further merge.
        let next = if chore == Chore::Split { range.id } else { transfer.target.id };
        let root = Root { work: Some(Work::Copying(transfer)), ..view.root.clone() };
        if !self.replace_root(&view, &root).await? {
            return Ok(false);
        }
        self.finish_transfer().await?;
        counts.add(chore, 1);
        self.entries.set(note_key(next), Some(Bytes::new())).await?;
        Ok(true)
    }

    /// Takes the remaining steps of the transfer in the root, if there is one.
    pub(crate) async fn finish_transfer(&self) -> Result<(), Error> {
        let view = self.view().await?;
        let mut work = view.root.work.clone();
        if let Some(Work::Copying(transfer)) = work.clone() {
            let target = &transfer.target;
            self.set_all(&transfer, Some(target.id)).await?;
            self.entries.set(map_key(target.id), Some(view.map.with(target).encode())).await?;
            let swap = |root: &mut Root| {
                if root.work == view.root.work {
                    root.work = Some(Work::Cleaning(transfer.clone(), root.map));
                    root.map = target.id;
                }
            };
            work = self.update_root(swap).await?.work;
        }
        if let Some(Work::Cleaning(transfer, former)) = &work {
            self.set_all(transfer, None).await?;
            self.entries.set(map_key(*former), None).await?;
            self.update_root(|root| drop(root.work.take_if(|it| Some(&*it) == work.as_ref())))
                .await?;
        }
        Ok(())
    }

    /// Begins again with a single range, because the cluster has lost the map. The worker's pass writes the entries.
    pub(crate) async fn replace_lost_map(&self) -> Result<(), Error> {
        let lost = self.update_root(|_| {}).await?.map;
        if lost == Id::default() || !self.entries.get(map_key(lost)).await?.is_absent() {
            return Ok(());
        }
        let whole = Range { id: Id::draw(&*self.keys.cluster), from: Bytes::new(), to: None };
        self.entries.set(map_key(whole.id), Some(Map::default().with(&whole).encode())).await?;
        let replace = |root: &mut Root| {
            if root.map == lost {
                (root.map, root.work) = (whole.id, None);
            }
        };
        self.update_root(replace).await.map(drop)
    }

    /// Copies the entries of a transfer from its sources to `target`, or deletes them there with `None`.
    async fn set_all(&self, transfer: &Transfer, target: Option<Id>) -> Result<(), Error> {
        for source in &transfer.sources {
            let (partition, mut cursor) =
                (source.tagged(RANGE_TAG), Cursor::of_range(&transfer.target));
            while !cursor.is_finished() {
                let page = self.entries.page(&partition, &mut cursor, PAGE_ROWS).await?;
                let set = |Item { key, .. }| match target {
                    Some(target) => self
                        .entries
                        .set(entry_key(target, &key.sort), Some(Bytes::from_static(COPIED))),
                    None => self.entries.set(key, None),
                };
                in_batches(page.items, set).await?;
            }
        }
        Ok(())
    }

    /// Reads entries of a range until it has `most`.
    async fn census(&self, range: &Range, most: usize) -> Result<Census, Error> {
        let (mut census, mut cursor) = (Census::default(), Cursor::of_range(range));
        while !cursor.is_finished() && census.keys.len() < most {
            for item in self.entries.page(&range.partition(), &mut cursor, PAGE_ROWS).await?.items {
                let created = item.siblings.iter().filter(|it| it.value == CREATED);
                census.creations.extend(created.map(|it| (it.written.wall().0, census.keys.len())));
                census.keys.push(item.key.sort);
            }
        }
        census.creations.sort_unstable_by(|a, b| b.cmp(a));
        Ok(census)
    }

    /// The transfer of the lower keys of a range that is full or hot. Ascending keys then stay in their range while it is split, and
    /// a transfer is bounded also if the range has grown far beyond its size.
    fn split(&self, range: &Range, census: &Census) -> Option<Transfer> {
        let latest = census.creations.get(..self.tuning.hot_entries);
        let hot = latest.filter(|it| it[0].0 - it[it.len() - 1].0 < HOT_MS);
        let cut = match hot {
            _ if census.keys.len() >= self.tuning.split_entries => self.tuning.split_entries / 2,
            Some(latest) => {
                let mut positions = Vec::from_iter(latest.iter().map(|(_, position)| *position));
                *positions.select_nth_unstable(latest.len() / 2).1
            }
            None => return None,
        };
        let to = separator(census.keys.get(cut.checked_sub(1)?)?, census.keys.get(cut)?);
        let target =
            Range { id: Id::draw(&*self.keys.cluster), from: range.from.clone(), to: Some(to) };
        Some(Transfer { target, sources: vec![range.id] })
    }

    /// The transfer of a small and quiet range together with such a neighbour.
    async fn merge(
        &self,
        view: &View,
        range: &Range,
        census: &Census,
    ) -> Result<Option<Transfer>, Error> {
        let is_quiet = |it: &Census| {
            it.creations
                .first()
                .is_none_or(|(at_ms, _)| at_ms + self.tuning.quiet_ms() <= view.now_ms)
        };
        let room = self.tuning.merge_entries.saturating_sub(census.keys.len());
        if room == 0 || !is_quiet(census) {
            return Ok(None);
        }
        let before = (!range.from.is_empty()).then(|| view.map.range_before(Some(&range.from)));
        let after = range.to.as_ref().map(|to| view.map.range_of(to));
        for neighbour in [before, after] {
            let Some(neighbour) = neighbour else { continue };
            let other = self.census(&neighbour, room).await?;
            if other.keys.len() < room && is_quiet(&other) {
                let (low, high) = if neighbour.from < range.from {
                    (&neighbour, range)
                } else {
                    (range, &neighbour)
                };
                let id = Id::draw(&*self.keys.cluster);
                let target = Range { id, from: low.from.clone(), to: high.to.clone() };
                return Ok(Some(Transfer { target, sources: vec![low.id, high.id] }));
            }
        }
        Ok(None)
    }
}

/// The shortest bound that is greater than `low`, and not greater than `high`. Short bounds keep the map small.
fn separator(low: &Bytes, high: &Bytes) -> Bytes {
    let common = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    Bytes::copy_from_slice(&high[..high.len().min(common + 1)])
}
