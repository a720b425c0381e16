//! Functions of [`Client`] that move the names of tables, and that deal with dropped tables which can still be restored.

use std::sync::Arc;
use std::time::Duration;

use quoit_protocol::TableChange;
use quoit_protocol::kept::AskKeptTables;
use quoit_ring::{ClusterRecord, Renaming, Table as Definition, TableSchema};

use crate::rules::Followers;
use crate::{Client, FailureCode, OperationError, ReadError, TableChangeError, Trail, WallTime};

/// How often a truncation is sent if other changes keep replacing its table first.
const TRUNCATIONS_MAX: usize = 4;
/// How long the members have to answer before a table is replaced.
const REACH_PATIENCE: Duration = Duration::from_secs(3);
/// How long most replicas of each key may take to follow the record that has replaced a table.
const FOLLOWERS_PATIENCE: Duration = Duration::from_secs(10);

impl Client {
    /// Gives a table a name that no table has. Its data, options, feed and indexes stay. Roles stay with the names, so the caller
    /// must be an administrator of both.
    ///
    /// A handle for the former name goes on with the renamed table until another table gets that name.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// let carts = client.table("carts").await?;
    /// client.rename_table("carts", "baskets").await?;
    /// carts.replace("alice", "3 apples").await?;
    /// assert!(!client.table("baskets").await?.get("alice").await?.is_absent());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TableChangeError`].
    pub async fn rename_table(
        &self,
        name: &str,
        to: &str,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let record = self.record_for_change().await;
        let unknown = || TableChangeError::UnknownTable { table: name.to_owned() };
        self.rename_tables([Renaming::new(record.table(name).ok_or_else(unknown)?, to)]).await
    }

    /// Gives several names at one moment, and drops the tables that are [replaced](Renaming::replacing). All of it takes effect, or
    /// nothing. After an unknown outcome, call it again with the same renamings.
    ///
    /// Handles follow their names. A watch of a replaced table ends with an error, because the new table has another feed.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::Renaming;
    ///
    /// let carts = client.table("carts").await?;
    /// client.create_table("next", carts.definition().options.clone()).await?;
    /// let next = client.table("next").await?;
    /// next.replace("alice", "2 pears").await?;
    /// client.rename_tables([Renaming::new(next.definition(), "carts").replacing(carts.definition())]).await?;
    /// assert_eq!(carts.get("alice").await?.single().unwrap().bytes, "2 pears");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TableChangeError`].
    pub async fn rename_tables(
        &self,
        renamings: impl IntoIterator<Item = Renaming>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let (renamings, before) = (Vec::from_iter(renamings), self.record());
        let Some(first) = renamings.first().map(|first| first.from.clone()) else {
            return Ok(self.record());
        };
        let doomed =
            Vec::from_iter(renamings.iter().filter_map(|it| before.table_by_id(it.replaces?)));
        self.check_reach(&doomed).await?;
        let change = TableChange::Rename { renamings, since: before.epoch };
        self.outlast_former_names(self.change_tables(&first, change).await?, &doomed).await
    }

