//! Writes: their outcomes, write ids, wrong configuration numbers and dropped tables.

use quoit_protocol::{ClientResponse, Expiry, Failure, FailureCode, Get, Seen, WriteId};
use quoit_ring::{ConflictPolicy, Level, TableId};

use crate::world::{POLICIES, Put, World, key, node, options, put};

#[test]
fn a_write_without_a_reachable_quorum_is_certainly_not_done() {
    for policy in POLICIES {
        let (mut world, table) = World::with_table(1, 3, options(policy));
        world.isolate(node(1));
        world.run_ms(10);
        let failure = world.put(node(1), table, put("k", "v")).expect_err("nobody is reachable");
        assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, false));
        assert_eq!((failure.answered, failure.required), (0, 2));
        world.recover_all();
        world.run_ms(1_000);
        assert_eq!(world.read(node(1), table, "k"), [""; 0]);
        world.end();
    }
}

#[test]
fn the_outcome_of_a_write_that_was_sent_is_unknown_with_the_number_of_acknowledgements() {
    for policy in POLICIES {
        let (mut world, table) = World::with_table(2, 3, options(policy));
        let request = world.send_put(node(1), table, put("k", "v"));
        world.run_ms(0);
        world.pause(node(2), 20_000);
        world.pause(node(3), 20_000);
        let failure = world.written(request).expect_err("no quorum acknowledged");
        assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, true));
        assert_eq!((failure.answered, failure.required), (1, 2));
        world.end();
    }
}

#[test]
fn a_write_ends_at_once_if_its_replicas_are_lost() {
    let (mut world, table) = World::with_table(3, 3, options(ConflictPolicy::Latest));
    world.pause(node(2), 20_000);
    world.pause(node(3), 20_000);
    let began = world.time_us();
    let request = world.send_put(node(1), table, put("k", "v"));
    world.run_ms(10);
    world.crash(node(2), false);
    world.crash(node(3), false);
    let failure = world.written(request).expect_err("no quorum acknowledged");
    assert!(failure.unknown && failure.answered == 1, "{failure:?}");
    assert!(world.time_us() - began < 100_000, "not only at the deadline");
}

#[test]
fn a_repeated_write_with_a_write_id_is_done_once() {
    for policy in POLICIES {
        let (mut world, table) = World::with_table(4, 3, options(policy));
        let named = Put { write_id: Some(WriteId(1, 2)), ..put("k", "v") };
        let first = world.send_put(node(1), table, named.clone());
        let during = world.send_put(node(1), table, named.clone());
        let first = world.written(first).expect("a quorum is up");
        let during = world.written(during).expect("the same");
        world.put(node(1), table, put("k", "w")).expect("a quorum is up");
        let after = world.put(node(1), table, named.clone()).expect("the same");
        for again in [during, after] {
            assert_eq!((again.context, again.acknowledged), (first.context.clone(), 2));
        }
        let expected = match policy {
            ConflictPolicy::Latest | ConflictPolicy::Register => vec!["w"],
            ConflictPolicy::Siblings => vec!["v", "w"],
        };
        assert_eq!(world.read(node(1), table, "k"), expected);
        assert_eq!(world.core(node(1)).counters().repeated_writes, 2);
        world.end();
    }
}

#[test]
fn a_failed_write_with_a_write_id_is_tried_again() {
    let (mut world, table) = World::with_table(5, 3, options(ConflictPolicy::Latest));
    let named = Put { write_id: Some(WriteId(1, 2)), ..put("k", "v") };
    world.isolate(node(1));
    world.run_ms(10);
    world.put(node(1), table, named.clone()).expect_err("nobody is reachable");
    world.recover_all();
    world.run_ms(10);
    world.put(node(1), table, named).expect("a quorum is up");
    assert_eq!(world.read(node(2), table, "k"), ["v"]);
}

