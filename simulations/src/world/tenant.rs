//! Invariant 59: a table that is offered far more than its rate, and is full for a while. Its requests go through the sessions that all
//! other clients use. An operator also limits other tables, whose users must get along with that. The nodes' job measures the sizes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quoit_objects::Cluster;
use quoit_objects::table::{Table, key_of};
use quoit_protocol::ClientRequest;
use quoit_protocol::TableChange;
use quoit_protocol::change::KeyCondition;
use quoit_protocol::quota::Exceeded;
use quoit_ring::{Epoch, QuotaChange, TableId};
use quoit_session::{Answer, OperationError, Service};
use quoit_simulated_cluster::SimulatedCluster;

use super::World;
use super::tasks::Link;
use crate::plan::Delays;
use crate::world::tasks::Role;

pub(super) const TABLE: &str = "tenant";
/// Number of requests that each client sends at once.
const BURST: u8 = 24;

#[derive(Default)]
pub(super) struct Tenant {
    /// The number of the table, once it exists.
    pub(super) table: Option<u32>,
    /// The ids of the operations in progress that use a limited table.
    operations: BTreeSet<u64>,
    outcomes: Rc<RefCell<Outcomes>>,
}

#[derive(Default)]
struct Outcomes {
    done: u64,
    refused_deletions: u64,
    /// Whether a key was written that is never deleted.
    has_data: bool,
}

impl World {
    pub(super) fn tenant_replication(&self) -> u8 {
        self.record.as_ref().map_or(1, |record| record.members.len().min(3) as u8)
    }

    fn tenant_id(&self) -> Option<TableId> {
        self.tables.get(self.tenant.table?)
    }

    /// Creates the table with its quota before the load. Returns whether that has succeeded.
    pub(super) fn create_tenant(&mut self, cluster: &mut SimulatedCluster) -> bool {
        let Some(rate) = self.schedule.extras.tenant_rate else { return true };
        let options = super::tables::register(self.tenant_replication());
        let change = TableChange::Create { name: TABLE.to_owned(), options };
        self.change_until(cluster, &change, |world| world.tenant.table.is_some());
        let limits = vec![QuotaChange::Rate(NonZeroU64::new(rate))];
        let is_set =
            |world: &Self| world.newest_record().table(TABLE).is_some_and(|it| it.quota.is_set());
        self.tenant_id()
            .is_some_and(|table| self.change_until(cluster, &change_of(table, limits), is_set))
    }

    pub(super) fn start_tenant(&mut self, cluster: &mut SimulatedCluster) {
        let (Some(id), until_us) = (self.tenant_id(), self.load_ends_us()) else { return };
        let tables = Vec::from_iter(
            self.schedule.extras.limited.iter().map(|it| it.name()).chain([TABLE.to_owned()]),
        );
        self.run_task(cluster, 0, Role::User, async move |link| {
            change_limits(&link, &tables, until_us).await
        });
        for client in 1..cluster.client_count() {
            let (link, outcomes) = (
                self.link(client, Delays::default(), Role::User),
                Rc::clone(&self.tenant.outcomes),
            );
            let table = Table { cluster: link.clone(), id };
            self.spawn(
                cluster,
                link.clone(),
                Box::pin(async move {
                    while link.now_us() < until_us {
                        offer(&table, &outcomes).await;
                        link.sleep(500).await;
                    }
                }),
            );
        }
    }

    pub(super) fn note_request(&mut self, id: u64, request: &ClientRequest) {
        let Some(record) = self.record.as_ref().filter(|_| self.tenant.table.is_some()) else {
            return;
        };
        let mut tables = Vec::from_iter(request.head().map(|head| head.table));
        if let ClientRequest::Transact(call) = request {
            tables.extend(call.steps.iter().map(|step| step.table));
        }
        let is_limited = |name: &str| {
            name == TABLE || self.schedule.extras.limited.iter().any(|it| it.name() == name)
        };
        if tables
            .into_iter()
            .any(|id| record.table_or_owner(id).is_none_or(|it| is_limited(&it.name)))
        {
            self.tenant.operations.insert(id);
        }
    }

    /// Whether the job has found that the tenant's table is full, if it has any data.
    pub(super) fn is_tenant_measured(&self) -> bool {
        let quota = self.newest_record().table(TABLE).map(|it| it.quota);
        !self.tenant.outcomes.borrow().has_data || quota.is_none_or(|it| it.is_full)
    }

