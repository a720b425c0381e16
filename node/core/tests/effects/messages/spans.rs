//! The messages that name empty virtual nodes.

use super::*;

pub(super) fn samples() -> [PeerMessage; 2] {
    [
        PeerEmptyVnodes { head: head(), epoch: Epoch(4), end: 9 }.into(),
        EmptyVnodesAnswer { time: HybridTime(5), empty: Ok(vec![1..3, 4..9]) }.into(),
    ]
}

#[test]
fn the_encodings_of_empty_virtual_nodes_do_not_change() {
    let [request, answer] = samples().map(|message| frame_of(&message));
    assert_eq!((request.kind, answer.kind), (193, 194));
    assert!(request.body.ends_with(b"\x04\x09"), "{request:?}");
    assert_eq!(answer.body, b"\x92\x05\x81\xa2Ok\x92\x92\x01\x03\x92\x04\x09"[..]);
}
