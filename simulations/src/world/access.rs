//! An administrator who revokes certificates at any running node, beside the operator and during all faults.

use quoit_core::ConnectionId;
use quoit_protocol::ClientResponse;
use quoit_protocol::access::{AccessAction, AskAccess};
use quoit_ring::access::{Access, AccessChange};
use quoit_simulated_cluster::SimulatedCluster;

use super::World;
use crate::features::Feature;
use crate::invariants::revocations::revocation;
use crate::plan::stream;

/// The connection of the administrator.
pub(super) const ADMINISTRATOR: ConnectionId = ConnectionId(u64::MAX - 1);
/// Deadline of a revocation.
const DEADLINE_MS: u32 = 4_000;

impl World {
    /// Revokes the certificate with this number, which is also the id of the request.
    pub(super) fn revoke(&mut self, cluster: &mut SimulatedCluster, number: u64) {
        let running = cluster.running_nodes();
        let at = stream(self.schedule.seed, "administrator", number).below(running.len() as u64);
        let Some(&node) = running.get(at as usize) else { return };
        let change =
            AccessChange::Add(Access { revoked: vec![revocation(number)], ..Access::default() });
        let message =
            AskAccess { action: AccessAction::Change(Box::new(change)), deadline_ms: DEADLINE_MS }
                .into();
        cluster.notify(node, cluster.request_event((ADMINISTRATOR, number), message));
    }

    pub(super) fn on_revocation_answered(
        &mut self,
        cluster: &mut SimulatedCluster,
        number: u64,
        message: &ClientResponse,
    ) {
        cluster.log(|| format!("ADMINISTRATOR gets for {number}: {message:?}"));
        match message {
            ClientResponse::Access(answer) => {
                self.tally.features.insert(Feature::Revocations);
                self.checks.revocations.on_done(number, answer);
            }
            ClientResponse::Failure(failure) if failure.unknown => {}
            ClientResponse::Failure(_) => self.checks.revocations.on_refused(number),
            other => panic!("a revocation is answered by {other:?}"),
        }
    }
}
