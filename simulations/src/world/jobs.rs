//! Runs the product's supervisor on every node, and pauses nodes in the middle of its jobs.
//!
//! Invariant 65: after the faults, each job that the record asks for runs and succeeds, and those that have an end reach it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quoit_client::Client;
use quoit_client::rules::{LIFECYCLE_SETTING, LifecycleRule, ObjectEnd};
use quoit_objects::Counts;
use quoit_protocol::status::JobStatus;
use quoit_protocol::{ClientRequest, TableChange};
use quoit_ring::{ClusterRecord, Companion, TableId, TableKind, WallTime};
use quoit_simulated_cluster::{SimulatedCluster, node_id, stream};
use quoit_workers::{Host, Supervisor};

use super::World;
use super::tasks::{Link, Role};
use crate::plan::Fault;

/// Maximum time until all jobs have succeeded, in seconds.
const FINISHED_WITHIN_S: u32 = 240;
/// Jobs send about this number of requests at a time. Nodes that take fewer slow them down, and the time grows by that factor.
const USUAL_REQUESTS: u32 = 16;
/// Maximum time for which a supervisor is busy with other things before it looks at the record.
const LATE_US_MAX: u64 = 300_000;
/// The jobs, each with the number of its requests of which one meets a pause.
const PAUSED_ONE_IN: [(&str, u64); 8] = [
    ("tidying", 200),
    ("lifecycle", 2),
    ("dead-pieces", 30),
    ("conversion", 4),
    ("rebuild", 3),
    ("sizes", 1),
    ("expiry", 8),
    ("restore", 20),
];

#[derive(Default)]
pub(super) struct Jobs {
    /// Whether nodes run their supervisors.
    are_on: bool,
    /// Set while the final phase compares the replicas. To start the jobs again instead would cure one that a fault has left stuck.
    pub(super) are_suspended: bool,
    /// The jobs in which a node is still to be paused.
    pub(super) may_pause: BTreeMap<&'static str, u64>,
    /// The last report of each machine.
    reports: BTreeMap<usize, Vec<JobStatus>>,
}

struct Node(usize, Arc<Link>, Client);

impl World {
    pub(super) fn start_jobs(&mut self, cluster: &mut SimulatedCluster) {
        self.jobs.are_on = self.schedule.extras.has_jobs || self.items.table.is_some();
        self.jobs.reports.clear();
        if cluster.time_us() < self.begun_us && self.schedule.extras.pauses_jobs {
            let mut random = stream(self.schedule.seed, "paused jobs", 0);
            self.jobs.may_pause.extend(PAUSED_ONE_IN.into_iter().filter(|_| random.below(3) > 0));
        }
        cluster.running_nodes().into_iter().for_each(|node| self.start_supervisor(cluster, node));
    }

    pub(super) fn stop_jobs(&mut self, cluster: &mut SimulatedCluster) {
        self.jobs.are_on = false;
        self.kill_tasks(cluster, |role| matches!(role, Role::Jobs(_)));
    }

    pub(super) fn start_supervisor(&mut self, cluster: &mut SimulatedCluster, node: usize) {
        if self.jobs.are_on {
            self.kill_tasks(cluster, |role| matches!(role, Role::Jobs(it) if *it == node));
            self.run_task(cluster, node, Role::Jobs(node), async move |link| {
                let client = link.library();
                let host = Arc::new(Node(node, link, client.clone()));
                Supervisor::default().run(node_id(node), host, client.runtime()).await;
            });
        }
    }

    /// May pause a node whose job is about to send a request. Returns the length of the pause.
    pub(super) fn pause_in_job(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        request: &ClientRequest,
        link: &Link,
    ) -> u64 {
        let job = sender_of(request, self.newest_record());
        let Some(job) =
            job.filter(|job| self.jobs.may_pause.get(job).is_some_and(|it| link.below(*it) == 0))
        else {
            return 0;
        };
        self.jobs.may_pause.remove(job);
        *self.tally.paused_jobs.entry(job).or_default() += 1;
        let for_ms = 2_000 + link.below(5_000);
        self.begin_extra_fault(cluster, Fault::Pause { node: node as u32, for_ms });
        for_ms * 1_000
    }

