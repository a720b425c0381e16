//! Requests while a seat of their virtual node moves to another member.

use std::collections::BTreeSet;

use bytes::Bytes;
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_core::handshake::PEER_VERSION;
use quoit_core::peer::{
    Forward, MergeAnswer, PageAnswer, PeerMerge, PeerMessage, Ping, ReadAnswer, Refusal, TakeOver,
};
use quoit_core::replica::ReplicaAnswer;
use quoit_core::{Effect, Event, Instant, Now};
use quoit_protocol::{ClientResponse, FailureCode, Head, Scan};
use quoit_ring::{ConflictPolicy, Epoch, HybridTime, Level, NodeId};
use quoit_storage::codec;
use quoit_storage::store::{Found, MutationOutcome, PageRow, ReadResult};

use crate::bench::{Bench, NOW, TIME, found, found_here, key, merged, ping, read_of};

/// The answer of this replica to a request of node 2.
fn answer_of(effects: &[Effect]) -> ReplicaAnswer {
    let answer = effects.iter().find_map(|effect| match effect {
        Effect::ToPeer { to: NodeId(2), message: PeerMessage::ReadAnswer(it), .. } => {
            Some(ReplicaAnswer::Read(it.found.clone(), it.floor.unwrap_or_default()))
        }
        Effect::ToPeer { to: NodeId(2), message: PeerMessage::MergeAnswer(it), .. } => {
            Some(ReplicaAnswer::Merge(it.merged.clone()))
        }
        _ => None,
    });
    answer.unwrap_or_else(|| panic!("{effects:?} has no answer"))
}

/// Passes a request of node 2 to this replica, and returns what the replica asks of the storage worker.
fn serve(bench: &mut Bench, message: impl Into<PeerMessage>) -> (Tag, StorageRequest) {
    let effects = bench.peer(2, 77, message);
    let asked = effects.iter().find_map(|effect| match effect {
        Effect::ToStorage { tag: tag @ Tag::Peer { .. }, request, .. } => {
            Some((*tag, request.clone()))
        }
        _ => None,
    });
    asked.unwrap_or_else(|| panic!("{effects:?} does not serve the request"))
}

/// The request of node 2 to merge the value of the key here.
fn merge(bench: &Bench) -> PeerMessage {
    let Effect::ToPeer { message, .. } = bench.merge(0, 1, TIME, &bench.set(TIME)) else {
        unreachable!("a merge is sent to a peer")
    };
    message
}

fn merged_here(bench: &Bench) -> StorageAnswer {
    StorageAnswer::Applied(MutationOutcome::Merged(codec::encode(&bench.set(TIME))))
}

#[test]
fn a_replica_refuses_a_request_if_it_follows_another_configuration_when_it_answers() {
    let mut bench = Bench::new(ConflictPolicy::Siblings);
    let found = || StorageAnswer::Found(ReadResult::without_values(Found::Set(Bytes::new())));
    let read = read_of(bench.peer_head(TIME));
    let (read_tag, _) = serve(&mut bench, read);
    let message = merge(&bench);
    let (merge_tag, _) = serve(&mut bench, message);
    bench.follow_move(3, 4);
    let refusal = Refusal::WrongConfiguration;
    let answer = answer_of(&bench.storage(read_tag, found()));
    assert_eq!(answer, ReplicaAnswer::Read(Err(refusal.clone()), HybridTime::ZERO));
    let answer = merged_here(&bench);
    let answer = answer_of(&bench.storage(merge_tag, answer));
    assert_eq!(answer, ReplicaAnswer::Merge(Err(refusal)));
}

#[test]
fn a_learner_counts_for_writes_and_says_that_it_cannot_answer_reads() {
    let mut bench = Bench::new(ConflictPolicy::Siblings);
    bench.follow_move(4, 1);
    let message = merge(&bench);
    let (tag, request) = serve(&mut bench, message);
    assert!(matches!(request, StorageRequest::Learn { .. }), "{request:?}");
    let answer = merged_here(&bench);
    assert_eq!(answer_of(&bench.storage(tag, answer)), ReplicaAnswer::Merge(Ok(())));
    let read = read_of(bench.peer_head(TIME));
    let (tag, _) = serve(&mut bench, read);
    let unreadable = StorageAnswer::Found(ReadResult::without_values(Found::Unreadable));
    let answer = answer_of(&bench.storage(tag, unreadable));
    assert_eq!(answer, ReplicaAnswer::Read(Err(Refusal::Learning), HybridTime::ZERO));
}

