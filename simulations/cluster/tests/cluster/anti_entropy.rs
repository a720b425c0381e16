//! Anti-entropy: replicas become equal without reads, whatever one of them has missed.

use bytes::{Bytes, BytesMut};
use quoit_core::peer::{
    CompareNodes, CompareRoots, ListChanges, PeerMessage, Push, Reconcile, Refusal, RepairHead,
    RootsCompared,
};
use quoit_core::{CoreConfig, Effect, Event};
use quoit_protocol::{AskRepair, ClientResponse};
use quoit_ring::{
    ConflictPolicy, HybridTime, Level, NodeId, Placement, TableId, TableOptions, VnodeIndex,
};
use quoit_storage::layout::vnode_range;

use crate::world::{POLICIES, Put, World, delete, named, node, options, put, repair_often};

fn world(seed: u64, policy: ConflictPolicy) -> (World, TableId) {
    World::with(seed, 3, repair_often).and_table(options(policy))
}

fn quorum(key: &'static str, value: &str) -> Put {
    Put { level: Some(Level::Quorum), ..put(key, value) }
}

/// Whether all nodes hold the same set for each key.
fn are_equal(world: &mut World, table: TableId, keys: &[&str]) -> bool {
    keys.iter().all(|key| {
        let held = world.stored(node(1), table, key);
        [2, 3].iter().all(|other| world.stored(node(*other), table, key) == held)
    })
}

