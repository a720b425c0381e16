//! One exchange with one peer: finds the virtual nodes that differ, and runs a few jobs at a time that make them equal.
//!
//! - `roots`: which virtual nodes differ;
//! - `requests`: messages to the peer and to the storage worker, their deadlines, and how they are sent again;
//! - `turns`: how exchanges avoid bringing the same data;
//! - `fence`: under which records and configuration numbers the comparison continues.

mod fence;
mod requests;
mod roots;
mod turns;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quoit_protocol::status::RunningExchange;
use quoit_ring::{ConfigurationNumber, Epoch, HybridTime, NodeId, Placement, VnodeIndex};
use quoit_storage::layout::StoredKey;

use self::requests::refusal_of;
use self::roots::wanted_vnodes;
use super::job::{
    Failure, Job, JobContext, JobResult, Step, Transferred, bytes_of_changes, bytes_of_row,
};
use super::pending_request::PendingRequest;
use super::serve::has_later_table;
use super::{ExchangeContext, Merged, Wanted};
use crate::event::StorageAnswer;
use crate::messages::peer::{PeerMessage, Refusal};
use crate::repair::window::{RoundTrip, Window};
use crate::time::Instant;
use crate::turn::Turn;

/// The part of an exchange that a request belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requester {
    /// The comparison of roots.
    Roots,
    /// The job of this virtual node.
    Job(VnodeIndex),
}

/// An exchange with one peer.
pub(super) struct Exchange {
    peer: NodeId,
    /// The version of the record that the exchange follows.
    epoch: Epoch,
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
    round_trip: RoundTrip,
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
    /// The virtual nodes of that chunk that this replica distrusts.
    distrusted: BTreeSet<VnodeIndex>,
    /// This replica's floors for the virtual nodes of that chunk.
    floors: BTreeMap<VnodeIndex, HybridTime>,
    /// The request that compares roots.
    roots: PendingRequest,
    /// Virtual nodes that differ and wait for a job, each with the floor under which it is compared, and with what the
    /// comparison of the roots has shown.
    waiting: VecDeque<(VnodeIndex, HybridTime, JobResult)>,
    jobs: BTreeMap<VnodeIndex, (Job, PendingRequest)>,
    /// Keys that need a rebuild at one of the two replicas, and whether that is the peer.
    unknown: Vec<(bool, StoredKey)>,
    /// Whether promises have kept this replica from merging keys of `register` tables.
    is_blocked: bool,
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
            epoch: record.epoch,
            since,
            began: turn.now.instant,
            wanted,
            vnodes,
            done: 0,
            round_trip: RoundTrip::default(),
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
            distrusted: BTreeSet::new(),
            floors: BTreeMap::new(),
            roots: PendingRequest::default(),
            waiting: VecDeque::new(),
            jobs: BTreeMap::new(),
            unknown: Vec::new(),
            is_blocked: false,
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
    pub(super) fn status(&self) -> RunningExchange {
        let count = |vnodes: usize| u32::try_from(vnodes).unwrap_or(u32::MAX);
        let transferred = self.transferred();
        RunningExchange {
            began: self.since,
            vnodes: count(self.vnodes),
            left: count(self.vnodes.saturating_sub(self.done)),
            keys: transferred.keys_in + transferred.keys_out,
            bytes: transferred.bytes_in + transferred.bytes_out,
        }
    }

    /// What all jobs have transferred, the running ones included.
    pub(super) fn transferred(&self) -> Transferred {
        self.jobs.values().fold(self.transferred, |sum, (job, _)| sum.plus(job.transferred))
    }

    /// Whether promises have kept this replica from merging keys. The next exchange finds those that no round has
    /// settled until then.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Takes the keys that need a rebuild at one of the two replicas, each with whether that is the peer.
    pub(super) fn take_unknown(&mut self) -> Vec<(bool, StoredKey)> {
        std::mem::take(&mut self.unknown)
    }

    /// Sends the messages that had to wait, and begins new work.
    pub(super) fn resume(
        &mut self,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        self.follow_record(context, turn)?;
        self.send_held(context, turn);
        self.begin_work(context, turn)
    }

