//! Changes of tables that wait at one node share a version of the cluster record.

use quoit_core::Effect;
use quoit_core::peer::PeerMessage;
use quoit_protocol::{ChangeTables, ClientResponse, FailureCode, TableChange};
use quoit_ring::tracking::{FeedId, Phase, TrackingChange};
use quoit_ring::{ConflictPolicy, Epoch, Level, NodeId, TableAlteration, TableOptions};

use crate::feeds::feed;
use crate::record::{Decided, create, drop_table};
use crate::world::{World, node, options, put};

fn formed(seed: u64) -> World {
    let mut world = World::new(seed, 3);
    world.form();
    world.run_ms(2_000);
    world
}

fn request(change: TableChange) -> ChangeTables {
    ChangeTables::new(change).within_ms(20_000)
}

/// Sends all changes at once. Returns the code of each refusal, and the number of versions that the changes have taken.
fn at_once(
    world: &mut World,
    changes: impl IntoIterator<Item = (NodeId, ChangeTables)>,
) -> (Vec<Option<FailureCode>>, u64) {
    let before = world.core(node(1)).epoch();
    let requests = Vec::from_iter(changes.into_iter().map(|(at, change)| world.send(at, change)));
    let mut last = before;
    let refusals = Vec::from_iter(requests.into_iter().map(|request| match world.wait(request) {
        ClientResponse::Record(answer) => {
            last = last.max(answer.record.expect("the node has one").epoch);
            None
        }
        ClientResponse::Failure(failure) if !failure.unknown => Some(failure.code),
        other => panic!("{other:?}"),
    }));
    world.run_until("all follow", |world| {
        world.ids().iter().all(|id| world.core(*id).epoch() >= last)
    });
    (refusals, last.0 - before.0)
}

fn at_first(changes: impl IntoIterator<Item = ChangeTables>) -> Vec<(NodeId, ChangeTables)> {
    changes.into_iter().map(|change| (node(1), change)).collect()
}

fn names(world: &World) -> Vec<&str> {
    world.record(node(1)).visible_tables().map(|table| table.name.as_str()).collect()
}

#[test]
fn fifty_creations_at_one_node_take_two_versions_and_so_do_their_drops() {
    let mut world = formed(1);
    let creations = at_first((0..50).map(|at| create(&format!("t{at}"))));
    assert_eq!(at_once(&mut world, creations), (vec![None; 50], 2));
    assert_eq!(names(&world).len(), 50);
    let drops = at_first((0..50).map(|at| drop_table(&format!("t{at}"))));
    assert_eq!(at_once(&mut world, drops), (vec![None; 50], 2));
    assert!(names(&world).is_empty());
    world.end();
}

#[test]
fn creations_at_three_nodes_take_one_version_for_each_node() {
    for seed in 0..10 {
        let mut world = formed(seed);
        world.seen = Some(Vec::new());
        // Two nodes get each name, as after a repetition by the client.
        let creations = (0..48).map(|at| (node(1 + at % 3), create(&format!("t{}", at / 2))));
        let (refusals, versions) = at_once(&mut world, creations);
        assert_eq!((refusals, names(&world).len()), (vec![None; 48], 24));
        assert!(versions <= 3, "seed {seed}: {versions} versions");
        Decided::default().look(&mut world);
    }
}

#[test]
fn a_refused_change_does_not_hold_up_the_others() {
    let mut world = formed(1);
    let too_wide = TableOptions { replication: 4, ..TableOptions::default() };
    let impossible = request(TableChange::Create { name: "b".to_owned(), options: too_wide });
    let changes = at_first([create("a"), impossible, drop_table("absent"), create("c")]);
    let refusals = vec![None, Some(FailureCode::Invalid), Some(FailureCode::UnknownTable), None];
    assert_eq!(at_once(&mut world, changes), (refusals, 1));
    assert_eq!(names(&world), ["a", "c"]);
}

