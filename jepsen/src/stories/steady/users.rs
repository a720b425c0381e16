//! The clients of the story. Each does one kind of operation once a second, and repeats it until it succeeds.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use futures_util::future::{LocalBoxFuture, select_all};
use quoit_client::feed::{Scope, Start};
use quoit_client::{Client, Table};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, interval_at, timeout};

use crate::cluster::{Api, Cluster, ClusterError};
use crate::sdk::{Outcome, Sdk};
use crate::stories::{COMMAND_TIMEOUT, PATIENCE, eventually, table, wrong};

/// Items with a stream, these indexes and an expiry attribute, through the DynamoDB endpoint.
pub(super) const ORDERS: &str = "orders";
pub(super) const INDEXES: [&str; 2] = ["by-state", "by-price"];
/// Values under ever new keys, which expire.
const SESSIONS: &str = "sessions";
/// Siblings that are replaced and deleted.
const CARTS: &str = "carts";
/// Numbers, between which transactions move amounts.
const ACCOUNTS: &str = "accounts";
/// Objects, through the S3 endpoint.
const FILES: &str = "files";
/// Number of partitions of the orders, and of carts, accounts and objects.
const KEYS: u32 = 100;
/// The time to live of sessions and of some orders.
const LIFETIME: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    PutSession,
    ChangeCart,
    PutOrder,
    QueryIndex,
    Transfer,
    PutObject,
    GetObject,
    /// An event of the stream has arrived.
    ReadEvent,
}

/// Number of clients for each operation.
const CLIENTS: [(Operation, usize); 7] = [
    (Operation::PutSession, 25),
    (Operation::ChangeCart, 10),
    (Operation::PutOrder, 15),
    (Operation::QueryIndex, 5),
    (Operation::Transfer, 10),
    (Operation::PutObject, 2),
    (Operation::GetObject, 2),
];

pub(super) struct Users {
    client: Client,
    dynamodb: Sdk,
    s3: Sdk,
    counts: RefCell<BTreeMap<Operation, u64>>,
}

