//! Tables with the policy `register`: each change takes effect once, on the state that it was computed from, and reads
//! never go back, whatever fails meanwhile.

mod contexts;
mod rebuilds;
mod rivals;

use bytes::Bytes;
use quoit_protocol::change::{ChangeId, ChangeKey, Changed, KeyAction, KeyCondition};
use quoit_protocol::{ClientResponse, FailureCode, WriteId, value_checksum};
use quoit_ring::{ConflictPolicy, HybridTime, Level, NodeId, TableId, TableOptions};

use crate::membership::{finish, move_seat, neighbours};
use crate::world::{Put, World, key, named, node, options, put, repair_often};

/// How often a client sends a change whose outcome is unknown.
const ATTEMPTS: usize = 100;

/// A cluster with a `register` table, and its client.
struct Client {
    world: World,
    table: TableId,
    /// The latest hybrid time in an answer.
    seen: HybridTime,
    /// Number of changes that were begun.
    changes: u64,
}

impl Client {
    fn new(seed: u64, nodes: u64) -> Self {
        Self::with_replicas(seed, nodes, 3)
    }

    /// A client of a table with this N.
    fn with_replicas(seed: u64, nodes: u64, replication: u8) -> Self {
        Self::of(World::with(seed, nodes, repair_often), replication)
    }

    /// A client of a new table with this N in a cluster that has just started.
    fn of(mut world: World, replication: u8) -> Self {
        world.form();
        let of_table = TableOptions { replication, ..options(ConflictPolicy::Register) };
        let table = world.table("t", of_table);
        let seen = world.get(node(1), table, "another").expect("all are up").time;
        Self { world, table, seen, changes: 0 }
    }

    /// One of the nodes that run and have a record.
    fn any_running(&self, number: usize) -> NodeId {
        let mut ids = self.world.ids();
        ids.retain(|id| self.world.is_running(*id) && self.world.core(*id).record().is_some());
        ids[number % ids.len()]
    }

    /// The nodes that may coordinate a key with N = 3, the preferred one first.
    fn coordinators(&self, name: &str) -> [NodeId; 3] {
        self.world.coordinators(self.table, name.as_bytes()).try_into().expect("N is 3")
    }

    fn put(&self, name: &str, value: &str) -> KeyAction {
        let token = self.world.record(self.any_running(0)).token(name.as_bytes());
        let value = Bytes::copy_from_slice(value.as_bytes());
        KeyAction::Put { checksum: value_checksum(token, &value), value, ttl_ms: None }
    }

    /// A change that was not sent yet.
    fn change(&mut self, name: &str, condition: KeyCondition, action: KeyAction) -> ChangeKey {
        self.changes += 1;
        ChangeKey {
            head: self.world.head(self.any_running(0), self.table, name.as_bytes()),
            key: key(name),
            condition,
            action,
            id: ChangeId { write: WriteId(self.changes, 7), begun: self.seen },
            is_repeated: false,
            is_listed: false,
        }
    }

    fn send(&mut self, at: NodeId, change: &ChangeKey) -> u64 {
        let head = self.world.head(at, self.table, &change.key.partition);
        self.world.send(at, Box::new(ChangeKey { head, ..change.clone() }))
    }

    /// Waits for the answer to a change, and sends the change again until its outcome is known. `None` if it is still
    /// unknown after `attempts`.
    fn repeat(
        &mut self,
        mut request: u64,
        mut change: ChangeKey,
        attempts: usize,
    ) -> Option<Changed> {
        for attempt in 0..attempts {
            if attempt > 0 {
                self.world.run_ms(500);
                let at = self.any_running(attempt);
                request = self.send(at, &change);
            }
            // A node that has ended does not answer.
            for _ in 0..60 {
                if self.world.answer(request).is_none() {
                    self.world.run_ms(50);
                }
            }
            match self.world.answer(request).cloned() {
                Some(ClientResponse::Changed(changed)) => {
                    self.seen = self.seen.max(changed.time);
                    return Some(*changed);
                }
                Some(ClientResponse::Failure(failure)) => {
                    change.is_repeated |= failure.unknown;
                    if !change.is_repeated {
                        // Nothing was done, so the client begins the change again.
                        self.changes += 1;
                        change.id =
                            ChangeId { write: WriteId(self.changes, 7), begun: failure.time };
                    }
                }
                None => change.is_repeated = true,
                Some(other) => panic!("{other:?} answers no change"),
            }
        }
        assert!(change.is_repeated, "the change is certainly not done: {change:?}");
        None
    }

    fn outcome(&mut self, request: u64, change: ChangeKey) -> Changed {
        let outcome = self.repeat(request, change, ATTEMPTS);
        outcome.expect("the key lists its latest changes, so the outcome can be found out")
    }

