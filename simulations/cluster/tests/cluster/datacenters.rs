//! Datacenters that count separately: what each level needs, what goes on while they cannot reach each other, and nodes that
//! start or lose their disks meanwhile.

use quoit_core::peer::PeerMessage;
use quoit_core::{CoreConfig, Effect};
use quoit_protocol::{Failure, FailureCode, Seen};
use quoit_ring::{ConflictPolicy, Epoch, Level, NodeId, TableId};
use quoit_storage::version::Version;

use crate::world::{Put, WEST_AND_EAST, World, node, options, put, repair_often, values};

fn world(seed: u64, policy: ConflictPolicy, configure: fn(&mut CoreConfig)) -> (World, TableId) {
    World::placed(seed, &WEST_AND_EAST, 8, configure).and_table(options(policy))
}

fn are_confirmed(world: &World) -> bool {
    world.running_ids().into_iter().all(|id| world.core(id).incarnation().is_some())
}

/// Lets only these nodes run.
fn let_run(world: &mut World, nodes: &[u64]) {
    world.recover_all();
    world.run_until("all nodes know that they have lost nothing", are_confirmed);
    for id in world.ids().into_iter().filter(|id| !nodes.contains(&id.0)) {
        world.crash(id, false);
    }
    world.run_ms(10);
}

fn write(world: &mut World, at: u64, table: TableId, level: Level) -> Result<(), Failure> {
    let put = Put { level: Some(level), ..put("k", "v") };
    world.put(node(at), table, put).map(|_| ())
}

fn read(world: &mut World, at: u64, table: TableId, level: Level) -> Result<Vec<String>, Failure> {
    world.get_at(node(at), table, "k", level).map(|got| values(&got))
}

#[test]
fn all_rows_have_three_owners_in_each_datacenter() {
    let (world, table) = world(1, ConflictPolicy::Latest, |_| {});
    let record = world.record(node(1));
    assert!(record.is_separate() && record.epoch > Epoch(1));
    for name in ["a", "b", "c"] {
        let mut primaries = world.primaries(table, name);
        primaries.sort();
        assert_eq!(primaries, world.ids());
    }
}

#[test]
fn each_level_succeeds_with_exactly_the_replicas_that_it_needs() {
    let (mut world, table) = world(1, ConflictPolicy::Siblings, |_| {});
    write(&mut world, 1, table, Level::All).expect("all are up");
    let cases: [(Level, &[u64], &[u64]); 8] = [
        (Level::LocalOne, &[1], &[]),
        (Level::LocalQuorum, &[1, 2], &[1, 4, 5, 6]),
        (Level::Quorum, &[1, 4, 5, 6], &[1, 2, 3]),
        (Level::EachQuorum, &[1, 2, 4, 5], &[1, 2, 3, 4]),
        (Level::All, &[1, 2, 3, 4, 5, 6], &[1, 2, 3, 4, 5]),
        (Level::One, &[1], &[]),
        (Level::Two, &[1, 4], &[1]),
        (Level::Exactly(3), &[1, 5, 6], &[1, 6]),
    ];
    for (level, enough, too_few) in cases {
        let_run(&mut world, enough);
        write(&mut world, 1, table, level).unwrap_or_else(|it| panic!("{level}: {}", it.message));
        let read = read(&mut world, 1, table, level);
        assert!(read.is_ok_and(|values| !values.is_empty()), "{level}");
        if too_few.is_empty() {
            continue;
        }
        let_run(&mut world, too_few);
        for result in [
            write(&mut world, 1, table, level),
            self::read(&mut world, 1, table, level).map(|_| ()),
        ] {
            let failure = result.expect_err("too few replicas are up");
            assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, false));
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn during_a_cut_local_levels_go_on_and_others_name_the_datacenter() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let (mut world, table) = world(2, policy, repair_often);
        world.cut_datacenters();
        world.run_ms(10);
        for (at, other) in [(1, "east"), (4, "west")] {
            write(&mut world, at, table, Level::LocalQuorum).expect("two near ones acknowledge");
            assert_eq!(read(&mut world, at, table, Level::LocalQuorum).expect("near"), ["v"]);
            let failure =
                write(&mut world, at, table, Level::EachQuorum).expect_err("it is cut off");
            let expected = format!("only 0 of the key's 3 replicas in datacenter {other} can be");
            assert!(failure.message.contains(&expected), "{}", failure.message);
            let failure =
                read(&mut world, at, table, Level::EachQuorum).expect_err("it is cut off");
            let expected = format!("0 of 2 replicas in datacenter {other} answered the read");
            assert!(failure.message.contains(&expected), "{}", failure.message);
            assert!(write(&mut world, at, table, Level::Quorum).is_err());
        }
        world.recover_all();
        world.run_ms(20_000);
        let sets = world.ids().into_iter().map(|id| world.stored(id, table, "k"));
        let sets: Vec<Vec<Version>> =
            sets.map(|set| set.expect("it is readable").versions().to_vec()).collect();
        assert!(sets.iter().all(|set| *set == sets[0]), "exchanges make all equal: {sets:?}");
        world.end();
    }
}