/// The disk may have held a later record, under which this node was an owner and others had its writes. An answer under
/// the present number would help a read to miss them.
#[test]
fn a_learner_that_has_lost_its_disk_does_not_count_until_a_record_names_it() {
    let mut bench = Bench::new(ConflictPolicy::Siblings);
    bench.follow_move(4, 1);
    bench.lose_data();
    let read = read_of(bench.peer_head(TIME));
    let (tag, _) = serve(&mut bench, read);
    let unreadable = StorageAnswer::Found(ReadResult::without_values(Found::Unreadable));
    let answer = answer_of(&bench.storage(tag, unreadable));
    assert_eq!(answer, ReplicaAnswer::Read(Err(Refusal::Recovering), HybridTime::ZERO));
}

/// Node 1 with three connected peers. The fourth has no seat yet.
fn bench(policy: ConflictPolicy) -> Bench {
    let mut bench = Bench::new(policy);
    bench.handle(Event::PeerConnected { node: NodeId(4), version: PEER_VERSION });
    bench
}

/// The merges that are sent to peers: receiver, request id, and message.
fn merges(effects: &[Effect]) -> Vec<(u64, u64, PeerMerge)> {
    let merge = |effect: &Effect| match effect {
        Effect::ToPeer { to, request, message: PeerMessage::Merge(it) } => {
            Some((to.0, *request, it.clone()))
        }
        _ => None,
    };
    effects.iter().filter_map(merge).collect()
}

/// The reads that are sent to peers: receiver and request id.
fn reads(effects: &[Effect]) -> Vec<(u64, u64)> {
    let read = |effect: &Effect| match effect {
        Effect::ToPeer { to, request, message: PeerMessage::Read(_) } => Some((to.0, *request)),
        _ => None,
    };
    effects.iter().filter_map(read).collect()
}

/// The requests for pages that are sent to peers: receiver and request id.
fn pages(effects: &[Effect]) -> Vec<(u64, u64)> {
    let page = |effect: &Effect| match effect {
        Effect::ToPeer { to, request, message: PeerMessage::Page(_) } => Some((to.0, *request)),
        _ => None,
    };
    effects.iter().filter_map(page).collect()
}

/// The request to this node's own replica.
fn own_tag(effects: &[Effect]) -> Tag {
    let tag = effects.iter().find_map(|effect| match effect {
        Effect::ToStorage { tag: tag @ Tag::Operation(_), .. } => Some(*tag),
        _ => None,
    });
    tag.unwrap_or_else(|| panic!("{effects:?} has no request to the own replica"))
}

/// The answer to the client, if there is one.
fn response(effects: &[Effect]) -> Option<ClientResponse> {
    effects.iter().find_map(|effect| match effect {
        Effect::ToClient { message, .. } => Some(message.clone()),
        _ => None,
    })
}

#[test]
fn a_write_needs_its_level_among_the_old_and_among_the_new_replicas() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(3, 4);
    let asked = bench.put();
    let sent: Vec<u64> = merges(&asked).iter().map(|(to, ..)| *to).collect();
    assert_eq!(sent, [2, 3, 4], "the staying owner, the source and the learner");
    let applied = merged_here(&bench);
    assert_eq!(response(&bench.storage(own_tag(&asked), applied)), None);
    let request = bench.request(0, 3);
    assert_eq!(response(&bench.peer(3, request, merged())), None, "one of the new list");
    let request = bench.request(0, 4);
    let answer = response(&bench.peer(4, request, merged()));
    let Some(ClientResponse::Written(written)) = answer else { panic!("{answer:?}") };
    assert_eq!(written.acknowledged, 2);
}

