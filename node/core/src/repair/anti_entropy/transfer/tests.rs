use bytes::Bytes;
use quoit_ring::layout::Layout;
use quoit_ring::{ClusterRecord, TableId, Token};
use quoit_storage::store::Row;
use quoit_storage::version::{Actor, Dot, OutOfLineValue};

use super::super::STEP_MS;
use super::super::pending_request::RESEND_MS;
use super::*;
use crate::event::{Effect, Tag};
use crate::messages::peer::MergeAnswer;
use crate::turn::bench::{Bench, WHOLE, move_of, record};

const OWNER: NodeId = NodeId(3);
const ID: TransferId =
    TransferId { vnode: VnodeIndex(0), placement: Placement::new(3), peer: OWNER };
const NUMBER: ConfigurationNumber = ConfigurationNumber(8);
const FLOOR: HybridTime = HybridTime(9);

/// A node whose transfer has sent its root: the node, and the request's number.
fn comparing(purpose: Purpose) -> (Bench, u64) {
    let mut record = record(1, vec![move_of(0, 2, true)]);
    record.configurations = vec![NUMBER];
    let mut bench = Bench::new(record);
    bench.call(|state, turn| state.transfers.begin(ID, purpose, NUMBER, turn));
    let asked = std::mem::take(&mut bench.effects);
    let [Effect::ToStorage { tag: Tag::Transfer(number), .. }] = asked[..] else {
        panic!("{asked:?}")
    };
    let root = Root { floor: HybridTime::ZERO, hash: 5, is_trusted: false };
    let answer = StorageAnswer::Roots(vec![root]);
    bench.call(|state, turn| state.transfers.on_storage(number, answer, turn, &mut state.pacing));
    let sent = bench.sent();
    let [(OWNER, request, PeerMessage::CompareRoots(message))] = &sent[..] else {
        panic!("{sent:?}")
    };
    assert_eq!((&message.vnodes[..], message.roots.len()), (&[(ID.vnode, NUMBER)][..], 1));
    let request = *request;
    (bench, request)
}

fn answer(bench: &mut Bench, request: u64, result: Result<DifferingRoots, Refusal>) {
    let message = RootsCompared { time: HybridTime::ZERO, result }.into();
    bench.call(|state, turn| {
        state.transfers.on_peer(OWNER, request, message, turn, &mut state.pacing)
    });
}

fn differing(differ: &[(u32, HybridTime)], distrusted: &[u32]) -> DifferingRoots {
    DifferingRoots { differ: differ.to_vec(), distrusted: distrusted.to_vec() }
}

#[test]
fn equal_roots_need_no_transfer_of_data() {
    let (mut bench, request) = comparing(Purpose::Complete);
    assert!(
        bench.state.transfers.awaits(OWNER, request)
            && !bench.state.transfers.awaits(NodeId(1), request)
    );
    answer(&mut bench, request, Ok(differing(&[], &[])));
    let ended = bench.state.transfers.take_ended();
    assert_eq!((ended.len(), ended[0].id, ended[0].configuration), (1, ID, NUMBER));
    let result = ended[0].result.as_ref().expect("it has not failed");
    assert!(result.pulled == Pulled::All && result.is_trusted && result.catches_up_to.is_none());
    assert_eq!(bench.state.transfers.take_merged().len(), 1);
}

#[test]
fn nothing_is_copied_from_an_owner_that_is_being_refilled() {
    let (mut bench, request) = comparing(Purpose::Fill);
    answer(&mut bench, request, Ok(differing(&[(0, FLOOR)], &[0])));
    assert_eq!(bench.asked(), []);
    let ended = bench.state.transfers.take_ended();
    let result = ended[0].result.as_ref().expect("it has not failed");
    assert!(result.pulled == Pulled::Part && !result.is_trusted);
}

#[test]
fn a_transfer_ends_if_the_configuration_number_changes() {
    let (mut bench, request) = comparing(Purpose::Complete);
    answer(&mut bench, request, Ok(differing(&[(0, FLOOR)], &[])));
    assert_eq!(bench.asked().len(), 1, "the trees are compared");
    let mut next = bench.record().clone();
    next.configurations[0].0 += 1;
    bench.cluster.consensus = Bench::new(next).cluster.consensus;
    bench.call(|state, turn| state.transfers.follow_record(turn));
    let ended = bench.state.transfers.take_ended();
    assert_eq!((ended.len(), &ended[0].result), (1, &Err(Failure::OtherRecord)));
}

#[test]
fn a_transfer_of_an_exchange_ends_if_a_seat_has_moved_without_a_new_number() {
    for (row, ended) in [([0, 2, 3], 0), ([0, 1, 2], 1), ([0, 1, 3], 1)] {
        let mut record = record(1, Vec::new());
        (record.owners, record.configurations) = (vec![row.to_vec()], vec![NUMBER]);
        let mut bench = Bench::new(record);
        bench.call(|state, turn| state.transfers.begin(ID, Purpose::Exchange, NUMBER, turn));
        bench.call(|state, turn| state.transfers.follow_record(turn));
        assert_eq!(bench.state.transfers.take_ended_with(OWNER).len(), ended, "{row:?}");
    }
}

#[test]
fn a_copy_ends_if_its_move_is_cancelled() {
    for (purpose, ended) in [(Purpose::Fill, 1), (Purpose::GiveUp, 0)] {
        let (mut bench, _) = comparing(purpose);
        // The configuration number stays the same.
        let cancelled = ClusterRecord { layout: Some(Layout::default()), ..bench.record().clone() };
        bench.cluster.consensus = Bench::new(cancelled).cluster.consensus;
        bench.call(|state, turn| state.transfers.follow_record(turn));
        assert_eq!(bench.state.transfers.take_ended().len(), ended, "{purpose:?}");
    }
}

