//! Which disk has which shard, and which moves would give each disk its share.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quoit_ring::{ShardCount, ShardId};
use serde::{Deserialize, Serialize};

/// A move must lower the load of the fullest disk by at least one part of this many. Disks of one model differ a little in size.
const GAIN_MIN: u128 = 50;

/// Identifies the contents of a data directory, wherever they are mounted. Drawn at random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DiskId(pub(crate) u64);

/// The size of each disk that works, in the order of the configuration.
pub(crate) type Capacities = [(DiskId, u64)];

/// The disks of a node, and the disk of each shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignments {
    /// The first disk that the node has had. Numbers can be compared only if this is the same.
    pub(crate) origin: DiskId,
    /// Rises with each change. The copy with the greatest number counts.
    pub(crate) number: u64,
    /// Where each disk was last seen.
    pub(crate) paths: BTreeMap<DiskId, PathBuf>,
    /// The disks of equal parts of the ring; `None` after a part's disk was given up. A split needs no change, because it leaves both
    /// halves where they are.
    parts: Vec<Option<DiskId>>,
}

impl Assignments {
    /// All shards on one disk.
    pub(crate) fn on(disk: DiskId) -> Self {
        Self { origin: disk, number: 0, paths: BTreeMap::new(), parts: vec![Some(disk)] }
    }

    /// Whether a document that was read can be used.
    pub(crate) fn is_valid(&self) -> bool {
        self.count().get() == self.parts.len()
            && self.parts.iter().flatten().all(|disk| self.paths.contains_key(disk))
    }

    /// The node has at least this many shards.
    pub(crate) fn count(&self) -> ShardCount {
        ShardCount::at_most(self.parts.len())
    }

    pub(crate) fn disk_of(&self, shard: ShardId) -> Option<DiskId> {
        self.parts[self.count().shard_of(shard.first_token()).index()]
    }

    pub(crate) fn has_shards_on(&self, disk: DiskId) -> bool {
        self.parts.contains(&Some(disk))
    }

    /// Gives a shard to a disk. The node must have at least [`Self::count`] shards.
    pub(crate) fn assign(&mut self, shard: ShardId, disk: DiskId) {
        self.parts = shard.count().all().map(|it| self.disk_of(it)).collect();
        self.parts[shard.index()] = Some(disk);
    }

    /// Forgets a disk. Its shards have none until [`Self::place_homeless`].
    pub(crate) fn give_up(&mut self, disk: DiskId) {
        self.paths.remove(&disk);
        self.parts.iter_mut().for_each(|part| _ = part.take_if(|it| *it == disk));
    }

    /// Gives each shard without a disk to the one that is then least loaded.
    pub(crate) fn place_homeless(&mut self, count: ShardCount, disks: &Capacities) {
        for shard in count.all() {
            if let (None, Some((disk, _))) = (self.disk_of(shard), self.emptiest(count, disks)) {
                self.assign(shard, disk);
            }
        }
    }

    /// The moves after which the disks have shards in proportion to their sizes. No shard moves twice, and the first one moves last.
    pub(crate) fn moves(&self, count: ShardCount, disks: &Capacities) -> Vec<(ShardId, DiskId)> {
        let (mut planned, mut moves) = (self.clone(), Vec::new());
        loop {
            let loads = disks.iter().map(|disk| (disk.0, planned.load(count, *disk, 0)));
            let fullest = loads.max_by_key(|(_, load)| *load);
            let Some(((from, before), (to, after))) = fullest.zip(planned.emptiest(count, disks))
            else {
                return moves;
            };
            let shard = count.all().rfind(|it| planned.disk_of(*it) == Some(from));
            let Some(shard) = shard.filter(|_| after < before - before / GAIN_MIN) else {
                return moves;
            };
            planned.assign(shard, to);
            moves.push((shard, to));
        }
    }

    /// The disk with the least load after it has got one more shard, and that load.
    fn emptiest(&self, count: ShardCount, disks: &Capacities) -> Option<(DiskId, u128)> {
        disks.iter().map(|disk| (disk.0, self.load(count, *disk, 1))).min_by_key(|(_, load)| *load)
    }

    /// The shards of a disk and `more`, divided by its size.
    fn load(&self, count: ShardCount, (disk, size): (DiskId, u64), more: usize) -> u128 {
        let shards = count.all().filter(|it| self.disk_of(*it) == Some(disk)).count() + more;
        ((shards as u128) << 96) / u128::from(size.max(1))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn disks(sizes: &[u64]) -> Vec<(DiskId, u64)> {
        (0..).map(DiskId).zip(sizes.iter().copied()).collect()
    }

    fn balanced(mut assignments: Assignments, count: usize, sizes: &[u64]) -> Assignments {
        for (shard, disk) in assignments.moves(ShardCount::at_most(count), &disks(sizes)) {
            assignments.assign(shard, disk);
        }
        assignments
    }

    fn shares(assignments: &Assignments, count: usize, disks: usize) -> Vec<usize> {
        let on = |disk| {
            ShardCount::at_most(count)
                .all()
                .filter(|it| assignments.disk_of(*it) == Some(disk))
                .count()
        };
        (0..).map(DiskId).map(on).take(disks).collect()
    }

    #[test]
    fn disks_get_shards_in_proportion_to_their_sizes() {
        let shares = |count, sizes: &[u64]| {
            shares(&balanced(Assignments::on(DiskId(0)), count, sizes), count, sizes.len())
        };
        assert_eq!(shares(4, &[1_000; 4]), [1, 1, 1, 1]);
        assert_eq!(shares(16, &[1_000, 2_000, 1_000]), [4, 8, 4]);
        assert_eq!(shares(2, &[1_000; 3]), [1, 1, 0]);
        assert_eq!(
            shares(1, &[1_000, 1_010]),
            [1, 0],
            "a slightly larger disk is no reason to move"
        );
        assert_eq!(shares(8, &[10, 4_000]), [0, 8]);
    }

    #[test]
    fn only_the_shards_of_a_disk_that_is_given_up_get_another_one() {
        let count = ShardCount::at_most(8);
        let before = balanced(Assignments::on(DiskId(0)), 4, &[1_000; 4]);
        let mut after = before.clone();
        after.give_up(DiskId(2));
        after.place_homeless(count, &[0, 1, 3, 4].map(|id| (DiskId(id), 1_000)));
        for shard in count.all() {
            let kept = before.disk_of(shard).filter(|it| *it != DiskId(2));
            assert_eq!(after.disk_of(shard), kept.or(Some(DiskId(4))));
        }
    }

    proptest! {
        #[test]
        fn no_shard_moves_twice_and_a_second_round_moves_nothing(
            sizes in prop::collection::vec(prop_oneof![0..5_000_u64, any::<u64>()], 1..9),
            start in prop::collection::vec(0..8_u64, 16),
        ) {
            let (count, mut assignments) = (ShardCount::at_most(32), Assignments::on(DiskId(0)));
            for (shard, disk) in ShardCount::at_most(16).all().zip(start) {
                assignments.assign(shard, DiskId(disk % sizes.len() as u64));
            }
            let moves = assignments.moves(count, &disks(&sizes));
            prop_assert_eq!(moves.len(), BTreeMap::from_iter(moves).len());
            prop_assert_eq!(balanced(assignments, 32, &sizes).moves(count, &disks(&sizes)), []);
        }
    }
}
