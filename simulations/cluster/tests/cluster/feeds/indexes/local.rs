//! Queries of local indexes, whose replicas may differ.

use quoit_core::peer::{PeerMessage, PeerRows, RowRange};
use quoit_core::{Effect, Event};
use quoit_protocol::Write;
use quoit_ring::ConflictPolicy;

use super::*;
use crate::membership::move_seat;
use crate::world::World;

impl Tracked {
    /// The write of an item of the partition key "p".
    fn item_write(&self, at: NodeId, number: usize, value: Option<&str>) -> Write {
        let mut write =
            self.world.write(at, self.table, value.map_or(delete("p"), |value| put("p", value)));
        write.key.sort = number.to_string().into();
        write
    }

    fn write_item(&mut self, at: NodeId, number: usize, value: Option<&str>) {
        let request = self.world.send(at, self.item_write(at, number, value));
        self.world.written(request).expect("a majority is up");
    }
}

fn text(number: usize, day: usize) -> String {
    format!("p{number} {}", order("ann", day))
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn pages_have_each_item_once_although_a_replica_has_missed_writes() {
    for (limit, is_descending) in [(1, false), (4, false), (4, true), (1_000, true)] {
        let mut it = Tracked::new(11, tracking(by_day()));
        (0..12).for_each(|number| it.write_item(node(1), number, Some(&order("ann", number))));
        it.world.run_ms(500);
        it.world.isolate(node(3));
        it.world.run_ms(10);
        // Node 3 keeps rows that are outdated, and lacks others.
        (0..4).for_each(|number| it.write_item(node(1), number, None));
        (8..20)
            .for_each(|number| it.write_item(node(1), number, Some(&order("ann", 100 - number))));
        it.world.recover_all();
        it.world.isolate(node(1));
        it.world.run_ms(1);
        let moved = (8..20).rev().map(|number| text(number, 100 - number));
        let mut expected: Vec<String> =
            (4..8).map(|number| text(number, number)).chain(moved).collect();
        if is_descending {
            expected.reverse();
        }
        let mut query = it.index_query(node(3), "p", &SortRange::All);
        (query.scan.limit, query.is_descending) = (limit, is_descending);
        assert_eq!(it.queried(node(3), query), Ok(expected), "{limit}");
        it.world.end();
    }
}

#[test]
fn a_query_shows_each_acknowledged_write_at_once_and_projects_unless_it_wants_whole_values() {
    let mut index = by_day();
    index.projection = IndexProjection::Fields(vec!["/note".into()]);
    let mut it = Tracked::new(12, tracking(index));
    for day in 0..9 {
        it.write_item(node(1), 0, Some(&order("ann", day)));
        let at = node(1 + day as u64 % 3);
        assert_eq!(it.found(at, "p"), [format!(r#"p0 {{"day":{day},"note":"n"}}"#)]);
    }
    let query = QueryIndex {
        wants_whole_values: true,
        ..it.index_query(node(1), "p", &SortRange::equal_to(8))
    };
    assert_eq!(it.queried(node(1), query), Ok(vec![text(0, 8)]));
}

#[test]
fn large_values_come_in_several_pages() {
    let mut it = Tracked::new(13, tracking(by_day()));
    for day in 0..5 {
        it.write_item(node(1), day, Some(&order(&"x".repeat(600_000), day)));
    }
    let request = it.world.send(node(2), Box::new(it.index_query(node(2), "p", &SortRange::All)));
    assert_eq!(it.index_page(request).expect("all nodes run").page.items.len(), 2);
    assert_eq!(it.found(node(2), "p").len(), 5);
}

#[test]
fn a_local_index_makes_no_events_and_its_former_rows_go_soon() {
    let mut it = Tracked::new(14, vec![TrackingChange::CreateIndex(by_day())]);
    for day in 1..=3 {
        it.write_item(node(1), 0, Some(&order("ann", day)));
    }
    it.world.run_ms(5_000);
    for id in it.world.ids() {
        assert_eq!(it.world.core(id).counters().published_events, 0);
        let [(_, state)] = &it.world.sets(id, it.table)[..] else { panic!("one item") };
        let extension = state.versions()[0].extension.as_ref().expect("the table is tracked");
        assert_eq!((extension.rows.len(), extension.due), (1, None));
    }
}

/// This replica may be the only one that a query has in common with the majority that holds the decided value.
#[test]
fn a_replica_with_an_undecided_write_keeps_the_row_of_the_decided_value() {
    check_row_of_decided_value(Tracked::new(14, tracking(by_day())));
    check_row_of_decided_value(Tracked::new(14, vec![TrackingChange::CreateIndex(by_day())]));
}

fn check_row_of_decided_value(mut it: Tracked) {
    it.write_item(node(1), 0, Some(&order("ann", 1)));
    it.world.run_ms(500);
    it.world.seen = Some(Vec::new());
    it.world.send(node(1), it.item_write(node(1), 0, Some(&order("ann", 2))));
    let alone = it.wait_for_proposal();
    it.world.isolate(alone);
    it.world.run_ms(100);

    let head = it.world.peer_head(alone, it.table, b"p");
    let range = RowRange {
        index: it.index_id(),
        partition: "p".into(),
        from: Bytes::new(),
        to: None,
        is_descending: false,
    };
    let (from, message) =
        (node(alone.0 % 3 + 1), Box::new(PeerRows { head, range, rows_max: 9 }).into());
    it.world.pass_event(alone, Event::Peer { from, request: 1, message });
    it.world.run_ms(50);
    let rows = it.world.seen.take().into_iter().flatten().find_map(|(_, effect)| match effect {
        Effect::ToPeer { message: PeerMessage::RowsAnswer(answer), .. } => answer.rows.ok(),
        _ => None,
    });
    assert_eq!(rows.expect("the replica answers").0.len(), 2);

    it.world.recover_all();
    it.world.run_ms(10);
    let found = it.found(alone, "p");
    assert!(found == [text(0, 1)] || found == [text(0, 2)], "{found:?}");
}

#[test]
fn a_query_needs_a_majority_and_does_not_wait_for_a_slow_replica() {
    let mut it = Tracked::new(15, tracking(by_day()));
    it.write_item(node(1), 0, Some(&order("ann", 1)));
    for slow in [node(2), node(3)] {
        it.world.run_ms(30_000);
        it.world.pause(slow, 20_000);
        assert_eq!(it.found(node(1), "p"), [text(0, 1)]);
    }
    it.world.isolate(node(1));
    it.world.run_ms(10);
    let failure = it
        .queried(node(1), it.index_query(node(1), "p", &SortRange::All))
        .expect_err("it is alone");
    assert_eq!((failure.code, failure.required), (FailureCode::Unavailable, 2));
}

#[test]
fn queries_are_complete_while_their_partition_moves_and_afterwards() {
    let mut it = Tracked::in_world(World::new(16, 4), ConflictPolicy::Register, tracking(by_day()));
    (0..3).for_each(|day| it.write_item(node(1), day, Some(&order("ann", day))));
    let expected: Vec<String> = (0..3).map(|day| text(day, day)).collect();
    let [first, second, _] = it.world.primaries(it.table, "p")[..] else { panic!("N is 3") };
    let (vnode, learner) = (it.world.vnode_of("p"), it.world.outsiders(it.table, "p")[0]);
    move_seat(&mut it.world, vnode, learner);
    let mut joint_queries = 0;
    for _ in 0..6_000 {
        if it.world.primaries(it.table, "p").contains(&learner) {
            break;
        }
        joint_queries += u32::from(it.world.record(second).joint_move(vnode).is_some());
        assert_eq!(it.found(second, "p"), expected);
        it.world.run_ms(10);
    }
    assert!(joint_queries > 0);
    // The new owner is needed for a majority.
    it.world.run_ms(1_000);
    it.world.crash(first, false);
    assert_eq!(it.found(second, "p"), expected);
}

#[test]
fn a_query_does_not_fetch_the_values_of_expired_items() {
    let index = vec![TrackingChange::CreateIndex(by_day())];
    let mut it = Tracked::in_world(World::new(1, 4), ConflictPolicy::Register, index);
    let large = format!(r#"{{"day":1,"note":"{}"}}"#, "x".repeat(20_000));
    let write = Write { ttl_ms: Some(1_000), ..it.item_write(node(1), 1, Some(&large)) };
    let request = it.world.send(node(1), write);
    it.world.written(request).expect("all are up");
    it.write_item(node(1), 2, Some(&order("ann", 2)));
    // The due job has not deleted the item yet.
    it.world.run_ms(1_300);
    let at = it.world.outsiders(it.table, "p")[0];
    let query = Box::new(it.index_query(at, "p", &SortRange::All));
    let (answer, bytes) = it.world.with_traffic(|world| world.ask(at, query));
    assert!(matches!(answer, ClientResponse::IndexPage(it) if it.page.items.len() == 1));
    assert!(bytes < 5_000, "{bytes} bytes");
}
