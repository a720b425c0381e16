//! What holds after any sequence of changes of members, datacenters and tables, in clusters of any shape.
//!
//! The checks count racks, replicas and votes themselves, so that they do not depend on the functions that they test.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::racks::per_rack;
use super::separate::member_in;
use super::*;
use crate::Level;

const DATACENTERS: [&str; 4] = ["a", "b", "c", "d"];
/// Maximum number of plans after which nothing is left to balance.
const PLANS_MAX: usize = 12;

/// Something that an operator tries. Numbers choose among what is possible.
#[derive(Debug, Clone)]
enum Attempt {
    /// Members join in these racks of a datacenter.
    Join(usize, Vec<u64>),
    Go {
        member: usize,
        is_dead: bool,
    },
    Close {
        datacenter: usize,
        is_dead: bool,
    },
    Set {
        member: usize,
        datacenter: Option<usize>,
        rack: u64,
        capacity: u32,
    },
    /// Starts the plan, and takes a step of it for each number; with `None`, all its steps.
    Apply(Option<Vec<usize>>),
    Cancel,
    /// A table with this N, or with a number for each datacenter.
    Create(Vec<u8>, bool, Level),
    Alter(usize, Level),
    Drop(usize),
    Recover(usize),
}

fn attempt() -> impl Strategy<Value = Attempt> {
    let datacenter = || prop_oneof![3 => Just(0), 2 => 0..DATACENTERS.len()];
    let level =
        || prop::sample::select(vec![Level::Quorum, Level::Two, Level::Three, Level::Exactly(4)]);
    let number = || 0_usize..1_000;
    let racks = prop::collection::vec(0_u64..3, 1..4);
    let numbers = prop::collection::vec(1_u8..6, DATACENTERS.len());
    prop_oneof![
        4 => (datacenter(), racks).prop_map(|(at, racks)| Attempt::Join(at, racks)),
        4 => (number(), any::<bool>()).prop_map(|(member, is_dead)| Attempt::Go { member, is_dead }),
        2 => (number(), any::<bool>())
            .prop_map(|(datacenter, is_dead)| Attempt::Close { datacenter, is_dead }),
        1 => (number(), prop::option::of(datacenter()), 0_u64..4, 1_u32..4).prop_map(
            |(member, datacenter, rack, capacity)| Attempt::Set { member, datacenter, rack, capacity }
        ),
        7 => prop::option::of(prop::collection::vec(number(), 0..30)).prop_map(Attempt::Apply),
        1 => Just(Attempt::Cancel),
        4 => (numbers, any::<bool>(), level())
            .prop_map(|(numbers, is_placed, level)| Attempt::Create(numbers, is_placed, level)),
        1 => (number(), level()).prop_map(|(table, level)| Attempt::Alter(table, level)),
        2 => number().prop_map(Attempt::Drop),
        1 => number().prop_map(Attempt::Recover),
    ]
}

/// A cluster, with what the checks must remember.
struct Run {
    record: ClusterRecord,
    id_next: u64,
    /// Whether a plan has removed a dead datacenter, and has not ended. Levels may lack replicas meanwhile.
    has_lost_replicas: bool,
}

impl Run {
    /// A new cluster with members in these racks of each datacenter.
    fn new(racks: &[Vec<u64>]) -> Self {
        let zones = DATACENTERS.iter().zip(racks);
        let zones = zones.flat_map(|(name, racks)| racks.iter().map(move |rack| (name, *rack)));
        let members = zones.zip(1..).map(|((name, rack), id)| member_in(id, name, rack)).collect();
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let record = initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let record = record.and_then(|record| separated(record, 3)).expect("good arguments");
        Self { record, id_next: 100, has_lost_replicas: false }
    }

