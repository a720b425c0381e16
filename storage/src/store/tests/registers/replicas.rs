//! Random rounds of coordinators on three replicas, with late messages, repair, restarts and damage. The states that a
//! majority has accepted must form one line.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::Config;

use super::*;

const REPLICAS: usize = 3;
const MAJORITY: usize = 2;
const COORDINATORS: usize = 2;
/// For how many ballots a key is reserved.
const RESERVED: u64 = 8;

#[derive(Debug, Clone)]
pub(super) enum Step {
    /// A coordinator draws a ballot. A blind write needs no promises.
    Begin {
        by: usize,
        is_blind: bool,
    },
    /// A coordinator draws a ballot. If the key is reserved for it since an earlier round, it needs no promises. It has the
    /// key reserved for longer only if it renews the reservation.
    Continue {
        by: usize,
        renews: bool,
    },
    /// A replica receives the request for its promise. `back` counts rounds from the latest one.
    Promise {
        back: usize,
        at: usize,
    },
    /// A replica receives the new state.
    Accept {
        back: usize,
        at: usize,
    },
    /// All replicas but one receive both.
    Both {
        back: usize,
        except: usize,
    },
    /// Repair sends the state of one replica to another one.
    Merge {
        from: usize,
        to: usize,
    },
    Restart {
        at: usize,
    },
    /// A replica loses the key to damage. Another one must not be damaged already.
    Damage {
        at: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let (back, at, by) = (0..4usize, 0..REPLICAS, 0..COORDINATORS);
    prop_oneof![
        3 => by.clone().prop_map(|by| Step::Begin { by, is_blind: false }),
        1 => by.clone().prop_map(|by| Step::Begin { by, is_blind: true }),
        4 => (by, any::<bool>()).prop_map(|(by, renews)| Step::Continue { by, renews }),
        12 => (back.clone(), at.clone()).prop_map(|(back, at)| Step::Promise { back, at }),
        12 => (back.clone(), at.clone()).prop_map(|(back, at)| Step::Accept { back, at }),
        3 => (back, at.clone()).prop_map(|(back, except)| Step::Both { back, except }),
        3 => (at.clone(), at.clone()).prop_map(|(from, to)| Step::Merge { from, to }),
        1 => at.clone().prop_map(|at| Step::Restart { at }),
        1 => at.prop_map(|at| Step::Damage { at }),
    ]
}

/// One attempt of a coordinator to add its own time to the text under the key.
struct Round {
    by: usize,
    /// The end of the reservation that holds if this round succeeds.
    reserved_until: Option<u64>,
    /// Whether the replicas reserve the key with the state of this round.
    renews: bool,
    time: u64,
    /// The states that came with the promises, by replica.
    promised: BTreeMap<usize, SiblingSet>,
    /// The new state, once a majority has promised.
    state: Option<SiblingSet>,
    accepted: BTreeSet<usize>,
}

pub(super) struct Cluster {
    rigs: Vec<Rig>,
    rounds: Vec<Round>,
    /// The greatest time that a coordinator has drawn or seen.
    time: u64,
    /// The texts of all states that a majority has held, by their times.
    decided: BTreeMap<u64, String>,
}

/// The text of a state: the time of the blind write with which its line begins (0 if it began with an absent key), and
/// the time of each change since.
fn text(state: &SiblingSet) -> String {
    match state.versions() {
        [] => "0,".to_owned(),
        [Version { content: Content::Value { bytes, .. }, .. }] => {
            String::from_utf8(bytes.to_vec()).unwrap()
        }
        other => panic!("{other:?} is no state"),
    }
}

fn time_of(state: &SiblingSet) -> u64 {
    state.ballot().map_or(0, |ballot| ballot.time.0)
}

impl Round {
    fn actor(&self) -> u64 {
        self.by as u64 + 1
    }

    /// The state after this round, if it changes this one.
    fn changed(&self, latest: &SiblingSet) -> SiblingSet {
        let text = format!("{}{},", text(latest), self.time);
        latest.after(version(&register(), self.time, self.actor(), &text), &[])
    }
}

impl Cluster {
    pub(super) fn new() -> Self {
        // Room for all states in memory: nothing flushes them, and a store that does not keep up refuses writes.
        let options = StoreOptions { memory_bytes_max: 1 << 20, ..options() };
        let rigs = (0..REPLICAS as u64).map(|seed| Rig::with(seed, options.clone())).collect();
        Self { rigs, rounds: Vec::new(), time: 0, decided: BTreeMap::new() }
    }

