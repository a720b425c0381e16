//! Sorts the messages of peers by the part of the node that handles them.

use quoit_protocol::{ClientResponse, Failure};
use quoit_ring::HybridTime;
use quoit_storage::engine::Direction;

use crate::admission::KeyMessage;
use crate::messages::peer::PeerMessage;
use crate::repair::anti_entropy::serve::ExchangeRequest;
use crate::replica::{ReplicaAnswer, ReplicaRequest};

pub(super) enum Subject {
    /// A coordinator asks this replica.
    Request(ReplicaRequest),
    /// A replica answers a coordinator, at this time of its clock.
    Answer(HybridTime, ReplicaAnswer),
    /// A peer passes on the request of its client.
    Forward(KeyMessage),
    /// A peer answers a request that this node has passed on.
    Forwarded(Result<ClientResponse, Failure>),
    /// A peer asks for a step of its exchange.
    Exchange(ExchangeRequest),
    /// Other messages of repair.
    Repair(PeerMessage),
    /// Messages of feeds, indexes and transactions.
    Jobs(PeerMessage),
    /// The steps by which the cluster record is decided.
    Record(PeerMessage),
    /// Relays, and what members say about themselves.
    Member(PeerMessage),
}

impl Subject {
    #[inline]
    pub(super) fn of(message: PeerMessage) -> Self {
        use PeerMessage as M;
        match message {
            M::Read(it) => Self::Request(ReplicaRequest::Read(it)),
            M::Merge(it) => Self::Request(ReplicaRequest::Merge(it)),
            M::Page(it) => Self::Request(ReplicaRequest::Page(it, Direction::Ascending)),
            M::PageDescending(it) => {
                Self::Request(ReplicaRequest::Page(it.0, Direction::Descending))
            }
            M::Rows(it) => Self::Request(ReplicaRequest::Rows(*it)),
            M::EmptyVnodes(it) => Self::Request(ReplicaRequest::EmptyVnodes(it)),
            M::DeadRun(it) => Self::Request(ReplicaRequest::DeadRun(it)),
            M::PromiseKey(it) => Self::Request(ReplicaRequest::Promise(it)),
            M::AcceptKey(it) => Self::Request(ReplicaRequest::Accept(it)),
            M::ReadAnswer(it) => {
                Self::Answer(it.time, ReplicaAnswer::Read(it.found, it.floor.unwrap_or_default()))
            }
            M::Recalled(it) => Self::Answer(it.time, ReplicaAnswer::Recalled(it)),
            M::MergeAnswer(it) => Self::Answer(it.time, ReplicaAnswer::Merge(it.merged)),
            M::PageAnswer(it) => {
                Self::Answer(it.time, ReplicaAnswer::Page(it.page, it.floor.unwrap_or_default()))
            }
            M::RowsAnswer(it) => Self::Answer(it.time, ReplicaAnswer::Rows(it.rows)),
            M::EmptyVnodesAnswer(it) => Self::Answer(it.time, ReplicaAnswer::EmptyVnodes(it.empty)),
            M::DeadRunAnswer(it) => Self::Answer(it.time, ReplicaAnswer::DeadRun(it.run)),
            M::Forward(it) => Self::Forward(KeyMessage::Write(it.write)),
            M::ForwardChange(it) => Self::Forward(KeyMessage::Change(it.change)),
            M::ForwardEdit(it) => Self::Forward(KeyMessage::Edit(Box::new(it.edit))),
            M::Forwarded(it) => Self::Forwarded(it.result.map(ClientResponse::from)),
            M::ChangeForwarded(it) => Self::Forwarded(Ok(Box::new(it.changed).into())),
            M::EditForwarded(it) => Self::Forwarded(Ok(Box::new(it.edited).into())),
            M::CompareRoots(it) => Self::Exchange(ExchangeRequest::Roots(it)),
            M::CompareNodes(it) => Self::Exchange(ExchangeRequest::Nodes(it)),
            M::ListChanges(it) => Self::Exchange(ExchangeRequest::Changes(it)),
            M::Reconcile(it) => Self::Exchange(ExchangeRequest::Reconcile(it)),
            M::Push(it) => Self::Exchange(ExchangeRequest::Push(it)),
            M::HandOver(it) => Self::Exchange(ExchangeRequest::HandOver(it)),
            M::RootsCompared(_)
            | M::NodesCompared(_)
            | M::ChangesListed(_)
            | M::Reconciled(_)
            | M::Pushed(_)
            | M::AskPromise(_)
            | M::Promised(_)
            | M::Settle(_)
            | M::CheckFragment(_) => Self::Repair(message),
            M::Task(_)
            | M::TaskDone(_)
            | M::Offer(_)
            | M::AskFlag(_)
            | M::FlagAnswer(_)
            | M::SweepQuestion(_)
            | M::SweepAnswer(_)
            | M::PartReport(_)
            | M::RetirementReport(_) => Self::Jobs(message),
            M::Prepare(_)
            | M::Promise(_)
            | M::Accept(_)
            | M::Accepted(_)
            | M::Decided(_)
            | M::AskRecord(_)
            | M::NotMember(_) => Self::Record(message),
            M::Relay(_)
            | M::Relayed(_)
            | M::Stages(_)
            | M::Ping(_)
            | M::Probe(_)
            | M::Echo(_)
            | M::AskFences(_)
            | M::FenceReport(_)
            | M::Stopped(_)
            | M::TakeOver(_)
            | M::TookOver(_)
            | M::Hello(_)
            | M::Welcome(_) => Self::Member(message),
        }
    }
}
