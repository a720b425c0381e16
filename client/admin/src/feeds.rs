//! Feeds in the commands and the HTTP API: their creation, their JSON and that of their events, and the scope of a watch.

use bytes::Bytes;
use quoit_client::Key;
use quoit_client::feed::{Event, EventKind, Scope};
use quoit_ring::Table;
use serde_json::{Map, Value, json};

use crate::notation::{Notation, Unfit};

/// The feed of a table as JSON; `None` if the table has none, or if it has ended.
pub fn feed_json(table: &Table) -> Option<Value> {
    let (feed, lanes) = (table.feed()?, table.tracking.as_ref()?.lanes.get());
    Some(json!({
        "id": feed.id.0,
        "phase": feed.phase.to_string(),
        "lanes": lanes,
        "retention_ms": feed.retention_ms,
    }))
}

/// The name of an event's kind.
pub fn event_kind_text(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Put => "put",
        EventKind::Delete => "delete",
        EventKind::Expire => "expire",
    }
}

impl Notation {
    /// The scope of a watch with this written partition key and sort key.
    ///
    /// # Errors
    /// If no key of the table can match.
    pub fn scope(&self, partition: Option<Bytes>, sort: Option<Bytes>) -> Result<Scope, Unfit> {
        match (partition, sort) {
            (None, None) => Ok(Scope::Table),
            (None, Some(_)) => Err(Unfit::new("a sort key needs its partition key: name that too")),
            (Some(partition), _) if partition.is_empty() => {
                Err(Unfit::new("the partition key is empty: leave it out to watch all keys"))
            }
            (Some(partition), None) => self.stored_partition(partition).map(Scope::Partition),
            (Some(partition), Some(sort)) => {
                self.stored_key(Key { partition, sort }).map(Scope::Key)
            }
        }
    }

    /// An event as JSON. `old` and `new` are lists like the siblings of a read.
    pub fn event_json(&self, event: &Event) -> Map<String, Value> {
        let mut object = self.key_json(&event.key);
        let fields = [
            ("kind", event_kind_text(event.kind).into()),
            ("time_ms", event.time.0.into()),
            ("old", self.siblings_json(event.old.as_slice())),
            ("new", self.siblings_json(&event.new)),
            ("is_cut", event.is_cut.into()),
            ("lane", event.lane.0.into()),
            ("number", event.number.into()),
        ];
        object.extend(fields.map(|(name, value): (&str, Value)| (name.to_owned(), value)));
        object
    }
}
