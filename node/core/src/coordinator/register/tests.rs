mod joint;
mod replicas;
mod reserving;
mod schedules;

use bytes::Bytes;
use quoit_protocol::change::Changed;
use quoit_protocol::{ClientResponse, Failure, FailureCode};
use quoit_ring::ClusterRecord;
use quoit_storage::codec;
use quoit_storage::version::Version;

use self::replicas::{B, C, Coordinator, Message, Replica, new_value, record, state};
use super::*;
use crate::turn::bench::OWN;

fn write(text: &str) -> RegisterTask {
    RegisterTask::Write(new_value(text))
}

fn add_one() -> RegisterTask {
    let action = Action::Add { amount: 1, ttl_ms: None };
    RegisterTask::Change { condition: Condition::Any, action }
}

/// Writes `new` if the key holds `old`.
fn replace(old: &'static str, new: &str) -> RegisterTask {
    let condition = Condition::Value(Bytes::from_static(old.as_bytes()));
    RegisterTask::Change { condition, action: Action::Write(new_value(new)) }
}

#[track_caller]
fn changed(response: ClientResponse) -> Changed {
    let ClientResponse::Changed(changed) = response else { panic!("{response:?}") };
    *changed
}

#[track_caller]
fn failure(response: ClientResponse) -> Failure {
    let ClientResponse::Failure(failure) = response else { panic!("{response:?}") };
    failure
}

/// The value in an answer, as text.
fn value_of(changed: &Changed) -> Option<&str> {
    let value = changed.value.as_ref()?;
    Some(std::str::from_utf8(&value.value).expect("a text"))
}

impl Coordinator {
    fn replica(&mut self, node: NodeId) -> &mut Replica {
        self.replicas.get_mut(&node).expect("a replica")
    }

    /// The nodes that hold a state with this value, ascending.
    fn holders(&self, text: &str) -> Vec<NodeId> {
        let content = new_value(text).content;
        let holds = |set: &SiblingSet| set.versions().iter().any(|it| it.content == content);
        let holders = self.replicas.iter().filter(|(_, replica)| holds(&replica.set));
        holders.map(|(node, _)| *node).collect()
    }

    /// A ballot of another coordinator, above all until now.
    fn other_ballot(&self) -> Dot {
        Dot { time: self.bench.clock.last().plus_ms(1), actor: Actor(8) }
    }

    /// Takes the operation to the point at which its new state is sent. Then B and C refuse the state, because they have
    /// promised a greater ballot to another coordinator. The own replica has not received the state.
    fn send_and_refuse(&mut self, task: RegisterTask) {
        self.begin([task]);
        self.serve([OWN, B]);
        assert_eq!(self.waits_for(), Some(Step::Acceptance));
        let ballot = self.other_ballot();
        [B, C].into_iter().for_each(|node| self.replica(node).promised = Some(ballot));
        self.serve([B, C]);
        assert_eq!(self.waits_for(), Some(Step::Pause));
    }
}

#[test]
fn a_plain_write_is_done_after_one_step() {
    let mut key = Coordinator::holding(&state(10, "old"));
    key.begin([write("new")]);
    assert_eq!(key.asked().len(), 3);
    key.serve([C]);
    assert_eq!(key.waits_for(), Some(Step::Acceptance));
    key.serve([OWN]);
    let ClientResponse::Written(written) = key.response(0) else { panic!("another answer") };
    let ballot = key.replica(C).set.ballot().expect("it was written");
    assert_eq!((written.dot, written.acknowledged), ((ballot.actor.0, ballot.time), 2));
    assert_eq!(key.holders("new"), [C, OWN]);
}

#[test]
fn a_change_is_based_on_the_latest_state_of_a_majority() {
    let mut key = Coordinator::holding(&state(10, "free"));
    key.replica(B).set = state(20, "ann");
    key.begin([replace("ann", "ben")]);
    key.serve([OWN, B]);
    assert_eq!(key.waits_for(), Some(Step::Acceptance));
    key.serve([OWN, C]);
    let changed = changed(key.response(0));
    assert!(changed.is_done && changed.value.is_none());
    assert_eq!(key.holders("ben"), [C, OWN]);
}

