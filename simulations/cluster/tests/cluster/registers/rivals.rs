//! Several nodes coordinate the same key, or get the same request.

use quoit_protocol::{Expiry, Export, Scan, ScanDescending};

use super::*;

/// A client has sent its addition to both nodes. Their rounds begin in the same millisecond, so their ballots have the
/// same time.
#[test]
fn no_sum_is_returned_for_two_additions() {
    for seed in 0..20 {
        let mut client = Client::new(seed, 3);
        let [one, two, third] = client.coordinators("k");
        client.world.cut(one, two);
        client.world.run_ms(10);
        client.world.pause(third, 20);
        // Each node has a round in progress for 5 ms, so the additions wait and share the next round.
        for at in [one, two] {
            let mut short = client.change("k", KeyCondition::Present, KeyAction::Delete);
            short.head.deadline_ms = 5;
            client.world.send(at, Box::new(short));
        }
        let [x, y, z] = [(); 3].map(|()| client.change("k", KeyCondition::Any, KeyAction::Add(1)));
        let again = ChangeKey { is_repeated: true, ..x.clone() };
        let sent = [(one, x), (one, z), (two, y), (two, again)];
        let sent = sent.map(|(at, change)| (change.id, client.send(at, &change)));
        let mut sums = Vec::new();
        for (id, request) in sent {
            sums.extend(client.answer(request).and_then(|it| it.value).map(|sum| (sum.value, id)));
        }
        assert!(
            sums.len() >= 3,
            "seed {seed}: each node knows the sums that it has made: {sums:?}"
        );
        for (sum, id) in &sums {
            let is_consistent = sums.iter().all(|other| (other.0 == sum) == (other.1 == *id));
            assert!(is_consistent, "seed {seed}: {sums:?}");
        }
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn scans_and_exports_return_only_the_value_of_the_client_that_has_created_a_key() {
    for seed in 0..60 {
        let mut client = Client::new(seed, 3);
        let ([one, two, _], table) = (client.coordinators("k"), client.table);
        client.world.cut(one, two);
        client.world.run_ms(10);
        let (mut changes, mut pages) = (Vec::new(), Vec::new());
        for step in 0..40 {
            for (at, value, sent_at) in [(one, "one", 0), (two, "two", seed % 10)] {
                if step == sent_at {
                    let change = client.change("k", KeyCondition::Absent, client.put("k", value));
                    changes.push((value, client.send(at, &change)));
                }
                let (head, partition) = (client.world.head(at, table, b"k"), key("k").partition);
                let scan =
                    Scan { head: head.clone(), partition, from: Bytes::new(), to: None, limit: 9 };
                pages.push(match seed % 3 {
                    0 => client.world.send(at, scan),
                    1 => client.world.send(at, ScanDescending(scan)),
                    _ => client.world.send(at, Export { head, after: None, limit: 9 }),
                });
            }
            client.world.run_us(300);
        }
        changes.retain(|(_, request)| client.answer(*request).expect("a majority is up").is_done);
        let [(winner, _)] = changes[..] else { panic!("seed {seed}: {changes:?}") };
        for request in pages {
            let ClientResponse::Page(page) = client.world.wait(request) else {
                panic!("seed {seed}: {:?}", client.world.answer(request))
            };
            assert!(page.items.iter().all(|item| item.siblings[0].value == winner), "seed {seed}");
        }
    }
}

#[test]
fn an_export_has_all_keys_once_although_one_of_its_two_replicas_lacks_them() {
    let mut client = Client::of(World::sized(1, 3, 1, |_| {}), 3);
    let (world, table) = (&mut client.world, client.table);
    world.isolate(node(3));
    world.run_ms(10);
    // Together, the values are more than the reads of one page may bring.
    let value = "x".repeat(30_000);
    let mut expected: Vec<_> = (0..80).map(|number| key(named(number))).collect();
    for number in 0..expected.len() {
        world.put(node(1), table, put(named(number), &value)).expect("two are up");
    }
    world.recover_all();
    world.isolate(node(1));
    world.run_ms(10);
    let mut exported = world.export(node(3), table, 70);
    exported.sort();
    expected.sort();
    assert_eq!(exported, expected);
    world.end();
}

/// Clients with an older protocol send such a write to a second node if the first one is slow.
#[test]
fn a_late_copy_of_an_idempotent_write_does_not_replace_a_later_write() {
    for is_forwarded in [false, true] {
        let mut client = Client::new(1, 3);
        let [first, second, third] = client.coordinators("k");
        let (world, table) = (&mut client.world, client.table);
        let idempotent =
            Put { write_id: Some(WriteId(1, 1)), expiry: Expiry::Never, ..put("k", "old") };
        let mut write = world.write(first, table, idempotent);
        write.head.time = client.seen;
        let request = world.send(second, write.clone());
        world.written(request).expect("all are up");
        world.put(first, table, put("k", "new")).expect("all are up");
        let request = world.send(if is_forwarded { third } else { first }, write);
        assert_eq!(world.written(request).map_err(|it| it.code), Err(FailureCode::Conflict));
        assert_eq!(world.read(third, table, "k"), ["new"]);
    }
}
