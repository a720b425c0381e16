//! The proposer's side of a Paxos round.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::RecordDelta;
use quoit_ring::layout::{apply_valid, separated};
use quoit_ring::{ClusterRecord, Epoch, Naming, NodeId, RingKey, assignment};

use super::{RecordConsensus, known_to_members};
use crate::event::{Effect, Effects};
use crate::messages::peer::{Accept, Accepted, Ballot, Decided, Prepare, Promise};
use crate::time::Instant;

/// Time limit of the first attempt to decide a record.
const TRY_MS: u64 = 1_000;
/// Maximum pause after the first failed attempt.
const BACK_OFF_MS: u64 = 200;
/// How many times [`TRY_MS`] and [`BACK_OFF_MS`] are doubled at most, once for each failed attempt in a row. So a
/// proposal succeeds in the end even if messages are slow or many nodes propose at once.
const DOUBLED_MAX: u32 = 4;
/// How long the first voter waits for the decision on a record that it has accepted, before it proposes the record
/// itself.
const FINISH_MS: u64 = 1_000;
/// How much longer each further voter waits, so that their proposals seldom compete.
const FINISH_TURN_MS: u64 = 300;

/// An attempt to decide the next version.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) epoch: Epoch,
    pub(super) deadline: Instant,
    ballot: Ballot,
    voters: Vec<NodeId>,
    /// The record to decide. Replaced by an older proposal if a voter has accepted one. `None` in phase 1 of a round for the
    /// changes of clients.
    record: Option<ClusterRecord>,
    /// What each voter had accepted before, from its promise.
    promises: BTreeMap<NodeId, Option<(Ballot, ClusterRecord)>>,
    /// Whether phase 2 has begun.
    accepting: bool,
    accepted: BTreeSet<NodeId>,
}

impl Proposal {
    fn is_majority(&self, count: usize) -> bool {
        count > self.voters.len() / 2
    }
}

impl<O: Clone> RecordConsensus<O> {
    /// Proposes the first record of the cluster, with a random ring key. If the initial members are in several
    /// datacenters, these count separately.
    pub(super) fn propose_first(&mut self, now: Instant, effects: &mut Effects) {
        // A single member would drop its own request while it may not vote, and would wait for a whole try.
        if self.genesis.members.len() == 1 && self.votes_as.is_none() {
            self.propose_at = Some(now.plus_ms(5));
            return;
        }
        let ring_key = RingKey(self.random.draw(), self.random.draw());
        let genesis = &self.genesis;
        let record = assignment::initial_record(
            genesis.cluster,
            ring_key,
            genesis.vnodes,
            genesis.replication,
            genesis.members.clone(),
        );
        match record.and_then(|record| separated(record, genesis.replication)) {
            Ok(mut record) => {
                let (shards, is_upgraded) = self.first;
                record.names_mut().clone_from(&self.names);
                record.begin_with_shards(shards);
                if is_upgraded {
                    record.upgrade();
                }
                self.propose(Some(record.reshaped()), now, effects);
            }
            Err(error) => effects.push(Effect::Note(format!(
                "no first record can be made from the initial members: {error}"
            ))),
        }
    }