#[test]
fn an_invalid_write_is_refused_and_not_done() {
    let (mut world, table) = World::with_table(6, 3, options(ConflictPolicy::Latest));
    let refused = |world: &mut World, change: &dyn Fn(&mut quoit_protocol::Write)| -> Failure {
        let mut write = world.write(node(1), table, put("k", "v"));
        change(&mut write);
        let request = world.send(node(1), write);
        let failure = world.written(request).expect_err("it breaks a rule");
        assert!(!failure.unknown);
        failure
    };
    let code = |failure: Failure| failure.code;
    let wrong = FailureCode::WrongConfiguration;
    assert_eq!(code(refused(&mut world, &|it| it.head.vnode.0 ^= 1)), wrong);
    assert_eq!(code(refused(&mut world, &|it| it.head.vnode.0 = 1 << 20)), wrong);
    let invalid = FailureCode::Invalid;
    assert_eq!(code(refused(&mut world, &|it| it.checksum ^= 1)), invalid);
    assert_eq!(code(refused(&mut world, &|it| it.key.partition.clear())), invalid);
    assert_eq!(code(refused(&mut world, &|it| it.key.sort = vec![0; 5_000].into())), invalid);
    assert_eq!(code(refused(&mut world, &|it| it.ttl_ms = Some(0))), invalid);
    for too_late_ms in [1 << 48, u64::MAX] {
        let expiry = Expiry::AtMs(too_late_ms);
        assert_eq!(code(refused(&mut world, &|it| it.expiry = expiry)), invalid);
    }
    assert_eq!(code(refused(&mut world, &|it| it.head.level = Some(Level::Exactly(4)))), invalid);
    assert_eq!(code(refused(&mut world, &|it| it.context = vec![1, 2, 3].into())), invalid);
    let far = |it: &mut quoit_protocol::Write| it.head.time = quoit_ring::HybridTime(u64::MAX);
    assert_eq!(code(refused(&mut world, &far)), FailureCode::TimeAhead);
    let other = |it: &mut quoit_protocol::Write| it.head.table = TableId(77);
    assert_eq!(
        code(refused(&mut world, &other)),
        FailureCode::NotServing,
        "the node may have an older record"
    );
    assert_eq!(world.read(node(1), table, "k"), [""; 0]);
    assert_eq!(world.core(node(1)).operation_count(), 0);
}

#[test]
fn a_dropped_table_refuses_requests_and_a_new_one_of_its_name_is_empty() {
    let (mut world, table) = World::with_table(7, 3, options(ConflictPolicy::Latest));
    world.put(node(1), table, put("k", "v")).expect("a quorum is up");
    let change = quoit_protocol::TableChange::Drop { name: "t".to_owned() };
    let request = world.send(node(2), quoit_protocol::ChangeTables::new(change).within_ms(5_000));
    assert!(matches!(world.wait(request), ClientResponse::Record(_)));
    world.run_ms(2_000);
    for id in world.ids() {
        let failure = world.get(id, table, "k").expect_err("it was dropped");
        assert_eq!(failure.code, FailureCode::UnknownTable);
        let failure = world.put(id, table, put("k", "w")).expect_err("it was dropped");
        assert_eq!((failure.code, failure.unknown), (FailureCode::UnknownTable, false));
    }
    let again = world.table("t", options(ConflictPolicy::Latest));
    assert_eq!(world.read(node(1), again, "k"), [""; 0]);
}

#[test]
fn a_node_with_an_older_record_refuses_requests_and_then_gets_the_newer_one() {
    let (mut world, _) = World::with_table(8, 3, options(ConflictPolicy::Latest));
    world.isolate(node(3));
    world.run_ms(10);
    let change = quoit_protocol::TableChange::Create {
        name: "u".to_owned(),
        options: options(ConflictPolicy::Latest),
    };
    let request = world.send(node(1), quoit_protocol::ChangeTables::new(change).within_ms(5_000));
    assert!(matches!(world.wait(request), ClientResponse::Record(_)));
    let table = world.record(node(1)).table("u").expect("just made").id;
    world.run_ms(10);
    world.recover_all();
    // Node 3 does not know the table yet. The other two are a quorum.
    let head = world.head(node(1), table, b"k");
    let early = world.send(node(3), Get { head, key: key("k"), at_least: Seen::default() });
    world.put(node(1), table, put("k", "v")).expect("two know the table");
    let ClientResponse::Failure(failure) = world.wait(early) else { panic!("not heard of yet") };
    assert_eq!(failure.code, FailureCode::NotServing);
    world.run_ms(2_000);
    assert_eq!(world.read(node(3), table, "k"), ["v"]);
}

