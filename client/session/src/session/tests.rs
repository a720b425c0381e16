use bytes::Bytes;
use quoit_protocol::change::{ChangeId, ChangeKey, Changed, KeyAction, KeyCondition};
use quoit_protocol::{
    AskRecord, ChangeTables, Expiry, Failure, FailureCode, Get, Got, Head, Hello, Key,
    PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, RecordAnswer, Seen, Sibling, Stage, StageKind, TraceId,
    Traced, Welcome, Write, Written, value_checksum,
};
use quoit_ring::{
    ConfigurationNumber, ConflictPolicy, Epoch, Level, Member, RingKey, Table, TableId,
    TableOptions, VnodeCount, Zone,
};

use super::*;
use crate::{Request, Retry, Trail, TrailEntry};

mod addresses;
mod beginnings;
mod chaos;
mod connections;
mod datacenters;
mod edits;
mod idempotent;
mod limits;
mod members;
mod overload;
mod registers;
mod retries;
mod routing;
mod tables;
mod throttling;
mod traces;
mod transactions;
mod unknown_writes;
mod versions;
mod vigil;
mod watches;

const SECOND: u64 = 1_000_000;
const TABLE: TableId = TableId(1);
/// A table with the policy `register`.
const REGISTERS: TableId = TableId(2);

fn address(node: u64) -> SocketAddr {
    format!("127.0.0.1:{}", 7_100 + node).parse().unwrap()
}

fn record(epoch: u64, members: u64) -> ClusterRecord {
    let zone = Zone { datacenter: "d".into(), rack: "r".into() };
    let member =
        |id| Member { id: NodeId(id), address: address(id), zone: zone.clone(), capacity: 1 };
    let owners: Vec<u16> = (0..members as u16).collect();
    let options = TableOptions { replication: members as u8, ..TableOptions::default() };
    let registers = TableOptions { policy: ConflictPolicy::Register, ..options.clone() };
    let record = ClusterRecord {
        cluster: ClusterId(7),
        epoch: Epoch(epoch),
        ring_key: RingKey(1, 2),
        vnodes: VnodeCount::new(4).unwrap(),
        members: (1..=members).map(member).collect(),
        owners: vec![owners; 4],
        configurations: vec![ConfigurationNumber(epoch as u32); 4],
        tables: vec![Table::new(TABLE, "t", options), Table::new(REGISTERS, "r", registers)],
        table_id_next: TableId(3),
        voters: vec![NodeId(1)],
        incarnations: Vec::new(),
        layout: None,
        extension: None,
    };
    record.check().unwrap();
    record
}

/// A session with its driver's clock.
struct World {
    session: Session,
    now: Instant,
    operation_last: u64,
    retry: Retry,
    trace: Option<TraceId>,
    level: Option<Level>,
    may_leave_datacenter: bool,
}

impl World {
    /// A session whose contact point is node 1.
    fn new() -> Self {
        let configuration = Configuration {
            cluster: ClusterId(7),
            contact_points: vec![address(1)],
            client: "test".into(),
            in_flight_max: 3,
            zone: None,
            own_node: None,
            datacenter: None,
        };
        let mut session = Session::new(configuration, Seed(3, 4));
        // The nodes of most tests run, so the session need not look at them. With this, it never sets that timer.
        session.is_vigilant = true;
        Self {
            session,
            now: Instant(SECOND),
            operation_last: 0,
            retry: Retry::default(),
            trace: None,
            level: None,
            may_leave_datacenter: false,
        }
    }

    /// A session that is connected to all of `members`: node n over link n.
    fn connected(members: u64) -> Self {
        let mut world = Self::new();
        world.tick();
        world.open(1, 1, members);
        for node in 2..=members {
            world.open(node, node, members);
        }
        world
    }

    /// Lets the session look for nodes that have stopped responding.
    fn vigilant(mut self) -> Self {
        self.session.is_vigilant = false;
        self
    }

    fn handle(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.session.handle(self.now, event, &mut effects);
        effects
    }

    fn tick(&mut self) -> Vec<Effect> {
        self.handle(Event::Tick)
    }

    /// Advances the clock to the next deadline, and hands in a tick.
    fn next(&mut self) -> Vec<Effect> {
        self.now = self.session.next_deadline().expect("a timer is set").max(self.now);
        self.tick()
    }

    fn open(&mut self, link: u64, node: u64, members: u64) -> Vec<Effect> {
        let (link, request) = (LinkId(link), self.hello(LinkId(link)));
        self.handle(Event::Received { link, request, response: welcome(node, record(1, members)) })
    }

    fn hello(&mut self, link: LinkId) -> u64 {
        match self.handle(Event::Opened { link }).as_slice() {
            [Effect::Send { request, message: ClientRequest::Hello(_), .. }] => *request,
            other => panic!("{other:?}"),
        }
    }

