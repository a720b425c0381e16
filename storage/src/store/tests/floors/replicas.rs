//! Random writes, messages, floors and garbage collections on three replicas, compared with the list of all writes.

use proptest::prelude::*;
use proptest::test_runner::Config;

use super::collecting::list;
use super::*;
use crate::digest::leaf_of;

const REPLICAS: usize = 3;

#[derive(Debug, Clone)]
enum Step {
    /// Replica `at` coordinates a write. Its context is the set of replica `read`, or empty.
    Write {
        at: usize,
        sibling: bool,
        read: Option<usize>,
        kind: u8,
        pause: u64,
    },
    /// Replica `to` merges the set of replica `from`.
    Send {
        from: usize,
        to: usize,
    },
    /// A set that was read earlier arrives late.
    SendOld {
        which: prop::sample::Index,
        to: usize,
    },
    /// All replicas apply all writes.
    Settle,
    /// One replica raises its floor.
    Raise {
        at: usize,
    },
    Collect {
        at: usize,
    },
    /// All of these steps, after a time without writes.
    Rest,
    Crash {
        at: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let at = 0..REPLICAS;
    let read = prop::option::weighted(0.8, 0..REPLICAS);
    prop_oneof![
        8 => (at.clone(), any::<bool>(), read, 0u8..6, 0..BUCKET).prop_map(
            |(at, sibling, read, kind, pause)| Step::Write { at, sibling, read, kind, pause }
        ),
        5 => (at.clone(), at.clone()).prop_map(|(from, to)| Step::Send { from, to }),
        5 => (any::<prop::sample::Index>(), at.clone())
            .prop_map(|(which, to)| Step::SendOld { which, to }),
        2 => Just(Step::Settle),
        2 => Just(Step::Rest),
        3 => at.clone().prop_map(|at| Step::Raise { at }),
        3 => at.clone().prop_map(|at| Step::Collect { at }),
        1 => at.prop_map(|at| Step::Crash { at }),
    ]
}

/// Three replicas of two keys, and the fate of every write.
struct Cluster {
    rigs: Vec<Rig>,
    time: u64,
    settled: u64,
    /// Sets that were read earlier, and may still arrive.
    old: Vec<(StoredKey, SiblingSet)>,
    /// Every accepted write, and the dots that it replaced.
    writes: Vec<(StoredKey, Version, Vec<Dot>)>,
}

impl Cluster {
    fn new() -> Self {
        let rigs = (0..REPLICAS as u64).map(Rig::new).collect();
        Self { rigs, time: 0, settled: 0, old: Vec::new(), writes: Vec::new() }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Write { at, sibling, read, kind, pause } => {
                let key = if sibling { siblings_key() } else { latest_key() };
                self.write(at, &key, read, kind, pause);
            }
            Step::Send { from, to } => self.send(from, to),
            Step::SendOld { which, to } if !self.old.is_empty() => {
                let (key, set) = which.get(&self.old).clone();
                self.rigs[to].apply(merge(&key, set));
            }
            Step::SendOld { .. } => {}
            Step::Settle => {
                self.gather_and_scatter();
                self.settled = self.time;
                self.time += 1;
            }
            Step::Raise { at } => self.rigs[at].raise_floor(self.settled),
            Step::Collect { at } => {
                let rig = &mut self.rigs[at];
                let (keys, _) = list(rig, VnodeIndex(0), 1);
                for key in &keys {
                    rig.apply(collect(key));
                }
                let floor = rig.reader.floor(VnodeIndex(0));
                for key in [latest_key(), siblings_key()] {
                    assert_eq!(
                        rig.set(&key).count_collectible(floor),
                        0,
                        "all of {keys:?} have gone"
                    );
                }
            }
            Step::Rest => {
                self.time += 2 * BUCKET;
                self.step(Step::Settle);
                (0..REPLICAS).for_each(|at| self.step(Step::Raise { at }));
                (0..REPLICAS).for_each(|at| self.step(Step::Collect { at }));
            }
            Step::Crash { at } => self.rigs[at] = self.rigs[at].crash(),
        }
    }

