//! No request waits for an intent longer than it must, and no load keeps a key held.

use quoit_protocol::FailureCode;
use quoit_ring::Level;

use super::Bank;
use super::tries::PATIENT_MS;
use crate::world::{Put, node, put};

/// Much more than some rounds take, and much less than any patience.
const SOON_US: u64 = 300_000;

#[test]
fn a_call_does_not_wait_for_the_intent_of_its_last_try() {
    let mut bank = Bank::opened(1);
    let mut last = bank.begin_try(node(1));
    bank.prepare(&mut last, bank.put("a", "last"));
    let mut next = bank.begin_try(node(1));
    (next.owner.decision, next.owner.priority) = (last.owner.decision.clone(), last.owner.priority);
    let began_us = bank.world.time_us();
    bank.prepare(&mut next, bank.put("a", "next"));
    assert!(bank.world.time_us() - began_us < SOON_US);
}

#[test]
fn of_two_tries_that_need_each_others_key_the_older_one_goes_on_at_once() {
    let mut bank = Bank::opened(1);
    let (mut older, mut younger) = (bank.begin_try(node(1)), bank.begin_try(node(2)));
    bank.prepare(&mut older, bank.put("a", "older"));
    bank.prepare(&mut younger, bank.put("b", "younger"));
    bank.send_prepare(None, &younger, bank.put("a", "younger"));
    bank.world.run_ms(50);
    let began_us = bank.world.time_us();
    bank.prepare(&mut older, bank.put("b", "older"));
    assert!(bank.world.time_us() - began_us < SOON_US);
    assert_eq!([bank.commit(&younger), bank.commit(&older)], [false, true]);
}

#[test]
fn a_waiting_try_aborts_a_younger_one_that_has_overtaken_it() {
    let mut bank = Bank::opened(2);
    let first = bank.prepared(PATIENT_MS);
    let (older, younger) = (bank.begin_try(node(1)), bank.begin_try(node(1)));
    let waiting = bank.send_prepare(None, &older, bank.put("a", "older"));
    // These writes return first, and need several rounds.
    for _ in 0..60 {
        bank.world.send_put(bank.coordinators("a")[0], bank.table, put("a", "plain"));
    }
    bank.world.run_ms(50);
    assert!(bank.commit(&first));
    let began_us = bank.world.time_us();
    bank.send_release(&first, "a");
    bank.send_prepare(None, &younger, bank.put("a", "younger"));
    bank.task_done(waiting).expect("the older try gets the key");
    assert!(bank.world.time_us() - began_us < SOON_US);
}

#[test]
fn nobody_waits_for_a_coordinator_whose_connection_is_lost() {
    let mut bank = Bank::opened(3);
    let [first, _, third] = bank.coordinators("a");
    let mut it = bank.begin_try(third);
    bank.prepare(&mut it, bank.put("a", "new"));
    let request = bank.world.send_put(first, bank.table, put("a", "plain"));
    bank.world.run_ms(50);
    bank.world.crash(third, false);
    bank.world.written(request).expect("the intent is resolved");
    assert!(!bank.commit(&it));
}

#[test]
fn a_due_time_from_a_wrong_clock_holds_a_key_for_a_second() {
    let mut bank = Bank::opened(4);
    bank.prepared(3_600_000);
    assert_eq!(bank.read("a"), "old");
    bank.write("b", "plain");
}

#[test]
fn a_release_enters_the_full_queue_of_its_key() {
    let mut bank = Bank::opened(5);
    let it = bank.prepared(PATIENT_MS);
    // While the key is reserved, the writes would leave its queue at once, to wait for the intent.
    bank.world.run_ms(1_100);
    assert!(bank.commit(&it));
    let at = bank.coordinators("a")[0];
    // Each level has a pool of its own, so all writes reach the key.
    let write =
        |number| Put { level: (number >= 40).then_some(Level::Quorum), ..put("a", "plain") };
    let writes: Vec<_> = (0..80).map(|it| bank.world.send_put(at, bank.table, write(it))).collect();
    bank.release(&it, "a");
    assert_eq!(bank.world.written(writes[79]).map_err(|it| it.code), Err(FailureCode::Overloaded));
    bank.world.written(writes[1]).expect("the key is free");
    bank.world.end();
}

#[test]
fn a_node_that_is_full_of_waiting_requests_commits_and_releases() {
    let mut bank = Bank::opened_with(6, |config| config.operations_max = 8);
    let it = bank.prepared(PATIENT_MS);
    let mut prepares = Vec::new();
    for _ in 0..20 {
        let next = bank.begin_try(node(1));
        prepares.push(bank.send_prepare(None, &next, bank.put("a", "next")));
        bank.world.run_ms(10);
    }
    assert_eq!(bank.task_done(prepares[19]).map_err(|it| it.code), Err(FailureCode::Overloaded));
    assert!(bank.commit(&it));
    bank.release(&it, "a");
    bank.task_done(prepares[0]).expect("the key is free");
}
