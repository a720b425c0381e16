//! The feed of a `register` table: every write that took effect has one event, and no other write has one. The events of a
//! key have the order of its writes, so each old value is the new value of the event before.
//!
//! Each value is written once, and each deletion names the value that it deletes. So an event tells which write it is.

use std::collections::BTreeMap;

use super::{Course, Event};
use crate::checker::observed::{Write, explain, report, shown};
use crate::checker::verdict::Verdict;

/// What tells a write from all others: the value that it writes, or else the value that it deletes.
type Identity = (Option<i64>, Option<i64>);

fn identity(old: Option<i64>, new: Option<i64>) -> Identity {
    (old.filter(|_| new.is_none()), new)
}

/// Checks one key.
pub(super) fn check(course: &Course<'_, '_>, verdict: &mut Verdict) {
    let Course { key, events, writes, .. } = *course;
    check_chain(course, verdict);
    let mut published: BTreeMap<Identity, &Event<'_>> = BTreeMap::new();
    let mut explained = Vec::new();
    for event in events {
        let (own, effect) = (identity(event.old, event.new), event.effect());
        if let Some(first) = published.insert(own, event) {
            let message = format!("{effect} has two events");
            report(verdict, "duplicate event", key, message, [first.call, event.call]);
            continue;
        }
        let candidates = writes.iter().filter(|write| identity(write.expected, write.new) == own);
        let Some(write) = explain(candidates, (key, &effect, event.call), verdict) else {
            continue;
        };
        if write.expected.is_some() && write.expected != event.old {
            let (expected, old) = (shown(write.expected), shown(event.old));
            let message = format!("the write has replaced {expected}, but its event says {old}");
            report(verdict, "wrong old value", key, message, [write.call, event.call]);
        }
        explained.push((event, write));
    }
    check_order(key, &explained, verdict);
    if !course.is_complete {
        return;
    }
    let is_promised = |write: &&Write<'_>| {
        // A deletion without a condition may have found the key absent.
        let has_effect = write.new.or(write.expected).is_some();
        write.call.is_ok() && write.call.began() > course.active_from && has_effect
    };
    for write in writes.iter().filter(is_promised) {
        if !published.contains_key(&identity(write.expected, write.new)) {
            let message = "an acknowledged write has no event".to_owned();
            report(verdict, "lost event", key, message, [write.call]);
        }
    }
}

/// Checks that no event is missing between two others, or before the first one. This also finds the writes of unknown
/// outcome that took effect without an event.
fn check_chain(course: &Course<'_, '_>, verdict: &mut Verdict) {
    let Course { key, events, writes, active_from, .. } = *course;
    if let Some(first) = events.first().filter(|first| first.old.is_some()) {
        let write = writes.iter().find(|write| write.new == first.old);
        if write.is_none_or(|write| write.call.began() > active_from) {
            let old = shown(first.old);
            let message = format!("the first event replaces {old}, which needs an event too");
            let proof = write.map(|write| write.call).into_iter().chain([first.call]);
            report(verdict, "broken chain", key, message, proof);
        }
    }
    for (before, event) in events.iter().zip(events.iter().skip(1)) {
        if event.old != before.new {
            let (old, new) = (shown(event.old), shown(before.new));
            let message = format!("an event replaces {old}, but the one before has left {new}");
            report(verdict, "broken chain", key, message, [before.call, event.call]);
        }
    }
}

/// Checks that a write that began after another one had ended has the later event.
fn check_order(key: i64, explained: &[(&Event<'_>, &Write<'_>)], verdict: &mut Verdict) {
    // Of the events so far, the one whose write began last. A write of unknown outcome counts only if it is a put:
    // otherwise an earlier deletion of the same value may be the true one.
    let mut latest: Option<(&Event<'_>, &Write<'_>)> = None;
    for (event, write) in explained.iter().copied() {
        if let Some((earlier, later)) = latest
            && write.call.ended() < later.call.began()
        {
            let (first, second) = (event.effect(), earlier.effect());
            let message = format!("{first} had ended before {second} began, but is reported later");
            let proof = [write.call, later.call, earlier.call, event.call];
            report(verdict, "events out of order", key, message, proof);
        }
        let is_certain = write.new.is_some() || write.call.is_ok();
        if is_certain && latest.is_none_or(|(_, later)| later.call.began() < write.call.began()) {
            latest = Some((event, write));
        }
    }
}
