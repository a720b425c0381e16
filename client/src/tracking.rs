//! Change feeds, secondary indexes and point-in-time recovery: their definitions, and the functions of [`Client`] that change them.

mod replacing;
mod restoring;
mod waiting;

use std::sync::Arc;

use quoit_protocol::TableChange;
pub use quoit_protocol::feed::lag_entry;
pub use quoit_ring::tracking::{
    Feed, FeedId, FeedOptions, History, Index, IndexDefinition, IndexField, IndexKind,
    IndexProjection, Lane, LaneCount, Phase, Restore, RestoreState, Tracking, TrackingChange,
    TrackingError, Window,
};
use quoit_ring::{ClusterRecord, TableOptions};

pub use self::replacing::{ReplacingError, interim_name};
pub use self::waiting::{Awaited, SweepProgress, WaitError};
use crate::{Client, TableChangeError};
use crate::{NewKind, NewTable};

impl Client {
    /// Like [`Client::create_table`], for a table whose feed and indexes are [active](Phase::Active) from the start.
    ///
    /// # Errors
    /// See [`TableChangeError`]. It is [`TableChangeError::Refused`] if the table exists without them.
    pub async fn create_tracked_table(
        &self,
        name: &str,
        options: TableOptions,
        tracking: impl IntoIterator<Item = TrackingChange>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.create(NewTable::new(name, NewKind::Plain, options).tracked(tracking)).await
    }

    /// Like [`Client::create_tracked_table`], with a number of replicas for each datacenter, as in
    /// [`Client::create_table_in_datacenters`].
    pub async fn create_tracked_table_in_datacenters(
        &self,
        name: &str,
        options: TableOptions,
        datacenters: &[(String, u8)],
        tracking: impl IntoIterator<Item = TrackingChange>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let table = NewTable::new(name, NewKind::Plain, options).tracked(tracking);
        self.create(table.in_datacenters(self.named_numbers(datacenters.to_vec())?)).await
    }

    /// Turns the feed of a table on or off, and creates or drops its indexes. All changes take effect, or none. A new feed or index
    /// then goes through its [phases](Phase) while writes continue.
    ///
    /// # Errors
    /// See [`TableChangeError`].
    pub async fn change_tracking(
        &self,
        name: &str,
        changes: impl IntoIterator<Item = TrackingChange>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let (tracking, since) = (Vec::from_iter(changes), self.record().epoch);
        let sets_retention = tracking.iter().any(
            |change| matches!(change, TrackingChange::EnableFeed(it) if it.retention_ms.is_some()),
        );
        let change = TableChange::Track { name: name.to_owned(), tracking, since };
        let record = self.change_tables(name, change).await?;
        if let Some(table) = record.table(name).filter(|_| sets_retention) {
            self.outlast_earlier_rules(&record, table.id).await?;
        }
        Ok(record)
    }
}
