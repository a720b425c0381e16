//! The one driver of [`Job`]s. A **transfer** compares one virtual node with one peer, for the tables of one placement.
//!
//! Its [`Purpose`] sets the direction and the priority:
//! - **Data goes in both directions between owners.** A new owner either takes or gives, and a former one only gives.
//! - **A transfer for which a joint configuration waits has no rate limit.** Otherwise a busy cluster would never finish a move.
//!
//! A transfer compares the two roots first, unless an exchange has done that for many at once. It is **bound to one configuration
//! number**. Both replicas must have this number for every step, so no data from before a joint configuration can complete it. A copy is
//! also **bound to its move**: the scrub deletes only once what was copied for a cancelled move, so keys that arrive later would stay.
//!
//! Exchanges and moves each have their own [`Transfers`], with its own rate limit.

mod copied;
mod large_sets;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use quoit_protocol::members::CopyingStatus;
use quoit_ring::{ConfigurationNumber, HybridTime, NodeId, Placement, VnodeIndex};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::Root;

use self::copied::Copied;
use self::large_sets::{LARGE_SETS_MAX, LargeSets};
use super::job::{Failure, Job, JobContext, Pulled, Role, Step, bytes_of_changes, bytes_of_row};
pub(crate) use super::job::{JobResult, Transferred};
use super::pending_request::PendingRequest;
use super::serve::has_later_table;
use super::{Merged, PEER_BUSY_MS, TokenBucket, head, request_rebuild};
use crate::config::CoreConfig;
use crate::event::{StorageAnswer, StorageRequest};
use crate::messages::peer::{
    ChangesListed, CompareRoots, DifferingRoots, NodesCompared, PeerMessage, Pushed, Reconciled,
    Refusal, RootsCompared,
};
use crate::random::Random;
use crate::repair::window::RoundTrip;
use crate::shard::pacing::Pacing;
use crate::shard::share::Work;
use crate::time::Instant;
use crate::turn::Turn;

/// Mixed into the configured seed, so that transfers draw no numbers from the sequences of others.
const TRANSFER_SEED: u64 = 0x7472_616e_7366_6572;

/// What a transfer copies, and the peer. There is at most one transfer with the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransferId {
    pub(crate) vnode: VnodeIndex,
    /// Only tables with this placement are copied.
    pub(crate) placement: Placement,
    pub(crate) peer: NodeId,
}

/// The reason for a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Copies from the peer what a new owner will need, at a limited rate.
    Fill,
    /// Copies the rest in a joint configuration, without a limit.
    Complete,
    /// Gives the peer what a new owner has copied from other owners, without a limit.
    Share,
    /// Gives the peer what a former owner still has.
    GiveUp,
    /// Compares two owners in both directions, without a limit, while a datacenter is being removed.
    Close,
    /// Compares two owners in both directions, at a limited rate.
    Exchange,
}

impl Purpose {
    /// Whether the transfer copies data to a new owner.
    fn is_copy(self) -> bool {
        self.role() == Role::Learner
    }

    fn role(self) -> Role {
        match self {
            Self::Fill | Self::Complete => Role::Learner,
            Self::Share | Self::GiveUp => Role::FormerOwner,
            Self::Close | Self::Exchange => Role::Owner,
        }
    }

    /// Whether a joint configuration waits for the transfer, so that no rate limit applies.
    fn is_urgent(self) -> bool {
        matches!(self, Self::Complete | Self::Share | Self::Close)
    }
}

/// A transfer that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) id: TransferId,
    pub(crate) purpose: Purpose,
    /// The configuration number that both replicas had all the time.
    pub(crate) configuration: ConfigurationNumber,
    pub(crate) result: Result<JobResult, Failure>,
    pub(crate) transferred: Transferred,
    /// When the transfer began, in hybrid time and by this node's monotonic clock.
    pub(crate) since: HybridTime,
    pub(crate) began: Instant,
}