#[test]
fn a_message_is_sent_again_after_a_temporary_refusal() {
    for refusal in [Refusal::WrongConfiguration, Refusal::Overloaded] {
        let (mut bench, request) = comparing(Purpose::Complete);
        answer(&mut bench, request, Err(refusal));
        assert_eq!(bench.sent(), []);
        bench.at_ms += RESEND_MS;
        assert_eq!(bench.state.transfers.next_deadline(), Some(bench.now()));
        bench.call(|state, turn| state.transfers.on_deadline(turn, &mut state.pacing));
        let sent = bench.sent();
        assert!(matches!(sent[..], [(OWNER, _, PeerMessage::CompareRoots(_))]), "{sent:?}");
    }
    let (mut bench, request) = comparing(Purpose::Complete);
    answer(&mut bench, request, Err(Refusal::Recovering));
    assert!(bench.state.transfers.take_ended()[0].result.is_err());
}

#[test]
fn a_transfer_ends_if_its_peer_does_not_stop_refusing() {
    for refusal in [Refusal::WrongConfiguration, Refusal::Overloaded] {
        let (mut bench, request) = comparing(Purpose::GiveUp);
        answer(&mut bench, request, Err(refusal.clone()));
        bench.at_ms += STEP_MS + 1;
        bench.call(|state, turn| state.transfers.on_deadline(turn, &mut state.pacing));
        let request = bench.sent()[0].1;
        answer(&mut bench, request, Err(refusal.clone()));
        let ended = bench.state.transfers.take_ended();
        assert_eq!(Vec::from_iter(ended.into_iter().map(|it| it.result)), [Err(refusal.into())]);
    }
}

/// The peer answers the part of a set that it was sent last.
fn answer_part(bench: &mut Bench, merged: Result<(), Refusal>) {
    let sent = bench.sent();
    let [(OWNER, request, PeerMessage::Merge(_))] = &sent[..] else { panic!("{sent:?}") };
    let (request, time) = (*request, HybridTime::ZERO);
    let message = MergeAnswer { time, merged, life: None }.into();
    bench.call(|state, turn| {
        state.transfers.on_peer(OWNER, request, message, turn, &mut state.pacing)
    });
}

fn large_key() -> StoredKey {
    StoredKey::new(Token(5), TableId(1), b"k", b"").expect("short")
}

/// A node whose transfer has copied everything but the set of [`large_key`], and begins with that.
fn copying_large_set(purpose: Purpose) -> Bench {
    let (mut bench, _) = comparing(purpose);
    let transfer = bench.state.transfers.running.get_mut(&ID).expect("it has begun");
    transfer.large_keys.push_back(large_key());
    bench.call(|state, turn| state.transfers.begin_large_sets(ID, WHOLE, turn, &mut state.pacing));
    bench
}

/// A former owner that has sent the first part of a large set: this value. The second part is the set itself.
fn sending_large_set(value: Bytes) -> Bench {
    let mut bench = copying_large_set(Purpose::GiveUp);
    let asked = std::mem::take(&mut bench.effects);
    let [Effect::ToStorage { tag: Tag::Transfer(number), .. }] = asked[..] else {
        panic!("{asked:?}")
    };
    let dot = Dot { time: HybridTime(1), actor: Actor(1) };
    let values = vec![OutOfLineValue { dot, bytes: value }];
    let row = Row { key: large_key(), set: Bytes::from_static(b"set"), values };
    let answer = StorageAnswer::Gathered(1, vec![row], true);
    bench.call(|state, turn| state.transfers.on_storage(number, answer, turn, &mut state.pacing));
    bench
}

#[test]
fn each_part_of_a_large_set_may_be_refused_for_a_while_because_records_differ() {
    let mut bench = sending_large_set(Bytes::from_static(b"value"));
    // The first part is refused at first, and merged after a long time. Then the second part is refused.
    for merged in [Err(Refusal::WrongConfiguration), Ok(()), Err(Refusal::WrongConfiguration)] {
        answer_part(&mut bench, merged);
        bench.at_ms += STEP_MS - RESEND_MS;
        bench.call(|state, turn| state.transfers.on_deadline(turn, &mut state.pacing));
    }
    assert_eq!(bench.state.transfers.take_ended(), []);
    answer_part(&mut bench, Ok(()));
    let ended = bench.state.transfers.take_ended();
    assert!(matches!(ended[..], [Ended { result: Ok(_), .. }]), "{ended:?}");
}

#[test]
fn a_large_value_has_time_to_reach_the_peer_over_a_slow_link() {
    let mut bench = sending_large_set(vec![0; 5 << 20].into());
    // The usual time is enough for 1 MiB. The rest arrives at 128 KiB/s at least.
    let due_ms = STEP_MS + 32_000;
    for (at_ms, ended) in [(due_ms - 1, 0), (due_ms, 1)] {
        bench.at_ms = at_ms;
        bench.call(|state, turn| state.transfers.on_deadline(turn, &mut state.pacing));
        assert_eq!(bench.state.transfers.take_ended().len(), ended);
    }
}

#[test]
fn a_fill_waits_for_a_large_set_over_a_slow_link() {
    for (purpose, ended) in [(Purpose::Fill, 0), (Purpose::Complete, 1)] {
        let mut bench = copying_large_set(purpose);
        // At 128 KiB/s, 8 MiB take 64 s.
        bench.at_ms = 64_000;
        bench.call(|state, turn| state.transfers.on_deadline(turn, &mut state.pacing));
        assert_eq!(bench.state.transfers.take_ended().len(), ended, "{purpose:?}");
    }
}
