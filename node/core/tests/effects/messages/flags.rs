//! The messages about the flags of keys in `latest` and `siblings` tables.

use quoit_core::flags::{FlagAction, Published, ReplicaFlag, WireFlag};

use super::*;

/// Each kind of question and of answer, with its encoding.
fn encodings() -> [(PeerMessage, &'static [u8]); 6] {
    let key = Key { partition: Bytes::from_static(b"p"), sort: Bytes::new() };
    let ask = |action| Box::new(AskFlag { table: TableId(1), key: key.clone(), action }).into();
    let (dots, at) = (Bytes::from_static(b"d"), HybridTime(5));
    let flag = Some(WireFlag { due: HybridTime(4), is_changed: true });
    let read = ReplicaFlag { dots: dots.clone(), flag, floor: HybridTime(3), is_active: false };
    [
        (ask(FlagAction::Read), b"\x93\x01\x92\xc4\x01p\xc4\x00\xa4Read"),
        (
            ask(FlagAction::Clear(Published { dots, at })),
            b"\x93\x01\x92\xc4\x01p\xc4\x00\x81\xa5Clear\x92\xc4\x01d\x05",
        ),
        (ask(FlagAction::AwaitExpiry), b"\x93\x01\x92\xc4\x01p\xc4\x00\xabAwaitExpiry"),
        (Box::new(FlagAnswer::Read(read)).into(), b"\x81\xa4Read\x94\xc4\x01d\x92\x04\xc3\x03\xc2"),
        (Box::new(FlagAnswer::Changed(flag)).into(), b"\x81\xa7Changed\x92\x04\xc3"),
        (Box::new(FlagAnswer::Refused).into(), b"\xa7Refused"),
    ]
}

pub(super) fn samples() -> impl Iterator<Item = PeerMessage> {
    encodings().into_iter().map(|(message, _)| message)
}

#[test]
fn the_encodings_of_questions_about_flags_do_not_change() {
    for (message, bytes) in encodings() {
        assert_eq!(frame_of(&message).body, bytes, "{message:?}");
        assert_eq!(message.is_answer(), message.kind() == 188);
    }
}