    fn submit(&mut self, request: Request) -> (OperationId, Vec<Effect>) {
        self.operation_last += 1;
        let operation = OperationId(self.operation_last);
        let what = Operation {
            request,
            level: self.level,
            may_leave_datacenter: self.may_leave_datacenter,
            deadline: self.now.plus_us(6 * SECOND),
            retry: self.retry,
            trace: self.trace,
        };
        (operation, self.handle(Event::Submitted { operation, what }))
    }

    /// Submits an operation that must have a single request as its only effect.
    fn send(&mut self, request: Request) -> (OperationId, Sent) {
        let (operation, effects) = self.submit(request);
        (operation, sent(effects))
    }

    fn answer(&mut self, sent: &Sent, response: impl Into<ClientResponse>) -> Vec<Effect> {
        let (link, request, response) = (sent.link, sent.request, response.into());
        self.handle(Event::Received { link, request, response })
    }

    fn lose(&mut self, link: LinkId) -> Vec<Effect> {
        let failure = LinkFailure::Unreachable("gone".into());
        self.handle(Event::Lost { link, failure })
    }
}

/// A request that the session has sent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sent {
    link: LinkId,
    request: u64,
    message: ClientRequest,
}

/// The request in `effects`, which must contain nothing else.
fn sent(effects: Vec<Effect>) -> Sent {
    match <[Effect; 1]>::try_from(effects) {
        Ok([Effect::Send { link, request, message }]) => Sent { link, request, message },
        other => panic!("not one request: {other:?}"),
    }
}

/// The result in `effects`, which must contain only the end of the operation.
fn ended(effects: Vec<Effect>, id: OperationId) -> Result<Answer, OperationError> {
    match <[Effect; 1]>::try_from(effects) {
        Ok([Effect::Complete { operation, outcome, .. }]) if operation == id => outcome,
        other => panic!("not one end: {other:?}"),
    }
}

fn trail(attempts: u32, entries: &[(u64, &str)]) -> Trail {
    let entry = |(node, what): &(u64, &str)| TrailEntry {
        node: Some(NodeId(*node)),
        what: (*what).to_owned(),
    };
    Trail { attempts, entries: entries.iter().map(entry).collect() }
}

fn welcome(node: u64, record: ClusterRecord) -> ClientResponse {
    let (node, record) = (NodeId(node), Some(record.into()));
    let (time, limits) = (HybridTime(5), Limits::default());
    let shard_ports = Vec::new();
    Box::new(Welcome { version: PROTOCOL_VERSION, node, record, time, limits, shard_ports }).into()
}

fn key() -> Key {
    Key { partition: Bytes::from_static(b"k"), sort: Bytes::new() }
}

fn get() -> Request {
    Request::new(Get { head: Head::of(TABLE), key: key(), at_least: Seen::default() })
}

fn status_of(node: u64) -> Request {
    Request::to(Some(NodeId(node)), quoit_protocol::AskStatus {})
}

fn put(idempotent: bool) -> Request {
    put_expiring(Expiry::TableDefault, idempotent)
}

fn put_expiring(expiry: Expiry, idempotent: bool) -> Request {
    let value = Some(Bytes::from_static(b"v"));
    Request::new(Write::new(TABLE, key(), value, Bytes::new(), expiry, idempotent))
}

fn change(condition: KeyCondition, repeats: Option<ChangeId>) -> Request {
    let action = KeyAction::put("v");
    Request::new(ChangeKey::new(REGISTERS, key(), condition, action, repeats))
}

fn changed(is_done: bool) -> Box<Changed> {
    let (time, context) = (HybridTime(9), Bytes::from_static(b"c"));
    Box::new(Changed { time, is_done, value: None, context, dot: (1, time), acknowledged: 2 })
}

fn got(value: &'static [u8], damaged: bool) -> Got {
    let checksum = value_checksum(record(1, 3).token(b"k"), value) ^ u64::from(damaged);
    let value = Bytes::from_static(value);
    let sibling = Sibling { value, checksum, expires: None, written: HybridTime(8) };
    Got {
        time: HybridTime(9),
        siblings: vec![sibling],
        context: Bytes::from_static(b"c"),
        answered: 2,
        repaired: false,
    }
}

fn written() -> Written {
    let time = HybridTime(9);
    Written { time, context: Bytes::from_static(b"c"), dot: (1, time), acknowledged: 2 }
}

fn failure(code: FailureCode, unknown: bool) -> Failure {
    let message = "no".to_owned();
    let (answered, required, retry_after_ms) = (1, 2, 0);
    Failure { code, unknown, answered, required, retry_after_ms, message, time: HybridTime(9) }
}
