//! Load through sessions of the client library: callers that each wait for their answer, and what they have seen.

use std::collections::BTreeMap;
use std::iter::repeat_n;

use bytes::Bytes;
use quoit_protocol::change::{ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::transaction::{Step, Transact, Work};
use quoit_protocol::{ClientRequest, Expiry, Get, Head, Seen, Write};
use quoit_ring::TableId;
use quoit_session::{Instant, Operation, OperationError, OperationId, Request, Retry};
use quoit_simulated_cluster::SimulatedCluster;

use super::{World, key};

/// Number of sessions. Callers use them in turn.
pub(super) const SESSIONS: usize = 3;
/// The library's default timeout.
const TIMEOUT_US: u64 = 5_000_000;

/// Callers, and the outcomes of their operations.
pub struct Callers {
    count: usize,
    /// Number of operations that each caller begins together, and waits for.
    pub batch: usize,
    /// Number of operations in progress, for each caller.
    open: Vec<usize>,
    /// How long each caller pauses after an answer.
    pause_us: u64,
    /// Makes the request with a number.
    make: Box<dyn Fn(u64) -> ClientRequest>,
    /// The caller of each operation in progress, and its beginning.
    running: BTreeMap<OperationId, (usize, u64)>,
    /// The callers that pause, each with the end of its pause. The earliest is first.
    pausing: Vec<(u64, usize)>,
    pub seen: Outcomes,
}

/// What callers have seen.
#[derive(Debug, Default)]
pub struct Outcomes {
    pub done: usize,
    /// Number of operations that were certainly not done.
    pub refused: usize,
    pub unknown: usize,
    /// The longest time that any operation has taken.
    pub slowest_ms: u64,
    pub last_error: Option<OperationError>,
}

impl Callers {
    pub fn new(count: usize, pause_ms: u64, make: impl Fn(u64) -> ClientRequest + 'static) -> Self {
        let (pause_us, make) = (pause_ms * 1_000, Box::new(make));
        Self {
            count,
            batch: 1,
            open: vec![0; count],
            pause_us,
            make,
            running: BTreeMap::new(),
            pausing: Vec::new(),
            seen: Outcomes::default(),
        }
    }

    /// Lets the callers work for this time.
    pub fn run_ms(&mut self, world: &mut World, milliseconds: u64) {
        if self.running.is_empty() && self.pausing.is_empty() {
            let (now, spread_us) = (world.time_us(), self.pause_us / self.count as u64);
            self.pausing.extend((0..self.count).map(|it| (now + it as u64 * spread_us, it)));
        }
        for _ in 0..milliseconds {
            let due = self.pausing.partition_point(|(until, _)| *until <= world.time_us());
            for (_, caller) in self.pausing.drain(..due).flat_map(|it| repeat_n(it, self.batch)) {
                self.open[caller] += 1;
                world.next_request += 1;
                let id = OperationId(world.next_request);
                self.running.insert(id, (caller, world.time_us()));
                world.submit(caller % SESSIONS, id, (self.make)(id.0));
            }
            self.collect_after_ms(world);
        }
    }

    /// Waits for the operations in progress, and returns what was seen since the last call.
    pub fn finish(&mut self, world: &mut World) -> Outcomes {
        while !self.running.is_empty() {
            self.collect_after_ms(world);
        }
        self.pausing.clear();
        std::mem::take(&mut self.seen)
    }

    fn collect_after_ms(&mut self, world: &mut World) {
        world.run_ms(1);
        for (id, outcome) in std::mem::take(&mut world.completed) {
            let (caller, began_us) = self.running.remove(&id).expect("it was submitted");
            self.open[caller] -= 1;
            if self.open[caller] == 0 {
                self.pausing.push((world.time_us() + self.pause_us, caller));
            }
            let seen = &mut self.seen;
            seen.slowest_ms = seen.slowest_ms.max((world.time_us() - began_us) / 1_000);
            match &outcome {
                Ok(_) => seen.done += 1,
                Err(OperationError::Unknown { .. }) => seen.unknown += 1,
                Err(_) => seen.refused += 1,
            }
            seen.last_error = outcome.err().or(seen.last_error.take());
        }
    }
}

impl World {
    /// Connects the sessions.
    pub fn start_sessions(&mut self) {
        self.watched(SimulatedCluster::start_clients);
        self.run_ms(500);
    }

    fn submit(&mut self, session: usize, id: OperationId, message: ClientRequest) {
        let operation = Operation {
            request: Request::new(message),
            level: None,
            may_leave_datacenter: false,
            deadline: Instant(self.time_us() + TIMEOUT_US),
            retry: Retry::default(),
            trace: None,
        };
        self.watched(|cluster, watcher| cluster.submit(session, id, operation, watcher));
    }
}

pub fn get_of(table: TableId, name: &str) -> ClientRequest {
    Get { head: Head::of(table), key: key(name), at_least: Seen::default() }.into()
}

/// A put without a condition, which its caller has not marked as idempotent.
pub fn plain_put_of(table: TableId, name: &str) -> ClientRequest {
    Write::new(table, key(name), Some("v".into()), Bytes::new(), Expiry::Never, false).into()
}

pub fn addition_of(table: TableId, name: &str) -> ClientRequest {
    ChangeKey::new(table, key(name), KeyCondition::Any, KeyAction::Add(1), None).into()
}

/// A transaction that adds to each of these keys.
pub fn transaction_of(table: TableId, names: impl IntoIterator<Item = String>) -> ClientRequest {
    let work = Work::Change {
        condition: KeyCondition::Any,
        action: KeyAction::Add(1),
        returns_old: false,
    };
    let step = |name: String| Step { table, key: key(&name), work: work.clone() };
    Transact::new(names.into_iter().map(step).collect(), None, None).into()
}
