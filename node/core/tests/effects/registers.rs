//! Requests for keys of a `register` table: which node coordinates them, which of them wait, and what a new version of
//! the cluster record means for them.

mod reads;

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quoit_core::event::{StorageAnswer, StorageRequest};
use quoit_core::operation::not_done;
use quoit_core::peer::{
    AskPromise, ChangeForwarded, Detail, Forward, Forwarded, HandOver, PeerAccept, PeerMessage,
    PeerPromise, Ping, Refusal, RepairHead,
};
use quoit_core::{Effect, Effects, Event, Now};
use quoit_protocol::change::{ChangeId, ChangeKey, Changed, KeyAction, KeyCondition};
use quoit_protocol::{
    ClientResponse, Failure, FailureCode, Get, Head, Key, Seen, Sibling, Write, WriteId, Written,
    value_checksum,
};
use quoit_ring::{ConflictPolicy, Epoch, HybridTime, Level, NodeId, Placement, WallTime};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{MutationOutcome, Promised};
use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version};

use crate::bench::{Bench, NOW, TIME, VALUE, found, found_here, key, merged, ping};

/// A key whose requests meet at this node, if all nodes can be reached.
fn key_of(bench: &Bench, coordinator: u64) -> Key {
    let record = bench.followed();
    let meets_there = |name: &u8| {
        let token = record.token(&[*name]);
        let order: Vec<_> =
            record.register_coordinators(record.vnodes.vnode_of(token), 3, token).collect();
        order.first() == Some(&NodeId(coordinator))
    };
    let name = (b'a'..=b'z').find(meets_there).expect("keys are spread over the nodes");
    Key { partition: Bytes::copy_from_slice(&[name]), sort: Bytes::new() }
}

fn head_of(bench: &Bench, key: &Key) -> Head {
    let record = bench.followed();
    let vnode = record.vnodes.vnode_of(record.token(&key.partition));
    Head { vnode, configuration: record.configuration(vnode), ..bench.head() }
}

fn write_of(bench: &Bench, coordinator: u64) -> Write {
    let key = key_of(bench, coordinator);
    let token = bench.followed().token(&key.partition);
    let checksum = value_checksum(token, &VALUE);
    Write { head: head_of(bench, &key), key, checksum, ..bench.write() }
}

fn change_of(bench: &Bench, key: Key) -> Box<ChangeKey> {
    Box::new(ChangeKey {
        head: head_of(bench, &key),
        key,
        condition: KeyCondition::Absent,
        action: KeyAction::Delete,
        id: ChangeId { write: WriteId(1, 2), begun: HybridTime::ZERO },
        is_repeated: false,
        is_listed: false,
    })
}

fn changed(value: Option<Sibling>) -> Box<ChangeForwarded> {
    let (context, dot) = (Bytes::new(), (3, HybridTime(3)));
    let changed = Changed { time: TIME, is_done: true, value, context, dot, acknowledged: 2 };
    Box::new(ChangeForwarded { changed })
}

fn wait_ms(bench: &mut Bench, ms: u64) {
    let Now { instant, wall } = bench.now;
    bench.now = Now { instant: instant.plus_ms(ms), wall: WallTime(wall.0 + ms) };
}

/// The messages to peers: receiver, request id, and message.
fn sent(effects: &[Effect]) -> Vec<(u64, u64, PeerMessage)> {
    let sent = |effect: &Effect| match effect {
        Effect::ToPeer { to, request, message } => Some((to.0, *request, message.clone())),
        _ => None,
    };
    effects.iter().filter_map(sent).collect()
}

/// The answers to the client, by request id.
fn answers(effects: &[Effect]) -> Vec<(u64, ClientResponse)> {
    let answer = |effect: &Effect| match effect {
        Effect::ToClient { request, message, .. } => Some((*request, message.clone())),
        _ => None,
    };
    effects.iter().filter_map(answer).collect()
}

/// The ids of the requests that are answered by [`Written`].
fn written(effects: &[Effect]) -> Vec<u64> {
    let is_written = |(request, answer)| match answer {
        ClientResponse::Written(_) => Some(request),
        _ => None,
    };
    answers(effects).into_iter().filter_map(is_written).collect()
}

/// The peers accept the states that were sent to them.
fn accept(bench: &mut Bench, effects: &[Effect]) -> Effects {
    let mut more = Effects::new();
    for (to, request, message) in sent(effects) {
        if let PeerMessage::AcceptKey(_) = message {
            more.extend(bench.peer(to, request, merged()));
        }
    }
    more
}

fn is_forwarded_to(node: u64, effects: &[Effect]) -> bool {
    let is_forward = |(to, _, message): &(u64, u64, PeerMessage)| {
        *to == node && matches!(message, PeerMessage::Forward(_) | PeerMessage::ForwardChange(_))
    };
    sent(effects).iter().any(is_forward)
}

