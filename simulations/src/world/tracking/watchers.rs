//! Programs that watch feeds with the library. Each pauses at random times, and resumes from its cursor.

use std::sync::Arc;
use std::time::Duration;

use quoit_client::feed::{Scope, Start, WatchError};
use quoit_client::runtime::unless;
use quoit_protocol::feed::{FeedEvent, KeyFilter, LaneOutcome, LanePage, LanePosition, ReadLane};
use quoit_protocol::value_checksum;
use quoit_ring::{ConflictPolicy, TableId};
use quoit_session::Request;
use quoit_simulated_cluster::SimulatedCluster;

use super::name;
use crate::invariants::numbers::FeedLane;
use crate::workloads;
use crate::world::World;
use crate::world::tasks::{Link, Role};

/// Maximum time for which a watcher stops, and for which a node holds its request.
const PAUSE_US_MAX: u64 = 2_000_000;

impl World {
    pub(super) fn begin_watcher(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let name = name(self.tracking_plan().watchers[at]);
        self.run_task(cluster, at, Role::Watcher, async move |link| {
            loop {
                if let Ok(table) = link.library().table_now(&name).await {
                    let outcome = watch(&link, &table).await;
                    link.log(format!("TRACKING a watch of {name} ends: {outcome:?}"));
                    let id = table.definition().id;
                    if let Err(error) = outcome {
                        link.tell(move |world, _| world.check_end_of_watch(id, &error));
                    }
                }
                link.pause_us(link.below(PAUSE_US_MAX)).await;
            }
        });
    }

    /// A watch may meet faults, and a feed that is turned on or off. But only a loss makes its cursor useless.
    fn check_end_of_watch(&mut self, table: TableId, error: &WatchError) {
        let is_possible = match error {
            WatchError::NoFeed { .. } | WatchError::NotActive { .. } | WatchError::FeedEnded => {
                true
            }
            WatchError::CursorExpired => {
                self.ledger.has_loss || self.tracking.lost_feeds.iter().any(|it| it.0 == table)
            }
            _ => error.is_transient(),
        };
        let holds = is_possible || !self.is_judged_table(table);
        self.checks.numbers.verdict.expect(holds, || format!("a watch ends with: {error}"));
    }

    /// Whether a loss has ended the lane's feed. Then the lane lacks a last batch that was not stored: nobody knows whether it was decided.
    pub(super) fn is_interrupted(&self, lane: FeedLane) -> bool {
        self.tracking.feeds.get(&(lane.table, lane.feed)).is_some_and(|it| it.feed.is_interrupted)
    }

    /// Begins to read a lane from its first event to its last one.
    pub(super) fn read_whole_lane(&mut self, cluster: &mut SimulatedCluster, lane: FeedLane) {
        let definition =
            self.newest_record().table_by_id(lane.table).expect("it is judged").clone();
        let choice = cluster.new_id() as usize;
        self.run_task(cluster, choice, Role::Watcher, async move |link| {
            let table = link.library().table_of(&definition);
            let mut next = 1;
            let error = loop {
                match table
                    .read_lane(lane.feed, lane.lane, next, ReadLane::LIMIT_MAX, Duration::ZERO)
                    .await
                {
                    Ok(page) if page.next > next => next = page.next,
                    // That is how a feed ends which a loss has interrupted.
                    Ok(_) | Err(WatchError::CursorExpired) => break None,
                    Err(error) => break Some(error.to_string()),
                }
            };
            link.tell(move |world, _| {
                // A value may have expired since the node has answered. The next try gets its event.
                let is_behind = match world.is_interrupted(lane) {
                    true => next < world.checks.numbers.stored_end(lane),
                    false => next < world.checks.numbers.end(lane),
                };
                world.tracking.failure = error.or(is_behind.then(|| format!("it ends at {next}")));
            });
        });
    }

    /// Makes the pages of a watch small, and its waits short. A session asks the publisher first, so some reads go to any node.
    pub(in crate::world) fn vary_read(&self, read: &ReadLane, link: &Link) -> Request {
        let mut read = Box::new(read.clone());
        if self.tracking.is_calm {
            return Request::new(read);
        }
        read.limit = read.limit.min(link.pick(&[1, 5, ReadLane::LIMIT_MAX]));
        read.wait_ms = read.wait_ms.min((link.below(PAUSE_US_MAX) / 1_000) as u32);
        let members = &self.newest_record().members;
        let node = members.get(link.below(3 * members.len() as u64) as usize);
        Request::to(node.map(|member| member.id), read)
    }

