//! The dates under which a sweep writes entries of global indexes itself, without rounds and events for their items.
//!
//! A date is a stamp that the state of the item's lane had **before** the item was listed. All replicas then held the same state, without
//! events. So each later event of the item is appended after that stamp, and its entries have later dates. A dated write never replaces
//! these, however late it comes.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::HybridTime;
use quoit_ring::tracking::Lane;

use super::comparison::Need;
use super::walk::Surroundings;
use crate::messages::lane::{LaneId, LaneState};
use crate::messages::tasks::{KeyTask, PutCondition, TaskDone};
use crate::time::Instant;

/// How long a date is used, in milliseconds. Once the floors have passed it, all its writes are refused.
const USED_MS: u64 = 60_000;

/// The dates of one walk.
#[derive(Default)]
pub(super) struct Dates {
    /// For each lane: when the last attempt has ended, and the date unless it has failed.
    known: BTreeMap<Lane, (Instant, Option<HybridTime>)>,
    /// The unanswered tasks, and whether each one is the write.
    asked: BTreeMap<u64, (Lane, bool)>,
    /// Whether the next list repeats one that lacked dates. It asks for none, or slow lists might outlast their dates for ever.
    is_repetition: bool,
}

impl Dates {
    pub(super) fn of(&self, lane: Lane) -> Option<HybridTime> {
        self.known.get(&lane)?.1
    }

    pub(super) fn awaits(&self, number: u64) -> bool {
        self.asked.contains_key(&number)
    }

    pub(super) fn is_asking(&self) -> bool {
        !self.asked.is_empty()
    }

    /// Asks for the dates that the keys of a list lack. If there are any, the keys must be listed again afterwards.
    pub(super) fn renew(
        &mut self,
        needs: &[Need],
        listed_at: Instant,
        around: &mut Surroundings<'_, '_>,
    ) {
        if std::mem::take(&mut self.is_repetition) {
            return;
        }
        self.known.retain(|_, (at, _)| listed_at.ms_since(*at) < USED_MS);
        let with_entries = needs.iter().filter(|need| !need.entries.is_empty());
        let mut lanes: BTreeSet<Lane> =
            with_entries.map(|need| around.lane_of(&need.key)).collect();
        lanes.retain(|lane| !self.known.contains_key(lane));
        self.is_repetition = !lanes.is_empty();
        lanes.into_iter().for_each(|lane| self.ask(lane, KeyTask::Read, around));
    }

    /// A task was answered; `done` is `None` if it has failed.
    pub(super) fn on_answer(
        &mut self,
        number: u64,
        done: Option<&TaskDone>,
        around: &mut Surroundings<'_, '_>,
    ) {
        let Some((lane, is_write)) = self.asked.remove(&number) else { return };
        let date = done.and_then(|done| done.stamp).map(|stamp| stamp.0);
        let is_stale = date.is_none_or(|date| date.plus_ms(USED_MS) < around.turn.time());
        match done.filter(|_| is_stale && !is_write) {
            // The same state gets a new stamp, as when a publisher takes the lane over.
            Some(done) => {
                let value = done.value.clone().or_else(|| Some(LaneState::default().encode()));
                let condition = PutCondition::Stamp(done.stamp);
                self.ask(lane, KeyTask::Put { value, expires: None, condition }, around);
            }
            None => _ = self.known.insert(lane, (around.turn.instant(), date)),
        }
    }

    fn ask(&mut self, lane: Lane, task: KeyTask, around: &mut Surroundings<'_, '_>) {
        let key = LaneId { table: around.table.id, lane }.state_key();
        let is_write = task != KeyTask::Read;
        self.asked.insert(around.ask_task(around.tracking.log, key, task), (lane, is_write));
    }
}
