//! Changes of the expiry attribute, and the pass that corrects the existing items. The steps are those of
//! `Client::settle_expiry`, whose tasks and timers cannot run in virtual time. After a failure, the gateway of some machine
//! begins the pass again.

use quoit_items::Item;
use quoit_protocol::edit::{EditAction, EditKey, ItemEdit, ReturnedItems};
use quoit_protocol::schema::ItemRules;
use quoit_protocol::{
    AskRecord, ChangeTables, ClientResponse, Export, ExportSpan, Head, Key, Page, Sibling,
    TableChange,
};
use quoit_ring::{ClusterRecord, Level, NodeId, TableSchema, VnodeIndex};
use quoit_session::{Answer, OperationError, Request};
use quoit_simulated_cluster::{SimulatedCluster, index_of};

use super::{ItemEvent, Purpose};
use crate::plan::stream;
use crate::workloads;
use crate::workloads::items::{self, EXPIRY_ATTRIBUTES};
use crate::world::World;
use crate::world::requests::PATIENCE_US;

/// Pause before a pass begins.
const PAUSE_US: u64 = 300_000;
/// Maximum time between a page and the edits that follow from it. Other clients change the items meanwhile.
const THINKING_US_MAX: u64 = 200_000;
/// Maximum number of items on a page.
const PAGE_ITEMS: u32 = 3;

/// The pass that is in progress, if any.
#[derive(Default)]
pub(super) struct Pass {
    /// Whether a step is planned, or a request is on its way.
    pub(super) is_running: bool,
    /// Whether no pass may begin, because the final phase compares the replicas.
    pub(super) is_held: bool,
    /// The machine that makes the pass.
    machine: usize,
    /// `None` until the machine has read the schema.
    progress: Option<Progress>,
    /// When the last pass began that has gone through all items.
    began_us: u64,
    /// The version of the schema by which that pass has corrected the items.
    schema: u64,
    /// The keys for which the outcome of a correction has stayed unknown.
    in_doubt: Vec<Key>,
}

struct Progress {
    began_us: u64,
    schema: TableSchema,
    /// Whether enough members followed the schema before the first page was read.
    is_followed: bool,
    /// Whether the pass reads all replicas, and so ends the doubt about stored expiries.
    reads_all: bool,
    /// Where the next page begins; `None` after the last one.
    next: Option<(VnodeIndex, Option<Key>)>,
    /// The keys whose expiry is still to be corrected.
    wrong: Vec<Key>,
}

/// A version of the schema without a pending pass, and the index of its expiry attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Settled {
    version: u64,
    attribute: Option<usize>,
}

impl Pass {
    /// The level of the requests of the pass.
    pub(super) fn level(&self) -> Option<Level> {
        self.progress.as_ref()?.reads_all.then_some(Level::All)
    }
}

impl World {
    /// The request that gives the newest schema another expiry attribute.
    pub(super) fn change_of_expiry(&self, operation: u32, attribute: Option<u8>) -> Request {
        let mut schema = self.newest_schema().expect("the table exists").clone();
        schema.expiry_attribute = attribute.map(|at| EXPIRY_ATTRIBUTES[usize::from(at)].to_owned());
        self.change_of_schema(schema, (operation.into(), 2))
    }

