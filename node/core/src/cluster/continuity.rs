//! Detects at the start of a node whether its disk has lost data (`internals/record.md`).
//!
//! A disk that was wiped, or replaced by an older copy, does not show what it has lost. Its node would treat writes
//! that it has acknowledged as absent, and might vote against its own votes. The other members can tell: with each
//! ping and each acknowledgement of a write, a node reports its incarnation, its number of starts and its last durable log record (its [`Life`]). Its
//! peers store the greatest values that they hear. A node that starts compares its disk with what the peers remember.
//! Until then the node is **unconfirmed**: it neither answers as a replica nor votes nor reports a life.
//!
//! - **How many members must answer.** Half of them, rounded down. Together with the node itself they are a majority.
//!   The node waits a little longer for further answers. Answers of unconfirmed members count too; otherwise a cluster
//!   could not start as a whole. Only members that own virtual nodes are awaited:
//!   otherwise new members that have died could prevent a start.
//! - **Other datacenters** may be out of reach for hours. So, if datacenters count separately, half of the other members
//!   in the node's own datacenter are enough after a while. This does not hold for a new disk: if all disks of a datacenter
//!   are wiped at once, only the others can tell.
//! - **What counts as a loss.** A member remembers a later incarnation than the disk has; or more starts or log records
//!   of the same incarnation than the disk held before this start; or anything at all, if this disk was never
//!   confirmed. Nodes report only what is durable, so a crash or a power failure does not look like a loss. Starts that
//!   were not confirmed add to the disk, but what they add does not count ([`ContinuityState::unconfirmed`]).
//! - **What follows from a loss.** The store begins a new era: it distrusts all keys until the data of enough other
//!   replicas has been merged (`repair::refill`). When the era is durable, the node takes an incarnation greater than
//!   any that is remembered. It votes again once a cluster record names this incarnation (see [`crate::cluster::record`]).
//! - **Disks that may only be unmounted.** A new incarnation would make their data count as an older copy. So the driver may declare
//!   that an empty store is right only for a new member. If a member remembers the node, the check then ends without an incarnation.
//! - **Late answers.** A member that did not answer at the start may later report a greater life than this node ever
//!   had. Then the node has served with lost data. It becomes unconfirmed, and continues as after any other loss.
//! - **A member that was declared dead** may start again while it still has seats. The moves of these seats do not copy
//!   from it, so it must acknowledge nothing. It does not serve as long as the record calls it dead. A starting node first
//!   fetches the record of the members that have answered, because its own may be from before the removal.
//!
//! Each shard makes this check for itself, with the same shard of its peers. Both parts of a split inherit the document and the
//! sequence of the log, so a disk from before a split is recognised too.
//!
//! **Limits.** A loss goes undetected if only members that do not answer remember the lost part. A peer that has restarted may have
//! forgotten the last [`SAVE_EVERY_MS`] of the node's life.

mod document;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_ring::{ClusterRecord, NodeId, ShardId, WallTime};

pub use document::{CONTINUITY_FILE, ContinuityState, Life};

use self::witnesses::Witnesses;
use crate::messages::handshake::Twin;
use crate::time::{Instant, Now};

/// How long after its start a node waits for answers of all other members. After that, half of the members are enough.
const LISTEN_MS: u64 = 1_000;
/// How long after its start a node waits for members in other datacenters. After that, half of those in its own are
/// enough, unless its disk is new.
const FAR_LISTEN_MS: u64 = 10_000;
/// Interval at which the lives of the other members are saved. New starts and new incarnations are saved at once.
pub const SAVE_EVERY_MS: u64 = 10_000;
/// Pause before the next attempt, after a save or the beginning of an era has failed.
const RETRY_MS: u64 = 500;

/// The state of the check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The node waits for the other members' answers.
    Asking,
    /// The node has lost data. The store is beginning a new era, after which the node takes this incarnation.
    BeginningEra(u64),
    /// The node's incarnation is being saved.
    Saving,
    /// The node serves as a replica, and may vote.
    Confirmed,
    /// The node had to be new, but a member remembers it. It is never confirmed.
    LacksDisks,
}

/// A request of [`Continuity`] to the core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Save this as the document [`CONTINUITY_FILE`].
    Save(Bytes),
    /// Begin a new era of the store, because this node has lost data: the other members remember more than the disk
    /// held.
    BeginEra { remembered: Life, held: Life },
    /// Stop the node, because its data may be on disks that are not mounted.
    AwaitDisks,
}

