//! Members that are declared dead: their plans end, whatever the tables are, and they take no write if they come back.

use quoit_core::{CoreConfig, Event};
use quoit_protocol::members::MembersChange;
use quoit_protocol::{AcceptLoss, ClientResponse, TableChange};
use quoit_ring::layout::Staged;
use quoit_ring::{ConflictPolicy, Level, TableId, TableOptions};
use quoit_storage::store::Durability;

use crate::closings::{at_level, begin, finish, often, read, write_keys};
use crate::world::{WEST_AND_EAST, World, member, named, node, options, put, repair_often};

/// Starts a plan with which these members join, and then their nodes.
pub fn begin_joining(world: &mut World, ids: impl Iterator<Item = u64> + Clone, datacenter: &str) {
    begin(world, 1, ids.clone().map(|id| Staged::Join(member(node(id), datacenter))).collect());
    ids.for_each(|id| world.add(node(id), node(1)));
}

pub fn accept_losses(world: &mut World, nodes: &[u64]) {
    for id in nodes {
        world.ask(node(*id), AcceptLoss { vnode: None });
    }
}

fn restart(world: &mut World, id: u64) {
    world.restart(node(id), false);
    world.run_ms(3_000);
}

pub fn single() -> TableOptions {
    TableOptions { replication: 1, ..options(ConflictPolicy::Latest) }
}

/// The nodes of the datacenter with most voters, and those of the other one.
pub fn by_voters(world: &World) -> ([u64; 3], [u64; 3]) {
    let voters = &world.record(node(1)).voters;
    match 2 * voters.iter().filter(|voter| voter.0 <= 3).count() > voters.len() {
        true => ([1, 2, 3], [4, 5, 6]),
        false => ([4, 5, 6], [1, 2, 3]),
    }
}

/// The lease of a restarted replica forbids it to merge the state, and the living replicas are no majority. The replica
/// that lags is the driver in some virtual nodes, and another owner in the others.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_lost_datacenter_is_removed_although_a_replica_lags_in_a_register_table() {
    let (mut world, table) =
        World::placed(3, &WEST_AND_EAST, 8, often).and_table(options(ConflictPolicy::Register));
    let (left, lost) = by_voters(&world);
    world.crash(node(left[2]), false);
    world.run_ms(100);
    let keys = write_keys(&mut world, left[0], table, 40, Level::Quorum);
    lost.into_iter().for_each(|id| world.wipe(node(id)));
    world.start(node(left[2]));
    world.run_ms(20_000);
    begin(&mut world, left[0], lost.map(node).map(Staged::Remove).to_vec());
    finish(&mut world, left[0], |_| {});
    for key in keys {
        let held = left.map(|id| world.stored(node(id), table, key).expect("it is complete"));
        assert!(held.iter().all(|set| set.has_same_pairs(&held[0])), "{key}");
        assert_eq!(world.read(node(left[2]), table, key), ["v"], "{key}");
    }
    world.end();
}

/// A table with N = 1 and 100 keys. n4 has joined, was lost, and is being removed. After a restart, the former owners do not
/// know that n4 had all their keys.
fn with_keys_at_former_owners() -> (World, TableId) {
    let (mut world, table) = World::sized(6, 3, 16, repair_often).and_table(single());
    world.table("wider", options(ConflictPolicy::Latest));
    write_keys(&mut world, 1, table, 100, Level::One);
    begin_joining(&mut world, 4..=4, "d");
    finish(&mut world, 1, |_| {});
    world.run_ms(5_000);
    world.wipe(node(4));
    (1..=3).for_each(|id| restart(&mut world, id));
    begin(&mut world, 1, vec![Staged::Remove(node(4))]);
    world.run_ms(5_000);
    (world, table)
}

