//! Invariants 30 and 31, for tables with a schema.
//!
//! **30.** A call that was acknowledged takes effect once, a refused one never, and any other at most once. Each item is
//! linearizable, and every item in an answer or a page is one that has taken effect.
//!
//! The trail of an item names the change before each update ([`crate::workloads::items`]), and so do conditions and
//! returned items. A change with two different predecessors was made twice. All else is a history for [`super::lines`].
//! The only calls that may take effect again are those that a node has counted as in doubt ([`super::retries`]).
//!
//! **31.** An item expires by one of its own attributes. While no pass is pending, that is the attribute of the schema.
//! Limit: a write that was sent before the pass began, and whose outcome was unknown, may take effect after the pass.

use std::collections::{BTreeMap, BTreeSet};

use quoit_items::Item;
use quoit_protocol::Sibling;
use quoit_protocol::edit::{EditVerdict, Edited};

use super::Verdict;
use super::lines::{self, Held, NEVER_US, Step};
use super::serial::Moments;
use crate::ledger::PastWrite;
use crate::workloads::items::{self, Effect, Guard, Intent};

/// What clients have asked and were told in the table with a schema. Times are virtual, in microseconds.
#[derive(Default)]
pub(crate) struct ItemHistory {
    /// Invariant 30.
    pub(crate) calls: Verdict,
    /// Invariant 31.
    pub(crate) expiry: Verdict,
    changes: BTreeMap<u32, Change>,
    /// The readings of each key.
    readings: BTreeMap<u32, Vec<Step>>,
}

/// A call or a native write.
struct Change {
    intent: Intent,
    began_us: u64,
    /// When a gateway or a native client first heard that the change is done.
    done_us: Option<u64>,
    /// Whether its caller was told in the end that the change is not done.
    is_refused: bool,
    /// Whether any item has the change in its trail.
    is_seen: bool,
    /// What the key held before the change, by all trails and answers.
    predecessors: Vec<Held>,
}

/// When a reading has begun and ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub(crate) operation: u32,
    pub(crate) began_us: u64,
    pub(crate) ended_us: u64,
}

impl ItemHistory {
    /// Records that a change begins.
    pub(crate) fn on_begun(&mut self, intent: Intent, began_us: u64) {
        let predecessors = Vec::new();
        let (done_us, is_refused, is_seen) = (None, false, false);
        let change = Change { intent, began_us, done_us, is_refused, is_seen, predecessors };
        self.changes.insert(intent.id, change);
    }

    /// Records that a change is acknowledged.
    pub(crate) fn on_done(&mut self, id: u32, now_us: u64) {
        self.change(id).done_us.get_or_insert(now_us);
    }

    /// Records that the caller of a change was told in the end that it is not done.
    pub(crate) fn on_refused(&mut self, id: u32) {
        self.change(id).is_refused = true;
    }

    /// Checks the answer to an attempt of a call. It must be true even if it never reaches the SDK.
    pub(crate) fn on_edited(&mut self, id: u32, edited: &Edited, now_us: u64) {
        self.on_answer((id, id), edited, now_us);
    }

    /// Checks why the step of a transaction is not possible. Another request may still do the step, so this reading has a moment of its own.
    pub(crate) fn on_step_refused(&mut self, id: u32, edited: &Edited, now_us: u64) {
        self.on_answer((id, u32::MAX), edited, now_us);
    }

    /// `operation` is the number that the readings of the answer get.
    fn on_answer(&mut self, (id, operation): (u32, u32), edited: &Edited, now_us: u64) {
        let Change { intent, began_us, .. } = *self.change(id);
        let (key, call) = (intent.key, intent.call);
        let span = Span { operation, began_us, ended_us: now_us };
        let items = edited.items.as_ref();
        let old = items.filter(|_| call.returns_old).map(|it| self.held(key, it.old.as_ref()));
        match &edited.verdict {
            EditVerdict::Done => {
                self.on_done(id, now_us);
                old.into_iter().for_each(|old| self.change(id).follows(old));
                if let Some(items) = items.filter(|_| call.returns_new) {
                    let new = self.held(key, items.new.as_ref());
                    self.calls.expect(new == result_of(&intent), || {
                        format!("{intent:?} returns {new:?} as its new item")
                    });
                }
            }
            EditVerdict::ConditionFalse => {
                let held = old.or((call.guard == Guard::Present).then_some(Held::Nothing));
                let may_fail =
                    held.map_or(call.guard != Guard::Always, |it| !holds(call.guard, it));
                self.calls.expect(may_fail, || {
                    format!("the condition of {intent:?} is said to be false for {held:?}")
                });
                held.into_iter().for_each(|held| self.note_reading(key, held, span));
            }
            EditVerdict::Unfit(reason) => {
                self.calls.expect(call.effect == Effect::Increase, || {
                    format!("{intent:?} fits every item, but is refused: {reason}")
                });
                self.note_reading(key, Held::Nothing, span);
            }
        }
    }

