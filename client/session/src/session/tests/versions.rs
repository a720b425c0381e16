//! Clusters in which some nodes run an older version: a request goes only to nodes that know it.

use quoit_protocol::TableChange;

use super::*;

/// A request that this release has added.
fn new_request() -> Request {
    Request::new(quoit_protocol::kept::AskKeptTables { since: Epoch(1) })
}

/// Lets node n of two answer the hello on link n, with this protocol version.
fn open_with(world: &mut World, node: u64, version: u16) -> Vec<Effect> {
    let link = LinkId(node);
    let request = world.hello(link);
    let ClientResponse::Welcome(mut welcome) = welcome(node, record(1, 2)) else {
        unreachable!("it is a welcome")
    };
    welcome.version = version;
    world.handle(Event::Received { link, request, response: ClientResponse::Welcome(welcome) })
}

#[test]
fn a_request_of_a_newer_protocol_version_waits_for_a_node_that_speaks_it() {
    let mut world = World::new();
    world.tick();
    open_with(&mut world, 1, PROTOCOL_VERSION_MIN);
    let (_, effects) = world.submit(new_request());
    assert_eq!(effects, [], "node 1 would close the connection, and node 2 has not answered yet");
    let sent = sent(open_with(&mut world, 2, PROTOCOL_VERSION));
    assert_eq!(sent.link, LinkId(2));
    assert!(matches!(sent.message, ClientRequest::AskKeptTables(_)));
}

#[test]
fn a_request_that_no_node_knows_is_refused_and_not_sent() {
    for is_second_lost in [false, true] {
        let mut world = World::new();
        world.tick();
        open_with(&mut world, 1, PROTOCOL_VERSION_MIN);
        let (id, effects) = world.submit(new_request());
        assert_eq!(effects, []);
        let effects = match is_second_lost {
            true => world.lose(LinkId(2)),
            false => open_with(&mut world, 2, PROTOCOL_VERSION_MIN),
        };
        let Err(OperationError::Refused { failure, trail }) = ended(effects, id) else {
            panic!("it was not refused")
        };
        assert_eq!((failure.code, failure.unknown), (FailureCode::Protocol, false));
        assert!(failure.message.contains("upgrade them first"), "{}", failure.message);
        assert_eq!(trail.attempts, 0);
    }
}

#[test]
fn a_request_that_its_only_node_does_not_know_fails_and_names_the_node() {
    let mut world = World::new();
    world.tick();
    open_with(&mut world, 1, PROTOCOL_VERSION_MIN);
    let request =
        Request::to(Some(NodeId(1)), quoit_protocol::kept::AskKeptTables { since: Epoch(1) });
    let (id, effects) = world.submit(request);
    let Err(OperationError::Refused { failure, .. }) = ended(effects, id) else {
        panic!("it was not refused")
    };
    assert_eq!(failure.code, FailureCode::Protocol);
    assert!(failure.message.starts_with("n1 runs an older version"), "{}", failure.message);
}

#[test]
fn requests_that_old_nodes_know_are_sent_to_them() {
    let mut world = World::new();
    world.tick();
    open_with(&mut world, 1, PROTOCOL_VERSION_MIN);
    let drop = Request::new(ChangeTables::new(TableChange::Drop { name: "t".into() }));
    for request in [get(), drop] {
        assert_eq!(sent(world.submit(request).1).link, LinkId(1));
    }
}

#[test]
fn a_node_that_speaks_no_common_protocol_is_refused() {
    for version in [PROTOCOL_VERSION_MIN - 1, PROTOCOL_VERSION + 1] {
        let mut world = World::new();
        world.tick();
        let effects = open_with(&mut world, 1, version);
        assert!(matches!(effects[..], [Effect::Close { .. }]), "{effects:?}");
    }
}

#[test]
fn a_plain_write_gets_an_id_only_among_new_nodes_and_if_it_may_be_repeated() {
    for (version, attempts_max, has_id) in [
        (PROTOCOL_VERSION, None, true),
        (PROTOCOL_VERSION, Some(1), false),
        (PROTOCOL_VERSION_MIN, None, false),
    ] {
        let mut world = World::new();
        world.tick();
        open_with(&mut world, 1, PROTOCOL_VERSION);
        open_with(&mut world, 2, version);
        (world.retry.attempts_max, world.session.time_observed_at) = (attempts_max, world.now);
        let (_, sent) = world.send(super::vigil::plain_write(REGISTERS));
        assert_eq!(matches!(sent.message, ClientRequest::ChangeKey(_)), has_id, "{sent:?}");
    }
}

#[test]
fn a_plain_write_is_not_repeated_at_an_older_node_that_connects_later() {
    let mut world = World::new();
    world.tick();
    open_with(&mut world, 1, PROTOCOL_VERSION);
    world.session.time_observed_at = world.now;
    let (id, first) = world.send(super::vigil::plain_write(REGISTERS));
    assert!(matches!(first.message, ClientRequest::ChangeKey(_)), "{first:?}");
    open_with(&mut world, 2, PROTOCOL_VERSION_MIN);
    world.now = world.now.plus_us(SECOND / 2);
    let outcome = ended(world.lose(LinkId(1)), id);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
}
