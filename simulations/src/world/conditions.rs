//! Conditional puts in tables that keep siblings. The library makes them, and the ledger sees each of their reads and writes.

use bytes::Bytes;
use quoit_client::Context;
use quoit_protocol::{ClientRequest, Written};
use quoit_ring::Level;
use quoit_session::{Answer, OperationError};
use quoit_simulated_cluster::SimulatedCluster;

use super::World;
use super::tasks::Role;
use crate::plan::objects::Delays;
use crate::plan::{Action, Operation};
use crate::workloads;

/// The acknowledged write of a conditional put, and the context with which it was sent.
pub(super) type Condition = (Bytes, Written);

impl World {
    /// Begins a conditional put. A `PutIf` of a client without a context for the key becomes a
    /// plain read, which provides the context for the next attempt.
    pub(super) fn begin_condition(&mut self, cluster: &mut SimulatedCluster, operation: Operation) {
        let given =
            self.ledger.last_context(&operation).filter(|_| operation.action == Action::PutIf);
        let given_us = given.map(|it| it.at_us);
        let context = given.map(|it| Context::new(it.context.clone(), it.time));
        let id = self.tables.get(operation.table).expect("the operation has begun");
        let Some(definition) = self.newest_record().table_by_id(id).cloned() else { return };
        let handle = self.schedule.handles.iter().cycle().nth(operation.client as usize).copied();
        let client = operation.client as usize % cluster.client_count();
        let link = self.link(client, Delays::default(), Role::Condition(operation.clone()));
        let mut table = link.library().table_of(&definition);
        if let Some(handle) = handle {
            table = table
                .with_read_level(Level::Exactly(handle.read))
                .with_write_level(Level::Exactly(handle.write));
        }
        self.spawn(
            cluster,
            link.clone(),
            Box::pin(async move {
                let key = workloads::key(operation.key);
                let value = workloads::value(operation.id, &[]);
                let has_held = match context {
                    Some(context) => table.put_if_context(key, value, &context).await.is_ok(),
                    None if operation.action == Action::PutIf => {
                        let _ = table.get(key).await;
                        false
                    }
                    None => table.put_if_absent(key, value).await.is_ok(),
                };
                link.tell(move |world, cluster| {
                    if let Some((before, written)) = world.conditions.remove(&operation.id)
                        && has_held
                        && !world.tables.is_dropped(operation.table)
                    {
                        let verdict = &mut world.checks.conditions;
                        world.ledger.on_held(
                            &operation,
                            given_us,
                            (&before, &written),
                            cluster.time_us(),
                            verdict,
                        );
                    }
                });
            }),
        );
    }

    pub(super) fn on_step_of_condition(
        &mut self,
        cluster: &mut SimulatedCluster,
        operation: &Operation,
        request: &ClientRequest,
        outcome: &Result<Answer, OperationError>,
    ) {
        let now_us = cluster.time_us();
        match (request, outcome) {
            // Results are not checked once the table is being dropped.
            _ if self.tables.is_dropped(operation.table) => {}
            (_, Ok(Answer::Got(got))) => {
                let is_weak = !self.schedule.handles.is_empty();
                let truth = self.truth();
                self.ledger.on_got(operation, (got, is_weak), now_us, &mut self.checks, &truth);
            }
            (ClientRequest::Write(write), Ok(Answer::Written(written))) => {
                self.ledger.on_written(operation, written, now_us);
                self.check_lists(cluster, operation, written);
                self.conditions.insert(operation.id, (write.context.clone(), written.clone()));
            }
            (ClientRequest::Write(_), Err(error)) => {
                let is_unknown = matches!(error, OperationError::Unknown { .. });
                self.ledger.on_failed(operation, is_unknown, &mut self.checks);
            }
            _ => {}
        }
    }
}
