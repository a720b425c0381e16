//! The workloads that go through the DynamoDB endpoint. Each key is an item with one number, `n`. A few neighbouring keys
//! share a partition, so that a Query has several pages.

use std::time::Duration;

use fastrand::Rng;
use quoit_client::Table;
use serde_json::{Value as Json, json};

use super::Workload;
use super::allocation::Allocation;
use super::cas::{self, LastValues};
use super::change;
use super::encoding::name;
use super::request::{Completion, Request};
use crate::history::Value;
use crate::retry::retry;
use crate::sdk::{Outcome, Sdk};

/// Number of keys in a partition, and number of items in a page.
const PARTITION_KEYS: i64 = 4;
const PAGE_ITEMS: u32 = 3;
/// Maximum number of pages in one read.
const PAGES_MAX: usize = 1_000;
/// Number of segments, of which a Scan reads one. A Scan of all segments would fail whenever any key is unavailable.
const SEGMENTS: u32 = 16;
/// Percentage of reads in `dynamodb-claim`.
const CLAIM_READS_PERCENT: u8 = 15;
/// The arguments of a read that choose another operation than GetItem.
const QUERY_UP: &str = "query-up";
const QUERY_DOWN: &str = "query-down";
const SCAN: &str = "scan";
/// Deadline for creating the table, and the pause between two calls until then.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);
const CREATE_PAUSE: Duration = Duration::from_millis(250);

/// The workload's table, behind the endpoint.
#[derive(Debug)]
pub(crate) struct Items {
    pub(crate) sdk: Sdk,
    workload: Workload,
}

/// A put if the item is absent, or a read. Nothing is deleted, so one put of each key wins.
pub(super) fn next_claim(allocation: &Allocation, random: &mut Rng) -> Request {
    let key = allocation.key(random);
    if random.u8(..100) < CLAIM_READS_PERCENT {
        Request::read(key)
    } else {
        change::compare_and_set(key, None, Some(allocation.unique()))
    }
}

/// An operation of the workload `cas`. The argument of a read says how the item is read.
pub(super) fn next_of_item(
    allocation: &Allocation,
    last: &LastValues,
    random: &mut Rng,
) -> Request {
    let mut request = cas::next(allocation, last, random);
    if request.f == "read" {
        let ways = [None, Some(QUERY_UP), Some(QUERY_DOWN), Some(SCAN)];
        request.value = ways[random.usize(..ways.len())].into();
    }
    request
}

impl Items {
    /// Creates the table. `is_tracked`: with a stream and a global index.
    ///
    /// # Errors
    /// The outcome of the last call, if the table does not exist in time.
    pub(crate) async fn create(
        sdk: Sdk,
        workload: Workload,
        is_tracked: bool,
    ) -> Result<Self, String> {
        let items = Self { sdk, workload };
        let mut definition = json!({
            "BillingMode": "PAY_PER_REQUEST",
            "AttributeDefinitions": [
                { "AttributeName": "part", "AttributeType": "S" },
                { "AttributeName": "id", "AttributeType": "N" },
            ],
            "KeySchema": [
                { "AttributeName": "part", "KeyType": "HASH" },
                { "AttributeName": "id", "KeyType": "RANGE" },
            ],
        });
        if is_tracked {
            definition["StreamSpecification"] =
                json!({ "StreamEnabled": true, "StreamViewType": "NEW_IMAGE" });
            definition["GlobalSecondaryIndexes"] = json!([{
                "IndexName": "by-id",
                "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
                "Projection": { "ProjectionType": "ALL" },
            }]);
        }
        let create = async || {
            // A spoiled attempt may have created the table, so the description decides.
            let created = items.call("CreateTable", definition.clone()).await;
            match items.call("DescribeTable", json!({})).await {
                Outcome::Done(_) => Ok(()),
                _ => Err(format!("the table cannot be created: {created:?}")),
            }
        };
        retry(CREATE_TIMEOUT, CREATE_PAUSE, create).await?;
        items.sdk.take_counts();
        Ok(items)
    }

    /// Sends an operation. `table` only tells in which segment a key is.
    pub(super) async fn perform(&self, request: &Request, table: &Table) -> Completion {
        let key = request.key;
        match (request.f, &request.value) {
            ("add", Value::Int(amount)) => self.add(key, *amount).await,
            ("write", Value::Int(new)) => {
                completion(self.call("PutItem", json!({ "Item": item(key, *new) })).await)
            }
            ("cas", Value::List(values)) => match values[..] {
                [Value::Int(old), Value::Int(new)] => self.replace(key, old, new).await,
                [Value::Nil, Value::Int(new)] => self.claim(key, new).await,
                _ => unreachable!("these workloads delete nothing"),
            },
            (_, Value::Text(way)) => self.search(key, way, table).await,
            _ => match self.get(key).await {
                // Nothing was added yet.
                Ok(Value::Nil) if self.workload == Workload::DynamodbAdd => {
                    Completion::Read(Value::Int(0), None)
                }
                Ok(found) => Completion::Read(found, None),
                Err(reason) => Completion::Fail(reason),
            },
        }
    }

