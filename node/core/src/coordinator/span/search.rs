//! The search for the empty virtual nodes of a span, with one request to each replica.
//!
//! A virtual node is skipped only if as many replicas as the level needs have no key of the table there, and no replica that
//! has answered may have one. Their pages would be empty, so a read would neither return nor repair anything. The own replica is
//! always heard, as in a read.

use std::collections::{BTreeSet, VecDeque};
use std::iter::once;
use std::ops::Range;

use quoit_ring::{NodeId, VnodeIndex};

use super::SpanParts;
use crate::admission::settled_tally;
use crate::cluster::quorum::Tally;
use crate::event::Fence;
use crate::messages::operation::Routing;
use crate::messages::spans::PeerEmptyVnodes;
use crate::replica::ReplicaRequest;
use crate::time::Instant;
use crate::turn::Turn;

/// A search that is under way.
#[derive(Debug)]
pub(super) struct Search {
    /// Has the version of the record under which the replicas were chosen.
    pub(super) fence: Fence,
    /// When the search does without the answers that are missing.
    pub(super) ends_at: Instant,
    /// Each virtual node, and the replicas that have called it empty; `None` if it is read in any case.
    tallies: Vec<(u32, Option<Tally>)>,
}

impl Search {
    /// Asks the replicas about the virtual nodes after the first one; `None` if there are none, or if the table is gone.
    pub(super) fn begin(parts: &SpanParts, turn: &mut Turn<'_>) -> Option<Self> {
        let (head, cluster) = (&parts.first.head, turn.cluster);
        let vnodes = Some(head.vnode.0 + 1..parts.end).filter(|vnodes| !vnodes.is_empty())?;
        let record = cluster.consensus.current()?;
        let table = record.table_by_id(parts.index.unwrap_or(head.table))?;
        let routing_of = |vnode| Routing::new(record, table, VnodeIndex(vnode));
        let (mut asked, mut patience_ms) = (BTreeSet::new(), 0);
        let tally_of = |vnode| {
            let mut tally = settled_tally(routing_of(vnode), head.level, cluster)?;
            let helps = |node: &NodeId| {
                cluster.is_reachable(*node) && tally.most_helpful(once(*node)).is_some()
            };
            let helpers: Vec<NodeId> = tally.primaries().filter(helps).collect();
            helpers.iter().for_each(|node| tally.ask(*node));
            asked.extend(helpers);
            patience_ms = cluster.patience_ms(&tally).max(patience_ms);
            Some(tally)
        };
        let tallies = vnodes.clone().zip(vnodes.clone().map(tally_of)).collect();
        let (routing, epoch) = (routing_of(vnodes.start), record.epoch);
        for node in asked {
            let head = routing.head(turn.time(), turn.instant(), parts.deadline);
            let request = PeerEmptyVnodes { head, epoch, end: vnodes.end };
            turn.ask(node, parts.id.request(0), ReplicaRequest::EmptyVnodes(request));
        }
        let fence = Fence { epoch: Some(epoch), ..routing.fence() };
        Some(Self { fence, ends_at: turn.instant().plus_ms(patience_ms), tallies })
    }

    /// A replica has named ascending runs of empty virtual nodes, or has refused.
    pub(super) fn on_answer(&mut self, from: NodeId, empty: Option<&[Range<u32>]>) {
        for (vnode, open) in &mut self.tallies {
            let Some(tally) = open.as_mut().filter(|tally| tally.is_waiting(from)) else {
                continue;
            };
            let is_empty = |runs: &[Range<u32>]| {
                let at = runs.partition_point(|run| run.end <= *vnode);
                runs.get(at).is_some_and(|run| run.contains(vnode))
            };
            match empty.map(is_empty) {
                Some(true) => _ = tally.count(from),
                Some(false) => *open = None,
                None => tally.refuse(from),
            }
        }
    }

    /// The connection to a peer is lost. As in a read of one key, its answer no longer counts.
    pub(super) fn on_peer_lost(&mut self, node: NodeId) {
        self.tallies.iter_mut().flat_map(|(_, tally)| tally).for_each(|tally| tally.lose(node));
    }

    /// The virtual nodes that must be read, ascending; `None` while an answer may still spare one of them.
    pub(super) fn result(&self, turn: &Turn<'_>) -> Option<VecDeque<u32>> {
        let is_open = |it: &Tally| match it.is_reached() {
            true => it.is_waiting(turn.cluster.own()),
            false => it.has_waiting() && it.can_be_reached(),
        };
        let waits = self.tallies.iter().flat_map(|(_, tally)| tally).any(is_open);
        let is_current = self.fence.epoch == Some(turn.cluster.consensus.epoch());
        let is_empty =
            |it: &Option<Tally>| is_current && it.as_ref().is_some_and(Tally::is_reached);
        let open = self.tallies.iter().filter(|(_, tally)| !is_empty(tally));
        (!waits || turn.instant() >= self.ends_at).then(|| open.map(|(vnode, _)| *vnode).collect())
    }
}
