//! Plans that cannot go on: their nodes say what they wait for, and stop saying so when the plan goes on.

use quoit_ring::layout::Staged;
use quoit_ring::{ConflictPolicy, Level, TableOptions};

use crate::closings::{at_level, begin, finish, often, write_keys};
use crate::membership::move_seat;
use crate::removals::{accept_losses, begin_joining, by_voters, with_removed_member};
use crate::world::{WEST_AND_EAST, World, named, node, options};

/// What the nodes that run wait for, a line each.
fn waits(world: &World) -> String {
    let running = world.running_ids().into_iter();
    running.flat_map(|id| world.core(id).plan_waits()).collect::<Vec<_>>().join("\n")
}

/// Waits until the plan has ended, after which nobody waits.
fn check_end(world: &mut World, at: u64) {
    finish(world, at, |_| {});
    world.run_ms(5_000);
    assert_eq!(waits(world), "");
}

#[test]
fn a_plan_that_goes_on_waits_for_nothing() {
    let (mut world, table) =
        World::sized(1, 3, 16, often).and_table(options(ConflictPolicy::Register));
    write_keys(&mut world, 1, table, 50, Level::All);
    begin_joining(&mut world, 4..=5, "d");
    finish(&mut world, 1, |world| assert_eq!(waits(world), ""));
}

#[test]
fn a_move_of_a_register_table_names_a_third_owner_that_is_down() {
    let (mut world, table) = World::with(1, 4, often).and_table(options(ConflictPolicy::Register));
    let (row, learner) = (world.primaries(table, named(0)), world.outsiders(table, named(0))[0]);
    let third = row[..2].iter().copied().find(|id| *id != node(1)).expect("two differ");
    world.crash(third, false);
    let vnode = world.vnode_of(named(0));
    move_seat(&mut world, vnode, learner);
    world.run_ms(5_000);
    assert!(
        waits(&world).starts_with(&format!("the plan waits for {third}, ")),
        "{}",
        waits(&world)
    );
    world.start(third);
    check_end(&mut world, 1);
}

#[test]
fn a_learner_asks_for_an_accepted_loss_and_offers_to_keep_a_removed_member_that_is_back() {
    let (mut world, _) = with_removed_member();
    assert!(
        waits(&world).contains("`quoit repair accept-loss --node n1 --all`"),
        "{}",
        waits(&world)
    );
    assert!(!waits(&world).contains("cancel"));
    world.start(node(4));
    world.run_ms(2_000);
    assert!(waits(&world).contains("n4 was removed, but is running again"), "{}", waits(&world));
    accept_losses(&mut world, &[1, 2, 3]);
    check_end(&mut world, 1);
}

/// The owner cannot be refilled, because most of the other replicas are lost.
#[test]
fn the_removal_of_a_lost_datacenter_names_an_owner_that_has_lost_data() {
    let (mut world, table) =
        World::placed(3, &WEST_AND_EAST, 8, often).and_table(options(ConflictPolicy::Latest));
    let (left, lost) = by_voters(&world);
    write_keys(&mut world, 1, table, 40, Level::All);
    lost.into_iter().for_each(|id| world.wipe(node(id)));
    world.give_up(node(left[2]), table, named(0));
    world.run_ms(3_000);
    begin(&mut world, left[0], lost.map(node).map(Staged::Remove).to_vec());
    world.run_ms(10_000);
    let advice = format!("`quoit repair accept-loss --node n{} --all`", left[2]);
    assert!(waits(&world).contains(&advice), "{}", waits(&world));
    accept_losses(&mut world, &left[2..]);
    check_end(&mut world, left[0]);
}

