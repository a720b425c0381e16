//! The delays of a node's event loop and of its links, as entries of [`NodeStatus::counters`]. Older clients would refuse a field.

use quoit_ring::NodeId;

use crate::status::NodeStatus;

/// The end of the name of each of these entries. Those of a node are the greatest among its shards.
pub const DELAY_ENTRY_END: &str = "_delay_ms";

/// What is delayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delayed {
    /// The event loop: the longest time in each second from when work was due until it was done.
    EventLoop,
    /// The link to a peer: its round trip.
    Link(NodeId),
}

/// A delay in the last seconds, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Delay {
    /// The delay that nearly all of these seconds had, and that has not ended. By this figure a node is slow.
    pub lasting_ms: u64,
    /// The median. With this figure other nodes are compared. It rises sooner and falls later than the lasting delay, so no node
    /// stands out while all become slow or recover together.
    pub median_ms: u64,
}

impl Delayed {
    /// The entries for a delay.
    pub fn entries(self, delay: Delay) -> [(String, u64); 2] {
        [(self.entry("lasting"), delay.lasting_ms), (self.entry("median"), delay.median_ms)]
    }

    /// The delay in a status. `None` for a node of the previous release, and for a link that is fast or down.
    pub fn of(self, status: &NodeStatus) -> Option<Delay> {
        Some(Delay {
            lasting_ms: status.counter(&self.entry("lasting"))?,
            median_ms: status.counter(&self.entry("median"))?,
        })
    }

    fn entry(self, figure: &str) -> String {
        match self {
            Self::EventLoop => format!("event_loop_{figure}{DELAY_ENTRY_END}"),
            Self::Link(peer) => format!("link_{peer}_{figure}{DELAY_ENTRY_END}"),
        }
    }
}