    /// Waits for the answer to a change, without repeating it. `None` if the change has failed.
    fn answer(&mut self, request: u64) -> Option<Changed> {
        let (time, changed) = match self.world.wait(request) {
            ClientResponse::Changed(changed) => (changed.time, Some(*changed)),
            ClientResponse::Failure(failure) => (failure.time, None),
            other => panic!("{other:?} answers no change"),
        };
        self.seen = self.seen.max(time);
        changed
    }

    /// Writes a value to the key "k" at one node, if the condition is true. The node must answer.
    fn put_at(&mut self, at: NodeId, condition: KeyCondition, value: &str) -> Changed {
        let action = self.put("k", value);
        let change = self.change("k", condition, action);
        let request = self.send(at, &change);
        self.answer(request).expect("a majority is up")
    }

    /// Makes a change. Returns whether the condition was true.
    fn make(&mut self, name: &str, condition: KeyCondition, action: KeyAction) -> bool {
        let change = self.change(name, condition, action);
        let at = self.any_running(usize::try_from(self.changes).expect("few"));
        let request = self.send(at, &change);
        self.outcome(request, change).is_done
    }

    /// For 10 s, sends reads of keys that exist, and changes whose condition is false. Does not wait for the answers.
    fn ask_for_a_while(&mut self, at: NodeId, names: &[&str]) {
        for _ in 0..200 {
            for name in names {
                self.world.send_get(at, self.table, name, Level::Quorum);
                let other = self.put(name, "other");
                let change = self.change(name, KeyCondition::Absent, other);
                self.send(at, &change);
            }
            self.world.run_ms(50);
        }
    }

