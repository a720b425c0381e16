//! For `coordinator::register`: the keys whose plain writes take both steps of a round for a while, promises and then
//! acceptance.
//!
//! A plain write needs no promises, so it usually skips the first step and does not know the latest state. Then the new
//! state lists no earlier changes. No node can tell any more whether a change was made that a client had begun before,
//! and the client has to begin the change again. Under many plain writes, that would happen repeatedly. So after it has
//! happened once, plain writes of this key ask for promises, and the new states continue the list of changes.
//!
//! When owners change, a key may get another coordinator while the former one still has a round. If the new one wrote
//! without promises, the former one could not find out whether its writes were made. So all keys of a virtual node take
//! two steps while it has moves, and for a while after the last one.

use std::collections::BTreeMap;

use quoit_ring::{ClusterRecord, ConfigurationNumber, VnodeIndex};
use quoit_storage::layout::StoredKey;

use crate::time::Instant;

/// How long the plain writes of a key take two steps, in milliseconds.
const TWO_STEPS_MS: u64 = 10_000;
/// Maximum number of keys. Clients may have to begin the changes of other keys more than once.
const KEYS_MAX: usize = 1_024;

/// Keys and virtual nodes, each with the instant until which its plain writes take two steps.
#[derive(Debug, Default)]
pub(crate) struct TwoStepKeys {
    keys: BTreeMap<StoredKey, Instant>,
    vnodes: BTreeMap<VnodeIndex, Instant>,
    /// The configuration numbers in the last record.
    configurations: Vec<ConfigurationNumber>,
}

impl TwoStepKeys {
    /// A client had to begin a change of this key again.
    pub(crate) fn add(&mut self, key: &StoredKey, now: Instant) {
        if self.keys.len() >= KEYS_MAX {
            self.keys.retain(|_, until| *until > now);
        }
        if self.keys.len() < KEYS_MAX || self.keys.contains_key(key) {
            self.keys.insert(key.clone(), now.plus_ms(TWO_STEPS_MS));
        }
    }

    /// Notes the virtual nodes whose owners a new record changes.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord, now: Instant) {
        let before = std::mem::replace(&mut self.configurations, record.configurations.clone());
        let all = record.vnodes.all().zip(before);
        let changed = all.filter(|(vnode, number)| record.configuration(*vnode) != *number);
        self.vnodes.retain(|_, until| *until > now);
        self.vnodes.extend(changed.map(|(vnode, _)| (vnode, now.plus_ms(TWO_STEPS_MS))));
    }

    /// Whether the plain writes of this key take two steps.
    pub(crate) fn contains(&self, key: &StoredKey, record: &ClusterRecord, now: Instant) -> bool {
        let vnode = record.vnodes.vnode_of(key.token());
        let mut ends = self.keys.get(key).into_iter().chain(self.vnodes.get(&vnode));
        ends.any(|until| *until > now) || record.has_moves_in(vnode)
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{TableId, Token};

    use super::*;
    use crate::turn::bench::{move_of, record};

    /// A key in the first virtual node.
    fn key(number: usize) -> StoredKey {
        let name = number.to_string();
        StoredKey::new(Token(1), TableId(1), name.as_bytes(), b"").expect("short")
    }

    #[test]
    fn the_number_of_keys_is_limited_and_each_stays_for_a_while() {
        let (mut keys, record) = (TwoStepKeys::default(), record(2, Vec::new()));
        for number in 0..=KEYS_MAX {
            keys.add(&key(number), Instant(0));
        }
        let end = Instant(0).plus_ms(TWO_STEPS_MS);
        assert!(keys.contains(&key(0), &record, Instant(0)));
        assert!(!keys.contains(&key(0), &record, end));
        assert!(!keys.contains(&key(KEYS_MAX), &record, Instant(0)));
        keys.add(&key(KEYS_MAX), end);
        assert!(keys.contains(&key(KEYS_MAX), &record, end));
        assert_eq!(keys.keys.len(), 1);
    }

    #[test]
    fn keys_take_two_steps_while_their_virtual_node_has_moves_and_for_a_while_afterwards() {
        let mut keys = TwoStepKeys::default();
        let elsewhere = record(2, vec![move_of(1, 2, false)]);
        assert!(!keys.contains(&key(0), &elsewhere, Instant(0)));
        let moving = record(2, vec![move_of(0, 2, false)]);
        keys.on_record(&moving, Instant(0));
        assert!(keys.contains(&key(0), &moving, Instant(0)));
        let mut moved = record(2, Vec::new());
        moved.configurations[0].0 += 2;
        keys.on_record(&moved, Instant(0));
        assert!(keys.contains(&key(0), &moved, Instant(0)));
        assert!(!keys.contains(&key(0), &moved, Instant(0).plus_ms(TWO_STEPS_MS)));
    }
}
