//! The encoding of table changes, which must stay as released nodes know it.

use quoit_protocol::{ChangeTables, ClientRequest, TableChange};
use quoit_ring::{DefaultTtl, Level, TableAlteration, TableOptions};

use crate::requests::{check_damaged, frame_of};

/// Table changes with their encoding and the client protocol that introduced them.
fn samples() -> [(TableChange, &'static [u8]); 4] {
    let name = || "t".to_owned();
    let some = TableAlteration {
        read_level: Some(Level::One),
        write_level: None,
        ttl: Some(DefaultTtl::Milliseconds(9)),
    };
    let forever = TableAlteration { ttl: Some(DefaultTtl::Forever), ..TableAlteration::default() };
    [
        (
            TableChange::Create { name: name(), options: TableOptions::default() },
            b"\x92\x81\xa6Create\x92\xa1t\x96\x03\x03\x03\xa6Latest\xc0\xc2\x05",
        ),
        (TableChange::Drop { name: name() }, b"\x92\x81\xa4Drop\x91\xa1t\x05"),
        (
            TableChange::Alter { name: name(), alteration: some },
            b"\x92\x81\xa5Alter\x92\xa1t\x93\x00\xc0\x81\xacMilliseconds\x09\x05",
        ),
        (
            TableChange::Alter { name: name(), alteration: forever },
            b"\x92\x81\xa5Alter\x92\xa1t\x93\xc0\xc0\xa7Forever\x05",
        ),
    ]
}

fn request_of(change: TableChange) -> ClientRequest {
    ChangeTables::new(change).within_ms(5).into()
}

#[test]
fn a_change_has_the_bytes_that_it_always_had_and_is_read_again() {
    for (change, bytes) in samples() {
        assert_eq!(change.table(), "t");
        let message = request_of(change);
        let frame = frame_of(&message);
        assert_eq!(&frame.body[..], bytes, "{message:?}");
        assert_eq!(ClientRequest::read(&frame), Ok(message));
    }
}

#[test]
fn a_cut_or_longer_change_is_refused_and_a_corrupt_one_never_a_panic() {
    for (change, ..) in samples() {
        check_damaged(&frame_of(&request_of(change)));
    }
}
