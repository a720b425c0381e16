//! Small histories with each anomaly of feeds.

use crate::checker::tests::found;
use crate::checker::{Model, check, has_caught_up};
use crate::history::tests::history;

pub(in crate::checker) const ACTIVE: &str = "nemesis info feed-active 1\n";

/// A write that ends as `outcome`, or a compare-and-set if `value` is `[EXPECTED NEW]`.
pub(in crate::checker) fn write(outcome: &str, key: i64, value: &str) -> String {
    let f = if value.starts_with('[') { "cas" } else { "write" };
    format!("0 invoke {f} [{key} {value}]\n0 {outcome} {f} [{key} {value}]\n")
}

/// The events that a watcher gets in lane 0 of feed 1: `NUMBER KEY OLD NEW`, with commas between them. `NEW@7` names the
/// time of the write.
pub(in crate::checker) fn events(watcher: i64, events: &str) -> String {
    let lines = |event: &str| {
        let (event, time) = event.split_once('@').unwrap_or((event, ""));
        let [number, key, old, new] = event.split(' ').collect::<Vec<_>>()[..] else {
            panic!("no event: {event}")
        };
        let kind = if new == "nil" { "delete" } else { "put" };
        format!(
            "{watcher} invoke watch\n{watcher} ok watch {{:feed 1 :lane 0 :number {number} \
             :key {key} :kind \"{kind}\" :old {old} :new {new}}}@{time}\n"
        )
    };
    events.split(", ").map(lines).collect()
}

pub(in crate::checker) fn export(rows: &str) -> String {
    format!("9 invoke export\n9 ok export {rows}\n")
}

/// The names of the anomalies in a history.
pub(in crate::checker) fn names(model: Model, parts: &[&str]) -> Vec<&'static str> {
    found(model, &parts.concat()).into_iter().map(|(name, _)| name).collect()
}

/// Key 5 gets the values 1 and 2, and is deleted.
fn written() -> String {
    [ACTIVE, &write("ok", 5, "1"), &write("ok", 5, "[1 2]"), &write("ok", 5, "[2 nil]")].concat()
}
const ALL: &str = "1 5 nil 1, 2 5 1 2, 3 5 2 nil";

fn after(lines: &[&str]) -> Vec<&'static str> {
    names(Model::Feed, &[&[&*written()], lines].concat())
}

#[test]
fn watchers_that_get_each_write_once_are_valid() {
    assert!(after(&[&events(7, ALL), &events(8, ALL), &export("[]")]).is_empty());
}

#[test]
fn a_watcher_gets_each_number_once() {
    let with = |own| after(&[&events(7, ALL), &events(8, own)]);
    assert_eq!(with("1 5 nil 1, 3 5 2 nil"), ["gap in numbers"]);
    assert_eq!(with("2 5 1 2"), ["gap in numbers"]);
    assert_eq!(with("1 5 nil 1, 2 5 1 2, 2 5 1 2, 3 5 2 nil"), ["repeated number"]);
}

#[test]
fn all_watchers_get_the_same_events_in_the_end() {
    assert_eq!(after(&[&events(7, ALL), &events(8, "1 5 1 2")]), ["watchers differ"]);
    let short = [&*events(7, ALL), &events(8, "1 5 nil 1")].concat();
    assert!(after(&[&short]).is_empty());
    assert_eq!(after(&[&short, &export("[]")]), ["watcher behind"]);
}

#[test]
fn an_event_has_the_kind_of_its_write_and_the_lane_of_its_key() {
    assert_eq!(after(&[&events(7, ALL).replace("delete", "expire")]), ["wrong kind"]);
    let moved = events(7, "1 5 1 2").replace(":lane 0", ":lane 1");
    assert_eq!(after(&[&events(7, "1 5 nil 1"), &moved]), ["key in two lanes"]);
}

#[test]
fn a_missing_event_is_shown_by_its_neighbours_and_by_its_write() {
    let text = [&*written(), &events(7, "1 5 nil 1, 2 5 2 nil"), &export("[]")].concat();
    let expected = [("broken chain", vec![7, 8, 9, 10]), ("lost event", vec![3, 4])];
    assert_eq!(found(Model::Feed, &text), expected);
    assert_eq!(after(&[&events(7, "1 5 1 2")]), ["broken chain"]);
    assert_eq!(after(&[&export("[]")]), ["lost event"; 3]);
}

