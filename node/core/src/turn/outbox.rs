//! Where requests and answers leave a step: as effects for the driver, or as messages to this node itself, which are
//! delivered at the end of the event.
//!
//! The outbox notes each request in [`Pending`] at the moment at which it is sent. Coordinators, repair and moves cannot
//! change these notes in any other way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use quoit_protocol::{ClientResponse, Export, Get, Key};
use quoit_ring::{HybridClock, NodeId, TableId, Token, VnodeIndex};
use quoit_storage::layout::StoredKey;

use super::closed_time::ClosedTime;
use super::costly::CostlyRequests;
use super::in_flight::InFlight;
use super::overload_backoff::OverloadBackoff;
use super::own_requests::{OwnMessage, OwnMessages, OwnRequest};
use super::rebuilds::{Rebuild, Rebuilds};
use super::relays::Relays;
use super::silences::Silences;
use super::slices::Slices;
use super::storage_queue::StorageQueue;
use super::throttles::Throttles;
use super::vigil::Vigil;
use crate::event::{ConnectionId, CoreTask, Effect, Effects, StorageAnswer, StorageRequest, Tag};
use crate::messages::operation::{Job, Routing};
use crate::messages::tasks::Offer;
use crate::replica::{ReplicaAnswer, ReplicaRequest};
use crate::time::Instant;

/// The way out for requests and answers, during one turn.
pub(crate) struct Outbox<'a> {
    /// The hybrid clock, whose time all requests and answers carry.
    pub(crate) clock: &'a mut HybridClock,
    pub(super) pending: &'a mut Pending,
    effects: &'a mut Effects,
}

/// What is unanswered or undelivered. The outbox notes what leaves, and the handlers in [`crate::node`] what arrives.
#[derive(Default)]
pub(crate) struct Pending {
    // With clients.
    pub(crate) in_flight: InFlight,
    pub(crate) costly: CostlyRequests,
    pub(crate) overload_backoff: OverloadBackoff,
    pub(crate) throttles: Throttles,
    /// The gets that want only some bytes of their values, each with the token of its key.
    pub(crate) parts: BTreeMap<(ConnectionId, u64), (Range<usize>, Token)>,

    // With peers.
    pub(crate) silences: Silences,
    pub(crate) vigil: Vigil,
    pub(crate) relays: Relays,
    closed_time: ClosedTime,

    // With the storage worker.
    pub(crate) storage: StorageQueue,
    slices: Slices,
    /// Virtual nodes whose actors must create no more dots (see [`Outbox::retire_actor`]).
    retired_actors: BTreeSet<VnodeIndex>,

    // With this node itself, until the end of the event.
    /// Requests that this node's own replica has refused without asking the storage worker: request id and answer.
    pub(crate) own_refusals: VecDeque<(u64, ReplicaAnswer)>,
    pub(crate) rebuilds: Rebuilds,
    /// Reads of single keys that scans need, with the numbers of their requests.
    pub(crate) scan_reads: VecDeque<(u64, ScanRead)>,
    /// Answers of the reads that scans have begun for single keys, with the numbers of their requests.
    pub(crate) scan_answers: VecDeque<(u64, ClientResponse)>,
    pub(crate) own_messages: OwnMessages,

    // With the due job.
    expiring_writes: usize,
}

impl Pending {
    pub(crate) fn new(slice_bytes: usize) -> Self {
        Self { slices: Slices::new(slice_bytes), ..Self::default() }
    }
}

impl<'a> Outbox<'a> {
    pub(crate) fn new(
        clock: &'a mut HybridClock,
        pending: &'a mut Pending,
        effects: &'a mut Effects,
    ) -> Self {
        Self { clock, pending, effects }
    }

    /// Emits an effect of which the outbox keeps no note. Storage requests have functions of their own.
    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Sends a request to the storage worker, which drops it after `until`. For a request that may store a stand-in, use
    /// [`Turn::ask_storage_with_hints`](super::Turn::ask_storage_with_hints).
    pub(crate) fn ask_storage(&mut self, tag: Tag, request: StorageRequest, until: Instant) {
        let is_stand_in = matches!(request, StorageRequest::FallbackWrite { .. });
        assert!(!is_stand_in, "the hints know of every stand-in before it is stored");
        self.send_to_storage(tag, request, Some(until));
    }

    /// Sends a request of the core itself to the storage worker. It has no deadline.
    pub(crate) fn ask_storage_for_core(&mut self, task: CoreTask, request: StorageRequest) {
        self.send_to_storage(Tag::Core(task), request, None);
    }

    /// Sends a request of settled time to the storage worker. It has no deadline.
    pub(crate) fn ask_storage_settling(&mut self, number: u64, request: StorageRequest) {
        self.send_to_storage(Tag::Settling(number), request, None);
    }

    pub(super) fn send_to_storage(
        &mut self,
        tag: Tag,
        request: StorageRequest,
        until: Option<Instant>,
    ) {
        match self.pending.slices.on_asked((tag, request, until)) {
            Some((tag, request, until)) => self.emit(tag, request, until),
            None => self.send_slices(),
        }
    }

