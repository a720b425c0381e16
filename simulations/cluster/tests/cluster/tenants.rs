//! What the nodes do for several tenants, such as shares of operations.

use std::sync::Arc;

use quoit_core::{ConnectionId, Event};
use quoit_protocol::rights::{Grant, Rights, Role};
use quoit_protocol::transaction::{Step, Transact, Work};
use quoit_protocol::{ChangeTables, ClientRequest, FailureCode, Key, TableChange};
use quoit_ring::ConflictPolicy;
use quoit_ring::tracking::TrackingChange;

use crate::world::{World, named, node, options, put};

#[test]
fn a_refusal_does_not_name_the_table_of_another_tenant_whose_id_was_sent() {
    let mut world = World::new(1, 3);
    world.form();
    let own = world.table("games-scores", options(ConflictPolicy::Register));
    let other = world.table("books-merger", options(ConflictPolicy::Register));
    let grant = Grant { role: Role::Admin, tables: vec!["games-*".to_owned()] };
    let rights = Arc::new(Rights::new("games", &[grant]));
    let change = TableChange::CreateTracked {
        name: "games-copy".to_owned(),
        options: options(ConflictPolicy::Register),
        datacenters: Vec::new(),
        tracking: vec![TrackingChange::Restore { source: other, at: None, call: (1, 1) }],
    };
    let write = ClientRequest::from(world.write(node(1), other, put("k", "v")));
    let key = Key { partition: "k".into(), sort: Default::default() };
    let steps = [own, other].map(|table| Step { table, key: key.clone(), work: Work::get() });
    let transaction = Transact::new(steps.into(), None, None).into();
    for (request, message) in (900..).zip([write, transaction, ChangeTables::new(change).into()]) {
        let rights = Arc::clone(&rights);
        world.pass_event(
            node(1),
            Event::Client { connection: ConnectionId(1), request, message, rights },
        );
        let refusal = world.written(request).expect_err("it has no role there");
        assert_eq!(refusal.code, FailureCode::Forbidden);
        assert!(!refusal.message.contains("books"), "{refusal:?}");
    }
}

#[test]
fn the_connections_of_one_name_leave_a_quarter_of_the_operations() {
    let (mut world, table) = World::with(1, 3, |config| config.operations_max = 64)
        .and_table(options(ConflictPolicy::Latest));
    world.run_ms(100);
    world.set_delay_us(50_000);
    let mut requests = 1_000..;
    let counts = ["greedy", "quiet"].map(|name| {
        for request in requests.by_ref().take(100) {
            let message = world.write(node(1), table, put(named(request as usize), "v")).into();
            let rights = Arc::new(Rights::all(name));
            world.pass_event(
                node(1),
                Event::Client { connection: ConnectionId(request), request, message, rights },
            );
        }
        world.run_ms(5);
        world.core(node(1)).operation_count()
    });
    assert_eq!(counts, [48, 60]);
}
