//! Workloads: the operations that client processes do, and the model that their history is checked
//! against.

mod add;
mod allocation;
mod append;
mod bank;
mod cas;
mod change;
mod counter;
mod documents;
mod dynamodb;
mod elements;
mod encoding;
mod latest;
mod list_append;
mod lock;
mod memory;
mod objects;
mod register;
mod request;
mod session;
mod transactions;
mod volume;

use std::collections::BTreeSet;

use fastrand::Rng;
use quoit_client::{
    Client, ConflictPolicy, Context, Level, ReadError, ScanRange, Table, TableOptions,
    Value as Stored,
};

use crate::checker::{AUDIT, Model};
use crate::history::Value;

use self::allocation::Allocation;
pub(crate) use self::bank::receipts_of;
use self::cas::LastValues;
pub(crate) use self::documents::{held, key_number, value_number};
pub(crate) use self::dynamodb::Items;
pub(crate) use self::encoding::name;
pub(crate) use self::memory::Memory;
pub(crate) use self::objects::Objects;
use self::request::actor_name;
pub(crate) use self::request::{Completion, Request};
pub(crate) use self::transactions::create_tables;
pub(crate) use self::volume::Volume;

/// Number of keys in use at a time, in most workloads.
const KEYS_ACTIVE: i64 = 5;

/// The kind of operations that a test does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Workload {
    /// Grow-only sets, each in one value of a siblings table: read, add, write with the context.
    Set,
    /// Unique inserts without reading, each to a key of its own in a latest table, and reads of single
    /// keys.
    Insert,
    /// Unique inserts without reading, each to a sort key of its own, and scans of their partitions.
    Scan,
    /// Unique writes without context to keys of a siblings table: each value stays as a sibling.
    Blind,
    /// Registers in a siblings table: writes with contexts and without, and reads of all siblings.
    Register,
    /// Like `register`, with many deletes: deleted values must not come back, and values written after a
    /// delete must stay.
    Delete,
    /// Registers in a latest table, with deletes: reads are regular and monotonic, but not linearizable.
    Latest,
    /// Counters by read-modify-write with contexts.
    Counter,
    /// Registers in a sloppy siblings table: reads may be stale in a partition, and the replicas must be
    /// equal afterwards.
    Sloppy,
    /// Reads and writes at level one, each process in a session: it reads its own writes, and never less
    /// than before.
    Session,
    /// Registers in a register table: reads, writes, and compare-and-sets by value. They are linearizable.
    Cas,
    /// Counters in a register table: each addition counts once, also if it is repeated.
    Add,
    /// Lists in a register table, which grow by conditional writes: each read is a prefix of every later one.
    Append,
    /// Locks in a register table: a lock never has two holders.
    Lock,
    /// Counters by ADD, through the DynamoDB endpoint: a call counts once, however often the client sends it.
    DynamodbAdd,
    /// Competing conditional puts, through the DynamoDB endpoint: one wins, and is never told that it has lost.
    DynamodbClaim,
    /// Like `cas`, through the DynamoDB endpoint, with reads by GetItem, Query and Scan.
    DynamodbItem,
    /// Documents in a register table with a feed: watchers that stop and resume get each write once, and in order.
    Watch,
    /// Like `latest`, with a feed: the events of a key never go back, and end with what the table holds.
    WatchLatest,
    /// Like `watch`, with global and local indexes, some of them created during the test: in the end they equal the table.
    Index,
    /// Transactions that read several lists and append to them, beside operations on single keys: all are strictly serializable.
    ListAppend,
    /// Transfers between accounts, which are repeated under their idempotency ids: the total stays, and each transfer counts once.
    Bank,
    /// Like `cas`, with objects through the S3 endpoint: conditions are exact, gets return whole objects, and listings are current.
    S3Object,
    /// The same in a bucket with the erasure code 4+2.
    S3Coded,
    /// Registers in a block volume, whose servers fence each other: flushed writes stay, each as a whole.
    Volume,
    /// Like `add`, in a table that is offered more than its rate: a refused addition never counts, and a delayed one once.
    Throttled,
}