    /// Begins a round for `record`, which must be the version after the one in force. Without a record, the round is
    /// for the changes that wait when phase 2 begins.
    pub(super) fn propose(
        &mut self,
        record: Option<ClusterRecord>,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.round_seen += 1;
        let proposal = Proposal {
            epoch: Epoch(self.epoch().0 + 1),
            deadline: now.plus_ms(TRY_MS << self.failed_tries.min(DOUBLED_MAX)),
            ballot: Ballot { round: self.round_seen, node: self.node.0, nonce: self.random.draw() },
            voters: self.voters(),
            record,
            promises: BTreeMap::new(),
            accepting: false,
            accepted: BTreeSet::new(),
        };
        let prepare = Prepare { epoch: proposal.epoch, ballot: proposal.ballot };
        for voter in proposal.voters.clone() {
            self.send(voter, 0, prepare.clone().into(), effects);
        }
        self.proposal = Some(proposal);
    }

    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        promise: Promise,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.round_seen = self.round_seen.max(promise.ballot.round);
        let Some(proposal) = &mut self.proposal else { return };
        if proposal.accepting || promise.epoch != proposal.epoch || !proposal.voters.contains(&from)
        {
            return;
        }
        if promise.ballot > proposal.ballot {
            self.back_off(now);
            return;
        }
        if promise.ballot < proposal.ballot {
            return;
        }
        let accepted = match promise.accepted {
            Some((ballot, record)) => match record.complete(self.current.as_deref()) {
                Some(record) => Some((ballot, record)),
                // The voter follows another record of this epoch. Its promise must not count as one without a record.
                None => return,
            },
            None => None,
        };
        proposal.promises.insert(from, accepted);
        if !proposal.is_majority(proposal.promises.len()) {
            return;
        }
        // A record that a voter has accepted may already be decided. The one with the greatest ballot must be proposed
        // again, in place of this node's own record: this is what keeps Paxos safe.
        let before = proposal.promises.values().flatten().max_by_key(|(ballot, _)| *ballot);
        let record = before.map(|(_, record)| record.clone()).or_else(|| proposal.record.take());
        match record.or_else(|| self.record_with_waiting_changes(now)) {
            Some(record) => self.ask_to_accept(record, effects),
            None if self.changes.is_empty() => self.proposal = None,
            // Another round at once would find no change either.
            None => self.back_off(now),
        }
    }

    /// Begins phase 2.
    fn ask_to_accept(&mut self, record: ClusterRecord, effects: &mut Effects) {
        let delta = RecordDelta::new(&record, &known_to_members(self.current()));
        let proposal = self.proposal.as_mut().expect("phase 1 has just ended");
        proposal.accepting = true;
        proposal.record = Some(record);
        let accept = Accept { ballot: proposal.ballot, record: delta };
        for voter in proposal.voters.clone() {
            self.send(voter, 0, Box::new(accept.clone()).into(), effects);
        }
    }

    pub(super) fn on_accepted(
        &mut self,
        from: NodeId,
        accepted: Accepted,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.round_seen = self.round_seen.max(accepted.ballot.round);
        let Some(proposal) = &mut self.proposal else { return };
        if !proposal.accepting
            || accepted.epoch != proposal.epoch
            || !proposal.voters.contains(&from)
        {
            return;
        }
        if accepted.ballot > proposal.ballot {
            self.back_off(now);
            return;
        }
        // The ballot alone does not tell an acceptance. A voter refuses an earlier attempt by naming the ballot that it
        // has promised since, and that may be the ballot of this attempt.
        if accepted.ballot < proposal.ballot || !accepted.accepted {
            return;
        }
        proposal.accepted.insert(from);
        if !proposal.is_majority(proposal.accepted.len()) {
            return;
        }
        let record = proposal.record.take().expect("phase 2 has a record");
        self.proposal = None;
        let delta = RecordDelta::new(&record, &known_to_members(self.current()));
        // Members that the record lacks must hear that they have left.
        let gone = self.members().filter(|member| record.member(*member).is_none());
        let members: Vec<NodeId> =
            record.members.iter().map(|member| member.id).chain(gone).collect();
        for member in members {
            let decided = Box::new(Decided { record: delta.clone() });
            self.send(member, 0, decided.into(), effects);
        }
    }

    /// Forgets the changes that this node itself wants, because it has lost data. A learner, for example, must not end
    /// its moves any more. If no voter has been asked to accept them yet, they are not proposed.
    pub(super) fn withdraw_own_changes(&mut self) {
        if self.own_changes.is_empty() {
            return;
        }
        self.own_changes.clear();
        if self.proposal.as_ref().is_some_and(|proposal| !proposal.accepting) {
            self.proposal = None;
        }
    }

    /// Proposes the record again that this node has accepted as a voter, if the node has heard of no decision in time.
    pub(super) fn finish_accepted(&mut self, now: Instant, effects: &mut Effects) {
        let Some(rank) = self.finishing_rank() else {
            self.finish_at = None;
            return;
        };
        let due = *self.finish_at.get_or_insert(now.plus_ms(FINISH_MS + FINISH_TURN_MS * rank));
        if due > now || !self.may_propose(now) {
            return;
        }
        let Some((_, record)) = self.accepted() else {
            self.finish_at = None;
            return;
        };
        // The voters would refuse a lower ballot.
        self.round_seen = self.round_seen.max(self.vote.promised.round);
        self.propose(Some(record), now, effects);
        self.drain_loopback(now, effects);
    }

    /// Number of voters that propose the accepted record before this node does. `None` if this node has nothing to
    /// finish.
    fn finishing_rank(&self) -> Option<u64> {
        let current = self.current.as_deref()?;
        let (_, accepted) = self.vote.accepted.as_ref()?;
        let is_next = accepted.epoch().0 == current.epoch.0 + 1;
        let rank = current.voters.iter().take_while(|voter| **voter != self.node).count();
        (is_next && self.shard.is_first() && self.is_named()).then_some(rank as u64)
    }

    /// Gives up this attempt. Another one may begin after a random pause.
    pub(super) fn back_off(&mut self, now: Instant) {
        self.proposal = None;
        let wait = 20 + self.random.below(BACK_OFF_MS << self.failed_tries.min(DOUBLED_MAX));
        self.failed_tries = self.failed_tries.saturating_add(1);
        self.propose_at = Some(now.plus_ms(wait));
    }
}