    /// Resumes the supervisors, and checks invariant 65.
    pub(super) fn finish_jobs(&mut self, cluster: &mut SimulatedCluster) {
        self.jobs.reports.clear();
        self.resume_jobs(cluster);
        if !self.jobs.are_on {
            return;
        }
        let slowdown = (USUAL_REQUESTS / self.schedule.rarities.operations_max).max(1);
        let within_s = FINISHED_WITHIN_S * slowdown;
        let left = self.repair_until_gone(cluster, within_s, |it, _| it.unfinished_job());
        let reports = &self.jobs.reports;
        self.checks
            .jobs
            .expect(left.is_none(), || format!("{left:?} does not finish: {reports:?}"));
    }

    fn unfinished_job(&self) -> Option<&'static str> {
        let record = self.newest_record();
        let is_unfinished = |&(job, table): &(&str, Option<TableId>)| {
            let name = table.and_then(|id| record.table_by_id(id)).map(|it| &it.name);
            let reports = self
                .jobs
                .reports
                .values()
                .flatten()
                .filter(|it| it.job == job && it.table.as_ref() == name);
            let has_succeeded =
                reports.map(|it| it.steps > 0 && it.failures_in_a_row == 0).min() == Some(true);
            let has_work = match job {
                "expiry" | "restore" => true,
                "rebuild" => !record.marks().is_empty(),
                "sizes" => !self.is_tenant_measured(),
                _ => false,
            };
            // A loss may leave keys that no job can read.
            let number = match (table, job) {
                (Some(id), _) => self.tables.number_of(id),
                (None, "sizes") => self.tenant.table,
                (None, _) => self.objects.tables[super::objects::BUCKET],
            };
            let may_fail = number.is_some_and(|it| self.ledger.may_have_lost(it));
            !may_fail && (!has_succeeded || has_work)
        };
        quoit_workers::wanted(record).find(is_unfinished).map(|(job, _)| job)
    }
}

/// The job of which a request is typical.
fn sender_of(request: &ClientRequest, record: &ClusterRecord) -> Option<&'static str> {
    let id = match request {
        ClientRequest::ChangeMembers(_) => return Some("rebuild"),
        ClientRequest::ChangeTables(it) if matches!(it.change, TableChange::ChangeQuota { .. }) => {
            return Some("sizes");
        }
        ClientRequest::ReadPast(_) => return Some("restore"),
        request => request.head()?.table,
    };
    let table = record.table_or_owner(id)?;
    let is_write = matches!(request, ClientRequest::Write(_));
    match (table.kind(), table.companion(id)) {
        _ if table.restore.is_some() => Some("restore"),
        (TableKind::Items, _) => Some("expiry"),
        (TableKind::Volumes, _) => Some("dead-pieces"),
        (_, None) if table.setting(LIFECYCLE_SETTING).is_some() => Some("lifecycle"),
        (_, Some(Companion::Fragments(_))) if !record.marks().is_empty() => Some("rebuild"),
        (_, Some(Companion::Fragments(_) | Companion::Backlog)) => is_write.then_some("conversion"),
        _ => Some("tidying"),
    }
}

impl Host for Node {
    fn has_work(&self) -> bool {
        true
    }

    fn client(&self) -> BoxFuture<'_, Option<Client>> {
        let &Self(node, ref link, ref client) = self;
        Box::pin(async move {
            link.pause_us(link.below(LATE_US_MAX)).await;
            let epoch = link
                .look(move |_, cluster| Some(cluster.machines[node].process.as_ref()?.epoch()))
                .await?;
            if client.record().epoch < epoch {
                client.refresh_record().await.ok()?;
            }
            Some(client.clone())
        })
    }

    fn corrected_clock(&self) -> WallTime {
        self.1.wall()
    }

    /// In place of XML, the setting is a prefix whose objects have expired.
    fn lifecycle_rules(&self, setting: &str) -> Vec<LifecycleRule> {
        vec![LifecycleRule {
            prefix: setting.to_owned(),
            end: Some(ObjectEnd::Date(WallTime(0))),
            abort_days: None,
        }]
    }

    fn report(&self, jobs: Vec<JobStatus>, _: Vec<String>, _: &Counts) {
        let node = self.0;
        self.1.tell(move |world, cluster| {
            cluster.log(|| format!("JOBS of n{}: {jobs:?}", node + 1));
            // The supervisor survives a panic of a job, but the run must not.
            let has_panicked =
                jobs.iter().flat_map(|it| &it.last_error).any(|it| it.contains("has met a bug"));
            world.checks.jobs.expect(!has_panicked, || format!("a job has panicked: {jobs:?}"));
            world.jobs.reports.insert(node, jobs);
        });
    }
}