impl Ended {
    /// The result, unless the transfer has failed.
    pub(crate) fn merged(&self) -> Option<Merged> {
        let result = *self.result.as_ref().ok()?;
        Some(Merged::new(self.id, self.configuration, (self.since, self.began), result))
    }
}

/// The transfers of this node's moves, which is the default, or those of its exchanges.
#[derive(Default)]
pub(crate) struct Transfers {
    /// The share of the time to which the transfers of exchanges keep; `None` for those of moves.
    pub(super) exchanges: Option<Work>,
    running: BTreeMap<TransferId, Transfer>,
    /// Number of the last request; `None` before the first one.
    last_request: Option<u64>,
    /// Limits all transfers together, except those for which a joint configuration waits.
    bucket: Option<TokenBucket>,
    /// Until when peers are assumed to be busy with clients.
    busy_until: BTreeMap<NodeId, Instant>,
    round_trips: BTreeMap<NodeId, RoundTrip>,
    /// Reports that [`Transfers::take_merged`] has not returned yet.
    pub(super) merged: Vec<Merged>,
    /// Reports that [`Transfers::take_ended`] has not returned yet.
    ended: Vec<Ended>,
    copied: Copied,
}

struct Transfer {
    purpose: Purpose,
    configuration: ConfigurationNumber,
    /// When the transfer began, in hybrid time.
    since: HybridTime,
    /// When the transfer began, by this node's monotonic clock.
    began: Instant,
    /// This replica's floor when the roots were compared.
    own_floor: HybridTime,
    /// `None` while the roots are compared.
    job: Option<Job>,
    /// Keys whose sets were too large for the job, or which are incomplete at the peer.
    large_keys: VecDeque<StoredKey>,
    /// `None` until the job has ended.
    large_sets: Option<LargeSets>,
    pending: PendingRequest,
}

impl Transfers {
    /// The transfers of exchanges. `last_request` is random, because a peer may still answer what this node asked before a restart.
    pub(super) fn of_exchanges(last_request: u64) -> Self {
        Self {
            exchanges: Some(Work::AntiEntropy),
            last_request: Some(last_request),
            ..Self::default()
        }
    }

    /// Begins a transfer under the present configuration number of the virtual node.
    pub(crate) fn begin(
        &mut self,
        id: TransferId,
        purpose: Purpose,
        configuration: ConfigurationNumber,
        turn: &mut Turn<'_>,
    ) {
        self.running
            .insert(id, Transfer::new(purpose, configuration, (turn.time(), turn.instant())));
        let request = StorageRequest::Roots { placement: id.placement, vnodes: vec![id.vnode] };
        self.ask_storage(id, request, turn);
    }

    /// Begins the transfer of an exchange, which has compared the roots since `began`. `first` is the first step of `job`.
    pub(super) fn begin_job(
        &mut self,
        (id, configuration): (TransferId, ConfigurationNumber),
        began: (HybridTime, Instant),
        (job, first): (Job, Step),
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let transfer = Transfer::new(Purpose::Exchange, configuration, began);
        self.running.insert(id, Transfer { job: Some(job), ..transfer });
        self.execute(id, first, turn, pacing);
    }

    /// A number for a request to the storage worker or to a peer.
    pub(crate) fn number(&mut self, turn: &Turn<'_>) -> u64 {
        // Random, because a peer may still answer requests that this node sent before it restarted.
        let first = || Random::new(turn.cluster.config.seed ^ TRANSFER_SEED).draw();
        let number = self.last_request.map_or_else(first, |last| last.wrapping_add(1));
        self.last_request = Some(number);
        number
    }

    /// Whether any transfer of a virtual node is under way.
    pub(crate) fn is_running(&self, vnode: VnodeIndex) -> bool {
        self.running.keys().any(|id| id.vnode == vnode)
    }

    /// Whether this transfer is under way.
    pub(crate) fn has(&self, id: TransferId) -> bool {
        self.running.contains_key(&id)
    }

