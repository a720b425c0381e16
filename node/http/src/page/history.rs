//! The last ten minutes of the page's charts, so that a newly opened page shows what happened before.
//!
//! Each overview of the cluster is added to the current point of the charts. A point covers one [`STEP`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

/// How long points and events are kept.
const KEPT: Duration = Duration::from_secs(600);
/// The time that a point covers.
pub(super) const STEP: Duration = Duration::from_secs(5);
/// Maximum number of events that are kept. A node that restarts all the time must not fill the memory.
const EVENTS_MAX: usize = 64;

/// The points of the charts, and the events of the members.
#[derive(Debug, Default)]
pub(super) struct History {
    points: VecDeque<Point>,
    events: VecDeque<Event>,
    /// The last known state of each member, by name.
    members: BTreeMap<String, Member>,
}

/// A point of the charts: the overviews of one [`STEP`].
#[derive(Debug)]
struct Point {
    began: Instant,
    /// When the last of its overviews was taken.
    ended: Instant,
    /// Number of overviews.
    overviews: u64,
    /// Sum over the overviews. Divided by their number, it is the mean rate.
    per_second: u64,
    /// Sum over the overviews.
    failed_per_second: u64,
    /// Maximum over the overviews.
    p50_us: u64,
    /// Maximum over the overviews.
    p99_us: u64,
}

/// A member that went down, came up or restarted.
#[derive(Debug)]
struct Event {
    at: Instant,
    node: String,
    what: &'static str,
}

#[derive(Debug, Clone, Copy)]
struct Member {
    is_down: bool,
    uptime_ms: u64,
}

impl History {
    /// Adds an overview that was taken at `now`, as [`quoit_admin::ClusterOverview::json`] has it.
    pub(super) fn note(&mut self, now: Instant, overview: &Value) {
        let is_old = |at: Instant| now.saturating_duration_since(at) >= KEPT;
        while self.points.front().is_some_and(|point| is_old(point.ended)) {
            self.points.pop_front();
        }
        while self.events.front().is_some_and(|event| is_old(event.at)) {
            self.events.pop_front();
        }
        self.note_rates(now, overview);
        for node in rows(overview, "nodes") {
            self.note_member(now, node);
        }
    }

    fn note_rates(&mut self, now: Instant, overview: &Value) {
        let is_full = |point: &Point| now.saturating_duration_since(point.began) >= STEP;
        if self.points.back().is_none_or(is_full) {
            self.points.push_back(Point {
                began: now,
                ended: now,
                overviews: 0,
                per_second: 0,
                failed_per_second: 0,
                p50_us: 0,
                p99_us: 0,
            });
        }
        let point = self.points.back_mut().expect("there is one, or it was just added");
        point.ended = now;
        point.overviews += 1;
        for operation in rows(overview, "operations") {
            let figure = |name: &str| operation[name].as_u64().unwrap_or(0);
            point.per_second += figure("per_second");
            point.failed_per_second += figure("failed_per_second");
            // Scans may be of any length: their times say nothing about the cluster.
            if operation["name"] == "get" || operation["name"] == "put" {
                point.p50_us = point.p50_us.max(figure("p50_us"));
                point.p99_us = point.p99_us.max(figure("p99_us"));
            }
        }
    }

    fn note_member(&mut self, now: Instant, node: &Value) {
        let Some(name) = node["node"].as_str() else { return };
        let known = self.members.get(name).copied();
        // A missing answer alone is no event. The state is `down` only if the other members do not reach the node
        // either.
        let is_down = node["state"] == "down";
        if node["up"] != true && !is_down {
            return;
        }
        let uptime_ms = node["uptime_ms"].as_u64().unwrap_or(0);
        self.members.insert(name.to_owned(), Member { is_down, uptime_ms });
        let what = match known {
            Some(known) if is_down && !known.is_down => "down",
            Some(known) if !is_down && known.is_down => "up",
            Some(known) if !is_down && uptime_ms < known.uptime_ms => "restarted",
            Some(_) | None => return,
        };
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(Event { at: now, node: name.to_owned(), what });
    }

