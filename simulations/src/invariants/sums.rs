//! A part of invariant 25: all nodes that answer one addition name the same sum.
//!
//! A client that loses its connection sends its addition to another node, and never sees the first node's answer. This
//! checker sees it, so a wrong sum is found even if no client learns the right one.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_core::event::ConnectionId;
use quoit_protocol::change::ChangeId;
use quoit_protocol::{ClientRequest, ClientResponse};

use super::Verdict;

#[derive(Default)]
pub(crate) struct Sums {
    /// The additions that wait for an answer, by their connection and request.
    asked: BTreeMap<(ConnectionId, u64), ChangeId>,
    answered: BTreeMap<ChangeId, Bytes>,
}

impl Sums {
    pub(crate) fn on_request(&mut self, request: (ConnectionId, u64), message: &ClientRequest) {
        if let ClientRequest::ChangeKey(change) = message
            && change.action.adds()
        {
            self.asked.insert(request, change.id);
        }
    }

    pub(crate) fn on_response(
        &mut self,
        request: (ConnectionId, u64),
        message: &ClientResponse,
        verdict: &mut Verdict,
    ) {
        let ClientResponse::Changed(changed) = message else { return };
        let sum = changed.value.as_ref().filter(|_| changed.is_done);
        let (Some(id), Some(sum)) = (self.asked.remove(&request), sum) else { return };
        let first = self.answered.entry(id).or_insert_with(|| sum.value.clone());
        verdict.expect(*first == sum.value, || {
            format!("the addition {id} is answered with the sums {first:?} and {:?}", sum.value)
        });
    }
}
