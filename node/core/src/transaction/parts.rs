//! This node's parts of snapshots, and the hold that keeps them from splitting a transaction (invariant 45).
//!
//! 1. **Wait** until the other nodes are asked for their parts too, so that no commit waits for a late one.
//! 2. One of these nodes proposes the **hold** ([`quoit_ring::holds`]).
//! 3. **Freeze** the store, once half of the replicas of each decision follow the hold.
//! 4. One node proposes the **end** of the hold, with the nodes that have frozen their stores. Only their parts count.
//!
//! **Why that is enough.** A round of a decision begins with the promises of a majority, which it can get only before step 3. So a
//! commit in any part has had all its intents decided before any store was frozen, and the same holds for a finished decision and its
//! releases. A release in any part follows a commit that a majority has accepted before it followed the hold, so the parts have this
//! commit or a later state. Repair may go on: it only copies such states.
//!
//! Clocks decide only when a node gives up. It then makes its part all the same, because a part that does not count is better than
//! none after a disaster.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::SharedRecord;
use quoit_ring::holds::{Hold, HoldStep};
use quoit_ring::{ClusterRecord, Epoch, NodeId};

use crate::event::{Effect, PartEvent, PartStep};
use crate::messages::holds::{PartReport, PartStage};
use crate::time::Instant;
use crate::turn::Turn;

/// How long a node waits until the other members are asked for their parts, in milliseconds.
const GATHER_MS: u64 = 5_000;
/// How much longer the other nodes leave the proposal of the hold to the first one, in milliseconds.
const TAKE_OVER_MS: u64 = 1_000;
/// Time after which any node ends a hold, in milliseconds.
const HOLD_MS_MAX: u64 = 10_000;
/// How long a node waits for the beginning of its hold, in milliseconds. The hold of another snapshot may come first.
const WAIT_MS_MAX: u64 = GATHER_MS + HOLD_MS_MAX;
/// How long a node waits for the end of its hold, from the request on, in milliseconds. Reports are kept as long.
const PART_MS_MAX: u64 = WAIT_MS_MAX + 2 * HOLD_MS_MAX;
/// How often a node repeats its report, in milliseconds.
const REPEAT_MS: u64 = 500;
/// Maximum number of reports that are kept of each node. A node makes one snapshot and one backup at a time.
const REPORTS_MAX: usize = 8;

/// The parts that this node is making, and what it knows of those of the others.
#[derive(Default)]
pub(crate) struct Parts {
    own: BTreeMap<String, Part>,
    reports: Reports,
    /// The hold that lasts, and when this node has first seen it.
    seen: Option<(Epoch, Instant)>,
}

struct Part {
    step: Step,
    /// The epoch in which the part was asked for. An earlier hold with its name belongs to another snapshot.
    after: Epoch,
    began: Instant,
    /// The latest report, and when it was sent.
    reported: Option<(PartStage, Instant)>,
}

/// What a part waits for. The epochs are [`Hold::since`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The beginning of the hold.
    Waiting,
    /// Enough nodes that follow the hold.
    Following(Epoch),
    /// The driver.
    Freezing(Epoch),
    /// The end of the hold.
    Frozen(Epoch),
    /// The driver, for a part without a hold. `needs_hold`: the record has had a table of decisions.
    FreezingAlone { needs_hold: bool },
    /// Nothing: the driver stores the part with this hold, or has failed.
    Done(Option<Epoch>),
}

/// The latest reports of each node, also of this one, each with the time of its arrival. The oldest come first.
#[derive(Default)]
struct Reports(BTreeMap<NodeId, Vec<(PartReport, Instant)>>);

impl Parts {
    /// Whether [`Parts::advance`] is to be called at intervals.
    pub(crate) fn is_busy(&self) -> bool {
        !self.own.is_empty() || self.seen.is_some()
    }

    pub(crate) fn on_event(&mut self, snapshot: String, event: PartEvent, turn: &mut Turn<'_>) {
        let (after, began) = (turn.cluster.consensus.epoch(), turn.instant());
        let wanted = Part { step: Step::Waiting, after, began, reported: None };
        let Some(part) = self.own.get_mut(&snapshot).filter(|_| event != PartEvent::Wanted) else {
            return self.own.extend((event == PartEvent::Wanted).then_some((snapshot, wanted)));
        };
        let needs_hold = turn.cluster.record().is_ok_and(ClusterRecord::needs_hold);
        match (event, part.step) {
            (PartEvent::Failed, _) => part.step = Step::Done(None),
            (_, Step::Freezing(since)) => part.step = Step::Frozen(since),
            // The first transaction of the cluster has begun meanwhile.
            (_, Step::FreezingAlone { needs_hold: false }) if needs_hold => *part = wanted,
            (_, Step::FreezingAlone { .. }) => part.step = store(&snapshot, None, turn),
            _ => {}
        }
    }