#[test]
fn a_write_continues_with_the_same_dot_when_a_move_begins_and_ends() {
    for (policy, is_finished) in [
        (ConflictPolicy::Latest, true),
        (ConflictPolicy::Latest, false),
        (ConflictPolicy::Siblings, true),
        (ConflictPolicy::Siblings, false),
    ] {
        let mut bench = bench(policy);
        let set = bench.set(TIME);
        let asked = bench.put();
        let own = own_tag(&asked);
        if policy == ConflictPolicy::Siblings {
            bench.storage(own, StorageAnswer::Prepared(codec::encode(&set)));
        }
        let first = bench.request(0, 2);
        for round in 1..=2 {
            let again = match round {
                1 => bench.follow_move(3, 4),
                _ => bench.end_move(is_finished),
            };
            let again = merges(&again);
            let receivers: Vec<u64> = again.iter().map(|(to, ..)| *to).collect();
            assert_eq!(receivers.len(), if round == 1 { 3 } else { 2 });
            for (to, request, merge) in again {
                assert_eq!((request, merge.set), (bench.request(round, to), codec::encode(&set)));
                assert_eq!(merge.head.configuration, bench.head().configuration);
            }
        }
        assert_eq!(response(&bench.peer(2, first, merged())), None, "of an earlier round");
        // The own replica was asked once, under the first configuration.
        let applied = merged_here(&bench);
        assert_eq!(response(&bench.storage(own, applied)), None);
        let other = if is_finished { 4 } else { 3 };
        let last = bench.request(2, other);
        let answer = response(&bench.peer(other, last, merged()));
        let Some(ClientResponse::Written(written)) = answer else { panic!("{answer:?}") };
        assert_eq!((written.dot.1, written.acknowledged), (TIME, 2));
        assert_eq!(bench.core.counters().writes, 1);
    }
}

#[test]
fn the_outcome_of_a_write_is_unknown_if_its_coordinator_loses_the_seat() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(1, 4);
    bench.put();
    let answer = response(&bench.end_move(true));
    let Some(ClientResponse::Failure(failure)) = answer else { panic!("{answer:?}") };
    assert!(failure.unknown && failure.code == FailureCode::Unavailable, "{failure:?}");
    assert_eq!(bench.core.operation_count(), 0);
}

#[test]
fn replicas_that_follow_another_record_are_asked_again_for_the_same_write() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(3, 4);
    let asked = bench.put();
    let first = merges(&asked);
    for (to, request, _) in &first {
        let refused = MergeAnswer {
            time: HybridTime::ZERO,
            merged: Err(Refusal::WrongConfiguration),
            life: None,
        };
        assert_eq!(response(&bench.peer(*to, *request, refused)), None, "the write waits");
    }
    bench.now = Now { instant: Instant(NOW.instant.0 + 25_000), ..NOW };
    let again = merges(&bench.handle(Event::Tick));
    let request = |(to, request, merge): &(u64, u64, PeerMerge)| (*to, *request, merge.set.clone());
    let again: Vec<_> = again.iter().map(request).collect();
    assert_eq!(again, first.iter().map(request).collect::<Vec<_>>());
    let applied = merged_here(&bench);
    assert_eq!(response(&bench.storage(own_tag(&asked), applied)), None);
    let request = bench.request(0, 2);
    let answer = response(&bench.peer(2, request, merged()));
    assert!(matches!(answer, Some(ClientResponse::Written(_))), "{answer:?}");
}

#[test]
fn a_read_is_answered_only_after_a_learner_without_data_has_stored_the_result() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(3, 4);
    bench.handle(Event::PeerDisconnected { node: NodeId(2) });
    let set = bench.set(HybridTime(5));
    let asked = bench.get();
    let own = own_tag(&asked);
    let asked = reads(&asked);
    assert_eq!(asked.iter().map(|(to, _)| *to).collect::<Vec<_>>(), [3, 4]);
    assert_eq!(response(&bench.storage(own, found_here(&set))), None);
    assert_eq!(response(&bench.peer(3, asked[0].1, found(&set))), None);
    let learning =
        ReadAnswer { time: HybridTime::ZERO, found: Err(Refusal::Learning), floor: None };
    let effects = bench.peer(4, asked[1].1, learning);
    assert_eq!(response(&effects), None);
    let merges = merges(&effects);
    let [(4, request, merge)] = &merges[..] else { panic!("{merges:?}") };
    assert_eq!(merge.set, codec::encode(&set));
    let answer = response(&bench.peer(4, *request, merged()));
    let Some(ClientResponse::Got(got)) = answer else { panic!("{answer:?}") };
    assert_eq!(got.siblings.len(), 1);
}

