//! One exchange with one peer: finds the virtual nodes that differ (`roots`), and has a few transfers at a time make them equal. It takes
//! turns with other exchanges (`turns`).
//!
//! There may be a new version of the record every second, while members join or leave. So the two replicas need not follow the same
//! one. Each virtual node must have the same configuration number at both instead, from the comparison of the roots to the last step.
//! If the number changes, only the transfer of this virtual node ends, and nothing is reported for it.

mod roots;
mod turns;

use std::collections::VecDeque;

use quoit_protocol::status::RunningExchange;
use quoit_ring::{ConfigurationNumber, HybridTime, NodeId, Placement, VnodeIndex};
use quoit_storage::store::Root;

use self::roots::wanted_vnodes;
pub(super) use self::turns::may_be_declined;
use super::job::{Failure, Job, JobResult, Transferred};
use super::pending_request::PendingRequest;
use super::transfer::{TransferId, Transfers};
use super::{Wanted, head};
use crate::shard::pacing::Pacing;
use crate::time::Instant;
use crate::turn::Turn;

/// An exchange with one peer.
pub(super) struct Exchange {
    peer: NodeId,
    /// When the exchange began, in hybrid time.
    since: HybridTime,
    /// When the exchange began, by this node's monotonic clock.
    began: Instant,
    /// What to compare, if somebody asked for the exchange; `None` compares everything.
    wanted: Option<Wanted>,
    /// Number of virtual nodes to compare, summed over all placements.
    vnodes: usize,
    /// Number of virtual nodes that are finished: they are equal, or left to the next exchange.
    done: usize,
    /// Whether virtual nodes that the peer distrusts are left to its refill, and whether there were any.
    may_skip: bool,
    pub(super) has_skipped: bool,
    /// Until when no job begins, because the peer fetches the differences itself.
    stands_back_until: Instant,
    /// The length of the last such pause.
    stand_back_ms: u64,
    /// When to look again whether a job may begin.
    look_at: Option<Instant>,
    /// The placements that are left; the first one is being compared.
    placements: VecDeque<Placement>,
    /// The virtual nodes that both replicas hold for the first of `placements`, ascending.
    shared: Vec<VnodeIndex>,
    /// For each of `shared` the configuration number under which it is compared.
    configurations: Vec<ConfigurationNumber>,
    /// Parts of `shared` whose roots are still to be compared: first position and length.
    chunks: VecDeque<(usize, usize)>,
    /// The chunk whose roots are being compared.
    comparing: Option<(usize, usize)>,
    /// This replica's roots of that chunk.
    own_roots: Vec<Root>,
    /// The request that compares roots.
    pub(super) roots: PendingRequest,
    /// Virtual nodes that differ and wait for a job, each with the floor under which it is compared, and with what the
    /// comparison of the roots has shown.
    waiting: VecDeque<(VnodeIndex, HybridTime, JobResult)>,
    /// What the jobs that have ended have transferred.
    transferred: Transferred,
}

impl Exchange {
    /// Begins an exchange; `None` if the two replicas share no virtual node that is to be compared.
    pub(super) fn begin(
        peer: NodeId,
        may_skip: bool,
        wanted: Option<Wanted>,
        turn: &mut Turn<'_>,
    ) -> Option<Self> {
        // Taken before anything is read: the reports of this exchange vouch only for what the peer held at this time.
        let since = turn.time();
        let own = turn.own();
        let record = turn.cluster.consensus.current()?;
        let count = |n: Placement| {
            (n, wanted_vnodes(record, n, (own, turn.cluster.shard()), peer, wanted).len())
        };
        let shared: Vec<(Placement, usize)> =
            record.placements().into_iter().map(count).filter(|(_, count)| *count > 0).collect();
        let vnodes = shared.iter().map(|(_, count)| count).sum();
        let placements: VecDeque<Placement> = shared.into_iter().map(|(n, _)| n).collect();
        if placements.is_empty() {
            return None;
        }
        let mut exchange = Self {
            peer,
            since,
            began: turn.now.instant,
            wanted,
            vnodes,
            done: 0,
            may_skip: may_skip && wanted.is_none(),
            has_skipped: false,
            stands_back_until: Instant::default(),
            stand_back_ms: 0,
            look_at: None,
            placements,
            shared: Vec::new(),
            configurations: Vec::new(),
            chunks: VecDeque::new(),
            comparing: None,
            own_roots: Vec::new(),
            roots: PendingRequest::default(),
            waiting: VecDeque::new(),
            transferred: Transferred::default(),
        };
        exchange.begin_placement(turn);
        Some(exchange)
    }

