//! What a job is, and what it gets from its node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quoit_client::objects::Counts;
use quoit_client::rules::LifecycleRule;
use quoit_client::{Client, Profile, Table, Throttling};
use quoit_protocol::status::JobStatus;
use quoit_ring::{ClusterRecord, NodeId, Table as Definition, WallTime};

use crate::report::Report;

/// Why a step has left work undone.
pub(crate) type JobError = Box<dyn std::error::Error + Send + Sync>;

/// The node on which a [`Supervisor`](crate::Supervisor) runs.
pub trait Host: Send + Sync {
    /// Whether the node's record [asks for any job](crate::wanted). Until it does, no client is connected.
    fn has_work(&self) -> bool;
    /// A client with all rights that knows the node's record; `None` while the cluster cannot be reached.
    fn client(&self) -> BoxFuture<'_, Option<Client>>;
    /// The cluster's clock.
    fn corrected_clock(&self) -> WallTime;
    /// The enabled rules in the lifecycle setting of a bucket.
    fn lifecycle_rules(&self, setting: &str) -> Vec<LifecycleRule>;
    /// Shows the jobs of this node, and the texts for those that keep failing.
    fn report(&self, jobs: Vec<JobStatus>, problems: Vec<String>, counts: &Counts);
}

/// A kind of background work. A value is one piece of it, with its position.
pub(crate) trait Job: Send + Sized + 'static {
    /// The name in `quoit jobs`.
    const NAME: &'static str;
    /// The pause before the first step.
    const DELAY: Duration = Duration::ZERO;

    /// The pieces of work that a record asks for.
    fn wanted(record: &ClusterRecord) -> Vec<Piece<'_>>;

    /// Whether a piece goes on after its table has changed. Otherwise it begins again, with the new definition.
    fn outlasts(before: &Definition, after: &Definition) -> bool {
        before == after
    }

    /// Begins a piece.
    fn begin(context: &Context) -> Self;

    /// What stays undone while the piece fails, as a sentence for operators.
    fn consequence(context: &Context) -> String;

    /// Does the work that is due. It goes on after a key that fails, and keeps its position. It may be dropped at any time.
    fn step(&mut self, context: &Context) -> impl Future<Output = Result<(), JobError>> + Send;

    /// The pause after a step that has taken this long.
    fn pause(&self, context: &Context, took: Duration) -> Duration;
}

/// A piece of work.
pub(crate) struct Piece<'a> {
    /// `None` if the piece concerns all tables.
    pub(crate) table: Option<&'a Definition>,
    /// The first of these nodes that is up does the work.
    pub(crate) nodes: Vec<NodeId>,
}

impl<'a> Piece<'a> {
    /// One piece for each table that needs it. The replicas of its name come first, which spreads the tables over the nodes.
    pub(crate) fn of_tables(
        record: &'a ClusterRecord,
        needs_it: fn(&Definition) -> bool,
    ) -> Vec<Self> {
        let piece = |table: &'a Definition| {
            let vnode = record.vnodes.vnode_of(record.token(table.name.as_bytes()));
            // If all replicas of the name are away, most keys of the table may still need their work.
            let nodes = record.primaries(vnode, table.placement()).chain(members(record));
            Self { table: Some(table), nodes: nodes.collect() }
        };
        record.visible_tables().filter(|table| needs_it(table)).map(piece).collect()
    }

    /// One piece for the whole cluster.
    pub(crate) fn of_cluster(record: &ClusterRecord, is_needed: bool) -> Vec<Self> {
        Vec::from_iter(is_needed.then(|| Self { table: None, nodes: members(record).collect() }))
    }

    /// One piece for each member, for its own virtual nodes.
    pub(crate) fn of_members(record: &ClusterRecord, is_needed: bool) -> Vec<Self> {
        members(record)
            .filter(|_| is_needed)
            .map(|node| Self { table: None, nodes: vec![node] })
            .collect()
    }
}

fn members(record: &ClusterRecord) -> impl Iterator<Item = NodeId> {
    record.members.iter().map(|member| member.id)
}

/// What a piece of work has.
pub(crate) struct Context {
    pub(crate) node: NodeId,
    pub(crate) client: Client,
    pub(crate) definition: Option<Definition>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) counts: Arc<Counts>,
    pub(crate) report: Report,
}

impl Context {
    /// The table of the piece, as it was at the beginning. Its quota does not hold for jobs.
    pub(crate) fn table(&self) -> Table {
        let definition = self.definition.as_ref().expect("the job has asked for pieces of tables");
        self.client
            .table_of(definition)
            .with_profile(&Profile::new().throttling(Throttling::Exempt))
    }
}
