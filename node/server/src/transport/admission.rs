//! Which new connection may begin its handshake next, and which handshake is dropped if there are too many.
//!
//! A handshake costs about a millisecond of the thread that also serves requests, and the other side proves
//! its identity only at the end. Therefore:
//! - New connections wait in one queue for each source, and the queues are served in turn. So a flood from
//!   one address does not keep out connections from other addresses.
//! - Handshakes begin at a limited rate.
//! - The number of running handshakes is limited, in total and for each source. Above the limit the oldest
//!   one is dropped, because that is probably one that makes no progress.
//! - Members of the cluster have a queue of their own, which is served first.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::limits::AcceptLimits;
use super::token_bucket::Rate;

/// Number of handshakes that may begin at once after an idle period.
const HANDSHAKES_BURST: u32 = 32;
/// While the node is busy, the rate and the burst of handshakes are divided by this.
const BUSY_SHARE: u32 = 10;

/// The source by which new connections are counted and queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// A member of the cluster, at an address that the cluster record or the configuration gives it.
    Member,
    /// Any other address, as [`quoit_ring::source_of`] counts it.
    Address(IpAddr),
}

impl Source {
    /// The source of an address that belongs to no member.
    pub(super) fn of(address: IpAddr) -> Self {
        Self::Address(quoit_ring::source_of(address))
    }
}

/// New connections that wait for their handshake. The sources are served in turn.
#[derive(Debug)]
pub(super) struct HandshakeQueue<T> {
    queues: BTreeMap<Source, VecDeque<T>>,
    /// The sources with waiting connections, in the order in which they are served.
    sources: VecDeque<Source>,
    count: usize,
}

impl<T> HandshakeQueue<T> {
    pub(super) fn new() -> Self {
        Self { queues: BTreeMap::new(), sources: VecDeque::new(), count: 0 }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Queues a connection. Returns the connection if too many are waiting.
    pub(super) fn push(&mut self, source: Source, item: T, limits: &AcceptLimits) -> Option<T> {
        let queued = self.queues.get(&source).map_or(0, VecDeque::len);
        let is_member = source == Source::Member;
        if queued >= limits.handshakes_max
            || (!is_member
                && (queued >= limits.handshakes_per_source_max
                    || self.count >= limits.waiting_max()))
        {
            return Some(item);
        }
        self.queues.entry(source).or_default().push_back(item);
        self.count += 1;
        if queued == 0 {
            match source {
                Source::Member => self.sources.push_front(source),
                Source::Address(_) => self.sources.push_back(source),
            }
        }
        None
    }

    /// Takes the next connection, with its source.
    pub(super) fn pop(&mut self) -> Option<(Source, T)> {
        let source = self.sources.pop_front()?;
        let queue = self.queues.get_mut(&source)?;
        let item = queue.pop_front()?;
        self.count -= 1;
        match (queue.is_empty(), source) {
            (true, _) => drop(self.queues.remove(&source)),
            (false, Source::Member) => self.sources.push_front(source),
            (false, Source::Address(_)) => self.sources.push_back(source),
        }
        Some((source, item))
    }
}

impl AcceptLimits {
    /// The rate at which handshakes may begin. A busy node spends less of its thread's time on them.
    pub(super) fn handshake_rate(&self, is_busy: bool) -> Rate {
        let share = if is_busy { BUSY_SHARE } else { 1 };
        Rate { per_second: self.handshakes_per_second / share, burst: HANDSHAKES_BURST / share }
    }

    /// Maximum number of waiting connections that are not members'.
    fn waiting_max(&self) -> usize {
        self.handshakes_max.saturating_mul(4)
    }
}

/// The running handshakes.
#[derive(Debug, Default)]
pub(super) struct RunningHandshakes {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    number: u64,
    /// By number, so the oldest handshake is the first entry.
    running: BTreeMap<u64, (Source, Arc<Notify>)>,
    of_source: BTreeMap<Source, usize>,
}

/// The slot of one running handshake. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct HandshakeSlot {
    running: Arc<RunningHandshakes>,
    number: u64,
    /// Signalled when this handshake is dropped.
    shed: Arc<Notify>,
}

