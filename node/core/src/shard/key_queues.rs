//! The requests that wait for their key in a `register` table. One round at a time changes a key, and the next one
//! carries out the requests that have arrived meanwhile. So a busy key needs one round for many requests.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use quoit_protocol::Key;
use quoit_storage::layout::StoredKey;

use crate::coordinator::register::{ROUND_EDITS_BYTES_MAX, ROUND_REQUESTS_MAX, RegisterRequest};
use crate::messages::operation::Routing;
use crate::time::Instant;

/// Maximum number of requests that wait for one key.
const WAITING_MAX: usize = 64;

/// A request for a key of a `register` table.
#[derive(Debug)]
pub(crate) struct KeyRequest {
    pub(crate) routing: Routing,
    pub(crate) key: Key,
    pub(crate) stored_key: StoredKey,
    pub(crate) request: RegisterRequest,
}

impl KeyRequest {
    /// Whether the node itself rebuilds the key, and no client waits.
    pub(crate) fn is_rebuild(&self) -> bool {
        self.request.is_rebuild()
    }
}

/// A key for which a round is in progress.
#[derive(Debug, Default)]
struct KeyQueue {
    /// The waiting requests with their numbers, oldest first.
    waiting: VecDeque<(u64, KeyRequest)>,
    /// Number of rebuilds among the requests of the round in progress.
    rebuilds: usize,
}

/// A round that has ended.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EndedRound {
    /// Number of rebuilds among its requests.
    pub(crate) rebuilds: usize,
    /// Whether requests wait for the key. The caller must then call [`KeyQueues::begin`].
    pub(crate) has_waiting: bool,
}

/// The waiting requests of all keys.
#[derive(Debug, Default)]
pub(crate) struct KeyQueues {
    keys: BTreeMap<StoredKey, KeyQueue>,
    /// The key of each waiting request, by the request's deadline and number.
    deadlines: BTreeMap<(Instant, u64), StoredKey>,
    next: u64,
}

impl KeyQueues {
    /// Number of waiting requests.
    pub(crate) fn waiting(&self) -> usize {
        self.deadlines.len()
    }

    /// Whether the maximum number of requests waits for a key.
    pub(crate) fn is_full(&self, key: &StoredKey) -> bool {
        self.keys.get(key).is_some_and(|queue| queue.waiting.len() >= WAITING_MAX)
    }

    /// Whether a rebuild of a key waits.
    pub(crate) fn has_rebuild(&self, key: &StoredKey) -> bool {
        let queue = self.keys.get(key);
        queue.is_some_and(|queue| queue.waiting.iter().any(|(_, asked)| asked.is_rebuild()))
    }

    /// Adds a request. Returns whether no round for its key is in progress. The caller must then call
    /// [`KeyQueues::begin`].
    pub(crate) fn add(&mut self, asked: KeyRequest) -> bool {
        let (number, key) = (self.next, asked.stored_key.clone());
        self.next += 1;
        self.deadlines.insert((asked.request.deadline, number), key.clone());
        let is_idle = !self.keys.contains_key(&key);
        self.keys.entry(key).or_default().waiting.push_back((number, asked));
        is_idle
    }

    /// Notes that a round begins for one request that has not waited. Returns `false`, and changes nothing, if a round
    /// for its key is in progress.
    pub(crate) fn begin_alone(&mut self, asked: &KeyRequest) -> bool {
        let Entry::Vacant(entry) = self.keys.entry(asked.stored_key.clone()) else { return false };
        entry.insert(KeyQueue { rebuilds: usize::from(asked.is_rebuild()), ..KeyQueue::default() });
        true
    }

    /// Takes the requests that the next round of a key carries out, when the last one has ended. `None` if none wait.
    pub(crate) fn begin(&mut self, key: &StoredKey) -> Option<Vec<KeyRequest>> {
        let Entry::Occupied(entry) = self.keys.entry(key.clone()) else { return None };
        if entry.get().waiting.is_empty() {
            entry.remove();
            return None;
        }
        let queue = entry.into_mut();
        let mut edit_bytes = 0;
        let has_room = |(_, asked): &&(u64, KeyRequest)| {
            let has_room = edit_bytes < ROUND_EDITS_BYTES_MAX;
            edit_bytes += asked.request.task.edit_bytes();
            has_room
        };
        let count = queue.waiting.iter().take(ROUND_REQUESTS_MAX).take_while(has_room).count();
        let mut begun = Vec::with_capacity(count);
        for (number, asked) in queue.waiting.drain(..count) {
            self.deadlines.remove(&(asked.request.deadline, number));
            begun.push(asked);
        }
        queue.rebuilds = begun.iter().filter(|asked| asked.is_rebuild()).count();
        Some(begun)
    }

    /// Notes that the round of a key has ended.
    pub(crate) fn end(&mut self, key: &StoredKey) -> EndedRound {
        let Some((key, queue)) = self.keys.remove_entry(key) else { return EndedRound::default() };
        let ended = EndedRound { rebuilds: queue.rebuilds, has_waiting: !queue.waiting.is_empty() };
        if ended.has_waiting {
            self.keys.insert(key, KeyQueue { rebuilds: 0, ..queue });
        }
        ended
    }

