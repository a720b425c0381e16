//! Finds the folders of a directory in few round trips. Replicas skip the rest of each folder, and many ranges are read at a time.

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::view::View;
use super::{Cursor, Directory};
use crate::Error;
use crate::table::RACES_MAX;

/// The keys that are equal up to and including the delimiter are a folder.
pub(crate) struct Folders<'a> {
    /// The position in a key from which on the delimiter is searched.
    pub(crate) start: usize,
    /// It is not empty.
    pub(crate) delimiter: &'a [u8],
}

impl Folders<'_> {
    /// The beginning that the keys of a folder have in common.
    pub(crate) fn of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let mut places = key.get(self.start..)?.windows(self.delimiter.len());
        Some(
            &key[..self.start + places.position(|it| it == self.delimiter)? + self.delimiter.len()],
        )
    }

    /// Moves a cursor past its next range. If that is within one folder, it also passes the rest of the folder, which it returns.
    fn pass_range(&self, cursor: &mut Cursor, view: &View) -> Option<Bytes> {
        let (range, within) = cursor.next_range(view);
        let has_all = |it: &&[u8]| range.to.as_ref().is_some_and(|to| to.starts_with(it));
        let folder = self.of(&within.from).filter(has_all).map(Bytes::copy_from_slice);
        cursor.pass_range(range);
        folder.inspect(|folder| cursor.pass_prefix(folder))
    }
}

impl Directory {
    /// Reads up to `limit` entries from each of the next `ranges`, and moves an ascending cursor past them. Returns each key that is in no
    /// folder, and for each folder some of its keys or its name. These may be surplus although others are not.
    pub(crate) async fn next_folders(
        &self,
        cursor: &mut Cursor,
        folders: &Folders<'_>,
        ranges: usize,
        limit: u32,
    ) -> Result<Vec<Bytes>, Error> {
        let mut view = self.known_view().await?;
        let rule = (folders.start, Bytes::copy_from_slice(folders.delimiter));
        for _ in 0..RACES_MAX {
            let (mut next, mut plan, mut pages) = (cursor.clone(), Vec::new(), Vec::new());
            while plan.len() < ranges && !next.is_finished() {
                let (range, within) = next.next_range(&view);
                if within.is_finished() {
                    break;
                }
                pages.push(self.entries.folders(range.partition(), within, limit, rule.clone()));
                plan.push(range);
                folders.pass_range(&mut next, &view);
            }
            if plan.is_empty() {
                cursor.finish();
                return Ok(Vec::new());
            }
            let pages = try_join_all(pages).await?;
            // If a range has lost keys meanwhile, their entries may have been deleted before its page was read.
            view = self.view().await?;
            let (mut keys, before) = (Vec::new(), cursor.clone());
            for (range, page) in plan.into_iter().zip(pages) {
                if cursor.next_range(&view).0 != range {
                    break;
                }
                keys.extend(page.items.into_iter().map(|item| item.key.sort));
                if let Some(after) = page.after {
                    cursor.pass(&after.sort);
                    break;
                }
                keys.extend(folders.pass_range(cursor, &view));
            }
            if *cursor != before {
                return Ok(keys);
            }
        }
        Err(Error::Contended)
    }
}