    /// The history as JSON. It has ages instead of times, because the browser's clock may differ from this node's.
    pub(super) fn json(&self, now: Instant) -> Value {
        let age_ms = |at: Instant| {
            u64::try_from(now.saturating_duration_since(at).as_millis()).unwrap_or(u64::MAX)
        };
        let points = self.points.iter().map(|point| {
            json!({
                "age_ms": age_ms(point.ended),
                "per_second": point.per_second / point.overviews,
                "failed_per_second": point.failed_per_second.div_ceil(point.overviews),
                "p50_us": point.p50_us,
                "p99_us": point.p99_us,
            })
        });
        let events = self.events.iter().map(
            |event| json!({ "age_ms": age_ms(event.at), "node": event.node, "what": event.what }),
        );
        json!({
            "kept_ms": KEPT.as_secs() * 1_000,
            "step_ms": STEP.as_secs() * 1_000,
            "points": points.collect::<Vec<_>>(),
            "events": events.collect::<Vec<_>>(),
        })
    }
}

/// The rows of a list in an overview.
fn rows<'a>(overview: &'a Value, name: &str) -> &'a [Value] {
    overview[name].as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overview(per_second: u64, n2: Value) -> Value {
        let operation = |name: &str| {
            json!({ "name": name, "per_second": per_second, "failed_per_second": 1,
                "p50_us": 10 * per_second, "p99_us": 100 * per_second })
        };
        let n1 = json!({ "node": "n1", "up": true, "state": "serving", "uptime_ms": 9 });
        json!({ "operations": [operation("get"), operation("scan")], "nodes": [n1, n2] })
    }

    fn n2(state: &str, uptime_ms: u64) -> Value {
        let is_up = state == "serving";
        json!({ "node": "n2", "up": is_up, "state": state, "uptime_ms": is_up.then_some(uptime_ms) })
    }

    #[test]
    fn a_point_has_the_mean_rate_and_the_worst_time_of_its_overviews() {
        let (mut history, start) = (History::default(), Instant::now());
        for (second, per_second) in [(0, 10), (1, 30), (5, 2)] {
            let at = start + Duration::from_secs(second);
            history.note(at, &overview(per_second, n2("serving", 5)));
        }
        let shown = history.json(start + Duration::from_secs(6));
        let point = |age_ms: u64, per_second: u64, p50_us: u64, p99_us: u64| {
            json!({ "age_ms": age_ms, "per_second": per_second, "failed_per_second": 2,
                "p50_us": p50_us, "p99_us": p99_us })
        };
        assert_eq!(
            shown["points"],
            json!([point(5_000, 40, 300, 3_000), point(1_000, 4, 20, 200)])
        );
        assert_eq!(shown["events"], json!([]));
    }

    #[test]
    fn a_node_that_is_down_up_or_restarted_is_an_event_and_a_missing_answer_is_none() {
        let (mut history, now) = (History::default(), Instant::now());
        let states = [("serving", 50), ("no answer", 0), ("serving", 60), ("down", 0), ("down", 0)];
        for (state, uptime_ms) in states.into_iter().chain([("serving", 5), ("serving", 3)]) {
            history.note(now, &overview(1, n2(state, uptime_ms)));
        }
        let events = history.json(now)["events"].take();
        let event = |what: &str| json!({ "age_ms": 0, "node": "n2", "what": what });
        assert_eq!(events, json!([event("down"), event("up"), event("restarted")]));
    }

    #[test]
    fn the_number_of_points_and_events_is_limited() {
        let (mut history, start) = (History::default(), Instant::now());
        let mut at = start;
        for second in 0..2_000 {
            at = start + Duration::from_secs(second);
            let state = if second % 2 == 0 { "serving" } else { "down" };
            history.note(at, &overview(1, n2(state, second)));
        }
        let shown = history.json(at);
        let ages = |name: &str| {
            let ages = rows(&shown, name).iter().map(|row| row["age_ms"].as_u64().unwrap());
            ages.collect::<Vec<_>>()
        };
        assert_eq!(ages("points").len(), 120);
        assert!(ages("points")[0] < 600_000);
        assert_eq!(ages("events").len(), EVENTS_MAX);
    }
}
