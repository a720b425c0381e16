//! The due job: reports the keys on this replica's due lists that are overdue, and measures the lag.
//!
//! The job replaces every offer that was lost and every publisher that has stopped, makes values expire, and ends
//! the transactions whose coordinator has stopped. All its work is
//! idempotent, so it keeps no promise and saves nothing. It does nothing in a cluster that has had neither a tracked table nor a transaction.
//!
//! Many items may expire at once. While keys wait for a task, the time in which tasks run counts against the
//! [share](crate::shard::share) of background work. Writes of values that expire pay for further tasks, so the lists cannot grow for ever.
//!
//! | file | job |
//! |---|---|
//! | this one | searches the lists, and limits the tasks |
//! | `list` | the passes over one list: when they begin, and which keys they report |

mod list;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use quoit_ring::tracking::Phase;
use quoit_ring::{ClusterRecord, ConflictPolicy, Epoch, HybridTime, Table, TableId};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{DueKey, DueKeys, DueSearch};

pub(super) use self::list::OVERDUE_MS;
use self::list::{List, Report};
use crate::event::{CoreTask, StorageRequest};
use crate::messages::lane::LaneId;
use crate::messages::operation::Job;
use crate::messages::parts::client_key;
use crate::messages::tasks::{KeyTask, Offer, WireDot};
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry::corrected_time;
use crate::turn::own_requests::{OwnAction, OwnRequest};

/// How often the lists are searched while no pass is under way, in milliseconds. The store answers from memory.
const POLL_MS: u64 = 500;
/// Pause between two steps of a pass, in milliseconds. The steps run between the writer's batches.
const STEP_MS: u64 = 5;
/// Maximum number of keys in a step, of all tables together.
const STEP_KEYS_MAX: usize = 256;
/// Maximum number of tasks in progress.
const RUNNING_MAX: usize = 64;
/// Number of tasks beyond the share for which a write of a value that expires pays.
const TASKS_PER_WRITE: usize = 2;
/// Deadline of a task, in milliseconds. It bounds how long a key that cannot be settled delays others.
const TASK_MS: u64 = 2_000;
/// The time of [`DueJob::flagged`] for a feed that is on.
const FOR_EVER: HybridTime = HybridTime(u64::MAX);

/// See the module's docs.
#[derive(Default)]
pub(crate) struct DueJob {
    /// The epoch of the record that `lists` and `flagged` follow.
    epoch: Option<Epoch>,
    /// The lists of all tables that are or were tracked or have transactions, and of their logs and decisions.
    lists: BTreeMap<TableId, List>,
    /// The tables whose changes the store flags, each with the latest time of a change that its feed wants.
    flagged: BTreeMap<TableId, HybridTime>,
    /// The epoch of the search that the store has not answered.
    searching: Option<Epoch>,
    search_at: Instant,
    /// The keys whose tasks have not begun, oldest first.
    waiting: VecDeque<DueKey>,
    running: BTreeMap<u64, StoredKey>,
    /// The keys of `waiting` and `running`.
    unsettled: BTreeSet<StoredKey>,
    number: u64,
    /// Until when the time of the running tasks is counted.
    counted_until: Instant,
    /// Number of tasks that may begin beyond the share.
    credit: usize,
}

impl DueJob {
    /// The lag of a table at this node, in milliseconds: by how much its first key was overdue at the last search.
    pub(crate) fn lag_ms(&self, table: TableId) -> u64 {
        self.lists.get(&table).map_or(0, List::lag_ms)
    }

    /// The time of this replica's earliest flag; zero while that is unknown. No floor may reach this time.
    pub(crate) fn earliest_flag(&self) -> Option<HybridTime> {
        self.flagged.keys().filter_map(|table| self.lists.get(table)?.earliest()).min()
    }

    /// If the feed of a `latest` or `siblings` table is draining: the latest due time of a flag that the feed wants, and the search
    /// for this replica's earliest flag.
    pub(crate) fn draining(&self, table: TableId) -> Option<(HybridTime, DueSearch)> {
        let until = self.flagged.get(&table).filter(|until| **until != FOR_EVER)?;
        Some((*until, self.lists.get(&table)?.search(table, 0)))
    }

