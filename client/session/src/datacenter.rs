//! Local levels, and the datacenter of the client.
//!
//! A local level counts the replicas in the datacenter of the node that coordinates the request. So the session sends
//! such a request only to nodes in the client's own datacenter. While none of them can be reached, the operation waits
//! until its deadline, or goes to another datacenter if its caller has allowed that.
//!
//! If the cluster has only one datacenter, that is the local one, and the client need not name it. A client that names a
//! datacenter without members is refused only if datacenters count separately. Other clusters serve it, as programs expect.

use quoit_protocol::{Cause, Class};
use quoit_ring::{ClusterRecord, ConflictPolicy, Level, NodeId, Table};

use crate::pending::Pending;
use crate::{Configuration, Effect, Instant, OperationError, OperationId, Session};

/// Why a request at a local level was not sent. Nothing was done.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum DatacenterError {
    /// The datacenter of the client is not set. Set it, or choose another level.
    #[error(
        "{level} asks the client's datacenter, which is not set: set it in client.toml, with --datacenter or in the \
         program, or choose another level"
    )]
    NotSet {
        /// The level of the request, or else that of the table.
        level: Level,
    },
    /// The cluster has no such datacenter. Correct the name, or choose another level.
    #[error(
        "the cluster has no datacenter {name:?}, which is set as the client's own: correct its name, or choose \
         another level"
    )]
    Unknown {
        /// The datacenter of the client.
        name: String,
    },
    /// No node in the client's datacenter could be reached in time. Try again later, choose another level, or allow
    /// requests to go to other datacenters.
    #[error("no node of datacenter {name} can be reached")]
    Unreachable {
        /// The datacenter of the client.
        name: String,
    },
}

impl DatacenterError {
    /// The cause, and whether the outcome is unknown.
    pub fn class(&self) -> Class {
        match self {
            Self::NotSet { .. } | Self::Unknown { .. } => Cause::Invalid.not_done(),
            Self::Unreachable { .. } => Cause::Unavailable.not_done(),
        }
    }
}

quoit_ring::debug_as_sentence!(DatacenterError);

impl Configuration {
    /// The datacenter of the client, if it is set.
    pub(crate) fn own_datacenter(&self) -> Option<&str> {
        let of_zone = || self.zone.as_ref().map(|zone| zone.datacenter.as_str());
        self.datacenter.as_deref().or_else(of_zone)
    }
}

impl Pending {
    /// The level of an operation in this table, if it is a local one.
    fn local_level(&self, table: &Table) -> Option<Level> {
        let options = &table.options;
        // These tables and all feeds ignore levels: they always ask a majority of all replicas.
        if options.policy == ConflictPolicy::Register || self.operation.request.is_watch() {
            return None;
        }
        let is_write = self.operation.request.is_write();
        let default = if is_write { options.write_level } else { options.read_level };
        let level = self.operation.level.unwrap_or(default);
        matches!(level, Level::LocalOne | Level::LocalQuorum).then_some(level)
    }
}

impl Session {
    /// Checks the level of an operation against the datacenters, and decides whether only nodes in the client's datacenter
    /// may be asked. The routing must be known.
    pub(crate) fn confine(
        &mut self,
        now: Instant,
        id: OperationId,
        record: &ClusterRecord,
        table: Option<&Table>,
    ) -> Result<(), OperationError> {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        pending.is_confined = false;
        let (Some(table), Some(routing)) = (table, pending.routing) else { return Ok(()) };
        let is_separate = record.is_separate();
        if let Some(level) = pending.operation.level.filter(|_| is_separate) {
            let replicas = record.replica_count(routing.vnode, table.placement());
            let replicas = u8::try_from(replicas).unwrap_or(u8::MAX);
            level.required(replicas).map_err(OperationError::Level)?;
        }
        let Some(level) = pending.local_level(table) else { return Ok(()) };
        let may_leave = pending.operation.may_leave_datacenter;
        let Some(own) = self.configuration.own_datacenter() else {
            let mut pairs = record.members.windows(2);
            if is_separate && pairs.any(|it| it[0].zone.datacenter != it[1].zone.datacenter) {
                return Err(OperationError::Datacenter(DatacenterError::NotSet { level }));
            }
            return Ok(());
        };
        let is_known = record.members.iter().any(|member| member.zone.datacenter == own);
        if !is_known && !may_leave {
            let name = own.to_owned();
            return Err(OperationError::Datacenter(DatacenterError::Unknown { name }));
        }
        let is_confined = is_separate && (!may_leave || self.may_be_served(now, record, own));
        self.operations.get_mut(&id).expect("it was looked up above").is_confined = is_confined;
        Ok(())
    }

    /// Whether a node of this datacenter answers, or is being connected for the first time.
    fn may_be_served(&self, now: Instant, record: &ClusterRecord, datacenter: &str) -> bool {
        self.peers.nodes.iter().any(|(node, peer)| {
            let is_able = match peer.up() {
                Some(_) => now >= peer.avoid_until,
                None => peer.problem.is_none(),
            };
            is_able && record.datacenter(*node) == Some(datacenter)
        })
    }

    /// Whether an operation may be sent to this node, as far as datacenters matter.
    pub(crate) fn is_within(
        &self,
        pending: &Pending,
        node: NodeId,
        record: &ClusterRecord,
    ) -> bool {
        !pending.is_confined || record.datacenter(node) == self.configuration.own_datacenter()
    }

    /// The client's datacenter, if an operation can be sent only there, and no node there is connected.
    pub(crate) fn missing_datacenter(&self, id: OperationId) -> Option<String> {
        let record = self.record.as_ref().filter(|_| self.operations[&id].is_confined)?;
        let own = self.configuration.own_datacenter()?;
        let mut up = self.peers.nodes.iter().filter(|(_, peer)| peer.up().is_some());
        let is_missing = !up.any(|(node, _)| record.datacenter(*node) == Some(own));
        is_missing.then(|| own.to_owned())
    }

    /// Sends operations to another datacenter that have waited for a node in the client's own, if none is left there.
    pub(crate) fn dispatch_confined(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        for id in self.waiting_for_node() {
            let pending = &self.operations[&id];
            if pending.is_confined && pending.operation.may_leave_datacenter {
                self.dispatch(now, id, effects);
            }
        }
    }
}
