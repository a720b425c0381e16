//! The cluster record: how a node stores it, and how the members decide its next version.
//!
//! Version e + 1 is decided once, by a single-decree Paxos round (Lamport, "Paxos Made Simple", 2001) among the
//! voters of version e. Version 1 is decided among the first voters in the list of initial members. Any member may
//! propose. Votes and records are durable before any other node learns of them. Gossip and pings only announce that
//! a newer version exists; a node that hears of one asks the announcing node for the record.
//!
//! **A voter that has lost its votes.** Such a node does not know what it has promised, so a new vote might
//! contradict an old one. But it can only have voted on versions that follow a record which it had. So it may vote
//! again on all versions after a record that it cannot have had before the loss. To get such a record, the node takes
//! a new incarnation and proposes a record that names it. The other voters decide this record. Once the node follows
//! it, the node votes again.
//!
//! **A member that has a new address.** If a node's configuration and the record have different addresses for it, the
//! node proposes a record with the address of the configuration. The same holds for its name and its host name.
//!
//! **A record of an earlier release** may lack a layout or an extension. The rest of the core sees it [reshaped](ClusterRecord::reshaped),
//! and this node proposes that form as the next version. Until then, members of the previous release cannot repair with this node.
//!
//! **Deltas.** Messages and documents leave out the tables that their reader has ([`quoit_protocol::RecordDelta`]).
//!
//! **Shards.** Each shard follows the record by itself. Only the first one votes and proposes, also for the others.
//!
//! **A proposer that is gone.** Its record may be decided without any other node knowing: a member that leaves the
//! cluster, for example, stops as soon as it follows the record without it. So a voter that
//! has accepted a record and hears of no decision proposes this record again.

mod acceptor;
mod change_result;
mod changes;
mod following;
mod members;
pub(crate) mod messages;
mod names;
mod own_steps;
mod proposer;
mod recovered;
mod saving;
mod schemas;
mod state;
mod tables;
mod tracking;

use std::collections::{BTreeMap, VecDeque};

use quoit_protocol::{KnownTables, SharedRecord};
use quoit_ring::layout::Change;
use quoit_ring::{ClusterRecord, Epoch, Names, NodeId, ShardCount, ShardId, voter_count};

pub use acceptor::Vote;
pub use change_result::ChangeResult;
pub(crate) use members::OperatorChange;
pub(crate) use own_steps::{OwnSteps, WantedSteps};
pub use state::{CHANGES_FILE, RECORD_FILE, RecordState, VOTE_FILE, load_record};

use crate::event::{Effect, Effects};
pub use crate::messages::document::StateError;
use crate::messages::handshake::{Genesis, record_hash};
use crate::messages::peer::{NotMember, PeerMessage};
use crate::random::Random;
use crate::time::Instant;
use changes::PendingChange;
use proposer::Proposal;
use recovered::AfterEra;
use saving::SavedWhole;

