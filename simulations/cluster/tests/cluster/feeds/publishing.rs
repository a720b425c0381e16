//! The way of an event from its round to the stored batches.

use quoit_protocol::change::{ChangeId, ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::{ClientResponse, FailureCode, WriteId};
use quoit_ring::tracking::Lane;

use super::{Tracked, feed};
use crate::world::{Put, delete, key, named, node, put};

#[test]
fn each_write_that_changes_a_key_has_one_event_with_its_old_and_new_value() {
    let mut it = Tracked::new(1, vec![feed(1)]);
    let writes =
        [delete("k"), put("k", "a"), put("k", "b"), delete("k"), delete("k"), put("k", "c")];
    for (number, write) in (0..).zip(writes) {
        it.world.put(node(1 + number % 3), it.table, write).expect("all nodes run");
    }
    it.world.run_ms(500);
    assert_eq!(
        it.shown_events(),
        ["put k:  -> a", "put k: a -> b", "delete k: b -> ", "put k:  -> c"]
    );
    assert_eq!((it.outbox_length("k"), it.lane_state(Lane(0)).events.len()), (0, 0));
}

#[test]
fn concurrent_writes_of_many_keys_are_published_once_and_in_the_order_of_each_key() {
    let mut it = Tracked::new(2, vec![feed(4)]);
    let mut requests = Vec::new();
    for number in 0..300 {
        let write = put(named(number % 20), &number.to_string());
        requests.push(it.world.send_put(node(1 + number as u64 % 3), it.table, write));
        it.world.run_us(150);
    }
    requests
        .into_iter()
        .for_each(|request| drop(it.world.written(request).expect("all nodes run")));
    it.world.run_ms(500);
    let events = it.stored_events();
    assert_eq!(events.len(), 300);
    for name in (0..20).map(named) {
        let mut held = None;
        for event in events.iter().filter(|event| event.key == key(name)) {
            assert_eq!(event.old, std::mem::replace(&mut held, event.new.first().cloned()));
        }
        assert_eq!(
            it.world.get(node(1), it.table, name).expect("all nodes run").siblings.pop(),
            held
        );
    }
}

#[test]
fn a_context_stays_valid_while_its_event_is_trimmed() {
    let mut it = Tracked::new(3, vec![feed(1)]);
    let written = it.world.put(node(1), it.table, put("k", "a")).expect("all nodes run");
    it.world.run_ms(500);
    assert_eq!(it.outbox_length("k"), 0);
    assert_eq!(
        it.world.get(node(2), it.table, "k").expect("all nodes run").context,
        written.context
    );
    for is_first in [true, false] {
        let change = ChangeKey {
            head: it.world.head(node(2), it.table, b"k"),
            key: key("k"),
            condition: KeyCondition::Context(written.context.clone()),
            action: KeyAction::Delete,
            id: ChangeId { write: WriteId(7, is_first.into()), begun: written.time },
            is_repeated: false,
        };
        let request = it.world.send(node(2), Box::new(change));
        let ClientResponse::Changed(changed) = it.world.wait(request) else { panic!("no answer") };
        assert_eq!(changed.is_done, is_first);
    }
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put k:  -> a", "delete k: a -> "]);
}

#[test]
fn a_write_that_finds_an_expired_value_follows_its_expiry() {
    let mut it = Tracked::new(4, vec![feed(1)]);
    it.world
        .put(node(1), it.table, Put { ttl_ms: Some(50), ..put("k", "a") })
        .expect("all nodes run");
    it.world.run_ms(400);
    it.world.put(node(1), it.table, put("k", "b")).expect("all nodes run");
    it.world.run_ms(500);
    assert_eq!(it.shown_events(), ["put k:  -> a", "expire k: a -> ", "put k:  -> b"]);
}

#[test]
fn clients_cannot_reach_the_hidden_tables() {
    let mut it = Tracked::new(5, vec![feed(1)]);
    let log = it.tracking().log;
    let failures =
        [it.world.put(node(1), log, put("k", "a")).err(), it.world.get(node(1), log, "k").err()];
    assert_eq!(
        failures.map(|it| it.map(|failure| failure.code)),
        [Some(FailureCode::UnknownTable); 2]
    );
    assert_eq!(it.world.record(node(1)).for_clients().tables.len(), 1);
}