    pub(super) fn step(&mut self, step: Step) {
        match step {
            Step::Begin { by, is_blind } => {
                let mut round = self.begin(by);
                if is_blind {
                    let version = version(
                        &register(),
                        round.time,
                        round.actor(),
                        &format!("{},", round.time),
                    );
                    round.state = Some(SiblingSet::blind(version, &[]));
                }
                self.rounds.push(round);
            }
            Step::Continue { by, renews } => {
                let mut round = self.begin(by);
                let last = self.rounds.iter().rfind(|last| last.by == by);
                let is_reserved = |last: &&Round| {
                    last.accepted.len() >= MAJORITY && Some(round.time) < last.reserved_until
                };
                if let Some(last) = last.filter(is_reserved) {
                    round.state = last.state.as_ref().map(|latest| round.changed(latest));
                    round.reserved_until = last.reserved_until;
                }
                if renews || round.reserved_until.is_none() {
                    (round.reserved_until, round.renews) = (Some(round.time + RESERVED), true);
                }
                self.rounds.push(round);
            }
            Step::Promise { back, at } => self.promise(back, at),
            Step::Accept { back, at } => self.accept(back, at),
            Step::Both { back, except } => {
                let others = (0..REPLICAS).filter(|at| *at != except);
                let others: Vec<usize> = others.collect();
                others.iter().for_each(|at| self.promise(back, *at));
                others.iter().for_each(|at| self.accept(back, *at));
            }
            Step::Merge { from, to } => {
                if let Some(state) = self.held(from) {
                    self.rigs[to].apply(merge_state(state));
                }
            }
            Step::Restart { at } => self.rigs[at] = self.rigs[at].crash(),
            Step::Damage { at } => {
                if (0..REPLICAS).all(|at| self.held(at).is_some()) {
                    self.rigs[at].flush();
                    self.rigs[at].tables.damage(register().bytes());
                }
            }
        }
        self.check();
    }

    fn begin(&mut self, by: usize) -> Round {
        self.time += 1;
        let (promised, accepted) = (BTreeMap::new(), BTreeSet::new());
        Round {
            by,
            reserved_until: None,
            renews: false,
            time: self.time,
            promised,
            state: None,
            accepted,
        }
    }

    /// The state that a replica holds; `None` if the key is incomplete there.
    fn held(&self, at: usize) -> Option<SiblingSet> {
        match self.rigs[at].read(&register()) {
            Found::Set(encoded) => Some(codec::decode(&encoded).unwrap()),
            Found::Unreadable => None,
        }
    }

    fn promise(&mut self, back: usize, at: usize) {
        let Some(round) = self.rounds.iter_mut().rev().nth(back) else { return };
        match promise_to(&mut self.rigs[at], round.time, round.actor()) {
            Ok(promised) => {
                round.promised.insert(at, codec::decode(&promised.set).unwrap());
            }
            Err(MutationOutcome::Older(time)) => self.time = self.time.max(time.0),
            Err(outcome) => assert_eq!(outcome, MutationOutcome::Incomplete),
        }
    }

    fn accept(&mut self, back: usize, at: usize) {
        let Some(round) = self.rounds.iter_mut().rev().nth(back) else { return };
        if round.state.is_none() && round.promised.len() >= MAJORITY {
            let latest = round.promised.values().max_by_key(|state| state.ballot());
            let latest = latest.expect("a majority has promised");
            round.state = Some(round.changed(latest));
        }
        let Some(state) = round.state.clone() else { return };
        let reserved_until = round.reserved_until.filter(|_| round.renews).map(HybridTime);
        let outcome = self.rigs[at].writer.accept(merge_state(state), reserved_until, false);
        self.rigs[at].writer.commit().unwrap();
        match outcome {
            MutationOutcome::Merged(_) => {
                round.accepted.insert(at);
            }
            MutationOutcome::Older(time) => self.time = self.time.max(time.0),
            other => panic!("{other:?}"),
        }
    }

    /// Checks that each decided state follows from the one before it, unless a blind write came in between.
    fn check(&mut self) {
        let is_accepted = |round: &&Round| round.accepted.len() >= MAJORITY;
        let accepted = self.rounds.iter().filter(is_accepted).filter_map(|it| it.state.clone());
        let mut decided: Vec<SiblingSet> = accepted.collect();
        // A read returns a state that a majority holds, even if some of them have it from repair.
        let held: Vec<SiblingSet> = (0..REPLICAS).filter_map(|at| self.held(at)).collect();
        for state in held.iter().filter(|state| !state.is_empty()) {
            if held.iter().filter(|other| other.ballot() == state.ballot()).count() >= MAJORITY {
                decided.push(state.clone());
            }
        }
        self.decided.extend(decided.iter().map(|state| (time_of(state), text(state))));
        for ((time, before), after) in self.decided.iter().zip(self.decided.values().skip(1)) {
            let began: u64 = after.split(',').next().unwrap().parse().unwrap();
            assert!(after.starts_with(before) || began > *time, "{after} follows {before}");
        }
    }
}

proptest! {
    #![proptest_config(Config { cases: 256, ..Config::default() })]

    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn decided_states_form_one_line(steps in prop::collection::vec(step(), 1..100)) {
        let mut cluster = Cluster::new();
        steps.into_iter().for_each(|step| cluster.step(step));
    }
}
