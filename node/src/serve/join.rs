//! Joins an existing cluster, before the core starts.
//!
//! A node whose data directory has no cluster record asks the members until their record has it as a member. It is a
//! client of the cluster meanwhile, with its own certificate. A node with a name stages its join, and an operator applies
//! the plan: see the module `claim`. A node with an id is a member of an earlier release that has lost its disk. It starts
//! at once, because the record still has it as a member. No new node joins with an id.
//!
//! Invariant: a node never runs a core without a cluster record, so it never proposes a first one. `quoit dev` is the exception.

mod claim;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quoit_certificates::material::TlsMaterial;
use quoit_client::{Client, ClientBuilder, MembersError, with_sources};
use quoit_gateway::client_builder;
use quoit_protocol::members::Members;
use quoit_ring::layout::Rejected;
use quoit_ring::{Address, ClusterId, ClusterRecord, HybridTime, NodeId, WallTime};
use quoit_server::clock::Clock;
use quoit_server::file_rules::{FileRules, Fingerprints};
use tokio::time::{sleep, timeout};

pub use self::claim::WAITS_FOR_PLAN;
use super::lobby::Notices;
use crate::config::Config;

/// Time between two questions to the cluster.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member may take to report its roles and revocations.
const RULES_PATIENCE: Duration = Duration::from_secs(2);
/// The beginning of the status of a node that has a problem with its join.
const CANNOT_JOIN: &str = "cannot join yet";
/// What a node with an id says if it finds no cluster that has it as a member.
const IDS_CREATE_NOTHING: &str = "a node with [node] id only returns to its cluster; a new node needs [node] name and \
                                  [cluster] contacts, and a new cluster `quoit init`";
/// The status of a node with an id whose join an earlier release has staged.
pub const WAITS_TO_JOIN: &str = "waits to join: run quoit plan, then quoit apply";

/// Why a node cannot join the cluster with its present configuration. Correct the configuration, and start the node
/// again.
#[derive(Debug, thiserror::Error)]
pub enum JoinClusterError {
    /// The node's id belonged to a member that has left.
    #[error("this node cannot join: {0}")]
    FormerMember(Rejected),
    /// Clients that the members refuse could use this node instead.
    #[error(
        "this node cannot join: it has other {what} than {member}, so it might serve clients that the members refuse. \
         Move the rules of the members into the cluster record with `quoit access import`, or copy these settings from \
         {member}, and start this node again"
    )]
    OtherRules {
        /// A member that was asked.
        member: NodeId,
        /// The rules that differ, for people.
        what: &'static str,
    },
    /// There is nobody to ask.
    #[error(
        "{0} has no data, and knows no address but its own: write addresses of members into cluster.contacts; {IDS_CREATE_NOTHING}"
    )]
    NoContact(NodeId),
}