#[test]
fn a_false_condition_is_answered_at_once_only_if_a_majority_holds_the_state() {
    let mut key = Coordinator::holding(&state(10, "ann"));
    key.begin([replace("free", "ben")]);
    key.serve([OWN, B]);
    let answer = changed(key.response(0));
    assert_eq!((answer.is_done, value_of(&answer)), (false, Some("ann")));
    assert_eq!(key.waits_for(), None);

    let mut key = Coordinator::holding(&state(10, "free"));
    key.replica(B).set = state(20, "ann");
    key.begin([replace("free", "ben")]);
    key.serve([OWN, B]);
    assert_eq!(key.waits_for(), Some(Step::Promises), "C may hold the state too");
    key.wait();
    assert_eq!(key.waits_for(), Some(Step::Acceptance));
    key.serve([OWN, B]);
    let answer = changed(key.response(0));
    assert_eq!((answer.is_done, value_of(&answer)), (false, Some("ann")));
    assert_eq!(key.holders("ann"), [B, OWN]);
}

#[test]
fn requests_that_wait_together_are_done_under_one_ballot() {
    let mut key = Coordinator::holding(&state(10, "5"));
    key.begin([add_one(), add_one(), write("x"), replace("5", "6"), RegisterTask::Read]);
    key.serve([OWN, B]);
    key.serve([OWN, B]);
    for (number, value) in [(0, "6"), (1, "7")] {
        assert_eq!(value_of(&changed(key.response(number))), Some(value));
    }
    assert!(matches!(key.response(2), ClientResponse::Written(_)));
    assert!(!changed(key.response(3)).is_done);
    let ClientResponse::Got(got) = key.response(4) else { panic!("another answer") };
    assert_eq!((&got.siblings[0].value[..], got.siblings.len()), (&b"x"[..], 1));
}

#[test]
fn a_refused_change_takes_effect_once_whether_or_not_a_replica_has_stored_it() {
    for majority in [[OWN, B], [B, C]] {
        let mut key = Coordinator::holding(&state(10, "0"));
        key.send_and_refuse(add_one());
        key.serve([OWN]);
        assert_eq!(key.holders("1"), [OWN]);
        key.wait();
        key.serve(majority);
        assert_eq!(key.waits_for(), Some(Step::Acceptance));
        key.serve(majority);
        let changed = changed(key.response(0));
        assert_eq!((changed.is_done, value_of(&changed)), (true, Some("1")));
        let ballot = key.replica(B).set.ballot().expect("it was written");
        assert_eq!(changed.dot, (ballot.actor.0, ballot.time), "the context fits the state");
    }
}

#[test]
fn time_is_not_settled_while_a_replica_may_still_accept_an_earlier_state() {
    let mut key = Coordinator::holding(&state(10, "0"));
    key.send_and_refuse(add_one());
    let oldest = |key: &Coordinator| {
        key.operation.as_ref().and_then(RegisterOperation::oldest_ballot).expect("it goes on")
    };
    let sent = oldest(&key);
    key.wait();
    assert_eq!((key.waits_for(), oldest(&key)), (Some(Step::Promises), sent));
    key.serve([OWN]);
    assert_eq!(key.replica(OWN).set.ballot().map(|ballot| ballot.time), Some(sent));
}

#[test]
fn a_refused_change_ends_as_unknown_if_a_plain_write_has_hidden_its_traces() {
    let mut key = Coordinator::holding(&state(10, "0"));
    key.send_and_refuse(add_one());
    let written = state(key.other_ballot().time.0, "7");
    [B, C].into_iter().for_each(|node| key.replica(node).set = written.clone());
    while key.waits_for().is_some() {
        key.wait();
        key.serve([B, C]);
    }
    let failure = failure(key.response(0));
    assert!(failure.unknown, "{failure:?}");
    assert_eq!(key.holders("7"), [B, C]);
}

