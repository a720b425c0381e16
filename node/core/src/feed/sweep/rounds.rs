//! Has rounds made for the listed keys and, if the sweep needs that, waits until the events of these keys are trimmed.
//!
//! The wait is the sweep's flow control: outboxes never hold the events of more than one list, however slow the publishers are.

use std::collections::BTreeMap;

use quoit_protocol::Key;
use quoit_ring::{HybridTime, TableId};

use super::comparison::Need;
use super::waits::Wait;
use super::walk::Surroundings;
use crate::messages::tasks::{KeyTask, Offer, PutCondition, TaskDone};

/// The unfinished work on the keys of one list.
pub(super) struct Rounds {
    /// The tasks that have not begun, or have failed.
    waiting: Vec<(Key, KeyTask)>,
    entries: Vec<Entry>,
    /// The keys whose events up to a time may not be trimmed yet. The last one was offered last.
    untrimmed: Vec<(Key, HybridTime)>,
    running: BTreeMap<u64, (Key, Errand)>,
    awaits_trims: bool,
    /// Maximum number of running tasks.
    width: usize,
    /// The same for reads of outboxes. It grows only while the reads find no events, because early reads are wasted.
    reads_max: usize,
}

/// An entry of a global index that the sweep is to write.
struct Entry {
    index: TableId,
    at: Key,
    write: KeyTask,
    /// The round for its item, in case that the write fails or finds a later one.
    round: (Key, KeyTask),
}

enum Errand {
    /// The write of an entry, in place of this round.
    Entry(KeyTask),
    Round(KeyTask),
    /// A read that shows whether the events up to this time are trimmed.
    Read(HybridTime),
}

impl Rounds {
    /// `date_of` gives the date for the entries of a key, if one was fixed before the list.
    pub(super) fn new(
        needs: Vec<Need>,
        date_of: impl Fn(&Key) -> Option<HybridTime>,
        awaits_trims: bool,
        width: usize,
    ) -> Self {
        let (waiting, entries, untrimmed, running) = Default::default();
        let mut rounds =
            Self { waiting, entries, untrimmed, running, awaits_trims, width, reads_max: 1 };
        for Need { key, task, entries } in needs {
            let Some(date) = date_of(&key).filter(|_| !entries.is_empty()) else {
                rounds.waiting.push((key, task));
                continue;
            };
            rounds.entries.extend(entries.into_iter().map(|(index, at, value)| {
                let write = KeyTask::Put {
                    value: Some(value),
                    expires: None,
                    condition: PutCondition::Before(date),
                };
                Entry { index, at, write, round: (key.clone(), task.clone()) }
            }));
        }
        rounds
    }

    pub(super) fn awaits(&self, number: u64) -> bool {
        self.running.contains_key(&number)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.waiting.is_empty()
            && self.entries.is_empty()
            && self.untrimmed.is_empty()
            && self.running.is_empty()
    }

    /// Stops waiting for the running tasks. [`Rounds::go_on`] repeats them.
    pub(super) fn suspend(&mut self) {
        for (key, errand) in std::mem::take(&mut self.running).into_values() {
            match errand {
                Errand::Round(task) | Errand::Entry(task) => self.waiting.push((key, task)),
                Errand::Read(time) => self.untrimmed.push((key, time)),
            }
        }
    }

    /// Begins the tasks for which there is room.
    pub(super) fn go_on(&mut self, around: &mut Surroundings<'_, '_>) {
        let table = around.table.id;
        while self.running.len() < self.width
            && let Some(Entry { index, at, write, round: (key, task) }) = self.entries.pop()
        {
            self.running.insert(around.ask_task(index, at, write), (key, Errand::Entry(task)));
        }
        while self.running.len() < self.width
            && let Some((key, task)) = self.waiting.pop()
        {
            let number = around.ask_task(table, key.clone(), task.clone());
            self.running.insert(number, (key, Errand::Round(task)));
        }
        while self.running.len() < self.reads_max
            && let Some((key, time)) = self.untrimmed.pop()
        {
            let number = around.ask_task(table, key.clone(), KeyTask::Collect);
            self.running.insert(number, (key, Errand::Read(time)));
        }
    }

    /// A task was answered.
    ///
    /// # Errors
    /// The reason why the task has to be repeated, after a pause.
    pub(super) fn on_answer(
        &mut self,
        number: u64,
        result: Result<&TaskDone, &str>,
        around: &mut Surroundings<'_, '_>,
    ) -> Result<(), Wait> {
        let Some((key, errand)) = self.running.remove(&number) else { return Ok(()) };
        match (errand, result) {
            (Errand::Entry(task), result) => {
                if !result.is_ok_and(|done| done.is_done) {
                    self.waiting.insert(0, (key, task));
                }
                result.map(drop).map_err(|reason| Wait::Key(reason.to_owned()))
            }
            (Errand::Round(_), Ok(done)) => {
                self.untrimmed
                    .extend((self.awaits_trims && done.has_more).then_some((key, done.time)));
                Ok(())
            }
            (Errand::Round(task), Err(reason)) => {
                // The other keys come first, so that a key without a majority does not delay them.
                self.waiting.insert(0, (key, task));
                Err(Wait::Key(reason.to_owned()))
            }
            (Errand::Read(time), Ok(done))
                if done.events.first().is_none_or(|it| it.made_at() > time) =>
            {
                self.reads_max = self.width.min(self.reads_max + 1);
                Ok(())
            }
            (Errand::Read(time), result) => {
                // A round with a read of the outbox offers nothing to the publisher, whatever else it does.
                let lane = around.lane_of(&key);
                let (table, events) = (around.table.id, Vec::new());
                around.turn.outbox.offer(Offer { table, lane, key: Some(key.clone()), events });
                self.untrimmed.push((key, time));
                self.reads_max = 1;
                Err(result.map_or_else(|reason| Wait::Key(reason.to_owned()), |_| Wait::Lane(lane)))
            }
        }
    }
}
