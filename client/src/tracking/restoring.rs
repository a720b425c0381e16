//! Restores of a table to a point in time. The nodes do the work (see `rules::restore_pass`).

use std::sync::Arc;

use quoit_ring::tracking::{RestoreState, TrackingChange};
use quoit_ring::{ClusterRecord, Table, TableOptions, WallTime};

use super::WaitError;
use super::waiting::PAUSES;
use crate::{Client, NewKind, NewTable, TableChangeError};

impl NewTable {
    /// A table that the nodes fill with the values that `source` had at a time, or at the latest possible one.
    ///
    /// It has the kind, the options, the indexes and the DynamoDB settings of the source, and its values keep their expiry. It has
    /// no feed and no point-in-time recovery. The source may be a [dropped table](Client::table_at).
    pub fn restored(name: &str, source: &Table, at: Option<WallTime>) -> Self {
        let options = TableOptions { replication: source.replicas_max(), ..source.options.clone() };
        let mut table =
            Self::like(name, source, options).in_datacenters(source.datacenters.clone());
        if let NewKind::Items { schema, .. } = &mut table.kind {
            **schema = schema.without_items();
        }
        let indexes = source
            .indexes()
            .iter()
            .map(|index| TrackingChange::CreateIndex(index.definition.clone()));
        // The restore comes first, so that the indexes get the lanes of the source.
        let restore = TrackingChange::Restore { source: source.id, at, call: (0, 0) };
        table.tracked([restore].into_iter().chain(indexes))
    }
}

impl Client {
    /// Begins to restore a table to a point in time, into a new table: see [`NewTable::restored`]. That table can be used when
    /// [`Client::wait_for_restore`] has returned. The source needs [`TrackingChange::EnableHistory`], and stays in use.
    ///
    /// # Errors
    /// See [`TableChangeError`]; [`TableChangeError::Exists`] if a table has the name `into`. The refusal of a time names the earliest
    /// and the latest possible one.
    pub async fn restore_table(
        &self,
        source: &crate::Table,
        at: Option<WallTime>,
        into: &str,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.create(NewTable::restored(into, source.definition(), at)).await
    }

    /// Waits until the restore into this table is done. There is no deadline: drop the future to stop waiting.
    ///
    /// # Errors
    /// [`WaitError::Withdrawn`] if the restore has failed, if the table was dropped, or if it does not come from a restore.
    pub async fn wait_for_restore(&self, table: &str) -> Result<(), WaitError> {
        let (mut pauses, mut awaited) = (PAUSES, None);
        loop {
            let record = self.refresh_record().await?;
            let dropped = || WaitError::Withdrawn(format!("the cluster has no table {table:?}"));
            let table = record.table(table).filter(|it| it.id == *awaited.get_or_insert(it.id));
            let table = table.ok_or_else(dropped)?;
            match (table.restore.as_ref().map(|it| &it.state), table.refusal_while_restored()) {
                (None, _) => {
                    let reason = format!("the table {:?} does not come from a restore", table.name);
                    return Err(WaitError::Withdrawn(reason));
                }
                (Some(RestoreState::Copying), _) => self.runtime().sleep(pauses.pause()).await,
                (_, Some(failure)) => return Err(WaitError::Withdrawn(failure)),
                (_, None) => {
                    self.wait_for_members(&record).await;
                    return Ok(());
                }
            }
        }
    }
}