fn finish_with_all_keys(mut world: World, table: TableId) {
    accept_losses(&mut world, &[1, 2, 3]);
    finish(&mut world, 1, |_| {});
    for name in (0..100).map(named) {
        assert_eq!(read(&mut world, 1, table, name, Level::One), ["v"], "{name}");
    }
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_former_owner_gets_a_virtual_node_back_from_a_removed_member() {
    let (world, table) = with_keys_at_former_owners();
    finish_with_all_keys(world, table);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_former_owner_keeps_the_only_copy_if_its_move_is_cancelled() {
    let (mut world, table) = with_keys_at_former_owners();
    world.change_members(node(1), MembersChange::Cancel);
    world.run_ms(60_000);
    begin(&mut world, 1, vec![Staged::Remove(node(4))]);
    world.run_ms(5_000);
    finish_with_all_keys(world, table);
}

/// Some virtual nodes have lost their owners in the datacenter that was leaving, and all their other owners are dead.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_datacenter_that_was_leaving_gets_its_seats_back_when_the_other_one_is_lost() {
    let mut world = World::placed(2, &WEST_AND_EAST, 128, repair_often);
    world.form();
    let table = world.table("t", options(ConflictPolicy::Latest));
    let keys = write_keys(&mut world, 1, table, 60, Level::All);
    let (left, lost) = by_voters(&world);
    begin(&mut world, left[0], left.map(node).map(Staged::Leave).to_vec());
    world.run_until("some virtual nodes have lost a datacenter", |world| {
        world.record(node(left[0])).owners.iter().any(|row| row.len() == 3)
    });
    lost.into_iter().for_each(|id| world.wipe(node(id)));
    world.change_members(node(left[0]), MembersChange::Cancel);
    left.into_iter().for_each(|id| restart(&mut world, id));
    world.run_ms(12_000);
    begin(&mut world, left[0], lost.map(node).map(Staged::Remove).to_vec());
    finish(&mut world, left[0], |world| accept_losses(world, &left));
    for key in keys {
        assert_eq!(read(&mut world, left[0], table, key, Level::All), ["v"], "{key}");
    }
}

#[test]
fn an_accepted_loss_survives_a_restart_of_the_learner() {
    let (mut world, _) = with_removed_member();
    accept_losses(&mut world, &[1, 2, 3]);
    assert!(!world.record(node(1)).layout().moves.is_empty());
    (1..=3).for_each(|id| world.crash(node(id), true));
    world.recover_all();
    world.crash(node(4), false);
    finish(&mut world, 1, |_| {});
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn held_writes_reach_the_owners_in_a_table_with_a_number_for_each_datacenter() {
    for write_level in [Level::Quorum, Level::LocalQuorum, Level::EachQuorum, Level::All] {
        let mut world = World::placed(7, &WEST_AND_EAST, 8, |config: &mut CoreConfig| {
            often(config);
            config.hint_bytes_max = 256 << 20;
        });
        world.form();
        let change = TableChange::CreatePlaced {
            name: "t".to_owned(),
            options: TableOptions { sloppy: true, write_level, ..options(ConflictPolicy::Latest) },
            datacenters: vec![("east".to_owned(), 1), ("west".to_owned(), 2)],
        };
        world.change_tables(node(2), change);
        world.run_ms(2_000);
        let table = world.record(node(2)).table("t").expect("it was created").id;
        world.wipe(node(1));
        world.run_ms(1_000);
        let keys = write_keys(&mut world, 2, table, 40, Level::Quorum);
        world.run_ms(5_000);
        let held =
            |world: &World| (2..=6).map(|id| world.core(node(id)).hints_waiting()).sum::<u64>();
        assert!(held(&world) > 0, "fallbacks hold writes for n1");
        begin(&mut world, 2, vec![Staged::Remove(node(1))]);
        finish(&mut world, 2, |_| {});
        world.run_ms(60_000);
        assert_eq!(held(&world), 0, "{write_level}");
        for key in keys {
            assert_eq!(read(&mut world, 2, table, key, Level::All), ["v"], "{key}");
        }
    }
}

/// Four members and a table with N = 1, which holds 40 keys. n4 is down and was removed, and its moves wait for an accepted
/// loss.
pub fn with_removed_member() -> (World, TableId) {
    let (mut world, table) = World::sized(4, 4, 16, often).and_table(single());
    write_keys(&mut world, 1, table, 40, Level::One);
    world.crash(node(4), false);
    world.run_ms(1_000);
    begin(&mut world, 1, vec![Staged::Remove(node(4))]);
    world.run_ms(5_000);
    assert!(world.record(node(1)).running_moves().next().is_some());
    (world, table)
}

#[test]
fn a_removed_member_that_starts_again_does_not_delay_the_recovery_from_a_power_failure() {
    let (mut world, _) = with_removed_member();
    let table = world.table("wider", options(ConflictPolicy::Latest));
    for id in 1..=3 {
        world.machine_mut(node(id)).layout.store.durability = Durability::Periodic;
        restart(&mut world, id);
    }
    world.run_ms(5_000);
    (1..=3).for_each(|id| world.crash(node(id), true));
    (1..=4).for_each(|id| world.start(node(id)));
    world.run_ms(40_000);
    write_keys(&mut world, 1, table, 40, Level::Quorum);
}

#[test]
fn a_removed_member_refuses_to_accept_a_loss() {
    let (mut world, _) = with_removed_member();
    world.wipe(node(4));
    world.start(node(4));
    world.run_ms(5_000);
    let distrusted = world.distrusted(node(4));
    assert!(distrusted > 0);
    let answer = world.ask(node(4), AcceptLoss { vnode: None });
    let ClientResponse::Failure(failure) = answer else { panic!("{answer:?}") };
    assert!(failure.message.contains("was removed"), "{failure:?}");
    world.run_ms(1_000);
    assert_eq!(world.distrusted(node(4)), distrusted);
}

#[test]
fn a_removed_member_that_starts_again_acknowledges_no_write() {
    let (mut world, table) = with_removed_member();
    let mut names = (0..).map(named);
    let name = names.find(|name| world.primaries(table, name) == [node(4)]).expect("n4 has some");
    // The node starts with the record from before its removal, and needs long to save the present one.
    world.machine_mut(node(4)).layout.sync_us = 20_000;
    world.start(node(4));
    let mut requests = Vec::new();
    for _ in 0..400 {
        requests.extend([1, 4].map(|at| world.send_put(node(at), table, put(name, "lost"))));
        world.run_ms(5);
    }
    assert!(requests.into_iter().all(|request| world.written(request).is_err()));
    let problems = world.core(node(4)).problems();
    assert!(problems.iter().any(|it| it.contains("quoit cancel")), "{problems:?}");
    // The operator keeps the member after all.
    world.change_members(node(1), MembersChange::Cancel);
    world.run_ms(2_000);
    assert_eq!(world.core(node(4)).problems(), [""; 0]);
    assert_eq!(read(&mut world, 1, table, name, Level::One), ["v"]);
    world.put(node(1), table, at_level(name, Level::One)).expect("n4 serves again");
    world.end();
}

#[test]
fn a_learner_that_only_gossip_calls_dead_keeps_its_joint_configurations() {
    let (mut world, table) =
        World::sized(1, 3, 8, often).and_table(options(ConflictPolicy::Latest));
    write_keys(&mut world, 1, table, 20, Level::All);
    begin_joining(&mut world, 4..=4, "d");
    (1..=3).for_each(|id| world.pass_event(node(id), Event::SeemsDead { node: node(4) }));
    // With this disk, the joint configurations last for some seconds.
    world.machine_mut(node(4)).layout.sync_us = 400_000;
    finish(&mut world, 1, |_| {});
    assert_eq!(world.core(node(4)).counters().abandoned_moves, 0);
}

#[test]
fn a_node_is_ready_after_ten_seconds_while_the_other_datacenter_is_away() {
    let mut world = World::placed(1, &WEST_AND_EAST, 8, often);
    world.form();
    (4..=6).for_each(|id| world.crash(node(id), false));
    restart(&mut world, 1);
    let is_ready = |world: &mut World| {
        let wall = world.core(node(2)).corrected_wall(at(world));
        let now = quoit_core::Now { wall, ..at(world) };
        world.core_mut(node(1)).not_ready(now).is_empty()
    };
    assert!(!is_ready(&mut world));
    world.run_ms(8_000);
    assert!(is_ready(&mut world));
}

/// The present time of the monotonic clocks.
pub fn at(world: &World) -> quoit_core::Now {
    quoit_core::Now { instant: quoit_core::Instant(world.time_us()), wall: quoit_ring::WallTime(0) }
}

/// Three of five replicas are intact, so they have every state that a majority has accepted.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_dead_member_and_a_wiped_one_need_no_accepted_loss_with_five_replicas() {
    let mut world = World::sized(1, 6, 8, often);
    world.form();
    let table =
        world.table("t", TableOptions { replication: 5, ..options(ConflictPolicy::Register) });
    let keys = write_keys(&mut world, 1, table, 40, Level::Quorum);
    world.wipe(node(5));
    world.wipe(node(6));
    world.start(node(5));
    world.run_ms(5_000);
    assert!(world.core(node(5)).recovering().1 > 0, "n6 may still come back");
    begin(&mut world, 1, vec![Staged::Remove(node(6))]);
    finish(&mut world, 1, |_| {});
    world.run_ms(20_000);
    assert_eq!(world.core(node(5)).recovering().1, 0);
    for key in keys {
        for id in world.primaries(table, key) {
            assert_eq!(
                world.stored(id, table, key).map(|it| it.versions().len()),
                Some(1),
                "{key} at {id}"
            );
        }
    }
    world.end();
}
