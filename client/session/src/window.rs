//! A limit on the requests in flight to one node, which follows the node's refusals.
//!
//! Refusing a request costs the node and the client much of what answering would cost. If the client sent refused
//! requests again and again, neither would have time for anything else. So the first refusal sets a limit on
//! unanswered requests, and further operations wait here in a queue, which costs nothing. An operation is in the
//! queues of all suitable nodes, and goes to the first that has room.
//!
//! The limit works like TCP's congestion window (Jacobson 1988; RFC 5681): refusals reduce it, at most once per
//! interval, and answers enlarge it while it is used up. Unlike TCP's, it grows by a fraction instead of a
//! constant, so that it recovers soon after a short overload.

use std::collections::BTreeSet;

use crate::{Instant, OperationId};

/// Factor by which a refusal reduces the window.
const SHRINK_FACTOR: f64 = 0.9;
/// Minimum time between two reductions. Requests that were sent together are refused together, and count once.
const SHRINK_INTERVAL_US: u64 = 100_000;
/// How much each answer enlarges a full window. A whole window of answers enlarges it by this fraction.
const GROWTH: f64 = 1.0 / 64.0;
/// How long a limit outlasts the last refusal. A quiet client gets too few answers to enlarge its window.
const LIFETIME_US: u64 = 10_000_000;
/// Time without an answer after which the requests in a full window may all be waiting for something else than the node.
const STALLED_US: u64 = 250_000;

/// Limit and queue of one node.
#[derive(Debug, Default)]
pub(crate) struct Window {
    /// Maximum number of unanswered requests, at least 1; `None` until the node has refused a request.
    size: Option<f64>,
    /// When a refusal last reduced the size.
    shrunk_at: Instant,
    /// When the window was last widened because its requests hung.
    widened_at: Instant,
    /// Until when the node wants no further requests, by the latest of its refusals.
    pub(crate) refused_until: Instant,
    /// Operations that wait for room at this node. Ids ascend, so the first is the oldest.
    pub(crate) queue: BTreeSet<OperationId>,
}

impl Window {
    /// Whether a node with `in_flight` unanswered requests may be sent another one.
    pub(crate) fn has_room(&self, in_flight: u32) -> bool {
        self.size.is_none_or(|size| f64::from(in_flight) + 1.0 <= size)
    }

    /// Whether the node has refused a request lately.
    pub(crate) fn is_limited(&self) -> bool {
        self.size.is_some()
    }

    /// The node has answered a request; `in_flight` includes that request.
    pub(crate) fn on_served(&mut self, in_flight: u32) {
        if !self.has_room(in_flight)
            && let Some(size) = &mut self.size
        {
            *size += GROWTH;
        }
    }

    /// The node has refused a request, and wants the next one after `pause_us`; `in_flight` includes that request.
    pub(crate) fn on_refused(&mut self, now: Instant, in_flight: u32, pause_us: u64) {
        self.refused_until = self.refused_until.max(now.plus_us(pause_us));
        if self.size.is_some() && now.since_us(self.shrunk_at) < SHRINK_INTERVAL_US {
            return;
        }
        self.shrunk_at = now;
        let size = self.size.unwrap_or(f64::INFINITY).min(f64::from(in_flight));
        self.size = Some((size * SHRINK_FACTOR).max(1.0));
    }

    /// Makes room for one more request if those `in_flight` have had no answer since `waits_since`, which is long ago. They may wait for
    /// a key or a replica while the node is idle. Returns whether it has made room.
    pub(crate) fn widen_if_stalled(
        &mut self,
        now: Instant,
        in_flight: u32,
        waits_since: Instant,
    ) -> bool {
        let quiet_since = waits_since.max(self.widened_at).max(self.refused_until);
        let is_stalled = !self.has_room(in_flight) && now >= quiet_since.plus_us(STALLED_US);
        if is_stalled {
            (self.size, self.widened_at) = (Some(f64::from(in_flight) + 1.0), now);
        }
        is_stalled
    }

    /// Lifts the limit if the overload is long past.
    pub(crate) fn expire(&mut self, now: Instant) {
        if now.since_us(self.shrunk_at) >= LIFETIME_US {
            self.size = None;
        }
    }

    /// Forgets the limit, for a new connection. The caller finds other nodes for the queue.
    pub(crate) fn reset(&mut self) {
        self.size = None;
        self.refused_until = Instant(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOMENT_US: u64 = 1_000;

    #[test]
    fn a_window_has_no_limit_before_the_first_refusal_and_always_allows_one_request() {
        let mut window = Window::default();
        assert!(window.has_room(u32::MAX));
        window.on_refused(Instant(1_000_000), 100, 0);
        assert!(window.has_room(89) && !window.has_room(90));
        for second in 2..100 {
            window.on_refused(Instant(second * 1_000_000), 1, 0);
        }
        assert!(window.has_room(0) && !window.has_room(1));
    }

    #[test]
    fn refusals_of_one_moment_count_once() {
        let mut window = Window::default();
        for at in 0..50 {
            window.on_refused(Instant(1_000_000 + at * MOMENT_US), 100, 0);
        }
        assert!(window.has_room(89));
        window.on_refused(Instant(2_000_000), 100, 0);
        assert!(window.has_room(80) && !window.has_room(81));
    }

    #[test]
    fn a_full_window_grows_by_a_fraction_with_each_round_of_answers() {
        let mut window = Window::default();
        window.on_refused(Instant(1_000_000), 100, 0);
        for _ in 0..1_000 {
            window.on_served(10);
        }
        assert!(!window.has_room(90), "nobody has filled it");
        let mut in_flight = 90;
        for _ in 0..64 * 5 {
            window.on_served(in_flight);
            in_flight += u32::from(window.has_room(in_flight));
        }
        assert_eq!(in_flight, 95);
    }
}