#[test]
fn a_read_at_a_local_level_sends_nothing_to_other_datacenters() {
    let (mut world, table) = world(3, ConflictPolicy::Siblings, |_| {});
    write(&mut world, 1, table, Level::All).expect("all are up");
    world.crash(node(2), false);
    world.run_ms(10);
    for (level, is_far) in
        [(Level::LocalQuorum, false), (Level::LocalOne, false), (Level::Quorum, true)]
    {
        world.seen = Some(Vec::new());
        assert_eq!(read(&mut world, 1, table, level).expect("enough are up"), ["v"]);
        world.run_ms(2_000);
        let sent = world.seen.take().expect("just set").into_iter();
        let asked: Vec<NodeId> = sent
            .filter_map(|(_, effect)| match effect {
                Effect::ToPeer { to, message: PeerMessage::Read(_), .. } => Some(to),
                _ => None,
            })
            .collect();
        assert_eq!(asked.iter().any(|id| id.0 > 3), is_far, "{level}: {asked:?}");
    }
}

#[test]
fn a_session_that_moves_to_another_datacenter_reads_its_own_writes() {
    let (mut world, table) = world(4, ConflictPolicy::Latest, |_| {});
    world.cut_datacenters();
    world.run_ms(10);
    let put = Put { level: Some(Level::LocalQuorum), ..put("k", "own") };
    let written = world.put(node(1), table, put).expect("two near ones acknowledge");
    world.recover_all();
    world.run_ms(10);
    assert!(read(&mut world, 4, table, Level::LocalQuorum).expect("all are up").is_empty());
    let seen = Seen::of_context(&written.context).expect("the context is valid");
    let request = world.send_get_at_least(node(4), table, "k", Level::LocalQuorum, seen);
    let got = world.got(request).expect("others have it");
    assert_eq!((values(&got), got.answered), (vec!["own".to_owned()], 4));
}

#[test]
fn a_register_table_needs_a_majority_of_all_replicas() {
    let (mut world, table) = world(5, ConflictPolicy::Register, |_| {});
    let_run(&mut world, &[1, 2, 3, 4]);
    write(&mut world, 1, table, Level::LocalQuorum).expect("four of six are a majority");
    let_run(&mut world, &[1, 2, 3]);
    let failure = write(&mut world, 1, table, Level::LocalQuorum).expect_err("three are none");
    assert_eq!(failure.code, FailureCode::Unavailable);
}

#[test]
fn a_write_is_forwarded_within_the_datacenter_at_local_levels_only() {
    let mut world = World::placed(6, &["east", "west", "west", "west", "west"], 8, |_| {});
    world.form();
    let table = world.table("t", options(ConflictPolicy::Latest));
    let primaries = world.primaries(table, "k");
    let ids = world.ids();
    let other = ids.iter().find(|id| !primaries.contains(id)).expect("west has four nodes");
    let near = primaries.iter().filter(|id| **id != node(1)).copied();
    near.for_each(|id| world.crash(id, false));
    world.run_ms(10);
    let failure = write(&mut world, other.0, table, Level::LocalOne).expect_err("east is far");
    assert!(failure.message.contains("no primary of the key in datacenter west"), "{failure:?}");
    write(&mut world, other.0, table, Level::One).expect("node 1 coordinates");
}

