//! Power failures of nodes with the durability `periodic`: `register` tables lose nothing, and keep their promises.

use bytes::Bytes;
use quoit_core::Effect;
use quoit_core::event::StorageRequest;
use quoit_protocol::change::{ChangeId, ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{ClientResponse, WriteId, value_checksum};
use quoit_ring::{ConflictPolicy, NodeId, TableId};
use quoit_storage::store::Durability;

use crate::world::{World, key, node, options, put, repair_often};

const KEY: &str = "k";

/// Three nodes with the durability `periodic`, and a `register` table.
fn world(seed: u64) -> (World, TableId) {
    let (mut world, table) =
        World::with(seed, 3, repair_often).and_table(options(ConflictPolicy::Register));
    for id in world.ids() {
        world.crash(id, false);
        world.machine_mut(id).layout.store.durability = Durability::Periodic;
    }
    world.recover_all();
    world.run_ms(15_000);
    (world, table)
}

/// A change that creates the key. `number` distinguishes it from others.
fn creation(world: &mut World, table: TableId, number: u64) -> ChangeKey {
    let begun = world.get(node(1), table, "another").expect("all are up").time;
    let value = Bytes::from(number.to_string());
    let checksum = value_checksum(world.record(node(1)).token(KEY.as_bytes()), &value);
    ChangeKey {
        head: world.head(node(1), table, KEY.as_bytes()),
        key: key(KEY),
        condition: KeyCondition::Absent,
        action: KeyAction::Put { checksum, value, ttl_ms: None },
        id: ChangeId { write: WriteId(number, 7), begun },
        is_repeated: false,
        is_listed: false,
    }
}

/// Sends a change, and cuts its coordinator off when a majority has promised. Only its own replica accepts the state.
fn accept_at_one_replica(world: &mut World, at: NodeId, change: &ChangeKey) {
    world.seen = Some(Vec::new());
    let request = world.send(at, Box::new(change.clone()));
    world.run_until("the coordinator sends the new state", |world| {
        world.seen.iter().flatten().any(|(_, effect)| {
            matches!(effect, Effect::ToStorage { request: StorageRequest::Accept { .. }, .. })
        })
    });
    world.seen = None;
    world.isolate(at);
    assert!(matches!(world.wait(request), ClientResponse::Failure(_)), "one is no majority");
}

/// Repeats a change, and returns whether it is done.
fn is_done(world: &mut World, at: NodeId, change: &ChangeKey) -> bool {
    match world.ask(at, Box::new(ChangeKey { is_repeated: true, ..change.clone() })) {
        ClientResponse::Changed(changed) => changed.is_done,
        other => panic!("a majority is up: {other:?}"),
    }
}

/// The third replica has promised the ballots of both clients. After its power failure, it reaches only the node with the
/// earlier ballot for a while.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_condition_has_one_winner_although_a_replica_loses_its_power() {
    for seed in 0..4 {
        let (mut world, table) = world(seed);
        let nodes = world.coordinators(table, KEY.as_bytes());
        let [one, two, third] = nodes[..] else { panic!("N is 3") };
        let [first, second] = [1, 2].map(|number| creation(&mut world, table, number));
        accept_at_one_replica(&mut world, one, &first);
        accept_at_one_replica(&mut world, two, &second);
        world.crash(third, true);
        world.recover_all();
        world.isolate(two);
        world.run_ms(20_000);
        assert_eq!(
            world.distrusted(third),
            0,
            "the promises do not keep the replica from counting"
        );
        let has_first_won = is_done(&mut world, one, &first);
        world.recover_all();
        world.run_ms(10_000);
        assert_ne!(has_first_won, is_done(&mut world, two, &second), "seed {seed}");
        world.end();
    }
}

/// The lease of the replica that lags forbids it to merge the state, and no replica trusts its virtual node.
#[test]
fn replicas_that_differ_recover_after_all_have_lost_their_power() {
    let (mut world, table) = world(1);
    world.isolate(node(3));
    world.put(node(1), table, put(KEY, "v")).expect("two are up");
    for id in world.ids() {
        world.crash(id, true);
    }
    world.recover_all();
    world.run_ms(30_000);
    for id in world.ids() {
        assert_eq!(world.distrusted(id), 0, "{id}");
    }
    world.crash(node(1), false);
    assert_eq!(world.read(node(3), table, KEY), ["v"]);
    world.end();
}
