//! The encoding of writes, which the previous release must be able to read.

use bytes::Bytes;
use quoit_protocol::expiry::fields;
use quoit_protocol::{ClientRequest, Expiry, Head, Key, Write};
use quoit_ring::{ConfigurationNumber, HybridTime, TableId, VnodeIndex, WallTime};

use crate::requests::{check_damaged, frame_of};

fn request_of(stated: Expiry) -> ClientRequest {
    let (ttl_ms, expiry) = fields(stated);
    let write = Write {
        head: Head {
            table: TableId(1),
            vnode: VnodeIndex(3),
            configuration: ConfigurationNumber(1),
            time: HybridTime(5),
            deadline_ms: 9,
            level: None,
            trace: None,
            is_exempt: false,
        },
        key: Key { partition: Bytes::from_static(b"k"), sort: Bytes::new() },
        value: Some(Bytes::from_static(b"v")),
        checksum: 7,
        context: Bytes::new(),
        ttl_ms,
        write_id: None,
        expiry,
    };
    assert_eq!(write.stated_expiry(), stated);
    write.into()
}

/// The fields of a write before `ttl_ms`.
const FIRST_FIELDS: &[u8] =
    b"\x96\x01\x03\x01\x05\x09\xc0\x92\xc4\x01k\xc4\x00\xc4\x01v\x07\xc4\x00";

#[test]
fn only_what_the_time_to_live_cannot_state_is_an_additional_field() {
    let samples: [(Expiry, u8, &[u8]); 4] = [
        (Expiry::TableDefault, 0x97, b"\xc0\xc0"),
        (Expiry::AfterMs(9), 0x97, b"\x09\xc0"),
        (Expiry::Never, 0x98, b"\xc0\xc0\xa5Never"),
        (Expiry::AtMs(9), 0x98, b"\xc0\xc0\x81\xa4AtMs\x09"),
    ];
    for (expiry, length, last_fields) in samples {
        let message = request_of(expiry);
        let frame = frame_of(&message);
        assert_eq!(
            frame.body[..],
            [&[length][..], FIRST_FIELDS, last_fields].concat(),
            "{expiry:?}"
        );
        assert_eq!(ClientRequest::read(&frame), Ok(message));
    }
}

#[test]
fn a_cut_or_longer_write_is_refused_and_a_corrupt_one_never_a_panic() {
    for expiry in [Expiry::TableDefault, Expiry::Never, Expiry::AtMs(u64::MAX)] {
        check_damaged(&frame_of(&request_of(expiry)));
    }
}

#[test]
fn the_expiry_of_a_value_that_was_read_can_be_stated_to_the_millisecond() {
    let at = |ms| Some(HybridTime::at(WallTime(ms)));
    assert_eq!(Expiry::from(None), Expiry::Never);
    assert_eq!(Expiry::from(at(1_700_000_000_123)), Expiry::AtMs(1_700_000_000_123));
    assert_eq!(Expiry::from(at(u64::MAX)), Expiry::AtMs((1 << 48) - 1));
}
