//! Connections: opened by way of a contact point, lost, opened again, refused.

use quoit_protocol::snapshot::SnapshotAction;
use quoit_protocol::status::{NodeStatus, ScrubStatus, StorageStatus};

use super::*;

#[test]
fn a_session_connects_to_all_members_that_its_contact_point_names() {
    let mut world = World::new();
    assert_eq!(world.session.next_deadline(), Some(Instant(0)));
    let connect = |link, node: Option<u64>, at| Effect::Connect {
        link: LinkId(link),
        address: address(at),
        node: node.map(NodeId),
    };
    assert_eq!(world.tick(), [connect(1, None, 1)]);
    let hello = Hello {
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION,
        cluster: Some(ClusterId(7)),
        client: "test".into(),
    };
    let effects = world.handle(Event::Opened { link: LinkId(1) });
    assert_eq!(effects, [Effect::Send { link: LinkId(1), request: 1, message: hello.into() }]);
    let response = welcome(1, record(1, 3));
    let effects = world.handle(Event::Received { link: LinkId(1), request: 1, response });
    assert_eq!(
        effects,
        [
            Effect::RecordChanged(Arc::new(record(1, 3))),
            connect(2, Some(2), 2),
            connect(3, Some(3), 3)
        ]
    );
    assert_eq!(world.session.time(), HybridTime(5));
}

#[test]
fn a_write_without_a_connection_waits_until_its_deadline_and_fails() {
    let mut world = World::new();
    world.tick();
    let (id, effects) = world.submit(put(false));
    assert_eq!(effects, []);
    let end = loop {
        let effects = world.next();
        if let Some(Effect::Complete { outcome, .. }) = effects.last() {
            break outcome.clone();
        }
    };
    assert_eq!(world.now, Instant(7 * SECOND), "{id:?}");
    assert!(matches!(end, Err(OperationError::Unreachable { .. })), "{end:?}");
}

#[test]
fn a_session_refuses_a_node_of_another_cluster_at_once() {
    let mut world = World::new();
    world.tick();
    let (id, _) = world.submit(Request::new(AskRecord::default()));
    let (link, request) = (LinkId(1), world.hello(LinkId(1)));
    let other = ClusterRecord { cluster: ClusterId(8), ..record(1, 3) };
    let effects = world.handle(Event::Received { link, request, response: welcome(1, other) });
    let reason = format!("the node belongs to cluster {}, not to {}", ClusterId(8), ClusterId(7));
    let what = format!("at {}: {reason}", address(1));
    let trail = Trail { attempts: 0, entries: vec![TrailEntry { node: None, what }] };
    assert_eq!(
        effects,
        [
            Effect::Close { link, reason },
            Effect::Complete {
                operation: id,
                outcome: Err(OperationError::Unreachable { trail: trail.clone() }),
                service: Service { trail, ..Service::default() },
            }
        ]
    );
}

#[test]
fn a_lost_connection_is_opened_again_after_a_pause() {
    let mut world = World::connected(2);
    assert_eq!(world.lose(LinkId(2)), []);
    let effects = world.next();
    let pause_us = world.now.since_us(Instant(SECOND));
    assert!((50_000..=100_000).contains(&pause_us), "{pause_us}");
    let (address, node) = (address(2), Some(NodeId(2)));
    assert_eq!(effects, [Effect::Connect { link: LinkId(3), address, node }]);
}

#[test]
fn an_answer_that_does_not_fit_its_request_closes_the_connection() {
    let mut world = World::connected(2);
    let (_, first) = world.send(get());
    let effects = world.answer(&first, written());
    let reason = "the node does not follow the protocol: its answer does not belong to the request";
    let [close, again] = <[Effect; 2]>::try_from(effects).expect("two effects");
    assert_eq!(close, Effect::Close { link: first.link, reason: reason.into() });
    assert_ne!(sent(vec![again]).link, first.link);
}

#[test]
fn when_a_member_has_left_its_connection_is_closed_and_its_writes_end_as_unknown() {
    let mut world = World::connected(3);
    let mut writes = BTreeMap::new();
    for _ in 0..3 {
        let (id, effects) = world.submit(put(false));
        writes.insert(sent(effects).link, id);
    }
    let mut effects = Vec::new();
    world.session.adopt(world.now, Arc::new(record(2, 2)), &mut effects);
    let link = LinkId(3);
    assert_eq!(effects[1], Effect::Close { link, reason: "n3 is no member any more".into() });
    let outcome = ended(effects.split_off(2), writes[&link]);
    assert!(matches!(outcome, Err(OperationError::Unknown { .. })), "{outcome:?}");
}

fn status(node: u64) -> NodeStatus {
    NodeStatus {
        node: NodeId(node),
        state: "serving".into(),
        problems: Vec::new(),
        epoch: Epoch(1),
        boot_count: 1,
        uptime_ms: 0,
        version: String::new(),
        members: Vec::new(),
        tables: Vec::new(),
        storage: StorageStatus::default(),
        counters: Vec::new(),
        incarnation: 1,
        replica_vnodes: 0,
        recovering_vnodes: 0,
        hints: Vec::new(),
        scrub: ScrubStatus::default(),
        repair: None,
        activity: None,
        jobs: Vec::new(),
    }
}

#[test]
fn a_status_is_no_answer_to_a_request_for_snapshots() {
    let mut world = World::connected(1);
    let listing = Request::to(
        Some(NodeId(1)),
        quoit_protocol::snapshot::AskSnapshots { action: SnapshotAction::List },
    );
    for (request, is_answered) in [(status_of(1), true), (listing, false)] {
        let (_, effects) = world.submit(request);
        let effects = world.answer(&sent(effects), Box::new(status(1)));
        let is_closed = effects.iter().any(|effect| matches!(effect, Effect::Close { .. }));
        assert_eq!(is_closed, !is_answered, "{effects:?}");
    }
}
