//! One core of a cluster of three nodes, and the effects that the tests expect of it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quoit_core::continuity::Life;
use quoit_core::event::{CoreTask, StorageAnswer, StorageRequest, Tag};
use quoit_core::handshake::{Genesis, PEER_VERSION};
use quoit_core::operation::OperationId;
use quoit_core::peer::{
    Decided, Detail, MergeAnswer, PeerHead, PeerMerge, PeerMessage, PeerRead, Ping, ReadAnswer,
};
use quoit_core::random::Random;
use quoit_core::record::{RecordState, Vote};
use quoit_core::{
    ConnectionId, CoreConfig, Effect, Effects, Event, Instant, NodeCore, Now, Recovered, context,
};
use quoit_protocol::rights::Rights;
use quoit_protocol::{
    ClientRequest, Expiry, Get, Got, Head, Key, Seen, Sibling, Write, Written, value_checksum,
};
use quoit_ring::layout::{Layout, Move};
use quoit_ring::{
    ClusterId, ClusterRecord, ConflictPolicy, Epoch, HybridTime, Member, NodeId, Placement,
    RingKey, Table, TableId, TableOptions, VnodeCount, WallTime, Zone, assignment,
};
use quoit_storage::codec;
use quoit_storage::layout::StoredKey;
use quoit_storage::store::{Change, Found, Mutation, ReadResult};
use quoit_storage::version::{Actor, Content, Dot, SiblingSet, Version, VersionVector};

pub const SEED: u64 = 42;
pub const WALL: WallTime = WallTime(1_700_000_000_000);
pub const NOW: Now = Now { instant: Instant(5_000), wall: WALL };
/// Deadline of the requests, which have 500 ms.
pub const UNTIL: Instant = Instant(5_000 + 500_000);
pub const TIME: HybridTime = HybridTime(WALL.0 << 16);
pub const CLIENT: ConnectionId = ConnectionId(3);
pub const VALUE: Bytes = Bytes::from_static(b"value");

pub const CONTINUITY: Tag = Tag::Core(CoreTask::Continuity);

pub fn ping() -> Ping {
    Ping {
        is_slow: false,
        wall: WALL,
        time: HybridTime::ZERO,
        epoch: Epoch(1),
        life: None,
        remembered: None,
    }
}

/// A coordinator's request to read the key without out-of-line values.
pub fn read_of(head: PeerHead) -> PeerRead {
    PeerRead { head, key: key(), detail: Detail::Set, expired_at: None, after: None, part: None }
}

/// Node 1 of three, with a record, a lease and two connected peers.
pub struct Bench {
    pub core: NodeCore,
    record: ClusterRecord,
    pub table: Table,
    /// Id of the next operation.
    id: OperationId,
    /// The first actor that the core creates.
    actor: Actor,
    pub now: Now,
}

pub fn record(genesis: &Genesis, policy: ConflictPolicy) -> ClusterRecord {
    let mut record = assignment::initial_record(
        genesis.cluster,
        RingKey(1, 2),
        genesis.vnodes,
        genesis.replication,
        genesis.members.clone(),
    )
    .expect("three members");
    let options = TableOptions { policy, ..TableOptions::default() };
    record.tables.push(Table::new(TableId(1), "t", options));
    record.table_id_next = TableId(2);
    record.reshaped()
}

impl Bench {
    pub fn new(policy: ConflictPolicy) -> Self {
        let mut bench = Self::unconfirmed(policy);
        bench.confirm();
        bench
    }