    fn attempt(&mut self, attempt: &Attempt) {
        let record = self.record.clone();
        let member = |number: usize| &record.members[number % record.members.len()];
        let near = |number: usize| {
            let name = &member(number).zone.datacenter;
            record.members.iter().filter(move |it| it.zone.datacenter == *name).map(|it| it.id)
        };
        let going = |is_dead: bool| if is_dead { Staged::Remove } else { Staged::Leave };
        let staged = match *attempt {
            Attempt::Join(datacenter, ref racks) => {
                let joining = racks.iter().zip(self.id_next..);
                self.id_next += 10;
                joining
                    .map(|(rack, id)| Staged::Join(member_in(id, DATACENTERS[datacenter], *rack)))
                    .collect()
            }
            Attempt::Go { member: number, is_dead } => vec![going(is_dead)(member(number).id)],
            Attempt::Close { datacenter, is_dead } => {
                near(datacenter).map(going(is_dead)).collect()
            }
            Attempt::Set { member: number, datacenter, rack, capacity } => {
                let Member { id, zone, .. } = member(number);
                let name = datacenter.map_or(zone.datacenter.as_str(), |at| DATACENTERS[at]);
                vec![Staged::Set { node: *id, capacity, zone: member_in(id.0, name, rack).zone }]
            }
            Attempt::Apply(ref steps) => {
                self.run_plan(steps.as_deref());
                return;
            }
            Attempt::Cancel => {
                self.change(&Change::Cancel);
                return;
            }
            Attempt::Create(ref numbers, is_placed, level) => {
                self.create(numbers, is_placed, level);
                return;
            }
            Attempt::Alter(table, level) => {
                self.alter(table, level);
                return;
            }
            Attempt::Drop(table) => {
                self.drop_table(table);
                return;
            }
            Attempt::Recover(datacenter) => {
                let lost: Vec<NodeId> = near(datacenter).collect();
                return recover(&record, &lost, &[]).into_iter().for_each(|next| self.follow(next));
            }
        };
        self.change(&Change::Stage(staged));
    }

    /// Makes a change unless it is refused, and returns whether it was made.
    fn change(&mut self, change: &Change) -> bool {
        match apply(&self.record, change) {
            Ok(next) => self.follow(next),
            Err(bug @ (Rejected::ReplicasWithoutNumber(_) | Rejected::Record(_))) => {
                panic!("{bug}")
            }
            Err(_) => return false,
        }
        true
    }

    /// Creates a table with the checks of a node.
    fn create(&mut self, numbers: &[u8], is_placed: bool, level: Level) -> Option<()> {
        let mut next = self.record.clone();
        add_table(&mut next, numbers[0]);
        let table = next.tables.last_mut()?;
        table.options.write_level = level;
        if is_placed && self.record.is_separate() {
            let names = self.record.datacenters().into_iter().map(str::to_owned);
            let numbers: Vec<(String, u8)> = names.zip(numbers.iter().copied()).collect();
            (table.options.replication, table.datacenters) =
                self.record.check_datacenters(&numbers).ok()?;
            if !table.datacenters.is_empty() {
                table.options.replication = self.record.placement_for(&table.datacenters)?;
            }
        }
        let table = table.clone();
        table.check(staying(&next).count()).ok()?;
        let next = widen(&next, table.placement()).ok()?;
        next.check_levels(&table).ok()?;
        self.follow(next);
        Some(())
    }

    fn alter(&mut self, number: usize, level: Level) -> Option<()> {
        let mut next = self.record.clone();
        let table = next.tables.get_mut(number.checked_rem(self.record.tables.len())?)?;
        table.options.read_level = level;
        table.check(table.replicas_max().into()).ok()?;
        self.record.check_levels(table).ok()?;
        self.follow(next);
        Some(())
    }

    fn drop_table(&mut self, number: usize) -> Option<()> {
        let mut next = self.record.clone();
        let dropped = next.tables.remove(number.checked_rem(next.tables.len())?);
        self.follow(narrow(&next, &dropped));
        Some(())
    }

