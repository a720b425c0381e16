//! Reads values that occur in several sections: addresses, paths, and numbers that are not negative.

use std::ops::RangeInclusive;

use quoit_ring::{Address, ParseAddressError};

use super::document::Section;

/// An address, or the default if the setting is absent; `None` if the address is wrong.
pub(super) fn address_or(
    section: &mut Section<'_>,
    key: &'static str,
    default: Address,
) -> Option<Address> {
    let address = address(section, key);
    if section.has(key) { address } else { Some(default) }
}

/// An IP address or a host name, with a port; `None` if the setting is absent, or (after a report) wrong.
pub(super) fn address(section: &mut Section<'_>, key: &'static str) -> Option<Address> {
    let text = section.text(key)?;
    parse_address(section, key, &text)
}

/// Parses an address, which may be part of a longer setting; `None` after a report.
pub(super) fn parse_address(
    section: &mut Section<'_>,
    key: &'static str,
    text: &str,
) -> Option<Address> {
    text.parse().map_err(|error: ParseAddressError| section.wrong(key, error)).ok()
}

/// Refuses an empty path.
pub(super) fn non_empty(
    section: &mut Section<'_>,
    key: &'static str,
    text: Option<String>,
) -> Option<String> {
    let text = text?;
    if text.is_empty() {
        section.wrong(key, "is empty; write a path");
        return None;
    }
    Some(text)
}

/// A number. The range must not contain negative numbers.
pub(super) fn positive(
    section: &mut Section<'_>,
    key: &'static str,
    range: RangeInclusive<i64>,
    default: i64,
) -> u64 {
    u64::try_from(section.number(key, range, default)).expect("the range holds nothing negative")
}

/// A number of things. The range must be within 0 and `u32::MAX`.
pub(super) fn count(
    section: &mut Section<'_>,
    key: &'static str,
    range: RangeInclusive<i64>,
    default: i64,
) -> usize {
    usize::try_from(positive(section, key, range, default)).expect("the range fits 32 bits")
}