#[test]
fn plain_writes_continue_the_list_after_a_client_had_to_begin_a_change_again() {
    let mut key = Coordinator::holding(&state(10, "0"));
    let begun_at = |key: &Coordinator, time: u64| RegisterRequest {
        name: Some(ChangeName::of_id((time, 0))),
        tried_since: Some(HybridTime(time)),
        ..key.request(0, add_one())
    };
    let early = begun_at(&key, 5);
    key.begin_requests(vec![early]);
    key.serve([OWN, B]);
    let failure = failure(key.response(0));
    assert_eq!((failure.code, failure.unknown), (FailureCode::Conflict, false));

    key.begin([write("1")]);
    assert_eq!(key.waits_for(), Some(Step::Promises));
    key.serve([OWN, B]);
    key.serve([OWN, B]);
    assert!(matches!(key.response(0), ClientResponse::Written(_)));
    // This change was begun before the plain write.
    let late = begun_at(&key, 12);
    key.begin_requests(vec![late]);
    key.serve([OWN, B]);
    key.serve([OWN, B]);
    assert_eq!(value_of(&changed(key.response(0))), Some("2"));
}

#[test]
fn an_addition_that_is_repeated_returns_its_sum_each_time() {
    let mut key = Coordinator::holding(&state(10, "0"));
    for is_repeated in [false, true, true] {
        let request = RegisterRequest {
            name: Some(ChangeName::of_id((12, 0))),
            tried_since: Some(HybridTime(12)),
            may_be_done: is_repeated,
            ..key.request(0, add_one())
        };
        key.begin_requests(vec![request]);
        while key.waits_for().is_some() {
            key.serve([OWN, B]);
        }
        let answer = changed(key.response(0));
        assert_eq!((answer.is_done, value_of(&answer)), (true, Some("1")));
    }
}

#[test]
fn a_condition_is_not_false_while_an_earlier_attempt_may_make_the_change() {
    let free = state(10, "free");
    let mut key = Coordinator::holding(&free);
    key.send_and_refuse(replace("free", "ann"));
    let dot = key.other_ballot();
    let ben = Version::new(dot, new_value("ben").content, None);
    let ben = free.after(ben, &[]);
    [B, C].into_iter().for_each(|node| key.replica(node).set = ben.clone());
    key.bench.clock.observe(dot.time);
    key.wait();
    key.serve([B, C]);
    // Both hold the same state, but the state with "ann" is still on its way to this node's replica.
    assert_eq!(key.waits_for(), Some(Step::Acceptance));
    key.serve([B, C]);
    let answer = changed(key.response(0));
    assert_eq!((answer.is_done, value_of(&answer)), (false, Some("ben")));
}

#[test]
fn a_request_that_runs_out_of_time_is_unknown_only_if_its_change_was_sent() {
    for is_sent in [false, true] {
        let mut key = Coordinator::holding(&state(10, "0"));
        let mut requests = vec![key.request(0, add_one()), key.request(1, add_one())];
        requests[0].deadline = key.bench.now().plus_ms(50);
        key.begin_requests(requests);
        if is_sent {
            key.serve([OWN, B]);
        }
        key.wait();
        let failure = failure(key.response(0));
        assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, is_sent));
        // The other request goes on.
        if !is_sent {
            key.serve([OWN, B]);
        }
        key.serve([OWN, B]);
        let sum = if is_sent { "2" } else { "1" };
        assert_eq!(value_of(&changed(key.response(1))), Some(sum));
    }
}

