//! The feed of a `latest` table reports states. Values may be skipped and events repeated, but a key's events never go
//! back, and the last one is what the table holds.
//!
//! The checker of `latest` tables shows that the table holds each acknowledged write, or what has replaced it. So the last
//! event does too.

use super::{Course, Event};
use crate::checker::observed::{explain, report, shown};
use crate::checker::verdict::Verdict;

/// Checks one key.
pub(super) fn check(course: &Course<'_, '_>, verdict: &mut Verdict) {
    let Course { key, events, writes, .. } = *course;
    // The put with the greatest dot so far, and a deletion that has followed it.
    let mut greatest: Option<&Event<'_>> = None;
    let mut deletion: Option<&Event<'_>> = None;
    for event in events {
        let candidates = writes.iter().filter(|write| write.new == event.new);
        explain(candidates, (key, &event.effect(), event.call), verdict);
        if event.new.is_none() {
            deletion = Some(event);
            continue;
        }
        let is_replaced = |by: &&Event<'_>| {
            event.written() < by.written()
                || (event.written() == by.written() && deletion.is_some())
        };
        match greatest.filter(is_replaced) {
            Some(by) => {
                let message =
                    format!("{} is reported after what has replaced it", shown(event.new));
                let proof = [by, event].into_iter().chain(deletion).map(|event| event.call);
                report(verdict, "event went back", key, message, proof);
            }
            None => (greatest, deletion) = (Some(event), None),
        }
    }
    // Without any event, a key that was written and deleted again would look right in the end.
    let mut puts = writes.iter().filter(|write| write.new.is_some() && write.call.is_ok());
    if let Some(put) = puts.find(|write| write.call.began() > course.active_from)
        && course.is_complete
        && events.is_empty()
    {
        let message = "no event follows an acknowledged write".to_owned();
        report(verdict, "lost event", key, message, [put.call]);
    }
}
