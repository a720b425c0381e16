//! A node of a small cluster without storage and peers, for tests. They pass in records and answers, and compare
//! what the node wants.

use quoit_ring::layout::{Layout, Move};
use quoit_ring::layout::{Loss, Lost};
use quoit_ring::{
    ClusterId, ClusterRecord, HybridClock, HybridTime, Member, NodeId, RingKey, Table, TableId,
    TableOptions, VnodeCount, VnodeIndex, WallTime, Zone, assignment,
};
use quoit_storage::store::CountedHints;
use quoit_storage::stored::Era;

use super::Turn;
use super::outbox::{Outbox, Pending};
use crate::cluster::continuity::Continuity;
use crate::cluster::record::{RecordConsensus, RecordState, Vote};
use crate::cluster::wall_clocks::WallClocks;
use crate::cluster::{ClientRequestId, Cluster};
use crate::config::CoreConfig;
use crate::event::{Effect, Effects, StorageRequest};
use crate::messages::handshake::{Genesis, PEER_VERSION};
use crate::messages::peer::PeerMessage;
use crate::observer::Observer;
use crate::random::Random;
use crate::repair::anti_entropy::Pulled;
use crate::repair::anti_entropy::transfer::{Ended, Purpose, TransferId};
use crate::repair::anti_entropy::transfer::{JobResult, Transferred, Transfers};
use crate::repair::hints::Hints;
use crate::repair::refill::Refill;
use crate::shard::back_pressure::BackPressure;
use crate::shard::dots::Dots;
use crate::shard::hedge_delay::HedgeDelays;
use crate::shard::leftover_vnodes::LeftoverVnodes;
use crate::shard::pacing::Pacing;
use crate::shard::raised_floors::RaisedFloors;
use crate::shard::register_keys::{LentToRound, RegisterKeys};
use crate::time::{Instant, Now};

/// The node under test. In [`record`], it has no seat.
pub(crate) const OWN: NodeId = NodeId(4);

/// A transfer that has copied everything.
pub(crate) const WHOLE: JobResult =
    JobResult { pulled: Pulled::All, is_trusted: true, is_scattered: false, catches_up_to: None };

/// Everything that a [`Turn`] borrows, and the state that tests lend beside it.
pub(crate) struct Bench {
    pub(crate) cluster: Cluster,
    pub(crate) observer: Observer,
    pub(crate) clock: HybridClock,
    pub(crate) pending: Pending,
    pub(crate) state: BenchState,
    pub(crate) effects: Effects,
    pub(crate) at_ms: u64,
    /// Microseconds that order the transfers of one moment.
    ticks: u64,
}

/// The state that tests lend to the code under test.
pub(crate) struct BenchState {
    pub(crate) refill: Refill,
    pub(crate) transfers: Transfers,
    pub(crate) dots: Dots,
    pub(crate) hints: Hints,
    pub(crate) back_pressure: BackPressure,
    pub(crate) hedge_delays: HedgeDelays,
    pub(crate) register_keys: RegisterKeys,
    pub(crate) floors: RaisedFloors,
    pub(crate) pacing: Pacing,
    pub(crate) leftover_vnodes: LeftoverVnodes,
}

impl BenchState {
    pub(crate) fn for_round(&mut self) -> LentToRound<'_> {
        let Self { dots, hints, hedge_delays, back_pressure, register_keys, .. } = self;
        LentToRound { dots, hints, hedge_delays, back_pressure, register_keys }
    }
}

/// A member in a rack of its own.
pub(crate) fn member(id: u64) -> Member {
    Member {
        id: NodeId(id),
        address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
        zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
        capacity: 1,
    }
}

fn genesis(vnodes: u32) -> Genesis {
    Genesis {
        cluster: ClusterId(7),
        vnodes: VnodeCount::new(vnodes).expect("a power of two"),
        replication: 3,
        members: (1..=4).map(member).collect(),
    }
}

/// A record with these moves. Nodes 1, 2 and 3 have the seats 0, 1 and 2 of every virtual node, and there is a table
/// with N = 3.
pub(crate) fn record(vnodes: u32, moves: Vec<Move>) -> ClusterRecord {
    let Genesis { cluster, vnodes, members, .. } = genesis(vnodes);
    let record = assignment::initial_record(cluster, RingKey(1, 2), vnodes, 3, members);
    let mut record = record.expect("four members");
    record.owners = vec![vec![0, 1, 2]; record.owners.len()];
    record.tables.push(Table::new(TableId(1), "t", TableOptions::default()));
    record.table_id_next = TableId(2);
    record.layout = Some(Layout { moves, ..Layout::default() });
    record
}

/// The move of a seat to [`OWN`].
pub(crate) fn move_of(vnode: u32, seat: u8, is_joint: bool) -> Move {
    Move { vnode: VnodeIndex(vnode), seat, to: 3, is_joint }
}

fn consensus(record: ClusterRecord) -> RecordConsensus<ClientRequestId> {
    let genesis = genesis(record.vnodes.get());
    let state = RecordState { record: Some(record), vote: Vote::default() };
    let mut consensus = RecordConsensus::new(OWN, genesis, state, Random::new(1), Instant(0));
    consensus.set_votes_as(Some(0), Instant(0), &mut Vec::new());
    consensus
}