#[test]
fn a_round_needs_a_majority_that_can_be_reached() {
    let mut key = Coordinator::holding(&state(10, "0"));
    [B, C].into_iter().for_each(|node| key.bench.cluster.liveness.on_disconnected(node));
    key.begin([add_one()]);
    assert!(!failure(key.response(0)).unknown);

    let mut key = Coordinator::holding(&state(10, "0"));
    key.begin([write("1")]);
    for node in [B, C] {
        key.bench.cluster.liveness.on_disconnected(node);
        key.step(|operation, turn, lent| operation.on_peer_lost(node, turn, lent));
    }
    key.wait();
    assert!(failure(key.response(0)).unknown);
}

#[test]
fn a_node_whose_ballots_are_refused_because_of_its_clock_leaves_the_key_to_another() {
    for (is_ahead, code) in [(false, FailureCode::Unavailable), (true, FailureCode::NotServing)] {
        let mut key = Coordinator::holding(&state(10, "0"));
        if is_ahead {
            let clock = &mut key.bench.clock;
            let later = clock.lease().plus_ms(3_600_000);
            clock.observe(later);
            clock.extend(later.plus_ms(1_000));
        }
        key.begin([add_one()]);
        for node in [B, C] {
            let (request, _) = key.take(node);
            let refusal = Refusal::Storage("the coordinator's clock is far ahead".to_owned());
            key.answer(node, request, ReplicaAnswer::Read(Err(refusal), HybridTime::ZERO));
        }
        let failure = failure(key.response(0));
        assert_eq!((failure.code, failure.unknown), (code, false));
    }
}

#[test]
fn a_replica_that_cannot_be_reached_gets_a_hint() {
    let mut key = Coordinator::holding(&state(10, "0"));
    key.bench.cluster.liveness.on_disconnected(B);
    key.begin([write("1")]);
    key.serve([OWN, C]);
    assert!(matches!(key.response(0), ClientResponse::Written(_)));
    assert_eq!(key.bench.observer.counters.hints.noted, 1);
}

#[test]
fn an_attempt_waits_for_a_longer_lease_of_the_clock() {
    let mut key = Coordinator::holding(&state(10, "0"));
    let lease = key.bench.clock.lease();
    key.bench.clock.observe(lease);
    key.begin([add_one()]);
    assert_eq!((key.waits_for(), key.asked().len()), (Some(Step::Lease), 0));
    key.bench.clock.extend(lease.plus_ms(1_000));
    key.step(RegisterOperation::on_lease);
    assert_eq!((key.waits_for(), key.asked().len()), (Some(Step::Promises), 3));
}

#[test]
fn a_new_record_ends_the_attempt_and_another_one_follows() {
    let mut key = Coordinator::holding(&state(10, "0"));
    key.begin([add_one()]);
    key.step(RegisterOperation::on_new_record);
    assert_eq!(key.waits_for(), Some(Step::Promises), "the record is the same");
    key.bench.follow(ClusterRecord { epoch: Epoch(9), ..record() });
    key.step(RegisterOperation::on_new_record);
    assert_eq!(key.waits_for(), Some(Step::Pause));
    key.serve([OWN, B, C]);
    assert_eq!(key.waits_for(), Some(Step::Pause), "the answers are outdated");
    key.wait();
    let fence = key.operation.as_ref().map(RegisterOperation::fence);
    assert_eq!(fence.and_then(|fence| fence.epoch), Some(Epoch(9)));
    key.serve([OWN, B]);
    key.serve([OWN, B]);
    assert_eq!(value_of(&changed(key.response(0))), Some("1"));
}

#[test]
fn replicas_that_follow_another_record_are_asked_again_after_a_pause() {
    for refusal in [Refusal::WrongConfiguration, Refusal::UnknownTable] {
        let mut key = Coordinator::holding(&state(10, "0"));
        key.begin([add_one()]);
        for node in [B, C] {
            let (request, _) = key.take(node);
            let refused = ReplicaAnswer::Read(Err(refusal.clone()), HybridTime::ZERO);
            key.answer(node, request, refused);
        }
        assert_eq!(key.waits_for(), Some(Step::Pause));
        key.wait();
        key.serve([B, C]);
        key.serve([B, C]);
        assert_eq!(value_of(&changed(key.response(0))), Some("1"));
    }
}

