//! Remembers merges that their receivers have applied, so that [`crate::Fault::Echo`] can
//! deliver them again. In `register` tables, the acceptance of a state counts as a merge.

use std::collections::{BTreeMap, VecDeque};

use quoit_core::peer::PeerMessage;

/// Maximum number of merges that are kept for each pair of nodes.
const KEPT: usize = 32;

/// Maximum number of merges without an answer that are remembered.
const UNANSWERED_MAX: usize = 1_000;

/// Sender and receiver.
type Route = (usize, usize);

#[derive(Default)]
pub(crate) struct Echoes {
    /// Delivered merges without an answer yet.
    delivered: BTreeMap<(Route, u64), PeerMessage>,
    taken_in: BTreeMap<Route, VecDeque<PeerMessage>>,
}

impl Echoes {
    pub(crate) fn on_delivered(&mut self, route: Route, request: u64, message: &PeerMessage) {
        let is_merge = match message {
            PeerMessage::Merge(merge) => !merge.rebuild,
            other => matches!(other, PeerMessage::AcceptKey(_)),
        };
        if is_merge {
            self.delivered.insert((route, request), message.clone());
            if self.delivered.len() > UNANSWERED_MAX {
                self.delivered.pop_first();
            }
        }
    }

    pub(crate) fn on_answered(&mut self, route: Route, request: u64, is_taken_in: bool) {
        let Some(merge) = self.delivered.remove(&(route, request)) else { return };
        let kept = self.taken_in.entry(route).or_default();
        // Keep the oldest merges: floors have most likely passed them, so they are the hardest
        // test.
        if is_taken_in && kept.len() < KEPT {
            kept.push_back(merge);
        }
    }

    pub(crate) fn of(&self, route: Route) -> Vec<PeerMessage> {
        self.taken_in.get(&route).into_iter().flatten().cloned().collect()
    }
}
