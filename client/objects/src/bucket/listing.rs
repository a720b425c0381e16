//! Lists objects and open uploads, in the order of their keys' bytes.
//!
//! Invariant 53: a listing has every object that exists throughout it, once and in order. It is no snapshot. A page continues after a
//! key, so nobody keeps anything between pages.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use super::record::{OPEN, escaped, of_open_row, open_key};
use super::{Bucket, Multipart, Object};
use crate::directory::folders::Folders;
use crate::table::{BATCH, PAGE_ROWS};
use crate::{Cursor, Error, Id, KEY_BYTES_MAX};

/// Least number of entries that a request asks for. Some may be surplus.
const ROWS_MIN: usize = 16;
/// Maximum number of reads that a listing has in flight.
const WINDOW: usize = 256;

/// What a page of a listing is to have.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListingRange {
    /// The beginning of all keys.
    pub prefix: String,
    /// Unless it is empty: the keys that have this text after the prefix are listed as their **common prefix**, which ends with it.
    /// With `/`, a listing shows one folder.
    pub delimiter: String,
    /// The page begins after this key or common prefix.
    pub after: String,
    /// Maximum number of objects and common prefixes together, up to 1,000.
    pub limit: usize,
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Listing {
    /// The objects, ascending by key.
    pub objects: Vec<Object>,
    /// The common prefixes, ascending. Each has at least one object.
    pub prefixes: Vec<String>,
    /// What the next page begins after; `None` on the last page.
    pub next: Option<String>,
}

/// One page of a listing of open multipart uploads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct UploadListing {
    /// Key and id of each upload, ascending by both.
    pub uploads: Vec<(String, Id, Multipart)>,
    /// The common prefixes, ascending.
    pub prefixes: Vec<String>,
    /// What the next page begins after; `None` on the last page.
    pub next: Option<(String, Option<Id>)>,
}

/// Keys that follow each other, and are listed as one.
struct Group {
    /// `None` for a single key that is listed by itself.
    prefix: Option<String>,
    /// The first key.
    key: String,
}

impl Default for ListingRange {
    fn default() -> Self {
        Self::of("")
    }
}

impl ListingRange {
    /// The first page of all keys with a prefix.
    pub fn of(prefix: impl Into<String>) -> Self {
        Self {
            prefix: prefix.into(),
            delimiter: String::new(),
            after: String::new(),
            limit: PAGE_ROWS as usize,
        }
    }

    /// The common prefix under which a key is listed.
    fn common_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        let folder = self.folders().filter(|_| key.starts_with(&self.prefix))?.of(key.as_bytes())?;
        key.get(..folder.len())
    }

    /// `None` if no key can have the delimiter.
    fn folders(&self) -> Option<Folders<'_>> {
        let folders = Folders { start: self.prefix.len(), delimiter: self.delimiter.as_bytes() };
        (1..=KEY_BYTES_MAX).contains(&self.delimiter.len()).then_some(folders)
    }

    fn group(&self, keys: Vec<Bytes>) -> Vec<Group> {
        let group = |key: &str| Group {
            prefix: self.common_prefix(key).map(str::to_owned),
            key: key.to_owned(),
        };
        let mut groups =
            Vec::from_iter(keys.iter().filter_map(|key| str::from_utf8(key).ok()).map(group));
        groups.dedup_by(|next, first| first.prefix.is_some() && next.prefix == first.prefix);
        groups
    }
}

