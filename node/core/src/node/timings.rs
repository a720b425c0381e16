//! What the driver reports about times. The share of background work follows from those of requests (`crate::shard::share`).

use quoit_ring::NodeId;

use super::NodeCore;
use crate::event::{CoreTask, Tag};
use crate::observer::trace::Spent;
use crate::shard::share::Work;
use crate::time::Now;

impl NodeCore {
    /// Reports the time that a storage thread has spent on a request. Call this just before the answer is passed to
    /// [`NodeCore::handle`].
    pub fn note_storage_time(&mut self, tag: Tag, spent: Spent, now: Now) {
        // The commit does not count: its sync is for the writes of clients in the same batch.
        let (Spent::Read { waited_us, took_us }
        | Spent::Write { waited_us, merged_us: took_us, .. }) = spent;
        let work = match tag {
            Tag::Operation(_) | Tag::Peer { .. } => {
                return self.shard.pacing.share.on_wait(waited_us, now.instant);
            }
            Tag::Exchange(_) if self.shard.anti_entropy.is_refilling() => {
                self.shard.pacing.share.on_refill(now.instant);
                Work::Refill
            }
            Tag::Exchange(_) => Work::AntiEntropy,
            Tag::PeerExchange { is_hint: true, .. } => Work::Hints,
            Tag::PeerExchange { .. } => Work::Serving,
            Tag::Transfer(_) | Tag::Sweep(_) => Work::Moves,
            Tag::Settling(_) | Tag::Core(CoreTask::Cleanup) => Work::GarbageCollection,
            Tag::Core(CoreTask::NextHints { .. } | CoreTask::Handoff { .. }) => Work::Hints,
            Tag::Core(_) => return,
        };
        let is_busy = self.shard.pacing.foreground.is_busy(now.instant);
        self.shard.pacing.share.on_step(work, took_us, is_busy, now.instant);
    }

    /// Reports how long after it was due the event loop has finished a batch of events. Only the node's status shows that.
    pub fn note_delay(&mut self, delay_ms: u64) {
        self.observer.delays.note(delay_ms);
    }

    /// Reports the round trip to each connected peer, for the node's status. Call this about once a second.
    pub fn note_round_trips(&mut self, round_trips_ms: impl Iterator<Item = (NodeId, u64)>) {
        self.observer.delays.note_round_trips(round_trips_ms);
    }

    /// Reports how long a request of a client has waited in a queue of this node. Call this just before the request is passed to
    /// [`NodeCore::handle`], which deducts the wait from its time limit.
    pub fn note_wait(&mut self, waited_us: u64, now: Now) {
        self.shard.pacing.share.on_wait(waited_us, now.instant);
        self.shard.pending.costly.held_ms = waited_us / 1_000;
    }

    /// Reports how long a message of a peer has waited for the event loop. Call this just before the message is passed to
    /// [`NodeCore::handle`].
    pub fn note_peer_wait(&mut self, waited_us: u64, now: Now) {
        self.cluster.process.remoteness.on_wait(waited_us / 1_000, now.instant);
    }
}