/// One node's part in the consensus on the cluster record: follows the newest record, votes, and proposes changes.
///
/// `O` identifies the client that waits for a change of the tables or the members.
#[derive(Debug)]
pub struct RecordConsensus<O> {
    node: NodeId,
    shard: ShardId,
    /// The incarnations that the record must name for the other shards of this member.
    incarnations: BTreeMap<ShardId, u64>,
    genesis: Genesis,
    /// The number of shards in the first record that this node proposes, and whether that record is upgraded.
    pub(crate) first: (ShardCount, bool),
    /// The names and host names in the configuration.
    names: Names,
    /// [`Genesis::hash`], which each attempt to connect to a peer needs.
    genesis_hash: u64,
    /// The record in force. It is always [in shape](ClusterRecord::is_in_shape).
    current: Option<SharedRecord>,
    /// The record in force as it was decided, if that is not in shape.
    outdated: Option<SharedRecord>,
    /// The hash of the record in force as it was decided.
    current_hash: u64,
    /// Whether `current` has a `register` table. Each answer to a forwarded request depends on this.
    has_registers: bool,
    /// Decided records that are to be saved, oldest first. The first one is being saved, and comes into force when that returns.
    adopting: VecDeque<ClusterRecord>,
    saved_whole: SavedWhole,
    /// A decided record that this node must not follow before its store has begun a new era.
    after_era: Option<AfterEra>,
    vote: Vote,
    /// Answers to proposers that wait until the vote is durable, oldest first: number of the save, receiver, request id
    /// and message.
    answers: VecDeque<(u64, NodeId, u64, PeerMessage)>,
    saves_asked: u64,
    saves_done: u64,
    proposal: Option<Proposal>,
    /// Greatest round in any ballot seen. The next proposal uses a greater one.
    round_seen: u64,
    /// Earliest time of the next proposal, after a back-off or before the first record.
    propose_at: Option<Instant>,
    /// When this node proposes the record again that it has accepted as a voter. `None` if it has accepted none, or knows
    /// what was decided.
    finish_at: Option<Instant>,
    /// Number of failed proposals since the last new record.
    failed_tries: u32,
    changes: VecDeque<PendingChange<O>>,
    /// The changes of members and owners that this node itself wants.
    own_changes: Vec<Change>,
    own_steps: WantedSteps,
    asked_at: Option<Instant>,
    /// Peers that [`RecordConsensus::ask`] has just asked.
    asked: BTreeMap<NodeId, Instant>,
    random: Random,
    /// Messages from this node to itself, as a proposer and as a voter.
    loopback: VecDeque<PeerMessage>,
    /// Whether the vote has changed since the last save was asked for, or that save failed.
    vote_unsaved: bool,
    /// Incarnation under which this node votes: 0 if it has never lost data. `None` until the node knows whether it
    /// has; then it must not vote.
    votes_as: Option<u64>,
    /// `false` once the shard has stopped. Records are then not saved, and the core puts them into force at once.
    pub(crate) has_disk: bool,
    /// Reports that the node has not taken yet, oldest first.
    events: Vec<RecordEvent<O>>,
}

/// What [`RecordConsensus`] reports to its node, which must act on it.
#[derive(Debug, Clone, PartialEq)]
pub enum RecordEvent<O> {
    /// A newer record is in force.
    NewRecord,
    /// A change of the tables has ended: the client that waits for it, and the result.
    Change(O, ChangeResult),
    /// A change of the members has ended: the client that waits for it, and the result.
    MembersChange(O, ChangeResult),
    /// The same for losses that a client has accepted without a look at them.
    LossesAccepted(O, ChangeResult),
    /// A change of the access rules has ended: the client that waits for it, and the result.
    AccessChange(O, ChangeResult),
    /// A change of the schedule of backups has ended.
    BackupsChange(O, ChangeResult),
    /// The node has followed versions that are lost, and must distrust all its data before it follows the record of the
    /// recovered cluster. Answered by [`RecordConsensus::on_new_era_expected`].
    NewEra,
}

impl<O: Clone> RecordConsensus<O> {
    /// Continues from what the disk holds.
    pub fn new(
        node: NodeId,
        genesis: Genesis,
        state: RecordState,
        mut random: Random,
        now: Instant,
    ) -> Self {
        // In a new cluster, every member proposes the first record. Members with lower ids start earlier, so that their
        // proposals seldom compete. A single member need not wait.
        let rank = genesis.members.iter().take_while(|member| member.id < node).count() as u64;
        let pause_ms = 100 + 400 * rank + random.below(100);
        let first_try = now.plus_ms(if genesis.members.len() == 1 { 0 } else { pause_ms });
        let mut consensus = Self {
            node,
            shard: ShardId::WHOLE,
            incarnations: BTreeMap::new(),
            first: (ShardCount::ONE, false),
            propose_at: state.record.is_none().then_some(first_try),
            finish_at: None,
            failed_tries: 0,
            names: Names::default(),
            genesis_hash: genesis.hash(Names::NONE),
            genesis,
            current: None,
            outdated: None,
            current_hash: 0,
            has_registers: false,
            adopting: VecDeque::new(),
            saved_whole: SavedWhole::default(),
            after_era: None,
            vote: state.vote,
            answers: VecDeque::new(),
            saves_asked: 0,
            saves_done: 0,
            proposal: None,
            round_seen: 0,
            changes: VecDeque::new(),
            own_changes: Vec::new(),
            own_steps: WantedSteps::default(),
            asked_at: None,
            asked: BTreeMap::new(),
            random,
            loopback: VecDeque::new(),
            vote_unsaved: false,
            votes_as: None,
            has_disk: true,
            events: Vec::new(),
        };
        state.record.into_iter().for_each(|record| consensus.put_into_force(record));
        consensus
    }