    /// Whether a search under the record of this epoch has found the list of a table empty.
    pub(crate) fn is_empty(&self, table: TableId, epoch: Epoch) -> bool {
        self.epoch == Some(epoch)
            && self.lists.get(&table).is_some_and(|it| it.earliest().is_none())
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        (!self.lists.is_empty() && self.searching.is_none()).then_some(self.search_at)
    }

    /// Follows the record in force. Call this before the node serves any write under that record.
    pub(crate) fn follow(&mut self, turn: &mut Turn<'_>) {
        let record = turn.cluster.consensus.current();
        let Some(record) = record.filter(|record| self.epoch != Some(record.epoch)) else { return };
        (self.epoch, self.search_at) = (Some(record.epoch), turn.instant());
        let (mut former, mut held) = (std::mem::take(&mut self.lists), BTreeMap::new());
        for table in record.tables.iter().filter(|table| has_due_keys(table, record)) {
            let placement = table.placement();
            let is_held = |vnode: &_| record.is_primary(turn.own(), *vnode, placement);
            let find = || Arc::new(BTreeSet::from_iter(turn.cluster.vnodes().filter(is_held)));
            let vnodes = held.entry(placement).or_insert_with(find).clone();
            self.lists.insert(table.id, List::new(placement, vnodes, former.remove(&table.id)));
        }
        let until = |table: &Table| Some((table.id, self.flags_until(table, turn)?));
        let flagged: BTreeMap<_, _> = record.tables.iter().filter_map(until).collect();
        if flagged != self.flagged {
            self.flagged = flagged.clone();
            let request = StorageRequest::FlagTables(flagged);
            turn.outbox.ask_storage_for_core(CoreTask::FireAndForget, request);
        }
    }

