//! The core's part of erasure codes: fragments follow their seats, and each loss of one leaves a mark. The tests play the coder.

use quoit_protocol::members::MembersChange;
use quoit_protocol::{ClientResponse, TableChange};
use quoit_ring::layout::{Change, Mark, Marks, Plan, PlannedMove, Staged, apply};
use quoit_ring::{Code, Companion, ConflictPolicy, NodeId, TableId};
use quoit_storage::store::Durability;

use crate::advice::{problems, until_well};
use crate::closings::{begin, finish, often};
use crate::removals::{accept_losses, begin_joining};
use crate::world::{World, node, options, put};

const CODE: Code = Code::ALL[0];
const KEY: &str = "chunk";

/// Creates a bucket, and gives each seat a fragment under [`KEY`]. Returns the last seat that n1 does not have, with its table and
/// its owner. Only fragments use that seat.
fn with_fragments(world: &mut World) -> (u8, TableId, NodeId) {
    world.form();
    let change = TableChange::CreateOrdered {
        name: "b".to_owned(),
        options: options(ConflictPolicy::Register),
        datacenters: Vec::new(),
        tracking: Vec::new(),
        grace_ms: Some(1_000),
        code: Some(CODE),
        since: world.record(node(1)).epoch,
    };
    world.change_tables(node(1), change);
    world.run_ms(1_000);
    let record = world.record(node(1)).clone();
    let table_of = |seat| Companion::Fragments(seat).of(record.tables[0].id);
    for seat in CODE.seats() {
        world.put(node(1), table_of(seat), put(KEY, "fragment")).expect("all are up");
    }
    let seats = record.seats(world.vnode_of(KEY)).filter(|(_, owner)| *owner != node(1));
    seats.last().map(|(seat, owner)| (seat, table_of(seat), owner)).expect("there are six seats")
}

fn mark(world: &World) -> Option<Mark> {
    world.record(node(1)).marks().get(&world.vnode_of(KEY)).copied()
}

fn ask(world: &mut World, change: MembersChange) -> ClientResponse {
    let answer = world.try_change_members(node(1), change);
    world.run_ms(1_000);
    answer
}

