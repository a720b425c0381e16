//! Requests at local levels, in a cluster whose datacenters count separately.

use quoit_ring::LevelError;

use super::*;
use crate::DatacenterError;

/// Nodes 1 and 2 are in dc1, nodes 3 and 4 in dc2. Each datacenter has two replicas of a key.
fn separate_record() -> ClusterRecord {
    let mut record = record(2, 4);
    for member in &mut record.members {
        member.zone.datacenter = if member.id.0 <= 2 { "dc1" } else { "dc2" }.to_owned();
    }
    for table in &mut record.tables {
        table.options.replication = 2;
        table.datacenters = vec![("dc1".to_owned(), 2), ("dc2".to_owned(), 2)];
    }
    record.check().unwrap();
    assert!(record.is_separate());
    record
}

/// A session of a client in this datacenter, which is connected to all four nodes.
fn world(datacenter: Option<&str>, level: Level) -> World {
    let mut world = World::connected(4);
    world.session.record = Some(Arc::new(separate_record()));
    world.session.configuration.datacenter = datacenter.map(str::to_owned);
    world.level = Some(level);
    world
}

fn lose_dc1(world: &mut World) {
    for link in [1, 2] {
        assert_eq!(world.lose(LinkId(link)), []);
    }
}

fn refusal(datacenter: Option<&str>, level: Level) -> OperationError {
    let (id, effects) = world(datacenter, level).submit(get());
    ended(effects, id).unwrap_err()
}

#[test]
fn a_local_level_asks_only_nodes_in_the_datacenter_of_the_client() {
    for level in [Level::LocalOne, Level::LocalQuorum] {
        let mut world = world(Some("dc1"), level);
        let (_, effects) = world.submit(get());
        let asked: BTreeSet<LinkId> = [sent(effects).link, sent(world.next()).link].into();
        assert_eq!(asked, [LinkId(1), LinkId(2)].into());
        assert_eq!(world.next(), [], "both were asked, and no other node may answer");
    }
}

#[test]
fn the_zone_of_a_client_says_its_datacenter_and_the_table_may_have_a_local_level() {
    let mut world = world(None, Level::One);
    let mut record = separate_record();
    record.tables[0].options.write_level = Level::LocalQuorum;
    world.session.record = Some(Arc::new(record));
    world.level = None;
    let (id, effects) = world.submit(put(false));
    let level = Level::LocalQuorum;
    let error = OperationError::Datacenter(DatacenterError::NotSet { level });
    assert_eq!(ended(effects, id), Err(error));
    sent(world.submit(get()).1);
    let zone = Zone { datacenter: "dc2".into(), rack: "elsewhere".into() };
    world.session.configuration.zone = Some(zone);
    for _ in 0..2 {
        assert!(sent(world.submit(put(false)).1).link >= LinkId(3));
    }
}

#[test]
fn a_local_level_needs_a_datacenter_that_the_cluster_has() {
    let level = Level::LocalOne;
    let not_set = OperationError::Datacenter(DatacenterError::NotSet { level });
    assert_eq!(refusal(None, level), not_set);
    assert!(not_set.to_string().starts_with("local-one asks the client's datacenter, which is"));
    let name = "dc3".to_owned();
    let unknown = OperationError::Datacenter(DatacenterError::Unknown { name });
    assert_eq!(refusal(Some("dc3"), level), unknown);
    // Linearizable tables ignore levels, and other levels ask any replicas.
    let mut world = world(None, level);
    let (table, at_least) = (REGISTERS, Seen::default());
    sent(world.submit(Request::new(Get { head: Head::of(table), key: key(), at_least })).1);
    world.level = Some(Level::EachQuorum);
    sent(world.submit(get()).1);
}

#[test]
fn without_a_node_in_its_datacenter_an_operation_waits_for_one() {
    let mut world = world(Some("dc1"), Level::LocalQuorum);
    lose_dc1(&mut world);
    let (_, effects) = world.submit(get());
    assert_eq!(effects, []);
    let [Effect::Connect { link, node: Some(node), .. }] = world.next()[..] else {
        panic!("a node is connected again")
    };
    assert_eq!(sent(world.open(link.0, node.0, 4)).link, link);
}

