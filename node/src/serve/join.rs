//! Joins an existing cluster, before the core starts.
//!
//! A node whose configuration has `contacts`, and whose data directory has no cluster record, asks the members until
//! their record has it as a member. It is a client of the cluster meanwhile, with its own certificate. It stages its
//! own join, and an operator applies the plan (`quoit plan`, `quoit apply`). A member that has lost its disk asks too,
//! but starts at once, because the record still has it as a member.
//!
//! A node with a name has no id to stage its join with. The module `claim` has its steps.
//!
//! Invariant: a node with `contacts` never runs a core without a cluster record, so it never proposes a first one.

mod claim;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quoit_certificates::material::TlsMaterial;
use quoit_client::{Client, ClientBuilder, MembersError, with_sources};
use quoit_gateway::client_builder;
use quoit_protocol::members::{Members, MembersChange};
use quoit_ring::layout::{Change, Rejected, Staged, apply};
use quoit_ring::{Address, ClusterId, ClusterRecord, HybridTime, Member, NodeId, WallTime};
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
/// The status of a node whose join is staged.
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
        "{0} has no data, and cluster.contacts has no address but its own: write addresses of members there"
    )]
    NoContact(NodeId),
}

/// A node that has no cluster record yet.
pub(super) struct Candidate<'a> {
    own: Member,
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

/// What a candidate does about a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The node is a member, and starts.
    Start,
    /// The node stages its join.
    Stage,
    /// The join is staged, and somebody has to apply the plan.
    Wait,
}

impl<'a> Candidate<'a> {
    /// `config` must have `contacts`.
    pub(super) fn new(
        config: &Config,
        tls: &TlsMaterial,
        rules: Arc<FileRules>,
        clock: &Clock,
        notices: &'a Notices,
    ) -> Self {
        let node = &config.node;
        // The list of contacts may be the same on all hosts. This node does not answer yet.
        let is_other = |at: &&Address| **at != node.advertise && **at != node.listen;
        let contacts: Vec<_> = config.cluster.contacts.iter().filter(is_other).cloned().collect();
        let builder = client_builder(config.cluster.id, tls)
            .name(format!("{} before it joins", node.label()));
        Self {
            own: config.cluster.members[0].clone(),
            cluster: config.cluster.id,
            builder: builder.contacts(contacts.clone()),
            contacts,
            rules,
            clock: clock.clone(),
            clock_offset_ms_max: config.clock.offset_bound_ms,
            notices,
        }
    }

