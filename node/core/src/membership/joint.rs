//! How learners and drivers begin, finish and abandon their joint configurations.
//!
//! The voters decide each version of the record in a round of its own. So one version changes many virtual nodes, and it stays the
//! same for [`VERSION_MS`], without those that are done.

use quoit_ring::layout::{Change, MOVES_PER_CHANGE_MAX, PlannedMove};
use quoit_ring::{ConfigurationNumber, NodeId, Placement, VnodeIndex};

use crate::cluster::Cluster;
use crate::repair::anti_entropy::transfer::{Purpose, TransferId, Transfers};
use crate::repair::completion::{Next, Reason};
use crate::time::Instant;
use crate::turn::Turn;

/// Minimum time between two versions of the record in which joint configurations begin or end, in milliseconds.
pub(super) const VERSION_MS: u64 = 1_000;
/// Pause after a failed or incomplete transfer in a joint configuration, in milliseconds. It is short, because clients
/// may wait for the end of the joint configuration.
pub(super) const COMPLETE_AGAIN_MS: u64 = 100;
/// Maximum duration of a joint configuration, in milliseconds.
pub(super) const JOINT_MS_MAX: u64 = 30_000;
/// Maximum duration of a joint configuration after a start of this node, in milliseconds. It is short, because the node
/// does not know how long the joint configuration has lasted already.
pub(super) const JOINT_AFTER_START_MS_MAX: u64 = 3_000;
/// Minimum pause between an abandoned joint configuration and the next one, in milliseconds.
pub(super) const ENTER_AGAIN_MS: u64 = 30_000;
/// Virtual nodes enter together only if about this number of bytes is left to copy in all. A virtual node with more enters alone.
const ENTER_BYTES_MAX: u64 = 16 << 20;

/// Where one move stands in the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stand {
    pub(super) planned: PlannedMove,
    pub(super) configuration: ConfigurationNumber,
    pub(super) is_joint: bool,
}

/// The joint configurations of one move, one after the other.
#[derive(Debug)]
pub(super) struct Joint {
    stand: Stand,
    /// When this node gives up the joint configuration, unless it can finish.
    pub(super) give_up_at: Instant,
    /// Earliest time of the next joint configuration.
    enter_at: Instant,
    /// Earliest time of the next transfer.
    pub(super) next_at: Instant,
    /// About how many bytes the joint configuration will copy.
    pub(super) bytes: u64,
}

impl Joint {
    pub(super) fn new(stand: Stand, now: Instant) -> Self {
        let give_up_at = now.plus_ms(JOINT_AFTER_START_MS_MAX);
        Self { stand, give_up_at, enter_at: now, next_at: now, bytes: 0 }
    }

    /// Follows the move in a new record. Returns whether its joint configuration was abandoned.
    pub(super) fn follow(&mut self, stand: Stand, turn: &mut Turn<'_>) -> bool {
        let (before, now) = (std::mem::replace(&mut self.stand, stand), turn.instant());
        if before.configuration != stand.configuration {
            (self.give_up_at, self.next_at) = (now.plus_ms(JOINT_MS_MAX), now);
        }
        let is_abandoned = before.is_joint && !stand.is_joint;
        if is_abandoned {
            self.enter_at = now.plus_ms(ENTER_AGAIN_MS);
            turn.observer.counters.abandoned_moves += 1;
        }
        is_abandoned
    }

    /// Begins the transfers that the rule asks for in the joint configuration. `purposes` are those of a pull and of a push.
    pub(super) fn go_on(
        &mut self,
        (placement, next): (Placement, Next),
        purposes: [Purpose; 2],
        transfers: &mut Transfers,
        turn: &mut Turn<'_>,
    ) {
        let (purpose, peers): (Purpose, Vec<NodeId>) = match next {
            Next::Pull(peers) => (purposes[0], peers),
            Next::Push(peers) => (purposes[1], peers),
            Next::Done | Next::Wait(Reason::Member(_)) => return,
            // Waiting would not help: a joint configuration interrupts refills, and it delays clients.
            Next::Wait(_) | Next::NeedsAcceptedLoss => return self.give_up_at = turn.instant(),
        };
        for peer in peers {
            let id = TransferId { vnode: self.stand.planned.vnode, placement, peer };
            if !transfers.has(id) {
                transfers.begin(id, purpose, self.stand.configuration, turn);
            }
        }
    }