    /// Starts the plan and takes steps of it. Returns whether there was one.
    fn run_plan(&mut self, steps: Option<&[usize]>) -> bool {
        let staged = self.record.layout.as_ref().map_or(&[][..], |layout| &layout.staged);
        let Ok(planned) = plan(&self.record, staged) else { return false };
        match apply(&self.record, &Change::Apply(planned)) {
            Ok(next) => self.follow(next),
            Err(Rejected::NothingToDo) => return false,
            Err(error) => panic!("a plan is valid for its record: {error}"),
        }
        let (start, end) = (self.record.clone(), after_moves(&self.record));
        // A joint configuration is a step of the plan that began it.
        let mut exempt = start.rack_cycles();
        exempt.extend(start.vnodes.all().filter(|vnode| start.is_joint(*vnode)));
        for step in 0.. {
            let number = steps.map_or(Some(step / 2), |steps| steps.get(step).copied());
            let Some(vnode) = number.and_then(|number| self.step(number)) else { break };
            if !exempt.contains(&vnode) {
                assert_no_rack_gains(&start, &self.record, &end, vnode);
            }
        }
        if layout(&self.record).moves.is_empty() {
            self.settle();
        }
        true
    }

    /// Begins or ends one of the joint configurations that are possible, and returns its virtual node.
    fn step(&mut self, number: usize) -> Option<VnodeIndex> {
        let record = &self.record;
        let moves = &layout(record).moves;
        let is_due = |it: &&Move| {
            it.is_joint || (!record.is_joint(it.vnode) && record.is_next(it.vnode, it.seat))
        };
        let due: Vec<&Move> = moves.iter().filter(is_due).collect();
        assert_eq!(due.is_empty(), moves.is_empty(), "some move can always go on");
        let Move { vnode, seat, to, is_joint } = *due[number.checked_rem(due.len())?];
        let (to, configuration) = (record.members[usize::from(to)].id, record.configuration(vnode));
        assert!(self.change(&match is_joint {
            true => Change::Finish(vec![(vnode, configuration)]),
            false => Change::Enter(vec![(PlannedMove { vnode, seat, to }, configuration)]),
        }));
        Some(vnode)
    }

    /// Chooses voters and lets members depart, as the nodes do after a plan.
    fn settle(&mut self) {
        self.change(&Change::Voters(choose_voters(&self.record, |_| true)));
        let Layout { leaving, dead, .. } = layout(&self.record).clone();
        for node in leaving.into_iter().chain(dead) {
            assert!(self.change(&Change::Depart(node)), "{node} departs");
        }
        assert_voters_are_spread(&self.record);
    }

    /// Checks what holds for each record, and for each step from one to the next.
    fn follow(&mut self, next: ClusterRecord) {
        assert_eq!(next.check(), Ok(()));
        let before = &self.record;
        let sent = rmp_serde::to_vec(&next.for_clients()).expect("plain data");
        let shown: ClusterRecord = rmp_serde::from_slice(&sent).expect("a record");
        assert_eq!(shown.check(), Ok(()));
        self.has_lost_replicas |= next
            .closings()
            .any(|it| next.closed_owners(&it).into_iter().all(|owner| next.is_dead(owner)));
        let mut are_levels_met = true;
        for (table, for_clients) in next.tables.iter().zip(&shown.tables) {
            // This is what released clients require of a table.
            let known = TableOptions {
                replication: for_clients.replicas_max(),
                ..for_clients.options.clone()
            };
            assert!(known.check(&table.name, shown.members.len()).is_ok());
            let placement = table.options.replication;
            for vnode in next.vnodes.all() {
                let replicas: Vec<NodeId> = next.primaries(vnode, placement).collect();
                assert!(
                    shown
                        .primaries(vnode, for_clients.options.replication)
                        .eq(replicas.iter().copied())
                );
                if before.table_by_id(table.id).is_some()
                    && before.configuration(vnode) == next.configuration(vnode)
                {
                    assert!(before.primaries(vnode, placement).eq(replicas.iter().copied()));
                    assert_eq!(
                        before.joint_lists(vnode, placement),
                        next.joint_lists(vnode, placement)
                    );
                }
                for level in [table.options.read_level, table.options.write_level] {
                    let quorum = next.quorum(level, placement, &replicas, "");
                    are_levels_met &= quorum.is_ok_and(|it| it.is_met(replicas.iter().copied()));
                }
            }
        }
        assert_eq!(are_levels_met, next.unmet_levels().is_empty());
        assert!(are_levels_met || self.has_lost_replicas, "{:?}", next.unmet_levels());
        self.has_lost_replicas &= !are_levels_met || next.closings().next().is_some();
        self.record = next;
    }
}