#[test]
fn a_write_of_unknown_outcome_has_an_event_exactly_if_it_took_effect() {
    let with = |more: &str, rows| {
        after(&[&write("info", 5, "3"), &events(7, &format!("{ALL}{more}")), &export(rows)])
    };
    assert!(with("", "[]").is_empty());
    assert!(with(", 4 5 nil 3", "[[5 3]]").is_empty());
    assert_eq!(with("", "[[5 3]]"), ["feed differs from table"]);
    assert_eq!(with(", 4 5 nil 3", "[]"), ["feed differs from table"]);
    let without_events = [ACTIVE, &write("info", 5, "3"), &export("[[5 3]]")];
    assert_eq!(names(Model::Feed, &without_events), ["feed differs from table"]);
}

#[test]
fn events_without_a_write_of_their_own_are_reported() {
    let third = events(7, &format!("{ALL}, 4 5 nil 3"));
    assert_eq!(after(&[&third]), ["never written"]);
    assert_eq!(after(&[&write("fail", 5, "3"), &third]), ["failed but there"]);
    assert_eq!(after(&[&third, &write("ok", 5, "3")]), ["read before it was written"]);
    assert_eq!(after(&[&events(7, &format!("{ALL}, 4 5 nil 1"))]), ["duplicate event"]);
    assert_eq!(after(&[&write("info", 5, "[1 3]"), &third]), ["wrong old value"]);
}

#[test]
fn only_concurrent_writes_may_have_either_order() {
    let swapped = events(7, "1 5 nil 2, 2 5 2 1");
    let with = |outcome| {
        names(Model::Feed, &[ACTIVE, &write(outcome, 5, "1"), &write("ok", 5, "2"), &swapped])
    };
    assert_eq!(with("ok"), ["events out of order"]);
    assert!(with("info").is_empty());
}

#[test]
fn writes_before_a_feed_is_active_need_no_events() {
    let early = write("ok", 5, "1") + &write("ok", 6, "3");
    let late = [&*write("ok", 5, "2"), &events(7, "1 5 1 2"), &export("[[5 2] [6 3]]")].concat();
    assert!(names(Model::Feed, &[&early, ACTIVE, &late]).is_empty());
}

#[test]
fn nothing_may_end_a_feed_or_take_its_last_events() {
    let refused = |why| format!("7 invoke watch\n7 fail watch {{:feed 1 :refusal \"{why}\"}}\n");
    assert_eq!(after(&[&refused("ended")]), ["cursor refused"]);
    assert_eq!(after(&[&refused("other")]), ["cursor refused"]);
    let next = [&*events(7, "1 5 nil 1"), "nemesis info feed-active 2\n"].concat();
    let later = write("ok", 6, "3") + &write("ok", 6, "[3 nil]");
    assert_eq!(after(&[&next, &later, &export("[]")]), ["lost event"; 2]);
}

#[test]
fn the_feed_of_a_latest_table_may_skip_and_repeat_but_not_go_back() {
    let writes = [ACTIVE, &write("ok", 5, "1"), &write("ok", 5, "2"), &write("ok", 5, "nil")];
    let with = |own, end: &str| names(Model::LatestFeed, &[&writes.concat(), &events(7, own), end]);
    assert!(with("1 5 nil 2@20, 2 5 nil 2@20, 3 5 nil nil", &export("[]")).is_empty());
    assert_eq!(with("1 5 nil 2@20, 2 5 nil 1@10", ""), ["event went back"]);
    assert_eq!(with("1 5 nil 2@20, 2 5 nil nil, 3 5 nil 2@20", ""), ["event went back"]);
    assert_eq!(with("1 5 nil 2@20", &export("[]")), ["feed differs from table"]);
    assert_eq!(with("1 5 nil 3@30", ""), ["never written"]);
    assert_eq!(names(Model::LatestFeed, &[&writes.concat(), &export("[]")]), ["lost event"]);
    let failed = [ACTIVE, &write("fail", 5, "1"), &events(7, "1 5 nil 1@10")];
    assert_eq!(names(Model::LatestFeed, &failed), ["failed but there"]);
}

#[test]
fn observers_wait_only_for_what_time_can_bring() {
    let is_done = |own| {
        let text = [&*written(), &events(7, own), &export("[]")].concat();
        has_caught_up(Model::Feed, &history(&text))
    };
    assert!(is_done(ALL));
    assert!(!is_done("1 5 nil 1"));
    assert!(is_done("1 5 nil 1, 2 5 1 2, 4 5 2 nil"), "a gap stays");
}

#[test]
fn observations_of_another_form_are_refused() {
    for text in ["7 invoke watch\n7 ok watch 3", "7 invoke query\n7 ok query {}", &export("[1]")] {
        assert!(check(Model::Index, &history(text)).is_err(), "{text}");
    }
}