    /// Earliest deadline of the waiting requests.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first_key_value().map(|((at, _), _)| *at)
    }

    /// Takes the waiting requests whose deadline has passed.
    pub(crate) fn take_late(&mut self, now: Instant) -> Vec<KeyRequest> {
        let mut late = Vec::new();
        while let Some(first) = self.deadlines.first_entry()
            && first.key().0 <= now
        {
            let ((_, number), key) = first.remove_entry();
            let queue = self.keys.get_mut(&key).expect("a waiting request has a queue");
            let at = queue.waiting.iter().position(|(other, _)| *other == number);
            let asked = at.and_then(|at| queue.waiting.remove(at));
            late.extend(asked.map(|(_, asked)| asked));
        }
        late
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::register::RegisterTask;
    use crate::messages::operation::Origin;
    use quoit_ring::{ConfigurationNumber, TableId, Token, VnodeIndex};

    fn request(name: &'static [u8], deadline: u64, task: RegisterTask) -> KeyRequest {
        let (table, vnode) = (TableId(1), VnodeIndex(0));
        let configuration = ConfigurationNumber(1);
        KeyRequest {
            routing: Routing { table, placement: 3.into(), vnode, configuration, trace: None },
            key: Key { partition: name.into(), sort: Default::default() },
            stored_key: StoredKey::new(Token(3), table, name, b"").expect("short"),
            request: RegisterRequest::new(Origin::Nobody, Instant(deadline), task),
        }
    }

    fn read(name: &'static [u8], deadline: u64) -> KeyRequest {
        request(name, deadline, RegisterTask::Read)
    }

    fn deadlines(requests: &[KeyRequest]) -> Vec<u64> {
        requests.iter().map(|asked| asked.request.deadline.0).collect()
    }

    #[test]
    fn requests_wait_for_the_round_of_their_own_key_only() {
        let mut queues = KeyQueues::default();
        let (one, two) = (read(b"a", 1).stored_key, read(b"b", 1).stored_key);
        assert!(queues.add(read(b"a", 1)));
        assert_eq!(deadlines(&queues.begin(&one).expect("one")), [1]);
        assert!(!queues.add(read(b"a", 3)));
        assert!(!queues.add(read(b"a", 2)));
        assert!(queues.add(read(b"b", 9)));
        assert_eq!(deadlines(&queues.begin(&two).expect("one")), [9]);
        assert_eq!(deadlines(&queues.begin(&one).expect("two")), [3, 2], "in their order");
        assert_eq!((queues.waiting(), queues.next_deadline()), (0, None));
        assert!(queues.begin(&one).is_none());
        assert!(queues.add(read(b"a", 4)), "no round is in progress any more");
    }

    #[test]
    fn a_round_gets_a_limited_number_of_requests_and_a_key_has_a_limited_queue() {
        let mut queues = KeyQueues::default();
        let key = read(b"a", 1).stored_key;
        for number in 0..WAITING_MAX {
            assert!(!queues.is_full(&key));
            queues.add(read(b"a", number as u64));
        }
        assert!(queues.is_full(&key) && !queues.is_full(&read(b"b", 1).stored_key));
        assert_eq!(queues.begin(&key).expect("they wait").len(), ROUND_REQUESTS_MAX);
        assert_eq!(queues.waiting(), WAITING_MAX - ROUND_REQUESTS_MAX);
        assert!(!queues.is_full(&key));
    }

    #[test]
    fn late_requests_leave_the_queue_and_the_others_stay() {
        let mut queues = KeyQueues::default();
        let key = read(b"a", 1).stored_key;
        for deadline in [5, 9, 5, 7] {
            queues.add(read(b"a", deadline));
        }
        assert_eq!(queues.next_deadline(), Some(Instant(5)));
        assert_eq!(queues.take_late(Instant(4)).len(), 0);
        assert_eq!(deadlines(&queues.take_late(Instant(7))), [5, 5, 7]);
        assert_eq!(queues.next_deadline(), Some(Instant(9)));
        assert_eq!(deadlines(&queues.begin(&key).expect("one")), [9]);
    }

    #[test]
    fn the_rebuilds_of_a_round_are_counted_until_it_ends() {
        let mut queues = KeyQueues::default();
        let rebuild = || request(b"a", 5, RegisterTask::Rebuild);
        let key = rebuild().stored_key;
        queues.add(read(b"a", 5));
        assert!(!queues.has_rebuild(&key));
        queues.add(rebuild());
        assert!(queues.has_rebuild(&key));
        queues.begin(&key);
        assert!(!queues.has_rebuild(&key));
        queues.add(read(b"a", 5));
        assert_eq!(queues.end(&key), EndedRound { rebuilds: 1, has_waiting: true });
        assert!(queues.begin(&key).is_some());
        assert_eq!(queues.end(&key), EndedRound { rebuilds: 0, has_waiting: false });
        assert!(queues.begin_alone(&rebuild()), "no round is in progress any more");
    }
}
