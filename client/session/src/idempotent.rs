//! Idempotent writes in `register` tables. They are sent as changes without a condition, which take effect once, and never
//! after their answer. A plain write that went to two nodes could replace later writes.
//!
//! Older nodes know no changes with an exact expiry. They get such a write as a plain one, and only once.

use quoit_protocol::change::{ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{ClientRequest, Write};
use quoit_ring::{ClusterRecord, ConflictPolicy, NodeId};

use crate::{OperationId, Session};

impl Session {
    /// Gives an idempotent write in a `register` table the form of its next attempt. Other operations stay as they are.
    pub(crate) fn reform_idempotent_write(&mut self, id: OperationId, record: &ClusterRecord) {
        let pending = self.operations.get_mut(&id).expect("the operation is under way");
        let Some(table) = pending.operation.request.table().and_then(|it| record.table_by_id(it))
        else {
            return;
        };
        if table.options.policy != ConflictPolicy::Register {
            return;
        }
        if let ClientRequest::Write(write) = &mut pending.operation.request.message
            && write.write_id.take().is_some()
        {
            pending.plain_write = Some(Box::new(write.clone()));
        }
        // Nodes would not recognise an earlier attempt that had the other form.
        let plain = pending.plain_write.as_deref().filter(|_| pending.uncertain == 0);
        let Some(plain @ Write { key, value, .. }) = plain else { return };
        let action = match value {
            Some(value) => KeyAction::put_expiring(value.clone(), plain.stated_expiry()),
            None => KeyAction::Delete,
        };
        let version = action.version_min();
        let knows_action = |node: NodeId| {
            self.peers
                .nodes
                .get(&node)
                .is_some_and(|peer| peer.up().is_some() && peer.version >= version)
        };
        let vnode = record.vnodes.vnode_of(record.token(&key.partition));
        let needs_plain = pending.is_change_unknown_to_nodes
            || (self.peers.nodes.values().any(|peer| peer.is_older_than(version))
                && !record.primaries(vnode, table.placement()).any(knows_action));
        let (table, key, condition) = (table.id, key.clone(), KeyCondition::Any);
        pending.change_id = None;
        pending.operation.request.message = match needs_plain {
            true => plain.clone().into(),
            false => ChangeKey::new(table, key, condition, action, None).into(),
        };
    }
}
