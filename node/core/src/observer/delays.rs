//! How slow this node is: the delays of its event loop and its links, and its lag behind the cluster record.
//!
//! A delay means little by itself, so `quoit status` compares those of all nodes. Each second gives one sample, however long it has
//! lasted. So one long pause does not make a node slow.

use std::collections::{BTreeMap, VecDeque};

use quoit_protocol::delays::{Delay, Delayed};
use quoit_ring::NodeId;

/// Number of samples that are kept.
const SAMPLES: usize = 15;
/// Number of samples that may be below the lasting delay. That many of the latest samples end it.
const EXCEPTIONS: usize = 3;
/// Median round trip from which a link is reported.
const LINK_MS_MIN: u64 = 10;
/// Number of seconds in a row behind the cluster record from which a node reports that.
const LAG_SECONDS_MIN: u32 = 5;

/// The samples of the last seconds.
#[derive(Debug, Default)]
pub(crate) struct Delays {
    /// The longest delay of the event loop in the present second.
    longest_ms: u64,
    event_loop: Samples,
    links: BTreeMap<NodeId, Samples>,
    lag_seconds: u32,
}

/// Times in milliseconds, the latest first.
#[derive(Debug, Default)]
struct Samples(VecDeque<u64>);

impl Delays {
    /// Notes how long after it was due the event loop has done some work.
    pub(crate) fn note(&mut self, delay_ms: u64) {
        self.longest_ms = self.longest_ms.max(delay_ms);
    }

    /// Call this once a second. `lags`: whether most members follow a later cluster record.
    pub(crate) fn end_second(&mut self, lags: bool) {
        self.event_loop.add(std::mem::take(&mut self.longest_ms));
        self.lag_seconds = if lags { self.lag_seconds.saturating_add(1) } else { 0 };
    }

    /// Call this about once a second, with all connected peers.
    pub(crate) fn note_round_trips(&mut self, round_trips_ms: impl Iterator<Item = (NodeId, u64)>) {
        let mut earlier = std::mem::take(&mut self.links);
        for (peer, took_ms) in round_trips_ms {
            let mut samples = earlier.remove(&peer).unwrap_or_default();
            samples.add(took_ms);
            self.links.insert(peer, samples);
        }
    }

    /// The entries for the node's status.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (String, u64)> {
        let links = self.links.iter().map(|(peer, it)| (Delayed::Link(*peer), it.delay()));
        let links = links.filter(|(_, delay)| delay.median_ms >= LINK_MS_MIN);
        let all = links.chain([(Delayed::EventLoop, self.event_loop.delay())]);
        all.flat_map(|(delayed, delay)| delayed.entries(delay))
    }

    /// The text for the node's status, if it has lagged behind the cluster record for long.
    pub(crate) fn lag_problem(&self) -> Option<String> {
        (self.lag_seconds >= LAG_SECONDS_MIN).then(|| {
            format!(
                "it is slow to save the cluster record: for {LAG_SECONDS_MIN} s or more, most members have followed a later \
                 version, and they coordinate in its place; check the disk of its data directory, and its links"
            )
        })
    }
}

impl Samples {
    fn add(&mut self, sample_ms: u64) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(sample_ms);
    }

    fn delay(&self) -> Delay {
        let mut sorted = Vec::from_iter(self.0.iter().copied());
        sorted.sort_unstable();
        let latest_ms = self.0.iter().take(EXCEPTIONS).copied().max().unwrap_or(0);
        Delay {
            lasting_ms: if sorted.len() < SAMPLES { 0 } else { sorted[EXCEPTIONS].min(latest_ms) },
            median_ms: sorted.get(sorted.len() / 2).copied().unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delay(runs: &[(usize, u64)]) -> (u64, u64) {
        let mut samples = Samples::default();
        for (count, sample_ms) in runs {
            (0..*count).for_each(|_| samples.add(*sample_ms));
        }
        let Delay { lasting_ms, median_ms } = samples.delay();
        (lasting_ms, median_ms)
    }

    #[test]
    fn a_delay_lasts_after_twelve_seconds_of_fifteen_and_ends_after_three() {
        assert_eq!(delay(&[]), (0, 0));
        assert_eq!(delay(&[(14, 500)]), (0, 500), "a start is slow");
        assert_eq!(delay(&[(20, 1), (11, 500)]), (1, 500));
        assert_eq!(delay(&[(20, 1), (12, 500)]), (500, 500));
        assert_eq!(delay(&[(20, 500), (2, 1)]), (500, 500));
        assert_eq!(delay(&[(20, 500), (3, 1)]), (1, 500));
    }

    #[test]
    fn only_distant_peers_that_are_connected_have_entries() {
        let mut delays = Delays::default();
        let links = |delays: &Delays| {
            Vec::from_iter(delays.entries().map(|it| it.0).filter(|it| it.starts_with("link")))
        };
        delays.note_round_trips([(NodeId(2), 1), (NodeId(3), 70)].into_iter());
        assert_eq!(links(&delays), ["link_n3_lasting_delay_ms", "link_n3_median_delay_ms"]);
        delays.note_round_trips([(NodeId(2), 1)].into_iter());
        assert!(links(&delays).is_empty());
    }
}
