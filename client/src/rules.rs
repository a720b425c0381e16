//! The client's part in keeping a rule of the cluster record from deleting anything after its end. For nodes.
//!
//! A worker binds each deletion to an epoch that has its rule. The client that ends a rule waits until no round can be made under an
//! earlier epoch, or until the nodes that could make one have lost their lease.

pub(crate) mod expiry_pass;
mod lifecycle;
mod restore_pass;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quoit_objects::{Answered, Cluster, Directory, Failed, ViewCache};
pub use quoit_objects::{ObjectWalk, Retries};
use quoit_protocol::change::{KeyCondition, RULES_LEASE_MS, bind_context};
use quoit_protocol::{ClientRequest, FailureCode};
use quoit_ring::{ClusterRecord, Level, NodeId, TableId, VnodeIndex};
use quoit_session::{Answer, OperationError, Request, Trail, own_refusal};

pub use self::expiry_pass::ExpiryPass;
pub use self::lifecycle::{LifecycleRule, ObjectEnd};
pub use self::restore_pass::{RestorePass, RestorePassError};
use crate::objects::Objects;
use crate::runtime::unless;
use crate::{Client, Table, TableChangeError};

/// The setting of a bucket that holds its lifecycle rules.
pub const LIFECYCLE_SETTING: &str = "lifecycle";
/// The lease of the nodes, and a margin for the delay of the ping that has renewed it.
const LEASE: Duration = Duration::from_millis(RULES_LEASE_MS + 500);
/// How long a majority of the voters may take to follow a record that they have decided.
const VOTERS_PATIENCE: Duration = Duration::from_secs(10);

/// The members that are known to follow a record, or a later one.
pub(crate) struct Followers<'a> {
    client: &'a Client,
    record: &'a ClusterRecord,
    nodes: BTreeSet<NodeId>,
    unanswered: FuturesUnordered<BoxFuture<'a, NodeId>>,
}

impl<'a> Followers<'a> {
    pub(crate) fn of(client: &'a Client, record: &'a ClusterRecord) -> Self {
        let follows = move |node| async move { client.epoch_of(node).await >= Some(record.epoch) };
        let unanswered =
            record.members.iter().map(|it| client.ask_until(it.id, follows).boxed()).collect();
        Self { client, record, nodes: BTreeSet::new(), unanswered }
    }

    /// Asks the members until enough of them follow, but no longer than `patience`. Returns whether enough do.
    pub(crate) async fn wait(
        &mut self,
        patience: Duration,
        is_enough: impl Fn(&Self) -> bool,
    ) -> bool {
        let mut deadline = self.client.runtime().sleep(patience);
        while !is_enough(self) {
            let Some(Some(node)) = unless(&mut deadline, self.unanswered.next()).await else {
                return false;
            };
            self.nodes.insert(node);
        }
        true
    }

    /// Waits until enough members follow, or until the leases of the others have ended. Returns `false` if too few voters answer.
    pub(crate) async fn outlast_leases(&mut self, is_enough: impl Fn(&Self) -> bool) -> bool {
        if !self.wait(VOTERS_PATIENCE, Self::have_most_voters).await {
            return false;
        }
        // From here on, no node with an earlier record can renew its lease.
        self.wait(LEASE, is_enough).await;
        true
    }

    pub(crate) fn are_all(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Whether the other members are too few for a round in this virtual node of a table.
    pub(crate) fn prevail_in(&self, table: TableId, vnode: VnodeIndex) -> bool {
        // While the table's N changes, a client's record shows only some of its replicas.
        let Some(table) = self.record.table_by_id(table).filter(|it| !it.is_rescaled) else {
            return self.are_all();
        };
        self.prevail_among_replicas(table, vnode)
    }

    /// Whether the other members are no majority of the replicas that the record shows for this virtual node of a table.
    pub(crate) fn prevail_among_replicas(
        &self,
        table: &quoit_ring::Table,
        vnode: VnodeIndex,
    ) -> bool {
        let replicas = self.record.primaries(vnode, table.placement());
        let behind = replicas.filter(|node| !self.nodes.contains(node)).count();
        2 * behind <= self.record.replica_count(vnode, table.placement())
    }

    /// The members that are not known to follow.
    pub(crate) fn stragglers(&self) -> Vec<NodeId> {
        let members = self.record.members.iter().map(|member| member.id);
        members.filter(|node| !self.nodes.contains(node)).collect()
    }

    fn have_most_voters(&self) -> bool {
        let voters = &self.record.voters;
        2 * voters.iter().filter(|node| self.nodes.contains(node)).count() > voters.len()
    }
}

impl Client {
    /// Waits until no background job deletes keys of a table by the rules of an earlier record than this one.
    pub(crate) async fn outlast_earlier_rules(
        &self,
        record: &ClusterRecord,
        table: TableId,
    ) -> Result<(), TableChangeError> {
        let prevail =
            |it: &Followers<'_>| record.vnodes.all().all(|vnode| it.prevail_in(table, vnode));
        if !Followers::of(self, record).outlast_leases(prevail).await {
            return Err(TableChangeError::Unknown { trail: Trail::default() });
        }
        Ok(())
    }
}

impl Table {
    /// The objects of this bucket. Their deletions and aborts succeed only while a setting is as in this handle's definition.
    pub fn objects_under(&self, setting: &'static str) -> Objects {
        let cluster =
            Arc::new(BoundCluster { inner: self.cluster(), table: self.clone(), setting });
        let directory =
            Directory::new(cluster, self.definition.id, self.tuning(), ViewCache::default());
        Objects::new(directory, self.definition.code())
    }
}

/// A cluster that binds the context of each change to an epoch in which a setting of a bucket is unchanged.
#[derive(Debug)]
struct BoundCluster {
    inner: Arc<dyn Cluster>,
    table: Table,
    setting: &'static str,
}

impl BoundCluster {
    fn setting_in<'a>(&self, table: Option<&'a quoit_ring::Table>) -> Option<&'a str> {
        table?.setting(self.setting)
    }
}

impl Cluster for BoundCluster {
    fn perform(
        &self,
        request: Request,
        level: Option<Level>,
    ) -> BoxFuture<'static, Result<Answered, Failed>> {
        let ClientRequest::ChangeKey(change) = request.message() else {
            return self.inner.perform(request, level);
        };
        let client = Client::of_table(&self.table);
        let record = client.record();
        let definition = self.table.definition();
        if self.setting_in(record.table_by_id(definition.id)) != self.setting_in(Some(definition)) {
            let failure = own_refusal(
                FailureCode::Conflict,
                "the rules of the bucket have changed".to_owned(),
            );
            let error = OperationError::Refused { failure, trail: Trail::default() };
            return ready(Err(Failed { error, change: None })).boxed();
        }
        let mut change = change.clone();
        if let KeyCondition::Context(context) = &mut change.condition {
            *context = bind_context(context, record.epoch);
        }
        let asked = self.inner.perform(Request::new(change), level);
        Box::pin(async move {
            let answered = asked.await?;
            if matches!(&answered.answer, Answer::Changed(changed) if !changed.is_done) {
                // The epoch may be over. If this fails, so does the caller's next attempt.
                let _ = client.refresh_record().await;
            }
            Ok(answered)
        })
    }

    fn sleep(&self, ms: u64) -> BoxFuture<'static, ()> {
        self.inner.sleep(ms)
    }

    fn elapsed_ms(&self) -> u64 {
        self.inner.elapsed_ms()
    }

    fn random(&self) -> u128 {
        self.inner.random()
    }
}