impl Workload {
    /// The name on the command line and in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Insert => "insert",
            Self::Scan => "scan",
            Self::Blind => "blind",
            Self::Register => "register",
            Self::Delete => "delete",
            Self::Latest => "latest",
            Self::Counter => "counter",
            Self::Sloppy => "sloppy",
            Self::Session => "session",
            Self::Cas => "cas",
            Self::Add => "add",
            Self::Append => "append",
            Self::Lock => "lock",
            Self::DynamodbAdd => "dynamodb-add",
            Self::DynamodbClaim => "dynamodb-claim",
            Self::DynamodbItem => "dynamodb-item",
            Self::Watch => "watch",
            Self::WatchLatest => "watch-latest",
            Self::Index => "index",
            Self::ListAppend => "list-append",
            Self::Bank => "bank",
            Self::S3Object => "s3-object",
            Self::S3Coded => "s3-coded",
            Self::Volume => "volume",
            Self::Throttled => "throttled",
        }
    }

    pub(crate) fn model(self) -> Model {
        match self {
            Self::Set | Self::Insert | Self::Scan | Self::Blind => Model::Set,
            Self::Register | Self::Delete => Model::Siblings,
            Self::Latest => Model::Latest,
            Self::Counter | Self::Add | Self::Throttled | Self::DynamodbAdd => Model::Counter,
            Self::Sloppy => Model::Sloppy,
            Self::Session => Model::Session,
            Self::Cas
            | Self::Lock
            | Self::DynamodbClaim
            | Self::DynamodbItem
            | Self::S3Object
            | Self::Volume
            | Self::S3Coded => Model::Register,
            Self::Append => Model::Append,
            Self::Watch => Model::Feed,
            Self::WatchLatest => Model::LatestFeed,
            Self::Index => Model::Index,
            Self::ListAppend => Model::ListAppend,
            Self::Bank => Model::Bank,
        }
    }

    /// Whether acknowledged writes survive the loss of one node. A write at level one may have reached no
    /// other.
    pub(crate) fn survives_loss(self) -> bool {
        self != Self::Session
    }

    /// The options of the table that the workload uses.
    pub(crate) fn table(self) -> TableOptions {
        let policy = match self {
            Self::Insert | Self::Scan | Self::Latest | Self::WatchLatest => ConflictPolicy::Latest,
            Self::Set
            | Self::Blind
            | Self::Register
            | Self::Delete
            | Self::Counter
            | Self::Sloppy
            | Self::Session => ConflictPolicy::Siblings,
            Self::Cas
            | Self::Add
            | Self::Append
            | Self::Lock
            | Self::DynamodbAdd
            | Self::DynamodbClaim
            | Self::DynamodbItem
            | Self::Watch
            | Self::Index
            | Self::ListAppend
            | Self::S3Object
            | Self::S3Coded
            | Self::Volume
            | Self::Throttled
            | Self::Bank => ConflictPolicy::Register,
        };
        TableOptions { policy, sloppy: self == Self::Sloppy, ..TableOptions::default() }
    }

    /// Whether the table has the policy `register`. Its reads always ask a majority, so no replica can be
    /// read alone.
    pub(crate) fn is_register_table(self) -> bool {
        self.table().policy == ConflictPolicy::Register
    }

    /// Whether the operations go through the DynamoDB endpoint.
    pub(crate) fn uses_dynamodb(self) -> bool {
        matches!(self, Self::DynamodbAdd | Self::DynamodbClaim | Self::DynamodbItem)
    }

    /// Whether the operations go through an endpoint, by a client that spoils some of its requests.
    pub(crate) fn uses_endpoint(self) -> bool {
        self.uses_dynamodb() || matches!(self, Self::S3Object | Self::S3Coded)
    }

    /// Whether some requests fail on purpose, also without a fault.
    pub(crate) fn spoils_requests(self) -> bool {
        self.uses_endpoint() || matches!(self, Self::Volume | Self::Throttled)
    }

    /// Whether the table has a feed, and so [observers](crate::observers).
    pub(crate) fn is_tracked(self) -> bool {
        matches!(self, Self::Watch | Self::WatchLatest | Self::Index)
    }

    pub(crate) fn has_transactions(self) -> bool {
        matches!(self, Self::ListAppend | Self::Bank)
    }

    /// Whether the model holds if all reads and writes have this level.
    pub(crate) fn holds_at(self, level: Level) -> bool {
        // Every read must meet every earlier write.
        let has_majority =
            matches!(level, Level::LocalQuorum | Level::Quorum | Level::EachQuorum | Level::All);
        // These have levels of their own, or promise nothing at any level.
        let ignores_level =
            matches!(self, Self::Session | Self::Sloppy) || self.is_register_table();
        has_majority && !ignores_level
    }

    /// Number of keys in use at a time.
    fn keys_active(self) -> i64 {
        match self {
            // Many keys, so that some time passes between two writes of the same key.
            Self::Blind => 300,
            // A node that stands still may receive a change only after another node has made it, and must
            // recognise it then. The nodes remember some 60 changes of a key (`node/docs/guarantees.md`). So no
            // key may change much more often than once a second.
            Self::Add | Self::Throttled | Self::DynamodbAdd => 100,
            // The puts of a key follow each other closely, so that they compete.
            Self::DynamodbClaim => 1,
            Self::Lock => 20,
            // A transaction holds several keys for several rounds. With fewer keys, most of its time would be waiting.
            Self::ListAppend => 16,
            // Several keys in each lane, so that batches have events of more than one.
            Self::Watch | Self::WatchLatest | Self::Index => 16,
            _ => KEYS_ACTIVE,
        }
    }

    /// Number of operations on a key before a new key replaces it. Short histories keep the check of a
    /// key fast.
    fn operations_per_key(self) -> i64 {
        match self {
            // Every insert has a key of its own, and accounts stay.
            Self::Insert | Self::Bank => i64::MAX,
            // Each read has the whole list.
            Self::ListAppend => 50,
            Self::Latest
            | Self::Set
            | Self::Register
            | Self::Sloppy
            | Self::Cas
            | Self::Lock
            | Self::S3Object
            | Self::S3Coded
            | Self::Volume
            | Self::DynamodbItem => 150,
            Self::DynamodbClaim => 6,
            // A later write of a key would hide a stuck event or a missing entry. With few operations for each key,
            // many keys get their last write during a fault.
            Self::Watch | Self::WatchLatest | Self::Index => 60,
            // A key may have 32 siblings, and each write adds one.
            Self::Blind => 30,
            Self::Delete
            | Self::Counter
            | Self::Session
            | Self::Add
            | Self::Append
            | Self::Throttled
            | Self::DynamodbAdd => 300,
            Self::Scan => 400,
        }
    }
}