    /// Whether everything is compared.
    pub(super) fn is_over(&self) -> bool {
        self.placements.is_empty()
    }

    /// What the exchange was asked to compare, if somebody asked for it.
    pub(super) fn wanted(&self) -> Option<Wanted> {
        self.wanted
    }

    /// Progress, for `quoit repair status`.
    pub(super) fn status(&self, transfers: &Transfers) -> RunningExchange {
        let count = |vnodes: usize| u32::try_from(vnodes).unwrap_or(u32::MAX);
        let running = transfers.jobs().filter(|(id, ..)| id.peer == self.peer);
        let transferred =
            running.fold(self.transferred, |sum, (_, job, _)| sum.plus(job.transferred));
        RunningExchange {
            began: self.since,
            vnodes: count(self.vnodes),
            left: count(self.vnodes.saturating_sub(self.done)),
            keys: transferred.keys_in + transferred.keys_out,
            bytes: transferred.bytes(),
        }
    }

    /// Ends the transfers that are left. Returns what all have transferred.
    pub(super) fn end(self, transfers: &mut Transfers, turn: &mut Turn<'_>) -> Transferred {
        transfers.end_all_with(self.peer, &Failure::OtherRecord, turn);
        let ended = transfers.take_ended_with(self.peer);
        ended.iter().fold(self.transferred, |sum, it| sum.plus(it.transferred))
    }

    /// When [`Exchange::resume`] is to be called.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.roots.next_deadline().into_iter().chain(self.look_at).min()
    }

    /// Takes the transfers that have ended, and begins new work.
    pub(super) fn resume(
        &mut self,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        let mut failure = None;
        for ended in transfers.take_ended_with(self.peer) {
            self.transferred = self.transferred.plus(ended.transferred);
            match ended.result {
                // If the owners have changed, the next exchange compares the virtual node again.
                Ok(_) | Err(Failure::OtherRecord) => self.done += 1,
                Err(Failure::Declined(floor, result)) => {
                    self.stand_back((ended.id.vnode, floor, result), turn)
                }
                Err(other) => failure = Some(other.to_string()),
            }
        }
        if turn.cluster.is_relabelling {
            failure =
                Some("this node is relabelling the keys of a table whose N has changed".to_owned());
        }
        failure.map_or(Ok(()), |it| Err(Failure::Refused(it)))?;
        self.resume_roots(transfers, turn)?;
        self.begin_work(transfers, turn, pacing)
    }

    /// Begins as many transfers as the window allows, and compares more roots while few virtual nodes wait for one. Once a
    /// placement is done, the next one begins.
    fn begin_work(
        &mut self,
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        let jobs_max =
            transfers.window(self.peer, transfers.is_busy(self.peer, turn, pacing), turn).jobs;
        while !self.is_over() {
            let running = transfers.count_with(self.peer);
            if let Some(at) = self.next_waiting(transfers, turn.instant())
                && running < jobs_max
                && let Some(waiting) = self.waiting.remove(at)
            {
                self.begin_job(waiting, transfers, turn, pacing)?;
                continue;
            }
            let has_room = self.waiting.len() < jobs_max && self.comparing.is_none();
            if has_room && let Some(chunk) = self.chunks.pop_front() {
                self.read_roots(chunk, transfers, turn);
                continue;
            }
            // A declined transfer waits again, under the first placement. So the next one begins only when no work of this one is left.
            if self.comparing.is_some() || running > 0 || !self.waiting.is_empty() {
                break;
            }
            self.placements.pop_front();
            self.begin_placement(turn);
        }
        Ok(())
    }

    fn begin_job(
        &mut self,
        (vnode, floor, result): (VnodeIndex, HybridTime, JobResult),
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        let (id, configuration) = (self.id(vnode), record.configuration(vnode));
        // The owners may have changed while the virtual node waited. Then it is left to the next exchange.
        if !self
            .shared
            .binary_search(&vnode)
            .is_ok_and(|at| self.configurations[at] == configuration)
        {
            self.done += 1;
            return Ok(());
        }
        let mut job = Job::new(vnode, id.placement, floor, result);
        let first = match self.stand_back_ms {
            0 => job.begin(record),
            _ => job.knock(head(id.placement, Some(configuration), turn)),
        };
        transfers.begin_job(
            (id, configuration),
            (self.since, self.began),
            (job, first),
            turn,
            pacing,
        );
        Ok(())
    }

    /// The placement that is being compared.
    fn placement(&self) -> Placement {
        self.placements.front().copied().unwrap_or(Placement::NONE)
    }

    fn id(&self, vnode: VnodeIndex) -> TransferId {
        TransferId { vnode, placement: self.placement(), peer: self.peer }
    }
}
