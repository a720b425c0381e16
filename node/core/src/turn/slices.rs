//! The rows of a repair come in large messages, and a write of a client must not wait until all are merged. So while clients write, the
//! storage worker gets the rows in slices, each after the one before. The merge has one answer, after the last slice.
//!
//! Only requests about single keys and the like overtake slices. That is safe, because the rows might as well have arrived later.
//! A request that changes the trust in data, deletes data or compares roots waits for all rows that were asked for before it.

use std::collections::VecDeque;

use quoit_storage::store::Mutation;

use crate::event::{StorageAnswer, StorageRequest, Tag};
use crate::time::Instant;

/// The size of a row that takes as long to merge as any shorter one, in bytes.
const ROW_BYTES_MIN: usize = 1_024;
/// Number of slices without a write of a client after which merges stay whole.
const SLICED_AFTER_WRITE: usize = 64;

/// A request for the storage worker, with its deadline.
type Asked = (Tag, StorageRequest, Option<Instant>);

/// The merges of repairs that are not answered yet.
#[derive(Default)]
pub(crate) struct Slices {
    slice_bytes: usize,
    sliced_left: usize,
    /// What the worker has not got yet, each with its size.
    waiting: VecDeque<(Asked, usize)>,
    /// Number of waiting requests that wait for no answer any more.
    flushed: usize,
    /// The slices that the worker has, with their sizes.
    sent: Vec<(Tag, usize)>,
    /// Each merge, with the number of its unanswered slices and with its answer so far.
    merges: Vec<(Tag, usize, StorageAnswer)>,
}

impl Slices {
    pub(crate) fn new(slice_bytes: usize) -> Self {
        Self { slice_bytes, ..Self::default() }
    }

    /// Returns the request if the worker gets it at once. Otherwise [`Slices::next`] returns it or its slices.
    #[inline]
    pub(super) fn on_asked(&mut self, (tag, request, until): Asked) -> Option<Asked> {
        let is_repair =
            matches!(tag, Tag::Exchange(_) | Tag::Transfer(_) | Tag::PeerExchange { .. });
        match request {
            StorageRequest::Apply { .. }
            | StorageRequest::Learn { .. }
            | StorageRequest::Promise { .. }
            | StorageRequest::Accept { .. }
            | StorageRequest::FallbackWrite { .. } => {
                self.sliced_left = SLICED_AFTER_WRITE;
                return Some((tag, request, until));
            }
            StorageRequest::ApplyMany { mutations, saving }
                if is_repair && self.sliced_left > 0 && !mutations.is_empty() =>
            {
                let slices = self.cut(mutations);
                self.sliced_left = self.sliced_left.saturating_sub(slices.len());
                self.merges.push((tag, slices.len(), StorageAnswer::AppliedMany(Vec::new())));
                self.waiting.extend(slices.into_iter().map(|(mutations, bytes)| {
                    ((tag, StorageRequest::ApplyMany { mutations, saving }, until), bytes)
                }));
            }
            _ if self.waiting.is_empty() || may_overtake(&request) => {
                return Some((tag, request, until));
            }
            StorageRequest::Roots { .. } | StorageRequest::CompareRoots { .. } => {
                self.waiting.push_back(((tag, request, until), 0));
            }
            _ => {
                // Later writes must not overtake this request, so it cannot wait.
                self.waiting.push_back(((tag, request, until), 0));
                self.flushed = self.waiting.len();
            }
        }
        None
    }

    fn cut(&self, mutations: Vec<Mutation>) -> Vec<(Vec<Mutation>, usize)> {
        let mut slices: Vec<(Vec<Mutation>, usize)> = Vec::new();
        for mutation in mutations {
            let more = mutation.value_bytes().max(ROW_BYTES_MIN);
            match slices.last_mut().filter(|(_, bytes)| *bytes < self.slice_bytes) {
                Some((slice, bytes)) => {
                    slice.push(mutation);
                    *bytes += more;
                }
                None => slices.push((vec![mutation], more)),
            }
        }
        slices
    }

    /// Takes the first waiting request, if the worker has room for it.
    #[inline]
    pub(super) fn next(&mut self) -> Option<Asked> {
        let sent_bytes: usize = self.sent.iter().map(|(_, bytes)| bytes).sum();
        if self.flushed == 0 && !self.sent.is_empty() && sent_bytes >= self.slice_bytes {
            return None;
        }
        let (asked, bytes) = self.waiting.pop_front()?;
        self.flushed = self.flushed.saturating_sub(1);
        self.sent.extend((bytes > 0).then_some((asked.0, bytes)));
        Some(asked)
    }

