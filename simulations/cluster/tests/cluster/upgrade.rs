//! Clusters with members of the previous release, and with records that earlier releases have decided.

use quoit_core::handshake::{PEER_VERSION, PEER_VERSION_MIN, record_hash};
use quoit_core::peer::Decided;
use quoit_protocol::{ClientResponse, TableChange};
use quoit_ring::{
    ClusterRecord, ConflictPolicy, Epoch, Level, RingKey, Table, TableId, TableOptions, assignment,
};

use crate::world::{Put, World, node, options, put, repair_often};

const TABLE: TableId = TableId(1);

/// Lets the nodes of a new world follow a record of the first release. Its table has more replicas than a row has owners.
fn of_first_release(world: &mut World) -> ClusterRecord {
    let genesis = world.genesis.clone();
    let (cluster, ring_key) = (genesis.cluster, RingKey(1, 2));
    let first = assignment::initial_record(cluster, ring_key, genesis.vnodes, 3, genesis.members);
    let options = TableOptions { replication: 5, ..options(ConflictPolicy::Latest) };
    let tables = vec![Table::new(TABLE, "t", options)];
    let record = ClusterRecord { tables, table_id_next: TableId(2), ..first.expect("valid") };
    for id in world.ids() {
        let from = if id == node(1) { node(2) } else { node(1) };
        world.tell(from, id, Box::new(Decided { record: record.clone().into() }));
    }
    world.run_until("all have a record", |it| it.ids().iter().all(|id| it.core(*id).epoch().0 > 0));
    record
}

#[test]
fn a_record_without_a_layout_is_decided_again_with_one_and_keeps_its_replicas() {
    let mut world = World::with(1, 6, repair_often);
    let old = of_first_release(&mut world);
    world.run_ms(10_000);
    for id in world.ids() {
        let (record, hello) = (world.record(id), world.core(id).hello(([127, 0, 0, 1], 1).into()));
        assert_eq!((record.epoch, record.is_upgraded()), (Epoch(2), false));
        assert_eq!(hello.record_hash, record_hash(record), "it was decided in this form");
        assert!(old.vnodes.all().all(|it| old.primaries(it, 5).eq(record.primaries(it, 5))));
    }
    world.end();
}

#[test]
fn without_voters_such_a_record_is_served_and_has_the_hash_that_older_peers_know() {
    let mut world = World::with(2, 6, repair_often);
    world.ids().into_iter().for_each(|id| world.isolate(id));
    let old = of_first_release(&mut world);
    world.run_ms(3_000);
    world.restart(node(1), false);
    let hello = world.core(node(1)).hello(([127, 0, 0, 1], 1).into());
    assert_eq!((hello.epoch, hello.record_hash), (old.epoch, record_hash(&old)));
    assert!(world.record(node(1)).is_in_shape());
    world.recover_all();
    world.run_ms(5_000);
    let all = Put { level: Some(Level::All), ..put("k", "v") };
    world.put(node(1), TABLE, all).expect("all are up");
    assert_eq!(world.read(node(6), TABLE, "k"), ["v"]);
    world.end();
}

/// Truncates the table, which needs the new protocol. Returns the message of a refusal.
fn truncate(world: &mut World) -> Option<String> {
    let change = TableChange::Truncate { name: "t".to_owned(), since: world.record(node(1)).epoch };
    match world.try_change_tables(node(1), change) {
        ClientResponse::Failure(failure) => Some(failure.message),
        _ => None,
    }
}

#[test]
fn a_founder_of_the_previous_release_keeps_the_gate_closed_until_its_upgrade() {
    let mut world = World::new(1, 3);
    world.set_peer_version(node(3), PEER_VERSION_MIN);
    world.form();
    world.table("t", options(ConflictPolicy::Latest));
    assert!(truncate(&mut world).is_some_and(|it| it.contains("n3 runs an older version")));
    world.set_peer_version(node(3), PEER_VERSION);
    world.isolate(node(3));
    assert!(truncate(&mut world).is_some_and(|it| it.contains("n3 cannot be reached")));
    world.recover_all();
    world.run_ms(1_000);
    assert!(!world.record(node(1)).is_upgraded(), "members can still go back");
    assert_eq!((truncate(&mut world), world.record(node(1)).is_upgraded()), (None, true));
    assert_eq!(world.core(node(1)).hello(([127, 0, 0, 1], 1).into()).version_min, PEER_VERSION);
}

#[test]
fn a_new_cluster_has_all_features_although_a_founder_has_never_run() {
    let mut world = World::new(1, 3);
    world.crash(node(3), false);
    world.run_ms(20_000);
    world.table("t", options(ConflictPolicy::Latest));
    assert_eq!(truncate(&mut world), None);
}