/// The view of a node that is connected to some others.
pub(crate) fn cluster(
    own: NodeId,
    record: ClusterRecord,
    is_up: impl Fn(NodeId) -> bool,
) -> Cluster {
    let config = CoreConfig::new(own, genesis(record.vnodes.get()), 1);
    let (continuity, clocks) =
        (Continuity::new(own, 1, 1, None, 0, Instant(0)), WallClocks::new(0, false));
    let mut cluster = Cluster::new(config, consensus(record), continuity, clocks, Instant(0));
    let peers = (1..=9).map(NodeId).filter(|peer| *peer != own && is_up(*peer));
    peers.for_each(|peer| cluster.liveness.on_connected(peer, PEER_VERSION));
    cluster
}

impl Bench {
    /// A node that is connected to all others, and whose store distrusts all virtual nodes.
    pub(crate) fn new(record: ClusterRecord) -> Self {
        let mut refill = Refill::default();
        refill.lose(&Vec::from_iter(record.vnodes.all()), Era(1));
        let cluster = cluster(OWN, record, |peer| peer.0 <= 3);
        let state = BenchState {
            refill,
            transfers: Transfers::default(),
            dots: Dots::new(Random::new(2)),
            hints: Hints::new(CountedHints::default(), 3),
            hedge_delays: HedgeDelays::new(&cluster.config),
            back_pressure: BackPressure::default(),
            register_keys: RegisterKeys::default(),
            floors: RaisedFloors::default(),
            pacing: Pacing::new(&cluster.config),
            leftover_vnodes: LeftoverVnodes::default(),
        };
        Self {
            cluster,
            observer: Observer::new(OWN),
            clock: HybridClock::recover(HybridTime::ZERO),
            pending: Pending::default(),
            state,
            effects: Effects::new(),
            at_ms: 0,
            ticks: 0,
        }
    }

    pub(crate) fn now(&self) -> Instant {
        Instant(0).plus_ms(self.at_ms)
    }

    /// Another record is in force. Transfers under earlier configuration numbers have ended.
    pub(crate) fn follow(&mut self, record: ClusterRecord) {
        self.state.refill.ledger.on_record(&record);
        self.cluster.consensus = consensus(record);
        self.state.transfers.on_loss();
    }

    pub(crate) fn record(&self) -> &ClusterRecord {
        self.cluster.consensus.current().expect("it has a record")
    }

    /// An operator accepts the loss for all moves to this node.
    pub(crate) fn accept_loss(&mut self) {
        let mut record = self.record().clone();
        let (without, vnodes) = (record.layout().dead.clone(), record.vnodes.all().collect());
        let placement = record.tables[0].placement();
        let loss = Loss { node: OWN, lost: Lost::Seats, placement, without, vnodes };
        record.layout_mut().losses.push(loss);
        self.cluster.consensus = consensus(record);
    }

    /// Ends all transfers, and notes the result of one in the ledger.
    pub(crate) fn end(
        &mut self,
        id: TransferId,
        purpose: Purpose,
        result: JobResult,
        bytes: u64,
    ) -> Ended {
        self.state.transfers.on_loss();
        self.ticks += 2;
        let (record, now) = (self.record().clone(), Instant(self.now().0 + self.ticks));
        let (configuration, since, began) =
            (record.configuration(id.vnode), HybridTime::ZERO, Instant(now.0 - 1));
        let transferred = Transferred { bytes_in: bytes, ..Transferred::default() };
        let ended =
            Ended { id, purpose, configuration, result: Ok(result), transferred, since, began };
        self.state.refill.ledger.set_named(true, Instant(0));
        self.state.refill.ledger.note_transfer(&ended, &record, now);
        ended
    }

    /// Calls the code under test with a turn.
    pub(crate) fn call<T>(&mut self, part: impl FnOnce(&mut BenchState, &mut Turn<'_>) -> T) -> T {
        self.state.refill.ledger.set_named(true, Instant(0));
        let wall = WallTime(1_700_000_000_000 + self.at_ms);
        let now = Now { instant: self.now(), wall };
        let outbox = Outbox::new(&mut self.clock, &mut self.pending, &mut self.effects);
        let mut turn = Turn { now, cluster: &self.cluster, observer: &mut self.observer, outbox };
        part(&mut self.state, &mut turn)
    }

    /// Returns the requests to the storage worker since the last call. Messages to peers are forgotten.
    pub(crate) fn asked(&mut self) -> Vec<StorageRequest> {
        let asked = |effect| match effect {
            Effect::ToStorage { request, .. } => Some(request),
            _ => None,
        };
        std::mem::take(&mut self.effects).into_iter().filter_map(asked).collect()
    }

    /// Returns the messages to peers since the last call. Requests to the storage worker are forgotten.
    pub(crate) fn sent(&mut self) -> Vec<(NodeId, u64, PeerMessage)> {
        let sent = |effect| match effect {
            Effect::ToPeer { to, request, message } => Some((to, request, message)),
            _ => None,
        };
        std::mem::take(&mut self.effects).into_iter().filter_map(sent).collect()
    }
}
