//! How many virtual nodes an export reads at the same time.
//!
//! An export asks for each virtual node, unless most of them are empty and the nodes can skip these. It therefore keeps many requests in flight while the
//! pages are empty or small. But a caller may want only the first items of a large table, and pages take memory until they
//! are returned. Partition keys are spread evenly over the ring, so the pages so far predict the next ones. The export
//! reads about as much ahead as it has returned, within fixed limits.

use quoit_protocol::Item;

/// Maximum number of requests in flight. Many exports may share the limits of one client.
const REQUESTS_MAX: u64 = 64;
/// Number of further requests that each page allows. One empty page says little about the next ones.
const REQUESTS_PER_PAGE: u64 = 4;
/// Maximum number of items that the requests in flight are expected to bring.
const ITEMS_MAX: u64 = 4_000;
/// Size of the keys and values that the requests in flight may be expected to bring at the beginning.
const BYTES_MIN: u64 = 1 << 20;
/// Maximum size of the keys and values that the requests in flight are expected to bring.
const BYTES_MAX: u64 = 8 << 20;

/// Totals of the pages that an export has returned.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    pages: u64,
    /// Number of pages with items.
    filled_pages: u64,
    items: u64,
    bytes: u64,
}

impl ReadAhead {
    /// Counts a page.
    pub(super) fn note(&mut self, items: &[Item]) {
        let bytes = |item: &Item| {
            let values: usize = item.siblings.iter().map(|it| it.value.len()).sum();
            item.key.size_bytes() + values
        };
        self.pages += 1;
        self.filled_pages += u64::from(!items.is_empty());
        self.items += items.len() as u64;
        self.bytes += items.iter().map(bytes).sum::<usize>() as u64;
    }

    /// Whether one page had all items so far, and another had none. Then the table probably has few partition keys.
    pub(super) fn has_lone_page(&self) -> bool {
        self.filled_pages == 1 && self.pages > 1
    }

    /// Number of items so far.
    pub(super) fn items(&self) -> u64 {
        self.items
    }

    /// Number of requests that should be in flight, if each asks for `page_items` items. At least 1.
    pub(super) fn requests(&self, page_items: u32) -> usize {
        let pages_with = |wanted: u64, seen: u64| {
            wanted.saturating_mul(self.pages).checked_div(seen).unwrap_or(u64::MAX)
        };
        let by_items = pages_with(self.items.max(page_items.into()).min(ITEMS_MAX), self.items);
        let by_bytes = pages_with(self.bytes.clamp(BYTES_MIN, BYTES_MAX), self.bytes);
        let requests = by_items.min(by_bytes).min(self.pages * REQUESTS_PER_PAGE);
        usize::try_from(requests.clamp(1, REQUESTS_MAX)).expect("a small number")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of requests after `pages` pages, which have `items` items of `item_bytes` together.
    fn requests(pages: u64, items: u64, item_bytes: u64, page_items: u32) -> usize {
        ReadAhead { pages, items, bytes: items * item_bytes, filled_pages: pages }
            .requests(page_items)
    }

    #[test]
    fn empty_and_small_pages_are_soon_read_many_at_a_time() {
        assert_eq!([0, 1, 5, 25].map(|pages| requests(pages, 0, 0, 1)), [1, 4, 20, 64]);
        assert_eq!(requests(300, 3, 100, 1), 64);
        assert_eq!(requests(100, 1_000, 100, 500), 64);
    }

    #[test]
    fn no_more_is_read_ahead_than_the_caller_has_taken() {
        assert_eq!([1, 2, 3].map(|pages| requests(pages, pages * 10, 100, 10)), [1, 2, 3]);
    }

    #[test]
    fn full_or_large_pages_are_read_few_at_a_time() {
        assert_eq!(requests(1_000, 500_000, 100, 500), 8);
        assert_eq!(requests(1_000, 1_000, 1 << 20, 500), 8);
        assert_eq!(requests(1_000, 1_000, 16 << 20, 500), 1);
    }
}
