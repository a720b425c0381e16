//! Reads the entries and values of an ordered table in order.
//!
//! Invariant 49: a scan returns each key that is live throughout it, once and in order. It is no snapshot.

use bytes::Bytes;
use futures_util::future::try_join_all;
use quoit_protocol::Got;

use super::map::Range;
use super::view::View;
use super::{Directory, KEY_BYTES_MAX};
use crate::Error;
use crate::table::{BATCH, Held, RACES_MAX, key_of};

/// A page of values ends once it has this size, in bytes.
const PAGE_BYTES: usize = 8 << 20;

/// The keys that a scan has still to read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cursor {
    /// The least key.
    pub from: Bytes,
    /// The end, which is excluded; `None` for no end.
    pub to: Option<Bytes>,
    /// Whether the greatest key comes first.
    pub is_descending: bool,
}

impl Cursor {
    pub(crate) fn ascending(from: Bytes, to: Option<Bytes>) -> Self {
        Self { from, to, is_descending: false }
    }

    /// The keys that begin with a prefix, ascending.
    pub(crate) fn of_prefix(prefix: &[u8]) -> Self {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let to = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
        Self::ascending(Bytes::copy_from_slice(prefix), to)
    }

    pub(crate) fn of_range(range: &Range) -> Self {
        Self::ascending(range.from.clone(), range.to.clone())
    }

    /// Whether no key is left.
    pub fn is_finished(&self) -> bool {
        self.to.as_ref().is_some_and(|to| *to <= self.from)
    }

    /// Leaves out this key and all that come before it.
    pub(crate) fn pass(&mut self, key: &Bytes) {
        match self.is_descending {
            true => self.to = Some(key.clone()),
            // The key with a zero byte appended is the least one after it.
            false => self.from = [&key[..], &[0]].concat().into(),
        }
    }

    /// Leaves out the keys that begin with a prefix, and all lesser ones.
    pub(crate) fn pass_prefix(&mut self, prefix: &[u8]) {
        match Self::of_prefix(prefix).to {
            _ if self.is_finished() => {}
            Some(next) => self.from = next.max(self.from.clone()),
            None => self.finish(),
        }
    }

    pub(crate) fn finish(&mut self) {
        self.to = Some(self.from.clone());
    }

    /// The next range of a view, and the keys of this cursor in it.
    pub(super) fn next_range(&self, view: &View) -> (Range, Self) {
        let range = match self.is_descending {
            true => view.map.range_before(self.to.as_ref()),
            false => view.map.range_of(&self.from),
        };
        // No key is longer, so the rest of a bound does not matter. Nodes would refuse a very long one.
        let short = |bound: &Bytes| bound.slice(..bound.len().min(KEY_BYTES_MAX + 1));
        let to = [&self.to, &range.to].into_iter().flatten().min().map(short);
        let within = Self {
            from: short((&self.from).max(&range.from)),
            to,
            is_descending: self.is_descending,
        };
        (range, within)
    }

    pub(super) fn pass_range(&mut self, range: Range) {
        match (self.is_descending, range.to) {
            (true, _) => self.to = Some(range.from),
            (false, Some(to)) => self.from = to,
            (false, None) => self.finish(),
        }
    }
}

impl Directory {
    /// Reads the next values, at most `limit`, and moves the cursor past them. The result may be empty although keys are left. After an
    /// error, or if the future is dropped, the cursor is unchanged.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn next_values(
        &self,
        cursor: &mut Cursor,
        limit: u32,
    ) -> Result<Vec<(Bytes, Got)>, Error> {
        let mut next = cursor.clone();
        let keys = self.next_keys(&mut next, limit).await?;
        let (mut values, mut bytes) = (Vec::new(), 0);
        for batch in keys.chunks(BATCH) {
            let asked = Vec::from_iter(batch.iter().map(|key| self.keys.get(key_of(key.clone()))));
            for (key, Held(got)) in batch.iter().zip(try_join_all(asked).await?) {
                bytes += got.siblings.iter().map(|it| it.value.len()).sum::<usize>();
                values.extend((!got.siblings.is_empty()).then(|| (key.clone(), got)));
            }
            if let Some(last) = batch.last().filter(|_| bytes >= PAGE_BYTES) {
                cursor.pass(last);
                return Ok(values);
            }
        }
        *cursor = next;
        Ok(values)
    }

    /// Moves a cursor past a range that cannot be read. Without a map, that is all that is left.
    pub(crate) async fn skip_range(&self, cursor: &mut Cursor) {
        match self.known_view().await {
            Ok(view) => cursor.pass_range(cursor.next_range(&view).0),
            Err(_) => cursor.finish(),
        }
    }

    /// Reads the next entries, at most `limit`, and moves the cursor past them. Some may be surplus.
    pub(crate) async fn next_keys(
        &self,
        cursor: &mut Cursor,
        limit: u32,
    ) -> Result<Vec<Bytes>, Error> {
        let mut view = self.known_view().await?;
        for _ in 0..RACES_MAX {
            let (range, mut within) = cursor.next_range(&view);
            if cursor.is_finished() || within.is_finished() {
                cursor.finish();
                return Ok(Vec::new());
            }
            let page = self.entries.page(&range.partition(), &mut within, limit).await?;
            // If the range has lost keys meanwhile, their entries may have been deleted before the page was read.
            view = self.view().await?;
            if cursor.next_range(&view).0 == range {
                match page.after {
                    Some(after) => cursor.pass(&after.sort),
                    None => cursor.pass_range(range),
                }
                return Ok(page.items.into_iter().map(|item| item.key.sort).collect());
            }
        }
        Err(Error::Contended)
    }
}
