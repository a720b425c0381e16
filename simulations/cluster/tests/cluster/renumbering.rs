//! Requests while the configuration numbers of virtual nodes change at random. The owners stay the same, so every
//! request must succeed in the end, and every write must be performed once.

use quoit_core::peer::Decided;
use quoit_ring::layout::Layout;
use quoit_ring::{ClusterRecord, ConflictPolicy, NodeId};

use crate::world::{Put, World, node, options, put};

const KEYS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

/// Passes a version of the record to a node, as if it had been decided.
fn tell(world: &mut World, to: NodeId, record: &ClusterRecord) {
    let from = node(1 + to.0 % 3);
    world.tell(from, to, Box::new(Decided { record: record.clone().into() }));
}

/// Lets all nodes follow the first version with a layout. As in a real cluster, it stages a change and leaves the
/// configuration numbers as they are.
fn change_members_first(world: &mut World, record: &mut ClusterRecord) {
    record.epoch.0 += 1;
    record.layout = Some(Layout::default());
    for to in world.ids() {
        tell(world, to, record);
    }
    world.run_until("all follow the record with a layout", |world| {
        world.ids().iter().all(|id| world.core(*id).epoch() == record.epoch)
    });
}

/// Gives one node the next version of the record, in which some configuration numbers differ. The others hear of it
/// later.
fn disturb(world: &mut World, record: &mut ClusterRecord) {
    record.epoch.0 += 1;
    for number in &mut record.configurations {
        number.0 += u32::from(world.random.below(3) > 0);
    }
    let to = node(1 + world.random.below(3));
    tell(world, to, record);
    let pause_us = world.random.below(3_000);
    world.run_us(pause_us);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn requests_succeed_and_writes_are_performed_once_while_configurations_change() {
    for seed in 0..40 {
        let policy = if seed % 2 == 0 { ConflictPolicy::Siblings } else { ConflictPolicy::Latest };
        let (mut world, table) = World::with_table(seed, 3, options(policy));
        let mut record = world.record(node(1)).clone();
        change_members_first(&mut world, &mut record);
        for key in KEYS {
            let (writer, reader) =
                (node(1 + world.random.below(3)), node(1 + world.random.below(3)));
            let write = || Put { deadline_ms: Some(10_000), ..put(key, key) };
            let request = world.send_put(writer, table, write());
            for _ in 0..world.random.below(4) {
                disturb(&mut world, &mut record);
            }
            let mut written = world.written(request);
            // A node that is still saving the new number begins no write. Clients then ask again.
            if written
                .as_ref()
                .is_err_and(|it| !it.unknown && it.message.contains("does not follow yet"))
            {
                world.run_ms(10);
                written = world.put(writer, table, write());
            }
            assert!(written.is_ok(), "seed {seed}, {key}: {written:?}");
            disturb(&mut world, &mut record);
            assert_eq!(world.read(reader, table, key), [key], "seed {seed}");
        }
        world.run_ms(3_000);
        for key in KEYS {
            for id in world.ids() {
                let stored = world.stored(id, table, key).expect("readable");
                assert!(stored.versions().len() <= 1, "seed {seed}, {key}: {stored:?}");
            }
        }
        let items = world.export(node(2), table, 100).len();
        assert_eq!(items, KEYS.len(), "seed {seed}");
        world.end();
    }
}