/// The siblings that one replica holds for a key, or for all keys in a partition.
#[derive(Debug)]
pub(crate) struct ReplicaState {
    /// Each sibling as `[TEXT WRITTEN]`, sorted. `WRITTEN` is the hybrid time of its write.
    pub(crate) siblings: Value,
    /// Actors in the contexts that the replica returned, in ascending order.
    pub(crate) actors: Vec<String>,
}

impl ReplicaState {
    fn new<'a>(parts: impl Iterator<Item = (&'a [Stored], &'a Context)>) -> Self {
        let (mut siblings, mut actors) = (Vec::new(), BTreeSet::new());
        for (stored, context) in parts {
            siblings.extend(stored.iter().map(|stored| {
                let text = String::from_utf8_lossy(&stored.bytes).trim_end().to_owned();
                let written = i64::try_from(stored.written.0).unwrap_or(i64::MAX);
                Value::List(vec![Value::Text(text), Value::Int(written)])
            }));
            match quoit_protocol::Seen::of_context(context.as_bytes()) {
                Some(seen) => {
                    actors.extend(seen.entries.iter().map(|(actor, _)| actor_name(*actor)));
                }
                None => drop(actors.insert("a context that cannot be read".to_owned())),
            }
        }
        siblings.sort_unstable();
        Self { siblings: Value::List(siblings), actors: actors.into_iter().collect() }
    }
}

/// The workload's table, and the client through which it is reached.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) table: Table,
}

