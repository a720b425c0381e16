//! For `coordinator::register`: the keys whose last round has left work for a further round, and their states.
//!
//! A write in a tracked table is followed by the trim of its event, usually within milliseconds. So the write has the replicas
//! reserve the key **briefly**, and the trim needs no promises. Neither does the release of an intent. The rules are those of [`super::reserved_keys`], with two
//! differences, because every such write makes a reservation:
//!
//! - It is short. So another coordinator that takes over puts hybrid time only a little ahead of the clocks.
//! - The round that finishes the work **releases** the key. Otherwise the replicas' memory would fill with reservations. They would
//!   have to extend the oldest ones to all keys, and repair could then copy no older state.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::HybridTime;
use quoit_storage::layout::StoredKey;

use super::reserved_keys::Reserved;

/// How long a key is reserved unless a round releases it, in milliseconds. A later trim asks for promises.
const RESERVED_MS: u64 = 1_000;
/// Maximum number of keys. Together with those of [`super::reserved_keys`], they must fit into the replicas' memory of promises.
const KEYS_MAX: usize = 4_096;
/// Maximum total size of the keys, for the same reason.
const KEY_BYTES_MAX: usize = 2 << 20;
/// Maximum total size of the states.
const STATE_BYTES_MAX: usize = 16 << 20;

/// The keys that a majority has reserved briefly for this node, and for which no round is in progress.
#[derive(Debug, Default)]
pub(crate) struct BrieflyReservedKeys {
    by_key: BTreeMap<StoredKey, Reserved>,
    /// The same keys, ascending by the end of their reservations.
    by_end: BTreeSet<(HybridTime, StoredKey)>,
    key_bytes: usize,
    state_bytes: usize,
}

impl BrieflyReservedKeys {
    /// For how long a node reserves keys briefly, in milliseconds. The lease has to be later than all reservations.
    pub(crate) fn duration_ms(lease_ms: u64) -> u64 {
        RESERVED_MS.min(lease_ms)
    }

    /// A round for this key begins: returns the key's state if the key is reserved, and forgets the key.
    pub(crate) fn take(&mut self, key: &StoredKey) -> Option<Reserved> {
        let (key, reserved) = self.by_key.remove_entry(key)?;
        self.key_bytes -= key.bytes().len();
        self.state_bytes -= reserved.state.len();
        self.by_end.remove(&(reserved.until, key));
        Some(reserved)
    }

    /// Forgets the reservations that have ended by `now`, and returns whether there is room for a key with a state of this size.
    pub(crate) fn make_room(
        &mut self,
        key: &StoredKey,
        state_bytes: usize,
        now: HybridTime,
    ) -> bool {
        while let Some((_, ended)) = self.by_end.first().filter(|(end, _)| *end <= now).cloned() {
            self.take(&ended);
        }
        self.fits(key, state_bytes)
    }

    /// Remembers the state of a key that a majority has reserved, unless other rounds have taken the room meanwhile.
    pub(crate) fn remember(&mut self, key: &StoredKey, reserved: Reserved) {
        self.take(key);
        if self.fits(key, reserved.state.len()) {
            self.key_bytes += key.bytes().len();
            self.state_bytes += reserved.state.len();
            self.by_end.insert((reserved.until, key.clone()));
            self.by_key.insert(key.clone(), reserved);
        }
    }

    fn fits(&self, key: &StoredKey, state_bytes: usize) -> bool {
        self.by_key.len() < KEYS_MAX
            && self.key_bytes + key.bytes().len() <= KEY_BYTES_MAX
            && self.state_bytes + state_bytes <= STATE_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{Epoch, TableId, Token};
    use quoit_storage::version::{Actor, Dot};

    use super::*;
    use crate::shard::reserved_keys::Term;

    const END: HybridTime = HybridTime(9);

    fn key(number: usize) -> StoredKey {
        StoredKey::new(Token(1), TableId(1), number.to_string().as_bytes(), b"").expect("short")
    }

    fn reserved(bytes: usize) -> Reserved {
        let ballot = Dot { time: HybridTime(5), actor: Actor(1) };
        Reserved {
            state: vec![0; bytes].into(),
            ballot,
            until: END,
            epoch: Epoch(1),
            term: Term::Brief,
        }
    }

    #[test]
    fn a_key_takes_room_until_its_next_round_or_the_end_of_its_reservation() {
        let mut keys = BrieflyReservedKeys::default();
        (0..=KEYS_MAX).for_each(|number| keys.remember(&key(number), reserved(1)));
        assert_eq!(keys.take(&key(KEYS_MAX)), None);
        assert!(!keys.make_room(&key(KEYS_MAX), 1, END.previous()));
        assert_eq!([keys.take(&key(0)), keys.take(&key(0))], [Some(reserved(1)), None]);
        assert!(keys.make_room(&key(0), 1, END.previous()));
        assert!(!keys.make_room(&key(0), STATE_BYTES_MAX, END.previous()));
        assert!(keys.make_room(&key(0), STATE_BYTES_MAX, END));
        assert_eq!((keys.by_key.len(), keys.by_end.len(), keys.key_bytes), (0, 0, 0));
    }
}