    /// The same, but the node does not know yet whether its disk has lost data.
    pub fn unconfirmed(policy: ConflictPolicy) -> Self {
        let member = |id| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        };
        let genesis = Genesis {
            cluster: ClusterId(7),
            vnodes: VnodeCount::new(4).expect("a power of two"),
            replication: 3,
            members: (1..=3).map(member).collect(),
        };
        let record = record(&genesis, policy);
        let recovered = Recovered {
            record: RecordState { record: Some(record.clone()), vote: Vote::default() },
            ..Recovered::default()
        };
        let mut random = Random::new(SEED);
        random.draw();
        let id = OperationId::new(random.draw());
        let actor = Actor(random.draw());
        let mut config = CoreConfig::new(NodeId(1), genesis, SEED);
        config.repair_interval_ms = 0;
        let core = NodeCore::new(config, recovered, NOW);
        let table = record.tables[0].clone();
        let mut bench = Self { core, record, table, id, actor, now: NOW };
        let lease = TIME.plus_ms(10_000);
        let asked = bench.handle(Event::Tick);
        let asked_for =
            |task, request| Effect::ToStorage { tag: Tag::Core(task), request, until: None };
        assert!(matches!(&asked[0], Effect::ToStorage { tag, .. } if *tag == CONTINUITY));
        assert_eq!(
            asked[1..],
            [
                asked_for(CoreTask::Durable, StorageRequest::Durable),
                asked_for(CoreTask::Lease, StorageRequest::ExtendLease { lease })
            ]
        );
        for tag in [CONTINUITY, Tag::Core(CoreTask::Lease)] {
            assert_eq!(bench.storage(tag, StorageAnswer::Saved(Ok(()))), []);
        }
        for node in [NodeId(2), NodeId(3)] {
            assert_eq!(
                bench.handle(Event::PeerConnected { node, version: PEER_VERSION }).len(),
                2,
                "a ping and a probe"
            );
        }
        bench
    }

    /// Confirms the node: its peers report that they do not remember it.
    pub fn confirm(&mut self) {
        assert_eq!(self.peer(2, 0, ping()), []);
        assert_eq!(self.peer(3, 0, ping()).len(), 1, "the incarnation is saved");
        let pings = self.storage(CONTINUITY, StorageAnswer::Saved(Ok(())));
        assert!(pings.len() == 2 && pings.iter().all(|it| matches!(it, Effect::ToPeer { .. })));
    }

    /// Lets the node learn from a peer that its disk has lost data. The node takes another incarnation, which no record
    /// names yet.
    pub fn lose_data(&mut self) {
        let incarnation = self.core.incarnation().expect("it is confirmed");
        let remembered = Some(Life { incarnation, starts: 9, sequence: 0 });
        let mut effects = VecDeque::from(self.peer(2, 0, Ping { remembered, ..ping() }));
        while let Some(effect) = effects.pop_front() {
            let Effect::ToStorage { tag, .. } = effect else { continue };
            if let Tag::Core(task @ (CoreTask::Continuity | CoreTask::Era)) = tag {
                effects.extend(self.storage(tag, success_of(task)));
            }
        }
        assert!(self.core.incarnation() > Some(incarnation));
    }

    /// Lets the node follow the next version of the record, in which one seat of the key's virtual node moves. One of
    /// the two nodes is n4, which joins with this version.
    pub fn follow_move(&mut self, source: u64, learner: u64) -> Effects {
        let vnode = self.head().vnode;
        let mut record = self.record.clone();
        let mut new = record.members[0].clone();
        new.id = NodeId(4);
        new.zone.rack = "r4".to_owned();
        record.members.push(new);
        let index = |id: u64| u16::try_from(id - 1).expect("ids are 1 to 4");
        let row = &mut record.owners[vnode.0 as usize];
        let owner = if source == 4 { learner } else { source };
        let seat = row.iter().position(|it| *it == index(owner)).expect("N is 3");
        row[seat] = index(source);
        let seat = u8::try_from(seat).expect("N is 3");
        let it = Move { vnode, seat, to: index(learner), is_joint: true };
        record.layout = Some(Layout { moves: vec![it], ..Layout::default() });
        self.follow(record)
    }

    /// Lets the node follow a record under which the key's virtual node has the next configuration number.
    pub fn follow(&mut self, mut record: ClusterRecord) -> Effects {
        record.epoch.0 += 1;
        record.configurations[self.head().vnode.0 as usize].0 += 1;
        self.record = record.clone();
        assert!(matches!(
            self.peer(2, 0, Box::new(Decided { record: record.into() }))[0],
            Effect::ToStorage { .. }
        ));
        self.storage(Tag::Core(CoreTask::Record), StorageAnswer::Saved(Ok(())))
    }

    /// Lets the node follow the record after a move, with or without the new owner.
    pub fn end_move(&mut self, is_finished: bool) -> Effects {
        let mut record = self.record.clone();
        let layout = record.layout.as_mut().expect("a seat moves");
        let it = layout.moves.pop().expect("a seat moves");
        if is_finished {
            record.owners[it.vnode.0 as usize][usize::from(it.seat)] = it.to;
        }
        self.follow(record)
    }

    pub fn handle(&mut self, event: Event) -> Effects {
        let mut effects = Effects::new();
        self.core.handle(self.now, event, &mut effects);
        effects
    }

    /// The record that the core follows.
    pub fn followed(&self) -> &ClusterRecord {
        self.core.record().expect("it has a record")
    }

    pub fn client(&mut self, message: impl Into<ClientRequest>) -> Effects {
        self.ask(9, message)
    }

    /// A client's request with this number.
    pub fn ask(&mut self, request: u64, message: impl Into<ClientRequest>) -> Effects {
        let rights = Arc::new(Rights::all("test"));
        self.handle(Event::Client { connection: CLIENT, request, message: message.into(), rights })
    }

    /// A client reads the key.
    pub fn get(&mut self) -> Effects {
        self.client(Get { head: self.head(), key: key(), at_least: Seen::default() })
    }

    /// A client sends [`Bench::write`].
    pub fn put(&mut self) -> Effects {
        self.client(self.write())
    }

    pub fn storage(&mut self, tag: Tag, answer: StorageAnswer) -> Effects {
        self.handle(Event::Storage { tag, answer })
    }

    pub fn peer(&mut self, from: u64, request: u64, message: impl Into<PeerMessage>) -> Effects {
        self.handle(Event::Peer { from: NodeId(from), request, message: message.into() })
    }

    pub fn head(&self) -> Head {
        let vnode = self.record.vnodes.vnode_of(self.record.token(b"k"));
        Head {
            table: self.table.id,
            vnode,
            configuration: self.record.configuration(vnode),
            time: HybridTime::ZERO,
            deadline_ms: 500,
            level: None,
            trace: None,
            is_exempt: false,
        }
    }

    pub fn peer_head(&self, time: HybridTime) -> PeerHead {
        let Head { table, vnode, configuration, deadline_ms, .. } = self.head();
        PeerHead { table, vnode, configuration, time, deadline_ms, trace: None }
    }

    pub fn stored_key(&self) -> StoredKey {
        StoredKey::new(self.record.token(b"k"), self.table.id, b"k", b"").expect("short")
    }

    pub fn content(&self) -> Content {
        let checksum = value_checksum(self.record.token(b"k"), &VALUE);
        Content::Value { bytes: VALUE, checksum }
    }

    pub fn set(&self, time: HybridTime) -> SiblingSet {
        let dot = Dot { time, actor: self.actor };
        SiblingSet::of(Version::new(dot, self.content(), None))
    }

    pub fn write(&self) -> Write {
        Write {
            head: self.head(),
            key: key(),
            value: Some(VALUE),
            checksum: value_checksum(self.record.token(b"k"), &VALUE),
            context: Bytes::new(),
            ttl_ms: None,
            write_id: None,
            expiry: Expiry::TableDefault,
        }
    }

    /// Position of a node in the key's preference list. In a joint configuration the source and the learner are last.
    pub fn place(&self, node: u64) -> u16 {
        let vnode = self.head().vnode;
        let mut nodes: Vec<NodeId> = self.record.primaries(vnode, 3).collect();
        if let Some(it) = self.record.joint_move(vnode) {
            nodes.retain(|id| Some(*id) != it.source);
            nodes.extend(it.source.into_iter().chain([it.learner]));
        }
        let place = nodes.iter().position(|id| *id == NodeId(node)).expect("it is a replica");
        u16::try_from(place).expect("small")
    }

    pub fn request(&self, round: u16, node: u64) -> u64 {
        self.id.request(round << 8 | self.place(node))
    }

    /// The other nodes, in the order of the preference list.
    pub fn others(&self) -> [u64; 2] {
        let mut others = [2, 3];
        others.sort_by_key(|node| self.place(*node));
        others
    }

    pub fn apply(&self, round: u16, change: Change, wants_prepared: bool) -> Effect {
        let policy = self.table.options.policy;
        let mutation = Mutation {
            key: self.stored_key(),
            placement: Placement::new(3),
            policy,
            change,
            values: Vec::new(),
        };
        Effect::ToStorage {
            tag: Tag::Operation(self.request(round, 1)),
            request: StorageRequest::Apply { mutation: Box::new(mutation), wants_prepared },
            until: Some(UNTIL),
        }
    }

    pub fn merge(&self, round: u16, to: u64, time: HybridTime, set: &SiblingSet) -> Effect {
        let (head, set) = (self.peer_head(time), codec::encode(set));
        Effect::ToPeer {
            to: NodeId(to),
            request: self.request(round, to),
            message: PeerMerge {
                head,
                key: key(),
                set,
                rebuild: false,
                values: Vec::new(),
                stands_in_for: None,
                floor: None,
            }
            .into(),
        }
    }

    pub fn written(&self, time: HybridTime, seen: &VersionVector) -> Effect {
        let (context, dot) = (self.sealed(seen), (self.actor.0, time));
        let written = Written { time, context, dot, acknowledged: 2 };
        Effect::ToClient { connection: CLIENT, request: 9, message: written.into() }
    }

    pub fn sealed(&self, seen: &VersionVector) -> Bytes {
        context::seal(self.record.cluster, self.record.ring_key, &self.stored_key(), seen)
    }

    pub fn got(&self, set: &SiblingSet, repaired: bool) -> Effect {
        let sibling = |version: &Version| Sibling {
            value: VALUE,
            checksum: value_checksum(self.record.token(b"k"), &VALUE),
            expires: None,
            written: version.dot.time,
        };
        let got = Got {
            time: TIME,
            siblings: set.versions().iter().map(sibling).collect(),
            context: self.sealed(set.vector()),
            answered: 2,
            repaired,
        };
        Effect::ToClient { connection: CLIENT, request: 9, message: got.into() }
    }
}

pub fn key() -> Key {
    Key { partition: Bytes::from_static(b"k"), sort: Bytes::new() }
}

pub fn merged() -> MergeAnswer {
    MergeAnswer { time: HybridTime::ZERO, merged: Ok(()), life: None }
}

pub fn found(set: &SiblingSet) -> ReadAnswer {
    ReadAnswer { time: HybridTime::ZERO, found: Ok((codec::encode(set), Vec::new())), floor: None }
}

/// The answer of the storage worker to a read of this node's replica.
pub fn found_here(set: &SiblingSet) -> StorageAnswer {
    StorageAnswer::Found(ReadResult::without_values(Found::Set(codec::encode(set))))
}

/// The answer of a store that has begun an era, or saved a document.
pub fn success_of(task: CoreTask) -> StorageAnswer {
    match task {
        CoreTask::Era => StorageAnswer::Distrusted(Ok(quoit_storage::stored::Era(1))),
        _ => StorageAnswer::Saved(Ok(())),
    }
}
