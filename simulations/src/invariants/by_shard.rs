//! What a checker remembers of each shard of a node, through splits and losses of disks.

use quoit_ring::{ShardCount, ShardId};

/// The greatest number of shards in a run.
const PARTS: usize = 8;

/// A value for each part of the ring. So a shard inherits what was noted of the shard that had its keys before.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ByShard<T>([T; PARTS]);

impl<T: Copy + Ord + Default> ByShard<T> {
    /// The greatest value of the shard's parts.
    pub(crate) fn get(&self, shard: ShardId) -> T {
        parts(shard).map(|at| self.0[at]).max().unwrap_or_default()
    }

    /// Sets the value of a shard, and returns the former one.
    pub(crate) fn set(&mut self, shard: ShardId, value: T) -> T {
        let before = self.get(shard);
        parts(shard).for_each(|at| self.0[at] = value);
        before
    }

    /// Takes the values of a shard's parts from another set.
    pub(crate) fn copy(&mut self, shard: ShardId, other: &Self) {
        parts(shard).for_each(|at| self.0[at] = other.0[at]);
    }
}

fn parts(shard: ShardId) -> impl Iterator<Item = usize> {
    assert!(shard.count() <= ShardCount::at_most(PARTS), "a run has {PARTS} shards at most");
    let width = PARTS / shard.count().get();
    shard.index() * width..(shard.index() + 1) * width
}