    /// Deletes all keys of a table at one moment. An empty table with the same options, indexes and quota takes its place, and handles
    /// follow. A feed begins anew, so watches end with an error. With point-in-time recovery, the former data can still be restored.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// let carts = client.table("carts").await?;
    /// carts.replace("alice", "3 apples").await?;
    /// client.truncate_table("carts").await?;
    /// assert!(carts.get("alice").await?.is_absent());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TableChangeError`].
    pub async fn truncate_table(&self, name: &str) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let before = self.record_for_change().await;
        let doomed = Vec::from_iter(before.table(name));
        self.check_reach(&doomed).await?;
        let mut tries = 1;
        let record = loop {
            let change =
                TableChange::Truncate { name: name.to_owned(), since: self.record().epoch };
            match self.change_tables(name, change).await {
                // The node was behind, and has taken the name for that of an earlier table.
                Err(TableChangeError::UnknownTable { .. })
                    if tries < TRUNCATIONS_MAX
                        && self.record_for_change().await.table(name).is_some() =>
                {
                    tries += 1;
                }
                outcome => break outcome?,
            }
        };
        self.outlast_former_names(record, &doomed).await
    }

    /// Deletes for good the table with this name, and all dropped ones that had this name and could still be restored.
    ///
    /// # Errors
    /// See [`TableChangeError`]. It is [`TableChangeError::UnknownTable`] if there is neither.
    pub async fn purge_table(&self, name: &str) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let record = self.record_for_change().await;
        let dropped = self.kept_tables().await.ok_or(TableChangeError::Closed)?;
        let dropped = dropped.map_err(|error| TableChangeError::from_session(error, name))?;
        // The table in use comes first: if it is protected, nothing is purged.
        let doomed = record.table(name).into_iter().chain(&dropped);
        let mut outcome = Err(TableChangeError::UnknownTable { table: name.to_owned() });
        for table in doomed.filter(|table| table.role_name() == name) {
            outcome = Ok(self.purge_exactly(table).await?);
        }
        outcome
    }

    /// Deletes this table for good, and never a later one with its name. If the table is gone, nothing changes.
    #[doc(hidden)]
    pub async fn purge_exactly(
        &self,
        table: &Definition,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let name = table.role_name();
        self.change_tables(name, TableChange::Purge { name: name.to_owned(), table: table.id })
            .await
    }

    /// The dropped, truncated and replaced tables that can still be [restored](Client::restore_table), as far as this client may read
    /// them. Each has its former [name](Definition::full_name), and the [end](Definition::kept_until) of its window.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn dropped_tables(&self) -> Result<Vec<Definition>, ReadError> {
        let outcome = self.kept_tables().await.ok_or(ReadError::Closed)?;
        outcome.map_err(|error| ReadError::from_session(error, ""))
    }

    /// The table that had this name at a time, also if it was dropped, truncated or replaced since. Without a time, or if it is a
    /// later one, this is the table that has had the name last. `None` if no table with the name is left.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn table_at(
        &self,
        name: &str,
        at: Option<WallTime>,
    ) -> Result<Option<Definition>, ReadError> {
        let (name, record) = (TableSchema::table_name(name), self.refresh_record().await?);
        let mut dropped = self.dropped_tables().await?;
        dropped.retain(|table| table.role_name() == name);
        dropped.sort_by_key(|table| table.dropped);
        let of_then = dropped.iter().find(|table| at.is_some() && at < table.dropped);
        Ok(of_then.or(record.table(&name)).or(dropped.last()).cloned())
    }

    async fn kept_tables(&self) -> Option<Result<Vec<Definition>, OperationError>> {
        Some(match self.ask(None, AskKeptTables { since: self.record().epoch }).await? {
            Ok(answer) => Ok(answer.tables),
            // No table is kept before all members are upgraded.
            Err(OperationError::Refused { failure, .. })
                if failure.code == FailureCode::Protocol =>
            {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        })
    }

    /// The newest record that can be had. If no node answers, the change itself reports that.
    pub(super) async fn record_for_change(&self) -> Arc<ClusterRecord> {
        self.refresh_record().await.unwrap_or_else(|_| self.record())
    }

    /// Refuses to replace tables while the members that cannot be reached are a majority of some key. If they are only cut off, they
    /// would go on acknowledging writes to the former table.
    async fn check_reach(&self, doomed: &[&Definition]) -> Result<(), TableChangeError> {
        let record = self.record();
        let mut followers = Followers::of(self, &record);
        if followers.wait(REACH_PATIENCE, |it| prevail(it, &record, doomed)).await {
            return Ok(());
        }
        let away =
            Vec::from_iter(followers.stragglers().iter().map(ToString::to_string)).join(", ");
        let message = format!(
            "most replicas of some keys cannot be reached ({away}), and could go on serving the former table: start these nodes, or remove them"
        );
        Err(TableChangeError::Refused {
            code: FailureCode::Unavailable,
            message,
            trail: Trail::default(),
        })
    }

    /// Waits until no majority serves the `doomed` tables, and until the other members follow the record too or have lost their leases.
    /// From then on, no request that begins reaches a table by a name that it has lost.
    async fn outlast_former_names(
        &self,
        record: Arc<ClusterRecord>,
        doomed: &[&Definition],
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let mut followers = Followers::of(self, &record);
        if !followers.wait(FOLLOWERS_PATIENCE, |it| prevail(it, &record, doomed)).await {
            return Err(TableChangeError::Unknown { trail: Trail::default() });
        }
        followers.outlast_leases(Followers::are_all).await;
        drop(followers);
        Ok(record)
    }
}

/// Whether the members that are not known to follow are no majority of any key in these tables.
fn prevail(followers: &Followers<'_>, record: &ClusterRecord, tables: &[&Definition]) -> bool {
    let prevail_in =
        |table| record.vnodes.all().all(|it| followers.prevail_among_replicas(table, it));
    followers.are_all() || tables.iter().copied().all(prevail_in)
}