    /// Removes the limits of the other tables, so that the final phase can use them. The tenant gets one for the job to find.
    pub(super) fn lift_quotas(&mut self, cluster: &mut SimulatedCluster) {
        if let Some(table) = self.tenant_id() {
            let change = change_of(table, vec![QuotaChange::Bytes(NonZeroU64::new(1))]);
            self.change_until(cluster, &change, |world| {
                world.newest_record().table(TABLE).is_none_or(|it| it.quota.bytes_max.is_some())
            });
        }
        for name in Vec::from_iter(self.schedule.extras.limited.iter().map(|it| it.name())) {
            let limited = |world: &Self| {
                world.newest_record().table(&name).filter(|it| it.quota.is_set()).map(|it| it.id)
            };
            if let Some(table) = limited(self) {
                let changes = vec![QuotaChange::Rate(None), QuotaChange::Bytes(None)];
                let change = TableChange::ChangeQuota {
                    name: name.clone(),
                    table,
                    changes,
                    since: self.newest_record().epoch,
                };
                self.change_until(cluster, &change, |world| limited(world).is_none());
            }
        }
    }

    /// Checks the end of any operation.
    pub(super) fn check_neighbour(
        &mut self,
        id: u64,
        outcome: &Result<Answer, OperationError>,
        service: &Service,
    ) {
        let Some(rate) = self.schedule.extras.tenant_rate else { return };
        if !self.tenant.operations.remove(&id) {
            // Any table may be throttled for the lag of its own feed.
            let is_refused = matches!(outcome, Err(OperationError::Refused { failure, .. })
                if failure.exceeded().is_some() && !failure.is_for_lag());
            let was_refused =
                service.trail.entries.iter().any(|entry| entry.what.contains("--max-"));
            return self.checks.quotas.expect(!is_refused && !was_refused, || {
                format!("another table has met the quota: {service:?}")
            });
        }
        // Each start of a shard brings a second of its share, and one request more. Members that are cut off take each other's shares.
        let (record, seconds) =
            (self.newest_record(), (self.load_ends_us() - self.begun_us) / 1_000_000 + 10);
        let starts = (self.schedule.machines.len() + self.schedule.faults.len())
            * 2
            * record.shard_count().get();
        let most = 2
            * rate
            * seconds
            * self.schedule.datacenters.as_ref().map_or(1, |it| u64::from(it.count()))
            + starts as u64;
        let Outcomes { done, refused_deletions, .. } = *self.tenant.outcomes.borrow();
        self.checks.quotas.expect(done <= most, || {
            format!("{done} requests are done, and the rate allows {most}")
        });
        self.checks
            .quotas
            .expect(refused_deletions == 0, || "a full table has refused a deletion".to_owned());
    }
}

fn change_of(table: TableId, changes: Vec<QuotaChange>) -> TableChange {
    TableChange::ChangeQuota { name: TABLE.to_owned(), table, changes, since: Epoch(0) }
}

/// Sends puts and deletions at once, and counts their outcomes.
async fn offer(table: &Table, outcomes: &RefCell<Outcomes>) {
    let requests = (0..BURST).map(async |key| {
        let value = (key == 0 || table.cluster.random().is_multiple_of(2))
            .then_some(Bytes::from_static(b"value"));
        let outcome =
            table.set_if(key_of(vec![b'a' + key]), value.clone(), KeyCondition::Any).await;
        let mut outcomes = outcomes.borrow_mut();
        outcomes.has_data |= key == 0 && outcome.is_ok();
        outcomes.done += u64::from(outcome.is_ok());
        outcomes.refused_deletions += u64::from(
            value.is_none() && outcome.is_err_and(|it| it.exceeded() == Some(Exceeded::Bytes)),
        );
    });
    join_all(requests).await;
}

/// Limits the rates of some tables, and from time to time the size of one. The job measures at once when it begins.
async fn change_limits(link: &Arc<Link>, tables: &[String], until_us: u64) {
    let change = async |name: &str, change| {
        if let Ok(table) = link.library().table_now(name).await {
            let _ = table.change_quota([change]).await;
        }
    };
    for name in tables.iter().filter(|name| *name != TABLE) {
        change(name, QuotaChange::Rate(NonZeroU64::new(link.pick(&[200, 2_000])))).await;
    }
    while link.now_us() < until_us {
        let name = link.pick(tables);
        for bytes_max in [NonZeroU64::new(1), None] {
            link.sleep(2_000 + link.below(2_000)).await;
            change(&name, QuotaChange::Bytes(bytes_max)).await;
        }
    }
}