    pub(crate) fn on_report(&mut self, from: NodeId, report: PartReport, now: Instant) {
        self.reports.keep(from, report, now);
    }

    /// The peer may have lost its part. If not, it repeats its report.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId) {
        self.reports.0.remove(&node);
    }

    /// Takes the steps that are possible. Returns the changes of the record that this node is to propose. All its shards
    /// follow the version `followed` at least.
    pub(crate) fn advance(&mut self, followed: Epoch, turn: &mut Turn<'_>) -> Vec<HoldStep> {
        let Some(record) = turn.cluster.consensus.current_shared() else { return Vec::new() };
        let mut steps = Vec::new();
        for (snapshot, part) in &mut self.own {
            // A step may make the next one possible at once, also by this node's own report.
            loop {
                part.report(snapshot, &mut self.reports, record, turn);
                let next = part.next_step(snapshot, &self.reports, (record, followed), turn);
                if std::mem::replace(&mut part.step, next) == next {
                    break;
                }
            }
            if part.step == Step::Waiting && part.proposes(snapshot, &self.reports, record, turn) {
                steps.push(HoldStep::Begin { snapshot: snapshot.clone(), after: part.after });
            }
        }
        self.own.retain(|_, part| !matches!(part.step, Step::Done(_)));
        self.seen = record.holds().lasting().map(|hold| {
            let seen = self.seen.filter(|(since, _)| *since == hold.since);
            seen.unwrap_or((hold.since, turn.instant()))
        });
        steps.extend(record.holds().lasting().and_then(|hold| self.end_of(hold, turn)));
        steps
    }

    /// The end of a hold, if this node is to propose it. Until the time is up, only the first node that takes part does.
    fn end_of(&self, hold: &Hold, turn: &Turn<'_>) -> Option<HoldStep> {
        let (Hold { snapshot, since, .. }, reports) = (hold, &self.reports);
        let is_pending = |stage| match stage {
            PartStage::Waiting(after) => after < *since,
            PartStage::Following(followed) => followed == *since,
            PartStage::Frozen(_) | PartStage::GivenUp => false,
        };
        let takes_part = |stage| stage == PartStage::Frozen(*since) || stage == PartStage::GivenUp;
        let is_done = reports.nodes(snapshot, is_pending, turn).is_empty()
            && goes_first(&reports.nodes(snapshot, takes_part, turn), turn);
        let is_late = self.seen.is_some_and(|(_, at)| turn.instant().ms_since(at) >= HOLD_MS_MAX);
        let parts = reports.nodes(snapshot, |stage| stage == PartStage::Frozen(*since), turn);
        (is_done || is_late).then_some(HoldStep::End { since: *since, parts })
    }
}

impl Part {
    /// The step that follows the present one, or this one if it goes on. Gives the driver its orders.
    fn next_step(
        &self,
        snapshot: &str,
        reports: &Reports,
        (record, followed): (&SharedRecord, Epoch),
        turn: &mut Turn<'_>,
    ) -> Step {
        let hold = record.holds().of_snapshot(snapshot, self.after);
        let lasts = hold.is_some_and(|hold| hold.parts.is_none());
        let waited_ms = turn.instant().ms_since(self.began);
        let is_possible = || record.meets_all_held(&self.fellows(snapshot, reports, turn));
        let alone = Step::FreezingAlone { needs_hold: record.needs_hold() };
        let next = match (self.step, hold) {
            // A shard that is behind would still give promises for its decisions.
            (Step::Waiting, Some(hold)) if followed >= hold.since => {
                return Step::Following(hold.since);
            }
            (Step::Waiting, Some(_)) if !lasts || waited_ms >= PART_MS_MAX => alone,
            (Step::Waiting, None) if !record.needs_hold() || waited_ms >= WAIT_MS_MAX => alone,
            (Step::Waiting, None) if waited_ms >= GATHER_MS && !is_possible() => alone,
            (Step::Following(_), _) if !lasts || !is_possible() || waited_ms >= PART_MS_MAX => {
                alone
            }
            (Step::Following(since), _) => {
                let follows =
                    |it| it == PartStage::Following(since) || it == PartStage::Frozen(since);
                if !record.meets_all_held(&reports.nodes(snapshot, follows, turn)) {
                    return self.step;
                }
                Step::Freezing(since)
            }
            (Step::Frozen(since), _) if !lasts || waited_ms >= PART_MS_MAX => {
                // This node may still follow a hold that the others have ended. So only the record can tell that its part was in time.
                let parts = hold.filter(|it| it.since == since).and_then(|it| it.parts.as_ref());
                let counts =
                    parts.is_some_and(|it| it.contains(&turn.own()) && record.meets_all_held(it));
                return store(snapshot, counts.then_some(since), turn);
            }
            _ => return self.step,
        };
        let step = PartStep::Freeze(record.clone());
        turn.outbox.push(Effect::Part { snapshot: snapshot.to_owned(), step });
        next
    }