/// A damaged key is rebuilt from all other replicas, which is impossible before the plan has ended.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_damaged_key_delays_the_removal_of_dead_members_only_until_the_loss_is_accepted() {
    for datacenters in [&["d"; 4][..], &WEST_AND_EAST] {
        for damaged in 0..2 {
            let (mut world, table) =
                World::placed(3, datacenters, 8, often).and_table(options(ConflictPolicy::Latest));
            let (left, lost) = match datacenters.len() {
                4 => ([1, 2, 3], vec![4]),
                _ => (by_voters(&world).0, by_voters(&world).1.to_vec()),
            };
            let keys = write_keys(&mut world, 1, table, 20, Level::All);
            let is_of_lost = |key: &&str| world.primaries(table, key).contains(&node(lost[0]));
            let key = keys.into_iter().find(is_of_lost).expect("it has most keys");
            let mut living = world.primaries(table, key);
            living.retain(|id| !lost.contains(&id.0));
            lost.iter().for_each(|id| world.wipe(node(*id)));
            world.damage(living[damaged], table, key);
            // The damage is found when the key is next written.
            world
                .put(living[1 - damaged], table, at_level(key, Level::One))
                .expect("one is enough");
            world.run_ms(3_000);
            begin(
                &mut world,
                left[0],
                lost.iter().copied().map(node).map(Staged::Remove).collect(),
            );
            world.run_ms(20_000);
            assert!(waits(&world).contains("to go on with what is left"), "{}", waits(&world));
            accept_losses(&mut world, &left);
            check_end(&mut world, left[0]);
            assert_eq!(world.read(node(left[0]), table, key), ["v"]);
        }
    }
}

/// The owner cannot tell to which placement an unreadable key belongs, and names it in each comparison of its range.
#[test]
fn a_damaged_key_does_not_delay_a_move_that_leaves_its_table_in_place() {
    let (mut world, table) = World::with(1, 4, often).and_table(options(ConflictPolicy::Register));
    let alone =
        world.table("alone", TableOptions { replication: 1, ..options(ConflictPolicy::Latest) });
    let (holder, learner) = (world.primaries(alone, "k")[0], world.outsiders(table, "k")[0]);
    let vnode = world.vnode_of("k");
    let other = (0..).map(named).find(|it| world.vnode_of(it) == vnode).expect("keys are spread");
    for table in [table, alone] {
        for key in ["k", other] {
            world.put(holder, table, at_level(key, Level::All)).expect("all are up");
        }
        world.misplace(holder, table, "k", other);
    }
    // After a write over the damage, the digest of the leaf differs from that of the other replicas.
    world.put(holder, table, at_level("k", Level::Quorum)).expect("two are intact");
    move_seat(&mut world, vnode, learner);
    check_end(&mut world, 1);
}

#[test]
fn a_learner_says_that_its_disk_is_full_or_that_it_cannot_reach_the_voters() {
    let (mut world, _) = World::sized(1, 3, 8, often).and_table(options(ConflictPolicy::Latest));
    begin_joining(&mut world, 4..=4, "d");
    world.core_mut(node(4)).set_free_disk(Some(50));
    world.run_ms(3_000);
    assert!(waits(&world).starts_with("the plan waits for disk space"), "{}", waits(&world));
    world.isolate(node(4));
    world.core_mut(node(4)).set_free_disk(Some(500));
    world.run_ms(1_000);
    assert!(waits(&world).starts_with("the plan waits for a majority"), "{}", waits(&world));
    world.recover_all();
    check_end(&mut world, 1);
}

#[test]
fn the_status_names_both_addresses_of_two_nodes_with_one_id() {
    let mut world = World::with(1, 3, |_| {});
    world.form();
    let address = |port| std::net::SocketAddr::from(([127, 0, 0, 1], port));
    let (running, refused) = (address(7_002), address(7_009));
    let twin = quoit_core::handshake::Twin { node: node(2), running, refused };
    world.core_mut(node(1)).set_twins(vec![twin]);
    let status = world.status(node(1));
    let problems = status.problems.join("; ");
    assert!(problems.contains(":7002") && problems.contains(":7009"), "{problems}");
}
