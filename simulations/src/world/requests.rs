//! The ids of requests to the clients' sessions, which tell what a result belongs to.
//!
//! A planned operation has the id `number << 2 | stage`. All other requests have ids in ranges of
//! their own.

use quoit_ring::Level;
use quoit_session::{Instant, Operation, OperationId, Request, Retry};
use quoit_simulated_cluster::SimulatedCluster;

use super::World;

/// Deadline of an operation.
pub(super) const PATIENCE_US: u64 = 4_000_000;
/// First id of each range: creation of the tables, fetches of the cluster record, planned changes
/// of tables, reads of the final phase, requests for the table with a schema,
/// transactions, and those of tasks.
pub(super) const TABLES_FROM: u64 = 1 << 40;
pub(super) const RECORDS_FROM: u64 = 1 << 41;
pub(super) const CHANGES_FROM: u64 = 1 << 42;
pub(super) const FINAL_FROM: u64 = 1 << 43;
pub(super) const ITEMS_FROM: u64 = 1 << 44;
pub(super) const CALLS_FROM: u64 = 1 << 46;
pub(super) const TASKS_FROM: u64 = 1 << 47;

/// The stages of an operation that reads and then writes.
pub(super) const READ: u64 = 0;
pub(super) const WRITE: u64 = 1;

impl World {
    /// Submits a request to a client's session. Without a `level` the level of the table applies.
    pub(super) fn ask(
        &mut self,
        cluster: &mut SimulatedCluster,
        client: usize,
        id: u64,
        request: Request,
        level: Option<Level>,
        for_us: u64,
    ) {
        self.note_request(id, request.message());
        let what = operation(request, level, cluster.time_us() + for_us);
        cluster.submit(client, OperationId(id), what, self);
    }
}

pub(super) fn operation(request: Request, level: Option<Level>, deadline_us: u64) -> Operation {
    Operation {
        request,
        level,
        may_leave_datacenter: false,
        deadline: Instant(deadline_us),
        retry: Retry::default(),
        trace: None,
    }
}