/// A node that has no cluster record yet.
pub(super) struct Candidate<'a> {
    own: NodeId,
    cluster: ClusterId,
    /// The addresses of others.
    contacts: Vec<Address>,
    builder: ClientBuilder,
    rules: Arc<FileRules>,
    clock: Clock,
    /// How far the node's clock may be ahead of the members' clocks.
    clock_offset_ms_max: u64,
    notices: &'a Notices,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(
        config: &Config,
        tls: &TlsMaterial,
        rules: Arc<FileRules>,
        clock: &Clock,
        notices: &'a Notices,
    ) -> Self {
        let node = &config.node;
        // The list of contacts may be the same on all hosts. This node does not answer yet.
        let is_other = |at: &Address| *at != node.advertise && *at != node.listen;
        let contacts: Vec<_> = config.known_addresses().filter(is_other).collect();
        let builder = client_builder(config.cluster.id, tls)
            .name(format!("{} before it joins", node.label()));
        Self {
            own: node.id,
            cluster: config.cluster.id,
            builder: builder.contacts(contacts.clone()),
            contacts,
            rules,
            clock: clock.clone(),
            clock_offset_ms_max: config.clock.offset_bound_ms,
            notices,
        }
    }

    /// Waits until a record has the node with its id as a member, and returns the cluster record. It may be dropped at any time.
    ///
    /// Calls `on_record` with each record that the node sees while it waits.
    pub(super) async fn join(
        self,
        on_record: impl Fn(&ClusterRecord),
    ) -> Result<ClusterRecord, JoinClusterError> {
        if self.contacts.is_empty() {
            return Err(JoinClusterError::NoContact(self.own));
        }
        let attempt = async |client: &Client| {
            let record = self.checked(client.members(None).await)?;
            if !is_member(&record, self.own)? {
                on_record(&record);
                return Ok(None);
            }
            if !has_replicas(&record, self.own) {
                self.check_rules(client, &record).await?;
            }
            Ok(Some(record))
        };
        let waiting = format!("has no data, and finds no member ({IDS_CREATE_NOTHING})");
        self.repeat(self.connect(&waiting).await, WAITS_TO_JOIN, attempt).await
    }

    /// Repeats an attempt to join until it has a result. `staged` is the status while the attempts give `None`.
    async fn repeat<T>(
        &self,
        client: Client,
        staged: &str,
        mut attempt: impl AsyncFnMut(&Client) -> Result<Option<T>, Problem>,
    ) -> Result<T, JoinClusterError> {
        loop {
            match attempt(&client).await {
                Ok(Some(joined)) => {
                    client.close().await;
                    return Ok(joined);
                }
                Ok(None) => self.notices.report(staged.to_owned()),
                Err(Problem::Final(error)) => return Err(error),
                Err(Problem::NoAnswer(reason)) => self.report_problem(&reason),
            }
            sleep(ASK_INTERVAL).await;
        }
    }

    /// Connects to a member. Until the clock of a new node is right, connects again and again, to compare it with the
    /// present time of the members. `waiting` begins the status while no member answers.
    async fn connect(&self, waiting: &str) -> Client {
        loop {
            match self.builder.clone().connect().await {
                Ok(client) => {
                    let is_member = client.record().member(self.own).is_some();
                    let (own, members) = (self.clock.wall(), client.time_of_record());
                    match clock_problem(own, members, self.clock_offset_ms_max) {
                        Some(problem) if !is_member => {
                            client.close().await;
                            self.report_problem(&problem);
                        }
                        _ => return client,
                    }
                }
                // A single node with a name is its own contact.
                Err(_) if self.contacts.is_empty() => self.notices.report(waiting.to_owned()),
                Err(error) => self.notices.report(format!("{waiting}: {}", with_sources(&error))),
            }
            sleep(ASK_INTERVAL).await;
        }
    }

    /// The record in a member's answer, if it can be used.
    fn checked(&self, answer: Result<Members, MembersError>) -> Result<ClusterRecord, Problem> {
        let no_answer = |reason: &str| Problem::NoAnswer(reason.to_owned());
        let members = answer.map_err(|error| Problem::NoAnswer(with_sources(&error)))?;
        let record = members.record.ok_or_else(|| no_answer("the cluster has no record yet"))?;
        record.check().map_err(|error| Problem::NoAnswer(error.to_string()))?;
        match record.cluster == self.cluster {
            true => Ok(record),
            false => Err(no_answer("a contact belongs to another cluster")),
        }
    }

    /// Checks that the owners have the roles and revocations of this node. Then the node serves no client that the cluster
    /// refuses so far. Members of older versions do not report theirs.
    async fn check_rules(&self, client: &Client, record: &ClusterRecord) -> Result<(), Problem> {
        let own = self.rules.fingerprints(record.access());
        let owners = record
            .members
            .iter()
            .map(|member| member.id)
            .filter(|node| *node != self.own)
            .filter(|node| record.owned_vnodes(*node) > 0 && !record.is_dead(*node));
        let answers =
            join_all(owners.map(|node| timeout(RULES_PATIENCE, client.status(node)))).await;
        let (mut differing, mut has_answer) = (None, answers.is_empty());
        for status in answers.into_iter().flatten().flatten() {
            has_answer = true;
            // A member that is starting may not know yet which of its rules the record replaces.
            let reported = Fingerprints::reported(&status).filter(|_| status.state != "starting");
            if let Some(what) = reported.and_then(|rules| own.difference(rules)) {
                differing = Some(JoinClusterError::OtherRules { member: status.node, what });
            }
        }
        match differing {
            Some(error) => Err(Problem::Final(error)),
            None if has_answer => Ok(()),
            None => Err(Problem::NoAnswer("no member has reported its roles".to_owned())),
        }
    }

    fn report_problem(&self, reason: &str) {
        self.notices.report(format!("{CANNOT_JOIN}: {reason}"));
    }
}

