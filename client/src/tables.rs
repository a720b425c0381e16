//! Functions of [`Client`] that create, alter and drop tables.

pub(crate) mod creation;
mod levels;
mod names;
pub(crate) mod quota;
mod schema;
pub(crate) mod sizes;

use std::sync::Arc;
use std::time::Duration;

use quoit_protocol::TableChange;
use quoit_protocol::rights::AskTable;
use quoit_ring::{ClusterRecord, NodeId, TableAlteration, TableOptions};
use quoit_session::Request;

use crate::rules::Followers;
use crate::{Client, ReadError, TableChangeError, TableError};
use crate::{NewKind, NewTable};

/// How long a client waits to learn whether it lacks a role for a table that it has not found.
const ROLE_PATIENCE: Duration = Duration::from_secs(2);

impl Client {
    /// Fails if the client has no role for this name, so that its record would lack such a table. Nodes of earlier releases cannot
    /// be asked, but they show all tables.
    pub(crate) async fn check_role_in(&self, name: &str) -> Result<(), TableError> {
        let asked = self.perform(Request::new(AskTable::new(name.to_owned())));
        let outcome = self.runtime().within(ROLE_PATIENCE, asked).await.flatten();
        match outcome.and_then(Result::err).map(|error| ReadError::from_session(error, name)) {
            Some(error @ ReadError::Forbidden { .. }) => Err(TableError::Record(error)),
            _ => Ok(()),
        }
    }

    /// Creates a table. If a table with this name and these options exists, nothing changes.
    ///
    /// So a program can create its tables at each start. It goes on working after somebody has
    /// [altered](Client::alter_table) a table: the levels and the time to live may differ then, and stay as they are.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{ConflictPolicy, TableOptions};
    ///
    /// let options = TableOptions {
    ///     replication: 1,
    ///     policy: ConflictPolicy::Siblings,
    ///     ..TableOptions::default()
    /// };
    /// let record = client.create_table("shelves", options.clone()).await?;
    /// assert!(record.table("shelves").is_some());
    /// client.create_table("shelves", options).await?;
    /// # Ok(()) });
    /// ```
    pub async fn create_table(
        &self,
        name: &str,
        options: TableOptions,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.create(NewTable::new(name, NewKind::Plain, options)).await
    }

    /// Creates a table with a number of replicas for each datacenter, which replaces
    /// [`TableOptions::replication`]. If a table with this name, these options and these numbers exists, nothing changes.
    ///
    /// The datacenters of the cluster must count separately, unless there is only one. With [`Client::create_table`],
    /// a key has the same number of replicas in each datacenter, including datacenters that are added later.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{TableChangeError, TableOptions};
    ///
    /// let numbers = [("london", 3), ("paris", 2)];
    /// let made = client.create_table_in_datacenters("shelves", TableOptions::default(), numbers).await;
    /// // The cluster of this example has neither.
    /// assert!(matches!(made, Err(TableChangeError::Datacenters(_))));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TableChangeError`]. It is [`TableChangeError::Datacenters`] if a datacenter is missing, unknown or repeated.
    pub async fn create_table_in_datacenters<Name: Into<String>>(
        &self,
        name: &str,
        options: TableOptions,
        replicas: impl IntoIterator<Item = (Name, u8)>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let table = NewTable::new(name, NewKind::Plain, options);
        self.create(table.in_datacenters(self.named_numbers(replicas)?)).await
    }

    /// Deletes a table and all its data. With point-in-time recovery, the table can be [restored](Client::table_at) until its
    /// window ends, or until [`Client::purge_table`].
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// let record = client.drop_table("carts").await?;
    /// assert!(record.tables.is_empty());
    /// # Ok(()) });
    /// ```
    pub async fn drop_table(&self, name: &str) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.change_tables(name, TableChange::Drop { name: name.to_owned() }).await
    }

    /// Changes the default levels of a table, and the default time to live of its values. Requests that set a level
    /// or a time to live are not affected, and existing values keep their expiry.
    ///
    /// If R falls and R + W > N is to hold, the call first has all replicas compared, so that no read misses an earlier write. That
    /// needs all members, and the role `admin` for the whole cluster.
    ///
    /// While a member is away, a change of the time to live takes 4 s longer, and a warning in the log names the member. If that
    /// member runs but is cut off, the values that it accepts get the earlier time to live.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{DefaultTtl, Level, TableAlteration};
    ///
    /// let alteration = TableAlteration {
    ///     write_level: Some(Level::All),
    ///     ttl: Some(DefaultTtl::Milliseconds(86_400_000)),
    ///     ..TableAlteration::default()
    /// };
    /// let record = client.alter_table("carts", alteration).await?;
    /// let options = &record.table("carts").unwrap().options;
    /// assert_eq!((options.read_level, options.write_level), (Level::Quorum, Level::All));
    /// assert_eq!(options.ttl_ms, Some(86_400_000));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`TableChangeError`]. It is [`TableChangeError::Refused`] if all nodes that can be reached run a version
    /// without this function.
    pub async fn alter_table(
        &self,
        name: &str,
        alteration: TableAlteration,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let (record, unconfirmed) = self.alter_table_and_confirm(name, alteration).await?;
        for node in unconfirmed {
            tracing::warn!(table = name, %node, "a member has not confirmed the new time to live");
        }
        Ok(record)
    }

    /// As [`Client::alter_table`]. Also returns the members that have not confirmed a new time to live. If there is none,
    /// no later write gets the earlier one.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{DefaultTtl, TableAlteration};
    ///
    /// let alteration = TableAlteration { ttl: Some(DefaultTtl::Forever), ..Default::default() };
    /// let (_, unconfirmed) = client.alter_table_and_confirm("carts", alteration).await?;
    /// assert_eq!(unconfirmed, []);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// Those of [`Client::alter_table`].
    pub async fn alter_table_and_confirm(
        &self,
        name: &str,
        alteration: TableAlteration,
    ) -> Result<(Arc<ClusterRecord>, Vec<NodeId>), TableChangeError> {
        let record = self.record_for_change().await;
        if let Some(table) = record.table(name) {
            let altered = table.altered(alteration.apply(&table.options));
            altered.check(record.members.len()).map_err(TableChangeError::Options)?;
            self.prepare_levels(&record, table, &alteration).await?;
        }
        let sets_ttl = alteration.ttl.is_some();
        let record = self
            .change_tables(name, TableChange::Alter { name: name.to_owned(), alteration })
            .await?;
        if !sets_ttl {
            return Ok((record, Vec::new()));
        }
        // Once its lease has ended, a member that is paused catches up before it writes.
        let mut followers = Followers::of(self, &record);
        followers.outlast_leases(Followers::are_all).await;
        Ok((Arc::clone(&record), followers.stragglers()))
    }
}
