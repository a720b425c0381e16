//! The client library for programs without `async`: each call blocks until its answer arrives.
//!
//! A [`Client`] has a small tokio runtime, whose single thread maintains the connections. Handles may be shared
//! between threads, whose requests are then in flight at the same time. Do not call these functions inside an async
//! runtime: they would block it, and panic like tokio's `block_on`.
//!
//! ```
//! use quoit_client::{ClientBuilder, Context, blocking};
//!
//! # let _cluster = quoit_sandbox::Cluster::start();
//! let client = blocking::connect(ClientBuilder::from_directory("../quoit/quoit-data/client")?)?;
//! let carts = client.table("carts")?;
//! carts.put("alice", "3 apples", &Context::none())?;
//! assert_eq!(carts.get("alice")?.single().unwrap().bytes, "3 apples");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod index;
mod pages;
mod transaction;
mod watch;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::{Builder, Runtime};

pub use self::index::{Index, IndexPages};
pub use self::pages::Pages;
pub use self::transaction::Transaction;
pub use self::watch::Watch;
use crate::{
    Change, ChangeId, Changed, ClientBuilder, ConditionError, ConnectError, Context, IntoKey,
    KeyAction, KeyCondition, KeyPart, Profile, ReadError, Reading, ScanRange, TableError,
    UpdateError, Updated, Value, WriteError, Written,
};

/// Why a blocking client could not be created.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum BlockingError {
    /// The thread for the connections could not be started.
    #[error("the thread that keeps the connections cannot be started")]
    Thread(#[source] io::Error),
    /// The client could not connect.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

/// Connects to the cluster, and returns once the client knows the cluster record.
///
/// ```
/// # let _cluster = quoit_sandbox::Cluster::start();
/// use quoit_client::{ClientBuilder, NodeId, blocking};
///
/// let client = blocking::connect(ClientBuilder::from_directory("../quoit/quoit-data/client")?)?;
/// assert_eq!(client.inner().record().members[0].id, NodeId(1));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// See [`BlockingError`] and [`ClientBuilder::connect`].
pub fn connect(builder: ClientBuilder) -> Result<Client, BlockingError> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("quoit-client")
        .enable_all()
        .build()
        .map_err(BlockingError::Thread)?;
    let client = runtime.block_on(builder.connect())?;
    Ok(Client { client, runtime: Arc::new(runtime) })
}

/// A connection to a cluster; see [`crate::Client`]. Cheap to clone.
///
/// ```
/// # quoit_sandbox::with_blocking(|client| {
/// let carts = client.table("carts")?;
/// let writers = ["alice", "bob"].map(|name| {
///     let carts = carts.clone();
///     std::thread::spawn(move || carts.replace(name, "3 apples"))
/// });
/// for writer in writers {
///     assert_eq!(writer.join().unwrap()?.acknowledged, 1);
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    client: crate::Client,
    runtime: Arc<Runtime>,
}

impl Client {
    /// Returns a handle for a table; see [`crate::Client::table`].
    ///
    /// # Errors
    /// See [`TableError`].
    pub fn table(&self, name: &str) -> Result<Table, TableError> {
        let table = self.runtime.block_on(self.client.table(name))?;
        Ok(Table { table, runtime: Arc::clone(&self.runtime) })
    }

    /// The async client. [`Client::wait`] waits for its futures.
    pub fn inner(&self) -> &crate::Client {
        &self.client
    }

    /// Waits for a future of the async library, for functions that this module lacks.
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// use quoit_client::NodeId;
    ///
    /// let status = client.wait(client.inner().status(NodeId(1)))?;
    /// assert_eq!(status.boot_count, 1);
    /// # Ok(()) });
    /// ```
    pub fn wait<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    /// Closes the connections; see [`crate::Client::close`].
    pub fn close(self) {
        self.runtime.block_on(self.client.close());
    }
}

/// A handle for a table; see [`crate::Table`]. Cheap to clone.
///
/// ```
/// # quoit_sandbox::with_blocking(|client| {
/// let carts = client.table("carts")?;
/// let written = carts.replace("alice", "3 apples")?;
/// carts.delete("alice", &written.context)?;
/// assert!(carts.get("alice")?.is_absent());
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct Table {
    table: crate::Table,
    runtime: Arc<Runtime>,
}

impl Table {
    /// Returns a handle that uses this profile; see [`crate::Table::with_profile`].
    pub fn with_profile(&self, profile: &Profile) -> Self {
        Self { table: self.table.with_profile(profile), runtime: Arc::clone(&self.runtime) }
    }

    /// Returns a handle whose next change repeats an earlier one; see [`crate::Table::repeating`].
    pub fn repeating(self, id: ChangeId) -> Self {
        Self { table: self.table.repeating(id), ..self }
    }

