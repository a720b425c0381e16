//! A shard whose data directory has failed, while the other shards of its member go on (`internals/disks.md`).
//!
//! For its peers, such a **stopped** shard is like a member that is down: it sends [`Stopped`] in place of pings, and they treat it
//! as disconnected. It neither answers as a replica nor votes, and it stores nothing. But it keeps its connections, because the
//! first shard carries gossip and answers operators. So it also follows the cluster record, in memory, and passes requests on.
//!
//! A shard stays stopped until the process ends. If its disk returns, the next start checks it for a loss as usual.

use quoit_ring::NodeId;

use super::NodeCore;
use crate::event::Effects;
#[cfg(doc)]
use crate::messages::peer::Stopped;
use crate::time::Now;

impl NodeCore {
    /// Why this shard has stopped; `None` if it has not.
    pub fn stop_reason(&self) -> Option<&str> {
        self.cluster.continuity.stop_reason()
    }

    pub(super) fn on_disk_failed(&mut self, reason: String, now: Now, effects: &mut Effects) {
        // A member with one shard has nothing to go on with.
        assert!(!self.shard().is_whole(), "only one of several shards can stop");
        if self.stop_reason().is_some() {
            return;
        }
        self.cluster.continuity.stop(reason);
        self.cluster.consensus.has_disk = false;
        self.update_vote_right(now, effects);
        self.send_pings(now, effects);
    }

    /// Puts the decided records into force that a stopped shard cannot save. Nothing depends on its version: it acknowledges nothing,
    /// and reports no version to its peers.
    pub(super) fn follow_unsaved_records(&mut self, now: Now, effects: &mut Effects) {
        while self.cluster.consensus.has_unsaved_record() {
            self.cluster.consensus.on_record_saved(Ok(()), now.instant, effects);
            self.on_record_events(now, effects);
        }
    }

    /// The same shard of a peer has stopped.
    pub(super) fn on_peer_stopped(&mut self, node: NodeId, now: Now, effects: &mut Effects) {
        if !self.cluster.liveness.set_stopped(node, true) {
            self.give_up_on(node, now, effects);
        }
    }
}