    fn change_of_schema(&self, mut schema: TableSchema, id: (u64, u64)) -> Request {
        schema.changed_by = id;
        Request::new(ChangeTables::new(TableChange::SetSchema {
            name: items::TABLE.to_owned(),
            table: self.item_table_id(),
            schema: Box::new(schema),
            tracking: Vec::new(),
            since: self.record.as_ref().expect("the cluster has a record").epoch,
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
            self.checks.items.on_settled(value, settled.attribute, |done_us| {
                let is_open =
                    done_us > pass.began_us || pass.in_doubt.contains(&workloads::key(key));
                let arrivals = retries.arrivals(key, value);
                // A member that has not heard of the schema can still write to a minority. Only a later round gets such
                // a state to a majority.
                let is_taken_over = arrivals.iter().any(|it| it.schema < pass.schema)
                    && arrivals.iter().any(|it| it.schema >= pass.schema);
                is_open && (is_taken_over || arrivals.iter().any(|it| it.at_us < pass.began_us))
            });
        }
    }

    /// Plans a pass if the newest schema needs one.
    pub(in crate::world) fn plan_pass(&mut self, cluster: &mut SimulatedCluster) {
        let is_pending = self.newest_schema().is_some_and(TableSchema::needs_expiry_pass);
        let pass = &mut self.items.pass;
        if is_pending && !pass.is_running && !pass.is_held {
            pass.is_running = true;
            pass.machine += 1;
            self.plan_item_event(cluster, PAUSE_US, ItemEvent::Pass);
        }
    }

    /// Sends the next request of the pass.
    pub(super) fn continue_pass(&mut self, cluster: &mut SimulatedCluster) {
        let (table, pass) = (self.item_table_id(), &mut self.items.pass);
        let request = match &mut pass.progress {
            None => Request::new(AskRecord {}),
            Some(Progress { wrong, .. }) if !wrong.is_empty() => {
                let (action, returned) = (EditAction::RenewExpiry, ReturnedItems::default());
                let edit = ItemEdit { condition: None, action, returned };
                Request::new(EditKey::new(table, wrong[0].clone(), edit, None))
            }
            Some(Progress { next: Some((vnode, after)), .. }) => {
                let head = Head { vnode: *vnode, ..Head::of(table) };
                let export = Export { head, after: after.clone(), limit: PAGE_ITEMS };
                match self.schedule.seed % 2 {
                    0 => Request::new(export),
                    _ => Request::new(Box::new(ExportSpan {
                        export,
                        index: None,
                        end: self.schedule.vnodes,
                    })),
                }
            }
            Some(Progress { is_followed: false, .. }) => return self.end_pass(cluster),
            Some(Progress { schema, began_us, reads_all, .. }) => {
                if schema.is_expiry_pending {
                    (pass.began_us, pass.schema) = (*began_us, schema.version);
                }
                let mut schema = schema.clone();
                schema.end_expiry_pass(*reads_all);
                self.change_of_schema(schema, (cluster.new_id(), 3))
            }
        };
        self.ask_for_items(cluster, self.items.pass.machine, Purpose::Pass, request, PATIENCE_US);
    }

    pub(super) fn on_pass_result(
        &mut self,
        cluster: &mut SimulatedCluster,
        outcome: Result<Answer, OperationError>,
    ) {
        let (vnodes, mut delay_us) = (self.schedule.vnodes, 0);
        let outcome = match (outcome, &mut self.items.pass.progress) {
            (Ok(Answer::Other(ClientResponse::SpanPage(span))), Some(progress)) => {
                // From here on it is a page of the last virtual node that it has reached.
                progress.next =
                    Some((VnodeIndex(span.next - u32::from(span.page.after.is_none())), None));
                Ok(Answer::Page(span.page))
            }
            (outcome, _) => outcome,
        };
        match (outcome, &mut self.items.pass.progress) {
            (Ok(Answer::Record(record)), progress @ None) => {
                *progress = Progress::begin(cluster, &record);
                if progress.is_none() {
                    return self.end_pass(cluster);
                }
            }
            (Ok(Answer::Page(page)), Some(progress)) => {
                progress.on_page(page, vnodes);
                let mut random = stream(self.schedule.seed, "pass", cluster.time_us());
                delay_us =
                    if progress.wrong.is_empty() { 0 } else { random.below(THINKING_US_MAX) };
            }
            (Ok(Answer::Edited(_)), Some(progress)) => {
                progress.wrong.remove(0);
                *self.tally.calls.entry("renewals of an expiry").or_default() += 1;
            }
            (outcome, progress) => {
                if let (Err(OperationError::Unknown { .. }), Some(progress)) = (&outcome, progress)
                {
                    self.items.pass.in_doubt.extend(progress.wrong.first().cloned());
                }
                self.last_error = outcome.err().or(self.last_error.take());
                return self.end_pass(cluster);
            }
        }
        self.plan_item_event(cluster, delay_us, ItemEvent::Pass);
    }

    fn end_pass(&mut self, cluster: &mut SimulatedCluster) {
        (self.items.pass.is_running, self.items.pass.progress) = (false, None);
        self.plan_pass(cluster);
    }
}

impl Progress {
    /// The beginning of a pass; `None` if none is pending in this record.
    fn begin(cluster: &SimulatedCluster, record: &ClusterRecord) -> Option<Self> {
        let table = record.table(items::TABLE)?;
        let schema = table.schema.as_deref().filter(|schema| schema.needs_expiry_pass())?.clone();
        let is_behind = |node: &NodeId| {
            let process = cluster.machines[index_of(*node)].process.as_ref();
            process.is_none_or(|process| process.epoch() < record.epoch)
        };
        let is_followed = record.vnodes.all().all(|vnode| {
            let behind = record.primaries(vnode, table.placement()).filter(is_behind).count();
            2 * behind <= record.replica_count(vnode, table.placement())
        });
        let reads_all = schema.doubts_expiries_after().is_some()
            && !record.members.iter().any(|member| is_behind(&member.id));
        if !reads_all && !schema.is_expiry_pending {
            return None;
        }
        let (began_us, next) = (cluster.time_us(), Some((VnodeIndex(0), None)));
        Some(Self { began_us, schema, is_followed, reads_all, next, wrong: Vec::new() })
    }

    fn on_page(&mut self, page: Page, vnodes: u32) {
        let rules = ItemRules::of(&self.schema);
        let is_wrong = |value: &Sibling| {
            let item = Item::decode(&value.value).ok();
            let wanted = item.and_then(|item| rules.expiry_ms(&item, value.written.wall().0));
            wanted != value.expires.map(|time| time.wall().0)
        };
        let wrong = page.items.into_iter().filter(|item| item.siblings.iter().any(is_wrong));
        self.wrong = wrong.map(|item| item.key).collect();
        self.next = self.next.take().and_then(|(vnode, _)| match page.after {
            Some(after) => Some((vnode, Some(after))),
            None => (vnode.0 + 1 < vnodes).then_some((VnodeIndex(vnode.0 + 1), None)),
        });
    }
}
