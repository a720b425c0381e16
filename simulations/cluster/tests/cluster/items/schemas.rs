//! Changes of the tables that create or replace a schema.

use quoit_protocol::schema::SchemaRefusal;
use quoit_ring::{DefaultTtl, TableAlteration};

use super::*;

#[test]
fn of_two_calls_that_create_a_table_one_succeeds_however_often_both_are_repeated() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3);
        world.form();
        let sent =
            [1, 2].map(|n| world.send(node(n), ChangeTables::new(creation(n)).within_ms(9_000)));
        let are_done = sent.map(|request| matches!(world.wait(request), ClientResponse::Record(_)));
        let (winner, loser) = match are_done {
            [true, false] => (1, 2),
            [false, true] => (2, 1),
            _ => panic!("seed {seed}: {are_done:?}"),
        };
        change_tables(&mut world, node(loser), creation(winner)).expect("it is its own table");
        check_invalid(
            change_tables(&mut world, node(3), creation(loser)),
            SchemaRefusal::Exists.text(),
        );
    }
}

#[test]
fn a_schema_replaces_only_the_version_that_it_names() {
    let mut client = Client::new(1, 3);
    let [first, second] = [5, 6].map(|call| {
        let mut schema = client.schema();
        (schema.settings, schema.changed_by) = (format!("of {call}"), (call, 0));
        client.replacement(schema)
    });
    for at in [1, 2] {
        change_tables(&mut client.world, node(at), first.clone()).expect("a repetition succeeds");
    }
    check_invalid(change_tables(&mut client.world, node(3), second), SchemaRefusal::Changed.text());
    let schema = client.schema();
    assert_eq!(
        (schema.version, &schema.settings[..], schema.is_expiry_pending),
        (1, "of 5", false)
    );
}

#[test]
fn keys_and_limits_of_a_schema_hold_against_all_changes() {
    let mut client = Client::new(1, 3);
    check_invalid(client.change_schema(|it| it.keys = keys("other")), "cannot change");
    check_invalid(client.change_schema(|it| it.settings = "x".repeat(70_000)), "64 KiB");
    let ttl = Some(DefaultTtl::Milliseconds(1_000));
    let alteration = TableAlteration { ttl, ..TableAlteration::default() };
    let alter = TableChange::Alter { name: "t".to_owned(), alteration };
    check_invalid(change_tables(&mut client.world, node(1), alter), "no default time to live");

    // A role allows the change by the table's name, so the id must be that of this name.
    let other = client.world.table("other", options(ConflictPolicy::Register));
    let schema = Box::new(client.schema());
    let misnamed = TableChange::SetSchema {
        name: "other".to_owned(),
        table: client.table,
        schema,
        tracking: Vec::new(),
        since: Epoch(0),
    };
    let failure = change_tables(&mut client.world, node(1), misnamed).expect_err("it is refused");
    assert_eq!(failure.code, FailureCode::UnknownTable);
    assert_eq!(client.world.record(node(1)).table_by_id(other).expect("it exists").schema, None);
}

#[test]
fn a_node_whose_record_is_older_than_the_clients_leaves_the_creation_to_others() {
    let mut client = Client::new(1, 3);
    let mut change = creation(2);
    let TableChange::CreateWithSchema { since, .. } = &mut change else { unreachable!() };
    *since = Epoch(client.world.record(node(1)).epoch.0 + 1);
    let failure = change_tables(&mut client.world, node(1), change).expect_err("it is refused");
    assert_eq!(failure.code, FailureCode::NotServing);
}