    fn put_into_force(&mut self, record: ClusterRecord) {
        self.current_hash = record_hash(&record);
        self.has_registers = record.has_registers();
        self.outdated = (!record.is_in_shape()).then(|| record.clone().into());
        self.current = Some(record.reshaped().into());
    }

    /// Takes the reports for the node. Call this after passing on a message, a change, a setting, the result of a save or a
    /// deadline.
    pub fn take_events(&mut self) -> Vec<RecordEvent<O>> {
        std::mem::take(&mut self.events)
    }

    /// Sets the names and host names that the configuration has for the initial members, or for this node.
    pub fn with_names(self, names: Names) -> Self {
        Self { genesis_hash: self.genesis.hash(&names), names, ..self }
    }

    /// Sets the shard for which this follows the record.
    pub fn with_shard(self, shard: ShardId) -> Self {
        Self { shard, propose_at: self.propose_at.filter(|_| shard.is_first()), ..self }
    }

    /// Sets the incarnation that the record must name for another shard of this member; `None` while that shard does not know
    /// whether it has lost data.
    pub(crate) fn set_incarnation_of(&mut self, shard: ShardId, incarnation: Option<u64>) {
        match incarnation {
            Some(incarnation) => _ = self.incarnations.insert(shard, incarnation),
            None => self.withdraw_own_changes(),
        }
    }

    /// The record in force.
    pub fn current(&self) -> Option<&ClusterRecord> {
        self.current.as_deref()
    }

    /// The record in force, in the shared form that is sent to clients.
    pub fn current_shared(&self) -> Option<&SharedRecord> {
        self.current.as_ref()
    }

    /// The record in force as it was decided. Only this form may reach a node or a shard that follows it, because peers compare hashes.
    pub(crate) fn decided(&self) -> Option<&SharedRecord> {
        self.outdated.as_ref().or(self.current.as_ref())
    }

    /// Version of the record in force; 0 without a record.
    pub fn epoch(&self) -> Epoch {
        self.current.as_ref().map_or(Epoch(0), |record| record.epoch)
    }

    /// Hash of the record in force; 0 without a record.
    pub fn hash(&self) -> u64 {
        self.current_hash
    }

    /// Whether the record in force has a `register` table.
    pub fn has_registers(&self) -> bool {
        self.has_registers
    }

    /// Sets the incarnation under which this node votes: 0 if the node has never lost data, `None` while it does not
    /// know whether it has.
    pub fn set_votes_as(&mut self, votes_as: Option<u64>, now: Instant, effects: &mut Effects) {
        self.votes_as = votes_as;
        if votes_as.is_none() {
            self.withdraw_own_changes();
        }
        self.end_wait_for_era(effects);
        self.work_on_changes(now, effects);
    }

    /// Sets the changes of members and owners that this node itself wants, in place of the earlier ones. Those that are
    /// valid for the record in force are proposed together, as one version.
    ///
    /// The changes name configuration numbers, so none is made twice: it is not valid any more once it is made.
    pub fn set_own_changes(&mut self, changes: Vec<Change>, now: Instant, effects: &mut Effects) {
        self.own_changes = changes;
        self.work_on_changes(now, effects);
    }

    /// Whether the record in force names the incarnation under which this node votes. If so, the node cannot have voted
    /// on any later version before its last loss.
    pub fn is_named(&self) -> bool {
        self.votes_as == Some(self.named_incarnation())
    }

    /// The incarnation that the record in force names for this shard; 0 if it names none.
    pub(crate) fn named_incarnation(&self) -> u64 {
        self.current().map_or(0, |record| record.incarnation_of(self.node, self.shard))
    }

    /// What the cluster was made from.
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// [`Genesis::hash`] of [`Self::genesis`].
    pub fn genesis_hash(&self) -> u64 {
        self.genesis_hash
    }

