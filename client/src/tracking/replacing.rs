//! Restores of tables to a point in time in place: the nodes fill new tables, and one change of the record gives them the names.

use std::sync::Arc;
use std::time::Duration;

use quoit_protocol::schema::refusal_by_protection;
use quoit_ring::tracking::TrackingChange;
use quoit_ring::{ClusterRecord, Renaming, Table, WallTime};

use super::{Awaited, WaitError};
use crate::{Client, NewTable, TableChangeError};

/// How long the exchange waits for the point-in-time recovery of a new table. It takes longer only while a member is down.
const HISTORY_PATIENCE: Duration = Duration::from_secs(10);

/// Why [`Client::restore_in_place`] has failed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplacingError {
    /// No table was changed: a table has deletion protection. The text says what to do.
    #[error("{0}")]
    Protected(String),
    /// No table was changed: a new table could not be created.
    #[error("{0}")]
    Begin(#[source] TableChangeError),
    /// No table was changed: a new table could not be filled.
    #[error("{0}")]
    Fill(#[source] WaitError),
    /// The names were not exchanged, unless the error [is unknown](TableChangeError::is_unknown). Then either all tables are restored, or
    /// none.
    #[error("{0}")]
    Exchange(#[source] TableChangeError),
}

quoit_ring::debug_as_sentence!(ReplacingError);

impl Client {
    /// Gives tables the values that they had at one time, or at the latest possible one. All of them change at the same moment, and stay
    /// in use until then. Returns the record in which they have changed.
    ///
    /// The `sources` come from [`Client::table_at`]. Each restored table has the options, the indexes and the point-in-time recovery of
    /// its source, and a new feed if the source has one. What it replaces can be restored in turn, if that has point-in-time recovery.
    ///
    /// If the future is dropped, the new tables stay under the names `NAME.being-restored`. The next call for these tables removes them.
    ///
    /// # Errors
    /// See [`ReplacingError`].
    pub async fn restore_in_place(
        &self,
        sources: &[Table],
        at: Option<WallTime>,
    ) -> Result<Arc<ClusterRecord>, ReplacingError> {
        let record = self.refresh_record().await.map_err(|it| ReplacingError::Fill(it.into()))?;
        let holders = Vec::from_iter(sources.iter().map(|it| record.table(it.role_name())));
        if let Some(refusal) = holders.iter().flatten().find_map(|it| refusal_by_protection(it)) {
            return Err(ReplacingError::Protected(refusal));
        }
        let mut filled = Vec::new();
        let outcome = async {
            self.fill(sources, at, &mut filled).await?;
            let renaming = |((table, source), holder): ((&Table, &Table), &Option<&Table>)| {
                let renaming = Renaming::new(table, source.full_name());
                holder.iter().fold(renaming, |renaming, holder| renaming.replacing(holder))
            };
            let renamings = Vec::from_iter(filled.iter().zip(sources).zip(&holders).map(renaming));
            self.rename_tables(renamings).await.map_err(ReplacingError::Exchange)
        };
        let outcome = outcome.await;
        for table in filled.iter().filter(|_| outcome.is_err()) {
            // The nodes refuse this if an exchange with an unknown outcome has given the table another name. What stays for other
            // reasons is removed by the next call.
            let _ = self.purge_exactly(table).await;
        }
        outcome
    }

    /// Has the nodes fill a new table for each source, and adds each to `filled` as soon as it exists.
    async fn fill(
        &self,
        sources: &[Table],
        mut at: Option<WallTime>,
        filled: &mut Vec<Table>,
    ) -> Result<(), ReplacingError> {
        let is_history = |it: &TrackingChange| matches!(it, TrackingChange::EnableHistory { .. });
        for source in sources {
            let name = interim_name(source.role_name());
            if let Some(leftover) = self.record().table(&name).filter(|it| it.restore.is_some()) {
                self.purge_exactly(leftover).await.map_err(ReplacingError::Begin)?;
            }
            let mut table = NewTable::restored(&name, source, at);
            let feed = source.tracking_changes().into_iter();
            // The feed comes first, because it fixes the number of lanes.
            table
                .tracking
                .splice(..0, feed.filter(|it| matches!(it, TrackingChange::EnableFeed(_))));
            let record = self.create(table).await.map_err(ReplacingError::Begin)?;
            let table = record.table(&name).ok_or_else(|| {
                ReplacingError::Begin(TableChangeError::UnknownTable { table: name.clone() })
            })?;
            // Transactions are whole only if all tables go to the same time.
            at = table.restore.as_ref().map(|restore| restore.at);
            filled.push(table.clone());
        }
        for (table, source) in filled.iter().zip(sources) {
            self.wait_for_restore(&table.name).await.map_err(ReplacingError::Fill)?;
            let history = source.tracking_changes().into_iter().filter(is_history);
            self.change_tracking(&table.name, history).await.map_err(ReplacingError::Begin)?;
        }
        let are_active = async {
            for table in filled.iter() {
                self.wait_for(&table.name, Awaited::History, drop).await?;
            }
            Ok(())
        };
        let waited = self.runtime().within(HISTORY_PATIENCE, are_active).await;
        waited.unwrap_or(Ok(())).map_err(ReplacingError::Fill)
    }
}

/// The name of the table that is being filled for a name. It is the same each time, so that a later call finds what an earlier one has left.
#[doc(hidden)]
pub fn interim_name(name: &str) -> String {
    Table::interim_name(name)
}
