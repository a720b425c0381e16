//! A server of the DynamoDB API with small pages. A script runs before each call, and may change the world or fail the call.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use quoit_dynamodb_client::{Answer, Attempt, SendError};
use quoit_mirror::Transport;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::world::{World, hash, id_of};

const LATENCY: Duration = Duration::from_millis(200);
const PAGE_ITEMS_MAX: usize = 30;
const PAGE_RECORDS_MAX: usize = 4;
const PAGE_SHARDS_MAX: usize = 2;
/// The ids of shards count down from here, so that lists show children before their parents.
const SHARD_ID_MAX: usize = 9_999;

type Script = Box<dyn FnMut(&mut World, &str) -> Option<Fault>>;
/// An output, or the type of an error.
type Reply = Result<Value, &'static str>;

pub(crate) struct Server {
    world: RefCell<World>,
    script: RefCell<Script>,
    pub(crate) killed: Notify,
}

pub(crate) enum Fault {
    /// The call is not carried out, and gets this status and body.
    Answer(u16, Value),
    /// The call is not carried out, and gets this error.
    Refusal(&'static str),
    Unreachable,
    /// The call is carried out, and its answer is lost.
    Lost,
    /// The call is carried out, and the bytes of its answer are changed on their way.
    Damaged,
    /// The call is carried out, and the mirror dies before the answer.
    Kill,
}

impl Server {
    pub(crate) fn new(name: &str) -> Self {
        let mut world = World::default();
        world.table_id.push_str(name);
        Self {
            world: world.into(),
            script: RefCell::new(Box::new(|_, _| None)),
            killed: Notify::new(),
        }
    }

    pub(crate) fn world(&self) -> RefMut<'_, World> {
        self.world.borrow_mut()
    }

    /// The script gets the name of the operation.
    pub(crate) fn script(&self, script: impl FnMut(&mut World, &str) -> Option<Fault> + 'static) {
        *self.script.borrow_mut() = Box::new(script);
    }

    /// Sets a script that acts once, before the call of an operation with this number, counted from 1.
    pub(crate) fn before(
        &self,
        operation: &'static str,
        number: u32,
        action: impl Fn(&mut World) -> Option<Fault> + 'static,
    ) {
        let mut count = 0;
        self.script(move |world, called| {
            count += u32::from(called == operation);
            if called == operation && count == number { action(world) } else { None }
        });
    }

    pub(crate) async fn answer(&self, target: &str, body: &[u8]) -> Result<Answer, SendError> {
        let (_, operation) = target.split_once('.').expect("a target names its API");
        let fault = (self.script.borrow_mut())(&mut self.world(), operation);
        let reply = match &fault {
            Some(Fault::Answer(status, body)) => return Ok(answer(*status, body)),
            Some(Fault::Unreachable) => return Err(SendError::Unreachable("no route".to_owned())),
            Some(Fault::Refusal(kind)) => Err(*kind),
            _ => {
                execute(&mut self.world(), operation, &serde_json::from_slice(body).expect("JSON"))
            }
        };
        let mut answer = match reply {
            Ok(output) => answer(200, &output),
            Err(kind) => {
                answer(400, &json!({ "__type": format!("com.amazon#{kind}"), "message": "no" }))
            }
        };
        match fault {
            Some(Fault::Lost) => return Err(SendError::Timeout("too late".to_owned())),
            Some(Fault::Damaged) => {
                answer.body =
                    String::from_utf8_lossy(&answer.body).replace(r#""N":""#, r#""N":"9"#).into();
            }
            Some(Fault::Kill) => {
                self.killed.notify_one();
                std::future::pending::<()>().await;
            }
            _ => {}
        }
        Ok(answer)
    }
}

impl Transport for Server {
    fn send(
        &self,
        target: &'static str,
        body: Bytes,
        _: Attempt,
    ) -> LocalBoxFuture<'_, Result<Answer, SendError>> {
        Box::pin(async move {
            tokio::time::sleep(LATENCY).await;
            self.answer(target, &body).await
        })
    }
}

fn answer(status: u16, body: &Value) -> Answer {
    let body = Bytes::from(body.to_string());
    Answer { status, checksum: Some(crc32fast::hash(&body)), body }
}

