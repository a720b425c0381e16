//! Changes of the expiry attribute, and what the checker must know of the passes that the nodes' jobs make.

use quoit_protocol::ClientRequest;
use quoit_protocol::edit::EditKey;
use quoit_protocol::{ChangeTables, Key, Sibling, TableChange};
use quoit_ring::TableSchema;
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::SimulatedCluster;

use crate::plan::ItemOperation;
use crate::workloads;
use crate::workloads::items::{self, EXPIRY_ATTRIBUTES, ItemAction};
use crate::world::World;
use crate::world::tasks::Link;

const HEAD_START_US_MAX: u64 = 100_000;

/// What is known of the passes for the latest change of the attribute.
#[derive(Default)]
pub(super) struct Pass {
    /// The first schema of that change under which a pass has read the table.
    schema: Option<TableSchema>,
    /// When the first and the last of their pages were asked for. A pass keeps its position, so each key has its own time in between.
    reads_us: (u64, u64),
    /// The keys for which the outcome of a correction has stayed unknown.
    in_doubt: Vec<Key>,
    /// Number of items that were deleted ahead of a pass.
    deletions: u32,
}

/// A version of the schema without a pending pass, and the index of its expiry attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Settled {
    version: u64,
    attribute: Option<usize>,
}

impl World {
    /// The request that gives the newest schema another expiry attribute.
    pub(super) fn change_of_expiry(&self, operation: u32, attribute: Option<u8>) -> Request {
        let mut schema = self.newest_schema().expect("the table exists").clone();
        schema.expiry_attribute = attribute.map(|at| EXPIRY_ATTRIBUTES[usize::from(at)].to_owned());
        schema.changed_by = (operation.into(), 2);
        Request::new(ChangeTables::new(TableChange::SetSchema {
            name: items::TABLE.to_owned(),
            table: self.item_table_id(),
            schema: Box::new(schema),
            tracking: Vec::new(),
            since: self.newest_record().epoch,
        }))
    }

    fn newest_schema(&self) -> Option<&TableSchema> {
        self.record.as_ref()?.table(items::TABLE)?.schema.as_deref()
    }

    /// The newest schema, unless its pass is pending.
    pub(super) fn settled_schema(&self) -> Option<Settled> {
        let schema = self.newest_schema().filter(|schema| !schema.is_expiry_pending)?;
        let is_it = |name: &&str| schema.expiry_attribute.as_deref() == Some(name);
        Some(Settled {
            version: schema.version,
            attribute: EXPIRY_ATTRIBUTES.iter().position(is_it),
        })
    }

    /// Checks the expiry of an item, if the schema was the same settled one during its whole read.
    pub(super) fn check_expiry_of(&mut self, key: u32, value: &Sibling, at_first: Option<Settled>) {
        // The pass does not see an item that has expired by the clock of its node, and another clock may be slower.
        let is_judged = !items::is_fleeting(key) && !self.may_have_lost_items();
        if let Some(settled) = at_first.filter(|_| is_judged && at_first == self.settled_schema()) {
            let (pass, retries) = (&self.items.pass, &self.items.retries);
            let version = pass.schema.as_ref().map_or(0, |it| it.version);
            self.checks.items.on_settled(value, settled.attribute, |done_us| {
                let is_open =
                    done_us > pass.reads_us.0 || pass.in_doubt.contains(&workloads::key(key));
                let arrivals = retries.arrivals(key, value);
                // A member that has not heard of the schema can still write to a minority. Only a later round gets such
                // a state to a majority.
                let is_taken_over = arrivals.iter().any(|it| it.schema < version)
                    && arrivals.iter().any(|it| it.schema >= version);
                let (first_us, last_us) = pass.reads_us;
                let is_early = arrivals
                    .iter()
                    .any(|it| it.at_us < if it.schema < version { last_us } else { first_us });
                is_open && (is_taken_over || is_early)
            });
        }
    }

    /// Observes a request of a job.
    pub(in crate::world) fn observe_pass(&mut self, request: &ClientRequest, now_us: u64) {
        let is_page = matches!(request, ClientRequest::Export(_) | ClientRequest::ExportSpan(_));
        let Some(schema) =
            self.newest_schema().filter(|it| is_page && it.is_expiry_pending).cloned()
        else {
            return;
        };
        if request.head().is_some_and(|head| head.table == self.item_table_id()) {
            let pass = &mut self.items.pass;
            if !pass.schema.as_ref().is_some_and(|it| it.has_expiry_of(&schema)) {
                pass.schema = Some(schema);
                pass.reads_us.0 = now_us;
            }
            pass.reads_us.1 = now_us;
        }
    }

    /// May delete an item that a job is about to correct. Returns the head start of the deletion.
    pub(in crate::world) fn delete_ahead_of_pass(
        &mut self,
        cluster: &mut SimulatedCluster,
        request: &ClientRequest,
        link: &Link,
    ) -> u64 {
        let ClientRequest::EditKey(edit) = request else { return 0 };
        let key = (0..items::KEYS).find(|key| workloads::key(*key) == edit.key);
        let Some(key) = key.filter(|_| self.is_unlucky() && link.below(2) == 0) else { return 0 };
        self.items.pass.deletions += 1;
        let id = self.schedule.item_operations().last().map_or(0, |it| it.id)
            + self.items.pass.deletions;
        let action = ItemAction::Write { deletes: true, is_idempotent: false };
        self.begin_item_operation(cluster, ItemOperation { at_ms: 0, id, key, action });
        link.below(HEAD_START_US_MAX)
    }

    /// A job has asked for the correction of an item.
    pub(in crate::world) fn on_renewal(
        &mut self,
        edit: &EditKey,
        outcome: &Result<Answer, OperationError>,
    ) {
        match outcome {
            Ok(_) => *self.tally.calls.entry("renewals of an expiry").or_default() += 1,
            Err(OperationError::Unknown { .. }) => self.items.pass.in_doubt.push(edit.key.clone()),
            Err(_) => {}
        }
    }
}