    fn window(&self, context: &ExchangeContext<'_>, turn: &Turn<'_>) -> Window {
        self.round_trip.window(context.bucket.rate(context.is_busy), self.peer, turn.cluster)
    }

    /// Begins as many jobs as the window allows, and compares more roots while few virtual nodes wait for a job. Once a
    /// placement is done, the next one begins.
    fn begin_work(
        &mut self,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        let jobs_max = self.window(context, turn).jobs;
        while !self.is_over() {
            if let Some(at) = self.next_waiting(context, turn.instant())
                && self.jobs.len() < jobs_max
                && let Some((vnode, floor, result)) = self.waiting.remove(at)
            {
                self.begin_job(vnode, floor, result, context, turn)?;
                continue;
            }
            let has_room = self.waiting.len() < jobs_max && self.comparing.is_none();
            if has_room && let Some(chunk) = self.chunks.pop_front() {
                self.read_roots(chunk, context, turn);
                continue;
            }
            // Jobs are known by their virtual node alone, and report under the first placement. So the next placement
            // begins only when no work of this one is left.
            if self.comparing.is_some() || !self.jobs.is_empty() || !self.waiting.is_empty() {
                break;
            }
            self.placements.pop_front();
            self.begin_placement(turn);
        }
        Ok(())
    }

    fn begin_job(
        &mut self,
        vnode: VnodeIndex,
        floor: HybridTime,
        result: JobResult,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        let placement = self.placements.front().copied().unwrap_or(Placement::NONE);
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        // The owners may have changed while the virtual node waited for a job. Then it is left to the next exchange.
        if !self.is_current(vnode, record) {
            self.done += 1;
            return Ok(());
        }
        let mut job = Job::new(vnode, placement, floor, result);
        let step = match self.stand_back_ms {
            0 => job.begin(record),
            _ => job.knock(self.head(Requester::Job(vnode), turn)),
        };
        self.jobs.insert(vnode, (job, PendingRequest::default()));
        self.execute(vnode, step, context, turn);
        Ok(())
    }

    /// Handles an answer of the storage worker.
    pub(super) fn on_storage(
        &mut self,
        requester: Requester,
        answer: StorageAnswer,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        match (requester, answer) {
            (Requester::Roots, StorageAnswer::Roots(roots)) => {
                self.on_own_roots(roots, context, turn);
                Ok(())
            }
            (Requester::Roots, _) => {
                Err(Failure::Refused("the storage worker is overloaded".to_owned()))
            }
            (Requester::Job(vnode), answer) => {
                self.continue_job(vnode, context, turn, |job, job_context| {
                    job.on_storage(answer, job_context)
                })
            }
        }
    }

    /// Handles an answer of the peer.
    pub(super) fn on_peer(
        &mut self,
        requester: Requester,
        message: PeerMessage,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        if let Some(refusal @ (Refusal::WrongConfiguration | Refusal::Overloaded)) =
            refusal_of(&message)
        {
            return self.on_temporary_refusal(requester, refusal.clone(), context, turn);
        }
        self.follow_record(context, turn)?;
        self.jobs.values_mut().for_each(|(_, pending)| pending.on_progress(turn.instant()));
        match (requester, message) {
            (Requester::Roots, PeerMessage::RootsCompared(compared)) => {
                self.round_trip.note(turn.instant().ms_since(self.roots.sent_at));
                self.on_roots_compared(compared.result?, context, turn)?;
                self.roots = PendingRequest::default();
                self.begin_work(context, turn)
            }
            (Requester::Job(vnode), PeerMessage::NodesCompared(compared)) => {
                let differ = compared.result?;
                self.continue_job(vnode, context, turn, |job, job_context| {
                    job.on_nodes_compared(differ, job_context)
                })
            }
            (Requester::Job(vnode), PeerMessage::ChangesListed(listed)) => {
                let listed = listed.result?;
                context.charge(bytes_of_changes(&listed.0), turn);
                self.continue_job(vnode, context, turn, |job, job_context| {
                    job.on_changes_listed(listed, job_context)
                })
            }
            (Requester::Job(vnode), PeerMessage::Reconciled(reconciled)) => {
                let differences = reconciled.result?;
                let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
                if has_later_table(record, &differences.rows) {
                    // This replica would skip the rows of such a table, and report that it has everything.
                    return self.on_temporary_refusal(
                        requester,
                        Refusal::WrongConfiguration,
                        context,
                        turn,
                    );
                }
                context.charge(differences.rows.iter().map(bytes_of_row).sum(), turn);
                self.continue_job(vnode, context, turn, |job, job_context| {
                    job.on_differences(differences, job_context)
                })
            }
            (Requester::Job(vnode), PeerMessage::Pushed(pushed)) => {
                let merged = match pushed.result {
                    // A peer whose disk is full or has failed can still send what it holds.
                    Err(Refusal::Storage(_)) => vec![false],
                    result => result?,
                };
                self.continue_job(vnode, context, turn, |job, job_context| {
                    job.on_pushed(&merged, job_context)
                })
            }
            _ => Err(Failure::Malformed("an answer that was not asked for")),
        }
    }