#[test]
fn the_changes_of_one_table_keep_their_order_and_have_a_version_each() {
    let mut world = formed(1);
    let old = world.table("t", options(ConflictPolicy::Latest));
    let alter = |level| {
        let alteration = TableAlteration { write_level: Some(level), ..Default::default() };
        request(TableChange::Alter { name: "t".to_owned(), alteration })
    };
    let changes = at_first([alter(Level::One), alter(Level::All), create("a")]);
    assert_eq!(at_once(&mut world, changes), (vec![None; 3], 2));
    assert_eq!(world.record(node(1)).tables[0].options.write_level, Level::All);
    let changes = at_first([drop_table("t"), create("t"), create("b")]);
    assert_eq!(at_once(&mut world, changes), (vec![None; 3], 2));
    assert_eq!(names(&world), ["a", "b", "t"]);
    assert!(world.record(node(1)).is_dropped(old));
}

#[test]
fn the_feeds_of_tables_that_share_a_version_begin_in_it_and_have_their_own_logs() {
    let mut world = formed(1);
    let tracked = |name: &str| {
        request(TableChange::CreateTracked {
            name: name.to_owned(),
            options: options(ConflictPolicy::Register),
            datacenters: Vec::new(),
            tracking: vec![feed(1)],
        })
    };
    let epoch = world.core(node(1)).epoch().0 + 1;
    assert_eq!(at_once(&mut world, at_first(["a", "b"].map(tracked))), (vec![None; 2], 1));
    let record = world.record(node(2)).clone();
    assert_eq!((record.check(), record.tables.len()), (Ok(()), 4));
    for table in record.visible_tables() {
        let feed = table.feed().expect("it was asked for");
        assert_eq!((feed.id, feed.first, feed.phase), (FeedId(epoch), Epoch(epoch), Phase::Active));
        world.put(node(2), table.id, put("k", &table.name)).expect("all nodes are up");
    }
    for table in record.visible_tables() {
        assert_eq!(world.read(node(3), table.id, "k"), [table.name.as_str()]);
    }
    world.end();
}

#[test]
fn a_feed_that_is_turned_on_off_and_on_at_once_has_a_new_id() {
    let mut world = formed(1);
    let ordered = TableChange::CreateOrdered {
        name: "extension".to_owned(),
        options: options(ConflictPolicy::Register),
        datacenters: Vec::new(),
        tracking: Vec::new(),
        grace_ms: None,
        code: None,
        since: Epoch(0),
    };
    world.table_by("extension", ordered);
    world.table("t", options(ConflictPolicy::Register));
    // The feed cannot leave its first phase without all replicas.
    world.isolate(node(3));
    let track = |change| {
        request(TableChange::Track {
            name: "t".to_owned(),
            tracking: vec![change],
            since: Epoch(0),
        })
    };
    let before = world.core(node(1)).epoch().0;
    let changes = [feed(1), TrackingChange::DisableFeed, feed(1)];
    let requests = changes.map(|change| world.send(node(1), track(change)));
    let ids = requests.map(|request| {
        let ClientResponse::Record(answer) = world.wait(request) else { panic!("it is valid") };
        let record = answer.record.expect("the node has one");
        record.table("t").and_then(|table| table.feed()).map(|feed| feed.id.0 - before)
    });
    assert_eq!(ids, [Some(1), None, Some(3)]);
}

#[test]
fn changes_with_an_unknown_outcome_are_made_once_when_they_are_repeated() {
    let mut world = formed(1);
    let before = world.record(node(1)).clone();
    let changes =
        || ["a", "b", "c"].map(|name| ChangeTables { deadline_ms: 1_000, ..create(name) });
    world.seen = Some(Vec::new());
    let requests = changes().map(|change| world.send(node(1), change));
    world.run_until("a voter has accepted", |world| {
        let is_vote = |(by, effect): &(NodeId, Effect)| {
            *by != node(1)
                && matches!(effect, Effect::ToPeer { message: PeerMessage::Accepted(_), .. })
        };
        world.seen.iter().flatten().any(is_vote)
    });
    world.isolate(node(1));
    for request in requests {
        let ClientResponse::Failure(failure) = world.wait(request) else { panic!("it is cut off") };
        assert!(failure.unknown, "{failure:?}");
    }
    let repeated = ["c", "b", "a"].map(|name| world.send(node(2), create(name)));
    for request in repeated {
        assert!(matches!(world.wait(request), ClientResponse::Record(_)));
    }
    world.recover_all();
    world.run_ms(5_000);
    assert_eq!(names(&world), ["a", "b", "c"], "the order of the first attempt");
    assert_eq!(world.core(node(1)).epoch().0, before.epoch.0 + 1);
}