#[test]
fn a_write_without_a_condition_does_not_need_the_value_that_it_replaces() {
    let put = |condition| {
        let action = Action::Write(new_value("new"));
        RegisterTask::Change { condition, action }
    };
    for (condition, is_needed) in [(Condition::Any, false), (Condition::Present, true)] {
        let mut key = Coordinator::holding(&state(10, "old"));
        key.begin([put(condition)]);
        let asks_values = |(node, message): &(NodeId, Message)| {
            *node == OWN && matches!(message, Message::Promise { with_values: true, .. })
        };
        assert_eq!(key.asked().iter().any(asks_values), is_needed);
    }
}

#[test]
fn a_value_that_is_lost_can_be_replaced_while_others_read_it() {
    let mut key = Coordinator::holding(&state(10, "old"));
    key.begin([RegisterTask::Read, write("new")]);
    for node in [OWN, B] {
        let (request, _) = key.take(node);
        key.answer(node, request, ReplicaAnswer::Read(Err(Refusal::Unreadable), HybridTime::ZERO));
    }
    let failure = failure(key.response(0));
    assert_eq!((failure.code, failure.unknown), (FailureCode::Unavailable, false));
    assert_eq!(key.waits_for(), Some(Step::Acceptance));
    key.serve([OWN, B]);
    assert!(matches!(key.response(1), ClientResponse::Written(_)));
    assert_eq!(key.holders("new"), [B, OWN]);
}

#[test]
fn an_out_of_line_value_that_the_own_replica_lacks_comes_from_another_one() {
    let long = "x".repeat(100_000);
    let set = state(20, &long);
    let dot = set.ballot().expect("it has a version");
    let values = vec![OutOfLineValue { dot, bytes: Bytes::from(long.clone()) }];
    let mut key = Coordinator::holding(&state(10, "short"));
    *key.replica(B) = Replica { set, values, ..Replica::default() };
    key.begin([RegisterTask::Read]);
    key.serve([OWN, B]);
    let asked = key.asked().into_iter();
    let asked = asked.filter(|(_, it)| matches!(it, Message::Promise { with_values: true, .. }));
    assert_eq!(asked.count(), 3);
    key.serve([OWN, B]);
    key.wait();
    key.serve([OWN, B]);
    let ClientResponse::Got(got) = key.response(0) else { panic!("another answer") };
    assert_eq!(got.siblings[0].value, long);
    assert_eq!(key.replica(OWN).values[0].bytes, long);
}

#[test]
fn a_replica_that_has_lost_the_key_gets_it_by_another_round() {
    let mut key = Coordinator::holding(&state(10, "a"));
    key.begin([RegisterTask::Read]);
    let (request, _) = key.take(B);
    key.answer(B, request, ReplicaAnswer::Read(Err(Refusal::Unreadable), HybridTime::ZERO));
    key.serve([OWN, C]);
    assert!(matches!(key.response(0), ClientResponse::Got(_)));
    let rebuilds = key.bench.pending.rebuilds.queue.iter().map(|rebuild| rebuild.node);
    assert_eq!(rebuilds.collect::<Vec<_>>(), [B]);

    // The others agree. Yet the state is written, because B cannot get it in another way.
    key.begin([RegisterTask::Rebuild]);
    key.serve([OWN, C]);
    assert_eq!(key.waits_for(), Some(Step::Acceptance));
    key.serve([OWN, B]);
    assert_eq!(key.waits_for(), None);
    let ballot = key.replica(B).set.ballot();
    assert_eq!(key.replica(OWN).set.ballot(), ballot);
}

#[test]
fn a_slow_replica_is_not_awaited_for_long_after_another_one_has_refused() {
    let mut key = Coordinator::holding(&state(10, "a"));
    key.begin([write("b")]);
    let ballot = key.other_ballot();
    key.replica(C).promised = Some(ballot);
    key.serve([OWN, C]);
    assert_eq!(key.waits_for(), Some(Step::Acceptance), "B may still accept");
    key.wait();
    assert_eq!(key.waits_for(), Some(Step::Pause));
    key.wait();
    key.serve([OWN, C]);
    key.serve([OWN, C]);
    assert!(matches!(key.response(0), ClientResponse::Written(_)));
}

