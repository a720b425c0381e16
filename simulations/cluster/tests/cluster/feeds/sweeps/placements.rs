//! Hidden tables have the replicas of their owner, whatever happens to the members and to N.

use quoit_protocol::members::MembersChange;
use quoit_protocol::{ClientResponse, TableChange};
use quoit_ring::layout::{Stage, Staged};
use quoit_ring::tracking::TrackingChange;
use quoit_ring::{ConflictPolicy, TableId};

use super::{
    Tracked, check_indexes, document, feed, finish_sweeps, index, registers, track, write_documents,
};
use crate::closings::{begin, finish, often};
use crate::removals::begin_joining;
use crate::world::{World, named, node};

/// Checks that exactly the primaries have each key of the table and of its hidden tables.
fn check_replicas(it: &mut Tracked, count: usize) {
    let record = it.world.record(node(1)).clone();
    let owner = record.table_by_id(it.table).expect("it exists");
    for table in owner.with_hidden_tables() {
        let all = it.world.keys_anywhere(table);
        for member in &record.members {
            let mut expected = all.clone();
            expected.retain(|key| {
                let vnode = record.vnodes.vnode_of(record.token(&key.partition));
                assert_eq!(record.replica_count(vnode, owner.placement()), count);
                record.is_primary(member.id, vnode, owner.placement())
            });
            assert_eq!(it.world.keys(member.id, table), expected, "{table:?} at {}", member.id);
        }
    }
}

fn stage(it: &Tracked) -> Option<Stage> {
    it.world.record(node(1)).rescaling().map(|rescaling| rescaling.stage)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn hidden_tables_follow_changes_of_n_also_if_they_come_and_go_meanwhile() {
    let tracking = vec![feed(2), index("a"), index("dropped")];
    let mut it =
        Tracked::in_world(World::sized(1, 5, 4, often), ConflictPolicy::Register, tracking);
    write_documents(&mut it, 20);
    let mut written = 20;
    for (replicas, meanwhile) in
        [(5_u8, index("b")), (2, TrackingChange::DropIndex("dropped".to_owned()))]
    {
        it.world.rescale(it.table, replicas);
        it.world.run_until("a step begins", |world| {
            world.record(node(1)).rescaling().is_some_and(|it| !it.joint.is_empty())
        });
        track(&mut it, node(1), meanwhile);
        while stage(&it).is_some() {
            assert!(written < 200, "the change ends");
            it.world
                .put(node(1), it.table, document(named(written), "new"))
                .expect("all nodes run");
            written += 1;
            it.world.run_ms(700);
        }
        finish_sweeps(&mut it);
        it.world.run_ms(5_000);
        check_replicas(&mut it, replicas.into());
        assert_eq!(check_indexes(&mut it), 2 * written);
        assert_eq!(it.stored_events().len(), written);
    }
    it.world.end();
}

#[test]
fn a_hidden_table_has_no_n_of_its_own_and_is_dropped_with_its_owner() {
    let mut it = Tracked::in_world(
        World::sized(2, 4, 4, often),
        ConflictPolicy::Register,
        vec![feed(1), index("a")],
    );
    write_documents(&mut it, 5);
    let hidden: [TableId; 2] = [it.tracking().log, it.tracking().indexes[0].id];
    let staged = MembersChange::StageReplicas(hidden[0], 4.into());
    assert!(matches!(it.world.try_change_members(node(1), staged), ClientResponse::Failure(_)));
    it.world.rescale(it.table, 4);
    it.world.run_until("a step begins", |world| {
        world.record(node(1)).rescaling().is_some_and(|it| !it.joint.is_empty())
    });
    let change = TableChange::Drop { name: "t".to_owned() };
    it.world.change_tables(node(1), change);
    it.world.end();
    assert_eq!((stage(&it), it.world.record(node(1)).tables.len()), (None, 0));
    for table in hidden {
        let left = it.world.keys_anywhere(table);
        assert!(left.iter().all(|key| it.world.latest_state(table, key).is_empty()));
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn feed_and_index_begin_during_a_plan_and_outlast_a_datacenter() {
    let mut it = registers(World::sized(3, 3, 4, often));
    write_documents(&mut it, 20);
    begin_joining(&mut it.world, 4..=6, "east");
    track(&mut it, node(1), feed(2));
    track(&mut it, node(1), index("a"));
    finish(&mut it.world, 1, |_| {});
    finish_sweeps(&mut it);
    write_documents(&mut it, 30);
    it.world.run_ms(5_000);
    check_replicas(&mut it, 6);
    let before = it.tracking();
    begin(&mut it.world, 1, (4..=6).map(node).map(Staged::Leave).collect());
    finish(&mut it.world, 1, |_| {});
    it.world.run_ms(5_000);
    check_replicas(&mut it, 3);
    assert_eq!((it.tracking(), it.stored_events().len(), check_indexes(&mut it)), (before, 30, 30));
}