    async fn add(&self, key: i64, amount: i64) -> Completion {
        // Another node can recognise a repeated call, but a later addition takes its sum away. So only some calls ask for the sum.
        let asks_for_sum = amount % 2 == 1;
        let update = json!({
            "Key": key_of(key),
            "UpdateExpression": "ADD n :amount",
            "ExpressionAttributeValues": { ":amount": number(amount) },
            "ReturnValues": if asks_for_sum { "UPDATED_NEW" } else { "NONE" },
        });
        match self.call("UpdateItem", update).await {
            Outcome::Done(answer) if asks_for_sum => {
                let sum = number_in(&answer["Attributes"]).as_int().unwrap_or(-1);
                Completion::Read(Value::ints([amount, sum]), None)
            }
            other => completion(other),
        }
    }

    async fn claim(&self, key: i64, new: i64) -> Completion {
        let asks_for_item = self.workload != Workload::DynamodbClaim || new % 2 == 1;
        let put = json!({
            "Item": item(key, new),
            "ConditionExpression": "attribute_not_exists(id)",
            "ReturnValuesOnConditionCheckFailure": if asks_for_item { "ALL_OLD" } else { "NONE" },
        });
        match self.call("PutItem", put).await {
            // In `dynamodb-claim` an item never changes. So a read finds the item that has made the condition false.
            Outcome::ConditionFalse(_) if !asks_for_item => match self.get(key).await {
                Ok(found) => Completion::NotMet(Value::Int(found.as_int().unwrap_or(-1))),
                Err(reason) => Completion::Fail(format!("the condition is false; then {reason}")),
            },
            other => completion(other),
        }
    }

    async fn replace(&self, key: i64, old: i64, new: i64) -> Completion {
        let update = json!({
            "Key": key_of(key),
            "ConditionExpression": "n = :old",
            "UpdateExpression": "SET n = :new",
            "ExpressionAttributeValues": { ":old": number(old), ":new": number(new) },
            "ReturnValuesOnConditionCheckFailure": "ALL_OLD",
        });
        completion(self.call("UpdateItem", update).await)
    }

    async fn get(&self, key: i64) -> Result<Value, String> {
        let answer = self.read("GetItem", json!({ "Key": key_of(key) })).await?;
        Ok(number_in(&answer["Item"]))
    }

    /// Reads pages of a Query or a Scan until one has the key's item.
    async fn search(&self, key: i64, way: &str, table: &Table) -> Completion {
        let partition = partition_of(key);
        let (operation, mut request) = if way == SCAN {
            let segment = table.part_of(partition.as_bytes(), SEGMENTS);
            ("Scan", json!({ "Segment": segment, "TotalSegments": SEGMENTS }))
        } else {
            let query = json!({
                "KeyConditionExpression": "part = :part",
                "ExpressionAttributeValues": { ":part": { "S": partition } },
                "ScanIndexForward": way == QUERY_UP,
            });
            ("Query", query)
        };
        request["Limit"] = PAGE_ITEMS.into();
        for _ in 0..PAGES_MAX {
            let mut page = match self.read(operation, request.clone()).await {
                Ok(page) => page,
                Err(reason) => return Completion::Fail(reason),
            };
            let mut items = page["Items"].as_array().into_iter().flatten();
            if let Some(item) = items.find(|item| item["id"] == number(key)) {
                return Completion::Read(number_in(item), None);
            }
            match page["LastEvaluatedKey"].take() {
                Json::Null => return Completion::Read(Value::Nil, None),
                last => request["ExclusiveStartKey"] = last,
            }
        }
        Completion::Fail(format!("the {operation} has more than {PAGES_MAX} pages"))
    }

    async fn read(&self, operation: &str, mut request: Json) -> Result<Json, String> {
        request["ConsistentRead"] = true.into();
        match self.call(operation, request).await {
            Outcome::Done(answer) => Ok(answer),
            Outcome::Refused(reason) | Outcome::Unknown(reason) => Err(reason),
            Outcome::ConditionFalse(answer) => Err(answer.to_string()),
        }
    }

    async fn call(&self, operation: &str, mut request: Json) -> Outcome {
        request["TableName"] = self.workload.name().into();
        self.sdk.call(operation, &request).await
    }
}

/// How a write has ended.
fn completion(outcome: Outcome) -> Completion {
    match outcome {
        Outcome::Done(_) => Completion::Done,
        Outcome::ConditionFalse(answer) => Completion::NotMet(number_in(&answer["Item"])),
        Outcome::Refused(reason) => Completion::Fail(reason),
        Outcome::Unknown(reason) => Completion::Info(reason),
    }
}

fn partition_of(key: i64) -> String {
    name(key / PARTITION_KEYS)
}

fn key_of(key: i64) -> Json {
    json!({ "part": { "S": partition_of(key) }, "id": number(key) })
}

fn item(key: i64, value: i64) -> Json {
    let mut item = key_of(key);
    item["n"] = number(value);
    item
}

fn number(value: i64) -> Json {
    json!({ "N": value.to_string() })
}

/// The number in an item; nil without an item. An item without a number gives -1, which no process writes, so the checker
/// reports it.
fn number_in(item: &Json) -> Value {
    if item.is_null() {
        return Value::Nil;
    }
    Value::Int(item["n"]["N"].as_str().and_then(|text| text.parse().ok()).unwrap_or(-1))
}
