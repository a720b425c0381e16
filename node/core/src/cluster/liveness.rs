//! Which peers are connected and alive, and what their clocks say. This information may be wrong or late, so replication
//! does not depend on it. The lease of rules does (`turn::expiry::rules`), and late information only shortens that lease.

use std::collections::BTreeMap;

use quoit_ring::{Epoch, NodeId, WallTime};

use crate::time::{Instant, Now};

/// How long a reading of a peer's wall clock counts for [`Liveness::median_offset_ms`].
const OFFSET_VALID_MS: u64 = 10_000;
/// How long a reading counts for the corrected clock, even if the peer cannot be reached. If only two nodes are
/// left, the reading of the third clock still shows which of the two is wrong. Monotonic clocks drift apart by
/// less than half a second in that time.
const CORRECTION_VALID_MS: u64 = 3_600_000;
/// Minimum time for which a peer's greatest reading is preferred to later ones. A ping that was delayed makes the
/// peer's clock seem behind, never ahead, so the greatest reading is the most accurate one.
const GREATEST_MS: u64 = 10_000;

/// The state of all peers that were ever heard of, by node.
#[derive(Debug, Clone, Default)]
pub struct Liveness {
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Clone, Default)]
struct Peer {
    connected: bool,
    /// Whether the peer's shard has said that it has no disk. It then counts as disconnected.
    is_stopped: bool,
    /// Whether the peer ran the previous release on the latest connection, also if that is lost.
    is_previous: bool,
    /// The version of the cluster record that the peer has last announced on this connection; 0 if none.
    epoch: Epoch,
    /// Whether the peer has last said that its disk, processor or links are slow.
    is_slow: bool,
    /// Whether gossip suspects that the peer is dead.
    seems_dead: bool,
    /// The peer's wall clock minus this node's monotonic clock, in milliseconds, and when it was read. Unlike a
    /// difference of two wall clocks, this stays correct if this node's wall clock jumps.
    ahead: Option<(i64, Instant)>,
    greatest: Greatest,
    /// When the peer has sent its latest ping that announced no later record than this node's.
    agreed_at: Option<Instant>,
}

impl Peer {
    fn is_usable(&self) -> bool {
        self.connected && !self.is_stopped
    }
}

/// The greatest of a peer's recent readings, as [`Peer::ahead`] counts them.
#[derive(Debug, Clone, Copy)]
struct Greatest {
    /// Since when [`Greatest::ahead_ms`] is gathered.
    since: Instant,
    ahead_ms: i64,
    /// The greatest reading of the period before.
    before_ms: i64,
}

impl Default for Greatest {
    fn default() -> Self {
        Self { since: Instant(0), ahead_ms: i64::MIN, before_ms: i64::MIN }
    }
}

impl Greatest {
    fn note(&mut self, ahead_ms: i64, now: Instant) {
        if now.ms_since(self.since) >= GREATEST_MS {
            *self = Self { since: now, ahead_ms, before_ms: self.ahead_ms };
        }
        self.ahead_ms = self.ahead_ms.max(ahead_ms);
    }
}

impl Liveness {
    /// Notes that a peer is connected, and the version of the peer protocol.
    pub fn on_connected(&mut self, node: NodeId, version: u16) {
        let peer = self.peers.entry(node).or_default();
        peer.connected = true;
        peer.is_previous = version < quoit_ring::VERSION;
    }

    /// Notes that the connection to a peer is lost.
    pub fn on_disconnected(&mut self, node: NodeId) {
        let peer = self.peers.entry(node).or_default();
        (peer.connected, peer.is_stopped) = (false, false);
        peer.epoch = Epoch(0);
    }

    /// Notes whether a peer's shard has stopped, and returns what was known before.
    pub(crate) fn set_stopped(&mut self, node: NodeId, is_stopped: bool) -> bool {
        std::mem::replace(&mut self.peers.entry(node).or_default().is_stopped, is_stopped)
    }

