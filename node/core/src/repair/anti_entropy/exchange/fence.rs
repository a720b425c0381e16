//! Under which records and configuration numbers an exchange continues.
//!
//! - **Without a [layout](quoit_ring::layout)**, both replicas must follow the same version of the cluster record for
//!   each step, because the record decides which virtual nodes they share. A new version does not end the exchange if
//!   the two still share the same virtual nodes: messages are sent again until both follow it. Otherwise frequent
//!   changes of tables would end every exchange early, and some virtual nodes would never be compared.
//! - **With a layout**, there may be a new version every second, while members join or leave. So each virtual node has
//!   to have the same configuration number at both replicas instead, from the comparison of the roots to the last step.
//!   If the number changes, only the job of this virtual node ends, and nothing is reported for it.

use quoit_ring::{ClusterRecord, ConfigurationNumber, Placement, VnodeIndex};

use super::Exchange;
use crate::repair::anti_entropy::job::Failure;
use crate::repair::anti_entropy::{ExchangeContext, shared_vnodes};
use crate::turn::Turn;

impl Exchange {
    /// Continues under the record in force. Fails if the two replicas do not share the same virtual nodes any more. With
    /// a layout, it ends the jobs of virtual nodes with a new configuration number instead.
    pub(super) fn follow_record(
        &mut self,
        context: &mut ExchangeContext<'_>,
        turn: &Turn<'_>,
    ) -> Result<(), Failure> {
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        if turn.cluster.is_relabelling {
            return Err(Failure::Refused(
                "this node is relabelling the keys of a table whose N has changed".to_owned(),
            ));
        }
        if record.epoch == self.epoch {
            return Ok(());
        }
        if self.has_layout {
            let is_outdated = |vnode: &VnodeIndex| !self.is_current(*vnode, record);
            let outdated: Vec<VnodeIndex> = self.jobs.keys().copied().filter(is_outdated).collect();
            outdated.into_iter().for_each(|vnode| self.end_job(vnode, context));
        } else {
            let placement = self.placements.front().copied().unwrap_or(Placement::NONE);
            let shared = shared_vnodes(record, placement, turn.cluster.replica(), self.peer);
            if record.layout.is_some() || shared != self.shared {
                return Err(Failure::OtherRecord);
            }
        }
        self.epoch = record.epoch;
        Ok(())
    }

    /// The configuration number under which a virtual node is compared; `None` without a layout.
    pub(super) fn configuration(&self, vnode: VnodeIndex) -> Option<ConfigurationNumber> {
        let at = self.shared.binary_search(&vnode).ok()?;
        self.configurations.get(at).copied()
    }

    /// Whether a virtual node still has the configuration number under which it is compared.
    pub(super) fn is_current(&self, vnode: VnodeIndex, record: &ClusterRecord) -> bool {
        self.configuration(vnode).is_none_or(|number| number == record.configuration(vnode))
    }
}
