//! The first message of a client: its protocol and its cluster must be those of the node.

use quoit_protocol::{ClientResponse, FailureCode, Hello, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN};
use quoit_ring::{ClusterId, ConflictPolicy};

use crate::world::{World, node, options};

fn hello(version_min: u16, version_max: u16, cluster: Option<ClusterId>) -> Hello {
    Hello { version_min, version_max, cluster, client: "test".to_owned() }
}

#[test]
fn a_client_of_another_protocol_or_cluster_is_refused_with_the_reason() {
    let (mut world, _) = World::with_table(1, 3, options(ConflictPolicy::Latest));
    let (oldest, own, next) = (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION, PROTOCOL_VERSION + 1);
    let mut ask = |hello| world.ask(node(1), hello);
    for (version_min, version_max, agreed) in
        [(own, next, own), (oldest, own, own), (oldest, oldest, oldest), (0, oldest, oldest)]
    {
        let ClientResponse::Welcome(welcome) = ask(hello(version_min, version_max, None)) else {
            panic!("no welcome")
        };
        assert_eq!(welcome.version, agreed, "the newest version that both speak");
    }

    for (version_min, version_max) in [(next, next), (next, u16::MAX), (0, oldest - 1)] {
        let ClientResponse::Failure(failure) = ask(hello(version_min, version_max, None)) else {
            panic!("{version_min} to {version_max} is not spoken here");
        };
        assert_eq!((failure.code, failure.unknown), (FailureCode::Protocol, false));
        let versions =
            format!("protocol {oldest} to {own}, the client {version_min} to {version_max}");
        assert!(failure.message.contains(&versions), "{}", failure.message);
    }

    let ClientResponse::Failure(failure) = ask(hello(own, own, Some(ClusterId(u128::MAX)))) else {
        panic!("a client of another cluster was accepted");
    };
    assert_eq!((failure.code, failure.unknown), (FailureCode::Invalid, false));
    assert!(failure.message.contains("check the contact points"), "{}", failure.message);
}
