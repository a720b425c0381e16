//! The events of a feed, for programs without `async`.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::Table;
use crate::feed::{Cursor, Event, Scope, Start, WatchError};

/// The events of a table, as an iterator; see [`crate::feed::Watch`]. It ends with the feed. After an error it continues at the
/// same position.
#[derive(Debug)]
pub struct Watch {
    watch: crate::feed::Watch,
    runtime: Arc<Runtime>,
}

impl Table {
    /// Opens a watch of the table's feed; see [`crate::Table::watch`].
    ///
    /// # Errors
    /// See [`WatchError`].
    pub fn watch(&self, scope: Scope, start: Start) -> Result<Watch, WatchError> {
        let watch = self.runtime.block_on(self.table.watch(scope, start))?;
        Ok(Watch { watch, runtime: Arc::clone(&self.runtime) })
    }
}

impl Watch {
    /// Sets how long reads may fail before that is reported; see [`crate::feed::Watch::patience`].
    #[must_use]
    pub fn patience(self, patience: Duration) -> Self {
        Self { watch: self.watch.patience(patience), ..self }
    }

    /// The position after the last event that was returned; see [`crate::feed::Watch::cursor`].
    pub fn cursor(&self) -> Cursor {
        self.watch.cursor()
    }

    /// Waits for the next event; `None` if there is none within this time.
    ///
    /// # Errors
    /// See [`WatchError`].
    pub fn next_within(&mut self, time: Duration) -> Result<Option<Event>, WatchError> {
        let next = async { tokio::time::timeout(time, self.watch.next()).await };
        self.runtime.block_on(next).ok().transpose()
    }
}

impl Iterator for Watch {
    type Item = Result<Event, WatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.runtime.block_on(self.watch.next()) {
            Err(WatchError::FeedEnded) => None,
            result => Some(result),
        }
    }
}
