//! Changes of a table's N in a running cluster: no acknowledged write is lost, and nothing is left behind.

mod growth;

use quoit_core::CoreConfig;
use quoit_protocol::TableChange;
use quoit_protocol::members::MembersChange;
use quoit_ring::layout::{Stage, Staged};
use quoit_ring::{ConflictPolicy, HybridTime, Level, NodeId, TableId, TableOptions, VnodeIndex};
use quoit_storage::digest::leaves_of;
use quoit_storage::store::Durability;

use crate::closings::{at_level, begin, finish, often, read, write_keys};
use crate::world::{WEST_AND_EAST, World, node, options, put};

const VNODE: VnodeIndex = VnodeIndex(0);
const POLICIES: [ConflictPolicy; 3] =
    [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register];

/// Nothing repairs a replica that has missed a write.
fn without_repair(config: &mut CoreConfig) {
    config.repair_interval_ms = 0;
    config.hint_bytes_max = 0;
    config.leftover_ms = 1_000;
}

fn with_replicas(replication: u8, policy: ConflictPolicy) -> TableOptions {
    TableOptions { replication, ..options(policy) }
}

fn stage(world: &World, at: NodeId) -> Option<Stage> {
    world.record(at).layout.as_ref()?.rescalings.first().map(|it| it.stage)
}

/// Waits until no running node knows of a change of N any more.
fn wait_for_end(world: &mut World) {
    for _ in 0..300 {
        world.run_ms(500);
        if world.ids().into_iter().all(|id| !world.is_running(id) || stage(world, id).is_none()) {
            return;
        }
    }
    panic!("the change does not end: {:?}", world.record(node(1)).layout);
}

/// The owners of the first virtual node.
fn row(world: &World) -> Vec<NodeId> {
    world.record(node(1)).primaries(VNODE, u8::MAX).collect()
}

fn has(world: &mut World, at: NodeId, table: TableId, key: &str) -> bool {
    world.stored(at, table, key).is_some_and(|set| !set.is_empty())
}

