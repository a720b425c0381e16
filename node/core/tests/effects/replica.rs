//! Effects of requests that peers send to this replica.

use bytes::Bytes;
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_core::peer::{Detail, PeerHead, PeerMessage, PeerRead, ReadAnswer, Refusal};
use quoit_core::{Effect, Event};
use quoit_protocol::{ClientResponse, FailureCode};
use quoit_ring::{ConflictPolicy, HybridTime, NodeId, Placement, TableId};
use quoit_storage::store::{Found, ReadResult};

use crate::bench::{Bench, TIME, UNTIL, found_here, read_of};
use crate::membership::follow;

#[test]
fn a_replica_drops_requests_after_their_deadline() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let read = read_of(bench.peer_head(TIME));
    let late = PeerHead { deadline_ms: 0, ..read.head };
    assert_eq!(bench.peer(2, 76, PeerRead { head: late, ..read.clone() }), []);
    let fence = read.head.fence();
    assert_eq!(bench.peer(2, 77, read).len(), 1);
    let tag =
        Tag::Peer { from: NodeId(2), request: 77, takes_abridged: false, expired_at: None, fence };
    assert_eq!(bench.storage(tag, StorageAnswer::TooLate), []);
    assert_eq!(bench.core.counters().too_late, 2);
}

/// Such a version ends all rounds of `register` tables.
#[test]
fn a_version_of_the_record_that_keeps_the_owners_does_not_disturb_other_tables() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let asked = bench.peer(2, 77, read_of(bench.peer_head(TIME)));
    let [Effect::ToStorage { tag, .. }] = &asked[..] else { panic!("{asked:?}") };
    let mut record = bench.followed().clone();
    record.epoch.0 += 1;
    let epoch = record.epoch;
    follow(&mut bench, &record);
    assert_eq!(bench.core.epoch(), epoch);
    let answered = bench.storage(*tag, found_here(&bench.set(TIME)));
    let [Effect::ToPeer { message: PeerMessage::ReadAnswer(answer), .. }] = &answered[..] else {
        panic!("{answered:?}")
    };
    assert!(answer.found.is_ok(), "{answer:?}");
}

#[test]
fn a_node_that_may_have_lost_data_does_not_answer_as_a_replica() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings] {
        let mut bench = Bench::unconfirmed(policy);
        let head = bench.peer_head(HybridTime::ZERO);
        let read = || read_of(head);
        let refused = ReadAnswer { time: TIME, found: Err(Refusal::Recovering), floor: None };
        let answer = Effect::ToPeer { to: NodeId(2), request: 5, message: refused.into() };
        assert_eq!(bench.peer(2, 5, read()), [answer]);
        let effects = bench.put();
        let [Effect::ToClient { message: ClientResponse::Failure(failure), .. }] = &effects[..]
        else {
            panic!("it coordinates no write of its own keys: {effects:?}")
        };
        assert!(failure.code == FailureCode::NotServing && !failure.unknown);
        // It may coordinate a read from the other replicas.
        let asked = bench.get();
        assert!(asked.iter().all(|it| matches!(it, Effect::ToPeer { .. })), "{asked:?}");
        assert_eq!(asked.len(), 2);
        bench.confirm();
        assert!(matches!(bench.peer(2, 6, read())[..], [Effect::ToStorage { .. }]));
    }
}

#[test]
fn a_replica_answers_a_peer_from_its_storage() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let read = read_of(bench.peer_head(TIME));
    let fence = read.head.fence();
    let tag =
        Tag::Peer { from: NodeId(2), request: 77, takes_abridged: false, expired_at: None, fence };
    let request = StorageRequest::Read {
        key: bench.stored_key(),
        placement: Placement::new(3),
        values: None,
    };
    assert_eq!(
        bench.peer(2, 77, read.clone()),
        [Effect::ToStorage { tag, request, until: Some(UNTIL) }]
    );
    let answer = ReadAnswer { time: TIME, found: Ok((Bytes::new(), Vec::new())), floor: None };
    let found = StorageAnswer::Found(ReadResult::without_values(Found::Set(Bytes::new())));
    let to_peer =
        |answer: ReadAnswer| Effect::ToPeer { to: NodeId(2), request: 77, message: answer.into() };
    assert_eq!(bench.storage(tag, found), [to_peer(answer)]);
    for (change, refusal) in [
        (
            PeerHead { configuration: quoit_ring::ConfigurationNumber(9), ..read.head },
            Refusal::WrongConfiguration,
        ),
        (PeerHead { table: TableId(8), ..read.head }, Refusal::UnknownTable),
    ] {
        let refused = ReadAnswer { time: TIME, found: Err(refusal), floor: None };
        assert_eq!(
            bench.peer(2, 77, PeerRead { head: change, ..read.clone() }),
            [to_peer(refused)]
        );
    }
}

/// A peer that was just started has connected to this node, but this node not to the peer. If the peer got no floors,
/// it could rebuild keys with data that was deleted long ago.
#[test]
fn a_coordinator_gets_floors_before_this_node_has_connected_to_it() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    bench.handle(Event::PeerDisconnected { node: NodeId(2) });
    let head = bench.peer_head(HybridTime::ZERO);
    bench.peer(2, 4, PeerRead { detail: Detail::Values, ..read_of(head) });
    let tag = Tag::Peer {
        from: NodeId(2),
        request: 4,
        takes_abridged: false,
        expired_at: None,
        fence: head.fence(),
    };
    let found =
        ReadResult { floor: HybridTime(7), ..ReadResult::without_values(Found::Set(Bytes::new())) };
    let answered = bench.storage(tag, StorageAnswer::Found(found));
    let [Effect::ToPeer { message: PeerMessage::ReadAnswer(answer), .. }] = &answered[..] else {
        panic!("{answered:?}");
    };
    assert_eq!(answer.floor, Some(HybridTime(7)));
}
