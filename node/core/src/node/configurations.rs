//! Operations in progress, when the owners of their keys change.

use super::{NodeCore, turn};
use crate::event::Effects;
use crate::shard::key_queues::KeyRequest;
use crate::shard::operations::Operation;
use crate::time::Now;

impl NodeCore {
    /// Continues the operations under a new record whose keys may have other owners now.
    pub(super) fn on_configurations(&mut self, now: Now, effects: &mut Effects) {
        self.renew_rounds(now, effects);
        let Some(record) = self.cluster.consensus.current() else { return };
        self.shard.membership.coordination.on_record(record);
        if record.has_registers() {
            self.shard.register_keys.two_step.on_record(record, now.instant);
        }
        // The ids are collected first, because a step may end its operation and begin another one.
        let mut outdated = self.shard.operations.ids();
        outdated.retain(|id| {
            let routing =
                self.shard.operations.get_mut(*id).and_then(|operation| operation.routing());
            routing.is_some_and(|it| record.configuration(it.vnode) != it.configuration)
        });
        for id in outdated {
            self.with_operation(id, now, effects, |operation, turn, _| {
                operation.on_new_configuration(turn)
            });
        }
    }

    /// Begins what follows an operation that has ended. A read or a scan may have ended only to begin again, under the
    /// record in force. A read of a `register` table may need a round. After a round, the next one of the key begins.
    pub(super) fn begin_again(&mut self, ended: Operation, now: Now, effects: &mut Effects) {
        match ended {
            Operation::Read(read) if read.begins_again() => {
                let origin = read.origin();
                let id = self.new_id(origin);
                let mut turn = turn!(self, now, effects);
                match read.again(id, &turn) {
                    Ok(parts) => self.begin_read(parts, now, effects),
                    Err(failure) => turn.refuse(origin, failure),
                }
            }
            Operation::Scan(scan) if scan.begins_again() => {
                let origin = scan.origin();
                let id = self.new_id(origin);
                let mut turn = turn!(self, now, effects);
                match scan.again(id, &turn) {
                    Ok(parts) => self.continue_scan(parts, now, effects),
                    Err(failure) => turn.refuse(origin, failure),
                }
            }
            Operation::Query(query) if query.begins_again() => {
                let origin = query.origin();
                let id = self.new_id(origin);
                let mut turn = turn!(self, now, effects);
                match query.again(id, &turn) {
                    Ok(parts) => self.begin_local_query(parts, now, effects),
                    Err(failure) => turn.refuse(origin, failure),
                }
            }
            Operation::Read(read) if read.needs_round() => {
                let (routing, key, stored_key, request) = read.into_round();
                let asked = KeyRequest { routing, key, stored_key, request };
                self.coordinate_or_forward_read(asked, now, effects);
            }
            Operation::Register(round) => {
                self.on_round_ended(round.stored_key(), now, effects);
            }
            Operation::Write(_)
            | Operation::Read(_)
            | Operation::Scan(_)
            | Operation::Query(_)
            | Operation::Span(_)
            | Operation::Forward(_) => {}
        }
    }
}
