//! Calls of SDKs: receipts tell whether an attempt was made, and fences stop those that come late.

use quoit_core::peer::PeerAccept;
use quoit_storage::codec;
use quoit_storage::version::{Actor, ChangeName, Dot, Version};

use super::repetitions::with_sum;
use super::*;
use crate::world::{repair_often, repair_seldom};

/// The second attempt of a call, from a gateway that has not seen the first.
fn second(first: &EditKey) -> EditKey {
    let id = ChangeId { begun: HybridTime::ZERO, ..first.id };
    EditKey { id, attempt: Some(2), may_be_made_again: true, ..repeated(first) }
}

/// A cluster whose item has the sum 0, and the item's coordinators.
fn cluster() -> (Client, [NodeId; 3]) {
    let mut client = Client::in_world(World::with(1, 3, repair_seldom));
    let nodes = client.coordinators();
    client.reset(nodes[0], 0);
    (client, nodes)
}

impl Client {
    fn call(&mut self, edit: ItemEdit) -> EditKey {
        EditKey { attempt: Some(1), ..self.begin(edit) }
    }

    fn ask_at(&mut self, at: NodeId, edit: &EditKey) -> Result<Edited, Failure> {
        let request = self.send(at, edit);
        self.answer(request)
    }

    /// Gives the item a sum, by plain writes that cut its list of changes. The first may have to learn a ballot.
    fn reset(&mut self, at: NodeId, sum: u32) {
        let value = Some(with_sum(sum).encode().expect("a small item").into());
        for _ in 0..2 {
            let put = crate::world::Put { value: value.clone(), ..crate::world::put("k", "") };
            self.world.put(at, self.table, put).expect("a majority is up");
        }
    }

    /// Has one replica alone accept a state that lists a call.
    fn leave_on(&mut self, at: NodeId, call: &EditKey) {
        self.leave_successor_on(at, at, call);
    }

    /// The same for a state that follows that of the replica `of`.
    fn leave_successor_on(&mut self, at: NodeId, of: NodeId, call: &EditKey) {
        self.world.run_ms(20);
        let latest = self.world.stored(of, self.table, "k").expect("it is intact");
        let version = Version {
            dot: Dot { time: self.time(), actor: Actor(at.0) },
            ..latest.versions()[0].clone()
        };
        let state = latest.after_calls(
            version,
            &[ChangeName::of_id((call.id.write.0, call.id.write.1))],
            at == of,
        );
        let (head, epoch) =
            (self.world.peer_head(at, self.table, b"k"), self.world.record(at).epoch);
        let accept = PeerAccept {
            head,
            epoch,
            key: key("k"),
            set: codec::encode(&state),
            values: Vec::new(),
            reserved_until: None,
        };
        self.world.tell(node(at.0 % 3 + 1), at, accept);
        self.world.run_ms(20);
    }

    /// Checks the item's sum, and the number of doubts.
    #[track_caller]
    fn check(&mut self, sum: u32, doubts: u64) {
        let nodes = self.world.running_ids();
        let counted: u64 =
            nodes.iter().map(|id| self.world.core(*id).counters().calls_in_doubt).sum();
        self.world.recover_all();
        self.world.run_ms(2_000);
        let got = self.world.get(node(1), self.table, "k").expect("all are up");
        assert_eq!((item_in(&got.siblings[0]), counted), (with_sum(sum), doubts));
    }
}

#[test]
fn receipts_tell_whether_a_call_was_made_also_after_power_failures() {
    let (mut client, nodes) = cluster();
    let [made, lost] = [add_one(), add_one()].map(|edit| client.call(edit));
    client.ask(&made).expect("all are up");
    client.reset(nodes[0], 10);
    for id in nodes {
        client.world.restart(id, true);
        client.world.run_ms(1_000);
    }
    client.world.crash(nodes[0], false);
    for call in [made, lost] {
        client.ask_at(nodes[1], &second(&call)).expect("a majority is up");
    }
    client.check(11, 0);
}