    /// Waits until the node is a member, and returns the cluster record. It may be dropped at any time.
    ///
    /// Calls `on_record` with each record that the node sees while it waits.
    pub(super) async fn join(
        self,
        on_record: impl Fn(&ClusterRecord),
    ) -> Result<ClusterRecord, JoinClusterError> {
        if self.contacts.is_empty() {
            return Err(JoinClusterError::NoContact(self.own.id));
        }
        let mut is_first = true;
        let attempt = async |client: &Client| {
            let (step, record) = self.ask(client, is_first).await?;
            if step == Step::Start {
                return Ok(Some(record));
            }
            on_record(&record);
            is_first = false;
            Ok(None)
        };
        self.repeat(self.connect(CANNOT_JOIN).await, WAITS_TO_JOIN, attempt).await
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
                Err(Problem::Rejected(rejected @ Rejected::FormerMember(_))) => {
                    return Err(JoinClusterError::FormerMember(rejected));
                }
                Err(Problem::Final(error)) => return Err(error),
                // Other rejections may be due to changes that others have staged.
                Err(Problem::Rejected(rejected)) => self.report_problem(&rejected.to_string()),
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
                    let is_member = client.record().member(self.own.id).is_some();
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

    /// Asks a member for the record, and stages the join if necessary.
    async fn ask(&self, client: &Client, is_first: bool) -> Result<(Step, ClusterRecord), Problem> {
        let record = self.checked(client.members(None).await)?;
        let step = next_step(&record, &self.own, is_first).map_err(Problem::Rejected)?;
        // The files of the members may change between the staging and the plan. A member that has lost its disk is not
        // held up, because its replicas are needed. Without tables, a plan gives a new member its vnodes at once.
        let has_replicas = record.owned_vnodes(self.own.id) > 0 && !record.tables.is_empty();
        let is_new_member = step == Step::Start && !has_replicas;
        if step == Step::Stage || step == Step::Wait && is_first || is_new_member {
            self.check_rules(client, &record).await?;
        }
        if step == Step::Stage {
            let change = MembersChange::Stage(vec![Staged::Join(self.own.clone())]);
            let staged = client.change_members(None, change).await;
            staged.map_err(|error| Problem::NoAnswer(with_sources(&error)))?;
        }
        Ok((step, record))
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
            .filter(|node| *node != self.own.id)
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
enum Problem {
    /// The join is not possible for the record.
    Rejected(Rejected),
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

/// What a node does about a record. An operator may change the capacity and the zone of a staged join (`quoit join`),
/// so only the first look after a start compares them with the configuration.
fn next_step(record: &ClusterRecord, own: &Member, is_first: bool) -> Result<Step, Rejected> {
    if record.member(own.id).is_some() {
        return Ok(Step::Start);
    }
    let mut staged = record.layout.iter().flat_map(|layout| &layout.staged);
    let is_staged = staged.any(|change| match change {
        Staged::Join(member) if is_first => member == own,
        Staged::Join(member) => (member.id, member.address) == (own.id, own.address),
        _ => false,
    });
    if is_staged {
        return Ok(Step::Wait);
    }
    // The cluster would refuse the same joins, but its answer does not say which refusals are final.
    apply(record, &Change::Stage(vec![Staged::Join(own.clone())])).map(|_| Step::Stage)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use quoit_ring::layout::{Layout, plan};
    use quoit_ring::{RingKey, VnodeCount, Zone, assignment};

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

    fn staged(record: &ClusterRecord, joining: Member) -> ClusterRecord {
        apply(record, &Change::Stage(vec![Staged::Join(joining)])).unwrap()
    }

    #[test]
    fn a_node_stages_its_join_waits_and_starts_as_a_member() {
        let own = member(4);
        let before = record();
        assert_eq!(next_step(&before, &own, true), Ok(Step::Stage));
        let waiting = staged(&before, own.clone());
        assert_eq!(next_step(&waiting, &own, true), Ok(Step::Wait));
        let planned = plan(&waiting, &waiting.layout.as_ref().unwrap().staged).unwrap();
        let joined = apply(&waiting, &Change::Apply(planned)).unwrap();
        assert_eq!(next_step(&joined, &own, true), Ok(Step::Start));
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
    fn a_member_that_has_lost_its_disk_starts_at_once() {
        assert_eq!(next_step(&record(), &member(2), true), Ok(Step::Start));
    }

    #[test]
    fn a_node_stages_its_join_again_after_it_was_cancelled() {
        let cancelled = apply(&staged(&record(), member(4)), &Change::Cancel).unwrap();
        assert_eq!(next_step(&cancelled, &member(4), false), Ok(Step::Stage));
    }

    #[test]
    fn a_changed_configuration_counts_at_the_start_and_an_operators_change_later() {
        let own = member(4);
        let larger = staged(&record(), Member { capacity: 2, ..own.clone() });
        assert_eq!(next_step(&larger, &own, true), Ok(Step::Stage));
        assert_eq!(next_step(&larger, &own, false), Ok(Step::Wait));
        let address = SocketAddr::from(([127, 0, 0, 1], 7_009));
        assert_eq!(next_step(&larger, &Member { address, ..own }, false), Ok(Step::Stage));
    }

    #[test]
    fn an_id_of_a_former_member_is_refused_for_good() {
        let mut record = record();
        let former = vec![NodeId(4)];
        record.layout = Some(Layout { former, roster: record.epoch, ..Layout::default() });
        assert_eq!(next_step(&record, &member(4), true), Err(Rejected::FormerMember(NodeId(4))));
    }
}
