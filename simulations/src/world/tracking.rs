//! The feeds and indexes of a run ([`crate::plan::Tracking`]): turns them on and off, and follows them in the cluster record.
//!
//! | file | job |
//! |---|---|
//! | `rounds` | what the checkers see of the states that replicas accept |
//! | `watchers` | programs that read feeds |
//! | `queries` | programs that read indexes |
//! | `ending` | the wait for the publishers, and the judgement of all events and entries |

mod ending;
mod queries;
mod rounds;
mod watchers;

use std::collections::{BTreeMap, BTreeSet};

use quoit_core::lane::LaneId;
use quoit_ring::tracking::{Feed, FeedId, FeedOptions, LaneCount, Phase, TrackingChange};
use quoit_ring::{ClusterRecord, Epoch, Table, TableId, WallTime};
use quoit_simulated_cluster::SimulatedCluster;
use quoit_storage::layout::StoredKey;
use quoit_storage::version::Dot;

pub(super) use self::rounds::{is_majority, stored_key};
use super::tasks::Role;
use super::{World, recovery, tables};

use crate::features::Feature;
use crate::invariants::stamps::KeptEarlier;
use crate::plan::{Switch, Tracked, Tracking};
use crate::workloads::indexes::INDEXES;
use crate::workloads::items;

/// What is known of the feeds and indexes, and the state of their users.
#[derive(Default)]
pub(super) struct TrackingUsers {
    /// The feeds that have ever had their first epoch.
    feeds: BTreeMap<(TableId, FeedId), ObservedFeed>,
    /// The feeds that were turned on in versions of the record which a recovery has lost.
    lost_feeds: BTreeSet<(TableId, FeedId)>,
    /// The tables that are tracked, each with the epoch since which it is.
    tracked_since: BTreeMap<TableId, Epoch>,
    kept_earlier: KeptEarlier,
    /// The ballots of the states with a stamp and an expiry that were made while their table published nothing. They are never due.
    unfollowed: BTreeSet<Dot>,
    /// When the expiry attributes of the table of items have ended.
    rules_ended: BTreeSet<WallTime>,
    /// The numbers of the tables whose hidden tables a loss may have harmed.
    pub(super) exposed: BTreeSet<u32>,
    /// Whether the faults have ended. Watchers stop then.
    is_calm: bool,
    /// The time in the final phase at which no event waited, so that global indexes had all earlier changes.
    published_us: Option<u64>,
    /// Why a read of the final phase has failed.
    failure: Option<String>,
}

/// A feed as the newest record had it last.
struct ObservedFeed {
    feed: Feed,
    lanes: LaneCount,
    /// From when until when the feed was active in the newest record.
    active_us: (u64, u64),
    /// Whether the feed has had events before it was active, or may have.
    has_filled: bool,
}

impl World {
    /// The feed and the indexes with which a table is created.
    pub(super) fn initial_tracking(&self, table: Tracked) -> Vec<TrackingChange> {
        let initial = self.schedule.extras.tracking.iter().flat_map(|plan| &plan.initial);
        let switches = initial.filter(|(other, _)| *other == table);
        switches.map(|(_, switch)| self.change_of(table, *switch)).collect()
    }

    /// Schedules the planned changes, queries and watchers.
    pub(super) fn plan_tracking(&mut self, cluster: &mut SimulatedCluster) {
        let Some(plan) = self.schedule.extras.tracking.clone() else { return };
        let mut begin_at = |at_ms, at, begin: fn(&mut Self, &mut SimulatedCluster, usize)| {
            self.plan(cluster, at_ms, move |world, cluster| {
                if !world.tracking.is_calm {
                    begin(world, cluster, at);
                }
            });
        };
        (0..).zip(plan.changes).for_each(|(at, it)| begin_at(it.at_ms, at, Self::begin_switch));
        (0..)
            .zip(plan.queries)
            .for_each(|(at, it)| begin_at(it.at_ms, at, Self::begin_planned_query));
        (0..plan.watchers.len()).for_each(|at| begin_at(0, at, Self::begin_watcher));
    }

    fn begin_switch(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let planned = self.tracking_plan().changes[at];
        cluster.log(|| format!("TRACKING {planned:?}"));
        let change = self.change_of(planned.table, planned.switch);
        self.run_task(cluster, at, Role::User, async move |link| {
            let _ = link.library().change_tracking(&name(planned.table), [change]).await;
        });
    }

