//! The protocols of buckets and volumes over one replica in memory. The tests choose the order of events and the time themselves.

#![allow(clippy::unwrap_used, reason = "the functions are parts of tests")]

mod buckets;
mod volumes;

use std::collections::BTreeMap;
use std::fmt;
use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture, Shared, abortable};
use quoit_objects::{Answered, Cluster, Failed};
use quoit_protocol::change::{ChangeKey, Changed, KeyAction, KeyCondition};
use quoit_protocol::{
    ClientRequest, ClientResponse, Export, Got, Item, Key, KeyPage, Page, Sibling,
};
use quoit_ring::{
    ClusterId, ClusterRecord, Epoch, HybridTime, Level, RingKey, TableId, VnodeCount, VnodeIndex,
    WallTime,
};
use quoit_session::{Answer, OperationError, Request};

const TABLE: TableId = TableId(1);
const DAY_MS: u64 = 86_400_000;
const POLLS_MAX: usize = 1_000_000;

/// A cluster that answers each request at once.
struct Memory(Mutex<State>);

struct State {
    record: ClusterRecord,
    /// The value and the context of each key that was ever written.
    rows: BTreeMap<(TableId, Key), (Option<Sibling>, Bytes)>,
    now_ms: u64,
    requests: u64,
    /// The size of the values that gets have returned.
    got_bytes: usize,
    /// The end of the present round trip, while these are counted.
    arrival: Option<Shared<BoxFuture<'static, ()>>>,
    draws: u128,
    /// The virtual node whose keys cannot be listed.
    unreachable: Option<VnodeIndex>,
    /// Before each change of [`TABLE`], the last of these functions is taken and called.
    rivals: Vec<Box<dyn FnOnce() + Send>>,
}

impl Memory {
    fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            record: record(),
            rows: BTreeMap::new(),
            now_ms: 1_000 * DAY_MS,
            requests: 0,
            got_bytes: 0,
            arrival: None,
            draws: 0,
            unreachable: None,
            rivals: Vec::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// The result of a future, and how often it has waited for answers.
    fn round_trips<T>(&self, work: impl Future<Output = T>) -> (T, usize) {
        let mut work = pin!(work);
        for round_trips in 0.. {
            let (travelling, arrive) = abortable(std::future::pending::<()>());
            self.state().arrival = Some(travelling.map(drop).boxed().shared());
            if let Some(result) = (0..10).find_map(|_| work.as_mut().now_or_never()) {
                self.state().arrival = None;
                return (result, round_trips);
            }
            arrive.abort();
        }
        unreachable!("the range has no end")
    }

    fn run_rival(&self) {
        // The rival's own changes meet no rivals.
        let mut rivals = std::mem::take(&mut self.state().rivals);
        if let Some(rival) = rivals.pop() {
            rival();
        }
        self.state().rivals = rivals;
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memory")
    }
}

impl Cluster for Memory {
    fn perform(
        &self,
        request: Request,
        _: Option<Level>,
    ) -> BoxFuture<'static, Result<Answered, Failed>> {
        if matches!(request.message(), ClientRequest::ChangeKey(it) if it.head.table == TABLE) {
            self.run_rival();
        }
        if let ClientRequest::ExportKeys(export) = request.message()
            && self.state().unreachable == Some(export.0.head.vnode)
        {
            let error = OperationError::Unreachable { trail: Default::default() };
            return ready(Err(Failed { error, change: None })).boxed();
        }
        let answer = self.state().answer(request.message());
        let arrival = self.state().arrival.clone();
        OptionFuture::from(arrival)
            .map(|_| Ok(Answered { answer, service: Default::default() }))
            .boxed()
    }

    /// Advances the time, and lets other futures run once.
    fn sleep(&self, ms: u64) -> BoxFuture<'static, ()> {
        self.state().now_ms += ms;
        let mut next = Poll::Pending;
        Box::pin(poll_fn(move |context| {
            context.waker().wake_by_ref();
            std::mem::replace(&mut next, Poll::Ready(()))
        }))
    }

    fn elapsed_ms(&self) -> u64 {
        self.state().now_ms
    }

    fn random(&self) -> u128 {
        let mut state = self.state();
        state.draws += 1;
        (state.draws << 64) + state.draws
    }
}

