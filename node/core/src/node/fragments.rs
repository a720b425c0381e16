//! Losses of fragments (`internals/erasure-coding.md`). No other replica has a fragment, so a lost or damaged one becomes absent, and the
//! record gets a mark for its seat. A coder does the rest, through the client API.

use quoit_ring::layout::Mark;
use quoit_ring::{ConflictPolicy, NodeId, VnodeIndex};
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Change, Mutation, MutationOutcome, Saving};

use super::{NodeCore, turn};
use crate::cluster::record::OwnSteps;
use crate::event::{CoreTask, Effect, Effects, StorageAnswer, StorageRequest};
use crate::repair::messages::CheckFragment;
use crate::time::Now;

impl NodeCore {
    /// Proposes marks for the seats whose fragments the store distrusts.
    pub(super) fn propose_marks(&mut self, now: Now, effects: &mut Effects) {
        let Some(record) = self.cluster.consensus.current() else { return };
        let (own, shard) = (self.cluster.own(), &mut self.shard);
        if let Some(marks) = shard.refill.follow_marks(record, own, &mut shard.mark_ids) {
            self.propose_own_steps(OwnSteps::Marks(marks), now, effects);
        }
    }

    /// Has a node remove a fragment that it could not read, if the cause is damage.
    pub(super) fn check_fragment(
        &mut self,
        node: NodeId,
        check: CheckFragment,
        now: Now,
        effects: &mut Effects,
    ) {
        if node != self.cluster.own() {
            return effects.push(Effect::ToPeer { to: node, request: 0, message: check.into() });
        }
        let Some(record) = self.cluster.consensus.current() else { return };
        let token = record.token(&check.key.partition);
        let vnode = record.vnodes.vnode_of(token);
        if let Some(table) = record.table_by_id(check.table)
            && let Some(seat) = table.kind().seat().filter(|_| self.cluster.has(vnode))
            && let Ok(key) = StoredKey::new(token, table.id, &check.key.partition, &check.key.sort)
        {
            let (placement, policy) = (table.placement(), ConflictPolicy::Latest);
            let mutation = Mutation {
                key,
                placement,
                policy,
                change: Change::DropDamaged,
                values: Vec::new(),
            };
            let request =
                StorageRequest::ApplyMany { mutations: vec![mutation], saving: Saving::Synced };
            let mut turn = turn!(self, now, effects);
            if !turn.is_storage_full() {
                turn.outbox.ask_storage_for_core(CoreTask::DropFragment { vnode, seat }, request);
            }
        }
    }

    /// The mark must follow the removal: before it, a coder would find the fragment's key, and clear the mark. If the node stops in
    /// between, the weekly pass finds the gap.
    pub(super) fn on_fragment_checked(
        &mut self,
        (vnode, seat): (VnodeIndex, u8),
        answer: &StorageAnswer,
        now: Now,
        effects: &mut Effects,
    ) {
        if let StorageAnswer::AppliedMany(outcomes) = answer
            && let [MutationOutcome::Merged(_)] = outcomes[..]
        {
            let marks =
                self.shard.refill.want_mark(vnode, Mark::new([seat], self.shard.mark_ids.draw()));
            self.propose_own_steps(OwnSteps::Marks(marks), now, effects);
        }
    }

    /// Number of virtual nodes in which this node has a marked seat, and is not being refilled any more.
    pub fn marked_vnodes(&self) -> u32 {
        let Some(record) = self.cluster.consensus.current() else { return 0 };
        let is_own = |vnode: &&VnodeIndex| {
            self.cluster.has(**vnode)
                && self.shard.refill.distrust(**vnode).is_none()
                && record.marked_owners(**vnode).any(|owner| owner == self.cluster.own())
        };
        u32::try_from(record.marks().keys().filter(is_own).count()).unwrap_or(u32::MAX)
    }
}
