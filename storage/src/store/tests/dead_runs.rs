//! Runs of dead rows: what a store remembers of them never changes a result.

use std::cell::RefCell;
use std::rc::Rc;

use proptest::prelude::*;

use super::interleavings::beside;
use super::*;
use crate::engine::Direction;
use crate::layout::{after_prefix, partition_prefix};

const ROWS: u16 = 1_500;

fn row(place: u16) -> StoredKey {
    StoredKey::new(Token(7), TableId(1), b"q", &place.to_be_bytes()).unwrap()
}

fn search(direction: Direction, rows_max: u32) -> DeadRunSearch {
    let prefix = partition_prefix(Token(7), TableId(1), b"q");
    let (from, to) = (Bytes::copy_from_slice(&prefix), after_prefix(&prefix));
    let (at, floor) = (HybridTime(1 << 40), HybridTime::ZERO);
    DeadRunSearch { table: TableId(1), from, to, direction, at, floor, rows_max }
}

fn deletion(place: u16, time: u64) -> Mutation {
    let dot = Dot { time: HybridTime(time), actor: Actor(1) };
    merge(&row(place), SiblingSet::of(Version::new(dot, Content::Tombstone, None)))
}

/// A store whose rows are all deleted.
fn with_dead_rows() -> Rig {
    let mut rig =
        Rig::with(1, StoreOptions { vnodes: options().vnodes, ..StoreOptions::default() });
    (0..ROWS).for_each(|place| _ = rig.writer.prepare(deletion(place, 1)));
    rig.writer.commit().unwrap();
    rig
}

/// The result of a walk for which the store remembers nothing, because the range is a new one.
fn unremembered(rig: &Rig, asked: &DeadRunSearch, number: usize) -> Option<DeadRun> {
    let to = asked.to.as_ref().map(|to| [&to[..], &vec![0; number + 1]].concat().into());
    rig.reader.dead_run(&DeadRunSearch { to, ..asked.clone() })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]
    #[test]
    fn a_remembered_run_is_what_a_new_walk_finds(
        steps in proptest::collection::vec((0..ROWS + 9, 0..4_u8, any::<bool>(), 0..3_000_u32), 12),
    ) {
        let mut rig = with_dead_rows();
        for (number, (place, kind, is_descending, rows_max)) in steps.into_iter().enumerate() {
            let time = number as u64 + 2;
            match kind {
                0 => _ = rig.apply(write(&row(place), time, "live")),
                1 | 2 => _ = rig.apply(deletion(place, time)),
                _ => {}
            }
            let direction = if is_descending { Direction::Descending } else { Direction::Ascending };
            let asked = search(direction, rows_max);
            prop_assert_eq!(rig.reader.dead_run(&asked), unremembered(&rig, &asked, number));
        }
    }
}

#[test]
fn a_run_is_not_walked_again() {
    let mut rig = with_dead_rows();
    let asked = search(Direction::Ascending, DEAD_ROWS_MAX);
    assert_eq!(rig.reader.dead_run(&asked).unwrap().rows, u32::from(ROWS));
    rig.apply(deletion(ROWS, 2));
    // A walk would end at this row, which the writer does not know of.
    let hidden =
        crate::engine::Change { key: row(5).bytes().clone(), value: Some("damaged".into()) };
    let sequence = crate::engine::Sequence(rig.reader.figures().sequence + 1);
    rig.reader.engine.insert(vec![hidden], sequence).unwrap();
    assert_eq!(unremembered(&rig, &asked, 0).unwrap().rows, 5);
    assert_eq!(rig.reader.dead_run(&asked).unwrap().rows, u32::from(ROWS) + 1);
}

#[test]
fn a_write_during_a_walk_is_seen_by_the_next_one() {
    let asked = search(Direction::Ascending, DEAD_ROWS_MAX);
    for moment in 0.. {
        let rig = Rc::new(RefCell::new(with_dead_rows()));
        let (reader, writing) = (rig.borrow().reader.clone(), rig.clone());
        let others = move |access| {
            if access == moment {
                writing.borrow_mut().apply(write(&row(100), 2, "live"));
            }
        };
        if beside(others, || reader.dead_run(&asked)).1 <= moment {
            break;
        }
        assert_eq!(reader.dead_run(&asked).unwrap().rows, 100, "written before access {moment}");
    }
}

#[test]
fn an_expired_value_is_live_again_for_an_earlier_time() {
    let mut rig = with_dead_rows();
    let expiring = Version { expires: Some(HybridTime(1_000)), ..version(&row(1_200), 2, 1, "v") };
    rig.apply(merge(&row(1_200), SiblingSet::of(expiring)));
    let rows_at = |at| {
        let asked =
            DeadRunSearch { at: HybridTime(at), ..search(Direction::Ascending, DEAD_ROWS_MAX) };
        rig.reader.dead_run(&asked).unwrap().rows
    };
    assert_eq!([1_000, 999].map(rows_at), [u32::from(ROWS), 1_200]);
}

#[test]
fn rows_under_the_floor_are_passed_and_do_not_count() {
    let floor = HybridTime(1 << 50);
    let asked = DeadRunSearch { floor, ..search(Direction::Ascending, 10) };
    let last = Some(row(ROWS - 1).bytes().clone());
    assert_eq!(
        with_dead_rows().reader.dead_run(&asked),
        Some(DeadRun { last, rows: 0, digest: 0 })
    );
}
