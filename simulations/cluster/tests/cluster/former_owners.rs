//! Writes that only a former owner of their virtual node has. In a sloppy table, one owner may acknowledge a write
//! although all others are out of reach.

use quoit_ring::{ConflictPolicy, Level, NodeId, TableId, TableOptions};

use crate::membership::{finish, move_seat};
use crate::world::{Put, World, named, node, options, put, values};

/// The replicas of a key: `first`, `second` and `former`. Then `former` loses its seat to n1.
struct Key {
    table: TableId,
    name: &'static str,
    first: NodeId,
    second: NodeId,
    former: NodeId,
}

impl Key {
    /// Writes a value in addition to the present ones.
    fn put(&self, world: &mut World, value: &str, level: Level) {
        let put = Put { level: Some(level), ..put(self.name, value) };
        world.put(self.former, self.table, put).expect("enough replicas are up");
    }

    /// The values that all present owners have together.
    fn read(&self, world: &mut World) -> Vec<String> {
        values(&world.get_at(self.second, self.table, self.name, Level::All).expect("all are up"))
    }

    /// Number of values that a replica has.
    fn count(&self, world: &mut World, id: NodeId) -> Option<usize> {
        world.stored(id, self.table, self.name).map(|set| set.versions().len())
    }
}

/// A cluster in which `former` has acknowledged the value "x" while it was cut off. When it returned, it had lost its
/// seat, and it has given up its data since.
fn with_write_of_former_owner() -> (World, Key) {
    let mut world = World::with(6, 4, |config| config.leftover_ms = 1_000);
    world.form();
    let sloppy = TableOptions { sloppy: true, ..options(ConflictPolicy::Siblings) };
    let (table, learner) = (world.table("t", sloppy), node(1));
    let mut names = (0..).map(named);
    let name = names.find(|name| !world.primaries(table, name).contains(&learner));
    let name = name.expect("each virtual node has three of four members");
    let [first, second, former] = world.primaries(table, name)[..] else { panic!("N is 3") };
    let key = Key { table, name, first, second, former };
    let vnode = world.vnode_of(name);
    move_seat(&mut world, vnode, learner);
    world.run_until("the learner has all data", |world| {
        world.core(learner).counters().copied_vnodes > 0
    });
    world.isolate(former);
    key.put(&mut world, "x", Level::One);
    finish(&mut world);
    world.recover_all();
    world.run_ms(20_000);
    (world, key)
}

/// The client has an acknowledgement, so the value must stay. Without a final exchange, the value is deleted with the
/// other data of the former owner.
#[test]
fn an_acknowledged_write_that_only_a_former_owner_had_is_not_lost() {
    let (mut world, key) = with_write_of_former_owner();
    assert_eq!(key.read(&mut world), ["x"]);
    world.end();
}

/// A version vector claims all earlier dots of an actor. If the member wrote under its former actor again, "y" would
/// claim "x", which the member has forgotten, and so delete it.
#[test]
fn a_member_that_gets_its_seat_back_does_not_delete_what_it_has_forgotten() {
    let (mut world, key) = with_write_of_former_owner();
    // The final exchanges were with two owners. While these are down, nobody can give "x" back.
    let counts = [key.first, key.second, node(1)].map(|id| key.count(&mut world, id));
    assert_eq!(counts, [Some(1), Some(1), Some(0)]);
    world.crash(key.first, false);
    world.crash(key.second, false);
    let vnode = world.vnode_of(key.name);
    move_seat(&mut world, vnode, key.former);
    finish(&mut world);
    world.recover_all();
    world.run_ms(5_000);
    assert_eq!(key.count(&mut world, key.former), Some(0), "it has forgotten the value");
    key.put(&mut world, "y", Level::All);
    assert_eq!(key.read(&mut world), ["x", "y"]);
    world.end();
}
