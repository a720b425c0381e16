//! Settle rounds: find a time up to which all replicas of a virtual node hold the same, so that traces of deletions
//! up to this time can be garbage-collected. Such a time is stored as the virtual node's **floor**
//! (`internals/repair.md`).
//!
//! **An example.** A virtual node has the replicas A, B and C. A is the first primary, and leads. The key `k` had the
//! value `v`, written with the dot 10. It was deleted with the dot 20 while C could not be reached, so A and B hold a
//! tombstone, and C still holds `v`. If A and B simply removed their tombstones, the next exchange would copy `v`
//! from C back to them. So they wait for a settle round:
//!
//! 1. **Promise.** A chooses the time 30, some way in the past, and asks A, B and C to create no dot at or before 30
//!    any more. Each promises once no write of its own with such a dot is in progress, and everything that it has
//!    applied is durable. As long as C is away, the round waits and the tombstones stay.
//! 2. **Gather.** Exchanges that begin after the last promise merge everything that B and C hold into A.
//! 3. **Scatter.** Exchanges that begin after step 2 merge everything that A holds into B and C. Now C has the
//!    tombstone, and `v` is gone.
//! 4. **Raise the floors.** A tells B and C that 30 is settled. Each replica raises its floor to 30, and removes the
//!    tombstone whenever it has time.
//! 5. Later a delayed message with `v` reaches B, which has removed the tombstone. The dot 10 is not above B's floor,
//!    and B does not hold it. So B knows that `v` was deleted, and ignores the message.
//!
//! **Why no acknowledged write is lost.** A floor refuses unknown dots at or before its time T. Take an acknowledged
//! write with such a dot. The node that created the dot promised only after the write had ended, so the write was
//! durable on W replicas before the last promise. All replicas are gathered after that, so A has merged the write.
//! After the scattering every replica holds the write, or what has replaced it. What a floor refuses is therefore
//! either known already, or was never acknowledged.
//!
//! **Why nothing deleted comes back.** The tombstone, or the version vector entry that covers the deleted value, is
//! at every replica before the first floor is raised, and is removed only under a floor. A replica with a lower floor
//! still has it, or accepts the deletion from a trusted peer with a higher floor. A replica that has lost its data,
//! or was given an older copy, is distrusted: its earlier promises are void, and exchanges with it do not count until
//! it is refilled.
//!
//! **Sloppy tables.** Any member may hold writes of a sloppy table in place of a primary (stand-ins). So every member
//! has to promise. After all promises, every member has to hand over the stand-ins that it holds by then, and only
//! exchanges that begin after that count for step 2. Stand-ins that come later with a dot at or before T were never
//! acknowledged.
//!
//! **Late messages of unacknowledged writes.** Such a message may reach one replica between steps 2 and 4. Then this
//! replica holds a value that the others refuse. Two trusted replicas with the same floor do not take a missing value
//! for a deleted one, so the next exchange copies the value to all replicas (see `Change::Merge`).
//!
//! **A replica that missed step 4**, because it was away or restarting, has a lower floor than the others. It catches
//! up by exchanges with a trusted peer that has a higher floor. Once it holds everything that the peer holds, and
//! nothing that the peer has deleted, the two are as equal as after a round. Then the replica makes the promise by
//! itself and raises its floor.
//!
//! **A replica that is refilled** after a loss (`repair::refill`) first catches up in the same way. From then on
//! neither late messages nor other replicas that are being refilled can bring back deleted values. Only what is
//! merged after that counts for the refill.
//!
//! **Feeds** of `latest` and `siblings` tables take every change up to a floor for published. So a replica promises no time at or
//! after its earliest flag.
//!
//! **A replica that is away** delays the round, for as long as it takes. Age alone never deletes anything.
//!
//! **While members join and leave** (see `membership`), all of this holds for the owners of one configuration of a
//! virtual node. So a round, and the message of step 4, concern only virtual nodes that still have the same
//! configuration number, and none in a joint configuration. A learner has the floor of the source before it counts.
//!
//! T is a multiple of the width of the digests' time buckets. So replicas that collect at different moments still
//! have equal digests.

mod garbage_collection;
mod promises;
mod round;

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::layout::{Rescaling, RunningMove};
use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, Table, VnodeIndex, WallTime};
use quoit_storage::store::Scope;
use quoit_storage::version::BUCKET_MS_BITS;