#[test]
fn writes_and_changes_go_to_the_node_that_coordinates_their_key() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 2);
    let change = change_of(&bench, write.key.clone());
    let asked = sent(&bench.ask(8, write));
    let [(2, request, PeerMessage::Forward(_))] = &asked[..] else { panic!("{asked:?}") };
    let result = Ok(Written { time: TIME, context: Bytes::new(), dot: (1, TIME), acknowledged: 2 });
    assert_eq!(written(&bench.peer(2, *request, Box::new(Forwarded { result }))), [8]);
    let asked = sent(&bench.ask(9, change));
    let [(2, request, PeerMessage::ForwardChange(_))] = &asked[..] else { panic!("{asked:?}") };
    let answers = answers(&bench.peer(2, *request, changed(None)));
    assert!(matches!(&answers[..], [(9, ClientResponse::Changed(_))]), "{answers:?}");
    assert_eq!(bench.core.operation_count(), 0);
}

#[test]
fn a_change_does_not_wait_for_a_coordinator_that_turns_out_to_be_slow() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let change = change_of(&bench, key_of(&bench, 2));
    assert!(is_forwarded_to(2, &bench.ask(9, change)));
    let ping = Ping { is_slow: true, ..crate::bench::ping() };
    let answers = answers(&bench.peer(2, 0, ping));
    assert!(
        matches!(&answers[..], [(9, ClientResponse::Failure(it))] if it.unknown),
        "{answers:?}"
    );
}

#[test]
fn a_primary_coordinates_what_a_peer_has_forwarded() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 2);
    let effects = bench.peer(3, 5, Box::new(Forward { write }));
    assert!(!is_forwarded_to(2, &effects));
    let is_answer = |(to, request, message): &(u64, u64, PeerMessage)| {
        (*to, *request) == (3, 5) && matches!(message, PeerMessage::Forwarded(_))
    };
    assert!(sent(&accept(&mut bench, &effects)).iter().any(is_answer));
}

#[test]
fn another_node_coordinates_while_the_first_one_is_lost() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 2);
    bench.handle(Event::PeerDisconnected { node: NodeId(2) });
    let effects = bench.ask(8, write);
    assert!(!effects.is_empty() && !is_forwarded_to(2, &effects), "{effects:?}");
}

#[test]
fn another_node_coordinates_for_a_while_after_the_first_one_did_not_serve() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 2);
    let asked = sent(&bench.ask(8, write.clone()));
    let [(2, request, PeerMessage::Forward(_))] = &asked[..] else { panic!("{asked:?}") };
    let result = Err(not_done(FailureCode::NotServing, "its disk is full"));
    let answers = answers(&bench.peer(2, *request, Box::new(Forwarded { result })));
    assert!(matches!(&answers[..], [(8, ClientResponse::Failure(_))]), "{answers:?}");
    let again = bench.ask(9, write.clone());
    assert!(!again.is_empty() && !is_forwarded_to(2, &again), "{again:?}");
    wait_ms(&mut bench, 1_000);
    bench.peer(2, 0, ping());
    assert!(is_forwarded_to(2, &bench.ask(10, write)));
}

#[test]
fn a_client_gets_the_time_at_which_the_coordinator_has_answered() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 2);
    let asked = sent(&bench.ask(8, write));
    let [(2, request, PeerMessage::Forward(_))] = &asked[..] else { panic!("{asked:?}") };
    let time = TIME.plus_ms(1_000);
    let result = Err(Failure { time, ..not_done(FailureCode::Conflict, "others were first") });
    let answers = answers(&bench.peer(2, *request, Box::new(Forwarded { result })));
    let [(8, ClientResponse::Failure(failure))] = &answers[..] else { panic!("{answers:?}") };
    assert!(failure.time >= time, "{failure:?}");
}

#[test]
fn a_client_whose_time_the_coordinator_refuses_gets_the_time_of_the_coordinator() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 2);
    let asked = sent(&bench.ask(8, write));
    let [(2, request, PeerMessage::Forward(_))] = &asked[..] else { panic!("{asked:?}") };
    let failure = Failure { time: HybridTime(77), ..not_done(FailureCode::TimeAhead, "too late") };
    let effects = bench.peer(2, *request, Box::new(Forwarded { result: Err(failure.clone()) }));
    assert_eq!(answers(&effects), [(8, failure.into())]);
}

#[test]
fn requests_that_come_during_a_round_of_their_key_share_the_next_one() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 1);
    let first = bench.ask(1, write.clone());
    for request in [2, 3] {
        assert_eq!(bench.ask(request, write.clone()), []);
    }
    assert_eq!(bench.core.operation_count(), 3);
    let second = accept(&mut bench, &first);
    assert_eq!(written(&second), [1]);
    assert_eq!(written(&accept(&mut bench, &second)), [2, 3]);
    assert_eq!((bench.core.operation_count(), bench.core.counters().rounds), (0, 2));
}