#[test]
fn receipts_of_states_that_have_lost_prove_nothing() {
    let (mut client, [a, b, _]) = cluster();
    let call = client.call(add_one());
    client.leave_on(a, &call);
    client.leave_on(b, &call);
    client.reset(a, 10);
    client.ask(&second(&call)).expect("all are up");
    client.check(11, 0);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_call_is_recognised_after_half_an_hour() {
    let (mut client, [a, ..]) = cluster();
    let call = client.call(add_one());
    client.ask(&call).expect("all are up");
    client.reset(a, 10);
    client.world.run_ms(34 * 60_000);
    client.ask(&second(&call)).expect("all are up");
    client.check(10, 0);
}

#[test]
fn a_call_stays_open_in_a_state_that_adopts_it_and_loses_too() {
    let (mut client, [a, b, _]) = cluster();
    let [call, other] = [add_one(), add_one()].map(|edit| client.call(edit));
    client.leave_on(a, &call);
    client.leave_successor_on(b, a, &other);
    client.reset(a, 10);
    client.ask(&second(&call)).expect("all are up");
    client.check(11, 0);
}

#[test]
fn a_call_that_only_repair_has_brought_to_a_majority_is_made() {
    let mut client = Client::in_world(World::with(1, 3, repair_often));
    client.reset(node(1), 0);
    let call = client.call(add_one());
    client.leave_on(node(1), &call);
    client.world.run_ms(10_000);
    client.reset(node(1), 10);
    client.ask(&second(&call)).expect("all are up");
    client.check(10, 0);
}

#[test]
fn a_call_is_made_again_and_counted_if_a_replica_that_could_tell_is_away_or_new() {
    for is_new in [false, true] {
        let (mut client, [a, b, c]) = cluster();
        let call = client.call(add_one());
        client.world.isolate(c);
        client.ask_at(a, &call).expect("a majority is up");
        client.reset(a, 10);
        client.world.recover_all();
        client.world.wipe(b);
        if is_new {
            client.world.start(b);
        }
        client.world.run_ms(10_000);
        let same_attempt = EditKey { may_be_made_again: false, ..second(&call) };
        assert!(client.ask_at(a, &same_attempt).expect_err("it would count twice").unknown);
        client.ask_at(a, &second(&call)).expect("a majority is up");
        client.check(11, 1);
    }
}

#[test]
fn the_receipt_of_a_minority_proves_nothing_among_fewer_replicas() {
    let (mut client, [a, ..]) = cluster();
    let call = client.call(add_one());
    client.leave_on(client.world.primaries(client.table, "k")[0], &call);
    client.reset(a, 10);
    client.world.rescale(client.table, 1);
    let (table, vnode) = (client.table, client.world.vnode_of("k"));
    client.world.run_until("one replica is left", |world| {
        let record = world.record(node(1));
        record.replica_count(vnode, record.table_by_id(table).expect("it exists").placement()) == 1
    });
    client.world.run_ms(2_000);
    client.ask(&second(&call)).expect("all are up");
    client.check(11, 1);
}

/// The first coordinator misses the fence. It still has its permit, has seen a later time, or has reserved the key since.
#[test]
fn a_first_attempt_that_comes_after_its_repetition_has_no_effect() {
    for (edit, additions) in
        [(put(&with_sum(5)), 0), (put(&with_sum(5)), 1), (add_one(), 0), (add_one(), 4)]
    {
        let (mut client, [a, b, _]) = cluster();
        let late = client.call(edit);
        client.world.cut(a, b);
        client.ask_at(b, &second(&late)).expect("a majority is up");
        client.reset(b, 10);
        for _ in 0..additions {
            let addition = client.call(add_one());
            client.ask_at(a, &addition).expect("a majority is up");
        }
        assert!(client.ask_at(a, &late).expect_err("it meets the fence").unknown);
        client.check(10 + additions, 0);
    }
}

#[test]
fn fences_outlast_power_failures_and_the_loss_of_each_disk() {
    let (mut client, nodes) = cluster();
    let late = client.call(add_one());
    client.ask(&second(&late)).expect("all are up");
    client.reset(nodes[0], 10);
    nodes.into_iter().for_each(|id| client.world.crash(id, true));
    client.world.recover_all();
    for id in nodes {
        client.world.run_ms(10_000);
        client.world.wipe(id);
        client.world.start(id);
    }
    client.world.run_ms(10_000);
    assert!(client.ask(&late).expect_err("it meets the fence").unknown);
    client.check(10, 0);
}

#[test]
fn plain_puts_take_one_step_also_beside_repetitions() {
    let (mut client, _) = cluster();
    for sum in 0..20 {
        let [lost, plain] = [add_one(), put(&with_sum(sum))].map(|edit| client.call(edit));
        client.ask(&EditKey { key: key("other"), ..second(&lost) }).expect("all are up");
        client.ask(&plain).expect("all are up");
        assert!(client.world.latest_state(client.table, &key("k")).may_be_blind());
        client.world.run_ms(330);
    }
}

#[test]
fn a_repetition_returns_its_items_while_the_state_has_them() {
    let mut client = Client::new(1, 3);
    let call = client.call(returning(add_one(), true, true));
    client.ask(&call).expect("all are up");
    // A refused repetition writes the same item under another ballot.
    let refused = client.call(only_if(add_one(), "attribute_exists(ok)"));
    client.ask(&second(&refused)).expect("all are up");
    let items = client.ask(&second(&call)).expect("all are up").items.expect("nothing has changed");
    assert_eq!((items.old, items.new.as_ref().map(item_in)), (None, Some(with_sum(1))));
    client.make(add_one());
    assert_eq!(client.ask(&second(&call)).expect("all are up").items, None);
}
