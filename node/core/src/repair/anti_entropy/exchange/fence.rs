//! Under which records and configuration numbers an exchange continues.
//!
//! There may be a new version of the record every second, while members join or leave. So the two replicas need not follow the same
//! one. Each virtual node must have the same configuration number at both instead, from the comparison of the roots to the last step.
//! If the number changes, only the job of this virtual node ends, and nothing is reported for it.

use quoit_ring::{ClusterRecord, ConfigurationNumber, VnodeIndex};

use super::Exchange;
use crate::repair::anti_entropy::ExchangeContext;
use crate::repair::anti_entropy::job::Failure;
use crate::turn::Turn;

impl Exchange {
    /// Continues under the record in force. Ends the jobs of virtual nodes with a new configuration number.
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
        let is_outdated = |vnode: &VnodeIndex| !self.is_current(*vnode, record);
        let outdated: Vec<VnodeIndex> = self.jobs.keys().copied().filter(is_outdated).collect();
        outdated.into_iter().for_each(|vnode| self.end_job(vnode, context));
        self.epoch = record.epoch;
        Ok(())
    }

    /// The configuration number under which a virtual node is compared; `None` unless the two replicas share it.
    pub(super) fn configuration(&self, vnode: VnodeIndex) -> Option<ConfigurationNumber> {
        let at = self.shared.binary_search(&vnode).ok()?;
        self.configurations.get(at).copied()
    }

    /// Whether a virtual node still has the configuration number under which it is compared.
    pub(super) fn is_current(&self, vnode: VnodeIndex, record: &ClusterRecord) -> bool {
        self.configuration(vnode).is_none_or(|number| number == record.configuration(vnode))
    }
}