fn wipe(world: &mut World, id: NodeId) -> Marks {
    world.wipe(id);
    world.start(id);
    world.run_ms(20_000);
    assert_eq!(world.distrusted(id), 0, "nobody has to accept the loss");
    world.record(node(1)).marks().clone()
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_wiped_member_counts_as_refilling_until_its_latest_marks_are_cleared() {
    let mut world = World::sized(1, 6, 8, often);
    let (seat, table, owner) = with_fragments(&mut world);
    let earlier = wipe(&mut world, owner);
    assert!(mark(&world).is_some_and(|it| it.has(seat) && it.count() == 1));
    assert!(world.read(node(1), table, KEY).is_empty());
    let later = wipe(&mut world, owner);
    ask(&mut world, MembersChange::Rebuilt(earlier));
    world.restart(owner, true);
    world.run_ms(5_000);
    assert_eq!(world.status(owner).recovering_vnodes, 8);
    assert!(problems(&mut world).contains("rebuilding fragments in 8/8 vnodes"));
    ask(&mut world, MembersChange::Rebuilt(later));
    assert_eq!(world.status(owner).recovering_vnodes, 0);
    until_well(&mut world);
    world.end();
}

#[test]
fn a_marked_seat_does_not_count_for_a_snapshot_and_its_mark_ends_with_the_bucket() {
    let mut world = World::sized(2, 6, 8, often);
    let (_, _, owner) = with_fragments(&mut world);
    wipe(&mut world, owner);
    let (record, vnode) = (world.record(node(1)), world.vnode_of(KEY));
    let lacking =
        |missing| record.lacking_fragments((vnode, CODE), &[record], |seat, _| seat >= missing);
    assert!(lacking(1).is_empty() && lacking(2).contains(&owner));
    let change = TableChange::Drop { name: "b".to_owned() };
    world.try_change_tables(node(1), change);
    assert_eq!((mark(&world), world.record(node(1)).owners[0].len()), (None, 3));
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_fragment_moves_with_its_seat_and_a_dead_source_leaves_a_mark() {
    for is_dead in [false, true] {
        let mut world = World::sized(3, 6, 8, often);
        let (_, table, owner) = with_fragments(&mut world);
        let refused = ask(&mut world, MembersChange::Stage(vec![Staged::Leave(owner)]));
        assert!(format!("{refused:?}").contains("the tables need 6"), "{refused:?}");
        begin_joining(&mut world, 7..=7, "d");
        finish(&mut world, 1, |_| {});
        let owner = world.primaries(table, KEY)[0];
        if is_dead {
            world.wipe(owner);
            world.run_ms(20_000);
        }
        begin(
            &mut world,
            1,
            vec![if is_dead { Staged::Remove(owner) } else { Staged::Leave(owner) }],
        );
        finish(&mut world, 1, |_| {});
        assert_eq!(mark(&world).is_some(), is_dead);
        assert!(is_dead || world.read(node(1), table, KEY) == ["fragment"]);
        world.end();
    }
}

#[test]
fn a_second_datacenter_is_refused() {
    let mut world = World::sized(4, 6, 8, often);
    with_fragments(&mut world);
    let mut member = world.record(node(1)).members[0].clone();
    (member.id, member.zone.datacenter) = (node(7), "far".to_owned());
    let refused = ask(&mut world, MembersChange::Stage(vec![Staged::Join(member)]));
    assert!(format!("{refused:?}").contains("in one datacenter"), "{refused:?}");
}

#[test]
fn a_damaged_fragment_becomes_absent_and_can_be_written_again() {
    for damage in [World::damage, World::damage_value] {
        let mut world = World::sized(5, 6, 8, often);
        let (seat, table, owner) = with_fragments(&mut world);
        world.put(owner, table, put(KEY, &"x".repeat(100_000))).expect("the owner is up");
        damage(&mut world, owner, table, KEY);
        assert!(world.get(node(1), table, KEY).is_err());
        world.run_ms(3_000);
        assert!(mark(&world).is_some_and(|it| it.has(seat)));
        assert!(world.read(node(1), table, KEY).is_empty());
        world.put(node(1), table, put(KEY, "rebuilt")).expect("the key is complete");
        assert_eq!(world.read(node(1), table, KEY), ["rebuilt"]);
    }
}

#[test]
fn a_power_failure_takes_no_fragment() {
    let mut world = World::sized(6, 6, 8, often);
    for id in world.ids() {
        world.crash(id, false);
        world.machine_mut(id).layout.store.durability = Durability::Periodic;
        world.start(id);
    }
    let (_, table, owner) = with_fragments(&mut world);
    world.restart(owner, true);
    world.run_ms(20_000);
    assert_eq!(
        (world.read(node(1), table, KEY), mark(&world)),
        (vec!["fragment".to_owned()], None)
    );
    world.end();
}

#[test]
fn after_a_power_failure_the_replicas_of_a_bucket_count_without_the_others() {
    let mut world = World::sized(6, 6, 8, often);
    for id in world.ids() {
        world.crash(id, false);
        world.machine_mut(id).layout.store.durability = Durability::Periodic;
        world.start(id);
    }
    with_fragments(&mut world);
    let [alone, one, other] = world.primaries(world.record(node(1)).tables[0].id, KEY)[..] else {
        panic!("N is 3")
    };
    [alone, one, other].into_iter().for_each(|id| world.crash(id, true));
    world.start(alone);
    world.run_ms(20_000);
    assert_eq!(world.core(alone).recovering().1, 0, "manifests and chunks are always synced");
}

/// A member that has no seat in the virtual node of [`KEY`].
fn outsider(world: &World) -> NodeId {
    let (record, vnode) = (world.record(node(1)), world.vnode_of(KEY));
    world
        .ids()
        .into_iter()
        .find(|id| !record.has_seat(*id, vnode))
        .expect("there are more members than seats")
}

#[test]
fn the_removal_of_more_than_m_holders_waits_until_the_loss_is_accepted() {
    let mut world = World::sized(7, 9, 1, often);
    let (_, table, owner) = with_fragments(&mut world);
    // These members hold nothing but fragments.
    let lost =
        Vec::from_iter(world.record(node(1)).seats(world.vnode_of(KEY)).skip(3).map(|it| it.1));
    let left = Vec::from_iter((1..=9).filter(|id| !lost.contains(&node(*id))));
    lost.iter().for_each(|id| world.crash(*id, false));
    world.run_ms(20_000);
    begin(&mut world, left[0], lost.into_iter().map(Staged::Remove).collect());
    world.run_ms(30_000);
    assert_eq!(world.primaries(table, KEY), [owner]);
    accept_losses(&mut world, &left);
    finish(&mut world, left[0], |_| {});
}

#[test]
fn a_cancelled_removal_lets_no_seat_move_without_its_fragments() {
    let mut world = World::sized(8, 7, 1, often);
    let (seat, _, owner) = with_fragments(&mut world);
    let (mut record, vnode) = (world.record(node(1)).clone(), world.vnode_of(KEY));
    let (staged, planned) =
        (vec![Staged::Remove(owner)], PlannedMove { vnode, seat, to: outsider(&world) });
    let enter = Change::Enter(vec![(planned, record.configuration(vnode))]);
    for change in [
        Change::Stage(staged.clone()),
        Change::Apply(Plan { staged, moves: vec![planned] }),
        enter,
        Change::Cancel,
    ] {
        record = apply(&record, &change).expect("a valid change");
    }
    assert!(!record.has_moves_in(vnode));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_scrub_deletes_the_fragments_of_a_former_seat() {
    let mut world = World::sized(9, 7, 1, |config| {
        (config.scrub_period_ms, config.leftover_ms) = (60_000, 600_000)
    });
    let (seat, table, owner) = with_fragments(&mut world);
    for seat in [seat, seat - 1] {
        let moves = vec![PlannedMove { vnode: world.vnode_of(KEY), seat, to: outsider(&world) }];
        ask(&mut world, MembersChange::Apply(Plan { staged: Vec::new(), moves }));
        finish(&mut world, 1, |_| {});
    }
    assert_eq!(world.keys(owner, table).len(), 1);
    world.run_ms(120_000);
    assert_eq!(world.keys(owner, table).len(), 0);
    for table in [table, TableId(table.0 - 1)] {
        assert_eq!(world.read(node(1), table, KEY), ["fragment"]);
    }
}
