//! Records of a recovered cluster.
//!
//! When a cluster has lost a majority of its voters for good, an operator gives the surviving members a record that no
//! majority has decided (`quoit recover`, [`quoit_ring::layout::recover`]). It continues an earlier version. A member
//! that was away may have followed later versions, which are lost with the voters. This member may have deleted data of
//! virtual nodes that it owns again now. So it distrusts its data before it follows the recovered record:
//!
//! 1. The record waits, and [`RecordConsensus`] reports [`RecordEvent::NewEra`].
//! 2. The node acts as after the loss of its disk: its store distrusts all data, and the node takes a new incarnation
//!    (see [`crate::cluster::continuity`]).
//! 3. When both are durable, [`RecordConsensus`] saves the record.

use quoit_ring::ClusterRecord;

use super::{RecordConsensus, RecordEvent};
use crate::event::Effects;

/// A recovered record that waits until the store has begun a new era.
#[derive(Debug)]
pub(super) struct AfterEra {
    record: ClusterRecord,
    /// The least incarnation that the node can have after the new era. `None` until the node knows that it must begin
    /// one.
    incarnation: Option<u64>,
}

impl<O: Clone> RecordConsensus<O> {
    /// The newest decided record that this node knows. It may still be being saved.
    pub(crate) fn newest(&self) -> Option<&ClusterRecord> {
        self.adopting.back().or(self.current.as_deref())
    }

    /// The record that this node will follow once its store has begun a new era.
    pub fn followed_after_era(&self) -> Option<&ClusterRecord> {
        self.after_era.as_ref().map(|waiting| &waiting.record)
    }

    /// Whether this node has followed versions that are lost, because a recovered record continues without them.
    pub(super) fn has_followed_lost_versions(&self, record: &ClusterRecord) -> bool {
        let Some(newest) = self.newest() else { return false };
        let is_known = |epoch| newest.layout().recovered.contains(epoch);
        // All entries count, not only the last: the cluster may have recovered twice while this node was away.
        record
            .layout()
            .recovered
            .iter()
            .any(|continued| newest.epoch > *continued && !is_known(continued))
    }

    /// Lets a record wait until the store has begun a new era.
    pub(super) fn follow_after_era(&mut self, record: ClusterRecord) {
        match &mut self.after_era {
            Some(waiting) if waiting.record.epoch >= record.epoch => {}
            Some(waiting) => waiting.record = record,
            None => self.after_era = Some(AfterEra { record, incarnation: None }),
        }
    }

    /// Reports that a new era is needed, unless the node knows that.
    pub(super) fn report_new_era(&mut self) {
        if self.after_era.as_ref().is_some_and(|waiting| waiting.incarnation.is_none()) {
            self.events.push(RecordEvent::NewEra);
        }
    }

    /// The node is about to begin a new era. Its incarnation will be at least this one.
    pub fn on_new_era_expected(&mut self, incarnation: u64) {
        if let Some(waiting) = &mut self.after_era {
            waiting.incarnation = Some(incarnation);
        }
    }

    /// Has the node begin the new era again, because another record has come into force. The node takes a loss from the
    /// incarnation that a record names, and has forgotten this one.
    pub(super) fn expect_new_era_again(&mut self) {
        if let Some(waiting) = &mut self.after_era {
            waiting.incarnation = None;
        }
    }

    /// Saves the waiting record, if the node has its new incarnation.
    pub(super) fn end_wait_for_era(&mut self, effects: &mut Effects) {
        let votes_as = self.votes_as;
        let is_renewed = |waiting: &mut AfterEra| {
            waiting.incarnation.is_some_and(|least| votes_as >= Some(least))
        };
        if let Some(AfterEra { record, .. }) = self.after_era.take_if(is_renewed)
            && self.newest().is_none_or(|newest| newest.epoch < record.epoch)
        {
            self.save_record(record, effects);
        }
    }

    /// Checks a record that an operator gives to this node after the loss of a majority of the voters.
    ///
    /// # Errors
    /// The reason why this node must not follow it, as text for the operator.
    pub(super) fn check_recovered(&self, record: &ClusterRecord) -> Result<(), String> {
        record.check().map_err(|error| error.to_string())?;
        if record.cluster != self.genesis.cluster {
            return Err(format!(
                "the record is of cluster {}, and this node belongs to cluster {}: ask a node of that cluster",
                record.cluster, self.genesis.cluster
            ));
        }
        if self.newest().is_some_and(|newest| newest.ring_key != record.ring_key) {
            return Err(
                "the record is of another cluster with the same id: ask a node of that cluster"
                    .to_owned(),
            );
        }
        if record.member(self.node).is_none() {
            return Err(format!(
                "{} is no member in the record: recover the cluster with a record of its members",
                self.node
            ));
        }
        // A client gets the record without the parts that it may not see or cannot decode. The recovery would lose them.
        let lacks_parts = |newest: &ClusterRecord| {
            record.version() < newest.version()
                || (record.extension.is_none() && newest.extension.is_some())
        };
        if self.adopting.back().or(self.decided().map(|it| &**it)).is_some_and(lacks_parts) {
            let reason = "the record lacks the cluster's access rules or other parts: run quoit recover with the version of the nodes";
            return Err(reason.to_owned());
        }
        let is_known = |last| self.newest().is_some_and(|it| it.layout().recovered.contains(last));
        let is_new = record.layout().recovered.last().is_some_and(|last| !is_known(last));
        if !is_new || self.newest().is_some_and(|newest| newest.epoch >= record.epoch) {
            return Err(
                "this node follows the same or a later record: run quoit recover again if it is still needed"
                    .to_owned(),
            );
        }
        Ok(())
    }
}
