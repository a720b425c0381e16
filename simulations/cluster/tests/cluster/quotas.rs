//! What the nodes do for the quotas of tables (invariant 59).

use std::num::NonZeroU64;
use std::sync::Arc;

use quoit_core::{ConnectionId, Event};
use quoit_protocol::access::{AccessAction, AskAccess};
use quoit_protocol::quota::Exceeded;
use quoit_protocol::rights::{Grant, Rights, Role};
use quoit_protocol::{ChangeTables, ClientRequest, ClientResponse, FailureCode, TableChange};
use quoit_ring::access::AccessChange;
use quoit_ring::{Companion, ConflictPolicy, Epoch, Level, QuotaChange, TableId};

use crate::world::{WEST_AND_EAST, World, delete, node, options, put};

const RATE: QuotaChange = QuotaChange::Rate(NonZeroU64::new(60));
const FULL: [QuotaChange; 2] = [QuotaChange::Bytes(NonZeroU64::new(1)), QuotaChange::Measured(1)];

fn change_of(table: TableId, changes: &[QuotaChange]) -> ChangeTables {
    let change = TableChange::ChangeQuota {
        name: "tenant".to_owned(),
        table,
        changes: changes.to_vec(),
        since: Epoch(0),
    };
    ChangeTables::new(change).within_ms(10_000)
}

/// Creates a table with a quota, and one without.
fn tables(world: &mut World, policy: ConflictPolicy, changes: &[QuotaChange]) -> [TableId; 2] {
    world.form();
    let tables = ["tenant", "other"].map(|name| world.table(name, options(policy)));
    let request = world.send(node(1), change_of(tables[0], changes));
    assert!(matches!(world.wait(request), ClientResponse::Record(_)));
    world.run_ms(1_000);
    tables
}

/// Offers each of these nodes 100 gets a second for each table. Returns how many succeed in a second, once the burst is used up.
fn rates(world: &mut World, tables: [TableId; 2], nodes: u64, key: &str) -> [usize; 2] {
    let mut requests = [Vec::new(), Vec::new()];
    for step in 0..600 {
        for (table, requests) in tables.into_iter().zip(&mut requests) {
            let sent = Vec::from_iter(
                (1..=nodes).map(|id| world.send_get(node(id), table, key, Level::One)),
            );
            requests.extend(sent.into_iter().filter(|_| step >= 200));
        }
        world.run_ms(10);
    }
    requests.map(|requests| requests.into_iter().filter(|it| world.got(*it).is_ok()).count() / 4)
}

