//! The first step of an exchange: the roots of the digest trees tell which shared virtual nodes differ.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, ShardId, VnodeIndex};

use super::Exchange;
use crate::event::{StorageAnswer, StorageRequest, Tag};
use crate::messages::peer::{CompareRoots, DifferingRoots, PeerMessage, RootsCompared};
use crate::repair::anti_entropy::job::{Failure, JobResult, Pulled};
use crate::repair::anti_entropy::pending_request::PendingRequest;
use crate::repair::anti_entropy::transfer::Transfers;
use crate::repair::anti_entropy::{Merged, ROOTS_MAX, Removal, Wanted, head, shared_vnodes};
use crate::turn::Turn;

/// The virtual nodes that two replicas share for one placement, as far as the exchange is to compare them.
pub(super) fn wanted_vnodes(
    record: &ClusterRecord,
    placement: Placement,
    own: (NodeId, ShardId),
    peer: NodeId,
    wanted: Option<Wanted>,
) -> Vec<VnodeIndex> {
    let wanted = wanted.unwrap_or_default();
    if wanted.placement.is_some_and(|n| n != placement) {
        return Vec::new();
    }
    let mut shared = shared_vnodes(record, placement, own, peer);
    shared.retain(|vnode| wanted.vnode.is_none_or(|wanted| wanted == *vnode));
    shared
}

impl Exchange {
    /// Finds the virtual nodes that the two replicas share for the next placement, and divides them into
    /// chunks of at most [`ROOTS_MAX`].
    pub(super) fn begin_placement(&mut self, turn: &Turn<'_>) {
        let (Some(record), Some(placement)) =
            (turn.cluster.consensus.current(), self.placements.front())
        else {
            return;
        };
        self.shared = shared_vnodes(record, *placement, turn.cluster.replica(), self.peer);
        let number = |vnode: &VnodeIndex| record.configuration(*vnode);
        self.configurations = self.shared.iter().map(number).collect();
        let count = |first| ROOTS_MAX.min(self.shared.len() - first);
        let firsts = (0..self.shared.len()).step_by(ROOTS_MAX);
        self.chunks = match self.wanted.and_then(|wanted| wanted.vnode) {
            Some(vnode) => {
                self.shared.binary_search(&vnode).map(|at| (at, 1)).into_iter().collect()
            }
            None => firsts.map(|first| (first, count(first))).collect(),
        };
    }

    /// Reads this node's roots of the next chunk.
    pub(super) fn read_roots(
        &mut self,
        (first, count): (usize, usize),
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) {
        self.comparing = Some((first, count));
        let vnodes = self.shared[first..first + count].to_vec();
        let request = StorageRequest::Roots { placement: self.placement(), vnodes };
        self.roots.ask_storage(Tag::Exchange, transfers.number(turn), request, turn);
    }

    /// Sends this node's roots of a chunk to the peer, which compares them with its own.
    pub(in super::super) fn on_own_roots(
        &mut self,
        answer: StorageAnswer,
        removal: Option<&Removal>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        let (StorageAnswer::Roots(roots), Some((first, count))) = (answer, self.comparing) else {
            return Err(Failure::Refused("the storage worker is overloaded".to_owned()));
        };
        let (vnodes, numbers) = (&self.shared[first..first + count], &self.configurations[first..]);
        let message = CompareRoots {
            head: head(self.placement(), None, turn),
            first: u32::try_from(first).unwrap_or(u32::MAX),
            roots: roots.iter().map(|root| (root.floor, root.hash)).collect(),
            vnodes: vnodes.iter().copied().zip(numbers.iter().copied()).collect(),
            giving_up: removal.map(|it| it.announced(vnodes, self.since)).unwrap_or_default(),
        };
        self.own_roots = roots;
        self.roots.hold(message.into(), turn.instant());
        Ok(())
    }

    /// Sends the roots if they wait for that.
    pub(super) fn resume_roots(
        &mut self,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        match self.roots.take_held(turn.instant())? {
            Some((message, until)) if until > turn.instant() => self.roots.hold(message, until),
            Some((message, _)) => {
                self.roots.send((self.peer, transfers.number(turn)), message, 0, turn)
            }
            None => {}
        }
        Ok(())
    }

    /// Handles the peer's answer to the roots.
    pub(in super::super) fn on_answer(
        &mut self,
        message: PeerMessage,
        transfers: &mut Transfers,
        turn: &Turn<'_>,
    ) -> Result<(), Failure> {
        match message {
            PeerMessage::RootsCompared(RootsCompared { result: Ok(compared), .. }) => {
                transfers.note_round_trip(self.peer, turn.instant().ms_since(self.roots.sent_at));
                self.roots = PendingRequest::default();
                self.on_roots_compared(compared, &mut transfers.merged, turn)
            }
            PeerMessage::RootsCompared(RootsCompared { result: Err(refusal), .. }) => {
                self.roots.on_refused(refusal, turn.instant())
            }
            _ => Err(Failure::Malformed("an answer that was not asked for")),
        }
    }

    /// Virtual nodes with different roots wait for a transfer; the others are equal, and reported as merged. Those with a new
    /// configuration number are left to the next exchange.
    fn on_roots_compared(
        &mut self,
        compared: DifferingRoots,
        merged: &mut Vec<Merged>,
        turn: &Turn<'_>,
    ) -> Result<(), Failure> {
        let record = turn.cluster.consensus.current().filter(|_| !turn.cluster.is_relabelling);
        let (record, own_roots) =
            (record.ok_or(Failure::OtherRecord)?, std::mem::take(&mut self.own_roots));
        let Some((first, count)) =
            self.comparing.take().filter(|(_, count)| *count == own_roots.len())
        else {
            return Err(Failure::Malformed("an answer that was not asked for"));
        };
        let differ: BTreeMap<u32, HybridTime> = compared.differ.into_iter().collect();
        let distrusted: BTreeSet<u32> = compared.distrusted.into_iter().collect();
        let is_there = |position: &u32| (*position as usize) < count;
        if !differ.keys().chain(&distrusted).all(is_there) {
            return Err(Failure::Malformed("roots that it was not asked for"));
        }
        for ((position, at), own) in (0..).zip(first..).zip(own_roots) {
            let (vnode, configuration) = (self.shared[at], self.configurations[at]);
            let floor = differ.get(&position).copied();
            let result = JobResult {
                pulled: Pulled::All,
                is_trusted: !distrusted.contains(&position),
                is_scattered: own.is_trusted,
                // The peer answers with the higher of the two floors. If that is not this node's, it is the peer's.
                catches_up_to: floor.filter(|floor| own.floor < *floor),
            };
            match floor {
                _ if configuration != record.configuration(vnode) => {}
                // The peer's refill fetches this, and brings what only the peer has.
                Some(_) if self.may_skip && result.is_scattered && !result.is_trusted => {
                    self.has_skipped = true
                }
                Some(floor) => {
                    self.waiting.push_back((vnode, floor, result));
                    continue;
                }
                None => merged.push(Merged::new(
                    self.id(vnode),
                    configuration,
                    (self.since, self.began),
                    result,
                )),
            }
            self.done += 1;
        }
        Ok(())
    }
}
