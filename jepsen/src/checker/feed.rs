//! Change feeds: each watcher gets the numbers of each lane once and in order, and all watchers get the same events.
//! `writes` and `states` then compare the events of each key with its writes.
//!
//! A feed promises to have the writes that begin after its line [`FEED_ACTIVE`]. No fault of the suite may end it. It must
//! be complete if the history ends with an export.

mod states;
#[cfg(test)]
pub(super) mod tests;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use super::observed::{Export, FEED_ACTIVE, WATCH, Write, Writes, malformed, report, shown};
use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Operation, Process, Value};

/// What the events of a feed report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reports {
    /// Every write, with its old value: a `register` table.
    Writes,
    /// Some states of each key, among them the last one: a `latest` table.
    States,
}

/// An event, as one watcher has got it.
#[derive(Debug, Clone, Copy)]
struct Event<'a> {
    call: Call<'a>,
    feed: i64,
    lane: i64,
    number: i64,
    key: i64,
    old: Option<i64>,
    new: Option<i64>,
}

/// One key in one feed.
#[derive(Debug)]
struct Course<'a, 'b> {
    key: i64,
    /// In the order of their numbers.
    events: &'b [Event<'a>],
    writes: &'b [Write<'a>],
    /// Index of the line after which every write must be in the feed.
    active_from: usize,
    /// Whether the watchers had time to get all events.
    is_complete: bool,
}

/// The feed that has every write up to the export.
#[derive(Debug)]
pub(super) struct CompleteFeed {
    /// Index of the line after which every write is in the feed.
    pub(super) active_from: usize,
    /// The new values of all events.
    pub(super) values: BTreeSet<i64>,
}

/// The events of all watchers together, by feed, lane and number.
type Numbered<'a> = BTreeMap<(i64, i64, i64), Event<'a>>;

/// Checks what the watchers have got.
pub(super) fn check(
    reports: Reports,
    history: &[Operation],
    observations: &[Call<'_>],
    writes: &Writes<'_>,
    verdict: &mut Verdict,
) -> Result<Option<CompleteFeed>, HistoryError> {
    let watches: Vec<Call<'_>> =
        observations.iter().filter(|call| call.invoke.f == WATCH).copied().collect();
    check_refusals(&watches, verdict);
    let events = watches.iter().filter(|call| call.is_ok()).map(Event::parse);
    let events = events.collect::<Result<Vec<_>, _>>()?;
    let (numbered, positions) = check_numbers(&events, verdict);
    let activations: BTreeMap<i64, usize> = marks(history, FEED_ACTIVE)
        .filter_map(|line| Some((line.value.as_int()?, line.index)))
        .collect();
    let export = Export::last(observations)?;
    let last_feed = activations.keys().last().copied().filter(|_| export.is_some());

    let by_key = group_by_key(&numbered, verdict);
    let written = last_feed.iter().flat_map(|feed| writes.0.keys().map(|key| (*feed, *key)));
    for (feed, key) in by_key.keys().copied().chain(written).collect::<BTreeSet<_>>() {
        let course = Course {
            key,
            events: by_key.get(&(feed, key)).map_or(&[], Vec::as_slice),
            writes: writes.of_key(key),
            active_from: activations.get(&feed).copied().unwrap_or(usize::MAX),
            is_complete: last_feed == Some(feed),
        };
        match reports {
            Reports::Writes => writes::check(&course, verdict),
            Reports::States => states::check(&course, verdict),
        }
        if let Some(export) = export.as_ref().filter(|_| course.is_complete) {
            check_last_event(&course, export, verdict);
        }
    }

    let watchers: BTreeSet<Process> = watches.iter().map(|call| call.invoke.process).collect();
    let (count, distinct, feeds) = (watchers.len(), numbered.len(), activations.len());
    let got = events.len();
    verdict.notes.push(format!("{count} watchers got {got} events, {distinct} different ones"));
    if feeds > 1 {
        verdict.notes.push(format!("the table had {feeds} feeds, one after the other"));
    }
    let Some(feed) = last_feed else {
        verdict.notes.push("without a last export, missing events may be unnoticed".to_owned());
        return Ok(None);
    };
    check_watchers_caught_up(feed, &watchers, &positions, verdict);
    let values = numbered.values().filter_map(|event| event.new).collect();
    Ok(Some(CompleteFeed { active_from: activations[&feed], values }))
}

impl<'a> Event<'a> {
    fn parse(call: &Call<'a>) -> Result<Self, HistoryError> {
        let field = |name| call.value().field(name).and_then(Value::as_int);
        let parse = || {
            let (feed, lane, number) = (field("feed")?, field("lane")?, field("number")?);
            let (key, old, new) = (field("key")?, field("old"), field("new"));
            Some(Self { call: *call, feed, lane, number, key, old, new })
        };
        parse().ok_or_else(|| malformed(call, "{:feed :lane :number :key :kind :old :new}"))
    }

    /// The hybrid time at which the new value was written.
    fn written(&self) -> Option<u64> {
        self.call.completion.and_then(|completion| completion.written)
    }

    /// What has happened, for messages.
    fn effect(&self) -> String {
        self.new.map_or("a deletion".to_owned(), |value| format!("the write of value {value}"))
    }
}

fn marks<'a>(history: &'a [Operation], name: &'a str) -> impl Iterator<Item = &'a Operation> {
    history.iter().filter(move |line| line.process == Process::Nemesis && line.f == name)
}

/// Reports the watchers that could not continue from their cursors.
fn check_refusals(watches: &[Call<'_>], verdict: &mut Verdict) {
    for call in watches {
        let Some(end) = call.completion else { continue };
        if end.value.field("refusal").is_some() {
            let error = end.error.as_deref().unwrap_or("no reason is known");
            let message = format!("no fault justifies that a watcher cannot continue: {error}");
            report(verdict, "cursor refused", 0, message, [*call]);
        }
    }
}

/// The event with the greatest number that each watcher has got, by feed, lane and watcher.
type Positions<'a> = BTreeMap<(i64, i64, Process), Event<'a>>;

/// Checks that each watcher gets 1, 2, 3 in each lane, and that a number names the same event for all watchers.
fn check_numbers<'a>(events: &[Event<'a>], verdict: &mut Verdict) -> (Numbered<'a>, Positions<'a>) {
    let (mut numbered, mut positions) = (Numbered::new(), Positions::new());
    for event in events {
        let Event { call, feed, lane, number, key, .. } = *event;
        let place = (feed, lane, call.invoke.process);
        let before = positions.get(&place).copied();
        let last = before.map_or(0, |before| before.number);
        if number.checked_sub(1) != Some(last) {
            let name = if number > last { "gap in numbers" } else { "repeated number" };
            let message = format!("in lane {lane}, a watcher gets number {number} after {last}");
            report(verdict, name, key, message, before.map(|it| it.call).into_iter().chain([call]));
        }
        if number > last {
            positions.insert(place, *event);
        }
        let first = numbered.entry((feed, lane, number)).or_insert(*event);
        if (first.call.value(), first.written()) != (call.value(), event.written()) {
            let message = format!("number {number} of lane {lane} names two different events");
            report(verdict, "watchers differ", key, message, [first.call, call]);
        }
    }
    (numbered, positions)
}