    /// Returns the answer to the whole request, unless further slices are unanswered. If a slice fails, the whole merge does.
    #[inline]
    pub(super) fn on_answered(&mut self, tag: Tag, answer: StorageAnswer) -> Option<StorageAnswer> {
        let Some(at) = self.sent.iter().position(|(sent, _)| *sent == tag) else {
            return Some(answer);
        };
        self.sent.remove(at);
        let at =
            self.merges.iter().position(|(merge, ..)| *merge == tag).expect("a slice has a merge");
        let (_, left, whole) = &mut self.merges[at];
        match (whole, answer) {
            (StorageAnswer::AppliedMany(all), StorageAnswer::AppliedMany(more)) => all.extend(more),
            (_, StorageAnswer::AppliedMany(_)) => {}
            (whole, failure) => *whole = failure,
        }
        *left -= 1;
        (*left == 0).then(|| self.merges.remove(at).2)
    }
}

fn may_overtake(request: &StorageRequest) -> bool {
    use StorageRequest as R;
    request.is_read()
        || request.is_document()
        || matches!(
            request,
            R::Nodes { .. } | R::CompareNodes { .. } | R::Changes(_) | R::Collectible { .. }
        )
        || matches!(request, R::ExtendLease { .. } | R::ChangeHints(_) | R::KeepCalls { .. })
        || matches!(request, R::Due(_) | R::ChangeFlag { .. })
}

#[cfg(test)]
mod tests {
    use quoit_ring::{ConflictPolicy, TableId, Token};
    use quoit_storage::layout::StoredKey;
    use quoit_storage::store::{Change, MutationOutcome};

    use super::*;

    const REPAIR: Tag = Tag::Exchange(1);

    fn mutation() -> Mutation {
        let key = StoredKey::new(Token(1), TableId(1), b"k", b"").unwrap();
        Mutation {
            key,
            placement: 3.into(),
            policy: ConflictPolicy::Latest,
            change: Change::Collect,
            values: Vec::new(),
        }
    }

    /// The tags of the requests that the worker gets because of this one.
    fn ask(slices: &mut Slices, tag: Tag, request: StorageRequest) -> Vec<Tag> {
        let first = slices.on_asked((tag, request, None));
        first.into_iter().chain(std::iter::from_fn(|| slices.next())).map(|it| it.0).collect()
    }

    fn write(slices: &mut Slices) {
        let write = StorageRequest::Apply { mutation: Box::new(mutation()), wants_prepared: false };
        assert_eq!(ask(slices, Tag::Operation(1), write), [Tag::Operation(1)]);
    }

    fn with_three_slices() -> Slices {
        let mut slices = Slices::new(ROW_BYTES_MIN);
        write(&mut slices);
        let merge = StorageRequest::ApplyMany {
            mutations: vec![mutation(); 3],
            saving: quoit_storage::store::Saving::Usual,
        };
        assert_eq!(ask(&mut slices, REPAIR, merge), [REPAIR]);
        slices
    }

    #[test]
    fn writes_overtake_slices_but_roots_and_distrust_do_not() {
        let mut slices = with_three_slices();
        let roots = StorageRequest::Roots { placement: 3.into(), vnodes: Vec::new() };
        assert_eq!(ask(&mut slices, Tag::Transfer(1), roots), []);
        write(&mut slices);
        let sent = ask(&mut slices, Tag::Transfer(2), StorageRequest::BeginEra);
        assert_eq!(sent, [REPAIR, REPAIR, Tag::Transfer(1), Tag::Transfer(2)]);
    }

    #[test]
    fn a_merge_is_answered_after_its_last_slice_and_fails_with_any() {
        let applied = |count| StorageAnswer::AppliedMany(vec![MutationOutcome::Incomplete; count]);
        let failed = StorageAnswer::NotCommitted("full".to_owned());
        for (second, whole) in [(applied(1), applied(3)), (failed.clone(), failed)] {
            let mut slices = with_three_slices();
            for answer in [applied(1), second] {
                assert_eq!(slices.on_answered(REPAIR, answer), None);
                assert!(slices.next().is_some() && slices.next().is_none());
            }
            assert_eq!(slices.on_answered(REPAIR, applied(1)), Some(whole));
        }
    }
}
