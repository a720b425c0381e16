//! What the nodes do for several tenants: shares of operations, and the versions that their rules need.

use std::sync::Arc;

use quoit_core::handshake::PEER_VERSION;
use quoit_core::{ConnectionId, Event};
use quoit_protocol::ClientResponse;
use quoit_protocol::access::{AccessAction, AskAccess};
use quoit_protocol::rights::{Grant, Rights, Role};
use quoit_ring::ConflictPolicy;
use quoit_ring::access::AccessChange;

use crate::world::{World, named, node, options, put};

/// Grants a role for these tables. Returns the message of a refusal.
fn grant(world: &mut World, tables: &str) -> Result<(), String> {
    let grant = Grant { role: Role::Admin, tables: vec![tables.to_owned()] };
    let action = AccessAction::Change(Box::new(AccessChange::Grant {
        name: "shop".to_owned(),
        grant,
        adds: false,
    }));
    match world.ask(node(1), AskAccess { action, deadline_ms: 5_000 }) {
        ClientResponse::Failure(failure) => Err(failure.message),
        _ => Ok(()),
    }
}

fn new_cluster() -> World {
    World::with(1, 3, |config| config.first_version = PEER_VERSION)
}

#[test]
fn a_new_cluster_has_all_features_although_a_founder_has_never_run() {
    let mut world = new_cluster();
    world.crash(node(3), false);
    world.run_ms(20_000);
    assert_eq!(grant(&mut world, "shop-*"), Ok(()));
}

#[test]
fn a_cluster_with_an_older_founder_waits_for_its_upgrade() {
    let mut world = new_cluster();
    world.set_peer_version(node(3), 7);
    world.form();
    assert!(grant(&mut world, "shop-*").unwrap_err().contains("n3 runs an older version"));
    assert_eq!((grant(&mut world, "carts"), world.record(node(1)).version()), (Ok(()), 7));
    world.set_peer_version(node(3), 8);
    world.run_ms(1_000);
    assert_eq!((grant(&mut world, "shop-*"), world.record(node(1)).version()), (Ok(()), 8));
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