impl Users {
    /// Creates the tables and the bucket.
    pub(super) async fn new(
        cluster: &Cluster,
        client: Client,
        seed: u64,
    ) -> Result<Self, ClusterError> {
        let endpoint = cluster.endpoint(Api::DynamoDb).await?;
        let s3 = Sdk::new(cluster.other_api(&endpoint, Api::S3), false, seed);
        let dynamodb = Sdk::new(endpoint, true, seed);
        let users = Self { client, dynamodb, s3, counts: RefCell::default() };
        // A spoiled attempt may have made a change, so the description decides.
        eventually(async || {
            let _ = users.call("CreateTable", orders_definition()).await;
            let expiry = json!({ "AttributeName": "until", "Enabled": true });
            let _ =
                users.call("UpdateTimeToLive", json!({ "TimeToLiveSpecification": expiry })).await;
            let described = users.call("DescribeTimeToLive", json!({})).await?;
            let is_enabled = described["TimeToLiveDescription"]["TimeToLiveStatus"] == "ENABLED";
            is_enabled.then_some(()).ok_or_else(|| wrong(described))
        })
        .await?;
        users.dynamodb.take_counts();
        let commands: [&[&str]; 5] = [
            &["tables", "alter", ORDERS, "--feed", "on", "--retention", "1h", "--yes"],
            &["tables", "create", SESSIONS, "--policy", "latest"],
            &["tables", "create", CARTS, "--policy", "siblings"],
            &["tables", "create", ACCOUNTS, "--policy", "register"],
            &["buckets", "create", FILES, "--grace", "1m"],
        ];
        for command in commands {
            cluster.operate(command, COMMAND_TIMEOUT).await?;
        }
        Ok(users)
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Works until an operation has failed for too long.
    pub(super) async fn work(&self, mut random: Rng) -> ClusterError {
        let mut clients: Vec<LocalBoxFuture<'_, _>> = vec![Box::pin(self.watch())];
        for operation in CLIENTS.into_iter().flat_map(|(operation, count)| vec![operation; count]) {
            clients.push(Box::pin(self.repeat(operation, random.fork())));
        }
        select_all(clients).await.0
    }

    /// The operations that have succeeded, as a line for the report.
    pub(super) fn counts(&self) -> String {
        let counts = self.counts.borrow();
        let parts = counts.iter().map(|(operation, count)| format!("{count} {operation:?}"));
        format!("  {}", Vec::from_iter(parts).join(", "))
    }

    async fn repeat(&self, operation: Operation, mut random: Rng) -> ClusterError {
        let second = Duration::from_secs(1);
        let mut ticks = interval_at(Instant::now() + second.mul_f64(random.f64()), second);
        loop {
            // A client that falls behind would lower the load, and the levels with it.
            if ticks.tick().await.elapsed() > PATIENCE {
                return wrong(format!("the cluster does not keep up with {operation:?}"));
            }
            if let Err(error) =
                eventually(async || self.perform(operation, &mut random).await).await
            {
                return wrong(format!("{operation:?} keeps failing: {error}"));
            }
            if let Some(answer) = self.dynamodb.take_counts().unexpected {
                return wrong(format!("no fault justifies this answer to {answer}"));
            }
            *self.counts.borrow_mut().entry(operation).or_default() += 1;
        }
    }

    async fn perform(&self, operation: Operation, random: &mut Rng) -> Result<(), ClusterError> {
        let key = random.u32(..KEYS).to_string();
        match operation {
            Operation::PutSession => {
                let sessions = self.table(SESSIONS).await?.with_ttl(LIFETIME);
                sessions.replace(text(random, 16), text(random, 500)).await.map(drop).map_err(wrong)
            }
            Operation::ChangeCart => {
                let carts = self.table(CARTS).await?;
                let context = carts.get(&*key).await.map_err(wrong)?.context;
                let written = match random.u8(..4) {
                    0 => carts.delete(key, &context).await,
                    _ => carts.put(key, text(random, 2_000), &context).await,
                };
                written.map(drop).map_err(wrong)
            }
            Operation::PutOrder => {
                self.call("PutItem", json!({ "Item": order(&key, random) })).await.map(drop)
            }
            Operation::QueryIndex => {
                let (index, attribute) =
                    [(INDEXES[0], "state"), (INDEXES[1], "user")][random.usize(..2)];
                let query = json!({
                    "IndexName": index,
                    "KeyConditionExpression": "#key = :key",
                    "ExpressionAttributeNames": { "#key": attribute },
                    "ExpressionAttributeValues": { ":key": { "S": key } },
                });
                self.call("Query", query).await.map(drop)
            }
            Operation::Transfer => {
                let (accounts, amount) = (self.table(ACCOUNTS).await?, random.i64(1..100));
                let payee = random.u32(KEYS..2 * KEYS).to_string();
                let transfer = self.client.transaction().add(&accounts, key, -amount);
                transfer.add(&accounts, payee, amount).run().await.map(drop).map_err(wrong)
            }
            Operation::PutObject => {
                let length = if random.u8(..10) == 0 { 1_100_000 } else { random.usize(..50_000) };
                self.send("PUT", &key, &text(random, length)).await
            }
            Operation::GetObject => self.send("GET", &key, "").await,
            Operation::ReadEvent => unreachable!("no client repeats it"),
        }
    }

    /// Reads the stream. An event is due every moment, and the library reconnects by itself.
    async fn watch(&self) -> ClusterError {
        let orders = async || self.table(ORDERS).await;
        let open = async || orders().await?.watch(Scope::Table, Start::Now).await.map_err(wrong);
        let mut watch = match eventually(open).await {
            Ok(watch) => watch,
            Err(error) => return error,
        };
        loop {
            match timeout(PATIENCE, watch.next()).await {
                Ok(Ok(_)) => {
                    *self.counts.borrow_mut().entry(Operation::ReadEvent).or_default() += 1
                }
                Ok(Err(error)) => return wrong(format!("the stream fails: {error}")),
                Err(_) => return wrong("the stream has stopped"),
            }
        }
    }

    async fn table(&self, name: &str) -> Result<Table, ClusterError> {
        self.client.table(name).await.map_err(wrong)
    }

    async fn call(&self, operation: &str, mut request: Json) -> Result<Json, ClusterError> {
        request["TableName"] = ORDERS.into();
        match self.dynamodb.call(operation, &request).await {
            Outcome::Done(answer) => Ok(answer),
            other => Err(wrong(format!("{other:?}"))),
        }
    }

    async fn send(&self, method: &str, key: &str, body: &str) -> Result<(), ClusterError> {
        match self.s3.send(method, &format!("/{FILES}/{key}"), None, body).await {
            Ok(response) if response.status == 200 || (method, response.status) == ("GET", 404) => {
                Ok(())
            }
            Ok(response) => Err(wrong(String::from_utf8_lossy(&response.body))),
            Err(failure) => Err(wrong(format!("{failure:?}"))),
        }
    }
}

/// Checks that all transfers were whole: the accounts have numbers, and these add up to zero.
pub(super) async fn check_total(client: &Client) -> Result<(), ClusterError> {
    let accounts = table(client, ACCOUNTS).await?;
    // The last transfer may still be releasing its keys.
    eventually(async || {
        let items = accounts.export().collect().await.map_err(wrong)?;
        let values = items.iter().flat_map(|item| &item.siblings);
        let balances = values.map(|value| String::from_utf8_lossy(&value.bytes).parse::<i64>());
        match balances.sum::<Result<i64, _>>().map_err(wrong)? {
            0 if !items.is_empty() => Ok(()),
            total => Err(wrong(format!("{} accounts have the total {total}", items.len()))),
        }
    })
    .await
}

fn orders_definition() -> Json {
    let attribute = |name, kind| json!({ "AttributeName": name, "AttributeType": kind });
    let key = |name, kind| json!({ "AttributeName": name, "KeyType": kind });
    let index = |name, keys| json!([{ "IndexName": name, "KeySchema": keys, "Projection": { "ProjectionType": "ALL" } }]);
    json!({
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions":
            [attribute("user", "S"), attribute("id", "N"), attribute("state", "S"), attribute("price", "N")],
        "KeySchema": [key("user", "HASH"), key("id", "RANGE")],
        "GlobalSecondaryIndexes": index(INDEXES[0], json!([key("state", "HASH"), key("price", "RANGE")])),
        "LocalSecondaryIndexes": index(INDEXES[1], json!([key("user", "HASH"), key("price", "RANGE")])),
        "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES" },
    })
}

/// An item that replaces one of a user's ten orders, or a new one that expires. Each write moves its entries in both indexes.
fn order(user: &str, random: &mut Rng) -> Json {
    let expires = random.u8(..3) == 0;
    let id = if expires { random.u32(10..) } else { random.u32(..10) };
    let mut item = json!({
        "user": { "S": user },
        "id": { "N": id.to_string() },
        "state": { "S": random.u32(..KEYS).to_string() },
        "price": { "N": random.u32(..).to_string() },
        "note": { "S": text(random, 300) },
    });
    if expires {
        let until = UNIX_EPOCH.elapsed().unwrap_or_default() + LIFETIME;
        item["until"] = json!({ "N": until.as_secs().to_string() });
    }
    item
}

fn text(random: &mut Rng, length: usize) -> String {
    std::iter::repeat_with(|| random.alphanumeric()).take(length).collect()
}
