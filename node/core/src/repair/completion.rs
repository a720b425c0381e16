//! The one rule that says when a copy is complete (`internals/losses.md`).
//!
//! Refills, moves, removals of replicas and removals of damaged blocks all ask with whom they must still compare. [`Rule::next`] answers
//! from the cluster record and the [`Ledger`] of finished comparisons, for one virtual node and one placement at a time. It has no state
//! and no effect. The callers start the comparisons, and act on [`Next::Done`].

mod ledger;
mod levels;
mod reason;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quoit_ring::layout::{Loss, Lost};
use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, VnodeIndex};

pub(crate) use self::ledger::Ledger;
use self::ledger::{Compared, Got};
use self::levels::Needs;
pub(crate) use self::reason::Reason;
use crate::time::Instant;

/// How long comparisons may leave keys different before the peer counts as damaged, in milliseconds. Rebuilds get this time first.
pub(crate) const LASTING_MS: u64 = 10_000;
/// For how long a comparison is recent enough for an operator's decision, in milliseconds.
const FRESH_MS: u64 = 2_000;

/// Why this node compares itself with the replicas of a virtual node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal<'a> {
    /// It has lost data, and is to count again.
    Refill(OwnLoss),
    /// The same, but it has only lost what was not synced when the power failed.
    Resync(OwnLoss),
    /// It is to get the seat of this owner, or a new seat.
    TakeSeat(Option<NodeId>),
    /// These replicas are to go without successors.
    Shrink(&'a [NodeId]),
    /// It is no replica any more, and has found keys at this time.
    HandOver(Instant),
    /// It has wanted to cut out an unreadable block since this time.
    DropBlock(HybridTime),
}

/// Identifies the latest loss of this node's copy, as [`Lost::Copy`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnLoss {
    pub(crate) incarnation: u64,
    pub(crate) era: u32,
}

/// What is left to do for a goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// Get everything that these replicas hold.
    Pull(Vec<NodeId>),
    /// Give these replicas everything that this node holds.
    Push(Vec<NodeId>),
    Done,
    Wait(Reason),
    /// Even all replicas that are not dead would be too few.
    NeedsAcceptedLoss,
}

/// The rule for one record. Create it once for many questions, because that goes through all tables.
pub(crate) struct Rule<'a> {
    record: &'a ClusterRecord,
    own: NodeId,
    now: Instant,
    needs: BTreeMap<Placement, Needs>,
}

/// The copy that a question is about, and what this node knows of the other replicas.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) vnode: VnodeIndex,
    pub(crate) placement: Placement,
    pub(crate) ledger: &'a Ledger,
    /// Whether a peer can be asked now.
    pub(crate) is_up: &'a dyn Fn(NodeId) -> bool,
}

/// Some of the replicas.
type Among<'a> = &'a dyn Fn(NodeId) -> bool;

impl Subject<'_> {
    fn with(&self, peer: NodeId) -> &Compared {
        self.ledger.of(self.vnode, self.placement, peer)
    }
}

impl<'a> Rule<'a> {
    pub(crate) fn new(record: &'a ClusterRecord, own: NodeId, now: Instant) -> Self {
        Self { record, own, now, needs: Needs::of(record) }
    }

    /// The placements in use, ascending.
    pub(crate) fn placements(&self) -> impl Iterator<Item = Placement> {
        self.needs.keys().copied()
    }

    /// What is left to do for a goal.
    pub(crate) fn next(&self, it: Subject<'_>, goal: Goal<'_>) -> Next {
        // Keys of dropped tables are not needed.
        let Some(needs) = self.needs.get(&it.placement) else { return Next::Done };
        match goal {
            Goal::Refill(loss) => self.refill(it, needs, loss),
            Goal::Resync(loss) => self.resync(it, needs, loss),
            Goal::TakeSeat(source) => self.take_seat(it, needs, source),
            Goal::Shrink(closed) => self.shrink(it, closed),
            Goal::HandOver(since) => self.hand_over(it, needs, since),
            Goal::DropBlock(since) => self.drop_block(it, since),
        }
    }