    /// Whether a peer has a connection, although it counts as disconnected: its shard has stopped.
    pub(crate) fn is_stopped(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.connected && peer.is_stopped)
    }

    /// Notes the version of the cluster record that a peer follows.
    pub fn on_epoch(&mut self, node: NodeId, epoch: Epoch) {
        self.peers.entry(node).or_default().epoch = epoch;
    }

    /// The version of the cluster record that a peer has last announced on this connection; 0 if none.
    pub fn epoch(&self, node: NodeId) -> Epoch {
        self.peers.get(&node).map_or(Epoch(0), |peer| peer.epoch)
    }

    pub(crate) fn set_slow(&mut self, node: NodeId, is_slow: bool) {
        self.peers.entry(node).or_default().is_slow = is_slow;
    }

    /// Whether a peer has last said that its disk, processor or links are slow.
    pub(crate) fn is_slow(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_slow)
    }

    /// Whether a peer ran the previous release when it was last connected.
    pub(crate) fn is_previous(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_previous)
    }

    /// Notes whether gossip considers a peer alive.
    pub fn on_belief(&mut self, node: NodeId, alive: bool) {
        self.peers.entry(node).or_default().seems_dead = !alive;
    }

    /// Notes a reading of the peer's wall clock.
    pub fn on_clock(&mut self, node: NodeId, theirs: WallTime, now: Instant) {
        let ahead = Now { instant: now, wall: theirs }.wall_ahead_ms();
        let peer = self.peers.entry(node).or_default();
        peer.ahead = Some((ahead, now));
        peer.greatest.note(ahead, now);
    }

    /// Notes that the ping with the latest reading of the peer's clock has announced no later record than this node's.
    pub(crate) fn on_agreement(&mut self, node: NodeId) {
        let peer = self.peers.entry(node).or_default();
        let Some((ahead_ms, arrived)) = peer.ahead else { return };
        // The ping may have waited in a socket while this node was paused. Its clock then seems behind by that time.
        let delay_ms = peer.greatest.ahead_ms.max(peer.greatest.before_ms).abs_diff(ahead_ms);
        let sent = arrived.0.checked_sub(delay_ms.saturating_mul(1_000)).map(Instant);
        peer.agreed_at = peer.agreed_at.max(sent);
    }

    /// The latest time at which a peer is known to have followed no later record than this node does.
    pub(crate) fn agreed_at(&self, node: NodeId) -> Option<Instant> {
        self.peers.get(&node)?.agreed_at
    }

    /// Whether a peer is connected.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(Peer::is_usable)
    }

    /// The peers that ran the previous release when they were last connected.
    pub(crate) fn of_previous_release(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.is_previous).map(|(node, _)| *node)
    }

    /// Whether a peer is connected and gossip considers it alive.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_usable() && !peer.seems_dead)
    }

    /// The peer's wall clock minus this node's, by the latest reading, in milliseconds; 0 without a reading.
    pub fn offset_ms(&self, node: NodeId, now: Now) -> i64 {
        let ahead = self.peers.get(&node).and_then(|peer| peer.ahead);
        ahead.map_or(0, |(ahead, _)| ahead.saturating_sub(now.wall_ahead_ms()))
    }

    /// Each known wall clock minus this node's monotonic clock, in milliseconds, beginning with this node's own
    /// wall clock. This is the argument of [`quoit_ring::CorrectedClock::correct`].
    pub fn walls_ahead_ms(&self, now: Now) -> Vec<i64> {
        let readings = self.peers.values().filter(|peer| {
            peer.ahead.is_some_and(|(_, read)| now.instant.ms_since(read) <= CORRECTION_VALID_MS)
        });
        let theirs = readings.map(|peer| peer.greatest.ahead_ms.max(peer.greatest.before_ms));
        [now.wall_ahead_ms()].into_iter().chain(theirs).collect()
    }

    /// The wall clock of each connected peer that has told it lately, minus this node's, in milliseconds.
    pub(crate) fn offsets_ms(&self, now: Now) -> impl Iterator<Item = i64> {
        self.peers.values().filter(|peer| peer.connected).filter_map(move |peer| {
            let (ahead, read) = peer.ahead?;
            let offset = ahead.saturating_sub(now.wall_ahead_ms());
            (now.instant.ms_since(read) <= OFFSET_VALID_MS).then_some(offset)
        })
    }

    /// The median of all wall clocks, this node's among them, minus this node's, in milliseconds. With an even
    /// number of clocks, the middle one that is nearer to this node's.
    pub fn median_offset_ms(&self, now: Now) -> i64 {
        let mut offsets: Vec<i64> = self.offsets_ms(now).chain([0]).collect();
        offsets.sort_unstable();
        let (low, high) = (offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2]);
        if low.unsigned_abs() <= high.unsigned_abs() { low } else { high }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn liveness(offsets: &[i64]) -> Liveness {
        let mut liveness = Liveness::default();
        for (node, offset) in (1..).map(NodeId).zip(offsets) {
            liveness.on_connected(node, 6);
            let theirs = WallTime(1_000_000_u64.saturating_add_signed(*offset));
            liveness.on_clock(node, theirs, Instant(0));
        }
        liveness
    }

    /// The time `milliseconds` after the readings, by a wall clock that has since jumped by `jump_ms`.
    fn later(milliseconds: u64, jump_ms: i64) -> Now {
        let wall = (1_000_000 + milliseconds).saturating_add_signed(jump_ms);
        Now { instant: Instant(0).plus_ms(milliseconds), wall: WallTime(wall) }
    }

    #[test]
    fn of_three_nodes_only_the_one_with_the_wrong_clock_sees_an_offset() {
        assert_eq!(liveness(&[0, 900_000]).median_offset_ms(later(0, 0)), 0);
        assert_eq!(liveness(&[-900_000, -900_000]).median_offset_ms(later(0, 0)), -900_000);
    }

    #[test]
    fn a_jump_of_the_own_clock_is_noticed_before_the_next_message_of_a_peer() {
        let liveness = liveness(&[0, 5]);
        for jump in [7_200_000, -800_000] {
            assert_eq!(
                liveness.median_offset_ms(later(700, jump)),
                -jump + if jump > 0 { 5 } else { 0 }
            );
            assert_eq!(liveness.offset_ms(NodeId(1), later(700, jump)), -jump);
        }
        assert_eq!(liveness.median_offset_ms(later(700, 0)), 0);
    }

    #[test]
    fn old_readings_of_the_clocks_of_peers_do_not_count() {
        let liveness = liveness(&[900_000, 900_000]);
        assert_eq!(liveness.median_offset_ms(later(20_000, 0)), 0);
    }

    #[test]
    fn the_clock_of_a_disconnected_peer_counts_for_an_hour() {
        let mut liveness = liveness(&[7]);
        liveness.on_disconnected(NodeId(1));
        assert_eq!(liveness.walls_ahead_ms(later(3_000_000, 0)), [1_000_000, 1_000_007]);
        assert_eq!(liveness.walls_ahead_ms(later(4_000_000, 0)), [1_000_000]);
    }

    #[test]
    fn delayed_pings_do_not_make_a_peers_clock_seem_behind() {
        let mut liveness = liveness(&[0]);
        // This node was stopped for 20 s, and now handles the pings that arrived in that time.
        let now = later(20_000, 0);
        for sent_ms in [1_000, 2_000, 19_000] {
            liveness.on_clock(NodeId(1), WallTime(1_000_000 + sent_ms), now.instant);
            assert_eq!(liveness.walls_ahead_ms(now), [1_000_000; 2]);
        }
        // A clock that was set back is followed after a while.
        for second in 21..60 {
            let now = later(second * 1_000, 0);
            liveness.on_clock(NodeId(1), WallTime(now.wall.0 - 5_000), now.instant);
        }
        assert_eq!(liveness.walls_ahead_ms(later(60_000, 0)), [1_000_000, 995_000]);
    }
}