impl<O> RecordConsensus<O> {
    pub(super) fn may_propose(&self, now: Instant) -> bool {
        self.shard.is_first()
            && self.proposal.is_none()
            && self.adopting.is_empty()
            && self.propose_at.is_none_or(|at| at <= now)
    }

    /// Whether this node may propose what it wants itself. A first shard that has stopped wants nothing, but still proposes for the others.
    pub(super) fn may_want(&self) -> bool {
        self.votes_as.is_some() || !self.has_disk
    }

    /// The next record, with this node's incarnation and address and the changes that the node wants, if the record in
    /// force lacks any of them, or was not decided in shape. `None` before the node's start is confirmed: until then its disk may be an old copy,
    /// with an outdated address.
    pub(super) fn record_with_own_changes(&self) -> Option<ClusterRecord> {
        let record = self.current.as_deref().filter(|_| self.may_want())?;
        let at = record.members.iter().position(|member| member.id == self.node)?;
        let configured = self.genesis.members.iter().find(|member| member.id == self.node);
        let address = configured.map_or(record.members[at].address, |member| member.address);
        let others = self.incarnations.iter().map(|(shard, it)| (*shard, *it));
        let mut renewed: Vec<_> = others.chain(self.votes_as.map(|it| (self.shard, it))).collect();
        renewed.retain(|(shard, it)| *it > record.incarnation_of(self.node, *shard));
        let naming = self.own_naming(record);
        let is_described = address == record.members[at].address && naming.is_none();
        if renewed.is_empty() && is_described && self.outdated.is_none() {
            return apply_valid(record, &self.own_changes);
        }
        let mut next = record.clone();
        next.members[at].address = address;
        if let Some(naming) = naming {
            next.names_mut().set(self.node, naming);
        }
        for (shard, incarnation) in renewed {
            next.set_incarnation_of(self.node, shard, incarnation);
        }
        apply_valid(&next, &self.own_changes).or_else(|| {
            next.epoch = Epoch(record.epoch.0 + 1);
            Some(next)
        })
    }

    /// The name and the host name of the configuration, if the record has others.
    fn own_naming(&self, record: &ClusterRecord) -> Option<Naming> {
        let recorded = record.names();
        let (name, host) = (recorded.name_of(self.node), recorded.host_of(self.node));
        // A member keeps its name for good, and never takes that of another node.
        let new_name = self.names.name_of(self.node).filter(|it| recorded.id_of(it).is_none());
        let own = (name.or(new_name), self.names.host_of(self.node));
        (own != (name, host)).then(|| Naming { name: own.0.cloned(), host: own.1.cloned() })
    }
}
