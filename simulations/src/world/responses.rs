//! What the checkers see of the requests of clients, and of the answers of nodes.

use quoit_core::ConnectionId;
use quoit_protocol::{ClientRequest, ClientResponse};
use quoit_ring::{ConflictPolicy, HybridTime, TableId, WallTime};
use quoit_simulated_cluster::{At, SimulatedCluster};

use super::World;
use crate::invariants::{Checks, reads};

/// Maximum change of a node's corrected clock between an answer and its check, except in the node's
/// first seconds.
const CORRECTION_MS_MAX: u64 = 1_000;

impl World {
    /// Observes a request that arrives at a node.
    pub(super) fn observe_request(
        &mut self,
        cluster: &SimulatedCluster,
        node: usize,
        request: (ConnectionId, u64),
        message: &ClientRequest,
    ) {
        if let ClientRequest::ChangeTables(asked) = message {
            self.note_change(cluster, node, &asked.change);
        }
        if let ClientRequest::Get(get) = message
            && is_register(cluster, node, get.head.table)
        {
            self.register_reads.insert(request);
        }
        if let ClientRequest::Transact(call) = message {
            self.on_call_arrived(call);
        }
        self.checks.sums.on_request(request, message);
    }

    /// Observes an answer that a node sends.
    pub(super) fn observe_response(
        &mut self,
        cluster: &SimulatedCluster,
        at: At,
        request: (ConnectionId, u64),
        message: &ClientResponse,
    ) {
        // A table that has lost an addition makes it again.
        if matches!(message, ClientResponse::Changed(_)) && !self.has_exposed_tables() {
            let Checks { sums, register_lines, .. } = &mut self.checks;
            sums.on_response(request, message, register_lines);
        }
        let is_register_read =
            !matches!(message, ClientResponse::Traced(_)) && self.register_reads.remove(&request);
        if cluster.is_open(request.0) {
            self.judge_expiry(cluster, at, message, is_register_read);
        }
    }

    /// Checks that a node returns no value that has expired by its own corrected clock.
    fn judge_expiry(
        &mut self,
        cluster: &SimulatedCluster,
        at: At,
        message: &ClientResponse,
        is_register_read: bool,
    ) {
        let ClientResponse::Got(got) = message else { return };
        // A round judges expiry before it waits for the replicas. Invariants 21 and 25 cover its answers.
        if got.repaired && is_register_read {
            return;
        }
        let (node, machine) = (at.node, &cluster.machines[at.node]);
        let corrected = cluster.shard(at).core.corrected_wall(machine.now(cluster.time_us()));
        // The clock may have been corrected since the node made the answer.
        let at = HybridTime::at(WallTime(corrected.0 - CORRECTION_MS_MAX));
        let live = got.siblings.iter().all(|it| it.expires.is_none_or(|end| end > at));
        let what = || format!("n{} gives what expired before {at}: {got:?}", node + 1);
        reads::check_origin(&mut self.checks.reads, live, what);
    }
}

/// Whether a table has the policy `register`, according to the record of a node.
fn is_register(cluster: &SimulatedCluster, node: usize, table: TableId) -> bool {
    let record = cluster.machines[node].process.as_ref().and_then(|it| it.first().core.record());
    let table = record.and_then(|record| record.table_by_id(table));
    table.is_some_and(|table| table.options.policy == ConflictPolicy::Register)
}