/// What the processes of one test do.
#[derive(Debug)]
pub(crate) struct Plan {
    workload: Workload,
    /// The shares of the keys and values, at least one.
    allocations: Vec<Allocation>,
    /// Only the workloads with compare-and-sets read these values.
    last_values: LastValues,
    /// The table of a workload that [uses the DynamoDB endpoint](Workload::uses_dynamodb).
    pub(crate) items: Option<Items>,
    /// The bucket of [`Workload::S3Object`].
    pub(crate) objects: Option<Objects>,
    volume: Volume,
    /// Whether the nemesis moves the clocks of the nodes.
    pub(crate) moves_clocks: bool,
}

impl Plan {
    /// `shares`: in how many shares the keys are divided, at least 1. Each operation uses keys of one share.
    pub(crate) fn new(workload: Workload, shares: u16) -> Self {
        let (active, operations) = (workload.keys_active(), workload.operations_per_key());
        let shares = i64::from(shares);
        let share = |share| Allocation::new(active, operations, share, shares);
        let allocations = (0..shares).map(share).collect();
        Self {
            workload,
            allocations,
            last_values: LastValues::default(),
            items: None,
            objects: None,
            volume: Volume::default(),
            moves_clocks: false,
        }
    }

    /// All keys that were used.
    pub(crate) fn keys_used(&self) -> Vec<i64> {
        let of_share = |allocation: &Allocation| -> Vec<i64> {
            let places = match self.workload {
                // The key of an insert is its value.
                Workload::Insert => 1..allocation.last_value() + 1,
                _ => 0..allocation.keys_used(),
            };
            places.map(|place| allocation.at(place)).collect()
        };
        self.allocations.iter().flat_map(of_share).collect()
    }

    /// The operations that read everything once more.
    pub(crate) fn final_reads(&self) -> Vec<Request> {
        let keys = self.keys_used().into_iter();
        match self.workload {
            Workload::Bank => vec![Request::without_key(AUDIT, Value::Nil)],
            Workload::ListAppend => keys.map(list_append::read).collect(),
            _ => keys.map(Request::read).collect(),
        }
    }

    /// The argument or the result of a request as the history has it: `[key value]`, unless it is a transaction.
    pub(crate) fn recorded(&self, request: &Request, value: Value) -> Value {
        if self.workload.has_transactions() { value } else { Value::pair(request.key, value) }
    }

    /// Draws the next operation of a process. Processes in different datacenters use different shares of the keys, if
    /// there are several.
    pub(crate) fn next(&self, datacenter: usize, memory: &Memory, random: &mut Rng) -> Request {
        let allocation = &self.allocations[datacenter % self.allocations.len()];
        match self.workload {
            Workload::Set | Workload::Scan | Workload::Blind => elements::next(allocation, random),
            Workload::Insert => elements::next_insert(allocation, random),
            Workload::Register | Workload::Sloppy => register::next(allocation, memory, 10, random),
            Workload::Delete => register::next(allocation, memory, 35, random),
            Workload::Latest | Workload::WatchLatest | Workload::Volume => {
                latest::next(allocation, random)
            }
            Workload::Watch | Workload::Index => {
                documents::next(allocation, &self.last_values, random)
            }
            Workload::Counter | Workload::Add | Workload::Throttled | Workload::DynamodbAdd => {
                counter::next(allocation, random)
            }
            Workload::Session => session::next(allocation, memory, random),
            Workload::Cas => cas::next(allocation, &self.last_values, random),
            Workload::Append => append::next(allocation, random),
            Workload::Lock => lock::next(allocation, memory, random),
            Workload::DynamodbClaim => dynamodb::next_claim(allocation, random),
            Workload::DynamodbItem => dynamodb::next_of_item(allocation, &self.last_values, random),
            Workload::ListAppend => list_append::next(allocation, random),
            Workload::S3Object | Workload::S3Coded => {
                objects::next(allocation, &self.last_values, random)
            }
            Workload::Bank => bank::next(allocation, random),
        }
    }

