//! Takes the driver's reports of damage, and decides when this replica may give up damaged blocks of its tables.
//!
//! It then stops counting in the blocks' virtual nodes until the other replicas have refilled them. If one of these is
//! away, or has lost data itself, that could take long, and the keys could miss their quorum. Until the blocks are given
//! up, only their own keys are unreadable here. So this node first compares itself with all other replicas, and waits
//! until everything that they hold is durable here.

use std::ops::Range;

use bytes::Bytes;
use quoit_ring::{Placement, VnodeIndex};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::vnodes_of;

use super::{NodeCore, turn};
use crate::admission::held_key_of;
use crate::event::Effects;
use crate::repair::anti_entropy::{Removal, Wanted};
use crate::repair::completion::{Goal, Next, Rule, Subject};
use crate::repair::scrub::damaged::is_replica_of;
use crate::time::Now;
use crate::turn::rebuilds::Rebuild;

/// How often the comparisons are requested, in milliseconds.
const COMPARE_EVERY_MS: u64 = 30_000;

impl NodeCore {
    /// Whether an operator has asked for a pass of the scrub since the last call. The driver then verifies all files, and the pass waits
    /// for that. Call this after each batch of events.
    pub fn take_scrub_order(&mut self) -> bool {
        self.shard.scrub.take_order()
    }

    /// Sets whether the driver still verifies files, and whether damaged files wait for their repair.
    pub fn set_file_state(&mut self, is_verifying: bool, has_damage: bool, now: Now) {
        self.shard.scrub.set_file_state(is_verifying, has_damage, now.instant);
    }

    /// Sets the text with which the node's status reports lost writes that this node kept for other nodes.
    pub fn set_lost_stand_ins(&mut self, problem: Option<String>) {
        self.observer.notices.lost_stand_ins = problem;
    }

    /// Has keys rebuilt whose data the files lack.
    pub fn rebuild_keys(&mut self, mut keys: Vec<StoredKey>, now: Now) {
        keys.retain(|key| is_replica_of(key, &self.cluster));
        self.shard.scrub.damaged.add(keys, now.instant);
    }

    /// Has the store verify a key that it has refused. So an operator can see its damage, and accept its loss, before the scrub finds it.
    pub(super) fn verify_refused(&mut self, rebuild: &Rebuild, now: Now, effects: &mut Effects) {
        let (routing, own) = (rebuild.routing, self.cluster.own());
        let is_alone = (self.cluster.consensus.current())
            .is_some_and(|it| it.primaries(routing.vnode, routing.placement).eq([own]));
        // During a refill, most keys are refused.
        if rebuild.node == own
            && (is_alone || self.shard.refill.distrust(routing.vnode).is_none())
            && let Ok(key) = held_key_of(routing, &rebuild.key, &self.cluster)
        {
            let mut turn = turn!(self, now, effects);
            self.shard.scrub.damaged.verify(&key, &mut turn);
        }
    }

    /// Whether this replica may give up everything that it holds in these ranges of stored keys. The first call for a
    /// range begins the comparisons on which the answer depends, so repeat the call about once a second. Other replicas
    /// may wait for this one, so call it without ranges once nothing is to be given up any more.
    pub fn may_give_up(&mut self, lost: &[Range<Bytes>], now: Now) -> bool {
        let Some(record) = self.cluster.consensus.current() else { return false };
        let vnodes = vnodes_of(lost, record.vnodes);
        let time = self.shard.clock.read(now.wall);
        let earlier = self.shard.anti_entropy.removal.take();
        let mut removal =
            earlier.filter(|it| it.vnodes == vnodes && !it.is_agreed).unwrap_or(Removal {
                vnodes,
                since: time,
                compare_at: now.instant,
                is_agreed: false,
                pauses: 0,
            });
        let rule = Rule::new(record, self.cluster.own(), now.instant);
        // While owners change, this node may have data that its future owner lacks.
        let is_moving = |vnode: &VnodeIndex| {
            record.is_joint(*vnode) || self.shard.leftover_vnodes.unsent.contains(vnode)
        };
        removal.is_agreed = !removal.vnodes.iter().any(|it| self.cluster.has(*it) && is_moving(it))
            && self
                .ask_blocks(&removal, &rule, |it, goal| rule.next(it, goal) == Next::Done)
                .all(|done| done);
        if !removal.is_agreed && removal.compare_at <= now.instant && removal.since <= time {
            removal.compare_at = now.instant.plus_ms(COMPARE_EVERY_MS);
            self.shard.anti_entropy.run(Wanted::default(), now.instant);
        }
        self.shard.anti_entropy.removal.insert(removal).is_agreed
    }

    /// Compares again if a peer waits for this replica's refill in these virtual nodes. The first comparison may have met the peer's
    /// damage. The next one skips the leaves that other replicas have refilled since.
    pub(super) fn hasten_refill(&mut self, awaited: &[VnodeIndex], placement: Placement, now: Now) {
        let mut distrust = awaited.iter().filter_map(|vnode| self.shard.refill.distrust(*vnode));
        // Two replicas that both announce would otherwise start each other's comparisons without a pause.
        let announces = self.shard.anti_entropy.removal.as_ref().is_some_and(|it| !it.is_agreed);
        if !announces && distrust.any(|it| it.concerns(placement)) {
            self.shard.anti_entropy.run(Wanted::default(), now.instant);
        }
    }

    /// Asks the rule about each copy of this node that has keys in the blocks of a removal.
    pub(super) fn ask_blocks<T>(
        &self,
        removal: &Removal,
        rule: &Rule<'_>,
        mut question: impl FnMut(Subject<'_>, Goal<'_>) -> T,
    ) -> impl Iterator<Item = T> {
        let is_held = |&(vnode, placement): &(VnodeIndex, Placement)| {
            self.cluster.has(vnode)
                && self
                    .record()
                    .is_some_and(|it| it.is_primary(self.cluster.own(), vnode, placement))
        };
        let copies =
            removal.vnodes.iter().flat_map(|vnode| rule.placements().map(|it| (*vnode, it)));
        copies.filter(is_held).map(move |(vnode, placement)| {
            let (ledger, is_up) =
                (&self.shard.refill.ledger, &|peer| self.cluster.liveness.is_up(peer));
            question(Subject { vnode, placement, ledger, is_up }, Goal::DropBlock(removal.since))
        })
    }
}