    /// Number of transfers with a peer.
    pub(crate) fn count_with(&self, peer: NodeId) -> usize {
        self.running.keys().filter(|id| id.peer == peer).count()
    }

    /// The jobs that are under way, each with whether the peer has refused its present request.
    pub(super) fn jobs(&self) -> impl Iterator<Item = (TransferId, &Job, bool)> {
        self.running
            .iter()
            .filter_map(|(id, it)| Some((*id, it.job.as_ref()?, it.pending.was_refused())))
    }

    /// Number of transfers with this purpose.
    pub(crate) fn count_for(&self, purpose: Purpose) -> usize {
        self.running.values().filter(|transfer| transfer.purpose == purpose).count()
    }

    /// Whether [`Transfers::take_ended`] has something to return.
    pub(crate) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Returns the transfers that have ended since the last call.
    pub(crate) fn take_ended(&mut self) -> Vec<Ended> {
        std::mem::take(&mut self.ended)
    }

    /// The same for those with one peer.
    pub(super) fn take_ended_with(&mut self, peer: NodeId) -> Vec<Ended> {
        self.ended.extract_if(.., |it| it.id.peer == peer).collect()
    }

    /// Returns what was merged since the last call.
    pub(crate) fn take_merged(&mut self) -> Vec<Merged> {
        std::mem::take(&mut self.merged)
    }

    pub(crate) fn has_merged(&self) -> bool {
        !self.merged.is_empty()
    }

    /// Forgets all transfers, because this node has lost data. Answers to their requests are ignored.
    pub(crate) fn on_loss(&mut self) {
        self.running.clear();
        self.merged.clear();
        self.ended.clear();
    }

    /// How many bytes this node has copied from others, and how fast it may copy.
    pub(crate) fn copying(&self, config: &CoreConfig, now: Instant) -> CopyingStatus {
        CopyingStatus {
            bytes: self.copied.bytes,
            recent_bytes: self.copied.recent(now),
            bytes_per_second_max: config.copy_bytes_per_second,
            busy_bytes_per_second_max: config.copy_busy_bytes_per_second,
        }
    }

