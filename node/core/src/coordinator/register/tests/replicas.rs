//! A coordinator with three replicas, of which one is its own. Tests decide which messages arrive.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quoit_protocol::{ClientResponse, Key, value_checksum};
use quoit_ring::{
    ClusterRecord, ConflictPolicy, CorrectedClock, HybridTime, NodeId, TableId, Token, VnodeIndex,
    WallTime,
};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Change, Mutation};
use quoit_storage::version::{Actor, Content, Dot, OutOfLineValue, SiblingSet, Version};

use super::super::*;
use crate::event::{ConnectionId, Effect, StorageRequest, Tag};
use crate::messages::operation::{OperationId, Origin, Progress, Routing};
use crate::messages::peer::{Detail, PeerMessage, Refusal, out_of_line_values, wire_values};
use crate::replica::ReplicaAnswer;
use crate::shard::register_keys::LentToRound;
use crate::time::Instant;
use crate::turn::Turn;
use crate::turn::bench::{self, Bench, OWN};
use crate::turn::expiry::ValueExpiry;

/// The replicas of the key beside [`OWN`].
pub(super) const B: NodeId = NodeId(1);
pub(super) const C: NodeId = NodeId(2);
const TOKEN: Token = Token(3);
/// How long each request may take.
const DEADLINE_MS: u64 = 1_000;

/// A message to a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Promise { ballot: Dot, with_values: bool },
    Accept { set: SiblingSet, values: Vec<OutOfLineValue>, reserved_until: Option<HybridTime> },
}

/// A replica that follows the rules of `quoit_storage::store` for promises and acceptances.
#[derive(Debug, Default)]
pub(super) struct Replica {
    pub(super) set: SiblingSet,
    pub(super) values: Vec<OutOfLineValue>,
    pub(super) promised: Option<Dot>,
    /// The end of the reservation, and the actor for which the key is reserved.
    pub(super) reserved: Option<Dot>,
}

impl Replica {
    fn serve(&mut self, message: Message) -> ReplicaAnswer {
        let held = self.set.ballot();
        let promised_to = |replica: &Self, actor: Actor| {
            replica.promised.max(replica.reserved.filter(|end| end.actor != actor))
        };
        match message {
            Message::Promise { ballot, with_values } => {
                match held.max(promised_to(self, ballot.actor)) {
                    Some(greatest) if greatest >= ballot => {
                        ReplicaAnswer::Read(Err(Refusal::Older(greatest.time)), HybridTime::ZERO)
                    }
                    _ => {
                        self.promised = Some(ballot);
                        let values = if with_values { self.values.clone() } else { Vec::new() };
                        let found = (codec::encode(&self.set), wire_values(values));
                        ReplicaAnswer::Read(Ok(found), HybridTime::ZERO)
                    }
                }
            }
            Message::Accept { set, values, reserved_until } => {
                let ballot = set.ballot();
                let actor = ballot.expect("a state has a ballot").actor;
                let promised = promised_to(self, actor);
                if held > ballot || promised > ballot {
                    let time = held.max(promised).expect("one is greater").time;
                    return ReplicaAnswer::Merge(Err(Refusal::Older(time)));
                }
                (self.set, self.values) = (set, values);
                self.reserved = reserved_until.map(|time| Dot { time, actor }).or(self.reserved);
                ReplicaAnswer::Merge(Ok(()))
            }
        }
    }
}

pub(super) struct Coordinator {
    pub(super) bench: Bench,
    pub(super) operation: Option<RegisterOperation>,
    pub(super) replicas: BTreeMap<NodeId, Replica>,
    /// The messages that have not arrived, each with its request id.
    asked: VecDeque<(NodeId, u64, Message)>,
    /// The answers to the clients, by the number of the request.
    answers: BTreeMap<u64, ClientResponse>,
}

/// The record of a cluster in which [`OWN`], [`B`] and [`C`] have the keys of a `register` table.
pub(super) fn record() -> ClusterRecord {
    let mut record = bench::record(1, Vec::new());
    record.owners = vec![vec![3, 0, 1]];
    record.tables[0].options.policy = ConflictPolicy::Register;
    record
}