#[track_caller]
fn assert_near([limited, other]: [usize; 2], expected: [usize; 2]) {
    assert!(limited.abs_diff(expected[0]) <= 2 && other == expected[1], "{limited} and {other}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_table_gets_its_rate_by_size_and_also_while_a_member_is_down_and_others_get_all() {
    let mut world = World::new(1, 3);
    let tables = tables(&mut world, ConflictPolicy::Latest, &[RATE]);
    world.put(node(1), tables[0], put("large", &"v".repeat(48 << 10))).expect("within the rate");
    assert_near(rates(&mut world, tables, 3, "absent"), [60, 300]);
    assert_near(rates(&mut world, tables, 3, "large"), [15, 300]);
    world.crash(node(3), false);
    assert_near(rates(&mut world, tables, 2, "absent"), [60, 200]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn each_datacenter_has_the_whole_rate() {
    let mut world = World::placed(1, &WEST_AND_EAST, 8, |_| {});
    let tables = tables(&mut world, ConflictPolicy::Latest, &[RATE]);
    assert_near(rates(&mut world, tables, 3, "absent"), [60, 300]);
}

#[test]
fn a_full_table_of_any_policy_refuses_only_its_own_puts() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
        let mut world = World::new(1, 3);
        let [tenant, other] = tables(&mut world, policy, &FULL);
        let refusal = world.put(node(2), tenant, put("k", "v")).expect_err("the table is full");
        assert_eq!((refusal.exceeded(), refusal.unknown), (Some(Exceeded::Bytes), false));
        assert!(world.read(node(2), tenant, "k").is_empty());
        world.put(node(2), tenant, delete("k")).expect("deletions go on");
        world.put(node(2), other, put("k", "v")).expect("it has no quota");
    }
}

/// Creates a table of volumes with a quota. Returns its pieces, and the table itself.
fn volumes(world: &mut World, changes: &[QuotaChange]) -> [TableId; 2] {
    world.form();
    let request = world.send(node(1), creation_of_volumes("tenant"));
    let ClientResponse::Record(answer) = world.wait(request) else { panic!("no table") };
    let table =
        answer.record.expect("the node follows one").table("tenant").expect("it was created").id;
    world.send(node(1), change_of(table, changes));
    world.run_ms(2_000);
    [Companion::Pieces.of(table), table]
}

fn creation_of_volumes(name: &str) -> ChangeTables {
    let (name, options) = (name.to_owned(), options(ConflictPolicy::Register));
    let change =
        TableChange::CreateForVolumes { name, options, datacenters: Vec::new(), since: Epoch(0) };
    ChangeTables::new(change).within_ms(10_000)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn throttled_pieces_do_not_hold_back_the_cuts_of_their_volumes() {
    let mut world = World::new(1, 3);
    let tables = volumes(&mut world, &[RATE]);
    assert_near(rates(&mut world, tables, 3, "absent"), [60, 300]);
}

#[test]
fn a_full_table_of_volumes_takes_data_for_half_a_minute_and_zeros_for_ever() {
    let mut world = World::new(1, 3);
    let [pieces, _] = volumes(&mut world, &FULL);
    let mut refusals = Vec::new();
    for value in ["v", "v", "v", ""] {
        refusals.push(world.put(node(1), pieces, put("k", value)).err().map(|it| it.exceeded()));
        world.run_ms(20_000);
    }
    assert_eq!(refusals, [None, None, Some(Some(Exceeded::Bytes)), None]);
}

#[test]
fn the_administrator_of_a_table_can_neither_raise_its_quota_nor_be_exempt() {
    let mut world = World::new(1, 3);
    let [tenant, _] = tables(&mut world, ConflictPolicy::Latest, &FULL);
    let mut write = world.write(node(1), tenant, put("k", "v"));
    write.head.is_exempt = true;
    let rights = Arc::new(Rights::new(
        "shop",
        &[Grant { role: Role::Admin, tables: vec!["tenant".to_owned()] }],
    ));
    let raise = ClientRequest::from(change_of(tenant, &[QuotaChange::Bytes(None)]));
    for (request, message, code) in
        [(900, raise, FailureCode::Forbidden), (901, write.clone().into(), FailureCode::Overloaded)]
    {
        world.pass_event(
            node(1),
            Event::Client { connection: ConnectionId(1), request, message, rights: rights.clone() },
        );
        assert_eq!(world.written(request).map_err(|it| it.code), Err(code));
    }
    let request = world.send(node(1), write);
    world.written(request).expect("the workers of nodes are exempt");
}

/// Changes the quota of the tables `games-*`. Returns the message of a refusal.
fn limit_prefix(world: &mut World, changes: &[QuotaChange]) -> Result<(), String> {
    let change = AccessChange::Quota { prefix: "games-*".to_owned(), changes: changes.to_vec() };
    let action = AccessAction::Change(Box::new(change));
    let answer = world.ask(node(1), AskAccess { action, deadline_ms: 5_000 });
    world.run_ms(1_000);
    if let ClientResponse::Failure(failure) = answer { Err(failure.message) } else { Ok(()) }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn the_tables_of_a_prefix_share_its_rate() {
    let mut world = World::new(1, 3);
    world.form();
    limit_prefix(&mut world, &[RATE]).expect("all members are upgraded");
    let [a, b, other] = ["games-a", "games-b", "games"]
        .map(|name| world.table(name, options(ConflictPolicy::Latest)));
    assert_near(rates(&mut world, [a, other], 3, "absent"), [60, 300]);
    let together: usize = rates(&mut world, [a, b], 3, "absent").iter().sum();
    assert!(together.abs_diff(60) <= 3, "{together}");
}

#[test]
fn a_full_prefix_closes_its_new_tables_too_until_all_are_dropped() {
    let mut world = World::with(1, 3, |config| config.begins_upgraded = false);
    world.form();
    let create = |world: &mut World, name| world.table(name, options(ConflictPolicy::Latest));
    let first = create(&mut world, "games-a");
    world.set_peer_version(node(3), 8);
    world.run_ms(1_000);
    assert!(limit_prefix(&mut world, &FULL).unwrap_err().contains("n3 runs an older version"));
    world.set_peer_version(node(3), 9);
    world.run_ms(1_000);
    limit_prefix(&mut world, &FULL).expect("all members are upgraded");
    for table in [first, create(&mut world, "games-b")] {
        let refusal = world.put(node(2), table, put("k", "v")).expect_err("the prefix is full");
        assert_eq!(refusal.exceeded(), Some(Exceeded::Bytes));
        assert!(refusal.message.contains("the other tables games-*"), "{refusal:?}");
        world.put(node(2), table, delete("k")).expect("deletions go on");
    }
    let other = create(&mut world, "books");
    world.put(node(2), other, put("k", "v")).expect("it has no quota");
    for name in ["games-a", "games-b"] {
        world.change_tables(node(1), TableChange::Drop { name: name.to_owned() });
    }
    let last = create(&mut world, "games-c");
    world.put(node(2), last, put("k", "v")).expect("the prefix is empty");
}