    fn write(&mut self, at: usize, key: &StoredKey, read: Option<usize>, kind: u8, pause: u64) {
        self.time += 1 + pause;
        let mut version = version(key, self.time, at as u64, "value");
        match kind {
            0 | 1 => version.content = Content::Tombstone,
            2 => version.expires = Some(HybridTime(self.time + BUCKET / 2)),
            _ => {}
        }
        let seen = read.map(|from| self.rigs[from].set(key)).unwrap_or_default();
        let change = match policy(key) {
            ConflictPolicy::Latest | ConflictPolicy::Register => {
                let set = SiblingSet::of(version.clone());
                Change::Merge { set, rebuild: false, authority: None }
            }
            ConflictPolicy::Siblings => Change::Write {
                context: seen.vector().clone(),
                version: version.clone(),
                is_copy: false,
            },
        };
        match self.rigs[at].apply(mutation(key, change)) {
            MutationOutcome::Merged(_) => {
                let covered = seen.versions().iter().map(|version| version.dot).collect();
                self.writes.push((key.clone(), version, covered));
            }
            MutationOutcome::TooManySiblings => {}
            other => panic!("{other:?}"),
        }
        self.old.push((key.clone(), self.rigs[at].set(key)));
    }

    fn send(&mut self, from: usize, to: usize) {
        for key in [latest_key(), siblings_key()] {
            let set = self.rigs[from].set(&key);
            self.old.push((key.clone(), set.clone()));
            self.rigs[to].apply(merge(&key, set));
        }
    }

    fn gather_and_scatter(&mut self) {
        for other in 1..REPLICAS {
            self.send(other, 0);
        }
        for other in 1..REPLICAS {
            self.send(0, other);
        }
    }

    /// The pairs of a key that no write has replaced.
    fn live(&self, key: &StoredKey) -> Vec<Version> {
        let of_key = || self.writes.iter().filter(|(of, ..)| of == key);
        let live = of_key().filter(|(_, version, _)| match policy(key) {
            ConflictPolicy::Latest | ConflictPolicy::Register => {
                of_key().all(|(_, other, _)| other.dot <= version.dot)
            }
            ConflictPolicy::Siblings => {
                of_key().all(|(.., covered)| !covered.contains(&version.dot))
            }
        });
        live.map(|(_, version, _)| version.clone()).collect()
    }

    /// Checks that any two replicas together return all live pairs, except those that may be garbage-collected.
    fn check_reads(&self, floors: &[HybridTime]) {
        for key in [latest_key(), siblings_key()] {
            let live = self.live(&key);
            let stays = |version: &Version| {
                version.collectible_from().is_none_or(|end| end.0 > self.settled)
            };
            let expected: Vec<&Version> = live.iter().filter(|version| stays(version)).collect();
            for (one, two) in [(0, 1), (1, 2), (2, 0)] {
                let answers = [one, two].map(|at| (floors[at], self.rigs[at].set(&key)));
                let read = SiblingSet::merge_under_floors(answers, policy(&key));
                let read: Vec<&Version> =
                    read.versions().iter().filter(|version| stays(version)).collect();
                assert_eq!(read, expected, "replicas {one} and {two}");
            }
        }
    }

    /// Checks that every replica holds exactly the live pairs, except those that may be garbage-collected.
    fn check(&self) {
        let floors: Vec<_> = self.rigs.iter().map(|rig| rig.reader.floor(VnodeIndex(0))).collect();
        for key in [latest_key(), siblings_key()] {
            let live = self.live(&key);
            for (rig, floor) in self.rigs.iter().zip(&floors) {
                let set = rig.set(&key);
                let is_live = |version: &Version| live.contains(version);
                assert!(set.versions().iter().all(is_live), "{set:?} of {live:?}");
                let stays = |version: &&Version| {
                    version.collectible_from().is_none_or(|end| end.0 > self.settled)
                };
                let missing = live.iter().filter(stays).find(|version| !set.holds(version.dot));
                assert_eq!(missing, None, "{set:?} under {floor}");
            }
        }
        self.check_reads(&floors);
        let settled = HybridTime(self.settled);
        let leaves = |rig: &Rig, key: &StoredKey| {
            rig.writer.digests().leaf(placement(key), leaf_of(key.token()), settled)
        };
        for rig in &self.rigs {
            rig.check_digests_cover("floors");
            for key in [latest_key(), siblings_key()] {
                assert_eq!(leaves(rig, &key), leaves(&self.rigs[0], &key), "under {settled}");
            }
        }
    }
}

proptest! {
    #![proptest_config(Config { cases: 256, ..Config::default() })]

    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn no_deleted_pair_returns_and_no_live_pair_is_lost(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let mut cluster = Cluster::new();
        steps.into_iter().for_each(|step| cluster.step(step));
        cluster.gather_and_scatter();
        cluster.check();
        for at in 0..REPLICAS {
            cluster.step(Step::Crash { at });
        }
        cluster.check();
    }
}
