//! The requests to the storage threads, and their answers.

use quoit_core::Spent;
use quoit_core::event::{StorageAnswer, StorageRequest, Tag};
use quoit_storage::store::Mutation;

/// A request of the core to the storage threads.
#[derive(Debug)]
pub struct Request {
    /// Identifies the request; the answer repeats it.
    pub tag: Tag,
    /// What to read or change.
    pub request: StorageRequest,
    /// Deadline for the beginning of the work. After it the request is dropped and answered as too late.
    pub until: Option<quoit_core::Instant>,
    /// When the core sent the request.
    pub sent_at: quoit_core::Instant,
}

/// An answer of a storage thread.
#[derive(Debug)]
pub struct Answered {
    /// The tag of the request.
    pub tag: Tag,
    /// The result.
    pub answer: StorageAnswer,
    /// How long each stage of the request took. `None` for a preliminary answer, which another one follows.
    pub spent: Option<Spent>,
}

/// The requests of one batch of events.
pub type Requests = Vec<Request>;
/// Answers, in the order in which they were completed.
pub type Answers = Vec<Answered>;

/// The microseconds from one instant to another.
pub(super) fn us_between(earlier: quoit_core::Instant, later: quoit_core::Instant) -> u64 {
    later.0.saturating_sub(earlier.0)
}

pub(super) fn is_for_client(tag: Tag) -> bool {
    matches!(tag, Tag::Operation(_) | Tag::Peer { .. })
}

pub(super) fn is_mutation(request: &StorageRequest) -> bool {
    use StorageRequest::{Accept, Apply, ApplyMany, FallbackWrite, Learn};
    matches!(
        request,
        Apply { .. } | Learn { .. } | Accept { .. } | ApplyMany { .. } | FallbackWrite { .. }
    )
}

/// When a batch was sent, if it consists of one step of a write of one key. A client probably waits for such a step.
pub(super) fn single_write_sent_at(batch: &[Request]) -> Option<quoit_core::Instant> {
    use StorageRequest::{Accept, Apply, FallbackWrite, Learn, Promise};
    let [Request { request, sent_at, .. }] = batch else { return None };
    matches!(
        request,
        Apply { .. } | Learn { .. } | Promise { .. } | Accept { .. } | FallbackWrite { .. }
    )
    .then_some(*sent_at)
}

/// The mutation of a request that changes one key of this replica.
pub(super) fn mutation_of(request: &Request) -> Option<&Mutation> {
    match &request.request {
        StorageRequest::Apply { mutation, .. } | StorageRequest::Accept { mutation, .. } => {
            Some(mutation)
        }
        _ => None,
    }
}

/// Takes the documents out of a list of requests. Both lists keep their order.
pub(super) fn take_documents(requests: &mut Requests) -> Requests {
    requests.extract_if(.., |request| request.request.is_document()).collect()
}

/// Number of bytes of the values in a batch.
pub(super) fn value_bytes(batch: &Requests) -> usize {
    let bytes = |request: &StorageRequest| match request {
        StorageRequest::Apply { mutation, .. }
        | StorageRequest::Learn { mutation }
        | StorageRequest::Accept { mutation, .. } => mutation.value_bytes(),
        StorageRequest::FallbackWrite { write, .. } => write.mutation.value_bytes(),
        StorageRequest::ApplyMany { mutations, .. } => {
            mutations.iter().map(Mutation::value_bytes).sum()
        }
        _ => 0,
    };
    batch.iter().map(|request| bytes(&request.request)).sum()
}
