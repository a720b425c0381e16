//! The state of the cluster for the web page: `/ui/cluster.json`, which the page requests once a second.
//!
//! The document is that of `quoit top --json`, with the tables and their load ([`Load`]), the parts of the ring where
//! replicas still have to move, and the last ten minutes (`history`). It needs the same authentication as data (see
//! `rights`). The members are asked through the gateway, at most once per [`OVERVIEW_AGE_MAX`], however many browsers
//! show the page; and once per [`history::STEP`] while none does. The files of the page are in `assets`.

mod history;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use quoit_admin::{ClusterOverview, KnownChanges, Load, stored_name};
use quoit_client::{ClusterRecord, NodeId, NodeStatus};
use quoit_gateway::{Caller, Gateway, Need};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use self::history::History;
use crate::assets::with_browser_policy;
use crate::problem::Problem;
use crate::query::Query;
use crate::response::{self, Response};
use crate::rights::bearer_token;
use crate::tables::definition_json;

/// Maximum age of the overview of the cluster that a request is answered with; an older one is replaced first.
const OVERVIEW_AGE_MAX: Duration = Duration::from_millis(900);
/// How long a member may take to answer.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(900);
/// How long a member that does not answer is shown with its last answer, if other members reach it.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(5);
/// How long a request waits for the connection to the cluster, which a node opens after its start.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Makes the document `/ui/cluster.json`, and keeps what it needs between two requests.
#[derive(Debug)]
pub(crate) struct ClusterDocument {
    node: NodeId,
    /// Locked while the members are asked, so that simultaneous requests share one overview.
    observed: Mutex<Observed>,
}

/// What this node has seen of the cluster so far.
#[derive(Debug, Default)]
struct Observed {
    last: Option<TimedOverview>,
    changes: KnownChanges,
    history: History,
    load: Load,
    /// The last answer of each member, and when it was given. Older ones than [`ANSWER_AGE_MAX`] are removed.
    answers: BTreeMap<NodeId, (Instant, NodeStatus)>,
}

/// An overview of the cluster, and when it was taken.
#[derive(Debug, Clone)]
struct TimedOverview {
    at: Instant,
    /// The document, without the parts that differ between requests.
    document: Arc<Value>,
    record: Arc<ClusterRecord>,
}

impl ClusterDocument {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, observed: Mutex::default() }
    }

    /// Answers `GET /ui/cluster.json`. The owners of the ring are large and change rarely: they are left out if
    /// the parameter `ring` names the epoch that the page already shows.
    ///
    /// With the parameter `table`, the document has that table's `definition`, or null. So the page of a table follows
    /// its changes, also on a node that serves no data. Every role that may see the cluster may list the definitions.
    pub(crate) async fn answer(
        &self,
        caller: &Caller,
        request: &Request<Incoming>,
        gateway: &Gateway,
    ) -> Result<Response, Problem> {
        let requester =
            gateway.authenticate(caller, request, bearer_token(request.headers())).await?;
        requester.check(Need::Observe)?;
        let query = Query::parse(request.uri().query(), &["ring", "table"])?;
        let known = query.number("ring", 0..=u64::MAX)?;
        requester.admit()?;
        let overview = self.overview(gateway).await?;
        let mut document = Value::clone(&overview.document);
        if !requester.sees_all_keys() {
            for list in
                ["hot_keys", "large_sets", "slow_keys", "large_partitions", "dead_row_reads"]
            {
                // Empty lists would say that there are no such keys.
                document[list] = Value::Null;
            }
        }
        document["asked"] = self.node.to_string().into();
        if known != Some(overview.record.epoch.0) {
            document["ring"] = ring_json(&overview.record);
        }
        if let Some(name) = query.bytes("table") {
            let table = overview.record.table(&stored_name(&String::from_utf8_lossy(&name)));
            document["definition"] = table.map(|it| definition_json(&requester, it)).into();
        }
        let answer = response::json(StatusCode::OK, &document);
        Ok(with_browser_policy(answer, "no-store"))
    }

    /// Fetches an overview every [`history::STEP`], so that a newly opened page shows the last ten minutes. Never
    /// returns.
    ///
    /// A node that serves no data connects to the cluster only when the page is first opened. Until then no
    /// overviews are fetched.
    pub(crate) async fn watch(&self, gateway: &Gateway) {
        loop {
            tokio::time::sleep(history::STEP).await;
            if gateway.is_connected() {
                // An error needs no report here: the page shows it to its next reader.
                let _ = self.overview(gateway).await;
            }
        }
    }

    /// The last overview of the cluster, or a new one if that is too old.
    async fn overview(&self, gateway: &Gateway) -> Result<TimedOverview, Problem> {
        let mut observed = self.observed.lock().await;
        let is_fresh = |overview: &&TimedOverview| overview.at.elapsed() < OVERVIEW_AGE_MAX;
        if let Some(overview) = observed.last.as_ref().filter(is_fresh) {
            return Ok(overview.clone());
        }
        let client = gateway.unchecked_client(Instant::now() + CONNECT_TIMEOUT).await?;
        let at = Instant::now();
        let overview = ClusterOverview::fetch(&client, MEMBER_TIMEOUT, &mut observed.changes).await;
        let overview = observed.completed(at, overview);
        let record = Arc::new(overview.record().clone());
        let mut document = overview.json();
        document["ring_moves"] = overview.moves_by_part().into();
        if let Some(last) = observed.last.as_ref().filter(|_| !overview.knows_changes()) {
            // Under load, the answer about changes of members may come too late. The plan has not ended for that.
            for field in ["changes", "ring_moves"] {
                document[field] = last.document[field].clone();
            }
        }
        observed.history.note(at, &document);
        document["history"] = observed.history.json(at);
        let (tables, ring_load) = observed.load.note(&record, overview.answers());
        document["tables"] = tables;
        document["table_count"] = record.tables.len().into();
        document["ring_load"] = ring_load;
        let overview = TimedOverview { at, document: Arc::new(document), record };
        observed.last = Some(overview.clone());
        Ok(overview)
    }
}

impl Observed {
    /// Adds the recent answers of members that have missed this overview.
    fn completed(&mut self, now: Instant, overview: ClusterOverview) -> ClusterOverview {
        self.answers.retain(|_, (at, _)| now.duration_since(*at) < ANSWER_AGE_MAX);
        let answers = overview.answers();
        let missing = self.answers.iter().filter(|(node, _)| !answers.contains_key(*node));
        let missing: BTreeMap<NodeId, NodeStatus> =
            missing.map(|(node, (_, status))| (*node, status.clone())).collect();
        let new = answers.iter().map(|(node, status)| (*node, (now, status.clone())));
        self.answers.extend(new);
        if missing.is_empty() { overview } else { overview.with_earlier_answers(&missing) }
    }
}

/// The members, and the owners of each virtual node as indexes into the list of members.
fn ring_json(record: &ClusterRecord) -> Value {
    let members: Vec<_> = record.members.iter().map(|member| member.id.to_string()).collect();
    json!({ "epoch": record.epoch.0, "members": members, "owners": record.owners })
}
