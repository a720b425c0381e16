//! Ordered tables: connects the protocols of `quoit-objects` to the driver, and to the functions of [`Table`].

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use quoit_objects::{
    Answered, Cluster, Coder, Counts, Cursor, Directory, Error, Failed, Tuning, Worker,
};
use quoit_protocol::change::{ChangeId, Changed, KeyAction, KeyCondition};
use quoit_protocol::{ClientRequest, FailureCode, Item, Key, Page, TableChange};
use quoit_ring::tracking::TrackingChange;
use quoit_ring::{ClusterRecord, HybridTime, Level, TableId, TableOptions};
use quoit_session::{OperationError, Request, Trail, own_refusal};

use crate::TableKind;
use crate::client::DriverHandle;
use crate::table::change::ChangeFailure;
use crate::{
    Client, Pages, Profile, ReadError, ScanRange, Service, Table, TableChangeError, Throttling,
    WriteError,
};
use crate::{NewKind, NewTable};

/// Number of virtual nodes that [`Table::tidy`] examines at the same time.
const TIDIED_AT_ONCE: usize = 8;

/// The driver of a client, with the settings of one handle.
#[derive(Debug)]
struct Connection {
    driver: Arc<DriverHandle>,
    profile: Profile,
}

impl Client {
    /// Creates an **ordered table**: a `register` table whose keys can be read in order, with [`Table::range`]. If one with this name
    /// and these options exists, nothing changes. The policy in `options` is ignored.
    ///
    /// Only the keys are ordered; the values are spread over the ring as in any table. So gets and plain overwrites cost the
    /// same. The creation of a key takes four requests, each with the whole timeout, and a write with a context three. Keys have up to 1,024 bytes, and no sort key. A transaction cannot create keys.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{ScanRange, TableOptions};
    ///
    /// let options = TableOptions { replication: 1, ..TableOptions::default() };
    /// client.create_ordered_table("words", options, &[], []).await?;
    /// let words = client.table("words").await?;
    /// for word in ["pear", "apple", "quince", "fig"] {
    ///     words.replace(word, "a fruit").await?;
    /// }
    /// let range = ScanRange { from: "b".into(), to: Some("q".into()), limit: None };
    /// let items = words.range(range).collect().await?;
    /// assert_eq!(Vec::from_iter(items.iter().map(|it| &it.key.partition)), ["fig", "pear"]);
    /// # Ok(()) });
    /// ```
    ///
    /// `datacenters` are as in [`Client::create_table_in_datacenters`], and `tracking` as in [`Client::create_tracked_table`]. Both may
    /// be empty.
    ///
    /// # Errors
    /// See [`TableChangeError`]. The first ordered table of a cluster needs all members connected and upgraded.
    pub async fn create_ordered_table(
        &self,
        name: &str,
        options: TableOptions,
        datacenters: &[(String, u8)],
        tracking: impl IntoIterator<Item = TrackingChange>,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let table = NewTable::new(name, NewKind::Ordered, options);
        self.create(table.in_datacenters(datacenters).tracked(tracking)).await
    }

    /// Creates a table for `quoit-volumes`, unless it exists with these options.
    #[doc(hidden)]
    pub async fn create_table_for_volumes(
        &self,
        name: &str,
        options: TableOptions,
        datacenters: &[(String, u8)],
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.create(NewTable::new(name, NewKind::Volumes, options).in_datacenters(datacenters))
            .await
    }

    /// A coder for all buckets with an erasure code. For nodes.
    #[doc(hidden)]
    pub fn coder(&self, counts: Arc<Counts>) -> Coder {
        let connection = Connection {
            driver: Arc::clone(&self.driver),
            profile: self.driver.profile.clone().throttling(Throttling::Exempt),
        };
        let limits = self.limits();
        let runtime = Arc::clone(&self.driver.runtime);
        Coder::new(Arc::new(connection), move |table| runtime.tuning(table, &limits), counts)
    }

    /// Drops this table, and never a later one with its name. For the workers of nodes.
    #[doc(hidden)]
    pub async fn drop_exactly(
        &self,
        table: &quoit_ring::Table,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        self.change_tables(
            &table.name,
            TableChange::DropExactly { name: table.name.clone(), table: table.id },
        )
        .await
    }
}