fn execute(world: &mut World, operation: &str, input: &Value) -> Reply {
    world.calls.push((operation.to_owned(), input.clone()));
    match operation {
        "CreateTable" if world.definition.is_null() => {
            world.create(input.clone());
            world.creating = 2;
            Ok(json!({}))
        }
        "CreateTable" => Err("ResourceInUseException"),
        _ if world.definition.is_null() => Err("ResourceNotFoundException"),
        "DescribeTable" => Ok(describe_table(world)),
        _ if world.creating > 0 => Err("ResourceNotFoundException"),
        "UpdateTable" if world.view().is_none() => {
            world.definition["StreamSpecification"] = input["StreamSpecification"].clone();
            world.begin_stream();
            world.enabling = 5;
            Ok(json!({}))
        }
        "UpdateTimeToLive" if world.expiry_attribute.is_none() => {
            let attribute = input["TimeToLiveSpecification"]["AttributeName"].as_str();
            world.expiry_attribute = attribute.map(str::to_owned);
            Ok(json!({}))
        }
        "UpdateTimeToLive" if input["TimeToLiveSpecification"]["Enabled"] == false => {
            world.expiry_attribute = None;
            Ok(json!({}))
        }
        "UpdateTable" | "UpdateTimeToLive" => Err("ValidationException"),
        "DescribeTimeToLive" => Ok(json!({ "TimeToLiveDescription": {
            "TimeToLiveStatus": if world.expiry_attribute.is_some() { "ENABLED" } else { "DISABLED" },
            "AttributeName": world.expiry_attribute,
        } })),
        "Scan" => Ok(scan(world, input)),
        "BatchGetItem" => batch_get(world, &input["RequestItems"]["orders"]),
        "BatchWriteItem" => batch_write(world, list(&input["RequestItems"]["orders"])),
        "DescribeStream" => Ok(describe_stream(world, input)),
        "GetShardIterator" => get_iterator(world, input),
        "GetRecords" => get_records(world, input),
        other => panic!("a mirror does not call {other}"),
    }
}

fn describe_table(world: &mut World) -> Value {
    let mut table = world.definition.clone();
    world.creating = world.creating.saturating_sub(1);
    table["TableStatus"] = if world.creating > 0 { "CREATING" } else { "ACTIVE" }.into();
    table["TableId"] = world.table_id.as_str().into();
    table["LatestStreamArn"] = format!("stream/{}", world.stream_count).into();
    json!({ "Table": table })
}

/// A page has the segment's items among the next keys of the table, so it may be empty before the end.
fn scan(world: &World, input: &Value) -> Value {
    assert_eq!(input["ConsistentRead"], true);
    let number = |name: &str| input[name].as_u64();
    let limit = PAGE_ITEMS_MAX.min(number("Limit").expect("a limit") as usize);
    let start = input.get("ExclusiveStartKey").map(id_of);
    let examined: Vec<_> =
        world.items.iter().filter(|(id, _)| Some(*id) > start.as_ref()).take(limit).collect();
    let is_in_segment = |id: &str| {
        u64::from(hash(id)) % number("TotalSegments").unwrap_or(1) == number("Segment").unwrap_or(0)
    };
    let items: Vec<_> =
        examined.iter().filter(|(id, _)| is_in_segment(id)).map(|it| it.1).collect();
    let last = examined.last().filter(|_| examined.len() == limit);
    json!({ "Items": items, "LastEvaluatedKey": last.map(|(id, _)| json!({ "id": { "S": id } })) })
}

fn batch_get(world: &World, request: &Value) -> Reply {
    assert_eq!(request["ConsistentRead"], true);
    let keys = list(&request["Keys"]);
    let (done, left) = keys.split_at(capacity(world, keys.iter(), 100)?);
    let items: Vec<_> = done.iter().rev().filter_map(|key| world.items.get(&id_of(key))).collect();
    let left = if left.is_empty() { json!({}) } else { json!({ "orders": { "Keys": left } }) };
    Ok(json!({ "Responses": { "orders": items }, "UnprocessedKeys": left }))
}

