//! Effects of reads that this node coordinates.

use quoit_core::coordinator::SET_BYTES_MAX;
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_core::peer::{Detail, PeerMessage, PeerRead};
use quoit_core::{Effect, Event, Instant};
use quoit_ring::{ConflictPolicy, HybridTime, NodeId, Placement};
use quoit_storage::store::{Change, Found, Mutation, Portion, ReadResult};

use crate::bench::{Bench, TIME, UNTIL, found, found_here, merged, read_of};

/// Begins a read, and returns the peer that is asked beside this node.
fn begin_get(bench: &mut Bench) -> u64 {
    let effects = bench.get();
    let Some(Effect::ToPeer { to, .. }) = effects.get(1) else { panic!("{effects:?}") };
    let to = to.0;
    let read = PeerRead {
        detail: Detail::Abridged,
        expired_at: Some(TIME),
        ..read_of(bench.peer_head(TIME))
    };
    let portion = Portion { bytes_max: SET_BYTES_MAX, ..Portion::ALL };
    assert_eq!(
        effects,
        [
            Effect::ToStorage {
                tag: Tag::Operation(bench.request(0, 1)),
                request: StorageRequest::Read {
                    key: bench.stored_key(),
                    placement: Placement::new(3),
                    values: Some(portion)
                },
                until: Some(UNTIL),
            },
            Effect::ToPeer { to: NodeId(to), request: bench.request(0, to), message: read.into() },
        ]
    );
    to
}

#[test]
fn a_get_asks_this_replica_and_one_more_and_answers_when_they_agree() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let set = bench.set(HybridTime(5));
    let to = begin_get(&mut bench);
    let tag = Tag::Operation(bench.request(0, 1));
    assert_eq!(bench.storage(tag, found_here(&set)), []);
    let request = bench.request(0, to);
    assert_eq!(bench.peer(to, request, found(&set)), [bench.got(&set, false)]);
    assert_eq!(bench.core.operation_count(), 0);
}

#[test]
fn an_answer_of_a_replica_that_is_lost_before_the_others_answer_does_not_count() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let set = bench.set(HybridTime(5));
    let to = begin_get(&mut bench);
    let third = 5 - to;
    assert_eq!(bench.peer(to, bench.request(0, to), found(&set)), []);
    let asked = bench.handle(Event::PeerDisconnected { node: NodeId(to) });
    let is_asked = |effect: &Effect| matches!(effect, Effect::ToPeer { to, message: PeerMessage::Read(_), .. } if to.0 == third);
    assert!(asked.iter().any(is_asked), "{asked:?}");
    let tag = Tag::Operation(bench.request(0, 1));
    assert_eq!(bench.storage(tag, found_here(&set)), []);
    let request = bench.request(0, third);
    assert_eq!(bench.peer(third, request, found(&set)), [bench.got(&set, false)]);
}

#[test]
fn a_get_repairs_no_replica_for_garbage_that_another_has_collected() {
    let mut bench = Bench::new(ConflictPolicy::Siblings);
    let set = bench.set(HybridTime(5));
    let collected = set.clone().with_base(HybridTime(9));
    let to = begin_get(&mut bench);
    let tag = Tag::Operation(bench.request(0, 1));
    assert_eq!(bench.storage(tag, found_here(&set)), []);
    let request = bench.request(0, to);
    assert_eq!(bench.peer(to, request, found(&collected)), [bench.got(&set, false)]);
    assert_eq!(bench.core.operation_count(), 0);
}

#[test]
fn a_get_that_finds_a_stale_replica_repairs_it_before_it_answers() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let set = bench.set(HybridTime(5));
    let to = begin_get(&mut bench);
    let tag = Tag::Operation(bench.request(0, 1));
    assert_eq!(bench.storage(tag, found_here(&set)), []);
    let (read, write_back) = (bench.request(0, to), bench.request(1, to));
    let stale = found(&bench.set(HybridTime(4)));
    assert_eq!(bench.peer(to, read, stale), [bench.merge(1, to, TIME, &set)]);
    assert_eq!(bench.peer(to, write_back, merged()), [bench.got(&set, true)]);
}

#[test]
fn a_get_asks_the_third_replica_if_the_key_is_incomplete_on_one() {
    let mut bench = Bench::new(ConflictPolicy::Latest);
    let set = bench.set(HybridTime(5));
    let to = begin_get(&mut bench);
    let third = 5 - to;
    let tag = Tag::Operation(bench.request(0, 1));
    let read = PeerRead { expired_at: Some(TIME), ..read_of(bench.peer_head(TIME)) };
    let expected = Effect::ToPeer {
        to: NodeId(third),
        request: bench.request(0, third),
        message: read.into(),
    };
    assert_eq!(
        bench.storage(tag, StorageAnswer::Found(ReadResult::without_values(Found::Unreadable))),
        [expected]
    );
    let (first, second) = (bench.request(0, to), bench.request(0, third));
    assert_eq!(bench.peer(to, first, found(&set)), []);
    let rebuild = Mutation {
        key: bench.stored_key(),
        placement: Placement::new(3),
        policy: ConflictPolicy::Latest,
        change: Change::Merge { set: set.clone(), rebuild: true, authority: None },
        values: Vec::new(),
    };
    let rebuild = Effect::ToStorage {
        tag: Tag::Operation(bench.request(1, 1)),
        request: StorageRequest::Apply { mutation: Box::new(rebuild), wants_prepared: false },
        // A repair has more time than its client's read.
        until: Some(Instant(5_000 + 60_000_000)),
    };
    assert_eq!(bench.peer(third, second, found(&set)), [bench.got(&set, false), rebuild]);
}