#[test]
fn requests_wait_for_a_replica_that_has_not_saved_the_record_with_their_new_table() {
    for (kind, policy) in (0..3)
        .flat_map(|kind| [ConflictPolicy::Latest, ConflictPolicy::Siblings].map(|it| (kind, it)))
    {
        let (mut world, _) = World::with_table(8, 3, options(ConflictPolicy::Latest));
        world.machine_mut(node(3)).layout.sync_us = 100_000;
        let change =
            quoit_protocol::TableChange::Create { name: "u".to_owned(), options: options(policy) };
        let request =
            world.send(node(1), quoit_protocol::ChangeTables::new(change).within_ms(5_000));
        assert!(matches!(world.wait(request), ClientResponse::Record(_)));
        assert_eq!(world.record(node(3)).table("u"), None);
        let table = world.record(node(1)).table("u").expect("just made").id;
        let head =
            quoit_protocol::Head { level: Some(Level::All), ..world.head(node(1), table, b"k") };
        let message: quoit_protocol::ClientRequest = match kind {
            0 => {
                quoit_protocol::Write { head, ..world.write(node(1), table, put("k", "v")) }.into()
            }
            1 => Get { head, key: key("k"), at_least: Seen::default() }.into(),
            _ => quoit_protocol::Scan {
                head,
                partition: "k".into(),
                from: "".into(),
                to: None,
                limit: 1,
            }
            .into(),
        };
        let response = world.ask(node(1), message);
        assert!(
            !matches!(response, ClientResponse::Failure(_)),
            "{policy}, request {kind}: {response:?}"
        );
    }
}

#[test]
fn an_answer_for_the_previous_process_is_ignored_after_a_restart() {
    let (mut world, table) = World::with_table(9, 3, options(ConflictPolicy::Latest));
    world.machine_mut(node(2)).layout.sync_us = 1_000_000;
    world.isolate(node(3));
    world.run_ms(10);
    world.send_put(node(1), table, put("k", "v"));
    world.run_ms(20);
    world.restart(node(1), false);
    world.run_ms(50);
    // The new process sends a request for another key, while an answer for the previous process is on its way.
    if let Ok(written) = world.put(node(1), table, put("j", "w")) {
        assert_eq!(written.acknowledged, 2);
        let there = world.stored(node(2), table, "j").expect("readable");
        assert!(!there.is_empty(), "acknowledged by a replica that has it");
    }
    world.end();
}

#[test]
fn clusters_of_one_two_and_four_nodes_serve_requests() {
    for nodes in [1, 2, 4] {
        for policy in POLICIES {
            let replication = u8::try_from(nodes.min(3)).expect("small");
            let few = quoit_ring::TableOptions { replication, ..options(policy) };
            let (mut world, table) = World::with_table(10, nodes, few);
            for id in world.ids() {
                world.put(id, table, put("k", "v")).expect("all are up");
                let got = world.get(id, table, "k").expect("all are up");
                let next = Put { context: got.context, ..put("k", "w") };
                world.put(id, table, next).expect("all are up");
                assert_eq!(world.read(id, table, "k"), ["w"]);
            }
            assert_eq!(world.export(node(1), table, 5), [key("k")]);
            world.end();
        }
    }
}

#[test]
fn an_acknowledgement_does_not_count_after_the_replica_has_lost_its_disk() {
    for policy in POLICIES {
        let (mut world, table) = World::with_table(9, 3, options(policy));
        world.isolate(node(3));
        world.run_ms(10);
        // The disk of the coordinator takes seconds for its own acknowledgement.
        world.machine_mut(node(1)).layout.sync_us = 4_000_000;
        let write = Put { deadline_ms: Some(20_000), ..put("k", "v") };
        let request = world.send_put(node(1), table, write);
        world.run_ms(500);
        assert_eq!(world.answer(request), None);
        assert!(world.stored(node(2), table, "k").is_some_and(|set| !set.is_empty()));
        world.wipe(node(2));
        world.start(node(2));
        let failure = world.written(request).expect_err("one disk holds it, or none");
        assert!(failure.unknown && failure.answered < 2, "{failure:?}");
    }
}