    /// Follows the feeds and indexes of a record that is newer than all before it.
    pub(super) fn note_tracking(&mut self, now_us: u64) {
        let (Some(record), users) = (self.record.as_deref(), &mut self.tracking) else { return };
        users.tracked_since.retain(|id, _| record.table_by_id(*id).is_some_and(Table::is_tracked));
        let is_lost = |&(table, feed): &(_, FeedId)| {
            let tracking = record.table_by_id(table).and_then(|it| it.tracking.as_ref());
            recovery::has_lost(record, Epoch(feed.0))
                && tracking.is_none_or(|it| it.feed_by_id(feed).is_none())
        };
        users.lost_feeds.extend(users.feeds.keys().copied().filter(is_lost));
        users.feeds.retain(|id, _| !is_lost(id));
        let schema = record.table(items::TABLE).and_then(|it| it.schema.as_ref());
        users.rules_ended.extend(schema.and_then(|it| it.doubts_expiries_after()));
        for table in record.visible_tables() {
            let Some(tracking) = &table.tracking else { continue };
            if table.is_tracked() {
                users.tracked_since.entry(table.id).or_insert(record.epoch);
            }
            let has_index = tracking.indexes.iter().any(|index| index.phase == Phase::Active);
            self.tally.features.extend(has_index.then_some(Feature::Indexes));
            for feed in tracking.feeds.iter().filter(|feed| feed.phase != Phase::Preparing) {
                self.tally.features.insert(Feature::Feeds);
                let observed = users.feeds.entry((table.id, feed.id));
                observed
                    .or_insert_with(|| ObservedFeed::new(feed, tracking.lanes))
                    .follow(feed, now_us);
            }
        }
    }

    /// The key of the state of the lane in which the first keys of a table are; `None` if the table has no lanes.
    pub(super) fn lane_key(&self, table: u32) -> Option<StoredKey> {
        let (record, id) = (self.record.as_deref()?, self.tables.get(table)?);
        let tracking = record.table_by_id(id)?.tracking.as_ref()?;
        let lane = tracking.lanes.lane_of(self.stored_key(table, 0)?.token());
        Some(rounds::stored_key(record, tracking.log, &LaneId { table: id, lane }.state_key()))
    }

    /// Whether the feed, the indexes and the transactions of a table must keep their promises: it is not dropped, and no loss has harmed it.
    pub(super) fn is_judged_table(&self, table: TableId) -> bool {
        self.tables.number_of(table).is_some_and(|number| {
            !self.tables.is_dropped(number)
                && !self.ledger.may_have_lost(number)
                && !self.tracking.exposed.contains(&number)
                && !self.programs.has(number)
        })
    }

    fn change_of(&self, table: Tracked, switch: Switch) -> TrackingChange {
        match switch {
            Switch::EnableFeed => {
                let present = self.newest_record().table(&name(table));
                let has_lanes = present.is_some_and(|table| table.tracking.is_some());
                let mut options = FeedOptions::default();
                options.lanes =
                    LaneCount::try_from(self.tracking_plan().lanes).ok().filter(|_| !has_lanes);
                TrackingChange::EnableFeed(options)
            }
            Switch::DisableFeed => TrackingChange::DisableFeed,
            Switch::CreateIndex(index) => {
                TrackingChange::CreateIndex(INDEXES[index as usize].definition())
            }
            Switch::DropIndex(index) => {
                TrackingChange::DropIndex(INDEXES[index as usize].name.to_owned())
            }
        }
    }

    fn count_tracking(&mut self, what: &'static str, count: usize) {
        *self.tally.tracking.entry(what).or_default() += count as u64;
    }

    fn tracking_plan(&self) -> &Tracking {
        self.schedule.extras.tracking.as_ref().expect("the run has feeds or indexes")
    }

    pub(super) fn newest_record(&self) -> &ClusterRecord {
        self.record.as_deref().expect("the cluster has a record before it has tables")
    }
}

impl ObservedFeed {
    fn new(feed: &Feed, lanes: LaneCount) -> Self {
        Self { feed: feed.clone(), lanes, active_us: (u64::MAX, u64::MAX), has_filled: false }
    }

    fn follow(&mut self, feed: &Feed, now_us: u64) {
        let (from_us, until_us) = &mut self.active_us;
        match feed.phase {
            Phase::Filling => self.has_filled = true,
            Phase::Active => *from_us = now_us.min(*from_us),
            Phase::Draining | Phase::Ended => *until_us = now_us.min(*until_us),
            _ => {}
        }
        self.feed = feed.clone();
    }
}

/// The name of a table.
fn name(table: Tracked) -> String {
    match table {
        Tracked::Table(position) => tables::name(position as usize),
        Tracked::Items => items::TABLE.to_owned(),
    }
}