    /// Ends the transfers that the record in force does not need any more.
    pub(crate) fn follow_record(&mut self, turn: &mut Turn<'_>) {
        let running = self.running.iter();
        let outdated = running.filter(|(id, transfer)| !transfer.is_current(**id, turn));
        for id in outdated.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end(id, Err(Failure::OtherRecord), turn);
        }
    }

    /// The storage worker has answered a request of a transfer.
    pub(crate) fn on_storage(
        &mut self,
        number: u64,
        answer: StorageAnswer,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let Some(id) = self.asked(number) else { return };
        let result = match answer {
            answer if self.is_copying_large_sets(id) => {
                self.on_set_stored(id, answer, turn, pacing)
            }
            StorageAnswer::Roots(roots) => {
                self.on_own_roots(id, &roots, turn, pacing);
                Ok(())
            }
            StorageAnswer::TooLate => {
                Err(Failure::Refused("the storage worker is overloaded".to_owned()))
            }
            answer => {
                self.continue_job(id, turn, pacing, |job, context| job.on_storage(answer, context))
            }
        };
        self.end_if_failed(id, result, turn);
    }

    /// Whether a transfer waits for this answer of a peer.
    pub(crate) fn awaits(&self, from: NodeId, number: u64) -> bool {
        self.asked(number).is_some_and(|id| id.peer == from)
    }

    /// A peer has answered a request of a transfer.
    pub(crate) fn on_peer(
        &mut self,
        from: NodeId,
        number: u64,
        message: PeerMessage,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let Some(id) = self.asked(number).filter(|id| id.peer == from) else { return };
        if let PeerMessage::Reconciled(Reconciled { is_busy: true, .. })
        | PeerMessage::Pushed(Pushed { is_busy: true, .. }) = message
        {
            self.busy_until.insert(from, turn.instant().plus_ms(PEER_BUSY_MS));
        }
        let result = match self.is_copying_large_sets(id) {
            true => self.on_set_answer(id, message, turn, pacing),
            false => self.on_answer(id, message, turn, pacing),
        };
        self.end_if_failed(id, result, turn);
    }

    /// The connection to a peer was lost: the transfers with it fail.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId, turn: &mut Turn<'_>) {
        self.busy_until.remove(&node);
        self.round_trips.remove(&node);
        self.end_all_with(node, &Failure::Refused("the connection was lost".to_owned()), turn);
    }

    pub(super) fn end_all_with(&mut self, peer: NodeId, failure: &Failure, turn: &mut Turn<'_>) {
        let ids = Vec::from_iter(self.running.keys().copied().filter(|id| id.peer == peer));
        ids.into_iter().for_each(|id| self.end(id, Err(failure.clone()), turn));
    }

    /// The transfer that waits for the answer to this request.
    pub(super) fn asked(&self, number: u64) -> Option<TransferId> {
        self.running.iter().find(|(_, it)| it.pending.awaits(number)).map(|(id, _)| *id)
    }

    fn is_copying_large_sets(&self, id: TransferId) -> bool {
        self.running.get(&id).is_some_and(|transfer| transfer.large_sets.is_some())
    }

    fn on_answer(
        &mut self,
        id: TransferId,
        message: PeerMessage,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        match message {
            // A peer whose disk is full or has failed can still send what it holds.
            PeerMessage::Pushed(Pushed { result: Err(Refusal::Storage(_)), .. })
                if self.exchanges.is_some() =>
            {
                self.continue_job(id, turn, pacing, |job, context| job.on_pushed(&[false], context))
            }
            PeerMessage::RootsCompared(RootsCompared { result: Ok(compared), .. }) => {
                self.on_roots_compared(id, &compared, turn, pacing)
            }
            PeerMessage::NodesCompared(NodesCompared { result: Ok(differ), .. }) => self
                .continue_job(id, turn, pacing, |job, context| {
                    job.on_nodes_compared(differ, context)
                }),
            PeerMessage::ChangesListed(ChangesListed { result: Ok(listed), .. }) => {
                self.charge(bytes_of_changes(&listed.0));
                pacing.charge_distance(id.peer, bytes_of_changes(&listed.0), turn);
                self.continue_job(id, turn, pacing, |job, context| {
                    job.on_changes_listed(listed, context)
                })
            }
            PeerMessage::Reconciled(Reconciled { result: Ok(differences), .. }) => {
                let record = turn.cluster.consensus.current();
                if record.is_none_or(|record| has_later_table(record, &differences.rows)) {
                    // This replica would skip the rows of such a table, and report that it has everything.
                    return self.on_refused(id, Refusal::WrongConfiguration, turn.instant());
                }
                self.note_received(
                    id,
                    differences.rows.iter().map(bytes_of_row).sum(),
                    turn,
                    pacing,
                );
                self.continue_job(id, turn, pacing, |job, context| {
                    job.on_differences(differences, context)
                })
            }
            PeerMessage::Pushed(Pushed { result: Ok(merged), .. }) => {
                self.continue_job(id, turn, pacing, |job, context| job.on_pushed(&merged, context))
            }
            PeerMessage::RootsCompared(RootsCompared { result: Err(refusal), .. })
            | PeerMessage::NodesCompared(NodesCompared { result: Err(refusal), .. })
            | PeerMessage::ChangesListed(ChangesListed { result: Err(refusal), .. })
            | PeerMessage::Reconciled(Reconciled { result: Err(refusal), .. })
            | PeerMessage::Pushed(Pushed { result: Err(refusal), .. }) => {
                self.on_refused(id, refusal, turn.instant())
            }
            _ => Err(Failure::Malformed("an answer that was not asked for")),
        }
    }

    /// Sends this node's root to the peer, which compares it with its own.
    fn on_own_roots(
        &mut self,
        id: TransferId,
        roots: &[Root],
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        let Some(transfer) = self.running.get_mut(&id) else { return };
        transfer.own_floor = roots.iter().map(|root| root.floor).max().unwrap_or_default();
        let message = CompareRoots {
            head: head(id.placement, None, turn),
            first: 0,
            roots: roots.iter().map(|root| (root.floor, root.hash)).collect(),
            vnodes: vec![(id.vnode, transfer.configuration)],
            giving_up: Vec::new(),
        };
        self.send_at(id, message.into(), turn.instant(), turn, pacing);
    }

    /// The peer has compared the root. If the roots differ, a job begins.
    fn on_roots_compared(
        &mut self,
        id: TransferId,
        compared: &DifferingRoots,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) -> Result<(), Failure> {
        let Some(transfer) = self.running.get_mut(&id) else { return Ok(()) };
        let mut positions = compared.differ.iter().map(|(at, _)| at).chain(&compared.distrusted);
        if transfer.job.is_some() || positions.any(|at| *at > 0) {
            return Err(Failure::Malformed("roots that it was not asked for"));
        }
        self.round_trips
            .entry(id.peer)
            .or_default()
            .note(turn.instant().ms_since(transfer.pending.sent_at));
        let floor = compared.differ.first().map(|(_, floor)| *floor);
        let role = transfer.purpose.role();
        let is_former = role == Role::FormerOwner;
        // The result if the roots are equal. Otherwise the job begins with it, and takes back what it cannot achieve.
        let result = JobResult {
            pulled: if is_former { Pulled::Unasked } else { Pulled::All },
            is_trusted: compared.distrusted.is_empty(),
            is_scattered: role != Role::Learner,
            // The peer answers with the higher of the two floors. If that is not this node's, it is the peer's.
            catches_up_to: floor.filter(|floor| *floor > transfer.own_floor),
        };
        let Some(floor) = floor else {
            self.end(id, Ok(result), turn);
            return Ok(());
        };
        if !result.is_trusted && !is_former {
            // A replica that is being refilled may hold what was deleted long ago, so nothing is copied from it.
            self.end(id, Ok(JobResult { pulled: Pulled::Part, ..result }), turn);
            return Ok(());
        }
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        let job = Job::new(id.vnode, id.placement, floor, result).with_role(role);
        let step = transfer.job.insert(job).begin(record);
        self.execute(id, step, turn, pacing);
        Ok(())
    }

    /// Gives an answer to the job that waits for it, and carries out what the job asks for next.
    fn continue_job(
        &mut self,
        id: TransferId,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
        on_answer: impl FnOnce(&mut Job, &JobContext<'_>) -> Result<Step, Failure>,
    ) -> Result<(), Failure> {
        let bytes_max = self.message_bytes(id, turn, pacing);
        for (_, other) in self.running.iter_mut().filter(|(other, _)| other.peer == id.peer) {
            other.pending.on_progress(turn.instant());
        }
        let Some(transfer) = self.running.get_mut(&id) else { return Ok(()) };
        // Checked before the job sees the answer, so that an outdated transfer stores no more rows.
        if !transfer.is_current(id, turn) {
            return Err(Failure::OtherRecord);
        }
        let head = head(id.placement, Some(transfer.configuration), turn);
        let record = turn.cluster.consensus.current().ok_or(Failure::OtherRecord)?;
        let Some(job) = &mut transfer.job else {
            return Err(Failure::Malformed("an answer that was not asked for"));
        };
        let step = on_answer(job, &JobContext { record, head, bytes_max })?;
        let unknown = std::mem::take(&mut job.unknown);
        if transfer.purpose.role() == Role::Owner {
            // Both are replicas, so a read with a rebuild repairs the key. The next comparison finds it equal.
            for (is_peers, key) in unknown {
                request_rebuild(key, if is_peers { id.peer } else { turn.own() }, turn);
            }
            self.execute(id, step, turn, pacing);
            return Ok(());
        }
        for (_, key) in unknown.into_iter().filter(|(is_peers, _)| *is_peers) {
            // One key more than the limit is kept. It shows that this transfer does not copy all of them.
            if transfer.large_keys.len() <= LARGE_SETS_MAX
                && job.compares_any([key.bytes()].into_iter(), record)
            {
                transfer.large_keys.push_back(key.clone());
            }
            request_rebuild(key, id.peer, turn);
        }
        self.execute(id, step, turn, pacing);
        Ok(())
    }

    fn execute(&mut self, id: TransferId, step: Step, turn: &mut Turn<'_>, pacing: &mut Pacing) {
        match step {
            Step::Storage(request) => self.ask_storage(id, request, turn),
            Step::Peer { message, is_paced } => {
                let now = turn.instant();
                let ready = if is_paced { self.ready_at(id, turn, pacing) } else { now };
                if let PeerMessage::Push(push) = &message {
                    self.charge(push.rows.iter().map(bytes_of_row).sum());
                }
                self.send_at(id, message, ready, turn, pacing);
            }
            Step::Done(result) => self.begin_large_sets(id, result, turn, pacing),
        }
    }

    fn end_if_failed(&mut self, id: TransferId, result: Result<(), Failure>, turn: &mut Turn<'_>) {
        if let Err(failure) = result {
            self.end(id, Err(failure), turn);
        }
    }

    fn end(&mut self, id: TransferId, result: Result<JobResult, Failure>, turn: &mut Turn<'_>) {
        let Some(transfer) = self.running.remove(&id) else { return };
        if let Err(Failure::Malformed(what)) = &result {
            turn.refuse_malformed(id.peer, what);
        }
        let Transfer { purpose, configuration, since, began, job, .. } = transfer;
        let transferred = job.map(|job| job.transferred).unwrap_or_default();
        let ended = Ended { id, purpose, configuration, result, transferred, since, began };
        // This node's floor rises to that of the peer.
        self.merged
            .extend(ended.merged().filter(|_| purpose.is_copy() || purpose == Purpose::Exchange));
        self.ended.push(ended);
    }

    /// Counts the rows of an answer.
    fn note_received(
        &mut self,
        id: TransferId,
        bytes: usize,
        turn: &mut Turn<'_>,
        pacing: &mut Pacing,
    ) {
        self.charge(bytes);
        pacing.charge_distance(id.peer, bytes, turn);
        let is_copy = self.running.get(&id).is_some_and(|it| it.purpose.is_copy());
        if is_copy {
            turn.observer.counters.copied_bytes += bytes as u64;
            self.copied.add(bytes as u64, turn.instant());
        }
    }
}