impl Table {
    /// Reads the keys of an [ordered table](Client::create_ordered_table) in the order of their bytes, with their values. See also
    /// [`Pages::descending`].
    ///
    /// Each key that has a value throughout the scan is returned, once. The scan is no snapshot, and costs a get for each key. In a
    /// table that is not ordered, [`Pages::next`] fails.
    pub fn range(&self, range: ScanRange) -> Pages {
        Pages::ordered(self.clone(), range)
    }

    /// Does at once what the nodes do for an ordered table or a bucket within a week: writes the entries of its directory that the
    /// cluster has lost, and deletes what nothing needs. Chunks still wait for their grace period. Returns what was done.
    ///
    /// # Errors
    /// The first error of a request, after all else was done. To call this again does no harm.
    pub async fn tidy(&self) -> Result<Arc<Counts>, Error> {
        let (counts, record) = (Arc::<Counts>::default(), self.driver.record());
        let mut worker =
            self.worker(Arc::clone(&counts)).ok_or_else(|| Error::Invalid(self.not_ordered()))?;
        let of_tick = worker.tick(&record).await;
        let examinations =
            Vec::from_iter(record.vnodes.all().map(|vnode| worker.examine(vnode, &record)));
        let outcomes: Vec<_> =
            stream::iter(examinations).buffer_unordered(TIDIED_AT_ONCE).collect().await;
        of_tick.and(outcomes.into_iter().collect::<Result<(), _>>())?;
        Ok(counts)
    }

    /// The worker of an ordered table or a bucket. For nodes.
    #[doc(hidden)]
    pub fn worker(&self, counts: Arc<Counts>) -> Option<Worker> {
        self.definition
            .facts()
            .has_directory
            .then(|| Worker::new(self.directory(), &self.present().definition, counts))
    }

    /// Whether the writes of this handle must keep a directory. Those to a bucket go straight to the nodes, which refuse them.
    pub(crate) fn keeps_directory(&self) -> bool {
        self.definition.kind() == TableKind::Ordered
    }

    pub(crate) fn not_ordered(&self) -> String {
        format!(
            "the table {} is not ordered: create one with `quoit tables create --ordered`",
            self.name()
        )
    }

    /// The cluster with the settings of this handle, for protocols that run in clients.
    #[doc(hidden)]
    pub fn cluster(&self) -> Arc<dyn Cluster> {
        Arc::new(Connection { driver: Arc::clone(&self.driver), profile: self.profile.clone() })
    }

    /// The sizes and periods of this table's protocols.
    #[doc(hidden)]
    pub fn tuning(&self) -> Tuning {
        self.driver.runtime.tuning(&self.definition, &Client::of_table(self).limits())
    }

    pub(crate) fn directory(&self) -> Directory {
        self.directory_of(self.present_id())
    }

    fn directory_of(&self, id: TableId) -> Directory {
        let record = self.driver.record();
        let mut views = self.driver.views.lock().unwrap_or_else(PoisonError::into_inner);
        if !views.contains_key(&id) {
            views.retain(|table, _| record.table_by_id(*table).is_some());
        }
        Directory::new(self.cluster(), id, self.tuning(), views.entry(id).or_default().clone())
    }

    /// Changes a key of an ordered table.
    pub(crate) async fn change_ordered(
        &self,
        key: Key,
        condition: KeyCondition,
        action: KeyAction,
        repeats: Option<ChangeId>,
    ) -> Result<(Box<Changed>, Service), ChangeFailure> {
        let began = self.driver.runtime.now();
        let outcome = loop {
            let id = self.present_id();
            let directory = self.directory_of(id);
            let outcome =
                directory.change(key.clone(), condition.clone(), action.clone(), repeats).await;
            let may_follow = || match &outcome {
                // Any other successor may be a copy that has the effect of the change.
                Err(Error::Unknown { .. }) => {
                    repeats.is_none() && self.present().definition.is_truncation
                }
                _ => true,
            };
            if outcome.is_ok() || !self.is_replaced(id) || !may_follow() {
                break outcome;
            }
        };
        match outcome {
            Ok(Answered { answer, service }) => {
                Ok((answer, Service::new(service, Level::Quorum, self.driver.runtime.since(began))))
            }
            Err(error) => {
                let id = match &error {
                    Error::Unknown { change, .. } => *change,
                    // The earlier call was invalid too, or a node has made sure that it is not done.
                    Error::Invalid(_) => None,
                    Error::NotDone(OperationError::Refused { failure, .. })
                        if failure.code == FailureCode::Invalid =>
                    {
                        None
                    }
                    // A failed preparation says nothing about the earlier call.
                    _ => repeats,
                };
                let error = WriteError::from_session(of_session(error, self), self.name());
                Err(ChangeFailure::Failed { id, error })
            }
        }
    }
}