#[test]
fn a_cluster_over_two_datacenters_starts_again_from_its_configuration() {
    let (mut world, table) = world(7, ConflictPolicy::Latest, |_| {});
    write(&mut world, 1, table, Level::All).expect("all are up");
    world.ids().into_iter().for_each(|id| world.crash(id, true));
    world.recover_all();
    world.run_until("all nodes know that they have lost nothing", are_confirmed);
    assert_eq!(read(&mut world, 6, table, Level::All).expect("all are up"), ["v"]);
}

#[test]
fn a_node_restarts_while_the_other_datacenter_is_cut_off() {
    let (mut world, table) = world(8, ConflictPolicy::Latest, |_| {});
    world.run_ms(3_000);
    world.cut_datacenters();
    world.crash(node(2), true);
    world.crash(node(3), true);
    world.start(node(2));
    world.start(node(3));
    world.run_ms(8_000);
    assert!(!are_confirmed(&world), "far nodes may still answer");
    world.run_until("the nodes of this datacenter are enough", are_confirmed);
    write(&mut world, 2, table, Level::LocalQuorum).expect("all near nodes count");
}

#[test]
fn nodes_whose_disks_were_all_wiped_do_not_count_before_other_datacenters_have_answered() {
    let (mut world, table) = world(9, ConflictPolicy::Latest, repair_often);
    write(&mut world, 1, table, Level::All).expect("all are up");
    world.run_ms(3_000);
    // Most voters are in the other datacenter. Otherwise no record could name the loss.
    let western = world.record(node(1)).voters.iter().filter(|voter| voter.0 <= 3).count();
    let lost = if western > 2 { [4, 5, 6] } else { [1, 2, 3] }.map(node);
    let before = world.core(lost[0]).incarnation();
    world.cut_datacenters();
    lost.into_iter().for_each(|id| world.wipe(id));
    lost.into_iter().for_each(|id| world.start(id));
    world.run_ms(20_000);
    assert!(lost.into_iter().all(|id| world.core(id).incarnation().is_none()));
    world.recover_all();
    world.run_until("the nodes know of their loss", |world| {
        lost.into_iter().all(|id| world.core(id).incarnation() > before)
    });
    // They get all data of the other datacenter. But writes at `local-quorum` may have been on the lost disks only, so an
    // operator has to accept that.
    world.run_ms(20_000);
    assert!(lost.into_iter().all(|id| world.core(id).recovering().1 > 0));
    for id in lost {
        world.accept_loss(id);
    }
    world.run_until("they count again", |world| {
        lost.into_iter().all(|id| world.core(id).recovering().1 == 0)
    });
    let read = read(&mut world, lost[0].0, table, Level::LocalQuorum);
    assert_eq!(read.expect("refilled"), ["v"]);
}

/// A write at the level quorum may be on the lost replica and on far ones only.
#[test]
fn a_refilled_replica_waits_for_another_datacenter() {
    let (mut world, _) = world(10, ConflictPolicy::Latest, repair_often);
    world.run_ms(3_000);
    world.wipe(node(1));
    world.start(node(1));
    world.run_until("a record names the loss", |world| {
        let own = world.core(node(1)).incarnation();
        let record = world.core(node(1)).record();
        own.is_some_and(|own| record.is_some_and(|record| record.incarnation(node(1)) == own))
    });
    world.cut_datacenters();
    world.run_ms(20_000);
    assert!(world.core(node(1)).recovering().1 > 0, "the neighbours alone are not enough");
    world.recover_all();
    world.run_until("it is refilled", |world| world.core(node(1)).recovering().1 == 0);
}

#[test]
fn answers_of_another_datacenter_do_not_count_at_a_local_level() {
    check_read_fails(Level::LocalQuorum, &[1, 4, 5, 6]);
}

#[test]
fn answers_of_one_datacenter_do_not_count_for_another_one_at_each_quorum() {
    check_read_fails(Level::EachQuorum, &[1, 2, 3, 4]);
}

/// Checks that a read through node 1 fails while only these nodes run.
fn check_read_fails(level: Level, nodes: &[u64]) {
    let (mut world, table) = world(11, ConflictPolicy::Latest, |_| {});
    write(&mut world, 1, table, Level::All).expect("all are up");
    let_run(&mut world, nodes);
    assert!(read(&mut world, 1, table, level).is_err());
}