#[test]
fn pauses_are_longer_than_the_attempts_that_a_rival_interrupts() {
    let pauses_ms = |is_separate, attempt_ms| {
        let mut record = record();
        record.layout.as_mut().expect("it has a layout").is_separate = is_separate;
        for member in record.members.iter_mut().filter(|member| member.id != OWN) {
            member.zone.datacenter = "far".to_owned();
        }
        let mut key = Coordinator::new(record);
        let deadline = key.bench.now().plus_ms(60_000);
        let request = RegisterRequest { deadline, ..key.request(0, add_one()) };
        key.begin_requests(vec![request]);
        let pauses = (0..10).map(|_| {
            key.bench.at_ms += attempt_ms;
            let ballot = key.other_ballot();
            [B, C].into_iter().for_each(|node| key.replica(node).promised = Some(ballot));
            key.serve([B, C]);
            assert_eq!(key.waits_for(), Some(Step::Pause));
            let began_ms = key.bench.at_ms;
            key.wait();
            key.bench.at_ms - began_ms
        });
        pauses.collect::<Vec<_>>()
    };
    assert!(pauses_ms(false, 1).iter().all(|ms| *ms <= PAUSE_MS_MAX));
    assert!(pauses_ms(false, 200)[0] <= PAUSE_MS_FIRST, "a change of coordinators is quick");
    for is_separate in [false, true] {
        let longest_ms = pauses_ms(is_separate, 200).into_iter().max().expect("there were several");
        assert!((400..=SLOW_PAUSE_MS_MAX).contains(&longest_ms), "{longest_ms}");
    }
}

#[test]
fn the_wait_for_a_silent_replica_does_not_lengthen_the_pauses() {
    let mut key = Coordinator::new(record());
    let deadline = key.bench.now().plus_ms(60_000);
    let request = RegisterRequest { deadline, ..key.request(0, add_one()) };
    key.begin_requests(vec![request]);
    for attempt in 0..6 {
        let ballot = key.other_ballot();
        key.replica(B).promised = Some(ballot);
        key.serve([OWN, B]);
        key.wait();
        assert_eq!(key.waits_for(), Some(Step::Pause));
        let began_ms = key.bench.at_ms;
        key.wait();
        assert!(key.bench.at_ms - began_ms <= PAUSE_MS_FIRST << attempt);
    }
}

#[test]
fn a_late_rebuild_is_left_to_others_only_if_they_have_interrupted_it() {
    for has_rival in [false, true] {
        let mut key = Coordinator::holding(&state(10, "1"));
        key.begin([RegisterTask::Rebuild]);
        let stored_key = key.operation.as_ref().expect("it waits").stored_key().clone();
        if has_rival {
            let ballot = key.other_ballot();
            [B, C].into_iter().for_each(|node| key.replica(node).promised = Some(ballot));
            key.serve([B, C]);
        }
        while key.waits_for().is_some() {
            key.wait();
        }
        assert_eq!(key.bench.pending.rebuilds.has_yielded(&stored_key, key.bench.now()), has_rival);
    }
}

#[test]
fn a_promise_with_a_state_above_the_ballot_counts_as_a_refusal() {
    let mut key = Coordinator::holding(&state(10, "1"));
    key.begin([add_one()]);
    let set = codec::encode(&state(key.other_ballot().time.0, "8"));
    let (request, _) = key.take(B);
    key.answer(B, request, ReplicaAnswer::Read(Ok((set, Vec::new())), HybridTime::ZERO));
    key.serve([OWN, C]);
    key.serve([OWN, C]);
    assert_eq!(value_of(&changed(key.response(0))), Some("2"));
}
