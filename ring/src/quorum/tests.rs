//! The promises of the levels over several datacenters, by enumeration of all quorums.

use super::*;
use crate::assignment::initial_record;
use crate::layout::separated;
use crate::{ClusterId, Member, RingKey, VnodeCount, VnodeIndex, Zone};

/// A cluster with this many members in the datacenters a, b and so on, and its replicas with N = 3.
fn cluster(sizes: &[u64]) -> (ClusterRecord, Vec<NodeId>) {
    let members_in = |(datacenter, size): (char, &u64)| {
        let first = (u64::from(datacenter) - 96) * 10;
        (first..first + size).map(move |id| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: datacenter.to_string(), rack: format!("r{id}") },
            capacity: 1,
        })
    };
    let members = ('a'..).zip(sizes).flat_map(members_in).collect();
    let vnodes = VnodeCount::new(1).expect("a power of two");
    let record = initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
    let record = record.and_then(|record| separated(record, 3)).expect("good arguments");
    let mut replicas: Vec<NodeId> = record.primaries(VnodeIndex(0), 3).collect();
    replicas.sort_unstable();
    (record, replicas)
}

/// The replicas whose bits are set.
fn chosen(replicas: &[NodeId], bits: u32) -> impl Iterator<Item = NodeId> + Clone {
    let is_set = move |(at, _): &(u32, &NodeId)| (bits >> at) & 1 == 1;
    (0..).zip(replicas).filter(is_set).map(|(_, node)| *node)
}

fn all_of(replicas: &[NodeId]) -> u32 {
    (1 << replicas.len()) - 1
}

/// Whether any two sets of answers that are enough for these quorums have a replica in common.
fn always_meet(replicas: &[NodeId], one: &Quorum, other: &Quorum) -> bool {
    let all = all_of(replicas);
    (0..=all).all(|bits| {
        !one.is_met(chosen(replicas, bits)) || !other.is_met(chosen(replicas, all & !bits))
    })
}

#[track_caller]
fn quorum(record: &ClusterRecord, level: Level, replicas: &[NodeId], near: &str) -> Quorum {
    record.quorum(level, 3, replicas, near).expect("the level is possible")
}

/// For each write level of a writer in datacenter a, whether reads include what was acknowledged before they began: at
/// `local-quorum` in a and in b, at `quorum`, `each-quorum` and `all`.
const PROMISES: [(Level, [bool; 5]); 6] = [
    (Level::One, [false, false, false, false, true]),
    (Level::LocalOne, [false, false, false, false, true]),
    (Level::LocalQuorum, [true, false, false, true, true]),
    (Level::Quorum, [false, false, true, true, true]),
    (Level::EachQuorum, [true, true, true, true, true]),
    (Level::All, [true, true, true, true, true]),
];

#[test]
fn reads_include_the_writes_that_their_levels_promise() {
    for sizes in [&[3, 3][..], &[3, 2], &[2, 2, 2], &[3, 3, 3]] {
        let (record, replicas) = cluster(sizes);
        for (write_level, promised) in PROMISES {
            let write = quorum(&record, write_level, &replicas, "a");
            let reads = [
                (Level::LocalQuorum, "a"),
                (Level::LocalQuorum, "b"),
                (Level::Quorum, "a"),
                (Level::EachQuorum, "a"),
                (Level::All, "a"),
            ];
            for ((read_level, near), is_promised) in reads.into_iter().zip(promised) {
                let read = quorum(&record, read_level, &replicas, near);
                let is_kept = always_meet(&replicas, &write, &read);
                let pair = format!("{write_level} in a, {read_level} in {near}, {sizes:?}");
                // With fewer than three replicas in a datacenter, some more reads are sure.
                let is_exact = sizes.iter().all(|size| *size == 3);
                assert!(is_kept == is_promised || (is_kept && !is_exact), "{pair}: {is_kept}");
            }
        }
    }
}

