//! The progress of a scan of one partition key.

use bytes::Bytes;
use quoit_protocol::{Head, Page, Scan, ScanDescending};
use quoit_session::Request;

use super::{ScanRange, page_with_lag};
use crate::{ReadError, Table};

/// A scan in progress.
#[derive(Debug)]
pub(super) struct PartitionScan {
    partition: Bytes,
    /// The part of the range that has not been read, and what is left of the limit.
    range: ScanRange,
    pub(super) is_descending: bool,
    is_done: bool,
}

impl PartitionScan {
    pub(super) fn new(partition: Bytes, range: ScanRange) -> Self {
        let is_done = range.limit == Some(0);
        Self { partition, range, is_descending: false, is_done }
    }

    /// Returns the next page, which may be empty; `None` at the end of the range.
    pub(super) async fn next(
        &mut self,
        table: &Table,
        page_items: u32,
    ) -> Result<Option<Page>, ReadError> {
        if self.is_done {
            return Ok(None);
        }
        let range = &mut self.range;
        let left = range.limit.unwrap_or(u64::MAX);
        let scan = Scan {
            head: Head::of(table.definition().id),
            partition: self.partition.clone(),
            from: range.from.clone(),
            to: range.to.clone(),
            limit: u32::try_from(left).unwrap_or(u32::MAX).min(page_items),
        };
        let request = match self.is_descending {
            true => Request::new(ScanDescending(scan)),
            false => Request::new(scan),
        };
        let page = page_with_lag(table, &mut table.read(request)?).await?.page;
        let left = left.saturating_sub(page.items.len() as u64);
        match page.after.clone().filter(|_| left > 0) {
            Some(after) if self.is_descending => range.to = Some(after.sort),
            // The sort key with a zero byte appended is the least one after it.
            Some(after) => range.from = [&after.sort[..], &[0]].concat().into(),
            None => self.is_done = true,
        }
        range.limit = range.limit.map(|_| left);
        Ok(Some(page))
    }
}
