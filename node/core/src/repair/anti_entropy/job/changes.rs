//! The second step of a job: narrows the leaves that differ down to keys, by the journals of both replicas
//! ([`quoit_storage::journal`]). A leaf whose difference these do not explain is left to `newest`, or compared as a whole.

use std::collections::VecDeque;

use bytes::Bytes;
use quoit_storage::digest::leaves_of;
use quoit_storage::journal::{LeafChanges, differing_keys};
use quoit_storage::layout::leaf_range;
use quoit_storage::store::{ChangeSearch, KeySpan};

use super::{Failure, Job, JobContext, Role, State, Step};
use crate::event::StorageRequest;
use crate::messages::peer::ListChanges;
use crate::repair::anti_entropy::CHANGES_BYTES_MAX;

/// By how much each further list of changes is longer.
const GROWTH: usize = 8;
/// Size of the first list, which waits for no rate limit.
const FIRST_BYTES: usize = CHANGES_BYTES_MAX / (GROWTH * GROWTH);

impl Job {
    /// All leaves that differ are known.
    pub(super) fn on_walked(&mut self, context: &JobContext<'_>) -> Step {
        self.list_changes(FIRST_BYTES, context)
    }

    fn list_changes(&mut self, bytes_max: usize, context: &JobContext<'_>) -> Step {
        if self.leaves.is_empty() || bytes_max > CHANGES_BYTES_MAX {
            return self.begin_ranges(context);
        }
        self.state = State::ListingChanges { bytes_max };
        let Self { vnode, placement, floor, .. } = *self;
        let leaves = self.leaves.iter().copied().collect();
        Step::Storage(StorageRequest::Changes(ChangeSearch {
            vnode,
            placement,
            floor,
            leaves,
            bytes_max,
        }))
    }

    /// Asks the peer for its changes, except in leaves of which nearly everything must be copied anyway.
    pub(super) fn on_own_changes(
        &mut self,
        (listed, has_more): (Vec<LeafChanges>, bool),
        bytes_max: usize,
        context: &JobContext<'_>,
    ) -> Step {
        let mut own = Vec::new();
        for (leaf, (digest, changes)) in std::mem::take(&mut self.leaves).into_iter().zip(listed) {
            // A replica that is being filled may have nothing but the latest writes of clients.
            let before = changes.iter().fold(digest, |digest, (.., flipped)| digest ^ flipped);
            if digest == 0 || (before == 0 && !has_more && !self.result.is_scattered) {
                self.ranges.push_back(self.span_of(leaf, context));
            } else {
                self.leaves.insert(leaf);
                own.push((digest, changes));
            }
        }
        if own.is_empty() {
            return self.begin_ranges(context);
        }
        self.state = State::AskingChanges { own, has_more, bytes_max };
        let message = ListChanges {
            head: context.head,
            vnode: self.vnode,
            floor: self.floor,
            leaves: self.leaves.iter().copied().collect(),
            bytes_max: bytes_max as u32,
        };
        Step::Peer { message: message.into(), is_paced: bytes_max > FIRST_BYTES }
    }

    /// Handles the peer's changes. Asks for earlier ones while these may explain further leaves.
    pub(in super::super) fn on_changes_listed(
        &mut self,
        (theirs, peer_has_more): (Vec<LeafChanges>, bool),
        context: &JobContext<'_>,
    ) -> Result<Step, Failure> {
        let state = std::mem::replace(&mut self.state, State::Surveying);
        let State::AskingChanges { own, has_more, bytes_max } = state else {
            return Err(Failure::Malformed("an answer that was not asked for"));
        };
        for ((leaf, own), theirs) in self.leaves.clone().into_iter().zip(&own).zip(&theirs) {
            let Some(keys) = differing_keys([own, theirs]) else { continue };
            let (from, to) = self.span_of(leaf, context);
            if keys.iter().any(|key| *key < from || to.as_ref().is_some_and(|to| key >= to)) {
                return Err(Failure::Malformed("changes of other leaves"));
            }
            self.leaves.remove(&leaf);
            self.ranges.extend(keys.into_iter().map(span_of_key));
        }
        Ok(match has_more || peer_has_more {
            true => self.list_changes(bytes_max * GROWTH, context),
            false => self.begin_ranges(context),
        })
    }

    /// Begins to compare keys: also all of the leaves that are left, unless a search may narrow them down.
    fn begin_ranges(&mut self, context: &JobContext<'_>) -> Step {
        let mut spans: Vec<_> =
            self.leaves.iter().map(|leaf| self.span_of(*leaf, context)).collect();
        // A replica that is being filled lacks old keys as well.
        let are_whole =
            self.role == Role::Owner && self.result.is_trusted && self.result.is_scattered;
        if are_whole && self.search.widen(spans.len()) {
            self.search.ranges = joined(std::mem::take(&mut spans));
        } else {
            self.leaves.clear();
        }
        spans.extend(self.ranges.drain(..));
        self.ranges = joined(spans);
        self.survey(context)
    }

    fn span_of(&self, leaf: u32, context: &JobContext<'_>) -> KeySpan {
        leaf_range(leaves_of(context.record.vnodes, self.vnode).start + leaf as usize)
    }
}

pub(super) fn span_of_key(key: Bytes) -> KeySpan {
    (key.clone(), Some([&key[..], &[0]].concat().into()))
}

/// Sorts ranges, and makes one of adjacent ones.
fn joined(mut spans: Vec<KeySpan>) -> VecDeque<KeySpan> {
    spans.sort();
    let mut ranges = VecDeque::<KeySpan>::new();
    for (from, to) in spans {
        match ranges.back_mut() {
            Some((_, end)) if end.as_ref() == Some(&from) => *end = to,
            _ => ranges.push_back((from, to)),
        }
    }
    ranges
}
