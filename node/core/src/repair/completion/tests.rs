//! Goes through all states of up to five replicas in one or two datacenters.

use quoit_ring::layout::Layout;
use quoit_ring::{
    ClusterId, ConflictPolicy, Level, RingKey, Table, TableId, TableOptions, VnodeCount, assignment,
};

use super::*;
use crate::repair::anti_entropy::transfer::{JobResult, TransferId};
use crate::repair::anti_entropy::{Merged, Pulled};
use crate::turn::bench::member;

const VNODE: VnodeIndex = VnodeIndex(0);
const LOSS: OwnLoss = OwnLoss { incarnation: 1, era: 1 };
/// The member without a seat.
const OUTSIDER: NodeId = NodeId(6);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Intact,
    Away,
    Dead,
    Distrusted,
    Damaged,
}

/// One case. The replicas are n1, n2 and so on, and the first `near` of them are in the datacenter of the outsider.
#[derive(Debug, Clone)]
struct Case {
    states: Vec<State>,
    near: usize,
    policy: ConflictPolicy,
    write_level: Level,
}

/// A node that does what the rule says, with an operator who does what its reasons say.
struct Run {
    case: Case,
    record: ClusterRecord,
    own: NodeId,
    ledger: Ledger,
    now: Instant,
    /// The intact replicas of which this node has everything.
    pulled: Vec<NodeId>,
    /// For each replica that has got everything: how many of these pulls had ended before that push began.
    pushed: BTreeMap<NodeId, usize>,
}

fn cases() -> impl Iterator<Item = Case> {
    use State::*;
    let tables = [Level::One, Level::Quorum, Level::LocalQuorum, Level::All]
        .map(|level| (ConflictPolicy::Latest, level));
    let tables = tables.into_iter().chain([(ConflictPolicy::Register, Level::Quorum)]);
    let sizes = (1..=5_usize).flat_map(|count| (1..=count).map(move |near| (count, near)));
    sizes.flat_map(move |(count, near)| {
        let states = (0..5_usize.pow(count as u32)).map(move |number| {
            let state =
                |at| [Intact, Away, Dead, Distrusted, Damaged][number / 5_usize.pow(at) % 5];
            Vec::from_iter((0..count as u32).map(state))
        });
        // The order of the replicas within a datacenter matters only for the first one, which is this node or the source.
        let is_sorted = |states: &[State]| states.is_sorted_by_key(|it| *it as u8);
        let states = states.filter(move |it| is_sorted(&it[1..near]) && is_sorted(&it[near..]));
        let tables = tables.clone();
        states.flat_map(move |states| {
            let case = move |(policy, write_level)| Case {
                states: states.clone(),
                near,
                policy,
                write_level,
            };
            tables.clone().map(case)
        })
    })
}

impl Case {
    fn replicas(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        (1..=self.states.len() as u64).map(NodeId)
    }

    fn state(&mut self, node: NodeId) -> &mut State {
        &mut self.states[node.0 as usize - 1]
    }

    fn is_near(&self, node: NodeId) -> bool {
        node.0 as usize <= self.near || node == OUTSIDER
    }

    /// All sets of replicas that can have acknowledged a write. This does not use the product's quorums.
    fn writers(&self) -> impl Iterator<Item = Vec<NodeId>> {
        let count = self.states.len();
        let sets = (1..1_u64 << count)
            .map(|bits| Vec::from_iter(self.replicas().filter(|it| bits >> (it.0 - 1) & 1 == 1)));
        sets.filter(move |set| {
            let near = set.iter().filter(|it| self.is_near(**it)).count();
            match self.write_level {
                Level::One => true,
                // Writers in another datacenter are not promised to readers here.
                Level::LocalQuorum => {
                    (near == set.len() && 2 * near > self.near) || 2 * set.len() > count
                }
                Level::All => set.len() == count,
                _ => 2 * set.len() > count,
            }
        })
    }

    fn record(&self) -> ClusterRecord {
        let (vnodes, count) = (VnodeCount::new(1).expect("one"), self.states.len());
        let members = (1..=OUTSIDER.0).map(member).collect();
        let mut record =
            assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, members)
                .expect("valid");
        for member in &mut record.members {
            member.zone.datacenter =
                if self.is_near(member.id) { "near" } else { "other" }.to_owned();
        }
        record.owners = vec![(0..count as u16).collect()];
        let dead =
            self.replicas().filter(|it| self.states[it.0 as usize - 1] == State::Dead).collect();
        record.layout = Some(Layout { dead, is_separate: self.near < count, ..Layout::default() });
        let replication = self.near.max(count - self.near) as u8;
        let Self { policy, write_level, .. } = *self;
        let options = TableOptions { replication, policy, write_level, ..TableOptions::default() };
        record.tables = vec![Table::new(TableId(1), "t", options)];
        record
    }
}