    /// Members in the record in force, or the initial members if there is no record yet.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.current.as_ref().map_or(&self.genesis.members, |record| &record.members);
        members.iter().map(|member| member.id)
    }

    /// The voters on the next version.
    fn voters(&self) -> Vec<NodeId> {
        match &self.current {
            Some(record) => record.voters.clone(),
            None => {
                let count = voter_count(self.genesis.members.len());
                self.genesis.members.iter().take(count).map(|member| member.id).collect()
            }
        }
    }

    /// When to call [`RecordConsensus::on_deadline`].
    pub fn next_deadline(&self) -> Option<Instant> {
        let proposal = self.proposal.as_ref().map(|proposal| proposal.deadline);
        let changes = self.changes.iter().map(PendingChange::deadline).min();
        // Otherwise the node cannot propose yet, and is woken by what it waits for.
        let is_free =
            self.proposal.is_none() && self.adopting.is_empty() && self.propose_at.is_none();
        let finish = self.finish_at.filter(|_| is_free);
        [proposal, changes, self.propose_at, finish].into_iter().flatten().min()
    }

    /// Handles a message about the cluster record. Ignores all other messages.
    pub fn on_message(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.dispatch(from, request, message, now, effects);
        self.drain_loopback(now, effects);
        self.work_on_changes(now, effects);
    }

    /// Handles a decided record that another shard of this member follows.
    pub(crate) fn on_decided(
        &mut self,
        record: ClusterRecord,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.adopt(record, effects);
        self.work_on_changes(now, effects);
    }

    fn dispatch(
        &mut self,
        from: NodeId,
        request: u64,
        message: PeerMessage,
        now: Instant,
        effects: &mut Effects,
    ) {
        match message {
            PeerMessage::Prepare(prepare) => self.on_prepare(from, request, prepare, effects),
            PeerMessage::Accept(accept) => self.on_accept(from, request, *accept, effects),
            PeerMessage::Promise(promise) => self.on_promise(from, *promise, now, effects),
            PeerMessage::Accepted(accepted) => self.on_accepted(from, accepted, now, effects),
            PeerMessage::Decided(decided) => match decided.record.complete(self.newest()) {
                Some(record) => self.adopt(record, effects),
                None if decided.record.epoch() > self.newest_epoch() => {
                    self.ask(from, now, effects)
                }
                None => {}
            },
            PeerMessage::AskRecord(ask) if self.epoch() > ask.have => {
                self.send_record(from, &ask.known, effects);
            }
            PeerMessage::NotMember(answer) => {
                let NotMember { epoch, record } = *answer;
                match record {
                    Some(record) => self.adopt(record, effects),
                    // The peer has missed the version with which this node became a member.
                    None if self.epoch() > epoch => {
                        self.send_record(from, &KnownTables::default(), effects);
                    }
                    None => {}
                }
            }
            _ => {}
        }
    }

    fn drain_loopback(&mut self, now: Instant, effects: &mut Effects) {
        while let Some(message) = self.loopback.pop_front() {
            self.dispatch(self.node, 0, message, now, effects);
        }
    }

    fn send(&mut self, to: NodeId, request: u64, message: PeerMessage, effects: &mut Effects) {
        if to == self.node {
            self.loopback.push_back(message);
        } else {
            effects.push(Effect::ToPeer { to, request, message });
        }
    }

    /// Gives up a proposal whose time has run out, makes the proposal that is due, and ends changes that are too late.
    pub fn on_deadline(&mut self, now: Instant, effects: &mut Effects) {
        if self.proposal.as_ref().is_some_and(|proposal| proposal.deadline <= now) {
            self.back_off(now);
        }
        if self.propose_at.is_some_and(|at| at <= now) {
            self.propose_at = None;
            if self.current.is_none() {
                self.propose_first(now, effects);
            }
        }
        self.drain_loopback(now, effects);
        self.work_on_changes(now, effects);
    }
}

/// The tables that deltas may leave out for all who have this record. None while a member may run the previous release.
fn known_to_members(record: Option<&ClusterRecord>) -> KnownTables {
    record.filter(|it| it.is_upgraded()).map(KnownTables::exactly).unwrap_or_default()
}

#[cfg(test)]
mod tests;
