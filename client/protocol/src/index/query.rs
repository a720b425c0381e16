//! The requests that read an index. They name the table of the items, whose replicas and rights the index shares.

use quoit_ring::TableId;
use serde::{Deserialize, Serialize};

use crate::facts::{Blank, Describe, Facts, Part};
use crate::{Export, Page, Scan};

/// Reads a page of the entries with one partition key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryIndex {
    /// The table, and a range of the keys of entries.
    pub scan: Scan,
    /// The id of the index.
    pub index: TableId,
    /// Whether the page begins at the end of the range, as in a [`ScanDescending`](crate::ScanDescending).
    pub is_descending: bool,
    /// For a local index: whether the entries have whole values, whatever the projection is.
    pub wants_whole_values: bool,
}

impl Describe for QueryIndex {
    type Answer = IndexPage;

    fn facts(&self) -> Facts<'_> {
        self.scan.facts()
    }

    fn blank(&mut self) -> Blank<'_> {
        self.scan.blank()
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        // The keys of entries may be longer than those of items.
        self.scan.measure(&mut |_, bytes| report(Part::Other, bytes));
    }
}

/// Reads a page of one virtual node's part of a global index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportIndex {
    /// The table, the virtual node, and the key of the entry after which the page begins.
    pub export: Export,
    /// The id of the index.
    pub index: TableId,
}

impl Describe for ExportIndex {
    type Answer = IndexPage;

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

/// A page of an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPage {
    /// The entries. Each has one value, which is an [`EntryContent`](super::EntryContent) and expires with its item, and no context.
    pub page: Page,
    /// The table's lag at the node that answers, in milliseconds.
    pub lag_ms: u64,
}
