//! [`Client`]: a handle that submits requests to the driver task, which owns the connections.

pub(crate) mod gate;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod profile;
pub(crate) mod service;
mod spread;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quoit_objects::ViewCache;
use quoit_protocol::activity::AskActivity;
use quoit_protocol::change::ChangeId;
use quoit_protocol::facts::Describe;
use quoit_protocol::snapshot::{
    AskOrigins, AskPartGaps, AskSnapshots, NodeSnapshots, Origins, PartGaps, SnapshotAction,
};
use quoit_protocol::transaction::TransactionId;
use quoit_protocol::{
    AcceptLoss, AskLosses, AskRecord, AskRepair, AskStatus, Body, ChangeTables, ClientRequest,
    Limits, Losses, RunScrub, TableChange, status::NodeStatus,
};
use quoit_ring::{ClusterRecord, HybridTime, Level, NodeId, TableId, VnodeIndex};
use quoit_session::{Answer, Operation, OperationError, Request, Retry, Service};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot, watch};

use self::gate::{Entry, Place, SharedGate};
use crate::runtime::{Backoff, Runtime};
use crate::tables::quota::Admission;
use crate::{
    ClientBuilder, Metrics, Profile, ReadError, StatusError, Table, TableChangeError, TableError,
    Trail,
};

/// If a table is unknown, the client asks again after each of these pauses. If the table has just been
/// created, some nodes do not have the record that names it yet, and one of them may have answered.
pub(crate) fn new_table_pauses() -> impl Iterator<Item = Duration> {
    Backoff::new(30, 200).take(4)
}

/// The result of an operation, from the driver.
#[derive(Debug)]
pub struct Ended {
    pub(crate) outcome: Result<Answered, OperationError>,
    /// The id of a change, under which it can be repeated if its outcome is unknown. `None` for other operations.
    pub(crate) change: Option<ChangeId>,
    /// The same for a transaction.
    pub(crate) transaction: Option<TransactionId>,
    /// Whether the outcome is unknown, and a repetition can find it out. It cannot once the nodes have forgotten the change.
    pub(crate) is_repeatable: bool,
}

/// The answer to an operation, with the time that it took.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) answer: Answer,
    pub(crate) service: Service,
    pub(crate) took: Duration,
}

/// A connection to a cluster. Cheap to clone; clones share everything. When the last clone and the
/// last [`Table`] are gone, the connections are closed.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// let other = client.clone();
/// client.table("carts").await?.replace("alice", "3 apples").await?;
/// let reading = other.table("carts").await?.get("alice").await?;
/// assert_eq!(reading.single().unwrap().bytes, "3 apples");
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) driver: Arc<DriverHandle>,
}

/// Submits requests to the driver task. All clones of a client and its tables share one handle.
#[derive(Debug)]
pub(crate) struct DriverHandle {
    commands: mpsc::Sender<Command>,
    known: watch::Receiver<Known>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) in_flight_max: usize,
    pub(crate) profile: Profile,
    dropped_count: DroppedCount,
    /// The map of each ordered table that this client has used.
    pub(crate) views: Mutex<BTreeMap<TableId, ViewCache>>,
}

/// Number of operations that callers have dropped before their answer, since the driver last reset it.
pub(crate) type DroppedCount = Arc<AtomicUsize>;

/// What the driver has learned from the nodes, published to all handles.
#[derive(Debug, Clone, Default)]
#[doc(hidden)]
pub struct Known {
    pub record: Option<Arc<ClusterRecord>>,
    pub limits: Option<Limits>,
    /// The greatest hybrid time in the nodes' answers when the record came.
    pub time: HybridTime,
}

/// A message from a handle to the driver.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every command is the large one")]
#[doc(hidden)]
pub enum Command {
    Submit { operation: Operation, reply: oneshot::Sender<Ended>, place: Option<Place> },
    Metrics { reply: oneshot::Sender<Metrics> },
    Close { done: oneshot::Sender<()> },
}