/// Why a question was not answered with a usable record.
#[derive(Debug)]
enum Problem {
    /// The node cannot join with its present configuration.
    Final(JoinClusterError),
    /// No member has answered or staged the join, for this reason.
    NoAnswer(String),
}

/// Why a node with this wall clock must not join: as a member it could coordinate no writes.
///
/// `members` is the hybrid time of a member, which may be ahead of the member's clock. So only a clock that is ahead is
/// certainly wrong. If it is far behind, the node does not start, because its new certificate is not valid yet.
fn clock_problem(own: WallTime, members: HybridTime, ahead_ms_max: u64) -> Option<String> {
    let ahead_ms = own.0.saturating_sub(members.wall().0);
    (ahead_ms > ahead_ms_max).then(|| {
        format!(
            "the clock of this host is {} s ahead of the members': correct it",
            ahead_ms / 1_000
        )
    })
}

/// Whether the cluster needs a member's replicas. Such a member is not held up by its rules after it has lost its disk. Without
/// tables, a plan gives a new member its virtual nodes at once.
fn has_replicas(record: &ClusterRecord, node: NodeId) -> bool {
    record.owned_vnodes(node) > 0 && !record.tables.is_empty()
}

/// Whether a node with an id is a member; `false` while its join is staged.
fn is_member(record: &ClusterRecord, node: NodeId) -> Result<bool, Problem> {
    if record.member(node).is_some() || record.staged_join(node).is_some() {
        return Ok(record.member(node).is_some());
    }
    if record.layout.as_ref().is_some_and(|layout| layout.former.contains(&node)) {
        return Err(Problem::Final(JoinClusterError::FormerMember(Rejected::FormerMember(node))));
    }
    // This is not final, because the record of a contact may be outdated.
    Err(Problem::NoAnswer(format!("{node} is no member: {IDS_CREATE_NOTHING}")))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use quoit_ring::layout::{Change, Layout, Staged, apply};
    use quoit_ring::{Member, RingKey, VnodeCount, Zone, assignment};

    use super::*;

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            address: SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        }
    }

    /// The record of three members.
    fn record() -> ClusterRecord {
        let vnodes = VnodeCount::new(8).unwrap();
        let members = (1..=3).map(member).collect();
        assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members).unwrap()
    }

    #[test]
    fn a_node_whose_clock_is_too_far_ahead_does_not_join() {
        let members = HybridTime::at(WallTime(1_000_000));
        let problem = |own| clock_problem(WallTime(own), members, 300_000);
        assert_eq!(problem(1_300_000), None);
        let text = problem(4_600_000).expect("an hour is too much");
        assert!(text.contains("3600 s ahead"), "{text}");
        // The hybrid time of the members may be ahead of their clocks.
        assert_eq!(problem(0), None);
    }

    #[test]
    fn only_a_member_starts_with_an_id_and_an_empty_disk() {
        let mut record = apply(&record(), &Change::Stage(vec![Staged::Join(member(4))])).unwrap();
        assert!(is_member(&record, NodeId(2)).unwrap());
        assert!(!is_member(&record, NodeId(4)).unwrap());
        let new = is_member(&record, NodeId(5));
        assert!(matches!(new, Err(Problem::NoAnswer(text)) if text.contains("[node] name")));
        record.layout = Some(Layout { former: vec![NodeId(5)], ..Layout::default() });
        assert!(matches!(is_member(&record, NodeId(5)), Err(Problem::Final(_))));
    }
}
