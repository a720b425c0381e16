//! The bytes of requests for pages.

use quoit_protocol::{ClientRequest, Head, Scan, ScanDescending};
use quoit_ring::TableId;

use crate::requests::{check_damaged, frame_of};

/// The direction is no field, as in the previous release.
#[test]
fn the_direction_of_a_scan_is_in_the_kind_of_its_frame() {
    let (partition, from, to) = ("p".into(), "a".into(), Some("b".into()));
    let scan = Scan { head: Head::of(TableId(1)), partition, from, to, limit: 5 };
    let ascending = frame_of(&scan.clone().into());
    assert_eq!((ascending.kind, ascending.body[0]), (4, 0x95));
    assert!(ascending.body.ends_with(b"\xc4\x01p\xc4\x01a\xc4\x01b\x05"));
    let request = ClientRequest::from(ScanDescending(scan));
    let descending = frame_of(&request);
    assert_eq!((descending.kind, &descending.body), (29, &ascending.body));
    assert_eq!(ClientRequest::read(&descending), Ok(request));
    check_damaged(&descending);
}