#[test]
fn what_a_read_has_returned_is_held_where_the_next_read_at_the_same_level_looks() {
    for sizes in [&[3, 3][..], &[3, 2], &[2, 2, 2], &[1, 1]] {
        let (record, replicas) = cluster(sizes);
        for level in [Level::LocalQuorum, Level::Quorum, Level::EachQuorum, Level::All] {
            let read = quorum(&record, level, &replicas, "a");
            let holders = read.for_holders(replicas.len());
            assert!(always_meet(&replicas, &holders, &read), "{level} {sizes:?}");
        }
    }
    let (record, replicas) = cluster(&[3, 3]);
    for level in [Level::One, Level::LocalOne, Level::Three] {
        let read = quorum(&record, level, &replicas, "a");
        assert_eq!(read.for_holders(replicas.len()), Quorum::of_count(0), "{level}");
    }
    assert_eq!(Quorum::of_count(5).for_holders(6), Quorum::of_count(4));
}

/// A change after which a replica may answer: `copy` has lost its data, or gets a new seat.
struct Change<'a> {
    record: &'a ClusterRecord,
    copy: NodeId,
    lost: Option<NodeId>,
    before: Vec<NodeId>,
    after: &'a [NodeId],
}

impl Change<'_> {
    /// All sets of other replicas after which the copy counts, if tables have these levels.
    fn merges(&self, levels: &[Level]) -> Vec<u32> {
        let near = self.record.datacenter(self.copy).expect("a member");
        let quorums = levels.iter().map(|level| self.record.quorum(*level, 3, &self.before, near));
        // Where the datacenter has no replica, nobody has acknowledged anything at a local level.
        let quorums: Vec<Quorum> = quorums.filter_map(Result::ok).collect();
        let is_enough = |merged: &u32| {
            let is_merged = |node: NodeId| chosen(&self.before, *merged).any(|it| it == node);
            let is_excluded =
                |quorum: &Quorum| quorum.is_excluded(&self.before, self.lost, is_merged);
            !self.lost.is_some_and(is_merged) && quorums.iter().all(is_excluded)
        };
        (1..=all_of(&self.before)).filter(is_enough).collect()
    }

    /// The replicas that have acknowledged a write which a later read can miss, if there is such a write. Writes that
    /// only the lost replica has acknowledged are left out: nobody has them any more.
    fn missed(&self, merged: u32, write: &Quorum, read: &Quorum) -> Option<Vec<NodeId>> {
        let is_acknowledged = |bits: u32| write.is_met(chosen(&self.before, bits));
        let writes = (1..=all_of(&self.before)).filter(|bits| {
            let mut fewer = (0..self.before.len()).map(|at| bits & !(1 << at));
            let is_least = fewer.all(|fewer| fewer == *bits || !is_acknowledged(fewer));
            let is_left = |node: NodeId| self.lost != Some(node);
            is_acknowledged(*bits) && is_least && chosen(&self.before, *bits).any(is_left)
        });
        let mut missed = writes.filter(|written| {
            let has_write = |node: NodeId| match node == self.copy {
                true => merged & written != 0,
                false => chosen(&self.before, *written).any(|it| it == node),
            };
            read.is_met(self.after.iter().copied().filter(|node| !has_write(*node)))
        });
        missed.next().map(|written| chosen(&self.before, written).collect())
    }

    /// Checks each pair of levels that promises something before and after the change.
    fn check(&self, read_level: Level, write_level: Level) {
        let of_table = [read_level, write_level];
        let merges = self.merges(&[&of_table[..], &[Level::Quorum, Level::LocalQuorum]].concat());
        assert!(!merges.is_empty(), "{} can never count", self.copy);
        let others = [Level::Quorum, Level::LocalQuorum, Level::EachQuorum, Level::All];
        let levels = || of_table.into_iter().chain(others);
        let places = self.record.datacenters();
        let pairs = levels().flat_map(|level| places.iter().map(move |near| (level, *near)));
        let pairs: Vec<(Level, &str)> = pairs.collect();
        let quorum = |(level, near): (Level, &str), replicas: &[NodeId]| {
            self.record.quorum(level, 3, replicas, near).ok()
        };
        for write in &pairs {
            for read in &pairs {
                let old = quorum(*write, &self.before).zip(quorum(*read, &self.before));
                let new = quorum(*write, self.after).zip(quorum(*read, self.after));
                let (Some(old), Some(new)) = (old, new) else { continue };
                if !always_meet(&self.before, &old.0, &old.1)
                    || !always_meet(self.after, &new.0, &new.1)
                {
                    continue;
                }
                for merged in &merges {
                    let missed = self.missed(*merged, &old.0, &new.1);
                    assert_eq!(
                        missed,
                        None,
                        "{write:?}, {read:?}, {} after {:?}, lost {:?}",
                        self.copy,
                        chosen(&self.before, *merged).collect::<Vec<_>>(),
                        self.lost
                    );
                }
            }
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_copy_has_every_write_that_a_read_must_see() {
    let tables = [
        (Level::Quorum, Level::Quorum),
        (Level::LocalQuorum, Level::LocalQuorum),
        (Level::One, Level::All),
        (Level::LocalOne, Level::EachQuorum),
    ];
    for sizes in [&[3, 2][..], &[2, 2], &[1, 1], &[3, 1], &[2, 2, 1]] {
        let (record, replicas) = cluster(sizes);
        for copy in replicas.iter().copied() {
            let others: Vec<NodeId> = replicas.iter().copied().filter(|it| *it != copy).collect();
            for (read, write) in tables {
                let (record, after) = (&record, &replicas[..]);
                let refilled =
                    Change { record, copy, lost: Some(copy), before: replicas.clone(), after };
                refilled.check(read, write);
                let opened = Change { record, copy, lost: None, before: others.clone(), after };
                opened.check(read, write);
            }
        }
    }
}

#[test]
fn a_level_names_the_replicas_that_must_answer() {
    let (record, replicas) = cluster(&[3, 2]);
    let (a, b) = replicas.split_at(3);
    let of = |level, near| record.quorum(level, 3, &replicas, near);
    let part = |count, nodes: &[NodeId]| QuorumPart { count, nodes: nodes.to_vec() };
    assert_eq!(of(Level::Two, "a"), Ok(Quorum::of_count(2)));
    assert_eq!(of(Level::Quorum, "a"), Ok(Quorum::of_count(3)));
    assert_eq!(of(Level::All, "a"), Ok(Quorum::of_count(5)));
    assert_eq!(of(Level::LocalOne, "b"), Ok(Quorum { count: 1, parts: vec![part(1, b)] }));
    assert_eq!(of(Level::LocalQuorum, "a"), Ok(Quorum { count: 2, parts: vec![part(2, a)] }));
    let each = Quorum { count: 4, parts: vec![part(2, a), part(2, b)] };
    assert_eq!(of(Level::EachQuorum, "a"), Ok(each));
    assert_eq!(of(Level::LocalQuorum, "c"), Err(QuorumError::NoReplicas));
    let too_many = LevelError::MoreThanReplicas { asked: 4, replication: 3 };
    assert_eq!(of(Level::Exactly(4), "a"), Err(QuorumError::Level(too_many)));
    let too_few = LevelError::MoreThanReplicas { asked: 3, replication: 2 };
    assert_eq!(record.quorum(Level::Three, 3, b, "a"), Err(QuorumError::Level(too_few)));
}

#[test]
fn if_datacenters_do_not_count_separately_a_level_is_a_number() {
    let (mut record, replicas) = cluster(&[3, 2]);
    record.layout = None;
    for (level, count) in [(Level::LocalQuorum, 2), (Level::EachQuorum, 2), (Level::All, 3)] {
        assert_eq!(record.quorum(level, 3, &replicas, "a"), Ok(Quorum::of_count(count)));
    }
    let error = record.quorum(Level::Three, 2, &replicas, "a").expect_err("N is 2");
    assert_eq!(QuorumError::from(Level::Three.required(2).expect_err("N is 2")), error);
}

#[test]
fn far_answers_do_not_fill_a_part() {
    let (record, replicas) = cluster(&[3, 3]);
    let local = quorum(&record, Level::LocalQuorum, &replicas, "a");
    assert!(local.is_met(chosen(&replicas, 0b000_011)));
    assert!(!local.is_met(chosen(&replicas, 0b111_001)));
    let each = quorum(&record, Level::EachQuorum, &replicas, "a");
    assert!(each.is_met(chosen(&replicas, 0b011_110)));
    assert!(!each.is_met(chosen(&replicas, 0b001_111)));
}