    /// Checks what a read or a page has returned for a key, and returns it.
    pub(crate) fn on_read(&mut self, key: u32, value: Option<&Sibling>, span: Span) -> Held {
        let held = self.held(key, value);
        self.note_reading(key, held, span);
        held
    }

    /// Checks an item that was read while the schema had this expiry attribute and no pending pass. `is_in_doubt` tells
    /// whether the item may have taken effect only after the pass, given when its last change was acknowledged.
    pub(crate) fn on_settled(
        &mut self,
        value: &Sibling,
        attribute: Option<usize>,
        is_in_doubt: impl FnOnce(u64) -> bool,
    ) {
        let Some((_, changes)) = self.decode(value) else { return };
        let wanted = items::ends_after(&changes).zip(attribute).map(|(ends, at)| ends[at]);
        let (found, last) = (expiry_ms(value), *changes[changes.len() - 1]);
        let is_right =
            found == wanted || is_in_doubt(self.changes[&last.id].done_us.unwrap_or(NEVER_US));
        self.expiry.expect(is_right, || {
            format!("the item of {last:?} expires at {found:?}, but by the schema at {wanted:?}")
        });
    }

    /// The keys that any change has used.
    pub(crate) fn keys(&self) -> BTreeSet<u32> {
        self.changes.values().map(|change| change.intent.key).collect()
    }

    /// The changes of a key.
    pub(crate) fn intents(&self, key: u32) -> impl Iterator<Item = &Intent> {
        self.changes.values().map(|change| &change.intent).filter(move |it| it.key == key)
    }

    /// The changes of a key that write an item. `is_excused` tells which of them may take effect any number of times.
    pub(crate) fn past_writes(
        &self,
        key: u32,
        is_excused: impl Fn(&Intent) -> bool,
    ) -> Vec<PastWrite> {
        let writes = |it: &&Change| it.intent.key == key && it.intent.call.effect != Effect::Delete;
        let past = self.changes.values().filter(writes).map(|change| PastWrite {
            id: change.intent.id,
            began_us: change.began_us,
            acknowledged_us: change.done_us,
            is_refused: change.is_refused,
            is_excused: is_excused(&change.intent),
            ..PastWrite::default()
        });
        past.collect()
    }

    /// Looks for a contradiction in the history of a key. The `excused` calls may take effect any number of times, so
    /// nothing follows from meeting their items.
    pub(crate) fn find_fault(
        &self,
        key: u32,
        excused: &BTreeSet<u32>,
        moments: &Moments,
    ) -> Option<String> {
        let is_telling = |held: &Held| !matches!(held, Held::Value(id) if excused.contains(id));
        let readings = self.readings.get(&key).into_iter().flatten();
        let mut steps: Vec<Step> = readings
            .filter(|it| it.before.as_ref().is_some_and(is_telling))
            .map(|it| it.narrowed(moments))
            .collect();
        for change in self.changes.values().filter(|change| change.intent.key == key) {
            let is_excused = excused.contains(&change.intent.id);
            if !is_excused && let Some(fault) = change.fault() {
                return Some(fault);
            }
            if change.is_refused && !is_excused {
                continue;
            }
            let step = Step {
                operation: Some(change.intent.id),
                began_us: change.began_us,
                ended_us: change.done_us.unwrap_or(NEVER_US),
                before: change.predecessor().filter(|it| !is_excused && is_telling(it)),
                after: Some(result_of(&change.intent)),
            }
            .narrowed(moments);
            steps.push(step);
            let deletes_again = is_excused && step.after == Some(Held::Nothing);
            if deletes_again || items::is_fleeting(key) {
                let after = Some(Held::Nothing);
                steps.push(Step { ended_us: NEVER_US, before: None, after, ..step });
            }
        }
        lines::find_fault(&steps)
    }

