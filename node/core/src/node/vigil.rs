//! Handlers for peers that may be [silent](crate::turn::vigil).

use std::collections::BTreeSet;

use quoit_ring::NodeId;

use super::{NodeCore, turn};
use crate::event::{Effect, Effects};
use crate::messages::peer::Probe;
use crate::time::Now;

impl NodeCore {
    /// Probes the peers for which requests wait, and lets the requests go on without those that are silent.
    pub(super) fn look_at_awaited(&mut self, now: Now, effects: &mut Effects) {
        let mut awaited = BTreeSet::new();
        self.shard.operations.add_awaited(&mut awaited);
        awaited.extend(self.shard.register_keys.intents.awaited());
        let liveness = &self.cluster.liveness;
        // A member of the previous release knows no probes.
        let knows_probes = |node: NodeId| liveness.of_previous_release().all(|it| it != node);
        awaited.retain(|node| liveness.is_connected(*node) && knows_probes(*node));
        let findings = self.shard.pending.vigil.look(&awaited, &self.cluster, now.instant);
        for to in findings.to_probe {
            self.shard.pending.silences.on_asked(to, now.instant);
            let message = Probe { sent_us: now.instant.0 }.into();
            effects.push(Effect::ToPeer { to, request: 0, message });
        }
        for node in findings.silent {
            for id in self.shard.operations.ids() {
                self.with_operation(id, now, effects, |it, turn, lent| {
                    it.on_silent(node, turn, lent)
                });
            }
            self.shard.register_keys.intents.on_peer_lost(node, &mut turn!(self, now, effects));
        }
    }
}