fn staying(record: &ClusterRecord) -> impl Iterator<Item = &Member> {
    let leaves = |node| record.layout.as_ref().is_some_and(|layout| layout.is_leaving(node));
    record.members.iter().filter(move |member| !leaves(member.id))
}

/// Checks that no rack has more replicas during a plan than at its start or its end.
fn assert_no_rack_gains(
    start: &ClusterRecord,
    now: &ClusterRecord,
    end: &ClusterRecord,
    vnode: VnodeIndex,
) {
    for table in &now.tables {
        let bounds = [start, end].map(|record| per_rack(record, vnode, table));
        for (rack, count) in per_rack(now, vnode, table) {
            let most = bounds.iter().filter_map(|counts| counts.get(&rack)).max();
            assert!(
                Some(&count) <= most,
                "{rack} has {count} replicas of {vnode}, beyond {bounds:?}"
            );
        }
    }
}

fn assert_voters_are_spread(record: &ClusterRecord) {
    let owning = record.members.iter().filter(|member| record.owned_vnodes(member.id) > 0);
    let datacenters: BTreeSet<&str> = owning.map(|it| it.zone.datacenter.as_str()).collect();
    for name in datacenters.iter().filter(|_| datacenters.len() >= 3) {
        let votes = record.voters.iter().filter(|voter| record.datacenter(**voter) == Some(name));
        assert!(2 * votes.count() < record.voters.len(), "{name} has most of {:?}", record.voters);
    }
}

/// Checks that no rack has two replicas more than another one that has a further member. Rows in which tables use all
/// members of a datacenter are left out, because no seat can move there.
fn assert_racks_are_even(record: &ClusterRecord) {
    let mut sizes: BTreeMap<&Zone, usize> = BTreeMap::new();
    staying(record).for_each(|member| *sizes.entry(&member.zone).or_default() += 1);
    let is_near =
        |one: &Zone, other: &Zone| !record.is_separate() || one.datacenter == other.datacenter;
    for (table, vnode) in
        record.tables.iter().flat_map(|it| record.vnodes.all().map(move |vnode| (it, vnode)))
    {
        let counts = per_rack(record, vnode, table);
        for (rack, count) in &counts {
            let near = || sizes.iter().filter(|(other, _)| is_near(rack, other));
            let used =
                record.tables.iter().map(|it| usize::from(it.replicas_in(&rack.datacenter))).max();
            if used >= Some(near().map(|(_, size)| size).sum()) {
                continue;
            }
            for (other, size) in near() {
                let less = counts.get(other).copied().unwrap_or(0);
                assert!(*count <= less + 1 || less == *size, "{}, {vnode}: {counts:?}", table.name);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, max_shrink_iters: 300, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow: .ci/deep scenarios"]
    fn replicas_clients_levels_racks_and_voters_are_right_after_any_changes(
        racks in prop::collection::vec(prop::collection::vec(0_u64..3, 1..7), 1..4),
        is_single in any::<bool>(),
        attempts in prop::collection::vec(attempt(), 1..30),
    ) {
        let mut run = Run::new(if is_single { &racks[..1] } else { &racks });
        attempts.iter().for_each(|attempt| run.attempt(attempt));
        // Staged changes may be impossible, and dead members may have no successors.
        if !run.run_plan(None) {
            run.change(&Change::Cancel);
        }
        let plans = (0..PLANS_MAX).take_while(|_| run.run_plan(None)).count();
        prop_assert!(plans < PLANS_MAX, "plans come to an end");
        if plan(&run.record, &[]).is_ok() {
            assert_racks_are_even(&run.record);
        }
    }
}
