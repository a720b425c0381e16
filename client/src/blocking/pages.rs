//! The pages of a scan, for programs without `async`.

use std::sync::Arc;

use tokio::runtime::Runtime;

use crate::{Item, ReadError};

/// The pages of a scan, as an iterator; see [`crate::Pages`]. After an error it continues at the same position.
///
/// ```
/// # quoit_sandbox::with_blocking(|client| {
/// use quoit_client::ScanRange;
///
/// let diary = client.table("carts")?;
/// for day in ["1", "2", "3"] {
///     diary.replace(("alice", day), "rain")?;
/// }
/// let mut days = Vec::new();
/// for page in diary.scan("alice", ScanRange::default()) {
///     days.extend(page?.into_iter().map(|item| item.key.sort));
/// }
/// assert_eq!(days, ["1", "2", "3"]);
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct Pages {
    pub(super) pages: crate::Pages,
    pub(super) runtime: Arc<Runtime>,
}

impl Pages {
    /// Reads the range from its end; see [`crate::Pages::descending`].
    #[must_use]
    pub fn descending(self) -> Self {
        Self { pages: self.pages.descending(), ..self }
    }

    /// Sets the number of items to ask for in each request; see [`crate::Pages::page_items`].
    #[must_use]
    pub fn page_items(self, items: u32) -> Self {
        Self { pages: self.pages.page_items(items), ..self }
    }
}

impl Iterator for Pages {
    type Item = Result<Vec<Item>, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.block_on(self.pages.next()).transpose()
    }
}
