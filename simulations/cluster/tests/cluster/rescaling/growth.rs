//! A table whose N nobody chose grows with its cluster, and no other table does.

use quoit_core::handshake::PEER_VERSION;
use quoit_protocol::TableChange;
use quoit_protocol::members::MembersChange;
use quoit_ring::growth::{REPLICAS_UNCHOSEN, ReplicaChoice};
use quoit_ring::layout::Staged;
use quoit_ring::tracking::{FeedOptions, TrackingChange};
use quoit_ring::{ConflictPolicy, Epoch, Level, TableId, TableOptions};

use super::{POLICIES, check_stores, stage, wait_for_end, with_replicas};
use crate::advice::{problems, until_well};
use crate::closings::{begin, often, read, write_keys};
use crate::world::{World, member, node};

fn unchosen(policy: ConflictPolicy) -> TableOptions {
    with_replicas(REPLICAS_UNCHOSEN, policy)
}

/// A cluster of one node that this release has founded.
fn alone() -> World {
    let mut world = World::sized(1, 1, 4, often);
    world.form();
    world
}

/// Lets nodes join, and waits until their moves have ended.
fn join(world: &mut World, ids: &[u64]) {
    let datacenter = world.record(node(1)).members[0].zone.datacenter.clone();
    let joins = ids.iter().map(|id| Staged::Join(member(node(*id), &datacenter)));
    begin(world, 1, joins.collect());
    ids.iter().for_each(|id| world.add(node(*id), node(1)));
    world.run_until("the moves have ended", |world| {
        world.record(node(1)).layout.as_ref().is_some_and(|it| it.are_members_settled())
    });
}

fn grow(world: &mut World) {
    world.run_until("the growth begins", |world| stage(world, node(1)).is_some());
    wait_for_end(world);
}

/// The names of the tables that lack replicas.
fn lacking(world: &World) -> Vec<&str> {
    let record = world.record(node(1));
    record.visible_tables().filter(|it| record.lacks_replicas(it)).map(|it| &*it.name).collect()
}

fn replicas(world: &World, table: TableId) -> u8 {
    world.record(node(1)).table_by_id(table).expect("nobody drops it").replicas_max()
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn tables_of_all_policies_grow_to_two_and_three_replicas_and_no_further() {
    let mut world = alone();
    let tables = POLICIES.map(|policy| world.table(&policy.to_string(), unchosen(policy)));
    let chosen = world.table("chosen", with_replicas(1, ConflictPolicy::Latest));
    let keys = tables.map(|table| write_keys(&mut world, 1, table, 10, Level::Quorum));
    for id in [2, 3] {
        join(&mut world, &[id]);
        assert_eq!(lacking(&world), ["latest", "siblings", "register"]);
        grow(&mut world);
        assert_eq!(tables.map(|table| u64::from(replicas(&world, table))), [id; 3]);
        tables.iter().zip(&keys).for_each(|(table, keys)| check_stores(&mut world, *table, keys));
    }
    join(&mut world, &[4]);
    world.run_ms(5_000);
    assert_eq!((stage(&world, node(1)), lacking(&world)), (None, vec![]));
    assert_eq!([replicas(&world, tables[0]), replicas(&world, chosen)], [3, 1]);
    world.crash(node(1), false);
    for (table, keys) in tables.into_iter().zip(keys) {
        keys.iter()
            .for_each(|key| assert_eq!(read(&mut world, 2, table, key, Level::Quorum), ["v"]));
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn buckets_volumes_and_feeds_grow_with_their_hidden_tables() {
    let mut world = alone();
    let (options, since) = (unchosen(ConflictPolicy::Register), Epoch(0));
    for change in [
        TableChange::CreateTracked {
            name: "feed".to_owned(),
            options: options.clone(),
            datacenters: Vec::new(),
            tracking: vec![TrackingChange::EnableFeed(FeedOptions::default())],
        },
        TableChange::CreateOrdered {
            name: "bucket".to_owned(),
            options: options.clone(),
            datacenters: Vec::new(),
            tracking: Vec::new(),
            grace_ms: Some(3_600_000),
            code: None,
            since,
        },
        TableChange::CreateForVolumes {
            name: "volume".to_owned(),
            options,
            datacenters: Vec::new(),
            since,
        },
    ] {
        world.change_tables(node(1), change);
    }
    join(&mut world, &[2, 3]);
    grow(&mut world);
    let tables = &world.record(node(1)).tables;
    assert!(tables.len() > 6 && tables.iter().all(|it| it.replicas_max() == 3), "{tables:?}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_cancelled_growth_does_not_begin_again_and_the_table_lacks_replicas_until_its_n_is_named() {
    let mut world = alone();
    let table = world.table("t", unchosen(ConflictPolicy::Latest));
    let sloppy = TableOptions { sloppy: true, ..unchosen(ConflictPolicy::Latest) };
    let sloppy = world.table("sloppy", sloppy);
    join(&mut world, &[2, 3]);
    world.run_until("the growth begins", |world| stage(world, node(1)).is_some());
    world.change_members(node(1), MembersChange::Cancel);
    wait_for_end(&mut world);
    world.run_ms(5_000);
    assert_eq!((stage(&world, node(1)), replicas(&world, table)), (None, 1));
    assert_eq!(lacking(&world), ["t", "sloppy"]);
    for table in [table, sloppy] {
        world.change_members(node(1), MembersChange::StageReplicas(table, 1.into()));
    }
    assert_eq!((stage(&world, node(1)), lacking(&world)), (None, vec![]));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_table_that_was_made_beside_an_older_member_stays_and_lacks_replicas_until_its_n_is_named() {
    [2, 3].into_iter().for_each(follow_the_advice_on_an_older_table);
}

fn follow_the_advice_on_an_older_table(named: u8) {
    let mut world = World::sized(1, 2, 4, |config| {
        often(config);
        config.begins_upgraded = false;
    });
    world.form();
    world.set_peer_version(node(2), 8);
    world.run_ms(1_000);
    let table = world.table("t", unchosen(ConflictPolicy::Latest));
    let record = world.record(node(1));
    assert_eq!(
        (record.is_upgraded(), record.tables[0].replica_choice),
        (false, ReplicaChoice::Unknown)
    );
    join(&mut world, &[3]);
    world.run_ms(5_000);
    assert_eq!((stage(&world, node(1)), lacking(&world)), (None, vec!["t"]));
    let advice = problems(&mut world);
    assert!(advice.contains("alter t --n 3`") && advice.contains("alter t --n N`"), "{advice}");

    let alter = |replicas: u8| MembersChange::StageReplicas(table, replicas.into());
    let refusal = format!("{:?}", world.try_change_members(node(1), alter(2)));
    assert!(refusal.contains("n2 runs an older version"), "{refusal}");
    world.set_peer_version(node(2), PEER_VERSION);
    world.run_ms(1_000);
    world.change_members(node(1), alter(named));
    if named == 3 {
        world.change_members(node(1), MembersChange::Rescale(vec![(table, 3.into())]));
        grow(&mut world);
    }
    assert_eq!((replicas(&world, table), lacking(&world)), (named, vec![]));
    until_well(&mut world);
}