#[test]
fn a_request_that_has_waited_until_its_deadline_is_certainly_not_done() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 1);
    bench.ask(1, write.clone());
    let head = Head { deadline_ms: 100, ..write.head.clone() };
    assert_eq!(bench.ask(2, Write { head, ..write }), []);
    assert!(bench.core.next_deadline() <= Some(NOW.instant.plus_ms(100)));
    wait_ms(&mut bench, 100);
    let answers = answers(&bench.handle(Event::Tick));
    let [(2, ClientResponse::Failure(failure))] = &answers[..] else { panic!("{answers:?}") };
    assert!(!failure.unknown && failure.code == FailureCode::Unavailable, "{failure:?}");
}

#[test]
fn the_number_of_requests_that_wait_for_one_key_is_limited() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 1);
    // Another level has another pool, so all requests reach the key.
    let mut first = write.clone();
    first.head.level = Some(Level::Quorum);
    bench.ask(0, first);
    for request in 1..=64 {
        assert_eq!(bench.ask(request, write.clone()), []);
    }
    let mut last = write;
    last.head.level = Some(Level::Quorum);
    let answers = answers(&bench.ask(65, last));
    let [(65, ClientResponse::Failure(failure))] = &answers[..] else { panic!("{answers:?}") };
    assert!(!failure.unknown && failure.code == FailureCode::Overloaded, "{failure:?}");
}

#[test]
fn a_replica_serves_the_steps_of_a_round_under_its_own_version_of_the_record_only() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let is_refused = |effects: &[Effect]| {
        let refused = Err(Refusal::WrongConfiguration);
        matches!(
            effects,
            [Effect::ToPeer { message: PeerMessage::ReadAnswer(answer), .. }]
                if answer.found == refused
        )
    };
    let epoch = bench.core.epoch();
    let head = bench.peer_head(TIME);
    let promise = PeerPromise {
        head,
        epoch,
        key: key(),
        ballot: (TIME, 5),
        detail: Detail::Set,
        calls: Vec::new(),
    };
    for other in [Epoch(epoch.0 - 1), Epoch(epoch.0 + 1)] {
        assert!(is_refused(&bench.peer(2, 5, PeerPromise { epoch: other, ..promise.clone() })));
    }
    let asked = bench.peer(2, 6, promise);
    let [Effect::ToStorage { tag, request: StorageRequest::Promise { .. }, .. }] = &asked[..]
    else {
        panic!("{asked:?}")
    };
    let record = bench.followed().clone();
    bench.follow(record);
    let promised = Promised { set: Bytes::new(), values: Vec::new(), floor: HybridTime::ZERO };
    let answer = StorageAnswer::Promised(Ok(Box::new(promised)), None);
    assert!(is_refused(&bench.storage(*tag, answer)), "the record has changed meanwhile");
}

#[test]
fn a_replica_refuses_ballots_that_are_far_ahead_of_its_clock() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    for (ahead_ms, is_served) in [(60_000, true), (3_600_000, false)] {
        let (head, epoch, time) =
            (bench.peer_head(TIME), bench.core.epoch(), TIME.plus_ms(ahead_ms));
        let version = Version::new(Dot { time, actor: Actor(5) }, Content::Tombstone, None);
        let set = codec::encode(&SiblingSet::blind(version, &[]));
        let accept =
            PeerAccept { head, epoch, key: key(), set, values: Vec::new(), reserved_until: None };
        let promise = PeerPromise {
            head,
            epoch,
            key: key(),
            ballot: (time, 5),
            detail: Detail::Set,
            calls: Vec::new(),
        };
        for effects in [bench.peer(2, 5, promise), bench.peer(2, 6, accept)] {
            let asks_storage = matches!(&effects[..], [Effect::ToStorage { .. }]);
            assert_eq!(asks_storage, is_served, "{effects:?}");
        }
    }
}