use self::garbage_collection::GarbageCollection;
use self::promises::may_promise;
pub(crate) use self::round::owners;
use self::round::{KnownKinds, Round, leader};
use super::anti_entropy::Merged;
use super::hints::Hints;
use super::messages::Settle;
use crate::event::{Effect, StorageAnswer, StorageRequest};
use crate::random::Random;
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::shard::pacing::Pacing;
use crate::shard::raised_floors::RaisedFloors;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::expiry;

/// Pause between two looks at what is settled, in milliseconds.
const CHECK_MS: u64 = 1_000;
/// Maximum duration of a round, in milliseconds. After that a new round begins with a later time.
const ROUND_MS_MAX: u64 = 3_600_000;
/// `quoit status` names the replicas that have delayed a round for longer than this, in milliseconds.
const AWAY_MS: u64 = 600_000;
/// Maximum number of virtual nodes in a message.
pub(crate) const SETTLE_VNODES_MAX: usize = 4_096;

/// The settle round that this node leads, its promises to other leaders, its floors, and the garbage collection.
pub(crate) struct Settling {
    round: Option<Round>,
    kinds: KnownKinds,
    /// When [`Settling::on_deadline`] is to be called.
    wake: Option<Instant>,
    announce_at: Instant,
    /// The latest time that this node has promised to each leader since it started.
    promised: BTreeMap<NodeId, HybridTime>,
    /// For each leader: the time of its round, and when the leader first asked for the hand-over of stand-ins.
    clear_since: BTreeMap<NodeId, (HybridTime, HybridTime)>,
    requests: BTreeMap<u64, Request>,
    next: u64,
    /// The time of the last completed round of this node.
    settled: HybridTime,
    /// Virtual nodes and the peers that have a higher floor there: this floor, and the placements for which everything
    /// that the peer holds is durable here. Comparisons with several peers may alternate, so each peer has an entry.
    catching_up: BTreeMap<(VnodeIndex, NodeId), (HybridTime, BTreeSet<Placement>)>,
    /// Virtual nodes that have caught up for every placement, with the floor to raise them to.
    caught_up: BTreeMap<VnodeIndex, HybridTime>,
    collection: GarbageCollection,
}

/// A request to the storage worker or to a peer that is not answered yet.
#[derive(Debug)]
enum Request {
    /// To make durable what this node has applied, before it promises: to itself, or to the leader that has sent this
    /// request.
    Promise { until: HybridTime, to: Option<(NodeId, u64)> },
    /// For a peer's promise, or with `is_clear` for the hand-over of its stand-ins.
    PeerPromise { until: HybridTime, node: NodeId, is_clear: bool, asked: Instant },
    /// To save the floors of virtual nodes.
    Raise { vnodes: Vec<VnodeIndex>, floor: HybridTime },
    /// To find keys with something to collect.
    Collectible,
    /// To collect them.
    Collect,
}

impl Settling {
    pub(crate) fn new(mut random: Random, now: Instant) -> Self {
        Self {
            round: None,
            kinds: KnownKinds::default(),
            wake: Some(now),
            announce_at: now,
            promised: BTreeMap::new(),
            clear_since: BTreeMap::new(),
            requests: BTreeMap::new(),
            next: random.draw(),
            settled: HybridTime::ZERO,
            catching_up: BTreeMap::new(),
            caught_up: BTreeMap::new(),
            collection: GarbageCollection::new(now),
        }
    }

