//! The messages for the rows of local indexes.

use super::*;

pub(super) fn samples() -> [PeerMessage; 2] {
    let (partition, from) = ("p".into(), "a".into());
    let range = RowRange { index: TableId(9), partition, from, to: None, is_descending: true };
    let rows = Ok((vec![("r".into(), "s".into())], true));
    [
        Box::new(PeerRows { head: head(), range, rows_max: 5 }).into(),
        RowsAnswer { time: HybridTime(5), rows }.into(),
    ]
}

#[test]
fn the_encodings_of_rows_do_not_change() {
    let [request, answer] = samples().map(|message| (frame_of(&message), message.is_answer()));
    assert_eq!(
        [(request.0.kind, request.1), (answer.0.kind, answer.1)],
        [(178, false), (179, true)]
    );
    assert!(request.0.body.ends_with(b"\x95\x09\xc4\x01p\xc4\x01a\xc0\xc3\x05"), "{request:?}");
    assert_eq!(answer.0.body, b"\x92\x05\x81\xa2Ok\x92\x91\x92\xc4\x01r\xc4\x01s\xc3"[..]);
}
