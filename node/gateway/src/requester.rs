//! Authorisation and audit of requests, after `authentication`.
//!
//! The gateway connects with the node's certificate, so the cluster does not check the rights of the gateway's callers.
//! This module does, before it gives out a table or the client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aws_lc_rs::digest;
use quoit_client::{Client, Profile, TableSize, TraceId};
use quoit_protocol::rights::{Need, Rights};
use quoit_ring::TableId;
use tokio::time::Instant;

use crate::{
    ActionOutcome, AuditedAction, BodyMemory, Gateway, Refusal, TableDefinition, Target, Transfers,
};

/// The authenticated client that has sent a request, with the rights that it had at that moment.
#[derive(Debug)]
pub struct Requester {
    gateway: Gateway,
    rights: Rights,
    address: Option<SocketAddr>,
    /// The trace to which the operations of the request belong.
    trace: Option<TraceId>,
    /// The first table with a limited rate that the request has used.
    limited: OnceLock<TableId>,
}

impl Requester {
    pub(crate) fn new(gateway: Gateway, rights: Rights, address: Option<SocketAddr>) -> Self {
        Self { gateway, rights, address, trace: None, limited: OnceLock::new() }
    }

    /// The name of the client.
    pub fn name(&self) -> &str {
        self.rights.name()
    }

    /// The idempotency id to send for a transaction that this client has named `id`. The cluster takes all gateways for one client, so
    /// the callers' own ids would collide.
    pub fn idempotency_id(&self, id: &[u8]) -> Vec<u8> {
        let (scope, mut hash) =
            (self.rights.idempotency_scope(), digest::Context::new(&digest::SHA256));
        hash.update(&(scope.len() as u64).to_le_bytes());
        hash.update(scope.as_bytes());
        hash.update(id);
        hash.finish().as_ref().to_vec()
    }

    /// Makes the operations on tables part of this trace.
    pub fn traced(self, trace: TraceId) -> Self {
        Self { trace: Some(trace), ..self }
    }

    /// The memory into which the body of the request is read.
    pub fn body_memory(&self) -> &BodyMemory {
        &self.gateway.body_memory
    }

    /// The room for transfers of objects. Find the request's buckets first.
    pub fn transfers(&self) -> Transfers {
        Transfers {
            room: Arc::clone(&self.gateway.transfers),
            limited: self.limited.get().copied(),
        }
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
        let mut target = self.gateway.cluster.table(name, timeout).await?;
        target.table = target.table.for_one_call();
        if target.table.definition().quota.rate_max.is_some() {
            self.limited.get_or_init(|| target.table.definition().id);
        }
        if let Some(trace) = self.trace {
            target.table = target.table.with_profile(&Profile::new().trace(trace));
        }
        Ok(target)
    }

    /// The cluster's client, which the endpoint must use only for what `need` covers. Waits for the connection for up to
    /// `timeout`.
    pub async fn client(&self, need: Need<'_>, timeout: Duration) -> Result<Client, Refusal> {
        self.check(need)?;
        self.gateway.cluster.client(Instant::now() + timeout).await
    }

    /// The sizes of tables in the record of `client`, in the order of `tables`. They are at most two seconds old. A size is
    /// `None` if this client may not read the table, or if none of the table's replicas has answered.
    pub async fn table_sizes(
        &self,
        client: &Client,
        tables: &[TableDefinition],
    ) -> Vec<Option<TableSize>> {
        let sizes = self.gateway.sizes.get(client).await;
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
            (self.gateway.sizes.get(client).await, self.has_right(Need::Read(&table.name)));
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
        self.rights.refuse(need).is_none()
    }

    /// Like [`Requester::check`], with the name that the action has in the audit log.
    pub fn check_action(&self, need: Need<'_>, action: &'static str) -> Result<(), Refusal> {
        let Some(reason) = self.rights.refuse(need) else { return Ok(()) };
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
        let (client, address) = (self.rights.name(), self.address);
        self.gateway.host().audit(&AuditedAction { client, address, name, table, outcome });
    }
}