/// The life of this node, the lives of its peers, and the check for a loss.
#[derive(Debug)]
pub(crate) struct Continuity {
    own: NodeId,
    /// The incarnation that the node takes if it was never confirmed. It is stored in the data directory.
    first_incarnation: u64,
    /// Number of starts, this one included.
    starts: u64,
    /// The document, as it will be saved next.
    state: ContinuityState,
    /// What the disk held before this start, without the additions of unconfirmed starts.
    held: Life,
    stage: Stage,
    /// Sequence number of the last log record that is known to be durable.
    durable: u64,
    /// What each member remembers of this node, as it has answered since the start. `None`: the member does not know
    /// this node.
    remembered: BTreeMap<NodeId, Option<Life>>,
    /// The greatest life from before this start that any member has reported. It must not exceed `held`, whatever this
    /// node has written since.
    earlier: Option<Life>,
    /// The incarnation of this node in the cluster record, as a life without starts and log records.
    named: Life,
    /// The members that own virtual nodes. `None` before the first record: then all members are awaited.
    owners: Option<BTreeSet<NodeId>>,
    /// Those of the owners that are in this node's datacenter. Empty unless datacenters count separately.
    near: BTreeSet<NodeId>,
    /// Time of the start.
    began: Instant,
    /// Greatest life that was heard of each peer.
    peers: BTreeMap<NodeId, Life>,
    pub(crate) witnesses: Witnesses,
    /// When to save the document; `None` if it has not changed.
    save_at: Option<Instant>,
    /// `Some` while a save is in progress. `true` if that save makes the node's incarnation durable, and so confirms
    /// it.
    saving: Option<bool>,
    /// Whether `held` is durable. Before that, a crash could make the additions of this start count.
    is_noted: bool,
    /// Whether [`LISTEN_MS`] have passed since the start.
    has_listened: bool,
    /// Whether [`FAR_LISTEN_MS`] have passed since the start.
    has_listened_far: bool,
    /// Nodes that pose as members which are running. The transport keeps them from mixing their lives with those of
    /// the members, and reports them for the node's status.
    pub(crate) twins: Vec<Twin>,
    /// Whether a connected member follows a later cluster record than this node.
    is_behind: bool,
    /// Whether the record in force says that this node is dead.
    is_declared_dead: bool,
    /// Earliest time of the next step, after a failure.
    retry_at: Option<Instant>,
    /// Why the shard has stopped: its disk has failed. It is never confirmed again.
    stop_reason: Option<String>,
    /// Whether a store that was never confirmed must not take the place of lost data.
    pub(crate) must_be_new: bool,
}

impl Continuity {
    /// Begins the check of a node whose disk holds `state` and a commit log that ends at `sequence`. `starts` counts
    /// this start; `first_incarnation` belongs to the data directory.
    pub(crate) fn new(
        own: NodeId,
        first_incarnation: u64,
        starts: u64,
        state: Option<ContinuityState>,
        sequence: u64,
        now: Instant,
    ) -> Self {
        let mut state = state.unwrap_or_default();
        let before = starts.saturating_sub(1);
        let found = Life { incarnation: state.incarnation, starts: before, sequence };
        let held = state.unconfirmed.map_or(found, |earlier| Life {
            starts: earlier.starts.min(before),
            sequence: earlier.sequence.min(sequence),
            ..found
        });
        state.unconfirmed = Some(held);
        Self {
            own,
            first_incarnation,
            starts,
            peers: state.peers.iter().copied().collect(),
            state,
            held,
            stage: Stage::Asking,
            durable: 0,
            remembered: BTreeMap::new(),
            earlier: None,
            named: Life::default(),
            owners: None,
            near: BTreeSet::new(),
            began: now,
            witnesses: Witnesses::default(),
            save_at: Some(now),
            saving: None,
            is_noted: false,
            has_listened: false,
            has_listened_far: false,
            twins: Vec::new(),
            is_behind: false,
            is_declared_dead: false,
            retry_at: None,
            stop_reason: None,
            must_be_new: false,
        }
    }