    /// The handle of the async library.
    pub fn inner(&self) -> &crate::Table {
        &self.table
    }

    /// Reads a key; see [`crate::Table::get`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// let carts = client.table("carts")?;
    /// carts.replace("alice", "3 apples")?;
    /// assert_eq!(carts.get("alice")?.single().unwrap().bytes, "3 apples");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn get(&self, key: impl IntoKey) -> Result<Reading, ReadError> {
        self.runtime.block_on(self.table.get(key))
    }

    /// Edits an item in a table with a schema; see [`crate::Table::edit`].
    ///
    /// # Errors
    /// See [`EditError`](crate::EditError).
    pub fn edit(
        &self,
        key: impl IntoKey,
        edit: &crate::Edit,
    ) -> Result<crate::Edited, crate::EditError> {
        self.runtime.block_on(self.table.edit(key, edit))
    }

    /// Reads many keys at once; see [`crate::Table::get_many`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// let carts = client.table("carts")?;
    /// carts.replace("alice", "3 apples")?;
    /// let readings: Result<Vec<_>, _> = carts.get_many(["alice", "bob"]).into_iter().collect();
    /// assert_eq!(readings?.iter().map(|it| it.siblings.len()).collect::<Vec<_>>(), [1, 0]);
    /// # Ok(()) });
    /// ```
    pub fn get_many<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Vec<Result<Reading, ReadError>> {
        self.runtime.block_on(self.table.get_many(keys))
    }

    /// Writes a value that replaces what `context` covers; see [`crate::Table::put`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// use quoit_client::Context;
    ///
    /// let carts = client.table("carts")?;
    /// let written = carts.put("alice", "3 apples", &Context::none())?;
    /// carts.put("alice", "2 apples", &written.context)?;
    /// assert_eq!(carts.get("alice")?.single().unwrap().bytes, "2 apples");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn put(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, WriteError> {
        self.runtime.block_on(self.table.put(key, value, context))
    }

    /// Writes many keys at once; see [`crate::Table::put_many`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// use quoit_client::Context;
    ///
    /// let carts = client.table("carts")?;
    /// let writes = ["alice", "bob"].map(|name| (name, "3 apples", Context::none()));
    /// assert!(carts.put_many(writes).iter().all(Result::is_ok));
    /// # Ok(()) });
    /// ```
    pub fn put_many<K: IntoKey, V: Into<Bytes>>(
        &self,
        writes: impl IntoIterator<Item = (K, V, Context)>,
    ) -> Vec<Result<Written, WriteError>> {
        self.runtime.block_on(self.table.put_many(writes))
    }

    /// Deletes what `context` covers; see [`crate::Table::delete`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// let carts = client.table("carts")?;
    /// carts.replace("alice", "3 apples")?;
    /// carts.delete("alice", &carts.get("alice")?.context)?;
    /// assert!(carts.get("alice")?.is_absent());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn delete(&self, key: impl IntoKey, context: &Context) -> Result<Written, WriteError> {
        self.runtime.block_on(self.table.delete(key, context))
    }

    /// Deletes all items of a partition key; see [`crate::Table::delete_partition`].
    ///
    /// # Errors
    /// See [`crate::DeletePartitionError`].
    pub fn delete_partition(
        &self,
        partition: impl KeyPart,
    ) -> Result<u64, crate::DeletePartitionError> {
        self.runtime.block_on(self.table.delete_partition(partition))
    }

    /// Writes a value that replaces all current ones; see [`crate::Table::replace`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// let carts = client.table("carts")?;
    /// carts.replace("alice", "3 apples")?;
    /// carts.replace("alice", "2 apples")?;
    /// assert_eq!(carts.get("alice")?.single().unwrap().bytes, "2 apples");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn replace(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
    ) -> Result<Written, WriteError> {
        self.runtime.block_on(self.table.replace(key, value))
    }

    /// Writes a value if the key has none; see [`crate::Table::put_if_absent`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// use quoit_client::{ConditionError, ConflictPolicy, TableOptions};
    ///
    /// let options = TableOptions { replication: 1, policy: ConflictPolicy::Register, ..TableOptions::default() };
    /// client.wait(client.inner().create_table("registers", options))?;
    /// let names = client.table("registers")?;
    /// names.put_if_absent("alice", "account 17")?;
    /// let late = names.put_if_absent("alice", "account 18");
    /// assert!(matches!(late, Err(ConditionError::NotMet(_))));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn put_if_absent(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
    ) -> Result<Written, ConditionError> {
        self.runtime.block_on(self.table.put_if_absent(key, value))
    }

    /// Writes a value if the key has not changed since it was read; see [`crate::Table::put_if_context`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// use quoit_client::{ConditionError, ConflictPolicy, TableOptions};
    ///
    /// let options = TableOptions { replication: 1, policy: ConflictPolicy::Register, ..TableOptions::default() };
    /// client.wait(client.inner().create_table("registers", options))?;
    /// let carts = client.table("registers")?;
    /// let empty = carts.get("alice")?.context;
    /// carts.put_if_context("alice", "3 apples", &empty)?;
    /// let late = carts.put_if_context("alice", "3 pears", &empty);
    /// assert!(matches!(late, Err(ConditionError::NotMet(_))));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn put_if_context(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, ConditionError> {
        self.runtime.block_on(self.table.put_if_context(key, value, context))
    }

    /// Writes a value if the key has exactly the value `expected`; see [`crate::Table::put_if_value`].
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn put_if_value(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
        expected: impl Into<Bytes>,
    ) -> Result<Written, ConditionError> {
        self.runtime.block_on(self.table.put_if_value(key, value, expected))
    }

    /// Deletes a key if it has exactly the value `expected`; see [`crate::Table::delete_if_value`].
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn delete_if_value(
        &self,
        key: impl IntoKey,
        expected: impl Into<Bytes>,
    ) -> Result<Written, ConditionError> {
        self.runtime.block_on(self.table.delete_if_value(key, expected))
    }

    /// Deletes a key if it has not changed since it was read; see [`crate::Table::delete_if_context`].
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn delete_if_context(
        &self,
        key: impl IntoKey,
        context: &Context,
    ) -> Result<Written, ConditionError> {
        self.runtime.block_on(self.table.delete_if_context(key, context))
    }

    /// Adds a number to the value of a key, and returns the sum; see [`crate::Table::add`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// use quoit_client::{ConflictPolicy, TableOptions};
    ///
    /// let policy = ConflictPolicy::Register;
    /// let options = TableOptions { policy, replication: 1, ..TableOptions::default() };
    /// client.wait(client.inner().create_table("counters", options))?;
    /// let counters = client.table("counters")?;
    /// assert_eq!(counters.add("visits", 2)?, 2);
    /// counters.put_if_value("visits", "0", "2")?;
    /// assert_eq!(counters.add("visits", 1)?, 1);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn add(&self, key: impl IntoKey, amount: i64) -> Result<i64, ConditionError> {
        self.runtime.block_on(self.table.add(key, amount))
    }

    /// Adds a number, and lets a new sum expire; see [`crate::Table::add_expiring`].
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn add_expiring(
        &self,
        key: impl IntoKey,
        amount: i64,
        ttl: std::time::Duration,
    ) -> Result<i64, ConditionError> {
        self.runtime.block_on(self.table.add_expiring(key, amount, ttl))
    }

    /// Changes a key if a condition is true; see [`crate::Table::change`].
    ///
    /// # Errors
    /// See [`ConditionError`].
    pub fn change(
        &self,
        key: impl IntoKey,
        condition: KeyCondition,
        action: KeyAction,
    ) -> Result<Changed, ConditionError> {
        self.runtime.block_on(self.table.change(key, condition, action))
    }

    /// Reads, changes and writes a key; see [`crate::Table::update`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// let carts = client.table("carts")?;
    /// for _ in 0..3 {
    ///     carts.update("alice", |siblings| match siblings {
    ///         [] => "1".into(),
    ///         [first, ..] => [&first.bytes[..], b"1"].concat().into(),
    ///     })?;
    /// }
    /// assert_eq!(carts.get("alice")?.single().unwrap().bytes, "111");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// See [`UpdateError`].
    pub fn update(
        &self,
        key: impl IntoKey,
        change: impl FnMut(&[Value]) -> Change,
    ) -> Result<Updated, UpdateError> {
        self.runtime.block_on(self.table.update(key, change))
    }

    /// Reads the items of a partition key, ascending by sort key, page by page; see [`crate::Table::scan`].
    ///
    /// ```
    /// # quoit_sandbox::with_blocking(|client| {
    /// use quoit_client::ScanRange;
    ///
    /// let diary = client.table("carts")?;
    /// diary.replace(("alice", "monday"), "rain")?;
    /// let page = diary.scan("alice", ScanRange::default()).next().unwrap()?;
    /// assert_eq!(page[0].key.sort, "monday");
    /// # Ok(()) });
    /// ```
    pub fn scan(&self, partition: impl KeyPart, range: ScanRange) -> Pages {
        Pages { pages: self.table.scan(partition, range), runtime: Arc::clone(&self.runtime) }
    }

    /// Reads the keys of an ordered table in order; see [`crate::Table::range`].
    pub fn range(&self, range: ScanRange) -> Pages {
        Pages { pages: self.table.range(range), runtime: Arc::clone(&self.runtime) }
    }
}