impl RunningHandshakes {
    /// Registers a handshake. If there are too many, the oldest one of the same source is dropped, or the
    /// oldest of all. Returns the slot, and whether a handshake was dropped.
    pub(super) fn begin(
        self: &Arc<Self>,
        source: Source,
        limits: &AcceptLimits,
    ) -> (HandshakeSlot, bool) {
        let mut state = self.state();
        let own = state.of_source.get(&source).copied().unwrap_or(0);
        let own_max = match source {
            Source::Member => limits.handshakes_max,
            Source::Address(_) => limits.handshakes_per_source_max,
        };
        let mut has_shed = false;
        if own >= own_max || state.running.len() >= limits.handshakes_max {
            let mut running = state.running.iter();
            // If the source has used up its share, it must free a slot itself.
            let oldest = running.find(|(_, (of, _))| own < own_max || *of == source);
            if let Some(number) = oldest.map(|(number, _)| *number) {
                has_shed = state.remove(number);
            }
        }
        state.number += 1;
        let (number, shed) = (state.number, Arc::new(Notify::new()));
        state.running.insert(number, (source, Arc::clone(&shed)));
        *state.of_source.entry(source).or_default() += 1;
        (HandshakeSlot { running: Arc::clone(self), number, shed }, has_shed)
    }

    pub(super) fn count(&self) -> usize {
        self.state().running.len()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Removes a handshake and signals its slot. Returns whether the handshake was still registered.
    fn remove(&mut self, number: u64) -> bool {
        let Some((source, shed)) = self.running.remove(&number) else { return false };
        shed.notify_one();
        if let Some(count) = self.of_source.get_mut(&source) {
            *count -= 1;
            if *count == 0 {
                self.of_source.remove(&source);
            }
        }
        true
    }
}

impl HandshakeSlot {
    /// Waits until this handshake is dropped to make room for another one.
    pub(super) async fn shed(&self) {
        self.shed.notified().await;
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.running.state().remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const LIMITS: AcceptLimits = AcceptLimits {
        handshakes_max: 4,
        handshakes_per_source_max: 2,
        handshakes_per_second: 10,
        connections_max: 1,
        connections_per_source_max: 1,
    };

    fn source(last: u8) -> Source {
        Source::of([192, 0, 2, last].into())
    }

    #[test]
    fn sources_take_turns_and_members_go_first() {
        let mut waiting = HandshakeQueue::new();
        for number in 0..3 {
            let refused = waiting.push(source(1), number, &LIMITS);
            assert_eq!(
                refused,
                (number == 2).then_some(2),
                "two connections of one source may wait"
            );
        }
        assert_eq!(waiting.push(source(2), 10, &LIMITS), None);
        assert_eq!(waiting.push(Source::Member, 20, &LIMITS), None);
        assert_eq!(waiting.push(Source::Member, 21, &LIMITS), None);
        let order: Vec<_> = std::iter::from_fn(|| waiting.pop()).map(|(_, one)| one).collect();
        assert_eq!(order, [20, 21, 0, 10, 1]);
        assert_eq!(waiting.count(), 0);
        for last in 0..16 {
            assert_eq!(waiting.push(source(last), 0, &LIMITS), None);
        }
        assert_eq!(waiting.push(source(16), 7, &LIMITS), Some(7), "the total is limited too");
        assert_eq!(waiting.push(Source::Member, 8, &LIMITS), None, "members may still wait");
    }

    #[tokio::test]
    async fn the_oldest_handshake_of_a_crowded_source_is_dropped_or_else_the_oldest_of_all() {
        let is_shed = async |slot: &HandshakeSlot| {
            tokio::time::timeout(Duration::ZERO, slot.shed()).await.is_ok()
        };
        let running = Arc::new(RunningHandshakes::default());
        let begin = |last| running.begin(source(last), &LIMITS);
        let (other, _) = begin(1);
        let (first, _) = begin(2);
        let (second, has_shed) = begin(2);
        assert!(!has_shed);
        let (third, has_shed) = begin(2);
        assert!(has_shed && is_shed(&first).await && !is_shed(&other).await);
        drop(first);
        assert_eq!(running.count(), 3);
        let (_fourth, _) = begin(3);
        let (_fifth, has_shed) = begin(4);
        assert!(has_shed && is_shed(&other).await, "the oldest of all");
        assert!(!is_shed(&second).await && !is_shed(&third).await);
        assert_eq!(running.count(), 4);
        drop((second, third));
        assert_eq!(running.count(), 2);
    }

    #[test]
    fn ipv6_addresses_of_one_network_are_one_source() {
        let source = |text: &str| Source::of(text.parse().unwrap());
        assert_eq!(source("2001:db8:1:2::1"), source("2001:db8:1:2:ffff::9"));
        assert_ne!(source("2001:db8:1:2::1"), source("2001:db8:1:3::1"));
        assert_eq!(source("::ffff:192.0.2.1"), source("192.0.2.1"));
        assert_ne!(source("192.0.2.1"), source("192.0.2.2"));
    }
}
