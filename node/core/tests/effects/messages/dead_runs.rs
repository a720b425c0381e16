//! The messages about runs of dead rows.

use quoit_core::peer::{DeadRunAnswer, PeerDeadRun, WireRun};

use super::*;

pub(super) fn samples() -> [PeerMessage; 2] {
    let (at, floor) = (HybridTime(6), HybridTime(5));
    let asked = PeerDeadRun {
        head: head(),
        from: "a".into(),
        to: None,
        is_descending: true,
        at,
        floor,
        rows_max: 7,
    };
    let run = Ok(WireRun { last: Some("b".into()), rows: 3, digest: u128::MAX });
    [Box::new(asked).into(), Box::new(DeadRunAnswer { time: HybridTime(5), run }).into()]
}

#[test]
fn the_encodings_of_runs_of_dead_rows_do_not_change() {
    let [request, answer] = samples().map(|message| frame_of(&message));
    assert_eq!((request.kind, answer.kind), (204, 205));
    assert!(request.body.ends_with(b"\xc4\x01a\xc0\xc3\x06\x05\x07"), "{request:?}");
    assert_eq!(
        answer.body,
        [&b"\x92\x05\x81\xa2Ok\x93\xc4\x01b\x03\xc4\x10"[..], &[0xff; 16]].concat()
    );
}