    /// Reports that everything that the peer could read of a virtual node is durable here, if that is the case.
    fn report_merged(
        &self,
        vnode: VnodeIndex,
        result: JobResult,
        context: &mut ExchangeContext<'_>,
    ) {
        let placement = self.placements.front().copied().unwrap_or(Placement::NONE);
        let JobResult {
            is_gathered,
            lacks_only_damaged,
            is_trusted,
            is_scattered,
            catches_up_to,
            ..
        } = result;
        if !is_gathered && !lacks_only_damaged {
            return;
        }
        let (peer, since, began) = (self.peer, self.since, self.began);
        context.merged.push(Merged {
            vnode,
            placement,
            peer,
            is_trusted,
            since,
            began,
            is_scattered,
            catches_up_to,
            lacks_damaged: lacks_only_damaged,
        });
    }

    /// Gives an answer to the job that waits for it, and carries out what the job asks for next.
    fn continue_job(
        &mut self,
        vnode: VnodeIndex,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
        on_answer: impl FnOnce(&mut Job, &JobContext<'_>) -> Result<Step, Failure>,
    ) -> Result<(), Failure> {
        self.follow_record(context, turn)?;
        let head = self.head(Requester::Job(vnode), turn);
        let bytes_max = self.window(context, turn).message_bytes(self.jobs.len());
        let bytes_max = bytes_max.min(self.round_trip.message_bytes_max(context.is_busy));
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        // The new record may have ended the job.
        let Some((job, pending)) = self.jobs.get_mut(&vnode) else {
            return self.begin_work(context, turn);
        };
        *pending = PendingRequest::default();
        let step = on_answer(job, &JobContext { record, head, bytes_max })?;
        self.unknown.append(&mut job.unknown);
        self.is_blocked |= job.is_blocked;
        self.execute(vnode, step, context, turn);
        self.begin_work(context, turn)
    }

    fn execute(
        &mut self,
        vnode: VnodeIndex,
        step: Step,
        context: &mut ExchangeContext<'_>,
        turn: &mut Turn<'_>,
    ) {
        match step {
            Step::Storage(request) => {
                self.ask_storage(Requester::Job(vnode), request, context, turn);
            }
            Step::Peer { message, is_paced } => {
                let now = turn.instant();
                // The time is taken before this message is charged, so its own bytes delay only the messages after it.
                let ready = match is_paced {
                    true => context.ready_at(turn),
                    false => now,
                };
                if let PeerMessage::Push(push) = &message {
                    context.charge(push.rows.iter().map(bytes_of_row).sum(), turn);
                }
                if ready > now {
                    return self.hold(vnode, message, ready);
                }
                self.ask_peer(Requester::Job(vnode), message, context, turn);
            }
            Step::Done(result) => {
                self.end_job(vnode, context);
                self.report_merged(vnode, result, context);
            }
        }
    }

    /// Ends the job of a virtual node. Without a report of its result, the next exchange compares the virtual node
    /// again.
    fn end_job(&mut self, vnode: VnodeIndex, context: &mut ExchangeContext<'_>) {
        let Some((job, _)) = self.jobs.remove(&vnode) else { return };
        self.done += 1;
        self.transferred = self.transferred.plus(job.transferred);
        // A late answer must not reach another job of this virtual node, for the next placement.
        let of_job = (context.peer, Requester::Job(vnode));
        context.requests.retain(|_, waiting| *waiting != of_job);
    }
}
