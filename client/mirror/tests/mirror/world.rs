//! The table and the stream of a scripted server.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Value, json};

/// Number of hashes of keys, which the open shards divide among themselves.
const HASHES: u32 = 16;

#[derive(Default)]
pub(crate) struct World {
    pub(crate) table_id: String,
    /// The input of CreateTable; null without a table.
    pub(crate) definition: Value,
    /// Number of descriptions that will still say `CREATING`.
    pub(crate) creating: u32,
    /// The items by their attribute `id`.
    pub(crate) items: BTreeMap<String, Value>,
    pub(crate) expiry_attribute: Option<String>,
    /// Number of streams that the table has had.
    pub(crate) stream_count: u32,
    /// Number of descriptions that will still say `ENABLING`. Writes have no records until then.
    pub(crate) enabling: u32,
    pub(crate) shards: Vec<Shard>,
    /// Whether open shards have an `EndingSequenceNumber` too, as in dynoxide.
    pub(crate) ends_open_shards: bool,
    /// Iterators of earlier epochs have expired.
    pub(crate) iterator_epoch: u32,
    /// Maximum number of keys or writes of a batch that are processed.
    pub(crate) batch_capacity: Option<usize>,
    /// An item that does not fit the table.
    pub(crate) unfit: Option<Value>,
    /// Number of shards in a page of their list, if it is not the usual small one.
    pub(crate) page_shards: Option<usize>,
    /// The operations that were carried out, with their inputs.
    pub(crate) calls: Vec<(String, Value)>,
}

#[derive(Default)]
pub(crate) struct Shard {
    pub(crate) parent: Option<usize>,
    hashes: Range<u32>,
    /// The index is the sequence number. A slot without a record gives an empty page.
    pub(crate) slots: Vec<Option<Value>>,
    /// Number of slots that have expired.
    pub(crate) trimmed: usize,
    pub(crate) is_closed: bool,
    pub(crate) is_unlisted: bool,
}

impl World {
    pub(crate) fn create(&mut self, definition: Value) {
        self.definition = definition;
        self.table_id.push('+');
        self.items.clear();
        self.begin_stream();
    }

    pub(crate) fn begin_stream(&mut self) {
        self.stream_count += 1;
        self.shards = vec![Shard { hashes: 0..HASHES, ..Shard::default() }];
    }

    pub(crate) fn view(&self) -> Option<&str> {
        self.definition["StreamSpecification"]["StreamViewType"].as_str()
    }

    pub(crate) fn put(&mut self, item: Value) {
        let id = id_of(&item);
        match self.items.insert(id.clone(), item.clone()) {
            None => self.record(&id, "INSERT", Some(item)),
            Some(old) if old != item => self.record(&id, "MODIFY", Some(item)),
            Some(_) => {}
        }
    }

    pub(crate) fn delete(&mut self, id: &str) {
        if self.items.remove(id).is_some() {
            self.record(id, "REMOVE", None);
        }
    }

    /// Puts empty pages before the next record of a key's shard.
    pub(crate) fn pad(&mut self, id: &str, page_count: usize) {
        let shard = self.shard_of(id);
        self.shards[shard].slots.extend(vec![None; page_count]);
    }

    /// Closes a key's shard. It gets two children if it can be split, and otherwise one.
    pub(crate) fn split(&mut self, id: &str) {
        let parent = self.shard_of(id);
        self.shards[parent].is_closed = true;
        let Range { start, end } = self.shards[parent].hashes;
        let middle = start.midpoint(end);
        for hashes in [start..middle, middle..end].into_iter().filter(|it| !it.is_empty()) {
            self.shards.push(Shard { parent: Some(parent), hashes, ..Shard::default() });
        }
    }

    /// The index of the open shard that has a key.
    pub(crate) fn shard_of(&self, id: &str) -> usize {
        let hash = hash(id) % HASHES;
        let has_key = |shard: &Shard| !shard.is_closed && shard.hashes.contains(&hash);
        self.shards.iter().position(has_key).expect("each key has a shard")
    }

    /// The inputs of all calls of an operation.
    pub(crate) fn inputs(&self, operation: &str) -> Vec<Value> {
        let calls = self.calls.iter().filter(|(name, _)| name == operation);
        calls.map(|(_, input)| input.clone()).collect()
    }

    fn record(&mut self, id: &str, event: &str, image: Option<Value>) {
        let Some(view) = self.view().filter(|_| self.enabling == 0) else { return };
        let image = image.filter(|_| view.starts_with("NEW"));
        let shard = self.shard_of(id);
        let slots = &mut self.shards[shard].slots;
        let mut change = json!({
            "Keys": { "id": { "S": id } },
            "SequenceNumber": format!("{:021}", slots.len()),
            "ApproximateCreationDateTime": 1.7e9,
        });
        if let Some(image) = image {
            change["NewImage"] = image;
        }
        slots.push(Some(json!({ "eventName": event, "dynamodb": change })));
    }
}

pub(crate) fn id_of(item: &Value) -> String {
    item["id"]["S"].as_str().expect("an item has its key").to_owned()
}

pub(crate) fn hash(id: &str) -> u32 {
    crc32fast::hash(id.as_bytes())
}