impl Transfer {
    fn new(
        purpose: Purpose,
        configuration: ConfigurationNumber,
        (since, began): (HybridTime, Instant),
    ) -> Self {
        Self {
            purpose,
            configuration,
            since,
            began,
            own_floor: HybridTime::ZERO,
            job: None,
            large_keys: VecDeque::new(),
            large_sets: None,
            pending: PendingRequest::default(),
        }
    }

    /// Whether the virtual node still has the configuration number of the transfer. If the transfer copies data to
    /// this node, the virtual node must also still move to this node.
    fn is_current(&self, id: TransferId, turn: &Turn<'_>) -> bool {
        let Some(record) = turn.cluster.consensus.current() else { return false };
        let is_wanted = match self.purpose {
            Purpose::Fill | Purpose::Complete | Purpose::Share => {
                record.is_moving_to(turn.own(), id.vnode)
            }
            Purpose::GiveUp => true,
            // While no table has the placement, its seats move without a new number.
            Purpose::Exchange => {
                let is_replica = |node| record.is_primary(node, id.vnode, id.placement);
                !turn.cluster.is_relabelling && is_replica(turn.own()) && is_replica(id.peer)
            }
            Purpose::Close => {
                record.joint_closing(id.vnode).is_some_and(|it| it.driver == turn.own())
            }
        };
        is_wanted && record.configuration(id.vnode) == self.configuration
    }
}