pub(super) fn new_value(text: &str) -> NewValue {
    let bytes = Bytes::copy_from_slice(text.as_bytes());
    let (content, out_of_line) = Content::of_value(bytes, value_checksum(TOKEN, text.as_bytes()));
    NewValue { content, out_of_line, expiry: ValueExpiry::Never }
}

/// A state that another coordinator has written at this time.
pub(super) fn state(time: u64, text: &str) -> SiblingSet {
    let dot = Dot { time: HybridTime(time), actor: Actor(7) };
    SiblingSet::blind(Version::new(dot, new_value(text).content, None), &[])
}

impl Coordinator {
    pub(super) fn new(record: ClusterRecord) -> Self {
        let mut bench = Bench::new(record);
        let wall_ms = 1_700_000_000_000;
        bench.cluster.clocks.corrected = CorrectedClock::new(1_700_000_000_000);
        bench.clock.extend(HybridTime::at(WallTime(wall_ms)).plus_ms(60_000));
        let continuity = &mut bench.cluster.continuity;
        for node in 1..=3 {
            continuity.on_ping(NodeId(node), None, None, Instant(0));
        }
        let now = crate::time::Now { instant: Instant(0), wall: WallTime(wall_ms) };
        while continuity.step(&[1, 2, 3, 4].map(NodeId), now).is_some() {
            continuity.on_saved(&Ok(()), Instant(0));
        }
        assert!(continuity.is_confirmed());
        let replicas = [B, C, OWN].map(|node| (node, Replica::default())).into_iter().collect();
        Self { bench, operation: None, replicas, asked: VecDeque::new(), answers: BTreeMap::new() }
    }

    /// All replicas hold this state.
    pub(super) fn holding(set: &SiblingSet) -> Self {
        let mut coordinator = Self::new(record());
        coordinator.replicas.values_mut().for_each(|replica| replica.set = set.clone());
        coordinator
    }

    /// A request with this number.
    pub(super) fn request(&self, number: u64, task: RegisterTask) -> RegisterRequest {
        let origin = match task {
            RegisterTask::Rebuild => Origin::Nobody,
            _ => Origin::Client { connection: ConnectionId(1), request: number },
        };
        RegisterRequest::new(origin, self.bench.now().plus_ms(DEADLINE_MS), task)
    }

    /// Begins an operation with requests that have the numbers 0, 1 and so on.
    pub(super) fn begin(&mut self, tasks: impl IntoIterator<Item = RegisterTask>) {
        let requests = (0..).zip(tasks).map(|(number, task)| self.request(number, task)).collect();
        self.begin_requests(requests);
    }

    pub(super) fn begin_requests(&mut self, requests: Vec<RegisterRequest>) {
        let record = self.bench.record();
        let table = record.table_by_id(TableId(1)).expect("the table exists");
        let routing = Routing::new(record, table, VnodeIndex(0));
        let key = Key { partition: Bytes::from_static(b"k"), sort: Bytes::new() };
        let stored_key = StoredKey::new(TOKEN, TableId(1), b"k", b"").expect("short");
        let id = OperationId::new(5);
        let parts = RegisterParts { id, routing, key, stored_key, requests: requests.into() };
        let begun = self
            .bench
            .call(|state, turn| RegisterOperation::begin(parts, turn, &mut state.for_round()));
        self.operation = Some(*begun.0);
        self.after(begun.1);
    }

    /// Takes a step of the operation.
    pub(super) fn step(
        &mut self,
        step: impl FnOnce(&mut RegisterOperation, &mut Turn<'_>, &mut LentToRound<'_>) -> Progress,
    ) {
        let Some(operation) = &mut self.operation else { return };
        let progress = self.bench.call(|state, turn| step(operation, turn, &mut state.for_round()));
        self.after(progress);
    }