pub(crate) fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Maximum timeout. Longer ones are shortened to it, so that adding one to the time cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

// A runtime has no state that a panic could leave half changed. Programs may pass a client to `catch_unwind`.
impl std::panic::RefUnwindSafe for DriverHandle {}

impl Ended {
    /// The end of an operation, as the session has reported it.
    pub fn new(outcome: Result<Answer, OperationError>, service: Service, took: Duration) -> Self {
        let Service { change, transaction, is_forgotten, .. } = service;
        let is_repeatable = !is_forgotten && matches!(outcome, Err(OperationError::Unknown { .. }));
        let outcome = outcome.map(|answer| Answered { answer, service, took });
        Self { outcome, change, transaction, is_repeatable }
    }
}

impl DriverHandle {
    pub(crate) fn record(&self) -> Arc<ClusterRecord> {
        self.known.borrow().record.clone().expect("a client is handed out once it knows a record")
    }

    /// Sends a request to the driver, and returns without waiting for the answer.
    pub(crate) fn submit(
        &self,
        request: Request,
        level: Option<Level>,
        profile: &Profile,
    ) -> Result<Submission, OperationError> {
        let timeout = profile.timeout_or_default();
        let deadline = self.runtime.now().plus_us(microseconds(timeout.min(TIMEOUT_MAX)));
        let (reply, ended) = oneshot::channel();
        let retry = Retry {
            throttling: profile.present_throttling(),
            ..profile.retry.unwrap_or_default().into()
        };
        let operation = Operation {
            request,
            level,
            may_leave_datacenter: profile.other_datacenters.unwrap_or(false),
            deadline,
            retry,
            trace: profile.trace,
        };
        // Half of the time is left for the request itself.
        let enter = |gate: &SharedGate| {
            Arc::clone(&gate.0).enter(operation.request.message(), timeout.min(TIMEOUT_MAX) / 2)
        };
        let submission = || Submission {
            ended,
            admission: profile.admission.clone(),
            dropped_count: Arc::clone(&self.dropped_count),
        };
        let place = match profile.gate.as_ref().map(enter) {
            None => None,
            Some(Entry::Now(place)) => Some(place),
            Some(Entry::Later(entry)) => {
                self.runtime.spawn(Box::pin(gate::submit_later(
                    entry,
                    operation,
                    reply,
                    self.commands.clone(),
                )));
                return Ok(submission());
            }
        };
        match self.commands.try_send(Command::Submit { operation, reply, place }) {
            // If the driver has ended, `reply` is dropped, and the submission ends as closed.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(submission()),
            Err(mpsc::error::TrySendError::Full(_)) => {
                Err(OperationError::Overloaded { in_flight_max: self.in_flight_max })
            }
        }
    }
}

/// An operation in progress. Dropping it cancels the operation.
#[derive(Debug)]
pub(crate) struct Submission {
    ended: oneshot::Receiver<Ended>,
    admission: Option<Admission>,
    dropped_count: DroppedCount,
}

impl Drop for Submission {
    fn drop(&mut self) {
        if matches!(self.ended.try_recv(), Err(TryRecvError::Empty)) {
            // Close before counting: a driver that sees the count must also see which reply is closed.
            self.ended.close();
            self.dropped_count.fetch_add(1, Ordering::Release);
        }
    }
}

impl Submission {
    /// Waits for the result. `None` if the client was closed first.
    pub(crate) async fn outcome(mut self) -> Option<Result<Answered, OperationError>> {
        self.ended().await.map(|ended| ended.outcome)
    }

    /// Waits for the result, with the id of a change. `None` if the client was closed first.
    pub(crate) async fn ended(&mut self) -> Option<Ended> {
        let ended = (&mut self.ended).await.ok()?;
        self.admission.iter().filter(|_| ended.outcome.is_ok()).for_each(Admission::grant);
        Some(ended)
    }

