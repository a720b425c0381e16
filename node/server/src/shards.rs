//! What the event loops of a node's shards share (`internals/shards.md`).
//!
//! Each shard has an event loop, a transport and a storage worker of its own. The loops send each other [`Post`]: the letters of
//! their cores, and the answers for clients that are connected to another shard. The loop of the first shard also has gossip,
//! snapshots, backups, health and metrics. It finds the other members, and the others dial the ports that it has heard.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use quoit_core::{ConnectionId, Letter};
use quoit_protocol::ClientResponse;
use quoit_ring::access::Revocation;
use quoit_ring::{ClusterRecord, NodeId, ShardCount, ShardId};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;

use crate::event_loop::Observation;
use crate::health::HEARTBEAT_AGE_MAX;
use crate::transport::Transport;

/// Why a shard does not serve before its loop has run.
pub(crate) const STARTING: &str = "starting";

/// What one event loop sends to another. The queues need no limit of their own: a core begins or refuses a request at once, and
/// has a limited number in progress.
#[derive(Debug)]
pub enum Post {
    /// A letter for the core.
    Letter(Box<Letter>),
    /// An answer to send on a connection, with the id of its request.
    Answer(ConnectionId, u64, ClientResponse),
}

/// Why all event loops end although the node was not told to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// The node is to start again, with another use of its data directories.
    Restart,
    /// The node is to start again with this number of shards.
    Split(ShardCount),
    /// The node has had data, and its disks seem not to be mounted.
    AwaitDisks,
    /// The node has left the cluster.
    Left,
}

/// The steps of a stop at which the shards wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopStep {
    /// The shard has finished its operations. Those of another shard may still need it.
    Drained,
    /// The shard has delivered its hints.
    HandedOver,
    /// The shard may end. Until all may, it answers: clients and peers take the node for a whole.
    Finished,
}

/// For each member, the addresses of its shards after the first one.
pub(crate) type ShardAddresses = BTreeMap<NodeId, Vec<SocketAddr>>;

/// The state that the event loops of a node share.
pub struct Shards {
    slots: Vec<Slot>,
    /// The ports of the shards after the first one.
    ports: Vec<u16>,
    pub(crate) addresses: watch::Sender<ShardAddresses>,
    /// The latest record of any shard, in a node with several. Its access rules hold at all ports.
    pub(crate) latest: watch::Sender<Option<Arc<ClusterRecord>>>,
    pub(crate) ending: watch::Sender<Option<Ending>>,
    /// Number of shards with reasons why they do not serve.
    unready: AtomicUsize,
}

struct Slot {
    post: UnboundedSender<Vec<Post>>,
    transport: Transport,
    unready: Mutex<Vec<String>>,
    observed: Mutex<Option<(Instant, Observation)>>,
    reached: Mutex<Option<StopStep>>,
}

impl Shards {
    /// Connects the shards that have these transports, in their order. Returns the queue of each shard too.
    pub fn new(transports: &[Transport]) -> (Arc<Self>, Vec<UnboundedReceiver<Vec<Post>>>) {
        let port = |transport: &Transport| transport.local_address().map_or(0, |it| it.port());
        let slot = |transport: &Transport| {
            let (post, queue) = unbounded_channel();
            let unready = Mutex::new(vec![STARTING.to_owned()]);
            let (observed, reached) = Default::default();
            (Slot { post, transport: transport.clone(), unready, observed, reached }, queue)
        };
        let (slots, queues) = transports.iter().map(slot).unzip();
        let shards = Self {
            slots,
            ports: transports.iter().skip(1).map(port).collect(),
            addresses: watch::Sender::default(),
            latest: watch::Sender::default(),
            ending: watch::Sender::default(),
            unready: AtomicUsize::new(transports.len()),
        };
        (Arc::new(shards), queues)
    }

    /// Why the event loops end, if that was their own decision.
    pub fn ending(&self) -> Option<Ending> {
        *self.ending.borrow()
    }

    /// Has all event loops end. A node that has left does not split any more.
    pub fn end(&self, ending: Ending) {
        self.ending.send_if_modified(|known| {
            let before = std::mem::replace(known, Some(ending).max(*known));
            before != *known
        });
    }

    pub(crate) fn ports(&self) -> &[u16] {
        &self.ports
    }

    /// The port of a shard other than the first one.
    pub(crate) fn port_of(&self, shard: ShardId) -> Option<u16> {
        self.ports.get(shard.index().checked_sub(1)?).copied()
    }

    pub(crate) fn send(&self, to: usize, post: Vec<Post>) {
        // A loop that has ended needs no post: the node is stopping.
        let _ = self.slots[to].post.send(post);
    }

    /// Puts the access rules of a record into force at all ports, unless a later record is known. Revoked certificates lose their
    /// connections before this returns, and each loop takes the roles before it handles another request.
    pub(crate) fn enforce(&self, record: &ClusterRecord) {
        self.latest.send_if_modified(|latest| {
            if latest.as_ref().is_some_and(|known| known.epoch >= record.epoch) {
                return false;
            }
            let revoked = &record.access().revoked;
            if latest.as_ref().is_none_or(|known| known.access().revoked != *revoked) {
                for slot in &self.slots {
                    slot.transport.set_revoked(revoked.iter().map(Revocation::certificate));
                }
            }
            *latest = Some(Arc::new(record.clone()));
            true
        });
    }

    /// Sets the reasons why a shard does not serve; none if it does.
    pub(crate) fn set_unready(&self, shard: ShardId, reasons: Vec<String>) {
        let mut known = lock(&self.slots[shard.index()].unready);
        match (known.is_empty(), reasons.is_empty()) {
            (true, false) => _ = self.unready.fetch_add(1, Ordering::Relaxed),
            (false, true) => _ = self.unready.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
        *known = reasons;
    }

    /// The reasons why any shard does not serve, each once.
    pub(crate) fn unready(&self) -> Vec<String> {
        let mut all = Vec::new();
        if self.unready.load(Ordering::Relaxed) > 0 {
            for reason in self.slots.iter().flat_map(|slot| lock(&slot.unready).clone()) {
                all.extend(Some(reason).filter(|it| !all.contains(it)));
            }
        }
        all
    }

    pub(crate) fn set_observed(&self, shard: ShardId, observation: Observation) {
        *lock(&self.slots[shard.index()].observed) = Some((Instant::now(), observation));
    }

    /// The latest observations of the shards after the first one; `None` until each has made one.
    pub(crate) fn observed(&self) -> Option<Vec<Observation>> {
        let latest = |slot: &Slot| lock(&slot.observed).as_ref().map(|(_, it)| it.clone());
        self.slots.iter().skip(1).map(latest).collect()
    }

    /// Whether the event loop of a shard after the first one has been silent for too long.
    pub(crate) fn is_any_stuck(&self) -> bool {
        let is_old = |(at, _): &(Instant, _)| at.elapsed() > HEARTBEAT_AGE_MAX;
        self.slots.iter().skip(1).any(|slot| lock(&slot.observed).as_ref().is_some_and(is_old))
    }

    pub(crate) fn on_reached(&self, shard: ShardId, step: StopStep) {
        *lock(&self.slots[shard.index()].reached) = Some(step);
    }

    /// Whether all shards have reached this step, or a later one.
    pub(crate) fn have_reached(&self, step: StopStep) -> bool {
        self.slots.iter().all(|slot| *lock(&slot.reached) >= Some(step))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