/// The peer may be a former owner. It keeps the state until an owner holds this one or a later one.
#[test]
fn a_round_replaces_a_state_that_a_peer_hands_over_and_a_promise_forbids() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let record = bench.followed();
    let (table, epoch) = (bench.head().table, record.epoch);
    let key = StoredKey::new(record.token(b"k"), table, b"k", b"").expect("short");
    let dot = Dot { time: HybridTime(3), actor: Actor(5) };
    let version = Version::new(dot, Content::Tombstone, None);
    let set = codec::encode(&SiblingSet::blind(version, &[]));
    let head = RepairHead {
        epoch,
        placement: Placement::new(3),
        time: TIME,
        deadline_ms: 1_000,
        configuration: None,
    };
    let rows = vec![(key.bytes().clone(), (set, Vec::new()))];
    let asked = bench.peer(2, 7, HandOver { head, rows });
    let [Effect::ToStorage { tag, request: StorageRequest::ApplyMany { .. }, .. }] = &asked[..]
    else {
        panic!("{asked:?}")
    };
    let answer = StorageAnswer::AppliedMany(vec![MutationOutcome::Blocked(key)]);
    let asked = sent(&bench.storage(*tag, answer)).into_iter();
    let promises = asked.filter(|(.., message)| matches!(message, PeerMessage::PromiseKey(_)));
    assert_eq!(promises.map(|(to, ..)| to).collect::<BTreeSet<_>>(), BTreeSet::from([2, 3]));
}

#[test]
fn a_round_begins_again_under_a_new_version_of_the_record() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 1);
    bench.ask(1, write);
    let record = bench.followed().clone();
    let mut effects = bench.follow(record);
    for _ in 0..20 {
        wait_ms(&mut bench, 10);
        effects.extend(bench.handle(Event::Tick));
    }
    let epoch = bench.core.epoch();
    let epochs = sent(&effects).into_iter().filter_map(|(.., message)| match message {
        PeerMessage::PromiseKey(promise) => Some(promise.epoch),
        _ => None,
    });
    assert_eq!(epochs.collect::<BTreeSet<_>>(), BTreeSet::from([epoch]));
}

#[test]
fn no_time_is_settled_that_a_round_in_progress_has_not_reached() {
    let mut bench = Bench::new(ConflictPolicy::Register);
    let write = write_of(&bench, 1);
    bench.ask(1, write);
    wait_ms(&mut bench, 50);
    for (until, is_promised) in [(HybridTime(TIME.0 - 1), true), (TIME.plus_ms(10), false)] {
        let (epoch, time) = (bench.core.epoch(), HybridTime::ZERO);
        let effects = bench.peer(2, 7, AskPromise { epoch, time, until, is_clear: false });
        let asks_storage = effects.iter().any(|it| matches!(it, Effect::ToStorage { .. }));
        assert_eq!(asks_storage, is_promised, "{effects:?}");
    }
}

#[test]
fn the_id_of_a_change_must_not_come_from_the_future() {
    for (is_repeated, code) in [(false, FailureCode::TimeAhead), (true, FailureCode::Invalid)] {
        let mut bench = Bench::new(ConflictPolicy::Register);
        let key = key_of(&bench, 1);
        let mut change = change_of(&bench, key);
        change.id.begun = TIME.plus_ms(3_600_000);
        change.is_repeated = is_repeated;
        let answers = answers(&bench.ask(9, change));
        let [(9, ClientResponse::Failure(failure))] = &answers[..] else { panic!("{answers:?}") };
        assert_eq!((failure.code, failure.unknown), (code, is_repeated), "{failure:?}");
    }
}

/// The earlier attempt may have met a node with other limits, or with another clock.
#[test]
fn a_repeated_change_that_a_node_does_not_admit_may_be_done() {
    let damage_value = |change: &mut ChangeKey| {
        change.action = KeyAction::Put { value: VALUE, checksum: 0, ttl_ms: None };
    };
    let damage_context = |change: &mut ChangeKey| {
        change.condition = KeyCondition::Context(Bytes::from_static(b"of another key"));
    };
    let lengthen_key = |change: &mut ChangeKey| change.key.sort = vec![b'x'; 1 << 20].into();
    let faults: [&dyn Fn(&mut ChangeKey); 3] = [&damage_value, &damage_context, &lengthen_key];
    for (fault, is_repeated) in faults.iter().flat_map(|fault| [(fault, false), (fault, true)]) {
        let mut bench = Bench::new(ConflictPolicy::Register);
        let key = key_of(&bench, 1);
        let mut change = *change_of(&bench, key);
        change.is_repeated = is_repeated;
        fault(&mut change);
        let answers = answers(&bench.ask(9, Box::new(change)));
        let [(9, ClientResponse::Failure(failure))] = &answers[..] else { panic!("{answers:?}") };
        assert_eq!((failure.code, failure.unknown), (FailureCode::Invalid, is_repeated));
    }
}

#[test]
fn tables_with_another_policy_have_no_exact_conditions() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let mut bench = Bench::new(policy);
        let change = change_of(&bench, key());
        let answers = answers(&bench.ask(9, change));
        let [(9, ClientResponse::Failure(failure))] = &answers[..] else { panic!("{answers:?}") };
        assert_eq!(failure.code, FailureCode::Invalid);
        assert!(failure.message.contains("only register tables have exact conditions"));
    }
}
