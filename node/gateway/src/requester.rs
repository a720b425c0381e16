//! Authorisation and audit of requests, after `authentication`.
//!
//! The gateway connects with the node's certificate, so the cluster does not check the rights of the gateway's callers.
//! This module does, before it gives out a table or the client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use aws_lc_rs::digest;
use quoit_client::{Client, Profile, TableError, TableSize, TraceId};
use quoit_protocol::rights::{Need, Role};
use quoit_protocol::share::Tenant;
use quoit_ring::{ClusterRecord, TableId};
use tokio::time::Instant;

use crate::access::Credential;
use crate::admission::TableGate;
use crate::connections::OpenConnection;
use crate::judgement::Judgement;
use crate::pool::{Holder, Pool};
use crate::pools::Pools;
use crate::{ActionOutcome, AuditedAction, Caller, Gateway, Refusal, TableDefinition, Target};

/// The authenticated client that has sent a request. Clones stand for the same request.
#[derive(Debug, Clone)]
pub struct Requester(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    gateway: Gateway,
    caller: Caller,
    name: String,
    tenant: Tenant,
    judgement: Mutex<Judgement>,
    /// The trace to which the operations of the request belong.
    trace: OnceLock<TraceId>,
    /// The first table that the request has used, and the first with a limited rate.
    first: OnceLock<TableId>,
    limited: OnceLock<TableId>,
}

impl Requester {
    /// Judges a credential by the rules that are in force at this moment. `claimed` gets the name for the audit log of a refusal.
    pub(crate) fn new(
        gateway: &Gateway,
        caller: &Caller,
        credential: Credential,
        claimed: &mut Option<String>,
    ) -> Result<Self, Refusal> {
        let judgement = Judgement::new(gateway, caller, credential)?;
        let name = judgement.rights.name().to_owned();
        judgement.check_expiry(gateway).inspect_err(|_| *claimed = Some(name.clone()))?;
        Ok(Self(Arc::new(Inner {
            gateway: gateway.clone(),
            caller: caller.clone(),
            name,
            tenant: judgement.rights.tenant(),
            judgement: Mutex::new(judgement),
            trace: OnceLock::new(),
            first: OnceLock::new(),
            limited: OnceLock::new(),
        })))
    }

    /// The name of the client.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Refuses a client whose token, certificate or role has ended since the request began. Each operation on a table does this by
    /// itself. Call it before any other effect, and before events are shown.
    pub fn confirm(&self) -> Result<(), Refusal> {
        let confirmed = self.judgement().confirm(&self.0.gateway, &self.0.caller);
        confirmed.inspect_err(|refusal| {
            self.audit("continue", None, ActionOutcome::Forbidden(&refusal.to_string()))
        })
    }

    /// Whether the client may see the keys that monitoring shows.
    pub fn sees_all_keys(&self) -> bool {
        self.judgement().rights.sees_all_keys()
    }

    /// The idempotency id to send for a transaction that this client has named `id`. The cluster takes all gateways for one client, so
    /// the callers' own ids would collide.
    pub fn idempotency_id(&self, id: &[u8]) -> Vec<u8> {
        let judgement = self.judgement();
        let scope = judgement.rights.idempotency_scope();
        let mut hash = digest::Context::new(&digest::SHA256);
        hash.update(&(scope.len() as u64).to_le_bytes());
        hash.update(scope.as_bytes());
        hash.update(id);
        hash.finish().as_ref().to_vec()
    }

    /// Makes the operations on tables part of this trace.
    pub fn traced(self, trace: TraceId) -> Self {
        self.0.trace.get_or_init(|| trace);
        self
    }

    /// Finds a table that the client may read, for a request that must end within `timeout`. A write to this table needs
    /// a [`Requester::check`] of its own.
    pub async fn readable_table(&self, name: &str, timeout: Duration) -> Result<Target, Refusal> {
        self.check(Need::Read(name))?;
        self.table(name, timeout).await
    }

    /// Finds a table that the client may read and write, for a request that must end within `timeout`.
    pub async fn writable_table(&self, name: &str, timeout: Duration) -> Result<Target, Refusal> {
        self.check(Need::Write(name))?;
        self.table(name, timeout).await
    }

    async fn table(&self, name: &str, timeout: Duration) -> Result<Target, Refusal> {
        let mut target =
            self.0.gateway.0.cluster.table(name, timeout).await.map_err(|mut refusal| {
                if let Refusal::Table(TableError::Unknown { known, .. }) = &mut refusal {
                    known.retain(|name| self.sees_table(name));
                }
                refusal
            })?;
        self.judgement().note_opened(&target.table);
        let definition = target.table.definition();
        let limited = definition.quota.rate_max.map(|_| definition.id);
        self.0.first.get_or_init(|| definition.id);
        if let Some(id) = limited {
            self.0.limited.get_or_init(|| id);
        }
        target.table = target
            .table
            .for_one_call()
            .behind(Arc::new(TableGate { requester: self.clone(), limited }));
        if let Some(&trace) = self.0.trace.get() {
            target.table = target.table.with_profile(&Profile::new().trace(trace));
        }
        Ok(target)
    }