    /// The latest time of a change that is flagged in a table; `None` if the table has no flags.
    fn flags_until(&self, table: &Table, turn: &Turn<'_>) -> Option<HybridTime> {
        let feed = table.feed().filter(|_| table.options.policy != ConflictPolicy::Register)?;
        let known = self.flagged.get(&table.id).filter(|until| **until != FOR_EVER);
        Some(match feed.phase {
            // This node's clock has seen the dots of the writes that the node has acknowledged.
            Phase::Draining => known.copied().unwrap_or_else(|| turn.time()),
            _ => FOR_EVER,
        })
    }

    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        self.follow(turn);
        let now = turn.instant();
        if self.next_deadline().is_none_or(|at| at > now) {
            return;
        }
        self.search_at = now.plus_ms(POLL_MS);
        if turn.is_storage_full() {
            return;
        }
        let time = corrected_time(turn);
        for (table, list) in &mut self.lists {
            list.begin_pass(time, self.flagged.contains_key(table).then(|| turn.time()), now);
        }
        // Each table gets the same share, so that a long list does not delay the others.
        let passes = self.lists.values().filter(|list| list.is_passing()).count();
        let keys_max = if self.has_room() { STEP_KEYS_MAX.div_ceil(passes.max(1)) } else { 0 };
        let searches = self.lists.iter().map(|(table, list)| list.search(*table, keys_max));
        turn.outbox.ask_storage_for_core(CoreTask::Due, StorageRequest::Due(searches.collect()));
        self.searching = self.epoch;
    }

    /// The store has answered a search, for each list in their order.
    pub(crate) fn on_found(&mut self, found: Vec<DueKeys>, turn: &mut Turn<'_>, pacing: &Pacing) {
        let is_current = self.searching.take() == self.epoch;
        let Some(record) = turn.cluster.consensus.current().filter(|_| is_current) else { return };
        let (now, time) = (turn.instant(), corrected_time(turn));
        let mut is_deriving = false;
        for (list, mut found) in self.lists.values_mut().zip(found) {
            for due in std::mem::take(&mut found.keys) {
                let is_first = is_first_replica(&due.key, record, turn);
                let lane = LaneId::of_item(&due.key, record).map(|it| it.lane);
                match list.report(&due, lane, is_first) {
                    Report::Nothing => {}
                    Report::Offer => offer(&due.key, record, turn),
                    Report::Settle if !self.unsettled.insert(due.key.clone()) => {}
                    Report::Settle => self.waiting.push_back(due),
                }
            }
            is_deriving |= found.is_deriving;
            list.on_step(found, time, now);
        }
        if is_deriving {
            self.search_at = now.plus_ms(STEP_MS);
        }
        self.go_on(turn, pacing);
    }

    /// A task has ended. If it has failed, its key stays due.
    pub(crate) fn on_answer(&mut self, number: u64, turn: &mut Turn<'_>, pacing: &mut Pacing) {
        let now = turn.instant();
        let took_us = now.0.saturating_sub(std::mem::replace(&mut self.counted_until, now).0);
        // A few keys that cannot be settled take long, and cost little.
        if !self.waiting.is_empty() {
            pacing.share.on_step(Work::Expiry, took_us, pacing.foreground.is_busy(now), now);
        }
        if let Some(key) = self.running.remove(&number) {
            self.unsettled.remove(&key);
        }
        self.go_on(turn, pacing);
    }

    /// Begins tasks, and plans the next step of the passes, as far as there is room.
    fn go_on(&mut self, turn: &mut Turn<'_>, pacing: &Pacing) {
        let Some(record) = turn.cluster.consensus.current() else { return };
        let now = turn.instant();
        let ready_at = pacing.share.ready_at(Work::Expiry, now);
        let is_passing = self.lists.values().any(List::is_passing);
        self.credit += TASKS_PER_WRITE * std::mem::take(turn.outbox.expiring_writes());
        if self.running.is_empty() {
            self.counted_until = now;
        }
        while self.running.len() < RUNNING_MAX
            && (ready_at <= now || self.credit > 0)
            && let Some(DueKey { key, due, ballot, .. }) = self.waiting.pop_front()
        {
            self.credit = self.credit.saturating_sub(1);
            // A round offers the events of a key, but not those of a lane's state.
            let table = record.table_by_id(key.table());
            if table.is_some_and(|it| it.is_hidden() && !record.is_of_decisions(it)) {
                offer(&key, record, turn);
            }
            let ballot = ballot.map_or(WireDot(due, 0), WireDot::from);
            let request = OwnRequest {
                table: key.table(),
                key: client_key(&key),
                deadline: turn.instant().plus_ms(TASK_MS),
                action: OwnAction::Task(KeyTask::Settle(ballot)),
            };
            self.number += 1;
            self.running.insert(self.number, key);
            turn.outbox.ask_own(Job::Due, self.number, request);
        }
        if self.waiting.is_empty() && !is_passing {
            // Credit that was saved up would let a later mass expiry run without pauses.
            self.credit = 0;
        }
        if self.has_room() && is_passing {
            self.search_at = self.search_at.min(now.plus_ms(STEP_MS));
        } else if !self.waiting.is_empty() && ready_at > now {
            self.search_at = self.search_at.min(ready_at);
        }
    }

    fn has_room(&self) -> bool {
        self.waiting.len() < STEP_KEYS_MAX
    }
}

/// Whether keys of a table can be due.
fn has_due_keys(table: &Table, record: &ClusterRecord) -> bool {
    let tracking =
        table.kind().owner().and_then(|owner| record.table_by_id(owner)?.tracking.as_ref());
    table.tracking.is_some()
        || table.has_transactions()
        || tracking.is_some_and(|tracking| tracking.log == table.id)
        || record.is_of_decisions(table)
}

/// Whether this node is the first of a key's replicas that seems to be up.
fn is_first_replica(key: &StoredKey, record: &ClusterRecord, turn: &Turn<'_>) -> bool {
    let Some(table) = record.table_by_id(key.table()) else { return false };
    let token = key.token();
    let mut replicas =
        record.register_coordinators(record.vnodes.vnode_of(token), table.placement(), token);
    let is_up = |node: &_| turn.cluster.is_running(*node);
    replicas.find(is_up) == Some(turn.own())
}

/// Tells the publisher of a key's lane that the key, or the lane's own state, is overdue.
fn offer(at: &StoredKey, record: &ClusterRecord, turn: &mut Turn<'_>) {
    let key = client_key(at);
    let offer = match LaneId::of_item(at, record) {
        Some(lane) => Some((lane, Some(key))),
        None => LaneId::of_state_key(&key).map(|lane| (lane, None)),
    };
    if let Some((LaneId { table, lane }, key)) = offer {
        turn.outbox.offer(Offer { table, lane, key, events: Vec::new() });
    }
}