    /// Checks the answer to a read. No run is long enough for an event to expire.
    pub(in crate::world) fn check_page(&mut self, read: &ReadLane, page: &LanePage) {
        let lane = FeedLane {
            table: read.head.table,
            feed: read.feed,
            lane: read.lane().expect("the library names a lane"),
        };
        let is_lost = self.tracking.lost_feeds.contains(&(lane.table, lane.feed));
        if is_lost || !self.is_judged_table(lane.table) {
            return;
        }
        let record = self.record.as_ref().expect("the cluster has a record");
        let observed = self.tracking.feeds.get(&(lane.table, lane.feed));
        let is_interrupted = self.is_interrupted(lane);
        let numbers = &mut self.checks.numbers;
        numbers.on_events(
            lane,
            page.events.iter().map(|(number, event)| (*number, event)),
            "a reader",
        );
        let begins_right = match read.from {
            LanePosition::Oldest => page.first == 1,
            LanePosition::Number(number) => page.first == number,
            LanePosition::End => page.first <= numbers.end(lane),
        };
        let is_intact = |(_, event): &(u64, FeedEvent)| {
            let token = record.token(&event.key.partition);
            let mut values = event.old.iter().chain(&event.new);
            observed.is_some_and(|it| it.lanes.lane_of(token) == lane.lane)
                && values.all(|it| it.checksum == value_checksum(token, &it.value))
        };
        let is_answered = matches!(page.outcome, LaneOutcome::Open | LaneOutcome::Ended);
        let is_placed = (is_answered && begins_right) || (is_interrupted && page.events.is_empty());
        numbers.verdict.expect(is_placed && page.events.iter().all(is_intact), || {
            format!("{:.2000}", format!("{read:?} gets {page:?}"))
        });
        let got = Vec::from_iter(page.events.iter().map(|(number, _)| *number));
        numbers.on_read(lane, (page.first, page.next), &got, |event| {
            is_wanted(event, read.filter.as_ref())
        });
        if page.outcome == LaneOutcome::Ended && !is_interrupted {
            let is_exact = self.tables.policy_of(lane.table) == Some(ConflictPolicy::Register);
            numbers.on_ended(lane, page.next, is_exact);
        }
    }
}

/// Watches some keys in several stints. The events that the library returns must follow each other, also across its cursors.
async fn watch(link: &Arc<Link>, table: &quoit_client::Table) -> Result<(), WatchError> {
    let key = workloads::key(link.below(12) as u32);
    let filter = |sort| Some(KeyFilter { partition: key.partition.clone(), sort });
    let (scope, filter) = link.pick(&[
        (Scope::Table, None),
        (Scope::Partition(key.partition.clone()), filter(None)),
        (Scope::Key(key.clone()), filter(Some(key.sort.clone()))),
    ]);
    let mut watch = table.watch(scope.clone(), link.pick(&[Start::Oldest, Start::Now])).await?;
    let mut seen = watch.cursor();
    for _ in 0..=link.below(4) {
        let mut stint = link.pause_us(link.below(2 * PAUSE_US_MAX));
        while let Some(event) = unless(&mut stint, watch.next()).await.transpose()? {
            let lane =
                FeedLane { table: table.definition().id, feed: seen.feed(), lane: event.lane };
            let from = seen.next_number(event.lane).expect("the cursor has the lanes of its watch");
            seen.advance(event.lane, event.number + 1);
            let filter = filter.clone();
            link.tell(move |world, _| {
                world.count_tracking("events watched", 1);
                if world.is_judged_table(lane.table) {
                    world.checks.numbers.on_read(
                        lane,
                        (from, event.number + 1),
                        &[event.number],
                        |it| is_wanted(it, filter.as_ref()),
                    );
                }
            });
        }
        watch.pause();
        link.pause_us(link.below(PAUSE_US_MAX)).await;
        if link.below(2) == 0 {
            watch = table.watch(scope.clone(), Start::Cursor(watch.cursor())).await?;
        }
    }
    Ok(())
}

fn is_wanted(event: &FeedEvent, filter: Option<&KeyFilter>) -> bool {
    filter.is_none_or(|it| {
        it.partition == event.key.partition
            && it.sort.as_ref().is_none_or(|sort| *sort == event.key.sort)
    })
}
