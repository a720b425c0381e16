//! Giving up a damaged part of the tables while the store is open.

use std::ops::Range;

use super::*;
use crate::layout::HintKind;
use quoit_ring::NodeId;

/// The range that contains only this key.
fn at(number: u64) -> Range<Bytes> {
    let first = key(number).bytes().clone();
    first.clone()..[&first[..], &[0]].concat().into()
}

fn give_up(rig: &mut Rig, number: u64) {
    rig.writer.distrust_ranges(&[at(number)]);
    rig.writer.commit().unwrap();
    assert_eq!(rig.reader.take_loss(), None, "not before the tables do without it");
    rig.writer.report_loss(&[at(number)]);
}

#[test]
fn a_loss_distrusts_its_own_virtual_node_and_no_other() {
    let mut rig = Rig::new(3);
    for number in 0..KEYS {
        rig.apply(write(&key(number), 1, "one"));
    }
    give_up(&mut rig, 3);
    let check = |rig: &Rig| {
        for number in 0..KEYS {
            // The second eighth of the ring has four of the keys. Key 5 is in a table with N = 1, and outside the
            // lost range.
            let expected = match number {
                2..=4 => Found::Unreadable,
                _ => value("one", &key(number), 1),
            };
            assert_eq!(rig.read(&key(number)), expected, "{number}");
        }
        assert_eq!(rig.reader.distrusted(), [(VnodeIndex(1), Scope::All)]);
    };
    check(&rig);
    assert_eq!(rig.reader.take_loss(), Some(rig.reader.distrust_list()));
    assert_eq!(rig.reader.take_loss(), None, "it is reported once");
    let mut rig = rig.crash();
    check(&rig);
    rig.flush();
    check(&rig.kill());
}

#[test]
fn a_later_loss_does_not_end_the_distrust_after_an_earlier_one() {
    let mut rig = Rig::new(4);
    give_up(&mut rig, 3);
    assert!(rig.reader.take_loss().is_some());
    let left = PlacementSet::of([3].map(Placement::new)).unwrap();
    rig.writer.trust_except(VnodeIndex(1), left);
    rig.writer.commit().unwrap();
    give_up(&mut rig, 6);
    let both = [(VnodeIndex(1), Scope::Of(left)), (VnodeIndex(2), Scope::All)];
    assert_eq!(rig.reader.distrusted(), both);
    assert_eq!(rig.crash().reader.distrusted(), both);
}

#[test]
fn the_confirmation_of_one_loss_does_not_confirm_the_next() {
    let mut rig = Rig::new(4);
    give_up(&mut rig, 3);
    assert!(rig.reader.take_loss().is_some());
    // The core's confirmation of the first loss is still under way.
    rig.writer.distrust_ranges(&[at(6)]);
    rig.writer.commit().unwrap();
    rig.writer.confirm_loss();
    assert!(rig.writer.has_unconfirmed_loss(), "the second block is not even cut out");
    rig.writer.report_loss(&[at(6)]);
    rig.writer.confirm_loss();
    assert!(rig.writer.has_unconfirmed_loss(), "the core has not taken the second loss");
    assert!(rig.reader.take_loss().is_some());
    rig.writer.confirm_loss();
    assert!(!rig.writer.has_unconfirmed_loss());
}

/// A key of a table with N = 1 in the virtual node of the keys 3 and 5, and between these.
fn neighbour(number: u64) -> StoredKey {
    StoredKey::new(Token((2 << 60) | (1_000 + number)), TableId(2), b"neighbour", b"").unwrap()
}

#[test]
fn tables_with_one_replica_refuse_only_the_keys_that_may_be_lost() {
    let mut rig = Rig::new(5);
    rig.apply(write(&key(3), 1, "lost"));
    rig.apply(write(&key(5), 1, "kept"));
    give_up(&mut rig, 3);
    // While the store is open, after the log was replayed, and after a checkpoint was read.
    for turn in 0..3 {
        let alone = rig.reader.for_placement(Placement::new(1));
        assert_eq!(alone.read(&key(3)), Found::Unreadable);
        assert_eq!(rig.apply(write(&key(3), 9, "no")), MutationOutcome::Incomplete);
        assert_eq!(alone.read(&key(5)), value("kept", &key(5), 1));
        assert_eq!(alone.read(&neighbour(turn)), absent());
        assert!(matches!(rig.apply(write(&neighbour(turn), 9, "new")), MutationOutcome::Merged(_)));
        assert_eq!(alone.read(&neighbour(turn)), value("new", &neighbour(turn), 9));
        let rows = |from: &[u8], to: &[u8]| {
            let page =
                alone.page(TableId(2), PageRange::ascending(from, Some(to)), 9, 1 << 20, false);
            page.map(|(rows, _)| rows.len() as u64)
        };
        let end = (2_u64 << 61).to_be_bytes();
        assert_eq!(rows(&at(3).end, &end), Some(turn + 2));
        assert_eq!(rows(&at(3).start, &end), None, "nobody knows whether the lost key was there");
        if turn == 1 {
            rig.flush();
        }
        rig = rig.crash();
    }
    rig.writer.trust(VnodeIndex(1));
    rig.writer.commit().unwrap();
    assert!(matches!(rig.apply(write(&key(3), 9, "new")), MutationOutcome::Merged(_)));
    assert!(rig.reader.distrust_list().is_empty());
}

#[test]
fn a_later_loss_adds_to_the_keys_that_may_be_lost() {
    let mut rig = Rig::new(6);
    for number in [3, 5, 1] {
        give_up(&mut rig, number);
        assert!(rig.reader.take_loss().is_some());
        // The other replicas refill the tables that they have.
        rig.writer.trust_except(VnodeIndex(1), PlacementSet::of([1].map(Placement::new)).unwrap());
        rig.writer.commit().unwrap();
    }
    for _ in 0..2 {
        let alone = rig.reader.for_placement(Placement::new(1));
        for number in [1, 3, 5] {
            assert_eq!(alone.read(&key(number)), Found::Unreadable, "{number}");
        }
        assert_eq!(alone.read(&neighbour(0)), absent());
        rig = rig.crash();
    }
    let checkpoint = rig.writer.checkpoint(Sequence(1));
    let bytes = checkpoint.encode();
    assert_eq!(bytes[0], CHECKPOINT_FORMAT);
    assert_eq!(Checkpoint::decode(&bytes), Ok(checkpoint));
    for length in 0..100 {
        assert_eq!(Checkpoint::decode(&bytes[..length]), Err(CheckpointError::Damaged));
    }
}

#[test]
fn a_loss_of_known_keys_does_not_limit_one_of_unknown_extent() {
    for is_first in [true, false] {
        let mut rig = Rig::new(7);
        rig.apply(write(&key(5), 1, "old"));
        if is_first {
            rig.writer.lose_all();
            rig.writer.commit().unwrap();
        }
        give_up(&mut rig, 3);
        if !is_first {
            rig.writer.lose_all();
            rig.writer.commit().unwrap();
        }
        for _ in 0..2 {
            let alone = rig.reader.for_placement(Placement::new(1));
            assert_eq!(alone.read(&key(5)), Found::Unreadable);
            assert_eq!(alone.read(&neighbour(0)), Found::Unreadable);
            rig = rig.crash();
        }
    }
}

#[test]
fn no_other_replica_holds_the_data_for_other_nodes() {
    let hint = key(0).hint(HintKind::StandIn, NodeId(2), HybridTime(5));
    assert!(is_held_by_others(&[at(0), at(6)]));
    assert!(!is_held_by_others(&[at(0), key(6).bytes().clone()..hint.bytes().clone()]));
}
