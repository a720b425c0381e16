//! Idempotent writes in `register` tables. They are sent as changes without a condition, which take effect once, and never
//! after their answer. A plain write that went to two nodes could replace later writes.

use quoit_protocol::ClientRequest;
use quoit_protocol::change::{ChangeKey, KeyAction, KeyCondition};
use quoit_ring::{ClusterRecord, ConflictPolicy};

use crate::{OperationId, Session};

impl Session {
    /// Turns an idempotent write in a `register` table into a change. Other operations stay as they are.
    pub(crate) fn reform_idempotent_write(&mut self, id: OperationId, record: &ClusterRecord) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let Some(table) = pending.operation.request.table().and_then(|it| record.table_by_id(it))
        else {
            return;
        };
        if table.options.policy != ConflictPolicy::Register {
            return;
        }
        let ClientRequest::Write(write) = &pending.operation.request.message else { return };
        if write.write_id.is_none() {
            return;
        }
        let action = match &write.value {
            Some(value) => KeyAction::put_expiring(value.clone(), write.stated_expiry()),
            None => KeyAction::Delete,
        };
        let change = ChangeKey::new(table.id, write.key.clone(), KeyCondition::Any, action, None);
        (pending.operation.request.message, pending.is_reformed_write) = (change.into(), true);
    }
}
