//! Tables with a greater N than all others, after members have changed. Former owners get their further seats.

use quoit_protocol::TableChange;
use quoit_ring::{ConflictPolicy, Level, TableOptions};

use crate::closings::{finish, often, write_keys};
use crate::removals::begin_joining;
use crate::world::{World, node, options};

/// A cluster that has grown from three members to `members`. The former owners distrust what they have handed over.
fn grown(members: u64) -> World {
    let mut world = World::sized(5, 3, 16, often);
    world.form();
    let first = world.table("t", options(ConflictPolicy::Latest));
    write_keys(&mut world, 1, first, 100, Level::All);
    begin_joining(&mut world, 4..=members, "d");
    finish(&mut world, 1, |_| {});
    world.run_ms(20_000);
    assert!((1..=3).all(|id| world.distrusted(node(id)) > 0));
    world
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_wider_table_has_all_its_replicas_at_once() {
    let at_one = TableOptions { write_level: Level::One, ..options(ConflictPolicy::Latest) };
    for of_table in [options(ConflictPolicy::Register), at_one] {
        let mut world = grown(5);
        // One former owner hears of the table only after its next start.
        world.crash(node(3), false);
        let options = TableOptions { replication: 5, ..of_table };
        world.try_change_tables(node(1), TableChange::Create { name: "wide".to_owned(), options });
        world.run_ms(1_000);
        let recovering = |world: &World, id| world.core(node(id)).recovering().1;
        assert_eq!([1, 2, 4, 5].map(|id| recovering(&world, id)), [0; 4]);
        world.start(node(3));
        world.run_ms(3_000);
        assert_eq!(recovering(&world, 3), 0);
        let table = world.record(node(1)).table("wide").expect("it was created").id;
        write_keys(&mut world, 4, table, 50, Level::All);
        world.end();
    }
}

/// Earlier versions left former owners in the same state as two nodes that have lost their disks.
#[test]
fn two_of_five_replicas_of_a_register_table_do_not_wait_for_each_other() {
    let mut world = World::with(2, 5, often);
    world.form();
    let table =
        world.table("t", TableOptions { replication: 5, ..options(ConflictPolicy::Register) });
    let keys = write_keys(&mut world, 1, table, 20, Level::Quorum);
    [4, 5].map(node).into_iter().for_each(|id| world.wipe(id));
    world.recover_all();
    world.run_ms(30_000);
    assert_eq!([4, 5].map(|id| world.distrusted(node(id))), [0; 2]);
    [1, 2].map(node).into_iter().for_each(|id| world.crash(id, false));
    world.run_ms(10);
    for key in keys {
        assert_eq!(world.read(node(4), table, key), ["v"], "{key}");
    }
    world.end();
}
