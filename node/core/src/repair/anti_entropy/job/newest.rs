//! The search for differences that the journals have forgotten, after a long absence or a restart.
//!
//! A store keeps its recent writes in small runs of its own, so these runs are a journal on disk that costs nothing. The replicas compare
//! only their newest runs. That names keys which may differ, and `ranges` compares them. Leaves that still differ afterwards get a wider
//! search, and in the end they are compared as a whole. So a search proves nothing, and one that misses keys only costs time.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{KeySpan, Range, Survey};

use super::super::ITEMS_MAX;
use super::changes::span_of_key;
use super::ranges::advance;
use super::{Failure, Job, JobContext, State, Step};
use crate::event::StorageRequest;
use crate::messages::peer::{RangeDifferences, Reconcile};

/// Each search reads up to the size of its leaves divided by one of these.
const DIVISORS: [u16; 3] = [1_024, 128, 16];
/// Maximum number of ranges in a step. Each costs a seek in each run.
const PARTS_MAX: usize = 256;
/// Maximum number of leaves in a search. Only clusters with few virtual nodes have more in one, and the seeks would cost more than a scan.
const LEAVES_MAX: usize = 1_024;

/// The progress of a job's searches.
#[derive(Default)]
pub(super) struct Search {
    /// Whether this replica's store is large enough for searches.
    pub(super) is_deep: bool,
    /// Number of searches that have begun.
    count: usize,
    /// What the present one has left, ascending.
    pub(super) ranges: VecDeque<KeySpan>,
}

impl Search {
    /// Goes on to the next search in this many leaves. Returns whether there is one.
    pub(super) fn widen(&mut self, leaves: usize) -> bool {
        self.count += 1;
        self.is_deep && leaves <= LEAVES_MAX && self.count <= DIVISORS.len()
    }
}

impl Job {
    /// Surveys the next part of the search. After the last one, looks which leaves still differ.
    pub(super) fn continue_search(&mut self, context: &JobContext<'_>) -> Step {
        let parts: Vec<KeySpan> = self.search.ranges.iter().take(PARTS_MAX).cloned().collect();
        let Some(((from, _), (_, to))) = parts.first().cloned().zip(parts.last().cloned()) else {
            return self.on_walked(context);
        };
        let Self { vnode, placement, floor, .. } = *self;
        let rescaled = context.record.rescaled_placements();
        let newest = Some(DIVISORS[self.search.count - 1]);
        let range = Range { vnode, placement, rescaled, floor, from, to, parts, newest };
        self.state = State::SurveyingNewest(range.clone());
        Step::Storage(StorageRequest::Survey { range, items_max: ITEMS_MAX })
    }

    pub(super) fn on_own_newest(
        &mut self,
        mut range: Range,
        survey: Survey,
        context: &JobContext<'_>,
    ) -> Step {
        range.to = survey.until.or(range.to);
        let (keys, items) = survey.items.into_iter().unzip();
        let Range { vnode, floor, from, to, parts, newest, .. } = range.clone();
        let message = Reconcile {
            head: context.head,
            vnode,
            floor,
            from,
            to,
            items,
            bytes_max: u32::try_from(context.bytes_max).unwrap_or(u32::MAX),
            is_refill: Some(false),
            parts,
            newest,
        };
        self.state = State::ComparingNewest(range, keys);
        Step::Peer { message: message.into(), is_paced: true }
    }

    /// Begins to compare the keys that only one replica has among its newest ones, or that differ there.
    pub(super) fn on_newest_compared(
        &mut self,
        range: &Range,
        own: &[StoredKey],
        differences: RangeDifferences,
        context: &JobContext<'_>,
    ) -> Result<Step, Failure> {
        let end = differences.until.into_iter().chain(range.to.clone()).min();
        let is_inside =
            |key: &Bytes| *key >= range.from && end.as_ref().is_none_or(|end| key < end);
        if !is_inside(&range.from) {
            return Err(Failure::Malformed("a comparison that makes no progress"));
        }
        let unmatched = differences.unmatched.iter().filter_map(|at| own.get(*at as usize));
        let theirs = differences.rows.into_iter().map(|(key, _)| key);
        let keys: BTreeSet<Bytes> =
            unmatched.map(|key| key.bytes().clone()).chain(theirs).collect();
        self.ranges = keys.into_iter().filter(is_inside).map(span_of_key).collect();
        advance(&mut self.search.ranges, end);
        Ok(self.survey(context))
    }
}
