//! For `coordinator::register`: states that a majority has accepted, and that are still on their way to other replicas.
//!
//! A large state has a stream of its own, and a relayed one takes a detour. So the next round's request for a promise can
//! arrive first. The replica would then refuse the state, and repair could bring it there only under a new ballot, which
//! invalidates the contexts of clients. So rounds do not ask such a replica while the others are enough.

use std::collections::{BTreeMap, BTreeSet};

use quoit_ring::{ClusterRecord, NodeId};
use quoit_storage::layout::StoredKey;
use smallvec::SmallVec;

use crate::cluster::Cluster;
use crate::time::Instant;

/// How long a state counts as on its way if its replica does not answer, in milliseconds.
const TRANSIT_MS_MAX: u64 = 30_000;
/// Maximum number of unanswered requests that are remembered.
const REQUESTS_MAX: usize = 4_096;
/// Size of an encoded state from which on its message may get a stream of its own. That happens above 64 KiB, and the
/// message has the key and other fields too.
const LARGE_BYTES_MIN: usize = 32 << 10;

/// The unanswered requests to accept a state, of rounds that have ended.
#[derive(Debug, Default)]
pub(crate) struct StatesInTransit {
    /// The key, the replica and the end of the round, by the number of the request. Numbers grow with time.
    by_request: BTreeMap<u64, (StoredKey, NodeId, Instant)>,
    by_key: BTreeSet<(StoredKey, u64)>,
}

impl StatesInTransit {
    /// Notes that a round has ended without the answer to this request. The oldest request makes room.
    pub(crate) fn add(&mut self, request: u64, key: &StoredKey, node: NodeId, now: Instant) {
        if self.by_request.len() >= REQUESTS_MAX
            && let Some((&oldest, _)) = self.by_request.first_key_value()
        {
            self.on_answer(oldest);
        }
        self.by_request.insert(request, (key.clone(), node, now));
        self.by_key.insert((key.clone(), request));
    }

    /// Forgets a request, because its replica has answered.
    pub(crate) fn on_answer(&mut self, request: u64) {
        if let Some((key, ..)) = self.by_request.remove(&request) {
            self.by_key.remove(&(key, request));
        }
    }

    /// Forgets the requests to a replica whose connection is lost.
    pub(crate) fn on_peer_lost(&mut self, lost: NodeId) {
        self.by_request.retain(|_, (_, node, _)| *node != lost);
        self.by_key.retain(|(_, request)| self.by_request.contains_key(request));
    }

    /// The replicas to which a state of this key is on its way.
    pub(crate) fn receivers(&self, key: &StoredKey, now: Instant) -> SmallVec<[NodeId; 3]> {
        let mut nodes = SmallVec::new();
        if self.by_key.is_empty() {
            return nodes;
        }
        for (_, request) in self.by_key.range((key.clone(), 0)..=(key.clone(), u64::MAX)) {
            let (_, node, since) = &self.by_request[request];
            if now.ms_since(*since) < TRANSIT_MS_MAX && !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        nodes
    }
}

/// Whether later messages to a replica may arrive before a state with this encoded size.
pub(crate) fn may_be_overtaken(
    state_bytes: usize,
    has_out_of_line: bool,
    cluster: &Cluster,
) -> bool {
    has_out_of_line
        || state_bytes >= LARGE_BYTES_MIN
        || cluster.consensus.current().is_some_and(ClusterRecord::is_separate)
}

#[cfg(test)]
mod tests {
    use quoit_ring::{TableId, Token};

    use super::*;

    #[test]
    fn a_state_is_on_its_way_until_an_answer_a_lost_connection_or_a_limit() {
        let key = |name: &[u8]| StoredKey::new(Token(1), TableId(1), name, b"").expect("short");
        let (mut states, now) = (StatesInTransit::default(), Instant(0));
        for node in 1..=3 {
            states.add(node, &key(b"a"), NodeId(node), now);
        }
        states.on_answer(1);
        states.on_peer_lost(NodeId(2));
        assert_eq!(states.receivers(&key(b"a"), now)[..], [NodeId(3)]);
        assert!(states.receivers(&key(b"b"), now).is_empty());
        assert!(states.receivers(&key(b"a"), now.plus_ms(TRANSIT_MS_MAX)).is_empty());
        for request in 0..REQUESTS_MAX as u64 {
            states.add(10 + request, &key(b"b"), NodeId(1), now);
        }
        assert!(states.receivers(&key(b"a"), now).is_empty());
        assert_eq!([states.by_request.len(), states.by_key.len()], [REQUESTS_MAX; 2]);
    }
}
