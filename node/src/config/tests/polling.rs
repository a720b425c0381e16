//! The setting `storage.poll_us`.

use super::*;

#[test]
fn polling_can_be_turned_off_and_has_a_maximum() {
    let poll_us = |text| Some(with(&[("QUOIT_STORAGE_POLL_US", text)]).ok()?.storage.poll_us);
    assert_eq!(["0", "10000", "10001", "-1"].map(poll_us), [Some(0), Some(10_000), None, None]);
}