/// The move may have finished, although this node and the source n3 do not know it yet. Then n2 and n4 may have
/// acknowledged a write of the key, and a read without any of them would miss it.
#[test]
fn a_read_needs_the_answer_of_another_new_owner_although_the_old_ones_agree() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(3, 4);
    bench.handle(Event::PeerDisconnected { node: NodeId(2) });
    let asked = bench.get();
    let absent = StorageAnswer::Found(ReadResult::without_values(Found::Set(Bytes::new())));
    assert_eq!(response(&bench.storage(own_tag(&asked), absent)), None);
    let (to, request) = reads(&asked)[0];
    let found = Ok((Bytes::new(), Vec::new()));
    let absent = ReadAnswer { time: HybridTime::ZERO, found, floor: None };
    assert_eq!((to, response(&bench.peer(3, request, absent))), (3, None));
}

#[test]
fn a_read_of_two_staying_owners_needs_no_learner() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(3, 4);
    let set = bench.set(HybridTime(5));
    let asked = bench.get();
    let own = own_tag(&asked);
    let [(2, request)] = reads(&asked)[..] else { panic!("{asked:?}") };
    assert_eq!(response(&bench.storage(own, found_here(&set))), None);
    let answer = response(&bench.peer(2, request, found(&set)));
    assert!(matches!(answer, Some(ClientResponse::Got(_))), "{answer:?}");
}

#[test]
fn a_read_begins_again_when_a_move_begins() {
    let mut bench = bench(ConflictPolicy::Latest);
    let set = bench.set(HybridTime(5));
    let first = bench.get();
    let again = bench.follow_move(3, 4);
    let (first_own, own) = (own_tag(&first), own_tag(&again));
    let [(first_to, first_request)] = reads(&first)[..] else { panic!("{first:?}") };
    let [(2, request)] = reads(&again)[..] else { panic!("{again:?}") };
    assert!(first_own != own && first_request != request);
    assert_eq!(response(&bench.storage(first_own, found_here(&set))), None);
    assert_eq!(response(&bench.peer(first_to, first_request, found(&set))), None);
    assert_eq!(response(&bench.storage(own, found_here(&set))), None);
    let answer = response(&bench.peer(2, request, found(&set)));
    assert!(matches!(answer, Some(ClientResponse::Got(_))), "{answer:?}");
    assert_eq!(bench.core.counters().reads, 1);
    assert_eq!(bench.core.operation_count(), 0);
}

#[test]
fn a_read_waits_for_the_record_if_its_coordinator_has_missed_the_first_change_of_members() {
    let mut bench = bench(ConflictPolicy::Latest);
    for node in [2, 3] {
        bench.peer(node, 0, Ping { epoch: Epoch(2), ..ping() });
    }
    let mut effects = bench.get();
    for _ in 0..2 {
        let [(to, request)] = reads(&effects)[..] else { panic!("{effects:?}") };
        let found = Err(Refusal::WrongConfiguration);
        effects =
            bench.peer(to, request, ReadAnswer { time: HybridTime::ZERO, found, floor: None });
        assert_eq!(response(&effects), None);
    }
    let effects = bench.follow_move(3, 4);
    let [(2, request)] = reads(&effects)[..] else { panic!("{effects:?}") };
    let set = bench.set(HybridTime(5));
    assert_eq!(response(&bench.storage(own_tag(&effects), found_here(&set))), None);
    let answer = response(&bench.peer(2, request, found(&set)));
    assert!(matches!(answer, Some(ClientResponse::Got(_))), "{answer:?}");
}

#[test]
fn a_scan_of_all_replicas_waits_for_the_end_of_the_move() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(3, 4);
    let head = Head { level: Some(Level::All), ..bench.head() };
    let scan = Scan { head, partition: key().partition, from: Bytes::new(), to: None, limit: 10 };
    let mut effects = bench.client(scan);
    for others in [[2, 3], [2, 4]] {
        assert_eq!(response(&effects), None);
        let asked = pages(&effects);
        assert_eq!(
            asked.iter().map(|(to, _)| *to).collect::<BTreeSet<_>>(),
            BTreeSet::from(others)
        );
        let own = own_tag(&effects);
        effects =
            bench.storage(own, StorageAnswer::Page(Some((Vec::new(), false)), HybridTime::ZERO));
        for (to, request) in asked {
            assert_eq!(response(&effects), None);
            let page = Ok((Vec::new(), false));
            effects = bench.peer(to, request, PageAnswer { time: TIME, page, floor: None });
        }
        if others == [2, 3] {
            assert_eq!(response(&effects), None, "too few of the new list have answered");
            effects = bench.end_move(true);
        }
    }
    assert!(matches!(response(&effects), Some(ClientResponse::Page(_))), "{effects:?}");
}

