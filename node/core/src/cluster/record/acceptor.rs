//! The voter's side of a Paxos round. Promises and votes are durable before they are sent.

use quoit_protocol::RecordDelta;
use quoit_ring::{ClusterRecord, Epoch, NodeId};
use serde::{Deserialize, Serialize};

use super::{RecordConsensus, VOTE_FILE};

use crate::event::{CoreTask, Effect, Effects, StorageRequest, Tag};
use crate::messages::document::write_file;
use crate::messages::peer::{Accept, Accepted, Ballot, PeerMessage, Prepare, Promise};

/// The durable state of a voter. A voter that forgets it could contradict itself, and two records of one version could
/// be decided.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Vote {
    /// The version that is being decided. The other fields are about this version only.
    pub epoch: Epoch,
    /// The greatest ballot that was promised. Lower ballots are refused.
    pub promised: Ballot,
    /// The record that was accepted last, with its ballot. The version before completes it.
    pub accepted: Option<(Ballot, RecordDelta)>,
}

impl<O: Clone> RecordConsensus<O> {
    /// The record that this node has accepted as a voter, if it is newer than the one in force. It may be decided
    /// already.
    pub fn accepted(&self) -> Option<(Ballot, ClusterRecord)> {
        let (ballot, record) =
            self.vote.accepted.as_ref().filter(|it| it.1.epoch() > self.epoch())?;
        Some((*ballot, record.complete(self.current())?))
    }

    /// Whether this node may vote on a version now. If the version is already decided, tells the proposer.
    fn may_vote(&mut self, from: NodeId, epoch: Epoch, effects: &mut Effects) -> bool {
        if epoch <= self.epoch() {
            // Mostly the proposer has the record by now. If it has not, it asks for the tables that it lacks.
            self.send_record(from, &super::known_to_members(self.current()), effects);
            return false;
        }
        // A node that lacks an earlier record does not know the voters of this version. And a node that has lost its
        // votes must not vote before a record names its new incarnation.
        let next = epoch.0 == self.epoch().0 + 1;
        if next && self.shard.is_first() && self.is_named() && self.voters().contains(&self.node) {
            if self.vote.epoch < epoch {
                self.vote = Vote { epoch, ..Vote::default() };
            }
            return true;
        }
        false
    }

    pub(super) fn on_prepare(
        &mut self,
        from: NodeId,
        request: u64,
        prepare: Prepare,
        effects: &mut Effects,
    ) {
        if !self.may_vote(from, prepare.epoch, effects) {
            return;
        }
        // An equal ballot is a repetition: the promise is sent again. For a lower ballot, the answer carries the
        // greater one that was promised, which is a refusal.
        if prepare.ballot > self.vote.promised {
            self.vote.promised = prepare.ballot;
            self.vote_unsaved = true;
        }
        self.save_vote(effects);
        let promise = Promise {
            epoch: prepare.epoch,
            ballot: self.vote.promised,
            accepted: self.vote.accepted.clone(),
        };
        self.answer_when_saved(from, request, Box::new(promise).into(), effects);
    }

    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        request: u64,
        accept: Accept,
        effects: &mut Effects,
    ) {
        let epoch = accept.record.epoch();
        let is_valid = |it: ClusterRecord| it.check().is_ok() && it.cluster == self.genesis.cluster;
        let is_valid = accept.record.complete(self.current()).is_some_and(is_valid);
        if !self.may_vote(from, epoch, effects) || !is_valid {
            return;
        }
        let accepted = accept.ballot >= self.vote.promised;
        if accepted {
            self.vote.promised = accept.ballot;
            self.vote.accepted = Some((accept.ballot, accept.record));
            self.vote_unsaved = true;
        }
        self.save_vote(effects);
        let answer = Accepted { epoch, ballot: self.vote.promised, accepted };
        self.answer_when_saved(from, request, answer.into(), effects);
    }

    /// Saves the vote, unless its present state is saved already or being saved.
    fn save_vote(&mut self, effects: &mut Effects) {
        if !std::mem::take(&mut self.vote_unsaved) {
            return;
        }
        self.saves_asked += 1;
        let request = StorageRequest::Save { name: VOTE_FILE, bytes: write_file(&self.vote) };
        effects.push(Effect::ToStorage { tag: Tag::Core(CoreTask::Vote), request, until: None });
    }

    /// Sends an answer as soon as all saves that were asked for so far have returned, because the answer depends on
    /// them.
    fn answer_when_saved(
        &mut self,
        to: NodeId,
        request: u64,
        message: PeerMessage,
        effects: &mut Effects,
    ) {
        if self.saves_done == self.saves_asked {
            self.send(to, request, message, effects);
        } else {
            self.answers.push_back((self.saves_asked, to, request, message));
        }
    }

    /// Handles the result of the oldest unfinished save of the vote, and sends the answers that waited for it. If the
    /// save failed, these answers are dropped: the proposer asks again, and that starts another save.
    pub fn on_vote_saved(
        &mut self,
        result: Result<(), String>,
        now: crate::time::Instant,
        effects: &mut Effects,
    ) {
        self.saves_done += 1;
        if let Err(reason) = &result {
            self.vote_unsaved = true;
            effects.push(Effect::Note(format!("the vote cannot be saved: {reason}")));
        }
        while let Some((save, ..)) = self.answers.front()
            && *save <= self.saves_done
        {
            let (_, to, request, message) = self.answers.pop_front().expect("just seen");
            if result.is_ok() {
                self.send(to, request, message, effects);
            }
        }
        self.drain_loopback(now, effects);
        self.work_on_changes(now, effects);
    }
}