    fn after(&mut self, progress: Progress) {
        if progress == Progress::Done {
            self.operation = None;
        }
        assert!(self.bench.pending.own_refusals.is_empty(), "the own replica has refused");
        for effect in std::mem::take(&mut self.bench.effects) {
            match effect {
                Effect::ToPeer { to, request, message: PeerMessage::PromiseKey(promise) } => {
                    let (time, actor) = promise.ballot;
                    let ballot = Dot { time, actor: Actor(actor) };
                    let message =
                        Message::Promise { ballot, with_values: promise.detail == Detail::Values };
                    self.asked.push_back((to, request, message));
                }
                Effect::ToPeer { to, request, message: PeerMessage::AcceptKey(accept) } => {
                    let set = codec::decode(&accept.set).expect("just encoded");
                    let values = out_of_line_values(accept.values);
                    let reserved_until = accept.reserved_until;
                    let message = Message::Accept { set, values, reserved_until };
                    self.asked.push_back((to, request, message));
                }
                Effect::ToStorage { tag: Tag::Operation(request), request: asked, .. } => {
                    self.asked.push_back((OWN, request, own_message(asked)));
                }
                Effect::ToClient { request, message, .. } => {
                    assert!(self.answers.insert(request, message).is_none(), "answered twice");
                }
                other => panic!("{other:?}"),
            }
        }
        // Each round hedges at once, so that a test can choose which replicas answer.
        if let Some(hedge_at) = self.operation.as_mut().and_then(|it| it.present.hedge_at.as_mut())
        {
            *hedge_at = self.bench.now();
            self.step(RegisterOperation::on_deadline);
        }
    }

    /// The messages that have not arrived, with their receivers.
    pub(super) fn asked(&self) -> Vec<(NodeId, Message)> {
        self.asked.iter().map(|(node, _, message)| (*node, message.clone())).collect()
    }

    /// What the operation waits for; `None` if it has ended.
    pub(super) fn waits_for(&self) -> Option<Step> {
        self.operation.as_ref().map(|operation| operation.step)
    }

    /// Removes the oldest message to a node, and returns it with its request id.
    #[track_caller]
    pub(super) fn take(&mut self, node: NodeId) -> (u64, Message) {
        let at = self.asked.iter().position(|(to, ..)| *to == node).expect("it was asked");
        let (_, request, message) = self.asked.remove(at).expect("it was just found");
        (request, message)
    }

    /// An answer arrives at the coordinator.
    pub(super) fn answer(&mut self, node: NodeId, request: u64, answer: ReplicaAnswer) {
        let (_, slot) = OperationId::of_request(request);
        self.step(|operation, turn, lent| operation.on_answer(node, slot, answer, turn, lent));
    }

    /// All messages to each of these replicas arrive, one replica after the other, and are answered.
    #[track_caller]
    pub(super) fn serve(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            for _ in 0..self.asked.iter().filter(|(to, ..)| *to == node).count().max(1) {
                let (request, message) = self.take(node);
                let answer = self.replicas.get_mut(&node).expect("a replica").serve(message);
                self.answer(node, request, answer);
            }
        }
    }

    /// Waits until the operation goes on by itself.
    pub(super) fn wait(&mut self) {
        let operation = self.operation.as_ref().expect("it is in progress");
        self.bench.at_ms = operation.next_deadline().0.div_ceil(1_000);
        self.step(RegisterOperation::on_deadline);
    }

    /// The answer to the request with this number.
    #[track_caller]
    pub(super) fn response(&mut self, number: u64) -> ClientResponse {
        self.answers.remove(&number).expect("it is answered")
    }
}

fn own_message(asked: StorageRequest) -> Message {
    match asked {
        StorageRequest::Promise { ballot, with_values, .. } => {
            Message::Promise { ballot, with_values }
        }
        StorageRequest::Accept { mutation, reserved_until, learns: false, .. } => {
            let Mutation { change, values, .. } = *mutation;
            let Change::Merge { set, .. } = change else { panic!("{change:?}") };
            Message::Accept { set, values, reserved_until }
        }
        other => panic!("{other:?}"),
    }
}
