//! The configuration that the authority writes for an invited node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::SystemTime;

use quoit_certificates::authority::{
    AUTHORITY_DAYS, Authority, AuthorityError, Invitation, LEAF_DAYS, NODE_CONFIGURATION,
};
use quoit_certificates::credentials::check_credentials;
use quoit_ring::{Member, NodeId, Zone};

use crate::config::Config;

#[test]
fn an_invited_node_has_all_that_it_needs_to_start() {
    let directory = tempfile::tempdir().unwrap();
    let now = SystemTime::now();
    let authority = Authority::create(directory.path(), AUTHORITY_DAYS, now).unwrap();
    let zone = Zone { datacenter: "dc\"1\"".to_owned(), rack: "r4".to_owned() };
    let address = SocketAddr::from(([127, 0, 0, 1], 7_104));
    let invitation = Invitation {
        node: NodeId(4),
        address: address.into(),
        zone: zone.clone(),
        capacity: 2,
        contacts: vec!["db1:7101".parse().unwrap()],
        days: LEAF_DAYS,
    };
    let place = directory.path().join("n4");
    Invitation::check_place(&place).unwrap();
    authority.invite(&place, &invitation, now).unwrap();
    assert!(matches!(Invitation::check_place(&place), Err(AuthorityError::Exists(_))));

    let config = Config::load(&place.join(NODE_CONFIGURATION), &BTreeMap::new()).unwrap();
    assert_eq!(config.cluster.members, [Member { id: NodeId(4), address, zone, capacity: 2 }]);
    assert_eq!(config.cluster.contacts, invitation.contacts);
    assert_eq!(config.cluster.id, authority.cluster());
    let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap();
    check_credentials(config.tls.files().unwrap(), authority.cluster(), NodeId(4), since).unwrap();
}