impl Run {
    /// Returns the run once the rule says that it is done; `None` if it cannot be, because no replica lives.
    fn of(case: &Case, own: NodeId, goal: Goal<'_>) -> Option<Self> {
        let (mut ledger, record, now) = (Ledger::default(), case.record(), Instant(1));
        ledger.set_named(true, Instant(0));
        let (pulled, pushed) = Default::default();
        let mut run = Self { case: case.clone(), record, own, ledger, now, pulled, pushed };
        for _ in 0..20 {
            match run.ask(|rule, it| rule.next(it, goal)) {
                Next::Done => return Some(run),
                // A former owner goes on offering its keys, and its status names the refill that keeps an owner from taking them.
                Next::Push(peers) if matches!(goal, Goal::HandOver(_)) => {
                    run.compare(&peers);
                    let refilled =
                        run.case.states.iter_mut().filter(|it| **it == State::Distrusted);
                    refilled.for_each(|it| *it = State::Intact);
                }
                Next::Pull(peers) | Next::Push(peers) => run.compare(&peers),
                Next::Wait(Reason::Member(peer)) => run.mend(peer, State::Away),
                Next::Wait(Reason::Refill(peer)) => run.mend(peer, State::Distrusted),
                Next::Wait(Reason::Keys(peer)) => run.mend(peer, State::Damaged),
                Next::Wait(reason) => panic!("{reason:?} has no remedy: {case:?}"),
                Next::NeedsAcceptedLoss if matches!(goal, Goal::HandOver(_)) => return None,
                Next::NeedsAcceptedLoss => run.accept(goal),
            }
        }
        panic!("{goal:?} is never done: {case:?}");
    }

    fn ask<T>(&self, question: impl FnOnce(&Rule<'_>, Subject<'_>) -> T) -> T {
        let is_up = &|peer: NodeId| {
            !matches!(self.case.states[peer.0 as usize - 1], State::Away | State::Dead)
        };
        let placement = self.record.tables[0].placement();
        let subject = Subject { vnode: VNODE, placement, ledger: &self.ledger, is_up };
        question(&Rule::new(&self.record, self.own, self.now), subject)
    }

    /// Compares with some peers at once, in both directions.
    fn compare(&mut self, peers: &[NodeId]) {
        assert!(!peers.is_empty(), "{:?}", self.case);
        let (began, known) = (self.now, self.pulled.len());
        self.now = self.now.plus_ms(1);
        for &peer in peers {
            let (pulled, is_trusted) = match *self.case.state(peer) {
                State::Intact => (Pulled::All, true),
                State::Distrusted => (Pulled::All, false),
                State::Damaged => (Pulled::Undamaged, true),
                State::Away | State::Dead => panic!("{peer} cannot be asked: {:?}", self.case),
            };
            if (pulled, is_trusted) == (Pulled::All, true) && !self.pulled.contains(&peer) {
                self.pulled.push(peer);
            }
            self.pushed.extend(is_trusted.then_some((peer, known)));
            let id =
                TransferId { vnode: VNODE, placement: self.record.tables[0].placement(), peer };
            let result = JobResult { pulled, is_trusted, is_scattered: true, catches_up_to: None };
            let merged =
                Merged::new(id, self.record.configuration(VNODE), (HybridTime(1), began), result);
            self.ledger.note(&merged, &self.record, self.now);
        }
        self.now = self.now.plus_ms(LASTING_MS);
    }

    /// The reason must be true. After its remedy, the next exchange finds the peer intact.
    fn mend(&mut self, peer: NodeId, named: State) {
        assert_eq!(
            std::mem::replace(self.case.state(peer), State::Intact),
            named,
            "{:?}",
            self.case
        );
        if named != State::Away {
            self.compare(&[peer]);
        }
    }