/// Checks that exactly the primaries have each key, and that they have equal digests, all in the tables' placements.
fn check_stores(world: &mut World, table: TableId, keys: &[&str]) {
    for key in keys {
        let primaries = world.primaries(table, key);
        for id in world.ids() {
            if world.is_running(id) {
                assert_eq!(has(world, id, table, key), primaries.contains(&id), "{key} at {id}");
            }
        }
    }
    let record = world.record(node(1)).clone();
    for (vnode, id) in
        record.vnodes.all().flat_map(|it| record.members.iter().map(move |member| (it, member.id)))
    {
        let digests = |id: NodeId| world.machine(id).running().first().worker.writer.digests();
        let leaves =
            |id, it| digests(id).leaves(it, leaves_of(record.vnodes, vnode), HybridTime::ZERO);
        for placement in digests(id).placements() {
            let is_held =
                record.placements().contains(&placement) && record.is_primary(id, vnode, placement);
            let first = record.primaries(vnode, placement).next().expect("a row has owners");
            let own = leaves(id, placement);
            let is_right = if is_held {
                own == leaves(first, placement)
            } else {
                own.iter().all(|it| *it == 0)
            };
            assert!(is_right, "the digests of {placement:?} in {vnode} at {id}");
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_table_goes_from_three_replicas_to_five_and_back_beside_other_tables() {
    for (seed, policy) in (1..).zip(POLICIES) {
        let (mut world, table) = World::sized(seed, 6, 4, often).and_table(options(policy));
        let others = [3, 5].map(|n| world.table(&format!("n{n}"), with_replicas(n, policy)));
        let keys = write_keys(&mut world, 1, table, 20, Level::All);
        others.iter().for_each(|other| drop(write_keys(&mut world, 2, *other, 20, Level::All)));
        for replicas in [5_u8, 3] {
            world.rescale(table, replicas);
            while stage(&world, node(1)).is_some() {
                for table in [table, others[0], others[1]] {
                    assert_eq!(read(&mut world, 2, table, keys[0], Level::All), ["v"]);
                }
                world.run_ms(100);
            }
            wait_for_end(&mut world);
            assert_eq!(world.primaries(table, keys[0]).len(), usize::from(replicas));
            [table, others[0], others[1]]
                .into_iter()
                .for_each(|it| check_stores(&mut world, it, &keys));
        }
        world.end();
    }
}

#[test]
fn a_write_during_the_joint_configuration_reaches_the_new_replica() {
    let (mut world, table) =
        World::sized(1, 3, 1, without_repair).and_table(with_replicas(2, ConflictPolicy::Latest));
    world.rescale(table, 3);
    world.run_until("the step begins", |world| {
        world.ids().into_iter().all(|id| world.record(id).is_joint(VNODE))
    });
    // By now the learner has completed its copy.
    world.run_ms(300);
    let (first, learner) = (row(&world)[0], row(&world)[2]);
    assert!(world.record(first).is_joint(VNODE));
    world.put(first, table, at_level("k", Level::All)).expect("all are up");
    wait_for_end(&mut world);
    assert!(has(&mut world, learner, table, "k"));
}

#[test]
fn a_new_replica_counts_only_once_it_has_the_keys() {
    let (mut world, table) =
        World::sized(1, 3, 1, without_repair).and_table(with_replicas(2, ConflictPolicy::Latest));
    world.put(node(1), table, at_level("k", Level::All)).expect("all are up");
    world.rescale(table, 3);
    let learner = row(&world)[2];
    world.run_until("the step begins", |world| world.record(learner).is_joint(VNODE));
    assert_eq!(world.stored(learner, table, "absent"), None, "it cannot know yet");
    assert_eq!(world.core(learner).recovering().1, 0, "it has lost nothing");
    wait_for_end(&mut world);
    check_stores(&mut world, table, &["k"]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_replicas_that_stay_get_what_only_the_others_had() {
    for policy in POLICIES {
        let (mut world, table) =
            World::sized(2, 5, 1, without_repair).and_table(with_replicas(5, policy));
        let row = row(&world);
        row[1..3].iter().for_each(|id| world.isolate(*id));
        world.put(row[4], table, at_level("k", Level::Quorum)).expect("three of five");
        world.recover_all();
        world.run_ms(3_000);
        assert!(!has(&mut world, row[1], table, "k"));
        world.rescale(table, 3);
        wait_for_end(&mut world);
        world.crash(row[0], false);
        world.run_ms(10);
        assert_eq!(read(&mut world, row[1].0, table, "k", Level::Quorum), ["v"], "{policy}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_replica_that_has_lost_the_table_does_not_trust_its_next_placement() {
    let (mut world, table) =
        World::sized(3, 5, 1, often).and_table(options(ConflictPolicy::Latest));
    world.table("pairs", with_replicas(2, ConflictPolicy::Latest));
    world.put(node(1), table, at_level("k", Level::All)).expect("all are up");
    let row = row(&world);
    let is_spare = |id: &NodeId| !row[..3].contains(id) && *id != node(1);
    let late = world.ids().into_iter().rfind(is_spare).expect("two are no replicas");
    world.change_members(node(1), MembersChange::StageReplicas(table, 4.into()));
    world.crash(late, false);
    world.change_members(node(1), MembersChange::Rescale(vec![(table, 4.into())]));
    world.run_ms(3_000);
    // The first owner refills the table of pairs, but cannot refill the other table without the third owner.
    world.wipe(row[0]);
    world.start(row[0]);
    world.run_until("the loss is named", |world| world.record(row[1]).incarnation(row[0]) > 1);
    world.cut(row[0], row[2]);
    world.run_ms(15_000);
    world.start(late);
    world.run_until("the table is apart", |world| {
        world.record(row[0]).temporary_placement().is_some()
    });
    let temporary = world.record(row[0]).temporary_placement().expect("just seen");
    let distrusted = world.machine(row[0]).running().first().worker.reader.distrusted();
    assert!(
        distrusted.iter().any(|(_, it)| it.concerns(temporary) && !it.concerns(2.into())),
        "{distrusted:?}"
    );
    world.recover_all();
    wait_for_end(&mut world);
    check_stores(&mut world, table, &["k"]);
}

#[test]
fn a_learner_that_has_lost_its_disk_refills_its_other_tables_and_then_takes_its_step() {
    let (mut world, table) =
        World::sized(1, 3, 1, often).and_table(with_replicas(2, ConflictPolicy::Latest));
    let other = world.table("other", options(ConflictPolicy::Latest));
    for table in [table, other] {
        world.put(node(1), table, at_level("k", Level::All)).expect("all are up");
    }
    let learner = row(&world)[2];
    // The refill has to catch up with this floor.
    while world.floor(learner, VNODE) == HybridTime::ZERO {
        world.run_ms(10_000);
    }
    world.rescale(table, 3);
    world.run_until("the steps begin", |world| stage(world, node(1)) == Some(Stage::Stepping));
    world.wipe(learner);
    world.start(learner);
    world.run_ms(5_000);
    wait_for_end(&mut world);
    [table, other].into_iter().for_each(|it| check_stores(&mut world, it, &["k"]));
}

#[test]
fn an_older_copy_of_a_disk_is_relabelled_before_it_is_refilled() {
    let (mut world, table) =
        World::sized(4, 3, 2, often).and_table(with_replicas(2, ConflictPolicy::Siblings));
    let keys = write_keys(&mut world, 1, table, 20, Level::All);
    let copy = world.copy(node(2));
    world.rescale(table, 3);
    wait_for_end(&mut world);
    // Pings tell the peers what the disk has held.
    world.run_ms(3_000);
    world.restore(node(2), &copy);
    world.start(node(2));
    world.run_ms(20_000);
    check_stores(&mut world, table, &keys);
    world.end();
}

/// The former placement is left with a `register` table, which needs no refill after a power failure.
#[test]
fn a_key_with_a_former_label_does_not_count_before_its_table() {
    let (mut world, table) =
        World::sized(1, 3, 1, without_repair).and_table(options(ConflictPolicy::Latest));
    world.table("locks", options(ConflictPolicy::Register));
    world.put(node(1), table, at_level("k", Level::All)).expect("all are up");
    world.crash(node(3), false);
    world.machine_mut(node(3)).layout.store.durability = Durability::Periodic;
    world.recover_all();
    world.run_ms(3_000);
    world.rescale(table, 2);
    world.run_until("the table is apart", |world| {
        world.ids().into_iter().any(|id| stage(world, id) == Some(Stage::Separating))
    });
    world.crash(node(3), true);
    world.put(node(1), table, put("k", "new")).expect("two of three");
    let new = world.stored(node(1), table, "k");
    world.start(node(3));
    for _ in 0..5_000 {
        let held = world.stored(node(3), table, "k");
        assert!(held.is_none() || held == new, "{held:?}");
        world.run_us(200);
    }
    wait_for_end(&mut world);
    check_stores(&mut world, table, &["k"]);
}

#[test]
fn no_keys_are_rewritten_while_a_disk_is_nearly_full() {
    let (mut world, table) = World::with_table(1, 4, options(ConflictPolicy::Latest));
    world.core_mut(node(2)).set_free_disk(Some(50));
    world.rescale(table, 4);
    world.run_ms(5_000);
    assert_eq!(stage(&world, node(1)), Some(Stage::Announcing));
    assert!(world.core(node(2)).plan_waits().iter().any(|wait| wait.contains("free")));
    world.core_mut(node(2)).set_free_disk(Some(500));
    wait_for_end(&mut world);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_cancelled_change_is_taken_back() {
    let (mut world, table) =
        World::sized(5, 5, 4, often).and_table(options(ConflictPolicy::Register));
    let keys = write_keys(&mut world, 1, table, 20, Level::All);
    world.rescale(table, 5);
    world.run_until("a step is taken", |world| {
        world.record(node(1)).rescaling().is_some_and(|it| it.taken.contains(&1))
    });
    world.change_members(node(1), MembersChange::Cancel);
    wait_for_end(&mut world);
    assert_eq!(world.primaries(table, keys[0]).len(), 3);
    check_stores(&mut world, table, &keys);
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_dead_member_is_replaced_while_n_changes() {
    let (mut world, table) =
        World::sized(6, 6, 4, often).and_table(options(ConflictPolicy::Register));
    let keys = write_keys(&mut world, 1, table, 20, Level::All);
    world.rescale(table, 5);
    world.run_until("the steps begin", |world| stage(world, node(1)) == Some(Stage::Stepping));
    world.crash(node(4), true);
    world.run_ms(10_000);
    let others = world.ids().into_iter().filter(|id| *id != node(4));
    let waits: Vec<String> = others.flat_map(|id| world.core(id).plan_waits()).collect();
    assert!(waits.iter().any(|wait| wait.contains("for n4")), "{waits:?}");
    begin(&mut world, 1, vec![Staged::Remove(node(4))]);
    finish(&mut world, 1, |_| {});
    wait_for_end(&mut world);
    assert_eq!(world.primaries(table, keys[0]).len(), 5);
    check_stores(&mut world, table, &keys);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_drop_ends_the_change_and_the_next_table_follows() {
    let mut world = World::sized(7, 4, 4, often);
    world.form();
    let [first, second] = ["a", "b"].map(|name| world.table(name, options(ConflictPolicy::Latest)));
    let keys = write_keys(&mut world, 1, second, 20, Level::All);
    world.rescale(first, 4);
    world.rescale(second, 2);
    world.run_until("a step begins", |world| world.record(node(1)).is_joint(VNODE));
    let change = TableChange::Drop { name: "a".to_owned() };
    world.try_change_tables(node(1), change);
    wait_for_end(&mut world);
    check_stores(&mut world, second, &keys);
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn each_datacenter_gets_its_own_number() {
    let mut world = World::placed(8, &WEST_AND_EAST, 4, often);
    world.form();
    let table = world.table("t", with_replicas(2, ConflictPolicy::Register));
    let keys = write_keys(&mut world, 1, table, 20, Level::All);
    let datacenters = vec![("east".to_owned(), 1), ("west".to_owned(), 3)];
    let replicas = quoit_ring::Replicas { most: 3, datacenters };
    world.rescale(table, replicas);
    wait_for_end(&mut world);
    assert_eq!(world.record(node(1)).tables[0].replicas_text(), "east=1,west=3");
    check_stores(&mut world, table, &keys);
    world.end();
}
