//! Lets a sweep go on after a virtual node or a key that keeps failing. The sweep comes back to these keys after all others, and does
//! not end without them.

use bytes::Bytes;
use quoit_storage::layout::{token_of, vnode_range};

use super::{Step, Surroundings, Wait, Walk};

/// How long a sweep stands still before it postpones keys, in milliseconds. Restarts and short refills end within this time.
const PATIENCE_MS: u64 = 30_000;
/// Maximum number of postponed stretches whose rounds stay in memory. The keys of further stretches are listed again.
const SUSPENDED_MAX: usize = 16;

impl Walk {
    /// Gives up a list for a reason that may concern only one of its virtual nodes.
    pub(super) fn fail_list(&mut self, wait: Wait, around: &Surroundings<'_, '_>) {
        self.fail(wait, around);
        if !self.is_stuck(around) && self.postponed_for.is_none() {
            return;
        }
        // A refusal does not name the virtual node. So only the first one is listed, until a list fails that has no other.
        self.postponed_for.clone_from(&self.wait);
        if std::mem::replace(&mut self.span, 1) == 1 {
            let vnodes = around.record.vnodes;
            self.postpone(vnode_range(vnodes, vnodes.vnode_of(self.progress.token())).1);
        }
    }

    /// Whether only keys that fail are left of a list. The wait for a lane does not count, because it is the sweep's flow control.
    pub(super) fn is_stuck_at_key(&self, around: &Surroundings<'_, '_>) -> bool {
        matches!(self.wait, Some(Wait::Key(_))) && self.is_stuck(around)
    }

    pub(super) fn postpone_rounds(&mut self, around: &mut Surroundings<'_, '_>) {
        let Step::Rounds(mut rounds, compared) = std::mem::replace(&mut self.step, Step::Paused)
        else {
            unreachable!("the caller has matched the step")
        };
        let next = compared.until.clone();
        if self.suspended.len() < SUSPENDED_MAX {
            rounds.suspend();
            self.suspended.insert(self.progress.from.clone(), (rounds, compared));
        }
        self.postponed_for.clone_from(&self.wait);
        self.postpone(next);
        self.list(around);
    }

    fn is_stuck(&self, around: &Surroundings<'_, '_>) -> bool {
        around.turn.instant().ms_since(self.advanced_at) >= PATIENCE_MS
    }

    fn postpone(&mut self, next: Option<Bytes>) {
        self.progress.postpone(next.filter(|next| self.shard.has_token(token_of(next))));
    }
}