    fn accept(&mut self, goal: Goal<'_>) {
        let without = self.ask(|rule, it| rule.to_give_up(it, goal)).expect("there is a remedy");
        let lost = match goal {
            Goal::TakeSeat(_) => Lost::Seats,
            Goal::DropBlock(_) => Lost::Blocks,
            _ => Lost::Copy { incarnation: LOSS.incarnation, era: LOSS.era, is_unsynced: false },
        };
        let placement = self.record.tables[0].placement();
        let loss = Loss { node: self.own, lost, placement, without, vnodes: vec![VNODE] };
        self.record.layout_mut().losses.push(loss);
    }

    /// Checks that this node has each write that `lost` may have acknowledged together with another replica, unless an operator has given
    /// up all its copies.
    fn assert_stands_for(&self, lost: NodeId) {
        let losses = &self.record.layout().losses;
        for set in self.case.writers().filter(|set| set.contains(&lost) && set.len() > 1) {
            let is_spared = losses.iter().any(|loss| set.iter().all(|it| loss.gives_up(*it)));
            assert!(
                is_spared || set.iter().any(|it| self.pulled.contains(it)),
                "{set:?} {:?}",
                self.case
            );
        }
        let is_intact =
            |peer: &NodeId| *peer != lost && self.case.states[peer.0 as usize - 1] == State::Intact;
        let mut intact = self.case.replicas().filter(is_intact);
        assert!(losses.is_empty() || intact.all(|it| self.pulled.contains(&it)), "{:?}", self.case);
    }
}

#[test]
fn a_refill_misses_no_acknowledged_write_and_each_wait_has_a_remedy() {
    let own = NodeId(1);
    for case in cases().filter(|it| it.states[0] == State::Distrusted) {
        let run = Run::of(&case, own, Goal::Refill(LOSS)).expect("it ends");
        run.assert_stands_for(own);
        let needs_operator = !run.record.layout().losses.is_empty();
        assert!(
            !needs_operator || case.states.len() == 1 || case.states.contains(&State::Dead),
            "{case:?}"
        );
        let resync = Run::of(&case, own, Goal::Resync(LOSS)).expect("it ends");
        let mut intact =
            case.replicas().filter(|it| case.states[it.0 as usize - 1] == State::Intact);
        assert!(
            case.policy == ConflictPolicy::Register || intact.all(|it| resync.pulled.contains(&it)),
            "{case:?}"
        );
    }
}

#[test]
fn a_learner_stands_for_its_source_and_each_wait_has_a_remedy() {
    let source = NodeId(1);
    for case in cases() {
        let run = Run::of(&case, OUTSIDER, Goal::TakeSeat(Some(source))).expect("it ends");
        run.assert_stands_for(source);
        assert!(case.states[0] == State::Dead || run.pulled.contains(&source), "{case:?}");
        let dead = case.states[1..].contains(&State::Dead);
        if case.policy == ConflictPolicy::Register && dead && run.record.layout().losses.is_empty()
        {
            let mut living = case.replicas().filter(|it| !run.record.is_dead(*it));
            assert!(living.all(|it| run.pushed.get(&it) == Some(&run.pulled.len())), "{case:?}");
        }
    }
}

#[test]
fn the_replicas_that_stay_get_all_that_any_living_one_holds() {
    for case in cases().filter(|it| it.states[0] == State::Intact) {
        let closed = Vec::from_iter(case.replicas().filter(|it| !case.is_near(*it)));
        let run = Run::of(&case, NodeId(1), Goal::Shrink(&closed)).expect("it ends");
        for peer in case.replicas().skip(1).filter(|it| !run.record.is_dead(*it)) {
            assert!(run.pulled.contains(&peer), "{case:?}");
            assert!(closed.contains(&peer) || run.pushed[&peer] == run.pulled.len(), "{case:?}");
        }
    }
}

#[test]
fn data_is_deleted_only_while_trusted_replicas_can_stand_for_it() {
    for case in cases().filter(|it| it.write_level == Level::One) {
        let handed_over = Run::of(&case, OUTSIDER, Goal::HandOver(Instant(1)));
        let lives = case.states.iter().any(|it| *it != State::Dead);
        assert_eq!(handed_over.is_some_and(|it| !it.pushed.is_empty()), lives, "{case:?}");
        if case.states[0] == State::Damaged {
            let run = Run::of(&case, NodeId(1), Goal::DropBlock(HybridTime(1))).expect("it ends");
            run.assert_stands_for(NodeId(1));
        }
    }
}
