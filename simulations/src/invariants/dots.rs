//! Invariant 2: a dot names one write, and an actor never creates a dot for a key after it has
//! forgotten one (FAILURES rows 4 and 7).
//!
//! Checked is a stricter rule that can be observed: all versions with the same dot are equal, and
//! each actor creates dots in one process only, because a restarted process may have forgotten
//! some. For the same reason, a process that has given up the data of a virtual node never creates
//! dots there as the actor from before.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoit_ring::VnodeIndex;
use quoit_storage::store::{Change, Mutation};
use quoit_storage::version::{Actor, Content, Dot, Version};

use super::Verdict;

/// Maximum number of dots that are remembered. The oldest ones are forgotten first.
const DOTS_MAX: usize = 200_000;

#[derive(Default)]
pub(crate) struct Dots {
    pub(crate) verdict: Verdict,
    /// The key and the checksum of the first version with each dot; no checksum for a tombstone.
    dots: BTreeMap<Dot, (Bytes, Option<u64>)>,
    /// Where each actor has first created a dot.
    actors: BTreeMap<Actor, Origin>,
    /// Actors that may have forgotten dots, because their process has given up the virtual node.
    retired: BTreeSet<Actor>,
}

/// Where an actor creates its dots.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Origin {
    /// The number of the process.
    life: u64,
    /// The virtual node; `None` for a fallback, which has an actor for each primary.
    vnode: Option<VnodeIndex>,
}

impl Dots {
    /// Checks a mutation that a node gives to its storage thread. `vnode` is the virtual node of the
    /// key, unless the node stores the write as a fallback.
    pub(crate) fn on_apply(
        &mut self,
        node: usize,
        life: u64,
        vnode: Option<VnodeIndex>,
        mutation: &Mutation,
    ) {
        if let Change::Write { version, .. } = &mutation.change {
            let actor = version.dot.actor;
            let origin = *self.actors.entry(actor).or_insert(Origin { life, vnode });
            self.verdict.expect(origin.life == life, || {
                format!("n{} makes dots as {actor:?} of another life", node + 1)
            });
            // A write may continue with its dot after the owners have changed.
            let may_write = !self.retired.contains(&actor) || self.dots.contains_key(&version.dot);
            self.verdict.expect(may_write, || {
                format!("n{} makes dots as {actor:?}, and has given up its data since", node + 1)
            });
        }
        for version in versions_of(&mutation.change) {
            let checksum = match &version.content {
                Content::Value { checksum, .. } | Content::OutOfLine { checksum, .. } => {
                    Some(*checksum)
                }
                Content::Tombstone => None,
            };
            let key = mutation.key.bytes();
            if version.is_trace() {
                let first = self.dots.get(&version.dot);
                let is_of_value =
                    first.is_none_or(|(of, checksum)| of == key && checksum.is_some());
                self.verdict.expect(is_of_value, || {
                    format!("{version:?} of {key:?} is the trace of {first:?}")
                });
                continue;
            }
            let (first_key, first) =
                self.dots.entry(version.dot).or_insert_with(|| (key.clone(), checksum));
            let same = *first_key == *key && *first == checksum;
            self.verdict.expect(same, || {
                format!(
                    "{:?} names two events: {first:?} of {first_key:?}, {version:?} of {key:?}",
                    version.dot
                )
            });
        }
        while self.dots.len() > DOTS_MAX {
            self.dots.pop_first();
        }
    }

    /// Records that a process has its store distrust virtual nodes. Their keys may be deleted.
    pub(crate) fn on_distrusted(&mut self, life: u64, vnodes: &[VnodeIndex]) {
        let is_given_up = |origin: &Origin| {
            origin.life == life && origin.vnode.is_some_and(|vnode| vnodes.contains(&vnode))
        };
        let actors = self.actors.iter().filter(|(_, origin)| is_given_up(origin));
        self.retired.extend(actors.map(|(actor, _)| *actor));
    }
}

/// The versions that a mutation contains.
fn versions_of(change: &Change) -> &[Version] {
    match change {
        Change::Write { version, .. } => std::slice::from_ref(version),
        Change::Merge { set, .. } => set.versions(),
        Change::Collect
        | Change::Drop
        | Change::DropDamaged
        | Change::Relabel
        | Change::KeepValues
        | Change::DropValue(_) => &[],
    }
}
