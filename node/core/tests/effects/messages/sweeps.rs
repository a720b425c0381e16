//! The questions of sweeps, and their answers.

use quoit_core::peer::{KeyList, KeyRange, ListedKey, Obstacle, SweepAnswer, SweepQuestion};
use quoit_core::tasks::WireDot;
use quoit_ring::tracking::{Sweep, SweepKind};

use super::*;

/// Each kind of question and answer, with its encoding.
fn encodings() -> [(PeerMessage, &'static [u8]); 5] {
    let range = KeyRange {
        entries_of: Vec::new(),
        table: TableId(1),
        sweep: Sweep { kind: SweepKind::Drain, since: Epoch(2) },
        began: Epoch(3),
        vnodes: vec![(VnodeIndex(4), ConfigurationNumber(5))],
        from: Bytes::from_static(b"f"),
    };
    let key = ListedKey {
        entries: Vec::new(),
        key: Bytes::from_static(b"k"),
        ballot: Some(WireDot(HybridTime(5), 7)),
        needs_round: true,
        omitted_from: vec![TableId(9)],
    };
    let list = KeyList { keys: vec![key], until: None };
    [
        (Box::new(SweepQuestion::Fence(Epoch(2), TableId(1))).into(), b"\x81\xa5Fence\x92\x02\x01"),
        (
            Box::new(SweepQuestion::List(range)).into(),
            b"\x81\xa4List\x95\x01\x92\xa5Drain\x02\x03\x91\x92\x04\x05\xc4\x01f",
        ),
        (
            Box::new(SweepAnswer::Fenced { leftovers: vec![VnodeIndex(4)] }).into(),
            b"\x81\xa6Fenced\x91\x91\x04",
        ),
        (
            Box::new(SweepAnswer::Listed { list, share_percent: 20 }).into(),
            b"\x81\xa6Listed\x92\x92\x91\x94\xc4\x01k\x92\x05\x07\xc3\x91\x09\xc0\x14",
        ),
        (Box::new(SweepAnswer::Refused(Obstacle::Disk)).into(), b"\x81\xa7Refused\xa4Disk"),
    ]
}

pub(super) fn samples() -> impl Iterator<Item = PeerMessage> {
    encodings().into_iter().map(|(message, _)| message)
}

#[test]
fn the_encodings_of_sweeps_do_not_change() {
    for (message, bytes) in encodings() {
        assert_eq!(&frame_of(&message).body[..], bytes);
        assert_eq!(message.kind(), if message.is_answer() { 183 } else { 182 });
    }
}
