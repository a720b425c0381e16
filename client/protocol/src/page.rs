//! Scans and exports, which are answered in pages.

use bytes::Bytes;
use quoit_ring::{HybridTime, TableId};
use serde::{Deserialize, Serialize};

use crate::facts::{Blank, Describe, Facts, Label, Needs, Part, Repeat, Target};
use crate::{Head, Key, Sibling};

/// Reads a page of one partition key's items, ascending by sort key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// Common fields.
    pub head: Head,
    /// The partition key.
    pub partition: Bytes,
    /// First sort key, inclusive.
    pub from: Bytes,
    /// End of the sort keys, exclusive; `None` for no end.
    pub to: Option<Bytes>,
    /// Maximum number of items on the page, at least 1. The node may return fewer.
    pub limit: u32,
}

impl Describe for Scan {
    type Answer = Page;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Partition(&self.head, &self.partition),
            needs: Needs::Read(self.head.table),
            repeat: Repeat::Hedged,
            is_write: false,
            label: Some(Label::Scan),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::Key("the partition key"), self.partition.len());
        report(Part::Other, self.from.len() + self.to.as_ref().map_or(0, Bytes::len));
    }
}

/// Reads a page of the same range as a [`Scan`], but descending by sort key: the page begins with the last item before
/// `to`. The request for the next page has the sort key of [`Page::after`] as its `to`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ScanDescending(pub Scan);

impl Describe for ScanDescending {
    type Answer = Page;

    fn facts(&self) -> Facts<'_> {
        self.0.facts()
    }

    fn blank(&mut self) -> Blank<'_> {
        self.0.blank()
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        self.0.measure(report);
    }
}

/// Like a [`Scan`], but for a sample of the keys. Sort keys that are equal up to and including a delimiter are a **folder**. The page has
/// each key that is in no folder, and at least one key of each folder. Values are left out, and a key may have been deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanFolders {
    /// The range.
    pub scan: Scan,
    /// The position in a sort key from which on the delimiter is searched, and the delimiter.
    pub folders: (usize, Bytes),
}

impl Describe for ScanFolders {
    type Answer = Page;

    fn facts(&self) -> Facts<'_> {
        self.scan.facts()
    }

    fn blank(&mut self) -> Blank<'_> {
        self.scan.blank()
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        self.scan.measure(report);
        report(Part::Other, self.folders.1.len());
    }
}

/// Reads a page of one virtual node's part of a table, for exports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Common fields. The virtual node determines the part of the table.
    pub head: Head,
    /// Last key of the previous page, in the order of the store; `None` for the first page.
    pub after: Option<Key>,
    /// Maximum number of items on the page.
    pub limit: u32,
}

impl Describe for Export {
    type Answer = Page;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Vnode(&self.head),
            needs: Needs::Read(self.head.table),
            repeat: Repeat::Hedged,
            is_write: false,
            label: Some(Label::Export),
            audit: None,
        }
    }

    fn blank(&mut self) -> Blank<'_> {
        Blank::Head(&mut self.head)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::Other, self.after.as_ref().map_or(0, Key::size_bytes));
    }
}

/// Like an [`Export`], but reads only keys, and repairs no replica. So a key may be listed although its write is undecided, or has
/// reached too few replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExportKeys(pub Export);

impl Describe for ExportKeys {
    type Answer = KeyPage;

    fn facts(&self) -> Facts<'_> {
        self.0.facts()
    }

    fn blank(&mut self) -> Blank<'_> {
        self.0.blank()
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        self.0.measure(report);
    }
}

/// The answer to [`ExportKeys`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The keys that have a value, in the order of the store.
    pub keys: Vec<Key>,
    /// Last key of this page, to continue after; `None` on the last page.
    pub after: Option<Key>,
}

/// Reads a page of a run of virtual nodes, for the export of a table or a global index with few items. The answer goes on past
/// the first virtual node only if that has hardly any.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportSpan {
    /// The table, the first virtual node, and the key in it after which the page begins.
    pub export: Export,
    /// The id of a global index, if its entries are read instead of the table's items.
    pub index: Option<TableId>,
    /// The virtual node at which the run ends (excluded).
    pub end: u32,
}

impl Describe for ExportSpan {
    type Answer = Box<SpanPage>;

    fn facts(&self) -> Facts<'_> {
        self.export.facts()
    }

    fn blank(&mut self) -> Blank<'_> {
        self.export.blank()
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        self.export.measure(report);
    }
}

/// The answer to an [`ExportSpan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanPage {
    /// The items, in the order of the ring. If it has a key to continue after, this key is in the virtual node `next`.
    pub page: Page,
    /// The first virtual node that the page has not read to its end.
    pub next: u32,
    /// For an index, the table's lag at the node that answers, in milliseconds. Otherwise 0.
    pub lag_ms: u64,
}

/// One item of a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    pub key: Key,
    /// The live values, at least one.
    pub siblings: Vec<Sibling>,
    /// Context that covers these values.
    pub context: Bytes,
}

/// A page of a scan or an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The node's hybrid time.
    pub time: HybridTime,
    /// The items, in the order of the request.
    pub items: Vec<Item>,
    /// Last key of this page, to continue after; `None` on the last page.
    pub after: Option<Key>,
}
