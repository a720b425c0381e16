//! The encoding of edits and of the changes of schemas.

use bytes::Bytes;
use quoit_protocol::change::ChangeId;
use quoit_protocol::edit::{ChosenId, EditAction, EditKey, ItemEdit, ReturnedItems};
use quoit_protocol::{ChangeTables, ClientRequest, Key, TableChange, WriteId};
use quoit_ring::{Epoch, HybridTime, SchemaKey, SchemaKeyType, SchemaKeys, TableId, TableSchema};

use crate::requests::{check_damaged, frame_of};

fn samples() -> [(ClientRequest, &'static [u8]); 2] {
    let edit = ItemEdit {
        condition: Some(Bytes::from_static(b"if")),
        action: EditAction::Update(Bytes::from_static(b"set")),
        returned: ReturnedItems { new: true, ..ReturnedItems::default() },
    };
    let id = ChangeId { write: WriteId(1, 2), begun: HybridTime(3) };
    let chosen = ChosenId { id, is_repeated: true, attempt: None };
    let key = Key { partition: "k".into(), sort: Bytes::new() };
    let keys = SchemaKeys { partition: SchemaKey::new("id", SchemaKeyType::Number), sort: None };
    let schema = Box::new(TableSchema::new("t", keys));
    let change = TableChange::SetSchema {
        name: "t".to_owned(),
        table: TableId(4),
        schema,
        tracking: Vec::new(),
        since: Epoch(6),
    };
    [
        (
            EditKey::new(TableId(4), key, edit, Some(chosen)).into(),
            b"\x92\xc4\x01k\xc4\x00\x93\xc4\x02if\x81\xa6Update\xc4\x03set\x93\xc2\xc3\xc2\x92\x92\x01\x02\x03\xc3\xc2",
        ),
        (
            ChangeTables::new(change).within_ms(5).into(),
            b"\x92\x81\xa9SetSchema\x95\xa1t\x04\x99\xa1t\x92\x92\xa2id\xa6Number\xc0\xc0\xc2\x00\xa0\x00\x92\x00\x00\x92\x00\x00\x90\x06\x05",
        ),
    ]
}

#[test]
fn a_request_ends_with_its_fixed_bytes_and_is_read_again() {
    for (message, bytes) in samples() {
        let frame = frame_of(&message);
        assert!(frame.body.ends_with(bytes), "{:?}", frame.body);
        assert_eq!(ClientRequest::read(&frame), Ok(message));
    }
}

#[test]
fn a_cut_or_longer_request_is_refused_and_a_corrupt_one_never_a_panic() {
    for (message, _) in samples() {
        check_damaged(&frame_of(&message));
    }
}