    /// Notes an answer of the storage worker. Returns `None` if it is for a slice that others follow.
    pub(crate) fn on_storage_answer(
        &mut self,
        tag: Tag,
        answer: StorageAnswer,
    ) -> Option<StorageAnswer> {
        self.pending.storage.on_answered(tag, &answer);
        let answer = self.pending.slices.on_answered(tag, answer);
        self.send_slices();
        answer
    }

    fn send_slices(&mut self) {
        while let Some((tag, request, until)) = self.pending.slices.next() {
            self.emit(tag, request, until);
        }
    }

    fn emit(&mut self, tag: Tag, request: StorageRequest, until: Option<Instant>) {
        self.pending.storage.on_asked(tag, &request);
        self.effects.push(Effect::ToStorage { tag, request, until });
    }

    /// Must be called before a merge request reaches this node's storage worker. If the merge is a rebuild, this
    /// node has lost data of the key, perhaps also dots that it created itself. So the actor of the virtual node is
    /// retired (see [`crate::shard::actors`]).
    pub(crate) fn before_merge(&mut self, message: &ReplicaRequest) {
        if let ReplicaRequest::Merge(merge) = message
            && merge.rebuild
        {
            self.retire_actor(merge.head.vnode);
        }
    }

    /// Must be called before this node's store counts again for a key of which it may have forgotten dots.
    pub(crate) fn retire_actor(&mut self, vnode: VnodeIndex) {
        self.pending.retired_actors.insert(vnode);
    }

    /// Whether the actor of a virtual node was retired since the last call. Only for
    /// [`Dots::draw`](crate::shard::dots::Dots::draw), which then replaces the actor.
    pub(crate) fn take_retired_actor(&mut self, vnode: VnodeIndex) -> bool {
        self.pending.retired_actors.remove(&vnode)
    }

    /// The requests for parts of values whose answers are still to be cut.
    pub(crate) fn parts(&mut self) -> &mut BTreeMap<(ConnectionId, u64), (Range<usize>, Token)> {
        &mut self.pending.parts
    }

    /// See [`Rebuilds::admit_optional`].
    pub(crate) fn admit_optional_rebuild(&mut self, now: Instant) -> bool {
        self.pending.rebuilds.admit_optional(now)
    }

    /// Requests the rebuild of a key at a replica that has lost it or a part of it. This node reads the key from
    /// the other replicas at the end of the event.
    pub(crate) fn request_rebuild(&mut self, routing: Routing, key: Key, node: NodeId) {
        // The rebuild is no part of the client's request. Without the trace id, requests for one key are also equal.
        let routing = Routing { trace: None, ..routing };
        self.pending.rebuilds.request(Rebuild { routing, key, node });
    }

    /// Suppresses the rebuilds of a key in a `register` table for a time.
    pub(crate) fn yield_rebuild(&mut self, key: StoredKey, for_ms: u64, now: Instant) {
        self.pending.rebuilds.yield_key(key, for_ms, now);
    }

    /// Requests the read of a single key for a scan. The read begins at the end of the event.
    pub(crate) fn read_for_scan(&mut self, request: u64, get: Get) {
        self.pending.scan_reads.push_back((request, ScanRead::Key(get)));
    }

    /// Requests a page of one virtual node for a span: of a table, or of its global index. It begins at the end of the event.
    pub(crate) fn export_for_span(&mut self, request: u64, export: Export, index: Option<TableId>) {
        self.pending.scan_reads.push_back((request, ScanRead::Vnode(export, index)));
    }

    /// Makes a request of a background job. The job gets the answer under this number.
    pub(crate) fn ask_own(&mut self, job: Job, number: u64, request: OwnRequest) {
        self.tell_own(OwnMessage::Request(job, number, request));
    }

    /// Gives work to the publisher of a lane.
    pub(crate) fn offer(&mut self, offer: Offer) {
        self.tell_own(OwnMessage::Offer(offer));
    }

    /// Sends a message to this node itself. It arrives at the end of the event.
    pub(crate) fn tell_own(&mut self, message: OwnMessage) {
        self.pending.own_messages.push_back(message);
    }

    /// Whether this node's disk has completed no write for several seconds.
    pub(crate) fn is_disk_hanging(&self) -> bool {
        self.pending.storage.disk_watch.hangs()
    }

    pub(crate) fn closed_time(&mut self) -> &mut ClosedTime {
        &mut self.pending.closed_time
    }

    /// Number of rounds of clients that have written a value with an expiry to a tracked table, since the due job has last looked.
    pub(crate) fn expiring_writes(&mut self) -> &mut usize {
        &mut self.pending.expiring_writes
    }

    /// See [`Vigil::keep`].
    pub(crate) fn keep_vigil(&mut self, now: Instant) {
        self.pending.vigil.keep(now);
    }

    /// The requests of clients that are in progress.
    pub(crate) fn costly(&self) -> &CostlyRequests {
        &self.pending.costly
    }

    /// The peers that owe an answer.
    pub(crate) fn silences(&self) -> &Silences {
        &self.pending.silences
    }
}

/// A read that is a part of another operation.
pub(crate) enum ScanRead {
    Key(Get),
    /// A page of a table, or of the global index with this id.
    Vnode(Export, Option<TableId>),
}