    /// The nodes that make their parts under the same hold as this one, or are going to.
    fn fellows(&self, snapshot: &str, reports: &Reports, turn: &Turn<'_>) -> BTreeSet<NodeId> {
        let is_fellow = |stage| match stage {
            PartStage::Waiting(_) => true,
            PartStage::Following(since) | PartStage::Frozen(since) => since > self.after,
            PartStage::GivenUp => false,
        };
        reports.nodes(snapshot, is_fellow, turn)
    }

    /// Whether this node proposes the hold.
    fn proposes(
        &self,
        snapshot: &str,
        reports: &Reports,
        record: &ClusterRecord,
        turn: &Turn<'_>,
    ) -> bool {
        let fellows = self.fellows(snapshot, reports, turn);
        let mut members = record.members.iter().map(|member| member.id);
        // A member whose first shard is stopped makes a part for its other shards.
        let is_expected =
            |it| turn.cluster.is_reachable(it) || turn.cluster.liveness.is_stopped(it);
        let has_all = members.all(|it| fellows.contains(&it) || !is_expected(it));
        let wait_ms = match goes_first(&fellows, turn) {
            true if has_all => 0,
            true => GATHER_MS,
            false => GATHER_MS + TAKE_OVER_MS,
        };
        turn.instant().ms_since(self.began) >= wait_ms && record.meets_all_held(&fellows)
    }

    /// Tells all members the stage, if it is new or the last report may be lost.
    fn report(
        &mut self,
        snapshot: &str,
        reports: &mut Reports,
        record: &ClusterRecord,
        turn: &mut Turn<'_>,
    ) {
        // In a cluster without transactions and buckets, no member waits for the report.
        if self.reported.is_none() && !record.needs_hold() {
            return;
        }
        let stage = match self.step {
            Step::Waiting => PartStage::Waiting(self.after),
            Step::Following(since) | Step::Freezing(since) => PartStage::Following(since),
            Step::Frozen(since) | Step::Done(Some(since)) => PartStage::Frozen(since),
            Step::FreezingAlone { .. } | Step::Done(None) => PartStage::GivenUp,
        };
        let now = turn.instant();
        if self.reported.is_some_and(|(last, at)| last == stage && now.ms_since(at) < REPEAT_MS) {
            return;
        }
        self.reported = Some((stage, now));
        let (own, report) = (turn.own(), PartReport { snapshot: snapshot.to_owned(), stage });
        for to in record.members.iter().map(|member| member.id).filter(|id| *id != own) {
            turn.outbox.push(Effect::ToPeer {
                to,
                request: 0,
                message: Box::new(report.clone()).into(),
            });
        }
        reports.keep(own, report, now);
    }
}

impl Reports {
    fn keep(&mut self, from: NodeId, report: PartReport, now: Instant) {
        let kept = self.0.entry(from).or_default();
        kept.retain(|(other, _)| other.snapshot != report.snapshot);
        kept.drain(..kept.len().saturating_sub(REPORTS_MAX - 1));
        kept.push((report, now));
    }

    /// The nodes whose part of a snapshot is at a stage that `is_wanted`.
    fn nodes(
        &self,
        snapshot: &str,
        is_wanted: impl Fn(PartStage) -> bool,
        turn: &Turn<'_>,
    ) -> BTreeSet<NodeId> {
        let fits = |(report, at): &(PartReport, Instant)| {
            report.snapshot == snapshot
                && is_wanted(report.stage)
                && turn.instant().ms_since(*at) < PART_MS_MAX
        };
        self.0.iter().filter(|(_, kept)| kept.iter().any(fits)).map(|(node, _)| *node).collect()
    }
}

/// Whether this node is the first of these nodes that can propose a step. A member whose first shard is stopped cannot.
fn goes_first(nodes: &BTreeSet<NodeId>, turn: &Turn<'_>) -> bool {
    nodes.iter().find(|it| !turn.cluster.liveness.is_stopped(**it)) == Some(&turn.own())
}

/// Has the driver store the frozen state.
fn store(snapshot: &str, hold: Option<Epoch>, turn: &mut Turn<'_>) -> Step {
    turn.outbox
        .push(Effect::Part { snapshot: snapshot.to_owned(), step: PartStep::Store { hold } });
    Step::Done(hold)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::turn::bench::{Bench, OWN, record};

    #[test]
    fn no_hold_waits_for_the_proposal_of_a_member_whose_first_shard_is_stopped() {
        let mut bench = Bench::new(record(1, Vec::new()));
        let nodes = BTreeSet::from([NodeId(1), OWN]);
        assert!(!bench.call(|_, turn| goes_first(&nodes, turn)));
        bench.cluster.liveness.set_stopped(NodeId(1), true);
        assert!(bench.call(|_, turn| goes_first(&nodes, turn)));
    }
}