impl State {
    fn answer(&mut self, request: &ClientRequest) -> Answer {
        self.requests += 1;
        let time = self.time();
        match &request.clone().for_everything() {
            ClientRequest::Get(get) => {
                let (value, context) = self.get(get.head.table, &get.key);
                let mut siblings = Vec::from_iter(value);
                for sibling in &mut siblings {
                    if let ClientRequest::GetPart(part) = request {
                        sibling.cut(part.bytes.clone(), self.record.token(&get.key.partition));
                    }
                    self.got_bytes += sibling.value.len();
                }
                Answer::Got(Got { time, siblings, context, answered: 1, repaired: false })
            }
            ClientRequest::AskRecord(_) => Answer::Record(Arc::new(self.record.clone())),
            ClientRequest::Write(write) => {
                self.set(write.head.table, &write.key, write.value.clone());
                Answered::of_value(None).answer
            }
            ClientRequest::ChangeKey(change) => Answer::Changed(Box::new(self.change(change))),
            ClientRequest::Scan(scan) => {
                let rows =
                    self.live(scan.head.table).filter(|(key, _)| key.partition == scan.partition);
                let items = rows.map(|(key, value)| Item {
                    key: key.clone(),
                    siblings: vec![value.clone()],
                    context: Bytes::new(),
                });
                let is_within = |sort: &Bytes| {
                    *sort >= scan.from && scan.to.as_ref().is_none_or(|to| sort < to)
                };
                let mut items = Vec::from_iter(items.filter(|it| is_within(&it.key.sort)));
                if matches!(request, ClientRequest::ScanFolders(_)) {
                    items.dedup_by_key(|it| {
                        it.key.sort.split(|byte| *byte == b'/').next().map(Vec::from)
                    });
                }
                let has_more = items.len() > scan.limit as usize;
                items.truncate(scan.limit as usize);
                let after = items.last().filter(|_| has_more).map(|it| it.key.clone());
                Answer::Page(Page { time, items, after })
            }
            ClientRequest::ExportKeys(export) => {
                Answer::Other(ClientResponse::KeyPage(self.keys(&export.0)))
            }
            other => panic!("no test sends {other:?}"),
        }
    }

    fn change(&mut self, change: &ChangeKey) -> Changed {
        let (value, context) = self.get(change.head.table, &change.key);
        let bytes = value.as_ref().map(|it| &it.value);
        let is_done = match &change.condition {
            KeyCondition::Any => true,
            KeyCondition::Absent => bytes.is_none(),
            KeyCondition::Present => bytes.is_some(),
            KeyCondition::Value(expected) => bytes == Some(expected),
            KeyCondition::Context(expected) => context == expected,
        };
        let next = match &change.action {
            KeyAction::Put { value, .. } => Some(value.clone()),
            KeyAction::Delete => None,
            KeyAction::Add(amount) => {
                let before: i64 =
                    bytes.map_or(0, |it| str::from_utf8(it).unwrap().parse().unwrap());
                Some((before + amount).to_string().into())
            }
            other => panic!("no test sends {other:?}"),
        };
        if is_done {
            self.set(change.head.table, &change.key, next);
        }
        let time = self.time();
        Changed { time, is_done, value, context, dot: (0, time), acknowledged: 1 }
    }

    fn keys(&self, Export { head, after, limit }: &Export) -> KeyPage {
        let vnode_of =
            |key: &Key| self.record.vnodes.vnode_of(self.record.ring_key.token(&key.partition));
        let all = self.live(head.table).map(|(key, _)| key);
        let mut rest = all.filter(|key| Some(*key) > after.as_ref() && vnode_of(key) == head.vnode);
        let keys = Vec::from_iter(rest.by_ref().take(*limit as usize).cloned());
        KeyPage { time: self.time(), after: rest.next().and(keys.last()).cloned(), keys }
    }

    fn live(&self, table: TableId) -> impl Iterator<Item = (&Key, &Sibling)> {
        let rows = self.rows.iter().filter(move |((of, _), _)| *of == table);
        rows.filter_map(|((_, key), (value, _))| Some((key, value.as_ref()?)))
    }

    fn get(&self, table: TableId, key: &Key) -> (Option<Sibling>, Bytes) {
        self.rows.get(&(table, key.clone())).cloned().unwrap_or_default()
    }

    fn set(&mut self, table: TableId, key: &Key, value: Option<Bytes>) {
        let value =
            value.map(|value| Sibling { value, checksum: 0, expires: None, written: self.time() });
        self.rows.insert((table, key.clone()), (value, self.requests.to_string().into()));
    }

    fn time(&self) -> HybridTime {
        HybridTime::at(WallTime(self.now_ms))
    }
}

/// A record with all that the protocols need: the virtual node of each key.
fn record() -> ClusterRecord {
    ClusterRecord {
        cluster: ClusterId(7),
        epoch: Epoch(1),
        ring_key: RingKey(1, 2),
        vnodes: VnodeCount::new(4).unwrap(),
        members: Vec::new(),
        owners: Vec::new(),
        configurations: Vec::new(),
        tables: Vec::new(),
        table_id_next: TABLE,
        voters: Vec::new(),
        incarnations: Vec::new(),
        layout: None,
        extension: None,
    }
}

/// Polls a future to its end.
fn wait<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    (0..POLLS_MAX).find_map(|_| future.as_mut().now_or_never()).expect("the future ends")
}