/// The events by feed and key. Checks what holds for single events in all tables.
fn group_by_key<'a>(
    numbered: &Numbered<'a>,
    verdict: &mut Verdict,
) -> BTreeMap<(i64, i64), Vec<Event<'a>>> {
    let mut by_key: BTreeMap<_, Vec<Event<'a>>> = BTreeMap::new();
    for event in numbered.values() {
        // No value expires in the suite.
        let kind = if event.new.is_some() { "put" } else { "delete" };
        if event.call.value().field("kind") != Some(&Value::from(kind)) {
            let message = format!("an event with {} must be a {kind}", shown(event.new));
            report(verdict, "wrong kind", event.key, message, [event.call]);
        }
        let events = by_key.entry((event.feed, event.key)).or_default();
        match events.first() {
            Some(first) if first.lane != event.lane => {
                let message = "events of different lanes have no order".to_owned();
                report(verdict, "key in two lanes", event.key, message, [first.call, event.call]);
            }
            _ => events.push(*event),
        }
    }
    by_key
}

/// Checks that the last event of a key has what the table holds in the end.
fn check_last_event(course: &Course<'_, '_>, export: &Export<'_>, verdict: &mut Verdict) {
    let held = export.values.get(&course.key).copied();
    let write = course.writes.iter().find(|write| held.is_some() && write.new == held);
    let last = course.events.last();
    let is_wrong = match last {
        Some(last) => last.new != held,
        // A key that was last written before the feed was active needs no event.
        None => write.is_some_and(|write| write.call.began() > course.active_from),
    };
    if is_wrong {
        let (held, fed) = (shown(held), shown(last.and_then(|last| last.new)));
        let message = format!("the key has {held} in the end, but {fed} by its events");
        let proof = [write.map(|it| it.call), last.map(|it| it.call), Some(export.call)];
        report(
            verdict,
            "feed differs from table",
            course.key,
            message,
            proof.into_iter().flatten(),
        );
    }
}

/// Checks that each watcher has reached the end of each lane.
fn check_watchers_caught_up(
    feed: i64,
    watchers: &BTreeSet<Process>,
    positions: &Positions<'_>,
    verdict: &mut Verdict,
) {
    let mut ends: BTreeMap<i64, &Event<'_>> = BTreeMap::new();
    for event in positions.values().filter(|event| event.feed == feed) {
        let end = ends.entry(event.lane).or_insert(event);
        *end = std::cmp::max_by_key(*end, event, |event| event.number);
    }
    for (lane, end) in ends {
        for watcher in watchers {
            let own = positions.get(&(feed, lane, *watcher));
            let (number, last) = (own.map_or(0, |own| own.number), end.number);
            if number < last {
                let message = format!("lane {lane} has {last} events, but a watcher got {number}");
                let proof = own.into_iter().chain([end]).map(|event| event.call);
                report(verdict, "watcher behind", end.key, message, proof);
            }
        }
    }
}
