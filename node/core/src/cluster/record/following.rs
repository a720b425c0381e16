//! How a node gets decided records from its peers, saves them, and puts them into force.

use quoit_protocol::{KnownTables, RecordDelta};
use quoit_ring::{ClusterRecord, Epoch, NodeId};

use super::saving::SavedWhole;
use super::{RecordConsensus, RecordEvent};
use crate::event::{CoreTask, Effect, Effects, StorageRequest, Tag};
use crate::messages::handshake::record_hash;
use crate::messages::peer::{AskRecord, Decided};
use crate::time::Instant;

/// Minimum interval between requests for a record that a peer has announced.
const ASK_EVERY_MS: u64 = 200;
/// Minimum interval between requests to one peer that may have a newer record. Operations wait for the answer.
const ASK_AGAIN_MS: u64 = 20;

impl<O: Clone> RecordConsensus<O> {
    /// Handles the epoch that a peer has announced. If it is newer than this node's, asks the peer for the record.
    pub fn on_epoch_seen(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        now: Instant,
        effects: &mut Effects,
    ) {
        let recently = self.asked_at.is_some_and(|at| now.ms_since(at) < ASK_EVERY_MS);
        if epoch > self.newest_epoch() && !recently {
            self.asked_at = Some(now);
            self.send_question(from, effects);
        }
    }

    /// Asks a peer for its record, if that is newer. Call this when the peer has refused a request because of another
    /// record. Operations wait for the newer one, so this does not wait for the next ping.
    pub fn ask(&mut self, peer: NodeId, now: Instant, effects: &mut Effects) {
        self.asked.retain(|_, at| now.ms_since(*at) < ASK_AGAIN_MS);
        if self.asked.contains_key(&peer) {
            return;
        }
        self.asked.insert(peer, now);
        self.send_question(peer, effects);
    }

    fn send_question(&self, to: NodeId, effects: &mut Effects) {
        let base = self.newest().filter(|record| record.is_upgraded());
        let known = base.map(KnownTables::briefly).unwrap_or_default();
        let message = AskRecord { have: self.newest_epoch(), known }.into();
        effects.push(Effect::ToPeer { to, request: 0, message });
    }

    pub(super) fn newest_epoch(&self) -> Epoch {
        self.newest().map_or(Epoch(0), |newest| newest.epoch)
    }

    /// [Asks](Self::ask) a peer for its record, if the peer follows a later epoch than this node.
    pub(crate) fn catch_up_with(
        &mut self,
        peer: NodeId,
        epoch: Epoch,
        now: Instant,
        effects: &mut Effects,
    ) {
        if epoch > self.epoch() && peer != self.node {
            self.ask(peer, now, effects);
        }
    }

    pub(super) fn send_record(&mut self, to: NodeId, known: &KnownTables, effects: &mut Effects) {
        if let Some(record) = self.decided().map(|it| RecordDelta::new(it, known)) {
            self.send(to, 0, Box::new(Decided { record }).into(), effects);
        }
    }

    /// Saves a decided record, if it is newer than all that this node has. The record comes into force only when it is
    /// durable: otherwise a restart could take this node back to an older one, under which it has stopped serving.
    pub(super) fn adopt(&mut self, record: ClusterRecord, effects: &mut Effects) {
        if record.epoch <= self.newest_epoch() || record.cluster != self.genesis.cluster {
            if record.epoch == self.epoch() && record_hash(&record) != self.current_hash {
                effects.push(Effect::Note(format!(
                    "a peer has a different cluster record of version {}, which was ignored",
                    record.epoch
                )));
            }
            return;
        }
        if self.saved_whole.may_have_later(record.epoch) {
            return;
        }
        // Clusters that were created with one secret have the same id.
        if self.newest().is_some_and(|newest| newest.ring_key != record.ring_key) {
            let text =
                "a peer has sent the record of another cluster with the same id, which was ignored";
            return effects.push(Effect::Note(text.to_owned()));
        }
        if let Err(error) = record.check() {
            effects.push(Effect::Note(error.to_string()));
            return;
        }
        // A former member never serves again. It could not even begin an era, because the members do not answer it.
        let is_member = record.member(self.node).is_some();
        if is_member && self.has_followed_lost_versions(&record) {
            return self.follow_after_era(record);
        }
        if !is_member {
            self.after_era = None;
        }
        self.save_record(record, effects);
    }

    pub(super) fn save_record(&mut self, record: ClusterRecord, effects: &mut Effects) {
        // A slow disk would fall ever further behind. But a client that waits here needs the very version of its change.
        if self.changes.is_empty() {
            self.adopting.truncate(1);
        }
        self.adopting.push_back(record);
        if self.adopting.len() == 1 {
            self.save_oldest(effects);
        }
    }

    fn save_oldest(&mut self, effects: &mut Effects) {
        if let Some(record) = self.adopting.front().filter(|_| self.has_disk) {
            let (name, bytes) = self.saved_whole.document_for(record, self.node);
            let request = StorageRequest::Save { name, bytes };
            let tag = Tag::Core(CoreTask::Record);
            effects.push(Effect::ToStorage { tag, request, until: None });
        }
    }

    /// Whether a decided record waits although there is no disk to save it on.
    pub(crate) fn has_unsaved_record(&self) -> bool {
        !self.has_disk && !self.adopting.is_empty()
    }

    /// Handles the result of saving the oldest record in `adopting`. If the save failed, the record is dropped; pings
    /// announce it again.
    pub fn on_record_saved(
        &mut self,
        result: Result<(), String>,
        now: Instant,
        effects: &mut Effects,
    ) {
        let Some(record) = self.adopting.pop_front() else { return };
        if result.is_err() {
            self.saved_whole = SavedWhole::after_failure(record.epoch);
        }
        self.save_oldest(effects);
        if let Err(reason) = result {
            effects.push(Effect::Note(format!("the cluster record cannot be saved: {reason}")));
            return;
        }
        let epoch = record.epoch;
        self.put_into_force(record);
        effects.push(Effect::Publish { key: "epoch", value: epoch.to_string() });
        effects.extend(self.current().cloned().map(Box::new).map(Effect::FollowRecord));
        if self.proposal.as_ref().is_some_and(|proposal| proposal.epoch <= epoch) {
            self.proposal = None;
        }
        self.propose_at = None;
        self.failed_tries = 0;
        self.events.push(RecordEvent::NewRecord);
        self.expect_new_era_again();
        self.end_decided_changes();
        self.work_on_changes(now, effects);
    }
}
