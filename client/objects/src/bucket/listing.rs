//! Lists objects and open uploads, in the order of their keys' bytes.
//!
//! Invariant 53: a listing has every object that exists throughout it, once and in order. It is no snapshot. A page continues after a
//! key, so nobody keeps anything between pages.

use bytes::Bytes;
use futures_util::FutureExt;

use super::record::{OPEN, escaped, of_open_row, open_key};
use super::{Bucket, Multipart, Object};
use crate::table::{BATCH, PAGE_ROWS, in_batches};
use crate::{Cursor, Error, Id, KEY_BYTES_MAX};

/// Least number of entries that a request asks for. Some may be surplus.
const ROWS_MIN: usize = 16;
/// Number of entries in the first request of a listing with a delimiter. They may all have one common prefix.
const FIRST_ROWS: usize = 128;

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
    keys: Vec<String>,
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
        let rest = key.strip_prefix(&self.prefix).filter(|_| !self.delimiter.is_empty())?;
        Some(&key[..self.prefix.len() + rest.find(&self.delimiter)? + self.delimiter.len()])
    }

    fn group(&self, keys: Vec<Bytes>) -> Vec<Group> {
        let mut groups: Vec<Group> = Vec::new();
        for key in keys.iter().filter_map(|key| str::from_utf8(key).ok()) {
            let prefix = self.common_prefix(key);
            match groups
                .last_mut()
                .filter(|last| prefix.is_some() && last.prefix.as_deref() == prefix)
            {
                Some(last) => last.keys.push(key.to_owned()),
                None => groups
                    .push(Group { prefix: prefix.map(str::to_owned), keys: vec![key.to_owned()] }),
            }
        }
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
        let mut cursor =
            Cursor::ascending(range.prefix.clone().into(), past(range.prefix.as_bytes()));
        match range.common_prefix(&range.after) {
            Some(prefix) => seek_past(&mut cursor, prefix.as_bytes()),
            None => cursor.from = cursor.from.max([range.after.as_bytes(), &[0]].concat().into()),
        }
        // One more than the limit shows whether a further page follows.
        let mut found: Vec<(Option<String>, Object)> = Vec::new();
        let mut rows = if range.delimiter.is_empty() { PAGE_ROWS as usize } else { FIRST_ROWS };
        while limit > 0 && found.len() <= limit && !cursor.is_finished() {
            let asked = rows.min(limit + 1 - found.len()).clamp(ROWS_MIN, PAGE_ROWS as usize);
            let mut groups =
                range.group(self.directory.next_keys(&mut cursor, asked as u32).await?).into_iter();
            // If the common prefixes are large, most entries of a page are read in vain.
            rows = if range.delimiter.is_empty() { rows } else { 4 * groups.len() };
            while found.len() <= limit && groups.len() > 0 {
                let batch = Vec::from_iter(groups.by_ref().take(limit + 1 - found.len()));
                found.extend(
                    in_batches(batch, |group| self.first_of(group).boxed())
                        .await?
                        .into_iter()
                        .flatten(),
                );
            }
            if let Some((Some(prefix), _)) = found.last() {
                seek_past(&mut cursor, prefix.as_bytes());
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
        Group { prefix, mut keys }: Group,
    ) -> Result<Option<(Option<String>, Object)>, Error> {
        // The first key nearly always has an object.
        let mut count = 1;
        while !keys.is_empty() {
            let batch = Vec::from_iter(keys.drain(..count.min(keys.len())));
            let objects =
                in_batches(batch, |key: String| async move { self.head(&key).await }.boxed())
                    .await?;
            if let Some(object) = objects.into_iter().flatten().next() {
                return Ok(Some((prefix, object)));
            }
            count = BATCH;
        }
        Ok(None)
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
        let prefix = escaped(&range.prefix);
        let mut cursor = Cursor::ascending(prefix.clone().into(), past(&prefix));
        match (range.common_prefix(&range.after), after_upload) {
            (Some(prefix), _) => seek_past(&mut cursor, &escaped(prefix)),
            (None, Some(upload)) => seek_past(&mut cursor, &open_key(&range.after, upload).sort),
            (None, None) => seek_past(&mut cursor, &[&escaped(&range.after)[..], &[0, 0]].concat()),
        }
        let mut last = None;
        while limit > 0 && !cursor.is_finished() {
            let page = self.uploads.page(&OPEN, &mut cursor, BATCH as u32).await?;
            let rows =
                Vec::from_iter(page.items.iter().filter_map(|item| of_open_row(&item.key.sort)));
            let open = in_batches(rows, |row| self.if_open(row).boxed()).await?;
            for (key, upload, multipart) in open.into_iter().flatten() {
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
                seek_past(&mut cursor, &escaped(prefix));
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

/// The least key after all that begin with a prefix; `None` if there is none.
fn past(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
}

/// Leaves out the keys that begin with a prefix, and all before them.
fn seek_past(cursor: &mut Cursor, prefix: &[u8]) {
    match past(prefix) {
        _ if cursor.is_finished() => {}
        Some(next) => cursor.from = next.max(cursor.from.clone()),
        None => cursor.finish(),
    }
}