    /// When [`Settling::on_deadline`] is to be called.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.wake
    }

    /// The nodes that have delayed this node's round for longer than [`AWAY_MS`].
    pub(crate) fn waits_for(&self, now: Instant) -> Vec<NodeId> {
        let Some(round) = &self.round else { return Vec::new() };
        if now.ms_since(round.began) < AWAY_MS {
            return Vec::new();
        }
        round.promises.missing().0
    }

    /// Raises floors that have caught up, continues the round, and collects garbage. `oldest_dot` is the oldest dot
    /// of the writes that this node has in progress. `earliest_flag` is the time of the oldest change here that a feed lacks.
    pub(crate) fn on_deadline(
        &mut self,
        oldest_dot: Option<HybridTime>,
        earliest_flag: Option<HybridTime>,
        turn: &mut Turn<'_>,
        hints: &Hints,
        leftover_vnodes: &LeftoverVnodes,
    ) {
        let now = turn.instant();
        self.raise_caught_up(oldest_dot, turn);
        if turn.cluster.config.repair_interval_ms == 0 {
            // Without periodic exchanges no round can end. But exchanges that an operator has started may let floors
            // catch up.
            self.wake = (!self.caught_up.is_empty()).then(|| now.plus_ms(CHECK_MS));
            return;
        }
        self.renew_round(turn);
        let unsettled = oldest_dot.into_iter().chain(earliest_flag).min();
        self.ask_promises(unsettled, turn, hints, leftover_vnodes);
        if self.announce_at <= now {
            self.announce_at = now.plus_ms(CHECK_MS);
            self.announce_settled(turn);
        }
        self.collect(turn);
        let look = now.plus_ms(CHECK_MS);
        let collection = &self.collection;
        let collects =
            !collection.is_under_way && (collection.at.is_some() || !collection.queue.is_empty());
        let collect = collects.then_some(collection.not_before.max(now.plus_ms(1)));
        self.wake = [Some(look), collect].into_iter().flatten().min();
    }

    /// Ends a round that is complete, too old or out of date, and begins the next one.
    fn renew_round(&mut self, turn: &mut Turn<'_>) {
        let now = turn.instant();
        let Some(record) = turn.cluster.consensus.current() else { return };
        self.kinds.follow(record);
        let behind_ms = turn.cluster.config.settle_behind_ms;
        // Values expire by the corrected clock. Under a floor later than that clock they would be collected too
        // early.
        let time = turn.outbox.clock.read(turn.now.wall).min(expiry::corrected_time(turn));
        let wall_ms = time.wall().0.saturating_sub(behind_ms) >> BUCKET_MS_BITS << BUCKET_MS_BITS;
        let until = HybridTime::at(WallTime(wall_ms));
        if let Some(round) = &mut self.round {
            let is_over = round.is_over();
            let is_old = now.ms_since(round.began) > ROUND_MS_MAX && until > round.until;
            if round.follow(record, now) && !is_over && !is_old {
                return;
            }
            if is_over {
                self.settled = self.settled.max(round.until);
            }
            self.round = None;
        }
        // No answer to an earlier round counts for the next one: the node may have lost its data since.
        self.forget_requests(|_, _| true);
        if until > self.settled && wall_ms > 0 {
            self.round = Round::begin(record, turn.cluster.replica(), until, now);
            if self.round.is_none() {
                // This node leads no virtual node, or there are no tables.
                self.settled = until;
            }
        }
    }

    fn number(&mut self, request: Request) -> u64 {
        self.next = self.next.wrapping_add(1);
        self.requests.insert(self.next, request);
        self.next
    }

    /// Handles the report that everything that a peer held of a virtual node is durable here.
    pub(crate) fn on_merged(
        &mut self,
        merged: Merged,
        distrust: Option<Scope>,
        record: Option<&ClusterRecord>,
        own: NodeId,
        now: Instant,
    ) {
        let is_refilled = distrust.is_some_and(|it| it.concerns(merged.placement));
        // With the peer's floor this replica will refuse older dots that it does not know. So the two must be equal, as
        // after a round: the peer also needs everything that this replica trusts. A replica that is refilled
        // trusts nothing yet.
        if let Some((record, floor)) = record.zip(merged.catches_up_to)
            && (merged.is_scattered || is_refilled)
        {
            self.catch_up(merged, floor, record, own);
            self.wake = self.wake.or(Some(now));
        }
        if let Some(round) = &mut self.round {
            round.on_merged(&merged, now);
        }
    }

    /// Notes that everything that a peer with a higher floor holds, in tables of one placement, is durable
    /// here.
    fn catch_up(&mut self, merged: Merged, floor: HybridTime, record: &ClusterRecord, own: NodeId) {
        let (until, merged_for) = self.catching_up.entry((merged.vnode, merged.peer)).or_default();
        // All placements must have been compared under the same floor of the peer. Merges under an earlier floor do not
        // show what the peer has deleted since.
        if std::mem::replace(until, floor) != floor {
            merged_for.clear();
        }
        merged_for.insert(merged.placement);
        let tables = record.tables.iter().map(Table::placement);
        let is_held_by = |node, n: Placement| record.is_primary(node, merged.vnode, n);
        // A learner is no primary yet. It copies the tables that use its seat.
        // The step of a rescaling waits for a refill of the other tables, so their floor must not wait for its copy.
        let is_begun =
            |it: &RunningMove| it.is_joint || it.only.is_none_or(|only| merged_for.contains(&only));
        let learned = record.moves_to(own).find(|it| it.vnode == merged.vnode).filter(is_begun);
        let is_copied = |n: Placement| learned.is_some_and(|it| record.uses_seat(&it, n));
        let is_held_here = |n: Placement| is_held_by(own, n) || is_copied(n);
        let shared = tables.filter(|n| is_held_here(*n) && is_held_by(merged.peer, *n));
        let shared: Vec<Placement> = shared.collect();
        // A former owner shares nothing, and its floor says nothing.
        if !shared.is_empty() && shared.iter().all(|n| merged_for.contains(n)) {
            let of_vnode = (merged.vnode, NodeId(0))..=(merged.vnode, NodeId(u64::MAX));
            let ended: Vec<_> = self.catching_up.range(of_vnode).map(|(key, _)| *key).collect();
            for key in ended {
                self.catching_up.remove(&key);
            }
            self.caught_up.insert(merged.vnode, floor);
        }
    }

    /// Raises the floors of virtual nodes that have caught up with a peer, once this node can promise to create no
    /// older dots.
    fn raise_caught_up(&mut self, oldest_dot: Option<HybridTime>, turn: &mut Turn<'_>) {
        let mut by_floor: BTreeMap<HybridTime, Vec<VnodeIndex>> = BTreeMap::new();
        for (vnode, floor) in &self.caught_up {
            by_floor.entry(*floor).or_default().push(*vnode);
        }
        for (floor, vnodes) in by_floor {
            if may_promise(floor, oldest_dot, turn) {
                // As with a promise: from now on the clock gives only times above the floor, which replicas do not
                // refuse.
                turn.outbox.clock.observe(floor);
                turn.outbox.closed_time().close(floor);
                self.caught_up.retain(|vnode, _| !vnodes.contains(vnode));
                self.raise(vnodes, floor, turn);
            }
        }
    }

    /// Raises the floors of virtual nodes that are settled, here and at their other replicas.
    fn announce_settled(&mut self, turn: &mut Turn<'_>) {
        let Some(record) = turn.cluster.consensus.current() else { return };
        // A round that does not follow the record in force yet may not know all tables.
        let Some(round) = self.round.as_mut().filter(|it| it.epoch == record.epoch) else { return };
        let (epoch, until, settled) = (round.epoch, round.until, round.take_settled());
        // Equal digests prove nothing about keys that still have a former label.
        if settled.is_empty() || record.rescaling().is_some_and(Rescaling::is_relabelling) {
            return;
        }
        let most = record.replication_max().unwrap_or(1);
        let own = turn.own();
        let mut by_node: BTreeMap<NodeId, Vec<VnodeIndex>> = BTreeMap::new();
        for vnode in &settled {
            for node in record.primaries(*vnode, most).filter(|node| *node != own) {
                by_node.entry(node).or_default().push(*vnode);
            }
        }
        for (to, vnodes) in by_node {
            for vnodes in vnodes.chunks(SETTLE_VNODES_MAX) {
                let (time, vnodes) = (turn.time(), vnodes.to_vec());
                let configurations =
                    vnodes.iter().map(|vnode| record.configuration(*vnode)).collect();
                let message = Settle { epoch, time, until, vnodes, configurations }.into();
                turn.outbox.push(Effect::ToPeer { to, request: 0, message });
            }
        }
        self.raise(settled, until, turn);
    }

    fn raise(&mut self, vnodes: Vec<VnodeIndex>, floor: HybridTime, turn: &mut Turn<'_>) {
        let number = self.number(Request::Raise { vnodes: vnodes.clone(), floor });
        turn.outbox.ask_storage_settling(number, StorageRequest::RaiseFloors { vnodes, floor });
    }

    /// A table has got another placement. Comparisons of that placement from before did not include the table.
    pub(crate) fn on_placements_changed(&mut self) {
        self.catching_up.clear();
    }

    /// A peer has lost its data, and with it its promises. A round that relied on them is given up.
    pub(crate) fn on_peer_renewed(&mut self, node: NodeId) {
        if self.round.as_ref().is_some_and(|round| round.promises.concerns(node)) {
            self.round = None;
        }
        self.forget_requests(|asked, _| asked == node);
        self.promised.remove(&node);
    }

    /// This node has lost its data, and with it its promises.
    pub(crate) fn on_own_loss(&mut self) {
        self.round = None;
        self.promised.clear();
        // Promises that wait for the storage worker are not sent any more.
        self.requests.retain(|_, request| !matches!(request, Request::Promise { .. }));
    }

    /// A leader reports that virtual nodes are settled. The report holds under other versions of the record too, with
    /// two exceptions. This node may know a kind of table that the leader may not have known, so that the leader has
    /// not asked all replicas. Or the owners of a virtual node have changed. A floor that is not raised here catches up
    /// later.
    pub(crate) fn on_settle(
        &mut self,
        from: NodeId,
        settle: Settle,
        turn: &mut Turn<'_>,
    ) -> Result<(), &'static str> {
        let own = turn.own();
        let Some(record) = turn.cluster.consensus.current() else { return Ok(()) };
        self.kinds.follow(record);
        let most = record.replication_max().unwrap_or(1);
        let is_there = |vnode: &VnodeIndex| vnode.0 < record.vnodes.get();
        let is_right = |vnode: &VnodeIndex| {
            leader(record, *vnode) == Some(from) && record.is_primary(own, *vnode, most)
        };
        let Settle { until, mut vnodes, configurations, epoch, .. } = settle;
        if vnodes.len() > SETTLE_VNODES_MAX
            || ![0, vnodes.len()].contains(&configurations.len())
            || !vnodes.iter().all(is_there)
        {
            return Err("settled time of virtual nodes that it does not lead");
        }
        // The previous release sends no numbers before it follows the reshaped record. Then nothing is settled.
        let mut numbers = configurations.into_iter();
        vnodes.retain(|vnode| {
            let is_current = numbers.next() == Some(record.configuration(*vnode));
            is_right(vnode) && is_current && !record.is_joint(*vnode)
        });
        let knew_all = epoch >= self.kinds.since;
        // Promises from before a restart still hold, but this node has forgotten to whom it gave them.
        let is_promised = self.promised.get(&from).is_some_and(|promised| until <= *promised);
        if knew_all && is_promised && !vnodes.is_empty() {
            self.raise(vnodes, until, turn);
        }
        Ok(())
    }

    /// Handles an answer of the storage worker. Returns whether floors were raised.
    pub(crate) fn on_storage(
        &mut self,
        number: u64,
        answer: StorageAnswer,
        turn: &mut Turn<'_>,
        floors: &mut RaisedFloors,
        pacing: &Pacing,
    ) -> bool {
        let Some(request) = self.requests.remove(&number) else { return false };
        let has_raised =
            matches!((&request, &answer), (Request::Raise { .. }, StorageAnswer::Saved(Ok(()))));
        match (request, answer) {
            (Request::Promise { until, to }, StorageAnswer::Saved(Ok(()))) => {
                self.on_promise_durable(until, to, turn);
            }
            (Request::Raise { vnodes, floor }, StorageAnswer::Saved(Ok(()))) => {
                for vnode in &vnodes {
                    floors.raise(*vnode, floor);
                }
                self.collection.queue.extend(vnodes);
                self.wake = Some(turn.instant());
            }
            (Request::Collectible, StorageAnswer::Collectible(Ok(found))) => {
                self.on_collectible(found, turn, pacing);
            }
            (Request::Collect, StorageAnswer::AppliedMany(outcomes)) => {
                self.on_collected(&outcomes, turn, pacing);
            }
            (Request::Collectible | Request::Collect, _) => self.fail_step(turn, pacing),
            (Request::Promise { .. } | Request::PeerPromise { .. } | Request::Raise { .. }, _) => {}
        }
        has_raised
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{TableId, TableOptions};

    use super::*;
    use crate::turn::bench::record;

    #[test]
    fn a_floor_catches_up_although_comparisons_with_two_peers_alternate() {
        let (vnode, floor, own) = (VnodeIndex(0), HybridTime(9), NodeId(1));
        let mut record = record(1, Vec::new());
        let options = TableOptions { replication: 4, ..TableOptions::default() };
        record.tables.push(Table::new(TableId(2), "wide", options));
        record.owners = vec![vec![0, 1, 2, 3]];
        let mut settling = Settling::new(Random::new(1), Instant(0));
        for (placement, peer) in [(3, 2), (3, 3), (4, 2)] {
            assert!(settling.caught_up.is_empty());
            let merged = Merged {
                vnode,
                placement: Placement::new(placement),
                peer: NodeId(peer),
                is_trusted: true,
                is_scattered: true,
                pulled: crate::repair::anti_entropy::Pulled::All,
                configuration: Default::default(),
                began: Instant(0),
                since: HybridTime::ZERO,
                catches_up_to: Some(floor),
            };
            settling.on_merged(merged, None, Some(&record), own, Instant(0));
        }
        assert_eq!(settling.caught_up, BTreeMap::from([(vnode, floor)]));
    }
}