    /// The replicas that an operator would have to give up for a goal; `None` if it needs no operator, or if that would not help.
    pub(crate) fn to_give_up(&self, it: Subject<'_>, goal: Goal<'_>) -> Option<Vec<NodeId>> {
        let (next, is_dead) = (self.next(it, goal), |peer| self.record.is_dead(peer));
        let is_useless = |peer| !self.is_useful(it, peer);
        let lacking: Among<'_> = match (goal, next) {
            (_, Next::Done) | (Goal::Shrink(_) | Goal::HandOver(_), _) => return None,
            // A replica that is only away may be gone for good, and it cannot be replaced before this one counts.
            (Goal::Refill(_) | Goal::Resync(_), Next::Wait(_) | Next::NeedsAcceptedLoss)
            | (Goal::DropBlock(_), Next::Wait(Reason::Keys(_)) | Next::NeedsAcceptedLoss) => {
                &is_useless
            }
            (Goal::TakeSeat(_), Next::NeedsAcceptedLoss) => &is_dead,
            // The push may meet a promise that only a round ends, and no round has a majority.
            (Goal::TakeSeat(source), _)
                if self.must_share(it, source)
                    && 2 * self.others(it).filter(|it| is_dead(*it)).count()
                        >= self.others(it).count() =>
            {
                &is_dead
            }
            _ => return None,
        };
        let mut without = Vec::from_iter(self.others(it).filter(|peer| lacking(*peer)));
        without.sort_unstable();
        Some(without)
    }

    /// Whether a peer that is up would be given up for a flaw that it may have mended since its last comparison.
    pub(crate) fn is_outdated(&self, it: Subject<'_>) -> bool {
        let is_flawed = |peer: &NodeId| (it.is_up)(*peer) && self.flaw(it, *peer).is_some();
        self.living(it)
            .filter(is_flawed)
            .any(|peer| self.now.ms_since(it.with(peer).began) > FRESH_MS)
    }

    /// The replica needs everything that enough others have held after its loss ([`Needs::is_met`]).
    fn refill(&self, it: Subject<'_>, needs: &Needs, loss: OwnLoss) -> Next {
        self.gather(it, &|peer| it.with(peer).has(Got::Whole), &|has| {
            // Peers that distrust their own data only show that they follow the record which names the loss.
            let follow = self.others(it).all(|peer| has(peer) || it.with(peer).has(Got::Untrusted));
            needs.is_met(self.record, it, (self.own, Some(self.own)), follow, has)
                || self.has_the_rest(it, has, |lost| loss.is_covered_by(lost))
        })
    }

    /// The operator has accepted the risk of `durability = "periodic"`. So the replica needs only all peers that can be reached, even
    /// if these distrust their own data, and together they must be a majority. Then a cluster recovers by itself after all its
    /// machines have lost power.
    fn resync(&self, it: Subject<'_>, needs: &Needs, loss: OwnLoss) -> Next {
        // A peer may be refilled, or have a damaged key rebuilt, only once this replica counts. Such comparisons never raise the floor,
        // which is safe here: all deletions below the peer's floor were durable at this replica too.
        let has = |peer| {
            let with = it.with(peer);
            with.has(Got::Whole)
                || with.has(Got::Untrusted)
                || self.has_lasted(with.first(Got::Undamaged))
        };
        let lacking = Vec::from_iter(self.others(it).filter(|peer| !has(*peer)));
        let count = self.others(it).count();
        let reachable = Vec::from_iter(lacking.iter().copied().filter(|peer| (it.is_up)(*peer)));
        if needs.is_always_synced
            || (reachable.is_empty() && count - lacking.len() >= count.div_ceil(2))
            || self.has_the_rest(it, &has, |lost| loss.is_covered_by(lost))
        {
            return Next::Done;
        }
        match reachable.iter().find(|peer| self.has_lasted(it.with(**peer).first(Got::Part))) {
            Some(peer) => Next::Wait(Reason::Keys(*peer)),
            None if !reachable.is_empty() => Next::Pull(reachable),
            None => (lacking.into_iter().find(|peer| !self.record.is_dead(*peer)))
                .map_or(Next::NeedsAcceptedLoss, |peer| Next::Wait(Reason::Member(peer))),
        }
    }

    /// The learner must be able to stand for the source in every quorum of the past.
    fn take_seat(&self, it: Subject<'_>, needs: &Needs, source: Option<NodeId>) -> Next {
        let (record, is_whole) = (self.record, |peer| it.with(peer).has(Got::Whole));
        let gathered = match source.filter(|source| !record.is_dead(*source)) {
            // The source has every write that it has acknowledged. But in `register` tables it has also made promises, which the
            // learner does not know. A state that the source would have refused could reach a majority with the learner, although
            // another owner has a later one that was computed without it. So the states of all living owners are needed.
            Some(source) => self.gather(it, &is_whole, &|has| {
                has(source) && (!needs.has_registers || self.living(it).all(has))
            }),
            None => self.gather(it, &is_whole, &|has| {
                // An owner that is being refilled waits for the dead source, so this move must end first. The source counts as one
                // more replica that has lost its data: it loses its seat, so no cancelled removal brings its states back.
                let follows = |peer| has(peer) || it.with(peer).has_answered_distrusted();
                let follow = source.is_some()
                    && self.others(it).all(|peer| Some(peer) == source || follows(peer));
                // No move takes the seat of a dead member whose datacenter leaves. A new seat does without it, as its successor would.
                let lost = source.or_else(|| self.others(it).find(|peer| record.is_dead(*peer)));
                needs.is_met(record, it, (self.own, lost), follow, has)
                    || self.has_the_rest(it, has, |lost| *lost == Lost::Seats)
            }),
        };
        match gathered {
            Next::Done if self.must_share(it, source) => self.share(it, Got::Whole, &|_| true),
            other => other,
        }
    }

    /// Whether a dead owner keeps its seat in a move, and is not given up.
    ///
    /// A cancelled removal brings back its states of `register` tables. One of them may be later than a state that the learner has
    /// copied from a minority, and computed without it. So the copy must not give that state a majority. Some living owner has promised
    /// the later ballot: it refuses the copied state, and has a round replace both.
    fn must_share(&self, it: Subject<'_>, source: Option<NodeId>) -> bool {
        let mut dead = self.others(it).filter(|peer| self.record.is_dead(*peer));
        self.needs.get(&it.placement).is_some_and(|needs| needs.has_registers)
            && dead.any(|peer| Some(peer) != source)
            && !self.has_the_rest(it, &|peer| !self.record.is_dead(peer), |it| *it == Lost::Seats)
    }

    /// A write at `quorum` may be on only one of the replicas that stay, and a quorum among fewer could miss that one. So each of them
    /// gets all that any living replica holds. No floor matters, because all of them trust their data.
    fn shrink(&self, it: Subject<'_>, closed: &[NodeId]) -> Next {
        match self.gather(it, &|peer| it.with(peer).has(Got::All), &|has| self.living(it).all(has))
        {
            Next::Done => self.share(it, Got::All, &|peer| !closed.contains(&peer)),
            other => other,
        }
    }

    /// One owner is enough, as a second barrier against the loss of acknowledged writes. But a write to a sloppy table does not wait for
    /// the learner, so this node may have one of its few copies. Such data goes to a majority.
    fn hand_over(&self, it: Subject<'_>, needs: &Needs, since: Instant) -> Next {
        let (reached, lacking): (Vec<_>, Vec<_>) =
            self.living(it).partition(|peer| it.with(*peer).pushed >= Some(since));
        let wanted = if needs.is_sloppy { self.others(it).count() / 2 + 1 } else { 1 };
        let up = Vec::from_iter(lacking.iter().copied().filter(|peer| (it.is_up)(*peer)));
        match lacking.first() {
            _ if reached.len() >= wanted => Next::Done,
            None if reached.is_empty() => Next::NeedsAcceptedLoss,
            None => Next::Done,
            Some(peer) if up.is_empty() => Next::Wait(Reason::Member(*peer)),
            Some(_) => Next::Push(up),
        }
    }

    /// Afterwards the replica counts for none of the block's virtual nodes until it is refilled. So all others must be there for that.
    fn drop_block(&self, it: Subject<'_>, since: HybridTime) -> Next {
        let is_compared = |peer| (it.is_up)(peer) && it.with(peer).in_sync >= Some(since);
        self.gather(it, &is_compared, &|has| {
            self.others(it).all(has) || self.has_the_rest(it, has, |lost| *lost == Lost::Blocks)
        })
    }

    /// Pulls until the replicas of which this node `has` everything are `enough`. If they cannot be, names the least that is missing.
    fn gather(&self, it: Subject<'_>, has: Among<'_>, enough: &dyn Fn(Among<'_>) -> bool) -> Next {
        let is_living = |peer| !self.record.is_dead(peer);
        let mut lacking = self.others(it).filter(|peer| !has(*peer) && is_living(*peer));
        // Whether the goal cannot be reached without a peer. If any of several would do, that holds for none.
        let is_needed = |peer: &NodeId, among: Among<'_>| !enough(&|it| it != *peer && among(it));
        if enough(has) {
            return Next::Done;
        }
        let useful = |peer| has(peer) || self.is_useful(it, peer);
        if enough(&useful) {
            let (needed, further): (Vec<_>, Vec<_>) =
                lacking.filter(|peer| useful(*peer)).partition(|peer| is_needed(peer, &useful));
            let are_enough = enough(&|peer| has(peer) || needed.contains(&peer));
            return Next::Pull(if are_enough { needed } else { [needed, further].concat() });
        }
        let intact = |peer| has(peer) || (is_living(peer) && self.flaw(it, peer).is_none());
        let reason = if enough(&intact) {
            let away = Vec::from_iter(lacking.filter(|peer| intact(*peer) && !useful(*peer)));
            let needed = away.iter().find(|peer| is_needed(peer, &intact));
            needed.or(away.first()).copied().map(Reason::Member)
        } else {
            lacking.find_map(|peer| self.flaw(it, peer)).filter(|_| enough(&is_living))
        };
        reason.map_or(Next::NeedsAcceptedLoss, Next::Wait)
    }

    /// Pushes to some living replicas what this node has `got` from all. A comparison that began before the last pull had ended does
    /// not count: it may have passed keys that arrived here later.
    fn share(&self, it: Subject<'_>, got: Got, among: Among<'_>) -> Next {
        let gathered = self.others(it).filter_map(|peer| it.with(peer).first(got)).max();
        let lacks = |peer: &NodeId| it.with(*peer).pushed.is_none_or(|at| Some(at) < gathered);
        let lacking = Vec::from_iter(self.living(it).filter(|peer| among(*peer)).filter(lacks));
        let reason = lacking.iter().find_map(|&peer| match it.with(peer).is_distrusted {
            true => Some(Reason::Refill(peer)),
            false => (!(it.is_up)(peer)).then_some(Reason::Member(peer)),
        });
        if lacking.is_empty() { Next::Done } else { reason.map_or(Next::Push(lacking), Next::Wait) }
    }

    /// Whether an operator has given up all replicas of which this node lacks something. One that has come back is asked after all.
    fn has_the_rest(
        &self,
        it: Subject<'_>,
        has: Among<'_>,
        is_meant: impl Fn(&Lost) -> bool,
    ) -> bool {
        let is_enough = |loss: &Loss| {
            let is_spared = |peer| loss.gives_up(peer) && !self.is_useful(it, peer);
            self.others(it).all(|peer| has(peer) || is_spared(peer))
        };
        let mut accepted = self.record.accepted_losses(it.vnode, it.placement);
        accepted.any(|loss| {
            (loss.node == self.own || loss.lost == Lost::Seats)
                && is_meant(&loss.lost)
                && is_enough(loss)
        })
    }

    /// Whether a comparison with a peer can bring everything that the peer should have.
    fn is_useful(&self, it: Subject<'_>, peer: NodeId) -> bool {
        (it.is_up)(peer) && !self.record.is_dead(peer) && self.flaw(it, peer).is_none()
    }

    /// What the comparisons have shown to be wrong with a peer's copy.
    fn flaw(&self, it: Subject<'_>, peer: NodeId) -> Option<Reason> {
        let with = it.with(peer);
        match with.is_distrusted {
            true => Some(Reason::Refill(peer)),
            false => self.has_lasted(with.differs_since).then_some(Reason::Keys(peer)),
        }
    }

    fn has_lasted(&self, since: Option<Instant>) -> bool {
        since.is_some_and(|since| self.now.ms_since(since) >= LASTING_MS)
    }

    /// The replicas beside this node. In a joint configuration, these are of the old list.
    fn others(&self, it: Subject<'_>) -> impl Iterator<Item = NodeId> {
        self.record.primaries(it.vnode, it.placement).filter(|peer| *peer != self.own)
    }

    fn living(&self, it: Subject<'_>) -> impl Iterator<Item = NodeId> {
        self.others(it).filter(|peer| !self.record.is_dead(*peer))
    }
}

impl OwnLoss {
    /// Whether an operator who has accepted `lost` knew of this loss.
    pub(crate) fn is_covered_by(self, lost: &Lost) -> bool {
        matches!(*lost, Lost::Copy { incarnation, era, .. } if incarnation == self.incarnation && era >= self.era)
    }
}