fn expect_equal(world: &mut World, table: TableId, keys: &[&str]) {
    for _ in 0..30 {
        if are_equal(world, table, keys) {
            return;
        }
        world.run_ms(1_000);
    }
    panic!("the replicas do not become equal");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_replica_that_was_away_gets_what_it_missed_without_a_read() {
    for policy in POLICIES {
        let (mut world, table) = world(1, policy);
        let keys: Vec<_> = (0..300).map(named).collect();
        for key in &keys[..200] {
            world.put(node(1), table, quorum(key, "before")).expect("all are up");
        }
        world.crash(node(3), true);
        for key in &keys[100..] {
            world.put(node(1), table, quorum(key, "meanwhile")).expect("two are up");
        }
        world
            .put(node(2), table, Put { level: Some(Level::Quorum), ..delete(keys[5]) })
            .expect("two are up");
        world.recover_all();
        expect_equal(&mut world, table, &keys);
        let counters = [1, 2, 3].map(|id| world.core(node(id)).counters());
        assert_eq!(counters.iter().map(|it| it.reads).sum::<u64>(), 0);
        assert_eq!(counters.iter().map(|it| it.malformed + it.failed_exchanges).sum::<u64>(), 0);
        world.end();
    }
}

#[test]
fn both_sides_of_an_exchange_get_what_they_lack() {
    for policy in POLICIES {
        let (mut world, table) = world(2, policy);
        let keys: Vec<_> = (0..60).map(named).collect();
        // Every node accepts writes that no other node gets.
        for id in [1, 2, 3] {
            world.isolate(node(id));
        }
        for (at, key) in keys.iter().enumerate() {
            let one = Put { level: Some(Level::One), ..put(key, "alone") };
            world.put(node(1 + at as u64 % 3), table, one).expect("itself is up");
        }
        world.recover_all();
        expect_equal(&mut world, table, &keys);
        for key in &keys {
            assert!(world.stored(node(2), table, key).is_some_and(|set| !set.is_empty()), "{key}");
        }
        world.end();
    }
}

#[test]
fn exchanges_transfer_out_of_line_values_with_their_sets() {
    let (mut world, table) = world(3, ConflictPolicy::Siblings);
    let keys: Vec<_> = (0..5).map(named).collect();
    world.isolate(node(3));
    for key in &keys {
        world.put(node(1), table, quorum(key, &"long ".repeat(60_000))).expect("two are up");
    }
    world.recover_all();
    expect_equal(&mut world, table, &keys);
    for key in &keys {
        let got = world.get_at(node(3), table, key, Level::One).expect("it has all");
        assert_eq!(got.siblings[0].value.len(), 300_000);
    }
    world.end();
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn replicas_become_equal_despite_crashes_and_writes_during_exchanges() {
    for seed in 10..20 {
        let (mut world, table) = world(seed, POLICIES[seed as usize % 2]);
        let keys: Vec<_> = (0..120).map(named).collect();
        world.isolate(node(3));
        for key in &keys {
            world.put(node(1), table, quorum(key, "a value")).expect("two are up");
        }
        world.recover_all();
        for round in 0..20 {
            world.run_ms(300);
            let key = keys[world.random.below(120) as usize];
            let at = node(1 + round % 3);
            let _ = world.put(at, table, quorum(key, "meanwhile"));
            match world.random.below(4) {
                0 => {
                    let victim = node(1 + world.random.below(3));
                    world.crash(victim, true);
                    world.recover_all();
                }
                1 => world.reconnect(node(1), node(3)),
                _ => {}
            }
        }
        expect_equal(&mut world, table, &keys);
        world.end();
    }
}

#[test]
fn an_exchange_rebuilds_a_damaged_key_without_a_read() {
    let (mut world, table) = world(4, ConflictPolicy::Latest);
    let keys: Vec<_> = (0..20).map(named).collect();
    for key in &keys {
        world
            .put(node(1), table, Put { level: Some(Level::All), ..put(key, "v") })
            .expect("all are up");
    }
    // The leaf differs for another reason too. An exchange does not find damage in equal leaves; the scrub does.
    world.damage(node(2), table, keys[7]);
    let _ = world.put(node(1), table, Put { level: Some(Level::All), ..put(keys[7], "w") });
    expect_equal(&mut world, table, &keys);
    world.end();
}

/// Size of all messages of exchanges since the previous call.
fn exchanged(world: &mut World) -> usize {
    let bytes = |effect: &Effect| match effect {
        Effect::ToPeer { request, message, .. } if (146..=153).contains(&message.kind()) => {
            let mut frame = BytesMut::new();
            message.put(*request, &mut frame);
            frame.len()
        }
        _ => 0,
    };
    let seen = world.seen.replace(Vec::new()).unwrap_or_default();
    seen.iter().map(|(_, effect)| bytes(effect)).sum()
}

fn exchanges(world: &World) -> u64 {
    world.ids().into_iter().map(|id| world.core(id).counters().exchanges).sum()
}

/// Size of the messages of one exchange between two nodes with 1,024 virtual nodes.
fn bytes_of_one_exchange(world: &mut World) -> usize {
    exchanged(world);
    let before = exchanges(world);
    world.run_until("an exchange", |world| exchanges(world) > before);
    exchanged(world)
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn an_exchange_of_nearly_equal_replicas_sends_few_bytes() {
    fn seldom(config: &mut CoreConfig) {
        config.repair_interval_ms = if config.node == NodeId(1) { 20_000 } else { 0 };
    }
    let two = TableOptions { replication: 2, ..options(ConflictPolicy::Latest) };
    let (mut world, table) = World::sized(5, 2, 1_024, seldom).and_table(two);
    world.seen = Some(Vec::new());
    let bytes = bytes_of_one_exchange(&mut world);
    eprintln!("{bytes} bytes of equal replicas");
    assert!(bytes < 32 << 10, "of equal replicas");

    // As many keys as one of the 2^16 leaves has if there are ten million keys. An exchange looks only at the keys of
    // leaves that differ, so the others are not needed here.
    let ring_key = world.record(node(1)).ring_key;
    let in_leaf = |number: &usize| ring_key.token(format!("key {number}").as_bytes()).0 >> 48 == 77;
    let keys: Vec<_> = (0..10_000_000).filter(in_leaf).map(named).collect();
    assert!(keys.len() > 100);
    for key in &keys {
        let all = Put { level: Some(Level::All), ..put(key, &"v".repeat(1_000)) };
        world.put(node(1), table, all).expect("both are up");
    }
    world.isolate(node(2));
    let one = Put { level: Some(Level::One), ..put(keys[50], &"w".repeat(1_000)) };
    world.put(node(1), table, one).expect("itself is up");
    world.recover_all();
    let bytes = bytes_of_one_exchange(&mut world);
    eprintln!("{bytes} bytes for one key of {} in its leaf", keys.len());
    assert!(bytes < 64 << 10, "{bytes} bytes for one key among {}", keys.len());
    assert_eq!(world.stored(node(2), table, keys[50]), world.stored(node(1), table, keys[50]));
    assert!(bytes_of_one_exchange(&mut world) < 32 << 10, "of equal replicas");
    world.disconnected.clear();
}

/// Sends a peer's message to node 1. Returns the answers, and the reasons for which connections were closed.
fn ask(world: &mut World, message: impl Into<PeerMessage>) -> (Vec<PeerMessage>, Vec<String>) {
    world.disconnected.clear();
    let answers = world.answers_to_peer(node(1), message, 100);
    let closed = std::mem::take(&mut world.disconnected);
    (answers, closed.into_iter().map(|(.., reason)| reason).collect())
}

#[test]
fn an_invalid_exchange_request_is_refused_and_counted_and_closes_the_connection() {
    fn never(_: &mut CoreConfig) {}
    let (mut world, table) = World::with(6, 5, never).and_table(options(ConflictPolicy::Latest));
    let record = world.record(node(1)).clone();
    let head = RepairHead {
        epoch: record.epoch,
        placement: Placement::new(3),
        time: HybridTime::ZERO,
        deadline_ms: 1_000,
        configuration: Some(record.configurations[0]),
    };
    let is_shared = |vnode: &VnodeIndex| {
        record.is_primary(node(1), *vnode, 3) && record.is_primary(node(2), *vnode, 3)
    };
    let shared = record.vnodes.all().find(is_shared).expect("some");
    let foreign = record.vnodes.all().find(|vnode| !is_shared(vnode)).expect("some");
    let (from, to) = vnode_range(record.vnodes, shared);
    let floor = HybridTime::ZERO;
    let roots = |vnodes: Vec<VnodeIndex>, count| CompareRoots {
        head,
        first: 0,
        roots: vec![(floor, 0); count],
        vnodes: vnodes.into_iter().map(|vnode| (vnode, record.configurations[0])).collect(),
        giving_up: Vec::new(),
    };
    let nodes = |vnode, depth, nodes| CompareNodes { head, vnode, floor, depth, nodes };
    let items = Vec::new();
    let reconcile = Reconcile {
        head,
        vnode: shared,
        floor,
        from,
        to,
        items,
        bytes_max: 1_000,
        is_refill: None,
        parts: Vec::new(),
        newest: None,
    };
    let changes = |vnode, leaves| ListChanges { head, vnode, floor, leaves, bytes_max: 1_000 };
    let row = |key: &[u8], set: &[u8]| {
        (Bytes::copy_from_slice(key), (Bytes::copy_from_slice(set), Vec::new()))
    };
    let push = |vnode, rows| Push { head, vnode, authority: None, rows };
    let key_of = |vnode: VnodeIndex| {
        let in_it = |name: &String| record.vnodes.vnode_of(record.token(name.as_bytes())) == vnode;
        let name = (0..).map(|number| format!("k{number}")).find(in_it).expect("endless");
        world.stored_key(node(1), table, &name)
    };
    let (here, there) = (key_of(shared), key_of(foreign));
    let bad: Vec<PeerMessage> = vec![
        roots(vec![shared], 9).into(),
        roots(vec![VnodeIndex(8)], 1).into(),
        roots(vec![shared; 300], 300).into(),
        nodes(VnodeIndex(8), 0, vec![(0, 0)]).into(),
        nodes(shared, 0, vec![(1, 0)]).into(),
        nodes(shared, 200, vec![(1, 0)]).into(),
        nodes(shared, 13, vec![(0, 0); 1_025]).into(),
        changes(VnodeIndex(8), vec![0]).into(),
        changes(shared, vec![1, 0]).into(),
        changes(shared, vec![70_000]).into(),
        Reconcile { vnode: VnodeIndex(8), ..reconcile.clone() }.into(),
        Reconcile { from: Bytes::from_static(&[255; 8]), ..reconcile.clone() }.into(),
        Reconcile {
            to: Some(Bytes::from_static(&[255; 9])),
            from: Bytes::new(),
            ..reconcile.clone()
        }
        .into(),
        Reconcile { items: vec![1; 5_000], ..reconcile.clone() }.into(),
        push(VnodeIndex(8), Vec::new()).into(),
        push(shared, vec![row(there.bytes(), b"")]).into(),
        push(shared, vec![row(here.bytes(), b"no set")]).into(),
        push(shared, vec![row(b"no key", b"")]).into(),
        push(shared, vec![row(here.bytes(), b""); 5_000]).into(),
    ];
    let count = bad.len() as u64;
    for message in bad {
        let text = format!("{message:?}");
        let (answers, closed) = ask(&mut world, message);
        assert!(answers.is_empty(), "{text} was answered: {answers:?}");
        assert_eq!(closed.len(), 1, "{text}");
    }
    assert_eq!(world.core(node(1)).counters().malformed, count);
    assert!(world.stored(node(1), table, "somewhere").is_some_and(|set| set.is_empty()));

    // A peer with a record of an earlier release names no virtual nodes, and has done nothing wrong.
    let (answers, closed) = ask(&mut world, roots(Vec::new(), 1));
    let [PeerMessage::RootsCompared(RootsCompared { result, .. })] = &answers[..] else {
        panic!("{answers:?}")
    };
    assert_eq!(result, &Err(Refusal::WrongConfiguration));
    assert!(closed.is_empty());
    // A valid request is served.
    let (answers, closed) = ask(&mut world, reconcile);
    assert!(
        matches!(&answers[..], [PeerMessage::Reconciled(it)] if it.result.is_ok()),
        "{answers:?}"
    );
    assert!(closed.is_empty());
}

#[test]
fn the_first_leaf_of_a_virtual_node_is_compared_too() {
    let (mut world, table) = world(7, ConflictPolicy::Latest);
    let ring_key = world.record(node(1)).ring_key;
    // There are eight virtual nodes with 2^13 leaves each.
    let is_first =
        |number: &usize| ring_key.token(format!("key {number}").as_bytes()).0 >> 48 & 0x1fff == 0;
    let key = (0..).find(is_first).map(named).expect("endless");
    world.isolate(node(3));
    world.put(node(1), table, quorum(key, "v")).expect("two are up");
    world.recover_all();
    expect_equal(&mut world, table, &[key]);
    world.end();
}

#[test]
fn frequent_requests_for_one_virtual_node_do_not_postpone_the_regular_exchanges() {
    let (mut world, table) = world(4, ConflictPolicy::Latest);
    world.isolate(node(3));
    let keys: Vec<_> = (0..40).map(named).collect();
    for key in &keys {
        world.put(node(1), table, quorum(key, "meanwhile")).expect("two are up");
    }
    let ask_all = |world: &mut World| {
        for id in world.ids() {
            let vnode = Some(VnodeIndex(0));
            world.ask(id, AskRepair { table: Some(table), vnode, run: true });
        }
    };
    ask_all(&mut world);
    world.recover_all();
    for _ in 0..30 {
        ask_all(&mut world);
        world.run_ms(500);
    }
    assert!(are_equal(&mut world, table, &keys));
    world.end();
}

#[test]
fn requested_exchanges_start_at_once_and_status_reports_their_end() {
    // Regular exchanges are switched off.
    let (mut world, table) = World::with_table(9, 3, options(ConflictPolicy::Latest));
    world.isolate(node(3));
    let keys: Vec<_> = (0..40).map(named).collect();
    keys.iter().for_each(|key| {
        world.put(node(1), table, quorum(key, "meanwhile")).expect("two are up");
    });
    world.recover_all();
    world.run_ms(3_000);
    assert!(!are_equal(&mut world, table, &keys));
    let repair = |world: &mut World, run| {
        let request = AskRepair { table: Some(table), vnode: None, run };
        match world.ask(node(3), request) {
            ClientResponse::Status(status) => status.repair.expect("it was asked for"),
            other => panic!("{other:?}"),
        }
    };
    let asked = repair(&mut world, true);
    world.run_ms(2_000);
    let done = repair(&mut world, false);
    let pairs: Vec<_> = done.vnodes.iter().flat_map(|vnode| &vnode.in_sync).collect();
    assert_eq!(pairs.len(), 2 * 8);
    assert!(pairs.iter().all(|(_, since)| *since >= asked.time), "{asked:?} {done:?}");
    assert!(are_equal(&mut world, table, &keys));
    world.end();
}

#[test]
fn an_exchange_repeats_a_step_that_an_overloaded_peer_has_refused() {
    let (mut world, table) = World::with_table(10, 3, options(ConflictPolicy::Latest));
    world.run_ms(3_000);
    // Node 1 is paused, so that the refusal arrives before its real answer.
    world.pause(node(1), 200);
    world.seen = Some(Vec::new());
    world.send(node(3), AskRepair { table: Some(table), vnode: None, run: true });
    world.run_ms(100);
    let mut seen = world.seen.take().unwrap_or_default().into_iter();
    let request = seen.find_map(|(_, effect)| match effect {
        Effect::ToPeer { to: NodeId(1), request, message: PeerMessage::CompareRoots(_) } => {
            Some(request)
        }
        _ => None,
    });
    let request = request.expect("the exchange has begun");
    let refusal = RootsCompared { time: HybridTime::ZERO, result: Err(Refusal::Overloaded) };
    world.pass_event(node(3), Event::Peer { from: node(1), request, message: refusal.into() });
    world.run_ms(2_000);
    let counters = world.core(node(3)).counters();
    assert_eq!(counters.failed_exchanges, 0);
    assert_eq!(counters.exchanges, 2, "one with each peer");
    world.end();
}

#[test]
fn each_peer_has_its_turn_if_more_exchanges_are_due_than_may_run() {
    let world = World::with(11, 8, |config| config.repair_interval_ms = 20);
    let options = TableOptions { replication: 8, ..options(ConflictPolicy::Latest) };
    let (mut world, _) = world.and_table(options);
    world.set_delay_us(200_000);
    world.run_ms(6_000);
    world.seen = Some(Vec::new());
    world.run_ms(2_000);
    let mut turns = [0; 7];
    for (from, effect) in world.seen.take().expect("just set") {
        if let (NodeId(1), Effect::ToPeer { to, message: PeerMessage::CompareRoots(_), .. }) =
            (from, effect)
        {
            turns[to.0 as usize - 2] += 1;
        }
    }
    assert!(turns.iter().all(|count| *count >= 3), "{turns:?}");
}