    /// Whether the node may serve as a replica.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_checked() && !self.is_declared_dead
    }

    /// Whether the check for a loss has ended, so that the node may vote.
    fn is_checked(&self) -> bool {
        self.stage == Stage::Confirmed && self.stop_reason.is_none()
    }

    /// Ends the check for good, because the disk has failed.
    pub(crate) fn stop(&mut self, reason: String) {
        self.stop_reason = Some(reason);
    }

    pub(crate) fn stop_reason(&self) -> Option<&str> {
        self.stop_reason.as_deref()
    }

    /// Whether the record in force says that this node is dead.
    pub(crate) fn is_declared_dead(&self) -> bool {
        self.is_declared_dead
    }

    /// Why the node is not confirmed, as text for clients.
    pub(crate) fn refusal(&self) -> &'static str {
        match self.is_declared_dead {
            _ if self.stop_reason.is_some() => {
                "this node's disk for the key has failed: ask another"
            }
            true => "this node was removed from the cluster: ask another",
            false => "this replica is still checking whether it has lost data",
        }
    }

    /// Follows a new record, or the record with which the node starts.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord) {
        self.is_declared_dead = record.is_dead(self.own);
    }

    /// Whether a record names the last loss that this node knows of.
    pub(crate) fn is_named_by(&self, record: &ClusterRecord, shard: ShardId) -> bool {
        record.incarnation_of(self.own, shard) == self.renewed_incarnation()
    }

    /// The incarnation that this node has taken after its last loss; 0 if it has never lost data.
    fn renewed_incarnation(&self) -> u64 {
        if self.state.was_renewed { self.state.incarnation } else { 0 }
    }

    /// Sets whether a connected member follows a later cluster record than this node.
    pub(crate) fn set_behind(&mut self, is_behind: bool) {
        self.is_behind = is_behind;
    }

    /// This node's incarnation; 0 if the node was never confirmed.
    pub(crate) fn incarnation(&self) -> u64 {
        self.state.incarnation
    }

    /// The incarnation under which the node votes: 0 if it has never lost data. `None` while the node is unconfirmed.
    pub(crate) fn votes_as(&self) -> Option<u64> {
        self.is_checked().then_some(self.renewed_incarnation())
    }

    /// The life that this node reports to its peers; `None` while the node is unconfirmed. A report before that would
    /// replace what the peers remember, and so hide a loss.
    pub(crate) fn life(&self) -> Option<Life> {
        let Self { starts, durable, .. } = *self;
        let incarnation = self.state.incarnation;
        self.is_checked().then_some(Life { incarnation, starts, sequence: durable })
    }

    /// What this node remembers of a peer.
    pub(crate) fn life_of(&self, peer: NodeId) -> Option<Life> {
        self.peers.get(&peer).copied()
    }

    /// Sets the incarnation that the cluster record has for this node; 0 if it has none.
    pub(crate) fn on_named(&mut self, incarnation: u64) {
        self.named = Life { incarnation, starts: 0, sequence: 0 };
    }

    /// Sets the members that own virtual nodes. `near` are those of them that are in this node's
    /// datacenter, if datacenters count separately.
    pub(crate) fn on_owners(&mut self, owners: BTreeSet<NodeId>, near: BTreeSet<NodeId>) {
        self.owners = Some(owners);
        self.near = near;
    }

    /// Notes that the commit log is durable up to a record.
    pub(crate) fn on_durable(&mut self, sequence: u64) {
        self.witnesses.has_news |= sequence > self.durable;
        self.durable = self.durable.max(sequence);
    }

    /// Handles a peer's report: its own life, and what it remembers of this node's life. Returns whether the peer has
    /// lost data since its previous report.
    pub(crate) fn on_ping(
        &mut self,
        from: NodeId,
        life: Option<Life>,
        remembered: Option<Life>,
        now: Instant,
    ) -> bool {
        if let Some(life) = remembered.filter(|life| life.starts < self.starts) {
            self.earlier = Some(self.earlier.map_or(life, |earlier| earlier.latest(life)));
        }
        // Keep the greatest values. A peer that loses its memory later must not hide what it once remembered.
        let before = self.remembered.entry(from).or_default();
        *before = match (*before, remembered) {
            (Some(one), Some(other)) => Some(one.latest(other)),
            (one, other) => one.or(other),
        };
        life.is_some_and(|life| self.on_life(from, life, now))
    }

    /// A peer has acknowledged a write, and has reported its life with it.
    pub(crate) fn on_acknowledged(&mut self, from: NodeId, life: Option<Life>, now: Instant) {
        self.witnesses.on_acknowledged(from, now);
        // The rest of the core learns of another incarnation from the ping that announces it.
        let is_known =
            |life: &Life| self.life_of(from).is_some_and(|it| it.incarnation == life.incarnation);
        if let Some(life) = life.filter(is_known) {
            self.on_life(from, life, now);
        }
    }

    /// Remembers a peer's life. Returns whether it has another incarnation than before.
    fn on_life(&mut self, from: NodeId, life: Life, now: Instant) -> bool {
        let known = self.peers.get(&from).copied();
        let after = known.map_or(life, |known| known.latest(life));
        if known == Some(after) {
            return false;
        }
        self.peers.insert(from, after);
        let is_other_start = known.is_none_or(|known| {
            (known.incarnation, known.starts) != (after.incarnation, after.starts)
        });
        let by = if is_other_start { now } else { now.plus_ms(SAVE_EVERY_MS) };
        self.save_at = Some(self.save_at.map_or(by, |at| at.min(by)));
        known.is_some_and(|known| known.incarnation != after.incarnation)
    }

    /// Returns what the core must do now. Call this again until it returns `None`.
    pub(crate) fn step(&mut self, members: &[NodeId], now: Now) -> Option<Step> {
        let Now { instant, wall } = now;
        if self.retry_at.is_some_and(|at| at > instant) {
            return None;
        }
        self.retry_at = None;
        self.has_listened |= instant.ms_since(self.began) >= LISTEN_MS;
        self.has_listened_far |= instant.ms_since(self.began) >= FAR_LISTEN_MS;
        if self.stop_reason.is_some() {
            self.save_at = None;
            return None;
        }
        match self.stage {
            // Not before `held` is durable: otherwise, after a crash, the additions of this start would count as part
            // of the disk.
            Stage::Asking if self.is_noted && self.has_heard_enough(members) => match self.loss() {
                Some(_) if self.must_be_new && self.state.incarnation == 0 => {
                    self.stage = Stage::LacksDisks;
                    return Some(Step::AwaitDisks);
                }
                Some(remembered) => {
                    return Some(self.begin_era(remembered, self.held, instant, wall));
                }
                // The wait is limited, because the later record may be one that this node cannot follow.
                None if self.is_behind && !self.has_listened_far => {}
                None => self.take_incarnation(self.own_or_first(), self.state.was_renewed, instant),
            },
            Stage::Confirmed => {
                let Self { starts, durable, .. } = *self;
                let sequence = durable.max(self.held.sequence);
                let at_most = Life { incarnation: self.state.incarnation, starts, sequence };
                if let Some(remembered) = self.greatest_remembered()
                    && at_most.is_short_of(remembered)
                {
                    return Some(self.begin_era(remembered, at_most, instant, wall));
                }
                // After a loss that is known, reports of the incarnation before it say nothing new.
                if let Some(earlier) = self.earlier
                    && earlier.incarnation == self.state.incarnation
                    && self.held.is_short_of(earlier)
                {
                    return Some(self.begin_era(earlier, self.held, instant, wall));
                }
            }
            Stage::Asking | Stage::BeginningEra(_) | Stage::Saving | Stage::LacksDisks => {}
        }
        self.save(members, instant)
    }

    fn save(&mut self, members: &[NodeId], now: Instant) -> Option<Step> {
        if self.saving.is_some() || self.save_at.is_none_or(|at| at > now) {
            return None;
        }
        self.save_at = None;
        self.saving = Some(self.stage == Stage::Saving);
        self.peers.retain(|node, _| members.contains(node));
        self.state.peers = self.peers.iter().map(|(node, life)| (*node, *life)).collect();
        Some(Step::Save(self.state.write()))
    }

    /// Whether the start of this node waits for the answer of a member.
    pub(crate) fn is_awaited(&self, node: NodeId) -> bool {
        node != self.own && self.owners.as_ref().is_none_or(|owners| owners.contains(&node))
    }

    /// Whether enough members have answered for the check.
    pub(crate) fn has_heard_enough(&self, members: &[NodeId]) -> bool {
        let (answered, all) = self.answered(members);
        answered == all
            || (answered >= Self::needed(all) && self.has_listened)
            || (self.has_listened_far && self.has_heard_near(members))
    }

    /// Whether the members in this node's datacenter are enough, because others may be out of reach.
    fn has_heard_near(&self, members: &[NodeId]) -> bool {
        let is_disk_new = self.state.incarnation == 0;
        let is_awaited = |node: &&NodeId| self.near.contains(node) && self.is_awaited(**node);
        let near = members.iter().filter(is_awaited);
        let answered = near.clone().filter(|node| self.has_answered(**node)).count();
        answered > 0 && answered >= Self::needed(near.count()) && !is_disk_new
    }

    /// Number of awaited members that have answered, and number of awaited members.
    pub(crate) fn answered(&self, members: &[NodeId]) -> (usize, usize) {
        let awaited = members.iter().copied().filter(|node| self.is_awaited(*node));
        let awaited: Vec<NodeId> = awaited.collect();
        let answered = awaited.iter().filter(|node| self.has_answered(**node));
        (answered.count(), awaited.len())
    }

    /// Number of awaited members that must answer: half of them, rounded up. If this node is an owner too, it is the
    /// other part of a majority.
    pub(crate) fn needed(awaited: usize) -> usize {
        awaited.div_ceil(2)
    }

    /// Whether a member has reported since the start what it remembers of this node.
    pub(crate) fn has_answered(&self, node: NodeId) -> bool {
        self.remembered.contains_key(&node)
    }

    fn greatest_remembered(&self) -> Option<Life> {
        let named = Some(self.named).filter(|named| named.incarnation > 0);
        self.remembered.values().flatten().copied().chain(named).reduce(Life::latest)
    }

    /// What the others remember of this node, if this disk has lost a part of it.
    fn loss(&self) -> Option<Life> {
        let remembered = self.greatest_remembered()?;
        let is_new = self.state.incarnation == 0;
        (is_new || self.held.is_short_of(remembered)).then_some(remembered)
    }

    fn own_or_first(&self) -> u64 {
        match self.state.incarnation {
            0 => self.first_incarnation.max(1),
            own => own,
        }
    }

    /// Begins the steps after a loss.
    ///
    /// The new incarnation is at least the wall clock's time. So it also differs from incarnations that only members
    /// without an answer have heard of.
    fn begin_era(&mut self, remembered: Life, held: Life, now: Instant, wall: WallTime) -> Step {
        let next = remembered.incarnation.max(self.state.incarnation).saturating_add(1);
        self.stage = Stage::BeginningEra(next.max(wall.0));
        self.state.unconfirmed = Some(held);
        self.save_at = Some(now);
        Step::BeginEra { remembered, held }
    }

    fn take_incarnation(&mut self, incarnation: u64, was_renewed: bool, now: Instant) {
        self.state.incarnation = incarnation;
        self.state.was_renewed = was_renewed;
        self.state.unconfirmed = None;
        self.stage = Stage::Saving;
        self.save_at = Some(now);
    }

    /// Handles the result of beginning an era. After a failure, the check begins again.
    pub(crate) fn on_era_begun(&mut self, result: &Result<(), String>, now: Instant) {
        let Stage::BeginningEra(incarnation) = self.stage else { return };
        if result.is_ok() {
            return self.take_incarnation(incarnation, true, now);
        }
        self.stage = Stage::Asking;
        self.retry_at = Some(now.plus_ms(RETRY_MS));
    }

    /// Handles the result of saving the document. Returns whether the node is confirmed by it.
    pub(crate) fn on_saved(&mut self, result: &Result<(), String>, now: Instant) -> bool {
        let is_confirming = self.saving.take() == Some(true);
        if result.is_err() {
            self.retry_at = Some(now.plus_ms(RETRY_MS));
            self.save_at = Some(now);
            return false;
        }
        self.is_noted = true;
        if is_confirming {
            self.stage = Stage::Confirmed;
        }
        is_confirming
    }

    /// When to call [`Continuity::step`], unless an answer or the result of a save comes first.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        if self.retry_at.is_some() {
            return self.retry_at;
        }
        let listens = self.stage == Stage::Asking && !self.has_listened;
        let listened = listens.then(|| self.began.plus_ms(LISTEN_MS));
        let listens_far =
            self.stage == Stage::Asking && !self.has_listened_far && !self.near.is_empty();
        let listened_far = listens_far.then(|| self.began.plus_ms(FAR_LISTEN_MS));
        let save = self.save_at.filter(|_| self.saving.is_none());
        [listened, listened_far, save, self.witnesses.next_deadline()].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests;