    fn to_enter(&self) -> (PlannedMove, ConfigurationNumber) {
        (self.stand.planned, self.stand.configuration)
    }

    fn to_end(&self) -> (VnodeIndex, ConfigurationNumber) {
        (self.stand.planned.vnode, self.stand.configuration)
    }
}

/// What a move waits for before the rule is asked, if its end would upgrade the record.
pub(super) fn upgrade_wait(vnode: VnodeIndex, cluster: &Cluster) -> Option<Next> {
    cluster.consensus.current().filter(|it| it.is_upgraded_by_move(vnode))?;
    Some(Next::Wait(Reason::Upgrade(cluster.not_upgraded()?)))
}

/// Whether the rule lets a joint configuration begin: all that it needs can be asked.
pub(super) fn is_promising(next: &Next) -> bool {
    matches!(next, Next::Pull(_) | Next::Push(_) | Next::Done)
}

/// The joint configurations that this node begins and ends in the next version of the record.
#[derive(Debug, Default)]
pub(super) struct Version {
    /// When the version was chosen; `None` if nothing was to do yet.
    chosen: Option<Instant>,
    enter: Vec<(PlannedMove, ConfigurationNumber)>,
    finish: Vec<(VnodeIndex, ConfigurationNumber)>,
}

impl Version {
    /// The changes of this version, and the end of the joint configurations that are given up. `moves` ascend by virtual node.
    pub(super) fn changes<'a, T: 'a>(
        &mut self,
        moves: impl Iterator<Item = (&'a T, &'a Joint)>,
        may_enter: impl Fn(&T) -> bool,
        may_finish: impl Fn(&T) -> bool,
        now: Instant,
    ) -> Vec<Change> {
        let is_due = self.chosen.is_none_or(|chosen| now.ms_since(chosen) >= VERSION_MS);
        let (joint, waiting): (Vec<_>, Vec<_>) = moves.partition(|(_, it)| it.stand.is_joint);
        let (done, busy): (Vec<&(&T, &Joint)>, Vec<_>) =
            joint.iter().partition(|(it, _)| may_finish(it));
        let finish = done.iter().map(|(_, it)| it.to_end());
        let finish = finish.filter(|it| is_due || self.finish.contains(it));
        self.finish = finish.take(MOVES_PER_CHANGE_MAX).collect();
        let enter = waiting.iter().filter(|(of, it)| {
            (is_due || self.enter.contains(&it.to_enter())) && it.enter_at <= now && may_enter(of)
        });
        // Clients may wait for the end of a joint configuration, so the data that is left to copy in it is limited. The first virtual
        // node enters in any case: otherwise a large one would never move.
        let mut bytes = 0;
        let enter = enter.enumerate().take_while(|(at, (_, it))| {
            bytes += it.bytes;
            *at == 0 || bytes <= ENTER_BYTES_MAX
        });
        let room = MOVES_PER_CHANGE_MAX.saturating_sub(joint.len() - self.finish.len());
        self.enter = enter.map(|(_, (_, it))| it.to_enter()).take(room).collect();
        // A virtual node has one joint configuration at a time.
        self.enter.dedup_by_key(|(it, _)| it.vnode);
        if is_due && !(self.enter.is_empty() && self.finish.is_empty()) {
            self.chosen = Some(now);
        }
        let late = busy.iter().filter(|(_, it)| it.give_up_at <= now);
        let abandon = Vec::from_iter(late.map(|(_, it)| it.to_end()));
        let changes = [
            (!abandon.is_empty()).then_some(Change::Abandon(abandon)),
            (!self.finish.is_empty()).then(|| Change::Finish(self.finish.clone())),
            (!self.enter.is_empty()).then(|| Change::Enter(self.enter.clone())),
        ];
        changes.into_iter().flatten().collect()
    }

    /// When to look at these moves again, unless an event gives a reason before: the next transfer of one, or the next version.
    pub(super) fn next_deadline<'a>(
        &self,
        moves: impl Iterator<Item = &'a Joint>,
        now: Instant,
    ) -> Option<Instant> {
        let version = self.chosen.map(|chosen| chosen.plus_ms(VERSION_MS));
        moves.map(|it| it.next_at).chain(version).filter(|at| *at > now).min()
    }
}