    /// Ends all faults, and checks that every node reads this value and that the replicas have become equal.
    fn check_end(&mut self, name: &str, value: &str) {
        self.world.recover_all();
        self.world.run_ms(30_000);
        for id in self.world.ids() {
            assert_eq!(self.world.read(id, self.table, name), [value], "{name} at {id}");
        }
        let mut held = Vec::new();
        for id in self.world.primaries(self.table, name) {
            let set = self.world.stored(id, self.table, name).expect("it is complete");
            held.push(set.versions().to_vec());
        }
        assert!(held.iter().all(|other| *other == held[0]), "the replicas differ: {held:?}");
        self.world.end();
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn of_many_clients_that_create_a_key_one_succeeds() {
    for seed in 0..20 {
        let mut client = Client::new(seed, 3);
        let mut sent = Vec::new();
        for number in 0..9 {
            let value = client.put("k", &format!("v{number}"));
            let change = client.change("k", KeyCondition::Absent, value);
            sent.push((client.send(node(1 + number % 3), &change), change));
        }
        let mut winners = Vec::new();
        for (number, (request, change)) in sent.into_iter().enumerate() {
            if client.outcome(request, change).is_done {
                winners.push(format!("v{number}"));
            }
        }
        assert_eq!(winners.len(), 1, "seed {seed}: {winners:?}");
        client.check_end("k", &winners[0]);
    }
}

#[test]
fn a_change_that_is_sent_again_is_made_once() {
    let mut client = Client::new(1, 3);
    let value = client.put("k", "a");
    let first = client.change("k", KeyCondition::Absent, value);
    let request = client.send(node(1), &first);
    assert!(client.outcome(request, first.clone()).is_done);
    let is_first = KeyCondition::Value(Bytes::from_static(b"a"));
    let second = client.put("k", "b");
    assert!(client.make("k", is_first.clone(), second.clone()));
    let again = ChangeKey { is_repeated: true, ..first };
    for id in client.world.ids() {
        let request = client.send(id, &again);
        assert!(client.outcome(request, again.clone()).is_done, "it was done before");
    }
    assert!(!client.make("k", is_first, second), "the key still holds the second value");
    client.check_end("k", "b");
}

#[test]
fn a_node_that_gets_the_first_attempt_late_does_not_make_the_change_again() {
    let mut client = Client::new(1, 3);
    let [late, other, _] = client.coordinators("k");
    let first = client.change("k", KeyCondition::Any, KeyAction::Add(5));
    let again = ChangeKey { is_repeated: true, ..first.clone() };
    let request = client.send(other, &again);
    assert!(client.outcome(request, again).is_done);
    // The key does not list its changes before a plain write.
    let table = client.table;
    client.world.put(other, table, put("k", "1")).expect("all are up");
    let request = client.send(late, &first);
    let ClientResponse::Failure(failure) = client.world.wait(request) else {
        panic!("the change was made again")
    };
    assert_eq!((failure.code, failure.unknown), (FailureCode::Conflict, false));
    client.check_end("k", "1");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn additions_count_once_although_messages_are_lost() {
    for seed in 0..20 {
        let mut client = Client::new(seed, 3);
        let mut sent = Vec::new();
        for _ in 0..8 {
            let change = client.change("k", KeyCondition::Any, KeyAction::Add(1));
            let random = &mut client.world.random;
            let [at, one, two] = [(); 3].map(|()| node(1 + random.below(3)));
            let pause_us = random.below(6_000);
            sent.push((client.send(at, &change), change));
            client.world.run_us(pause_us);
            if one != two {
                client.world.reconnect(one, two);
            }
        }
        for (request, change) in sent {
            // If others have added to the key since, the sum after this addition stays unknown. It counts all the same.
            if let Some(changed) = client.repeat(request, change, 3) {
                assert!(changed.is_done);
            }
        }
        client.check_end("k", "8");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_change_whose_coordinator_dies_at_any_moment_is_made_or_not_for_all_clients() {
    for after_us in (0..12_000).step_by(500) {
        let mut client = Client::new(after_us, 3);
        let [coordinator, ..] = client.coordinators("k");
        let first = client.put("k", "first");
        let change = client.change("k", KeyCondition::Absent, first);
        let request = client.send(coordinator, &change);
        client.world.run_us(after_us);
        client.world.crash(coordinator, true);
        let second = client.put("k", "second");
        let is_second = client.make("k", KeyCondition::Absent, second);
        let is_first = client.outcome(request, change).is_done;
        assert_ne!(is_first, is_second, "the coordinator has died after {after_us} us");
        client.check_end("k", if is_first { "first" } else { "second" });
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn reads_never_go_back_after_the_coordinator_of_a_write_has_died() {
    for after_us in (0..6_000).step_by(250) {
        let mut client = Client::new(after_us, 3);
        let [coordinator, one, two] = client.coordinators("k");
        let table = client.table;
        client.world.put(coordinator, table, put("k", "old")).expect("all are up");
        client.world.run_ms(100);
        client.world.send_put(coordinator, table, put("k", "new"));
        client.world.run_us(after_us);
        client.world.crash(coordinator, true);
        let mut values = Vec::new();
        for reader in [one, two, two, one, two, one] {
            values.extend(client.world.read(reader, table, "k"));
        }
        assert_eq!(values.len(), 6);
        assert!(values.is_sorted_by(|a, b| a == b || b == "new"), "{after_us}: {values:?}");
        let mut last = values.pop().expect("six");
        // The coordinator alone may have stored the write. Then it can take effect once the coordinator is back.
        client.world.recover_all();
        client.world.run_ms(30_000);
        if client.world.read(one, table, "k") == ["new"] {
            last = "new".to_owned();
        }
        client.check_end("k", &last);
    }
}

#[test]
fn a_read_does_not_wait_for_a_paused_replica_if_the_others_differ() {
    let mut client = Client::new(1, 3);
    let [writer, paused, reader] = client.coordinators("k");
    let table = client.table;
    client.world.put(writer, table, put("k", "old")).expect("all are up");
    client.world.run_ms(100);
    client.world.cut(writer, reader);
    client.world.pause(paused, 5_000);
    let short = Put { deadline_ms: Some(200), ..put("k", "new") };
    let request = client.world.send_put(writer, table, short);
    client.world.run_ms(20);
    client.world.recover_all();
    assert_eq!(client.world.read(reader, table, "k"), ["new"]);
    let failure = client.world.written(request).expect_err("one replica is no majority");
    assert!(failure.unknown);
    client.check_end("k", "new");
}

/// Two clients create a key at nodes that do not reach each other, so both need the third replica. It fails after some
/// time, and comes back.
#[track_caller]
fn check_rivals(fail: fn(&mut World, NodeId)) {
    for after_us in (0..12_000).step_by(750) {
        let mut client = Client::new(after_us, 3);
        let [one, two, third] = client.coordinators("k");
        client.world.cut(one, two);
        client.world.run_ms(10);
        let mut sent = Vec::new();
        for (at, value) in [(one, "one"), (two, "two")] {
            let value = client.put("k", value);
            let change = client.change("k", KeyCondition::Absent, value);
            sent.push((client.send(at, &change), change));
        }
        client.world.run_us(after_us);
        fail(&mut client.world, third);
        let mut winners = Vec::new();
        for ((request, change), value) in sent.into_iter().zip(["one", "two"]) {
            if client.outcome(request, change).is_done {
                winners.push(value);
            }
        }
        assert_eq!(winners.len(), 1, "the replica has failed after {after_us} us: {winners:?}");
        client.check_end("k", winners[0]);
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_replica_keeps_its_promises_when_it_restarts() {
    check_rivals(|world, third| {
        world.restart(third, true);
    });
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_replica_that_loses_its_disk_with_its_promises_lets_no_second_client_succeed() {
    check_rivals(|world, third| {
        world.wipe(third);
        // A majority of the voters must name the loss.
        world.recover_all();
    });
}

/// With N = 2, no round succeeds before both replicas count. But each one asks the empty replica for a promise.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn one_of_two_replicas_is_refilled_although_clients_ask_for_its_keys_all_the_time() {
    let names = ["a", "b", "c"];
    for seed in 0..3 {
        let mut client = Client::with_replicas(seed, 3, 2);
        for name in names {
            let [first, latest] = ["0", "1"].map(|value| client.put(name, value));
            assert!(client.make(name, KeyCondition::Absent, first));
            let is_first = KeyCondition::Value(Bytes::from_static(b"0"));
            assert!(client.make(name, is_first, latest));
        }
        let table = client.table;
        let [kept, lost] = client.world.primaries(table, "a")[..] else { panic!("N is 2") };
        client.world.wipe(lost);
        client.world.recover_all();
        client.ask_for_a_while(kept, &names);
        client.world.run_ms(20_000);
        for name in names {
            for id in client.world.primaries(table, name) {
                let held = client.world.stored(id, table, name);
                assert!(held.is_some(), "seed {seed}: {name} does not count at {id}");
            }
        }
        for name in names {
            let is_latest = KeyCondition::Value(Bytes::from_static(b"1"));
            let next = client.put(name, "2");
            assert!(client.make(name, is_latest, next), "seed {seed}: {name}");
            client.check_end(name, "2");
        }
    }
}

/// Nobody knows what only the two had. But they must not count without what the third one has.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn two_replicas_have_copied_the_third_one_before_an_operator_accepts_their_loss() {
    let mut client = Client::new(1, 5);
    let value = client.put("k", "v");
    assert!(client.make("k", KeyCondition::Absent, value));
    client.world.run_ms(100);
    let table = client.table;
    let [kept, one, two] = client.world.primaries(table, "k")[..] else { panic!("N is 3") };
    client.world.wipe(one);
    client.world.wipe(two);
    client.world.recover_all();
    client.ask_for_a_while(kept, &["k"]);
    client.world.run_ms(20_000);
    for id in [one, two] {
        assert_eq!(client.world.stored(id, table, "k"), None, "{id} waits for the operator");
    }
    for id in [one, two] {
        client.world.accept_loss(id);
    }
    client.world.run_ms(100);
    for id in [one, two] {
        let held = client.world.stored(id, table, "k").expect("the loss was accepted");
        assert_eq!(held.versions().len(), 1, "{id} holds the value");
    }
    client.check_end("k", "v");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_replica_moves_although_clients_ask_for_held_locks_all_the_time() {
    let mut client = Client::new(1, 4);
    let names = neighbours(&client.world, 3);
    let vnode = client.world.vnode_of(names[0]);
    let learner = client.world.outsiders(client.table, names[0])[0];
    move_seat(&mut client.world, vnode, learner);
    let mut requests = Vec::new();
    for holder in 0..60_000 {
        let Some(running) = client.world.record(node(1)).running_moves().next() else { break };
        // The locks change hands until the new replica takes part in rounds. From then on, nobody gets them.
        let (condition, pause_ms) = match running.is_joint {
            true => (KeyCondition::Absent, 1),
            false => (KeyCondition::Any, 20),
        };
        for name in &names {
            let value = client.put(name, &holder.to_string());
            let change = client.change(name, condition.clone(), value);
            requests.push(client.send(node(1), &change));
        }
        client.world.run_ms(pause_ms);
        for request in requests.drain(..) {
            if let Some(ClientResponse::Changed(changed)) = client.world.answer(request) {
                client.seen = client.seen.max(changed.time);
            }
        }
    }
    assert!(client.world.primaries(client.table, names[0]).contains(&learner));
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn changes_are_exact_while_a_replica_moves_to_another_node() {
    for seed in 0..4 {
        let mut client = Client::new(seed, 4);
        let names = neighbours(&client.world, 3);
        let vnode = client.world.vnode_of(names[0]);
        let learner = client.world.outsiders(client.table, names[0])[0];
        for name in &names {
            let first = client.put(name, "0");
            assert!(client.make(name, KeyCondition::Absent, first));
        }
        move_seat(&mut client.world, vnode, learner);
        for number in 0..40 {
            for name in &names {
                let before = KeyCondition::Value(Bytes::from(number.to_string()));
                let next = client.put(name, &(number + 1).to_string());
                assert!(client.make(name, before, next), "seed {seed}: {name} after {number}");
            }
        }
        finish(&mut client.world);
        assert!(client.world.primaries(client.table, names[0]).contains(&learner));
        for name in names {
            client.check_end(name, "40");
        }
    }
}