impl Bucket {
    /// Reads one page of objects.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn list(&self, range: &ListingRange) -> Result<Listing, Error> {
        let limit = range.limit.min(PAGE_ROWS as usize);
        let mut cursor = Cursor::of_prefix(range.prefix.as_bytes());
        match range.common_prefix(&range.after) {
            Some(prefix) => cursor.pass_prefix(prefix.as_bytes()),
            None => cursor.from = cursor.from.max([range.after.as_bytes(), &[0]].concat().into()),
        }
        // One more than the limit shows whether a further page follows.
        let mut found: Vec<(Option<String>, Object)> = Vec::new();
        let mut ranges = 1;
        while limit > 0 && found.len() <= limit && !cursor.is_finished() {
            let lacking = limit + 1 - found.len();
            let rows = |count: usize| count.clamp(ROWS_MIN, PAGE_ROWS as usize) as u32;
            let groups = range.group(match range.folders() {
                None => self.directory.next_keys(&mut cursor, rows(lacking)).await?,
                Some(folders) => {
                    let rows = rows(lacking.min(4 * lacking / ranges));
                    self.directory.next_folders(&mut cursor, &folders, ranges, rows).await?
                }
            });
            // The next ranges probably have as many folders as these.
            ranges = (ranges * lacking / groups.len().max(1)).clamp(1, WINDOW);
            if let Some(Group { prefix: Some(prefix), .. }) = groups.last() {
                cursor.pass_prefix(prefix.as_bytes());
            }
            let mut groups = groups.into_iter();
            while found.len() <= limit && groups.len() > 0 {
                let next = groups.by_ref().take(limit + 1 - found.len());
                let reads = Vec::from_iter(next.map(|group| self.first_of(group).boxed()));
                found.extend(found_in_window(reads).await?);
            }
        }
        let mut listing = Listing::default();
        if found.len() > limit {
            found.truncate(limit);
            listing.next =
                found.last().map(|(prefix, object)| prefix.as_ref().unwrap_or(&object.key).clone());
        }
        for (prefix, object) in found {
            match prefix {
                Some(prefix) => listing.prefixes.push(prefix),
                None => listing.objects.push(object),
            }
        }
        Ok(listing)
    }

    /// The first object of a group, with the group's prefix.
    async fn first_of(
        &self,
        Group { prefix, key }: Group,
    ) -> Result<Option<(Option<String>, Object)>, Error> {
        let mut first = self.head(&key).await?;
        // The first key nearly always has an object.
        let mut rest = prefix.as_ref().map(|prefix| Cursor::of_prefix(prefix.as_bytes()));
        while let Some(cursor) = rest.as_mut().filter(|it| first.is_none() && !it.is_finished()) {
            let keys = self.directory.next_keys(cursor, BATCH as u32).await?;
            let keys = keys.iter().filter_map(|key| str::from_utf8(key).ok());
            first = found_in_window(keys.map(|key| self.head(key).boxed()).collect())
                .await?
                .into_iter()
                .next();
        }
        Ok(first.map(|object| (prefix, object)))
    }

    /// Reads one page of the open multipart uploads. With `after_upload`, it begins with the later uploads of the key `range.after`.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn list_uploads(
        &self,
        range: &ListingRange,
        after_upload: Option<Id>,
    ) -> Result<UploadListing, Error> {
        let (limit, mut listing) = (range.limit.min(PAGE_ROWS as usize), UploadListing::default());
        if range.prefix.len().max(range.after.len()) > KEY_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "a prefix or a marker may have {KEY_BYTES_MAX} bytes"
            )));
        }
        let mut cursor = Cursor::of_prefix(&escaped(&range.prefix));
        match (range.common_prefix(&range.after), after_upload) {
            (Some(prefix), _) => cursor.pass_prefix(&escaped(prefix)),
            (None, Some(upload)) => cursor.pass_prefix(&open_key(&range.after, upload).sort),
            (None, None) => cursor.pass_prefix(&[&escaped(&range.after)[..], &[0, 0]].concat()),
        }
        let mut last = None;
        while limit > 0 && !cursor.is_finished() {
            let page =
                self.uploads.page(&OPEN, &mut cursor, limit.clamp(BATCH, WINDOW) as u32).await?;
            let rows = page.items.iter().filter_map(|item| of_open_row(&item.key.sort));
            let reads = rows.map(|row| self.if_open(row).boxed()).collect();
            for (key, upload, multipart) in found_in_window(reads).await? {
                let prefix = range.common_prefix(&key).map(str::to_owned);
                if prefix.is_some() && prefix.as_ref() == listing.prefixes.last() {
                    continue;
                }
                if listing.uploads.len() + listing.prefixes.len() == limit {
                    listing.next = last;
                    return Ok(listing);
                }
                last = Some(
                    prefix
                        .clone()
                        .map_or_else(|| (key.clone(), Some(upload)), |prefix| (prefix, None)),
                );
                match prefix {
                    Some(prefix) => listing.prefixes.push(prefix),
                    None => listing.uploads.push((key, upload, multipart)),
                }
            }
            if let Some((prefix, None)) = &last {
                cursor.pass_prefix(&escaped(prefix));
            }
        }
        Ok(listing)
    }

    async fn if_open(
        &self,
        (key, upload): (String, Id),
    ) -> Result<Option<(String, Id, Multipart)>, Error> {
        match self.open_record(&key, upload).await {
            Err(Error::NoUpload) => Ok(None),
            found => Ok(found?.0.multipart.map(|multipart| (key, upload, multipart))),
        }
    }
}

/// What these reads find, in their order. [`WINDOW`] of them run at a time.
fn found_in_window<'a, T: Send + 'a>(
    reads: Vec<BoxFuture<'a, Result<Option<T>, Error>>>,
) -> BoxFuture<'a, Result<Vec<T>, Error>> {
    stream::iter(reads)
        .buffered(WINDOW)
        .try_filter_map(|found| async { Ok(found) })
        .try_collect()
        .boxed()
}