fn batch_write(world: &mut World, writes: &[Value]) -> Reply {
    let keys = writes
        .iter()
        .map(|it| it.pointer("/PutRequest/Item").unwrap_or(&it["DeleteRequest"]["Key"]));
    if keys.clone().any(|key| Some(key) == world.unfit.as_ref()) {
        return Err("ValidationException");
    }
    let (done, left) = writes.split_at(capacity(world, keys, 25)?);
    for write in done {
        match write.pointer("/PutRequest/Item") {
            Some(item) => world.put(item.clone()),
            None => world.delete(&id_of(&write["DeleteRequest"]["Key"])),
        }
    }
    let left = if left.is_empty() { json!({}) } else { json!({ "orders": left }) };
    Ok(json!({ "UnprocessedItems": left }))
}

/// The number of keys of a batch that are processed. An empty or too long batch, or one that has a key twice, is refused.
fn capacity<'a>(
    world: &World,
    keys: impl ExactSizeIterator<Item = &'a Value>,
    count_max: usize,
) -> Result<usize, &'static str> {
    let count = keys.len();
    if count == 0 || count > count_max || keys.map(id_of).collect::<BTreeSet<_>>().len() < count {
        return Err("ValidationException");
    }
    Ok(count.min(world.batch_capacity.unwrap_or(count)))
}

fn describe_stream(world: &mut World, input: &Value) -> Value {
    world.enabling = world.enabling.saturating_sub(1);
    let status = match world.view() {
        None => "DISABLED",
        Some(_) if world.enabling > 0 => "ENABLING",
        Some(_) => "ENABLED",
    };
    let end = input.get("ExclusiveStartShardId").map_or(world.shards.len(), shard_index);
    let listed = world.shards[..end].iter().enumerate().rev().filter(|(_, it)| !it.is_unlisted);
    let count = world.page_shards.unwrap_or(PAGE_SHARDS_MAX);
    let shards = listed.take(count).map(|(index, shard)| {
        json!({
            "ShardId": shard_id(index),
            "ParentShardId": shard.parent.map(shard_id),
            "SequenceNumberRange": {
                "StartingSequenceNumber": format!("{:021}", 0),
                "EndingSequenceNumber": (shard.is_closed || world.ends_open_shards).then(|| format!("{:021}", shard.slots.len())),
            },
        })
    });
    let shards: Vec<_> = shards.collect();
    let last = shards.get(count - 1).map(|shard| &shard["ShardId"]);
    json!({ "StreamDescription": { "StreamStatus": status, "LastEvaluatedShardId": last, "Shards": shards } })
}

fn get_iterator(world: &World, input: &Value) -> Reply {
    let index = shard_index(&input["ShardId"]);
    let shard = &world.shards[index];
    let number = || text(&input["SequenceNumber"]).parse::<usize>().expect("a number");
    let slot = match text(&input["ShardIteratorType"]) {
        "TRIM_HORIZON" => shard.trimmed,
        "LATEST" => shard.slots.len(),
        "AT_SEQUENCE_NUMBER" => number(),
        "AFTER_SEQUENCE_NUMBER" => number() + 1,
        other => panic!("no type {other}"),
    };
    if shard.is_unlisted {
        return Err("ResourceNotFoundException");
    }
    if slot < shard.trimmed {
        return Err("TrimmedDataAccessException");
    }
    Ok(json!({ "ShardIterator": json!([world.iterator_epoch, index, slot]).to_string() }))
}

fn get_records(world: &World, input: &Value) -> Reply {
    let (epoch, index, slot): (u32, usize, usize) =
        serde_json::from_str(text(&input["ShardIterator"])).expect("an iterator");
    let shard = &world.shards[index];
    if epoch != world.iterator_epoch {
        return Err("ExpiredIteratorException");
    }
    if slot < shard.trimmed {
        return Err("TrimmedDataAccessException");
    }
    let records = shard.slots[slot..].iter().map_while(Option::as_ref);
    let records: Vec<_> = records.take(PAGE_RECORDS_MAX).collect();
    let next = shard.slots.len().min(slot + records.len().max(1));
    let has_ended = shard.is_closed && next == shard.slots.len();
    let iterator = (!has_ended).then(|| json!([epoch, index, next]).to_string());
    Ok(json!({ "Records": records, "NextShardIterator": iterator }))
}

fn shard_id(index: usize) -> String {
    (SHARD_ID_MAX - index).to_string()
}

fn shard_index(id: &Value) -> usize {
    SHARD_ID_MAX - text(id).parse::<usize>().expect("an id of this server")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}
