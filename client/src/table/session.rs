//! [`Session`]: a program sees its own writes, and its reads never go back in time (Terry et al., "Session
//! guarantees for weakly consistent replicated data", 1994).

use std::fmt;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lru::LruCache;
use quoit_protocol::{Key, Seen};
use quoit_ring::TableId;

/// Default for the number of keys that a session remembers.
const KEYS_MAX: usize = 65_536;

/// A series of requests whose reads include, at any level,
///
/// - each acknowledged write of the session, or a value that has replaced it (read your writes);
/// - everything that earlier reads of the session have returned for this key (monotonic reads).
///
/// With strict quorums (R + W > N), reads include acknowledged writes without a session. Use a session for lower
/// levels and for sloppy tables.
///
/// A read sends the versions that the session has seen of the key, about 30 bytes. If the first replicas to answer
/// have less, the coordinator asks further replicas, one after the other. So a read costs more only when it would
/// have been stale.
///
/// A read fails with `Unavailable` if no replica with these versions can be reached. It may also fail for a while
/// after a value that the session has seen was deleted and garbage-collected, until the coordinator learns of that.
/// Data whose only replicas were destroyed is not protected. Scans and exports do not use sessions.
///
/// A session is kept in memory, for the keys that were used last (65,536 by default), and has no effect on other
/// keys. Cheap to clone: all clones are the same session.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::{Context, Level, Profile, Session};
///
/// let profile = Profile::new().read_level(Level::One).session(Session::new());
/// let carts = carts.with_profile(&profile);
/// carts.put("alice", "3 apples", &Context::none()).await?;
/// // Only one replica is asked. Others are asked if it does not have the apples yet.
/// assert!(!carts.get("alice").await?.is_absent());
/// # Ok(()) });
/// ```
#[derive(Clone)]
pub struct Session {
    memory: Arc<Mutex<Memory>>,
}

type Memory = LruCache<(TableId, Key), Seen>;

impl Default for Session {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("keys", &self.memory().len()).finish()
    }
}

/// Sessions are equal if one is a clone of the other.
impl PartialEq for Session {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.memory, &other.memory)
    }
}

impl Eq for Session {}

impl Session {
    /// Creates a session that has seen nothing.
    pub fn new() -> Self {
        Self::of_keys(KEYS_MAX)
    }

    /// Creates a session that remembers at most `keys_max` keys (at least 1).
    pub fn of_keys(keys_max: usize) -> Self {
        let keys_max = NonZeroUsize::new(keys_max).unwrap_or(NonZeroUsize::MIN);
        // Not `LruCache::new`, which would allocate memory for all keys at once.
        let mut memory = LruCache::unbounded();
        memory.resize(keys_max);
        Self { memory: Arc::new(Mutex::new(memory)) }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        // No code panics while it changes the memory, so it is consistent even if the lock is poisoned.
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The versions that the session has seen of a key.
    pub(crate) fn seen(&self, table: TableId, key: &Key) -> Seen {
        self.memory().get(&(table, key.clone())).cloned().unwrap_or_default()
    }

    /// Remembers an acknowledged write.
    pub(crate) fn on_written(
        &self,
        table: TableId,
        key: Key,
        context: &[u8],
        dot: (u64, quoit_ring::HybridTime),
    ) {
        let mut seen = Seen::of_context(context).unwrap_or_default();
        // If the key has other siblings, the context does not cover this write.
        seen.join(&Seen { entries: vec![dot], ..Seen::default() });
        self.memory().get_or_insert_mut((table, key), Seen::default).join(&seen);
    }

    /// Remembers the result of a read that demanded at least `asked`. Versions that the result no longer contains
    /// were garbage-collected, so they are forgotten; but not those of writes that were acknowledged during the
    /// read.
    pub(crate) fn on_read(&self, table: TableId, key: Key, asked: &Seen, context: &[u8]) {
        let seen = Seen::of_context(context).unwrap_or_default();
        let mut memory = self.memory();
        let known = memory.get_or_insert_mut((table, key), Seen::default);
        // If nothing was written or read in the meantime, the result replaces what was known. This keeps vectors short.
        if known == asked {
            *known = seen;
        } else {
            known.join(&seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{BufMut, Bytes, BytesMut};
    use quoit_ring::HybridTime;

    const TABLE: TableId = TableId(1);

    fn key(number: u8) -> Key {
        Key { partition: Bytes::from(vec![number]), sort: Bytes::new() }
    }

    fn seen(entries: &[(u64, u64)]) -> Seen {
        let entries = entries.iter().map(|&(actor, time)| (actor, HybridTime(time))).collect();
        Seen { entries, ..Seen::default() }
    }

    fn context(entries: &[(u64, u64)]) -> BytesMut {
        let mut context = BytesMut::new();
        let entries = entries.iter().map(|&(actor, time)| (actor, HybridTime(time)));
        Seen::put(HybridTime::ZERO, entries, &mut context);
        context.put_u64_le(7);
        context
    }

    #[test]
    fn writes_are_added_and_a_read_replaces_what_was_seen() {
        let session = Session::new();
        session.on_written(TABLE, key(1), &context(&[(1, 5)]), (1, HybridTime(5)));
        session.on_written(TABLE, key(1), &[], (2, HybridTime(6)));
        let asked = session.seen(TABLE, &key(1));
        assert_eq!(asked, seen(&[(1, 5), (2, 6)]));
        assert!(session.seen(TABLE, &key(2)).is_empty());
        session.on_read(TABLE, key(1), &asked, &context(&[(3, 9)]));
        assert_eq!(session.seen(TABLE, &key(1)), seen(&[(3, 9)]));
    }

    #[test]
    fn a_write_during_a_read_is_not_forgotten() {
        let session = Session::new();
        let asked = session.seen(TABLE, &key(1));
        session.on_written(TABLE, key(1), &context(&[(1, 5)]), (1, HybridTime(5)));
        session.on_read(TABLE, key(1), &asked, &context(&[(2, 4)]));
        assert_eq!(session.seen(TABLE, &key(1)), seen(&[(1, 5), (2, 4)]));
    }

    #[test]
    fn the_key_that_was_not_used_for_longest_is_forgotten_first() {
        let session = Session::of_keys(2);
        for number in [1, 2, 1, 3] {
            session.on_written(TABLE, key(number), &context(&[(1, 5)]), (1, HybridTime(5)));
        }
        let known = [1, 2, 3].map(|number| !session.seen(TABLE, &key(number)).is_empty());
        assert_eq!(known, [true, false, true]);
    }
}