    /// Sends an operation to the cluster.
    pub(crate) async fn perform(
        &self,
        request: &Request,
        connection: &Connection,
        memory: &mut Memory,
    ) -> Completion {
        let table = &connection.table;
        let completion = match self.workload {
            Workload::Set => elements::perform_set(request, table).await,
            Workload::Insert => elements::perform_insert(request, table).await,
            Workload::Scan => elements::perform_scan(request, table).await,
            Workload::Blind => elements::perform_blind(request, table).await,
            Workload::Register | Workload::Delete | Workload::Sloppy => {
                register::perform(request, table, memory).await
            }
            Workload::Latest | Workload::WatchLatest => latest::perform(request, table).await,
            Workload::Watch | Workload::Index => documents::perform(request, table).await,
            Workload::Counter => counter::perform(request, table, memory).await,
            Workload::Session => session::perform(request, table, memory).await,
            Workload::Cas => change::perform(request, table).await,
            Workload::Add | Workload::Throttled => add::perform(request, table).await,
            Workload::Volume => self.volume.perform(request, connection).await,
            Workload::Append => append::perform(request, table).await,
            Workload::Lock => lock::perform(request, table, memory).await,
            Workload::ListAppend => list_append::perform(request, connection).await,
            Workload::Bank => bank::perform(request, connection, self.moves_clocks).await,
            Workload::S3Object | Workload::S3Coded => {
                let objects = self.objects.as_ref().expect("the runner has created the bucket");
                objects.perform(request, self.moves_clocks).await
            }
            Workload::DynamodbAdd | Workload::DynamodbClaim | Workload::DynamodbItem => {
                let items = self.items.as_ref().expect("the runner has created the table");
                items.perform(request, table).await
            }
        };
        self.last_values.note(request, &completion);
        completion
    }

    /// Reads what a replica holds for a key. `table` must be a handle that only reaches this replica.
    pub(crate) async fn replica_state(
        &self,
        key: i64,
        table: &Table,
    ) -> Result<ReplicaState, ReadError> {
        if self.workload == Workload::Scan {
            let items = table.scan(name(key), ScanRange::default()).collect().await?;
            return Ok(ReplicaState::new(
                items.iter().map(|item| (&item.siblings[..], &item.context)),
            ));
        }
        let reading = table.get(name(key)).await?;
        Ok(ReplicaState::new([(&reading.siblings[..], &reading.context)].into_iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_replaced_and_all_used_keys_are_listed() {
        let plan = Plan::new(Workload::Latest, 1);
        let mut random = Rng::with_seed(1);
        let keys: Vec<i64> = (0..2_000).map(|_| plan.allocations[0].key(&mut random)).collect();
        let used = plan.keys_used();
        assert!(keys.iter().all(|key| used.contains(key)));
        assert!(used.len() > 10, "{}", used.len());
        for key in used {
            let count = keys.iter().filter(|other| **other == key).count();
            assert!(count <= 150, "{key}: {count}");
        }
    }

    #[test]
    fn datacenters_with_shares_of_their_own_have_no_key_or_value_in_common() {
        for workload in [Workload::Insert, Workload::Latest] {
            let plan = Plan::new(workload, 3);
            let (mut random, memory) = (Rng::with_seed(1), Memory::new(0));
            let mut used = BTreeSet::new();
            let mut values = BTreeSet::new();
            for datacenter in 0..3 {
                let requests = (0..300).map(|_| plan.next(datacenter, &memory, &mut random));
                let requests: Vec<Request> = requests.collect();
                let keys: BTreeSet<i64> = requests.iter().map(|request| request.key).collect();
                assert!(keys.is_disjoint(&used), "{workload:?}");
                used.extend(keys);
                let written = requests.iter().filter_map(|request| request.value.as_int());
                assert!(written.into_iter().all(|value| values.insert(value)), "{workload:?}");
            }
            let listed: BTreeSet<i64> = plan.keys_used().into_iter().collect();
            assert!(used.is_subset(&listed), "{workload:?}");
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_operations() {
        let draw = |seed| {
            let plan = Plan::new(Workload::Register, 1);
            let mut random = Rng::with_seed(seed);
            let memory = Memory::new(0);
            let drawn: Vec<_> = (0..50)
                .map(|_| plan.next(0, &memory, &mut random))
                .map(|request| (request.f, request.key, request.value))
                .collect();
            drawn
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