    /// Waits for the result of a read. If the future is dropped before it returns, call this again.
    pub(crate) async fn wait(&mut self, table: &str) -> Result<Answered, ReadError> {
        let ended = self.ended().await.ok_or(ReadError::Closed)?;
        ended.outcome.map_err(|error| ReadError::from_session(error, table))
    }
}

impl Client {
    /// A builder with the defaults; it needs a cluster, contact points and an identity.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::new()
    }

    /// A client whose driver is the caller: it takes the commands, and keeps `known` up to date. For the simulator.
    #[doc(hidden)]
    pub fn driven_by(
        runtime: Arc<dyn Runtime>,
        commands: mpsc::Sender<Command>,
        known: watch::Receiver<Known>,
        profile: Profile,
        dropped_count: DroppedCount,
    ) -> Self {
        let in_flight_max = commands.max_capacity();
        let views = Mutex::default();
        let driver =
            DriverHandle { commands, known, runtime, in_flight_max, profile, dropped_count, views };
        Self { driver: Arc::new(driver) }
    }

    /// A handle for a table of any record. It stays with this table, whichever one gets its name.
    #[doc(hidden)]
    pub fn table_of(&self, definition: &quoit_ring::Table) -> Table {
        Table::new(Arc::clone(&self.driver), definition.clone(), self.driver.profile.clone())
    }

    /// The source of time, tasks and randomness.
    #[doc(hidden)]
    pub fn runtime(&self) -> &(dyn Runtime + 'static) {
        &*self.driver.runtime
    }

    /// The client that a table's handle belongs to.
    pub(crate) fn of_table(table: &Table) -> Self {
        Self { driver: Arc::clone(&table.driver) }
    }

    /// The newest cluster record that this client knows.
    pub fn record(&self) -> Arc<ClusterRecord> {
        self.driver.record()
    }

    /// The cluster's limits on keys, values and siblings, from the node that was connected last.
    pub fn limits(&self) -> Limits {
        self.driver.known.borrow().limits.unwrap_or_default()
    }

    /// The greatest hybrid time in the nodes' answers when the client received its newest cluster record. Right after the
    /// client has connected, the clock of the node that it has reached is not ahead of this time.
    #[doc(hidden)]
    pub fn time_of_record(&self) -> HybridTime {
        self.driver.known.borrow().time
    }

    /// Asks a node for its cluster record, and returns the newest record that the client knows then.
    pub async fn refresh_record(&self) -> Result<Arc<ClusterRecord>, ReadError> {
        let outcome =
            self.perform(Request::new(AskRecord::default())).await.ok_or(ReadError::Closed)?;
        outcome.map(record_of).map_err(|error| ReadError::from_session(error, ""))
    }

    pub(crate) async fn change_tables(
        &self,
        name: &str,
        change: TableChange,
    ) -> Result<Arc<ClusterRecord>, TableChangeError> {
        let outcome = self.perform(Request::new(ChangeTables::new(change))).await;
        outcome
            .ok_or(TableChangeError::Closed)?
            .map(record_of)
            .map_err(|error| TableChangeError::from_session(error, name))
    }

    /// Asks this node for its status, and for what it knows of the other nodes.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::NodeId;
    ///
    /// let status = client.status(NodeId(1)).await?;
    /// assert_eq!(status.state, "serving");
    /// # Ok(()) });
    /// ```
    pub async fn status(&self, node: NodeId) -> Result<NodeStatus, StatusError> {
        Ok(*self.ask_node(node, AskStatus {}).await?)
    }

    /// Asks this node for its status and its current load: [`Activity`](crate::Activity) is set once the node has
    /// the cluster record.
    pub async fn activity(&self, node: NodeId) -> Result<NodeStatus, StatusError> {
        Ok(*self.ask_node(node, AskActivity {}).await?)
    }

    /// Asks this node for its hybrid time. No write that the node has coordinated or stored is later.
    #[doc(hidden)]
    pub async fn time_of(&self, node: NodeId) -> Result<HybridTime, StatusError> {
        Ok(self.ask_node(node, AskRecord::default()).await?.time)
    }

    /// Gives up the data that a node waits for and cannot get back, in this virtual node, or in all with `None`. Acknowledged writes
    /// that no intact replica has are then lost for good. This needs a majority of the voting members. The node counts again
    /// once it has what the remaining replicas hold.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::NodeId;
    ///
    /// let status = client.accept_loss(NodeId(1), None).await?;
    /// assert_eq!(status.recovering_vnodes, 0);
    /// # Ok(()) });
    /// ```
    pub async fn accept_loss(
        &self,
        node: NodeId,
        vnode: Option<VnodeIndex>,
    ) -> Result<NodeStatus, StatusError> {
        Ok(*self.ask_node(node, AcceptLoss { vnode }).await?)
    }

    /// The data that a node cannot get back, for `quoit repair accept-loss`.
    #[doc(hidden)]
    pub async fn losses(
        &self,
        node: NodeId,
        vnode: Option<VnodeIndex>,
    ) -> Result<Losses, StatusError> {
        self.ask_node(node, AskLosses { vnode }).await
    }

    /// Asks this node how far its replicas are in sync with the others, or starts a comparison.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{AskRepair, NodeId};
    ///
    /// let status = client.repair(NodeId(1), AskRepair { run: true, ..AskRepair::default() }).await?;
    /// assert!(status.repair.is_some());
    /// # Ok(()) });
    /// ```
    pub async fn repair(&self, node: NodeId, what: AskRepair) -> Result<NodeStatus, StatusError> {
        Ok(*self.ask_node(node, what).await?)
    }

    /// Creates, lists or deletes snapshots on this node.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::{NodeId, SnapshotAction};
    ///
    /// let action = SnapshotAction::Create { name: "monday".to_owned() };
    /// let listed = client.snapshots(NodeId(1), action).await?;
    /// assert_eq!(listed.snapshots[0].name, "monday");
    /// # Ok(()) });
    /// ```
    pub async fn snapshots(
        &self,
        node: NodeId,
        action: SnapshotAction,
    ) -> Result<NodeSnapshots, StatusError> {
        Ok(*self.ask_node(node, AskSnapshots { action }).await?)
    }

    /// Asks a node to which snapshots its parts belong. For `quoit snapshot list`.
    #[doc(hidden)]
    pub async fn snapshot_origins(&self, node: NodeId) -> Result<Origins, StatusError> {
        self.ask_node(node, AskOrigins {}).await
    }

    /// Asks a node for which replicas its part of a snapshot does not count. For `quoit snapshot`.
    #[doc(hidden)]
    pub async fn snapshot_gaps(&self, node: NodeId, name: &str) -> Result<PartGaps, StatusError> {
        self.ask_node(node, AskPartGaps { name: name.to_owned() }).await
    }

    /// Has a node verify all its data now. For `quoit scrub run`.
    #[doc(hidden)]
    pub async fn run_scrub(&self, node: NodeId) -> Result<NodeStatus, StatusError> {
        Ok(*self.ask_node(node, RunScrub {}).await?)
    }

    /// Carries out a request, and returns its answer. `None` if the client was closed first.
    pub(crate) async fn perform(&self, request: Request) -> Option<Result<Answer, OperationError>> {
        match self.driver.submit(request, None, &self.driver.profile) {
            Ok(submission) => Some(submission.outcome().await?.map(|done| done.answer)),
            Err(error) => Some(Err(error)),
        }
    }

    pub(crate) async fn ask_node<R: Describe + Into<ClientRequest>>(
        &self,
        node: NodeId,
        request: R,
    ) -> Result<R::Answer, StatusError> {
        let outcome = self.ask(Some(node), request).await;
        outcome.ok_or(StatusError::Closed)?.map_err(|error| StatusError::from_session(error, node))
    }

    /// Like [`Client::perform`], for a request whose answer the session passes on as it is. Asks this node, or else any.
    pub(crate) async fn ask<R: Describe + Into<ClientRequest>>(
        &self,
        node: Option<NodeId>,
        request: R,
    ) -> Option<Result<R::Answer, OperationError>> {
        Some(self.perform(Request::to(node, request)).await?.map(|answer| match answer {
            Answer::Other(response) => {
                Body::of_message(response).expect("the session has checked the kind")
            }
            other => unreachable!("an operator's request is answered with {other:?}"),
        }))
    }

    /// Returns a handle for a table. If the client does not know the table, it asks nodes for the newest record. A table that
    /// does not exist is reported after less than half a second.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::TableError;
    ///
    /// assert_eq!(client.table("carts").await?.name(), "carts");
    /// assert!(matches!(client.table("shoes").await, Err(TableError::Unknown { .. })));
    /// # Ok(()) });
    /// ```
    pub async fn table(&self, name: &str) -> Result<Table, TableError> {
        for pause in new_table_pauses() {
            match self.table_now(name).await {
                Err(TableError::Unknown { .. }) => {
                    self.runtime().sleep(pause).await;
                }
                found => return found,
            }
        }
        self.check_role_in(name).await?;
        self.table_now(name).await
    }

    /// As [`Client::table`], but asks a single node once. For servers, whose clients may ask for any name.
    #[doc(hidden)]
    pub async fn table_now(&self, name: &str) -> Result<Table, TableError> {
        let mut record = self.record();
        if record.table(name).is_none() {
            record = self.refresh_record().await.map_err(TableError::Record)?;
        }
        match record.table(name) {
            Some(table) => Ok(Table { follows_name: true, ..self.table_of(table) }),
            None => Err(TableError::Unknown {
                name: name.to_owned(),
                known: record.tables.iter().map(|table| table.name.clone()).collect(),
            }),
        }
    }

    /// Response times and results of all requests since the client was created; `None` once it is closed. To get
    /// the figures of an interval, subtract an earlier result.
    ///
    /// ```
    /// # quoit_sandbox::with_client(async |client| {
    /// use quoit_client::Kind;
    ///
    /// client.table("carts").await?.get("alice").await?;
    /// let metrics = client.metrics().await.expect("the client is open");
    /// assert_eq!(metrics.of_kind(Kind::Read).took_us.len(), 1);
    /// # Ok(()) });
    /// ```
    pub async fn metrics(&self) -> Option<Metrics> {
        let (reply, metrics) = oneshot::channel();
        self.driver.commands.send(Command::Metrics { reply }).await.ok()?;
        metrics.await.ok()
    }

    /// Closes the connections, and waits up to a second until the nodes have been informed. Requests in progress
    /// and later ones fail with `Closed`, on all clones.
    pub async fn close(self) {
        let (done, wait) = oneshot::channel();
        if self.driver.commands.send(Command::Close { done }).await.is_ok() {
            // An error means that the driver has ended, so the client is closed already.
            let _ = wait.await;
        }
    }
}

fn record_of(answer: Answer) -> Arc<ClusterRecord> {
    match answer {
        Answer::Record(record) => record,
        other => unreachable!("the session answers with a record, not {other:?}"),
    }
}

/// The attempts of a failed operation.
pub(crate) fn trail_of(error: OperationError) -> Trail {
    match error {
        OperationError::Timeout { trail }
        | OperationError::Unreachable { trail }
        | OperationError::Refused { trail, .. }
        | OperationError::Unknown { trail, .. }
        | OperationError::Damaged { trail } => trail,
        OperationError::Overloaded { .. }
        | OperationError::TooLarge { .. }
        | OperationError::Level(_)
        | OperationError::Datacenter(_)
        | OperationError::UnknownTable(_)
        | OperationError::UnknownNode(_) => Trail::default(),
    }
}
