//! Members are found by host names and at contacts, and are recognised by their certificates alone.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use quoit_core::handshake::{Lineage, NamedMember};
use quoit_core::peer::PeerHello;
use quoit_quic::NameResolver;
use quoit_ring::{NodeId, RingKey};

use super::super::*;
use super::world::*;

/// A resolver that knows the name `db` only, and the addresses that it gives for this name.
fn resolver() -> (NameResolver, Arc<Mutex<Vec<SocketAddr>>>) {
    let addresses = Arc::new(Mutex::new(Vec::new()));
    let given = Arc::clone(&addresses);
    let resolver = NameResolver::new(move |name| match given.lock().unwrap().clone() {
        found if name == "db:1" && !found.is_empty() => Ok(found),
        _ => Err(io::Error::other("unknown")),
    });
    (resolver, addresses)
}

/// A node whose certificate has this name, and no id.
fn named(authority: &Authority, name: &str, id: u64) -> Node {
    let names = [format!("{name}.host.{CLUSTER}.quoit"), format!("node.{CLUSTER}.quoit")];
    Node::start(config(authority.issue_until(&names, 2999), id, 0))
}

fn directory_of(members: &[(u64, &str, u64)]) -> Directory {
    let member = |&(id, name, incarnation): &(u64, &str, u64)| {
        (NodeId(id), NamedMember { name: name.parse().unwrap(), incarnation })
    };
    Directory { named: members.iter().map(member).collect(), ..Directory::default() }
}

#[tokio::test]
async fn members_that_have_swapped_their_addresses_are_found_at_one_contact_name() {
    let authority = Authority::new();
    let [one, two, three] = [1, 2, 3].map(|id| Node::start(config(authority.node(id), id, 0)));
    let (resolver, addresses) = resolver();
    *addresses.lock().unwrap() = vec![one.address, two.address, three.address];
    one.transport.set_members(&[(two.id, three.address), (three.id, two.address)]);
    let contacts = vec!["db:1".parse().unwrap()];
    one.transport.set_directory(Directory { contacts, resolver, ..Directory::default() });
    one.until(|stats| stats.peers_connected == 2).await;
    assert_eq!(one.transport.address_of(two.id), Some(two.address));
    for node in [&one, &two, &three] {
        assert_eq!(
            node.transport.stats().refusals,
            [],
            "{}: nobody has to correct anything",
            node.id
        );
    }
}

#[tokio::test]
async fn a_host_name_is_resolved_until_it_leads_to_its_member() {
    let authority = Authority::new();
    let [mut one, two] = [1, 2].map(|id| Node::start(config(authority.node(id), id, 0)));
    let (resolver, addresses) = resolver();
    let hosts = BTreeMap::from([(two.id, "db:1".parse().unwrap())]);
    one.transport.set_members(&[(two.id, ([0, 0, 0, 0], 1).into())]);
    one.transport.set_directory(Directory { hosts, resolver, ..Directory::default() });
    one.until(|_| !one.transport.unresolved().is_empty()).await;
    assert_eq!(one.transport.unresolved(), ["the name db:1 does not resolve (unknown)"]);
    *addresses.lock().unwrap() = vec![two.address];
    assert_eq!(one.next().await, connected(two.id));
    one.until(|_| one.transport.unresolved().is_empty()).await;
}

#[tokio::test]
async fn a_certificate_with_a_name_proves_only_the_id_that_the_record_has_for_it() {
    let authority = Authority::new();
    let (mut one, mut two) = (named(&authority, "a", 1), named(&authority, "b", 2));
    let impostor = named(&authority, "c", 2);
    for node in [&one, &two, &impostor] {
        node.transport.set_directory(directory_of(&[(1, "a", 0), (2, "b", 0)]));
    }
    one.transport.set_members(&[(two.id, impostor.address), (two.id, two.address)]);
    assert_eq!(one.next().await, connected(two.id));
    assert_eq!(one.transport.address_of(two.id), Some(two.address));
    two.dial(&[&one]);
    assert_eq!(two.next().await, connected(one.id));
    impostor.dial(&[&one]);
    let stats = impostor.until(|stats| !stats.refusals.is_empty()).await;
    assert!(stats.refusals[0].reason.contains("has the certificate of node c"), "{stats:?}");
}

#[tokio::test]
async fn a_process_that_was_replaced_and_a_node_of_another_ring_are_refused() {
    let ours = Lineage { ring_key: RingKey(1, 1), incarnation: Some(5) };
    for (theirs, because) in [
        (Lineage { incarnation: Some(4), ..ours }, "another process has taken the place of b"),
        (Lineage { ring_key: RingKey(2, 2), ..ours }, "belongs to another cluster"),
    ] {
        let authority = Authority::new();
        let [one, two] = [1, 2].map(|id| Node::start(config(authority.node(id), id, 0)));
        one.transport.set_directory(directory_of(&[(2, "b", 5)]));
        for (node, lineage) in [(&one, ours), (&two, theirs)] {
            node.transport.set_hello(PeerHello { lineage: Some(lineage), ..node.hello() });
        }
        one.dial(&[&two]);
        two.dial(&[&one]);
        for node in [&one, &two] {
            let stats = node
                .until(|stats| stats.refusals.iter().any(|it| it.reason.contains(because)))
                .await;
            assert_eq!(stats.peers_connected, 0);
        }
    }
}
