//! The times by which clients and nodes tell a node that was killed or paused from one that is only waiting.
//!
//! Both look at the nodes that owe them answers, send a probe to a node that stays quiet, and give up on a node that does not answer it.
//! They count looks in place of time, so that a process that was paused itself blames no node.

/// Interval of the looks, in milliseconds.
pub const LOOK_MS: u64 = 25;
/// Time without a message after which a node gets a probe, in milliseconds.
pub const QUIET_MS: u64 = 50;
/// How long the answer to a probe may take, beside twice the usual round trip.
const ECHO_MS: u64 = 100;
/// Maximum of the usual round trip.
const ROUND_TRIP_MS_MAX: u64 = 500;

/// The round trips of the last two probes of one node. The shorter one counts, so one pause changes nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct RoundTrip(Option<[u64; 2]>);

impl RoundTrip {
    /// A probe was answered after this time.
    pub fn note(&mut self, took_ms: u64) {
        let took_ms = took_ms.min(ROUND_TRIP_MS_MAX);
        self.0 = Some([self.0.map_or(took_ms, |[_, last]| last), took_ms]);
    }

    /// The usual round trip, rounded down to whole looks; zero before the first probe.
    pub fn usual_ms(self) -> u64 {
        self.0.map_or(0, |[one, two]| one.min(two) / LOOK_MS * LOOK_MS)
    }

    /// How long the answer to a probe may take.
    pub fn patience_ms(self) -> u64 {
        ECHO_MS + 2 * self.usual_ms()
    }
}
