//! The first step of an exchange: the roots of the digest trees tell which shared virtual nodes differ.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, ShardId, VnodeIndex};
use quoit_storage::store::Root;

use super::{Exchange, Requester};
use crate::event::StorageRequest;
use crate::messages::peer::{CompareRoots, DifferingRoots};
use crate::repair::anti_entropy::job::{Failure, JobResult};
use crate::repair::anti_entropy::{ExchangeContext, ROOTS_MAX, Wanted, shared_vnodes};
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
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) {
        self.comparing = Some((first, count));
        let vnodes = self.shared[first..first + count].to_vec();
        let placement = self.placements.front().copied().unwrap_or(Placement::NONE);
        let request = StorageRequest::Roots { placement, vnodes };
        self.ask_storage(Requester::Roots, request, context, turn);
    }

    /// Sends this node's roots of a chunk to the peer, which compares them with its own.
    pub(super) fn on_own_roots(
        &mut self,
        roots: Vec<Root>,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) {
        let Some((first, count)) = self.comparing else {
            unreachable!("roots are being compared");
        };
        let vnodes = self.shared[first..first + count].iter().zip(&roots);
        self.floors = vnodes.clone().map(|(vnode, root)| (*vnode, root.floor)).collect();
        let distrusted = vnodes.filter(|(_, root)| !root.is_trusted);
        self.distrusted = distrusted.map(|(vnode, _)| *vnode).collect();
        let root = |root: Root| (root.floor, root.hash);
        let numbers = self.configurations.iter().skip(first).copied();
        let numbered = self.shared[first..first + count].iter().copied().zip(numbers);
        let giving_up =
            context.removal.map(|it| it.announced(&self.shared[first..first + count], self.since));
        let message = CompareRoots {
            head: self.head(Requester::Roots, turn),
            first: u32::try_from(first).unwrap_or(u32::MAX),
            roots: roots.into_iter().map(root).collect(),
            vnodes: numbered.collect(),
            giving_up: giving_up.unwrap_or_default(),
        };
        self.ask_peer(Requester::Roots, message.into(), context, turn);
    }

    /// The peer has compared the roots of a chunk. Virtual nodes with different roots wait for a job; the others are
    /// equal, and reported as merged. Those with a new configuration number are left to the next exchange.
    pub(super) fn on_roots_compared(
        &mut self,
        compared: DifferingRoots,
        context: &mut ExchangeContext<'_>,
        turn: &Turn<'_>,
    ) -> Result<(), Failure> {
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        let Some((first, count)) = self.comparing.take() else {
            return Err(Failure::Malformed("an answer that was not asked for"));
        };
        let differ: BTreeMap<u32, HybridTime> = compared.differ.into_iter().collect();
        let distrusted: BTreeSet<u32> = compared.distrusted.into_iter().collect();
        let is_there = |position: &u32| (*position as usize) < count;
        if !differ.keys().chain(&distrusted).all(is_there) {
            return Err(Failure::Malformed("roots that it was not asked for"));
        }
        for (position, vnode) in (0..).zip(&self.shared[first..first + count]) {
            if !self.is_current(*vnode, record) {
                self.done += 1;
                continue;
            }
            let result = JobResult {
                is_gathered: true,
                lacks_only_damaged: false,
                ignores_damage: false,
                is_trusted: !distrusted.contains(&position),
                is_scattered: !self.distrusted.contains(vnode),
                // The peer answers with the higher of the two floors. If that is not this node's, it is the peer's.
                catches_up_to: differ
                    .get(&position)
                    .filter(|floor| self.floors.get(vnode).is_some_and(|own| own < *floor))
                    .copied(),
            };
            match differ.get(&position) {
                // The peer's refill fetches this, and brings what only the peer has.
                Some(_) if self.may_skip && result.is_scattered && !result.is_trusted => {
                    self.done += 1;
                    self.has_skipped = true;
                }
                Some(floor) => self.waiting.push_back((*vnode, *floor, result)),
                None => {
                    self.done += 1;
                    self.report_merged(*vnode, result, context);
                }
            }
        }
        Ok(())
    }
}