/// The progress of a scan of an ordered table.
#[derive(Debug)]
pub(crate) struct OrderedScan {
    pub(crate) cursor: Cursor,
    left: u64,
}

impl OrderedScan {
    pub(crate) fn new(ScanRange { from, to, limit }: ScanRange) -> Self {
        Self { cursor: Cursor { from, to, is_descending: false }, left: limit.unwrap_or(u64::MAX) }
    }

    /// Returns the next page, which may be empty; `None` at the end of the range.
    pub(crate) async fn next(
        &mut self,
        table: &Table,
        page_items: u32,
    ) -> Result<Option<Page>, ReadError> {
        if self.left == 0 || self.cursor.is_finished() {
            return Ok(None);
        }
        let limit = u32::try_from(self.left).unwrap_or(u32::MAX).min(page_items);
        let values = loop {
            let id = table.present_id();
            match table.directory().next_values(&mut self.cursor, limit).await {
                Err(_) if table.is_replaced(id) => {}
                values => break values,
            }
        };
        let values = values
            .map_err(|error| ReadError::from_session(of_session(error, table), table.name()))?;
        let item = |(partition, got): (Bytes, quoit_protocol::Got)| Item {
            key: Key { partition, sort: Bytes::new() },
            siblings: got.siblings,
            context: got.context,
        };
        let items = Vec::from_iter(values.into_iter().map(item));
        self.left = self.left.saturating_sub(items.len() as u64);
        let after = items.last().map(|item| item.key.clone());
        Ok(Some(Page { time: HybridTime::ZERO, items, after }))
    }
}

/// An error of the protocols, in the form from which the errors of tables are made.
fn of_session(error: Error, table: &Table) -> OperationError {
    let code = match error {
        Error::NotDone(error) | Error::Unknown { error, .. } => return error,
        Error::Dropped => return OperationError::UnknownTable(table.definition.id),
        Error::Contended => FailureCode::Conflict,
        _ => FailureCode::Invalid,
    };
    let failure = own_refusal(code, error.to_string());
    OperationError::Refused { failure, trail: Trail::default() }
}

impl Cluster for Connection {
    fn perform(
        &self,
        request: Request,
        level: Option<Level>,
    ) -> BoxFuture<'static, Result<Answered, Failed>> {
        let is_write = request.message().facts().is_write;
        let repeats = match request.message() {
            ClientRequest::ChangeKey(change) if change.is_repeated => Some(change.id),
            _ => None,
        };
        let unknown = move || Failed {
            error: OperationError::Unknown {
                acknowledged: 0,
                required: 0,
                trail: Trail::default(),
            },
            change: repeats,
        };
        let submission = self.driver.submit(request, level, &self.profile);
        Box::pin(async move {
            // If a repetition is not sent, the outcome of the earlier change is still unknown.
            let mut submission = submission
                .map_err(|error| if repeats.is_some() { unknown() } else { error.into() })?;
            let Some(ended) = submission.ended().await else {
                // The client was closed.
                let unreachable = OperationError::Unreachable { trail: Trail::default() };
                return Err(if is_write { unknown() } else { unreachable.into() });
            };
            let change = ended.change.filter(|_| ended.is_repeatable);
            let answered = ended.outcome.map_err(|error| Failed { error, change })?;
            Ok(Answered { answer: answered.answer, service: answered.service })
        })
    }

    fn sleep(&self, ms: u64) -> BoxFuture<'static, ()> {
        self.driver.runtime.sleep(Duration::from_millis(ms))
    }

    fn elapsed_ms(&self) -> u64 {
        self.driver.runtime.now().0 / 1_000
    }

    fn random(&self) -> u128 {
        self.driver.runtime.random()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.driver.runtime.spawn(task);
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        self.driver.runtime.compute(work);
    }
}