#[test]
fn an_operation_fails_at_its_deadline_if_its_datacenter_cannot_be_reached() {
    let mut world = world(Some("dc1"), Level::LocalQuorum);
    lose_dc1(&mut world);
    let (id, _) = world.submit(put(true));
    let outcome = loop {
        let mut completed = world.next().into_iter().filter_map(|effect| match effect {
            Effect::Complete { operation, outcome, .. } if operation == id => Some(outcome),
            _ => None,
        });
        if let Some(outcome) = completed.next() {
            break outcome;
        }
    };
    assert_eq!(world.now, Instant(7 * SECOND));
    let name = "dc1".to_owned();
    let error = OperationError::Datacenter(DatacenterError::Unreachable { name });
    assert_eq!(error.to_string(), "no node of datacenter dc1 can be reached");
    assert_eq!(outcome, Err(error));
}

#[test]
fn an_operation_goes_to_another_datacenter_only_if_it_may_and_no_node_of_its_own_is_left() {
    let mut world = world(Some("dc1"), Level::LocalQuorum);
    world.may_leave_datacenter = true;
    let near = sent(world.submit(get()).1);
    assert!(near.link <= LinkId(2));
    world.answer(&near, got(b"v", false));
    lose_dc1(&mut world);
    for _ in 0..2 {
        assert!(sent(world.submit(get()).1).link >= LinkId(3));
    }
}

#[test]
fn an_operation_stays_until_all_nodes_in_its_datacenter_were_tried() {
    let mut world = world(Some("dc1"), Level::LocalQuorum);
    world.may_leave_datacenter = true;
    lose_dc1(&mut world);
    // As after the start of the client.
    for node in [1, 2] {
        world.session.peers.node_mut(NodeId(node)).unwrap().problem = None;
    }
    assert_eq!(world.submit(get()).1, []);
    let connected: Vec<LinkId> = (0..2)
        .map(|_| match world.next()[..] {
            [Effect::Connect { link, .. }] => link,
            _ => panic!("the nodes are connected one after the other"),
        })
        .collect();
    assert_eq!(world.lose(connected[0]), []);
    assert!(sent(world.lose(connected[1])).link >= LinkId(3));
}

#[test]
fn a_level_may_ask_for_as_many_replicas_as_all_datacenters_have() {
    sent(world(None, Level::Exactly(4)).submit(get()).1);
    let error = LevelError::MoreThanReplicas { asked: 5, replication: 4 };
    assert_eq!(refusal(None, Level::Exactly(5)), OperationError::Level(error));
}

#[test]
fn a_local_level_asks_any_node_if_datacenters_count_as_one() {
    let mut world = World::connected(2);
    world.level = Some(Level::LocalQuorum);
    sent(world.submit(get()).1);
    world.session.configuration.datacenter = Some("elsewhere".to_owned());
    sent(world.submit(get()).1);
}

#[test]
fn the_only_datacenter_is_the_local_one() {
    let mut world = world(None, Level::LocalQuorum);
    let mut record = separate_record();
    record.members.iter_mut().for_each(|member| member.zone.datacenter = "dc1".to_owned());
    world.session.record = Some(Arc::new(record));
    let (_, effects) = world.submit(get());
    sent(effects);
}

#[test]
fn a_table_whose_level_asks_for_too_many_replicas_does_not_close_the_others() {
    let mut record = separate_record();
    record.tables[0].options.write_level = Level::Three;
    assert!(record.check().is_err());
    assert_eq!(world(None, Level::One).session.check_record(&record), Ok(()));
}

#[test]
fn a_client_inside_a_node_asks_that_node_first_and_then_another() {
    for own in [1, 2] {
        let mut world = world(Some("dc1"), Level::LocalQuorum);
        world.session.configuration.own_node = Some(NodeId(own));
        assert_eq!(world.send(get()).1.link, LinkId(own));
        assert_eq!(sent(world.next()).link, LinkId(3 - own));
    }
}

#[test]
fn the_own_node_has_no_lead_if_it_is_slow_or_the_table_has_a_limited_rate() {
    for (in_flight, rate, asked) in [(1, 0, 1), (33, 0, 2), (1, 100, 2)] {
        let mut world = world(Some("dc1"), Level::LocalQuorum);
        world.session.configuration.own_node = Some(NodeId(1));
        (0..in_flight)
            .for_each(|_| world.session.peers.node_mut(NodeId(1)).unwrap().on_sent(world.now));
        let record = Arc::make_mut(world.session.record.as_mut().unwrap());
        record.tables[0].quota.rate_max = std::num::NonZeroU64::new(rate);
        assert_eq!(world.send(get()).1.link, LinkId(asked));
    }
}