#[test]
fn a_page_is_answered_without_a_staying_owner_once_the_learner_has_stored_its_rows() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(3, 4);
    bench.handle(Event::PeerDisconnected { node: NodeId(2) });
    let (head, partition) = (bench.head(), key().partition);
    let effects = bench.client(Scan { head, partition, from: Bytes::new(), to: None, limit: 10 });
    let [(3, source), (4, learner)] = pages(&effects)[..] else { panic!("{effects:?}") };
    let (key, set) = (bench.stored_key(), codec::encode(&bench.set(HybridTime(5))));
    let page = Ok((vec![(key.bytes().clone(), Some((set.clone(), Vec::new())))], false));
    let row = PageRow { key, read: ReadResult::without_values(Found::Set(set.clone())) };
    bench.storage(
        own_tag(&effects),
        StorageAnswer::Page(Some((vec![row], false)), HybridTime::ZERO),
    );
    assert_eq!(
        response(&bench.peer(3, source, PageAnswer { time: TIME, page, floor: None })),
        None
    );
    let page = Err(Refusal::Learning);
    let effects = bench.peer(4, learner, PageAnswer { time: TIME, page, floor: None });
    assert_eq!(response(&effects), None);
    let [(4, request, merge)] = &merges(&effects)[..] else { panic!("{effects:?}") };
    assert_eq!(merge.set, set);
    let answer = response(&bench.peer(4, *request, merged()));
    assert!(matches!(&answer, Some(ClientResponse::Page(it)) if it.items.len() == 1), "{answer:?}");
}

#[test]
fn a_source_that_begins_no_more_rounds_passes_over_a_slow_owner() {
    for (slow, other) in [(2, 3), (3, 2)] {
        let mut bench = bench(ConflictPolicy::Register);
        bench.follow_move(1, 4);
        let vnodes = vec![(bench.head().vnode, bench.head().configuration)];
        bench.peer(4, 7, TakeOver { time: HybridTime::ZERO, vnodes });
        bench.peer(slow, 0, Ping { is_slow: true, ..ping() });
        let effects = bench.put();
        let asked = effects.iter().find_map(|effect| match effect {
            Effect::ToPeer { to, message: PeerMessage::Forward(_), .. } => Some(to.0),
            _ => None,
        });
        assert_eq!(asked, Some(other), "{effects:?}");
    }
}

#[test]
fn a_source_forwards_all_writes_once_the_learner_has_taken_over() {
    let mut bench = bench(ConflictPolicy::Latest);
    bench.follow_move(1, 4);
    let asked = bench.put();
    let (vnode, configuration) = (bench.head().vnode, bench.head().configuration);
    let take_over = || TakeOver { time: HybridTime::ZERO, vnodes: vec![(vnode, configuration)] };
    let result = |effects: Vec<Effect>| {
        effects.into_iter().find_map(|effect| match effect {
            Effect::ToPeer { message: PeerMessage::TookOver(it), .. } => Some(it.result),
            _ => None,
        })
    };
    let wrong = Err(Refusal::WrongConfiguration);
    assert_eq!(result(bench.peer(2, 7, take_over())), Some(wrong), "this is not the learner");
    let busy = Err(Refusal::Overloaded);
    assert_eq!(result(bench.peer(4, 7, take_over())), Some(busy), "a write is in progress");
    let applied = merged_here(&bench);
    bench.storage(own_tag(&asked), applied);
    for node in [2, 4] {
        let request = bench.request(0, node);
        bench.peer(node, request, merged());
    }
    assert_eq!(result(bench.peer(4, 7, take_over())), Some(Ok(())));
    let is_forwarded = |effects: &[Effect]| {
        let forward =
            |it: &Effect| matches!(it, Effect::ToPeer { message: PeerMessage::Forward(_), .. });
        effects.iter().any(forward)
    };
    assert!(is_forwarded(&bench.put()));
    let forward = Box::new(Forward { write: bench.write() });
    assert!(is_forwarded(&bench.peer(2, 8, forward)), "also if a peer has forwarded it");
}
