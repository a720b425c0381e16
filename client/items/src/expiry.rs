//! The expiry of an item, from its table's time-to-live attribute.

use crate::{AttributeValue, Item};

/// DynamoDB ignores a time that is more than five years ago, because such a number is probably no time at all.
const AGE_MS_MAX: u64 = (5 * 365 + 1) * 24 * 60 * 60 * 1000;

/// The last time that a value's expiry can have, in the year 10889.
const EXPIRY_MS_MAX: u64 = (1 << 48) - 1;

impl Item {
    /// When the item expires, in milliseconds since 1970 like `now_ms`. The time may have passed.
    ///
    /// `attribute` names an attribute of the item itself, with a number of seconds since 1970. The item never expires
    /// if the attribute is missing or no number, or if the time is more than five years ago or after the year 10889.
    pub fn expiry_ms(&self, attribute: &str, now_ms: u64) -> Option<u64> {
        let AttributeValue::Number(seconds) = self.get(attribute)? else { return None };
        let valid = now_ms.saturating_sub(AGE_MS_MAX)..=EXPIRY_MS_MAX;
        seconds.thousandths().filter(|expiry_ms| valid.contains(expiry_ms))
    }
}
