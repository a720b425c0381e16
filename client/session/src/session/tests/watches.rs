//! Reads of lanes, and the follower that makes them.

use quoit_protocol::feed::{
    Cursor, EventKind, FeedEvent, KeyFilter, LaneOutcome, LanePage, LanePosition, ReadLane,
};
use quoit_ring::WallTime;
use quoit_ring::tracking::{FeedId, Lane};

use super::*;
use crate::feed::{Follower, LaneRefusal};

fn read_lane() -> Request {
    let read = ReadLane::new(TABLE, FeedId(1), Lane(0), LanePosition::Number(5));
    Request::new(Box::new(ReadLane { wait_ms: 3_000, ..read }))
}

fn wait_ms(sent: &Sent) -> u32 {
    let ClientRequest::ReadLane(read) = &sent.message else { panic!("{sent:?}") };
    read.wait_ms
}

/// A page with an event for each of these partition keys.
fn page(first: u64, partitions: &[&'static str], outcome: LaneOutcome) -> LanePage {
    let event = |partition: &&'static str| FeedEvent {
        key: Key { partition: (*partition).into(), sort: Bytes::new() },
        kind: EventKind::Put,
        time: WallTime(1),
        old: None,
        new: got(b"v", false).siblings,
        stamp: (1, HybridTime(1)),
        is_cut: false,
    };
    let (next, events) = (first + partitions.len() as u64, partitions.iter().map(event));
    let events = (first..).zip(events).collect();
    LanePage { time: HybridTime(9), epoch: Epoch(1), first, next, end: next, events, outcome }
}

#[test]
fn a_waiting_read_is_hedged_only_after_its_wait_and_a_repetition_waits_for_the_rest() {
    let mut world = World::connected(3);
    let first = sent(world.submit(read_lane()).1);
    assert_eq!(wait_ms(&first), 3_000);
    world.now = world.now.plus_us(SECOND);
    let second = sent(world.lose(first.link));
    assert_eq!(wait_ms(&second), 2_000);
    let is_send = |effect: &Effect| matches!(effect, Effect::Send { .. });
    let hedge = loop {
        if let Some(effect) = world.next().into_iter().find(is_send) {
            break sent(vec![effect]);
        }
    };
    assert_eq!((world.now, wait_ms(&hedge)), (Instant(5 * SECOND), 0));
}

#[test]
fn reads_of_a_lane_meet_at_one_node_and_take_no_room_from_other_operations() {
    let mut world = World::connected(3);
    let reads: Vec<Sent> = (0..3).map(|_| sent(world.submit(read_lane()).1)).collect();
    assert!(reads.iter().all(|read| read.link == reads[0].link));
    assert_eq!(world.session.in_flight_on(reads[0].link), 0);
    let (id, effects) = world.submit(read_lane());
    assert_eq!(ended(effects, id), Err(OperationError::Overloaded { in_flight_max: 3 }));
    sent(world.submit(get()).1);

    world.answer(&reads[0], failure(FailureCode::Overloaded, false));
    assert!(world.session.peers.nodes.values().all(|peer| peer.window.has_room(1_000)));
    assert_ne!(sent(world.next()).link, reads[0].link);
}

#[test]
fn a_page_with_a_gap_or_a_damaged_value_is_not_returned() {
    let good = page(5, &["k", "k"], LaneOutcome::Open);
    let damaged = page(5, &["other"], LaneOutcome::Open);
    let (late, short) = (page(6, &["k"], LaneOutcome::Open), LanePage { next: 8, ..good.clone() });
    for (page, is_good) in [(good, true), (damaged, false), (late, false), (short, false)] {
        let mut world = World::connected(3);
        let read = sent(world.submit(read_lane()).1);
        let is_done = |it: &Effect| matches!(it, Effect::Complete { outcome: Ok(_), .. });
        assert_eq!(world.answer(&read, page).iter().any(is_done), is_good);
    }
}

#[test]
fn the_cursor_of_a_follower_passes_only_events_that_were_taken_or_are_out_of_scope() {
    let cursor = Cursor::new((&record(1, 3), TABLE), FeedId(1), Lane(0), vec![5, 1]).unwrap();
    let filter = KeyFilter { partition: "k".into(), sort: None };
    let mut follower = Follower::new(TABLE, Some(filter), cursor);
    let asked = |it: &mut Follower| it.next_request().map(|(lane, read)| (lane.0, read.from));
    let numbers = |it: &Follower| it.cursor().lanes().map(|(_, next)| next).collect::<Vec<_>>();
    while asked(&mut follower).is_some() {}

    let events = page(5, &["a", "k", "k", "b"], LaneOutcome::Open);
    follower.on_page(Lane(0), events.into()).unwrap();
    assert_eq!((numbers(&follower), asked(&mut follower)), (vec![6, 1], None));
    for (number, next) in [(6, 7), (7, 9)] {
        assert_eq!(follower.take_event().map(|(_, number, _)| number), Some(number));
        assert_eq!(numbers(&follower), [next, 1]);
    }
    assert_eq!(asked(&mut follower), Some((0, LanePosition::Number(9))));

    let expired = follower.on_page(Lane(1), page(1, &[], LaneOutcome::Expired).into());
    assert_eq!((expired, numbers(&follower)), (Err(LaneRefusal::Expired), vec![9, 1]));
    follower.on_page(Lane(1), page(1, &["k"], LaneOutcome::Ended).into()).unwrap();
    follower.on_page(Lane(0), page(9, &[], LaneOutcome::Ended).into()).unwrap();
    assert!(!follower.has_ended() && follower.take_event().is_some());
    assert!(follower.has_ended() && asked(&mut follower).is_none());
}