    fn change(&mut self, id: u32) -> &mut Change {
        self.changes.get_mut(&id).expect("the change has begun")
    }

    fn note_reading(&mut self, key: u32, held: Held, span: Span) {
        let Span { operation, began_us, ended_us } = span;
        let (operation, before) = (Some(operation), Some(held));
        let step = Step { operation, began_us, ended_us, before, after: None };
        self.readings.entry(key).or_default().push(step);
    }

    /// Checks a value of a key against the model, and learns the order of the changes in its trail.
    fn held(&mut self, key: u32, value: Option<&Sibling>) -> Held {
        let Some(value) = value else { return Held::Nothing };
        let is_true = |(item, changes): &(Item, Vec<&Intent>)| {
            changes.iter().all(|it| it.key == key && it.call.effect != Effect::Delete)
                && changes[1..].iter().all(|it| it.is_update())
                && *item == items::item_after(key, changes)
        };
        let found = self.decode(value).filter(is_true).map(|(_, changes)| {
            (items::ends_after(&changes), Vec::from_iter(changes.iter().map(|it| it.id)))
        });
        self.calls.expect(found.is_some(), || {
            let text = format!("{:?}", Item::decode(&value.value));
            format!("no changes lead to this item of key {key}: {text:.2000}")
        });
        let Some((ends_ms, trail)) = found else { return Held::Nothing };
        let is_own = |end_ms| ends_ms.is_some_and(|ends_ms| ends_ms.contains(&end_ms));
        self.expiry.expect(expiry_ms(value).is_none_or(is_own), || {
            format!("the item after {trail:?} expires at {:?}, not {ends_ms:?}", value.expires)
        });
        let mut held = Held::Nothing;
        for id in trail {
            let change = self.change(id);
            change.is_seen = true;
            if change.intent.is_update() {
                change.follows(held);
            }
            held = Held::Value(id);
        }
        held
    }

    /// The item in a value, and the changes in its trail, of which there is at least one.
    fn decode(&self, value: &Sibling) -> Option<(Item, Vec<&Intent>)> {
        let item = Item::decode(&value.value).ok()?;
        let trail = items::trail_of(&item).filter(|trail| !trail.is_empty())?;
        let changes = trail.iter().map(|id| Some(&self.changes.get(id)?.intent));
        Some((item, changes.collect::<Option<_>>()?))
    }
}

impl Change {
    fn follows(&mut self, held: Held) {
        if !self.predecessors.contains(&held) {
            self.predecessors.push(held);
        }
    }

    /// What the key held before the change, if that is known.
    fn predecessor(&self) -> Option<Held> {
        self.predecessors.first().copied().or(match self.intent.call.guard {
            Guard::Absent => Some(Held::Nothing),
            Guard::Writer(id) => Some(Held::Value(id)),
            Guard::Always | Guard::Present => None,
        })
    }

    /// What is wrong with this change, whatever the others have done.
    fn fault(&self) -> Option<String> {
        let (intent, call) = (&self.intent, self.intent.call);
        let fits = |held: Held| {
            holds(call.guard, held) && (call.effect != Effect::Increase || held != Held::Nothing)
        };
        match self.predecessors[..] {
            _ if self.is_refused && (self.is_seen || self.done_us.is_some()) => {
                Some(format!("{intent:?} was refused, and has taken effect"))
            }
            [one, other, ..] => {
                Some(format!("{intent:?} was made twice: after {one:?}, and after {other:?}"))
            }
            [held] if !fits(held) => Some(format!("{intent:?} was made on {held:?}")),
            _ => None,
        }
    }
}

/// What a key holds after a change.
fn result_of(intent: &Intent) -> Held {
    if intent.call.effect == Effect::Delete { Held::Nothing } else { Held::Value(intent.id) }
}

fn holds(guard: Guard, held: Held) -> bool {
    match guard {
        Guard::Always => true,
        Guard::Absent => held == Held::Nothing,
        Guard::Present => held != Held::Nothing,
        Guard::Writer(id) => held == Held::Value(id),
    }
}

fn expiry_ms(value: &Sibling) -> Option<u64> {
    value.expires.map(|time| time.wall().0)
}

#[cfg(test)]
mod tests;
