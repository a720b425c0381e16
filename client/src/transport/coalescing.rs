//! Request coalescing: under load, plain writes to `register` tables wait a moment, so that they share a packet.
//!
//! In other tables, a burst of writes goes to the least busy node. In a `register` table the key decides, so a burst is
//! split among all nodes, and each part causes packets and syncs of its own on every replica. The rule here resembles
//! Nagle's algorithm: a write waits only while its node is still busy with many earlier requests.

use std::collections::BTreeMap;

use quoit_protocol::ClientRequest;
use quoit_session::{Instant, LinkId};

/// Minimum number of unanswered requests that a node must have before further ones wait. With fewer, waiting
/// would only make the node idle.
const BUSY_REQUESTS_MIN: u32 = 16;
/// Maximum number of requests that wait for one node. Larger groups save little more.
const GROUP_REQUESTS_MAX: u32 = 64;
/// How long a request waits at most: longer than a busy node needs for a burst, so that answers end most waits. The
/// runtime's timers may add another millisecond.
const WAIT_US_MAX: u64 = 8_000;

/// The requests that are queued for connections whose writing task has not been woken yet.
#[derive(Debug, Default)]
pub(crate) struct Coalescing {
    groups: BTreeMap<LinkId, Group>,
    /// Whether the last group had a single request. A caller that waits for each answer gains nothing by waiting, even
    /// if slow requests of other callers make the node look busy.
    was_alone: bool,
}

#[derive(Debug)]
struct Group {
    requests: u32,
    /// When the group is sent at the latest.
    until: Instant,
}

impl Coalescing {
    /// Notes that a request that [may wait](may_wait) was queued for a connection.
    pub(crate) fn add(&mut self, link: LinkId, now: Instant) {
        let new = Group { requests: 0, until: now.plus_us(WAIT_US_MAX) };
        self.groups.entry(link).or_insert(new).requests += 1;
    }

    /// Notes that the queued requests of a connection were sent, together with a request that may not wait.
    pub(crate) fn on_sent(&mut self, link: LinkId) {
        self.groups.remove(&link);
    }

    /// When [`Coalescing::release`] must be called at the latest.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.groups.values().map(|group| group.until).min()
    }

    /// Calls `send` for each connection whose group of requests is due. `in_flight` is the number of unanswered
    /// requests of a connection, those that wait here included.
    pub(crate) fn release(
        &mut self,
        now: Instant,
        in_flight: impl Fn(LinkId) -> u32,
        mut send: impl FnMut(LinkId),
    ) {
        self.groups.retain(|&link, group| {
            let at_node = in_flight(link).saturating_sub(group.requests);
            // Once the group has two fifths of the requests, the node would soon run out of work without it.
            let waits = at_node >= BUSY_REQUESTS_MIN
                && 2 * at_node > 3 * group.requests
                && group.requests < GROUP_REQUESTS_MAX
                && !(self.was_alone && group.requests == 1)
                && now < group.until;
            if !waits {
                self.was_alone = group.requests == 1;
                send(link);
            }
            waits
        });
    }
}

/// Whether a request is a plain write to a `register` table, or a plain edit.
pub(crate) fn may_wait(request: &ClientRequest) -> bool {
    match request {
        ClientRequest::ChangeKey(change) => change.id.blind_ms().is_some(),
        ClientRequest::EditKey(request) => request.edit.is_plain(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a group of requests is sent at this time, if the node has `at_node` earlier ones.
    fn is_sent(requests: u32, at_node: u32, after_us: u64) -> bool {
        let mut coalescing = Coalescing::default();
        (0..requests).for_each(|number| coalescing.add(LinkId(1), Instant(number.into())));
        assert_eq!(coalescing.next_deadline(), Some(Instant(WAIT_US_MAX)), "that of the first");
        let mut sent = Vec::new();
        coalescing.release(Instant(after_us), |_| at_node + requests, |link| sent.push(link));
        assert_eq!(coalescing.next_deadline().is_none(), sent == [LinkId(1)]);
        !sent.is_empty()
    }

    #[test]
    fn a_request_waits_only_if_its_node_is_busy() {
        assert!(is_sent(1, 0, 0));
        assert!(is_sent(1, BUSY_REQUESTS_MIN - 1, 0));
        assert!(!is_sent(1, BUSY_REQUESTS_MIN, 0));
    }

    #[test]
    fn single_requests_stop_waiting_after_one_has_waited_in_vain() {
        let mut coalescing = Coalescing::default();
        let mut is_sent = |requests, added, released| {
            (0..requests).for_each(|_| coalescing.add(LinkId(1), Instant(added)));
            coalescing.release(Instant(released), |_| 30, |_| {});
            coalescing.next_deadline().is_none()
        };
        assert!(is_sent(1, 0, WAIT_US_MAX));
        assert!(is_sent(1, 10_000, 10_000));
        assert!(!is_sent(2, 11_000, 11_000) && is_sent(0, 0, 11_000 + WAIT_US_MAX));
        assert!(!is_sent(1, 20_000, 20_000), "requests come together again");
    }

    #[test]
    fn a_group_is_sent_when_it_is_large_enough_or_has_waited_long_enough() {
        assert!(!is_sent(19, 30, 0) && is_sent(20, 30, 0));
        assert!(
            !is_sent(GROUP_REQUESTS_MAX - 1, 1_000, 0) && is_sent(GROUP_REQUESTS_MAX, 1_000, 0)
        );
        assert!(!is_sent(1, 30, WAIT_US_MAX - 1) && is_sent(1, 30, WAIT_US_MAX));
    }
}