    /// The cluster's client, which the endpoint must use only for what `need` covers. Waits for the connection for up to
    /// `timeout`.
    pub async fn client(&self, need: Need<'_>, timeout: Duration) -> Result<Client, Refusal> {
        self.confirm()?;
        self.check(need)?;
        let client = self.0.gateway.0.cluster.client(Instant::now() + timeout).await?;
        if let Need::Change(table) = need
            && client.record().table(table).is_none()
        {
            self.check_room_for_table(&client).await?;
        }
        Ok(client)
    }

    /// Refuses a change that adds a table, if the client has its share of the cluster's tables.
    pub async fn check_room_for_table(&self, client: &Client) -> Result<(), Refusal> {
        if self.has_right(Need::Operate) {
            return Ok(());
        }
        let mut record = ClusterRecord::clone(&client.record());
        record.tables.extend(client.dropped_tables().await.map_err(|_| Refusal::Unreachable)?);
        let refusal = self.judgement().rights.refuse_another_table(&record);
        refusal.map_or(Ok(()), |reason| Err(Refusal::Forbidden { reason, is_write: true }))
    }

    /// The sizes of tables in the record of `client`, in the order of `tables`. They are at most two seconds old. A size is
    /// `None` if this client may not read the table, or if none of the table's replicas has answered.
    pub async fn table_sizes(
        &self,
        client: &Client,
        tables: &[TableDefinition],
    ) -> Vec<Option<TableSize>> {
        let sizes = self.0.gateway.0.sizes.get(client).await;
        let size = |table: &TableDefinition| {
            sizes.with_chunks(table).filter(|_| self.has_right(Need::Read(&table.name)))
        };
        tables.iter().map(size).collect()
    }

    /// The size of a table, and those of its global indexes by their names. A size is 0 where [`Requester::table_sizes`] has none.
    pub async fn table_and_index_sizes<'t>(
        &self,
        client: &Client,
        table: &'t TableDefinition,
    ) -> (TableSize, BTreeMap<&'t str, TableSize>) {
        let (sizes, may_read) =
            (self.0.gateway.0.sizes.get(client).await, self.has_right(Need::Read(&table.name)));
        let size = |id| sizes.get(id).filter(|_| may_read).unwrap_or_default();
        let global = table.indexes().iter().filter(|index| !index.definition.is_local());
        (
            size(table.id),
            global.map(|index| (index.definition.name.as_str(), size(index.id))).collect(),
        )
    }

    /// Refuses an action for which the client lacks the right, and notes the refusal in the audit log.
    pub fn check(&self, need: Need<'_>) -> Result<(), Refusal> {
        let action = match need {
            Need::Connect => "connect",
            Need::Read(_) => "get",
            Need::Write(_) => "put",
            Need::Change(_) => "create_table",
            Need::Observe | Need::Operate => "status",
        };
        self.check_action(need, action)
    }

    /// Whether the client has a right, for lists that leave out what it may not see. Nothing is noted in the audit log.
    pub fn has_right(&self, need: Need<'_>) -> bool {
        self.judgement().rights.refuse(need).is_none()
    }

    /// Whether the client may know that a table exists, and see its definition. The gateway's own client sees all tables.
    pub fn sees_table(&self, name: &str) -> bool {
        self.judgement().rights.role_in(name) > Role::None
    }

    /// A table without the names of other tables that the client does not see.
    pub fn censor(&self, table: &TableDefinition) -> TableDefinition {
        self.judgement().rights.censor(table)
    }

    /// Like [`Requester::check`], with the name that the action has in the audit log.
    pub fn check_action(&self, need: Need<'_>, action: &'static str) -> Result<(), Refusal> {
        let Some(reason) = self.judgement().demand(need) else { return Ok(()) };
        let (table, is_write) = match need {
            Need::Read(table) => (Some(table), false),
            Need::Write(table) | Need::Change(table) => (Some(table), true),
            Need::Connect | Need::Observe | Need::Operate => (None, false),
        };
        self.audit(action, table, ActionOutcome::Forbidden(&reason));
        Err(Refusal::Forbidden { reason, is_write })
    }

    /// Notes an action of this client in the audit log.
    pub fn audit(&self, name: &'static str, table: Option<&str>, outcome: ActionOutcome<'_>) {
        let (client, address) = (self.name(), self.0.caller.remote.address);
        self.0.gateway.host().audit(&AuditedAction { client, address, name, table, outcome });
    }

    pub(crate) fn pools(&self) -> &Pools {
        &self.0.gateway.0.pools
    }

    pub(crate) fn connection(&self) -> &OpenConnection {
        &self.0.caller.connection
    }

    pub(crate) fn holder(&self, part: Option<Tenant>) -> Holder {
        // A client that fills a bucket's part must not lock out the bucket's other clients.
        Holder { tenant: self.0.tenant, part: part.map(|part| Tenant::of((self.0.tenant, part))) }
    }

    pub(crate) fn refusal(&self, pool: &Pool) -> Refusal {
        self.0.gateway.refusal(pool, self.name())
    }

    pub(crate) fn first_table(&self) -> Option<TableId> {
        self.0.first.get().copied()
    }

    pub(crate) fn limited_table(&self) -> Option<TableId> {
        self.0.limited.get().copied()
    }

    fn judgement(&self) -> MutexGuard<'_, Judgement> {
        self.0.judgement.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
