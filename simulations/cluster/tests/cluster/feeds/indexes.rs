//! Queries of indexes. `entries` has the order in which global entries are written, and `local` the rows of local indexes.

mod entries;
mod local;

use bytes::Bytes;
use quoit_protocol::index::{
    EntryContent, ExportIndex, FieldValue, IndexPage, QueryIndex, SortRange,
};
use quoit_protocol::{ClientResponse, Export, Failure, FailureCode, Head, Item, Scan, TableChange};
use quoit_ring::tracking::{
    IndexDefinition, IndexField, IndexKind, IndexProjection, TrackingChange,
};
use quoit_ring::{NodeId, TableId};

use super::{Tracked, feed};
use crate::world::{Put, delete, named, node, put};

/// A global index by user and day.
pub fn by_user() -> IndexDefinition {
    IndexDefinition::new("by-user", IndexKind::Global(pointer("/user")), Some(pointer("/day")))
}

/// A local index by day.
pub fn by_day() -> IndexDefinition {
    IndexDefinition::new("by-day", IndexKind::Local, Some(pointer("/day")))
}

fn pointer(text: &str) -> IndexField {
    IndexField::Pointer(text.to_owned())
}

/// One lane, so that each event waits for all earlier ones, and one index.
pub fn tracking(index: IndexDefinition) -> Vec<TrackingChange> {
    vec![feed(1), TrackingChange::CreateIndex(index)]
}

pub fn order(user: &str, day: usize) -> String {
    format!(r#"{{"user":"{user}","day":{day},"note":"n"}}"#)
}

/// The item of an entry as text: its partition key, its sort key, and then the projected value.
fn item_text(entry: &Item) -> String {
    let EntryContent { key, value } =
        EntryContent::decode(entry.siblings[0].value.clone()).expect("an entry");
    String::from_utf8([&key.partition[..], &key.sort, b" ", &value].concat())
        .expect("text was written")
}

impl Tracked {
    /// The id of the table's only index.
    fn index_id(&self) -> TableId {
        self.tracking().indexes[0].id
    }

    /// An ascending query of that index, with a long page.
    fn index_query(&self, at: NodeId, partition: &str, range: &SortRange) -> QueryIndex {
        let (index, value) = (&self.tracking().indexes[0], FieldValue::from(partition));
        let partition =
            if index.definition.is_local() { value.key_bytes() } else { value.typed_bytes() };
        let head = Head { deadline_ms: 10_000, ..self.world.head(at, self.table, &partition) };
        let (from, to) = range.sort_keys();
        let scan = Scan { head, partition: partition.into(), from, to, limit: 1_000 };
        QueryIndex { scan, index: index.id, is_descending: false, wants_whole_values: false }
    }

    fn index_page(&mut self, request: u64) -> Result<IndexPage, Failure> {
        match self.world.wait(request) {
            ClientResponse::IndexPage(page) => Ok(page),
            ClientResponse::Failure(failure) => Err(failure),
            other => panic!("{other:?} answers no query"),
        }
    }

    /// The items on all pages of a query.
    fn queried(&mut self, at: NodeId, mut query: QueryIndex) -> Result<Vec<String>, Failure> {
        let mut items = Vec::new();
        loop {
            let request = self.world.send(at, Box::new(query.clone()));
            let page = self.index_page(request)?.page;
            assert!(page.items.len() <= query.scan.limit as usize);
            items.extend(page.items.iter().map(item_text));
            match page.after {
                Some(after) if query.is_descending => query.scan.to = Some(after.sort),
                Some(after) => query.scan.from = [&after.sort[..], &[0]].concat().into(),
                None => return Ok(items),
            }
        }
    }

    /// All items with one partition key in the index.
    pub fn found(&mut self, at: NodeId, partition: &str) -> Vec<String> {
        self.queried(at, self.index_query(at, partition, &SortRange::All))
            .expect("a majority is up")
    }

    /// All items in a global index, in the order of their texts.
    fn all_entries(&mut self) -> Vec<String> {
        let (record, mut items) = (self.world.record(node(1)).clone(), Vec::new());
        for vnode in record.vnodes.all() {
            let head = Head {
                vnode,
                configuration: record.configuration(vnode),
                ..self.world.head(node(1), self.table, b"k")
            };
            let export = ExportIndex {
                export: Export { head, after: None, limit: 1_000 },
                index: self.index_id(),
            };
            let request = self.world.send(node(1), Box::new(export));
            items.extend(
                self.index_page(request)
                    .expect("a majority is up")
                    .page
                    .items
                    .iter()
                    .map(item_text),
            );
        }
        items.sort();
        items
    }

    fn write_now(&mut self, write: Put) {
        self.world.put(node(1), self.table, write).expect("a majority is up");
    }
}

#[test]
fn a_global_index_follows_its_items_and_is_read_by_ranges_in_both_directions() {
    let mut index = by_user();
    index.projection = IndexProjection::Keys;
    let mut it = Tracked::new(1, tracking(index));
    (0..12).for_each(|day| it.write_now(put(named(day), &order("ann", day))));
    for write in [put(named(3), &order("bob", 3)), delete(named(4)), put(named(5), "no JSON")] {
        it.write_now(write);
    }
    it.world.run_ms(500);
    let text = |day: &usize| format!(r#"key {day} {{"day":{day},"user":"ann"}}"#);
    for (range, days) in [
        (SortRange::All, &[0, 1, 2, 6, 7, 8, 9, 10, 11][..]),
        (SortRange::of(2..10), &[2, 6, 7, 8, 9]),
        (SortRange::of("2"..), &[]),
    ] {
        let mut query = it.index_query(node(2), "ann", &range);
        query.scan.limit = 2;
        assert_eq!(it.queried(node(2), query.clone()), Ok(days.iter().map(text).collect()));
        query.is_descending = true;
        assert_eq!(it.queried(node(2), query), Ok(days.iter().rev().map(text).collect()));
    }
    assert_eq!(it.found(node(3), "bob"), [r#"key 3 {"day":3,"user":"bob"}"#]);
    assert_eq!(it.all_entries().len(), 10);
    it.world.end();
}

#[test]
fn an_expired_item_is_not_returned_although_its_event_is_not_made_yet() {
    let mut it = Tracked::new(2, tracking(by_user()));
    it.write_now(Put { ttl_ms: Some(400), ..put("k", &order("ann", 1)) });
    it.world.run_ms(200);
    assert_eq!(it.found(node(1), "ann").len(), 1);
    it.world.run_ms(250);
    assert_eq!((it.found(node(1), "ann").len(), it.stored_events().len()), (0, 1));
    // The entry can be written again after its item has expired.
    it.world.run_ms(3_000);
    it.write_now(put("k", &order("ann", 1)));
    it.world.run_ms(500);
    assert_eq!(it.found(node(1), "ann").len(), 1);
}

#[test]
fn an_empty_string_and_the_longest_fields_are_keys_and_longer_ones_are_refused() {
    let mut it = Tracked::new(3, tracking(by_user()));
    let zeros = |count| format!(r#"{{"user":"u","day":"{}"}}"#, r"\u0000".repeat(count));
    it.write_now(put("empty", &order("", 1)));
    it.write_now(put("long", &zeros(4_095)));
    let refused =
        it.world.put(node(1), it.table, put("longer", &zeros(4_096))).expect_err("too long");
    assert!(
        refused.code == FailureCode::Invalid && refused.message.contains("by-user"),
        "{refused:?}"
    );
    it.write_now(put("later", &order("ann", 1)));
    it.world.run_ms(500);
    for user in ["", "u", "ann"] {
        let mut query = it.index_query(node(1), user, &SortRange::All);
        query.scan.limit = 1;
        assert_eq!(it.queried(node(1), query).map(|items| items.len()), Ok(1), "{user:?}");
    }
}

#[test]
fn only_an_active_index_of_the_named_table_answers() {
    let mut it = Tracked::new(4, tracking(by_user()));
    let query = it.index_query(node(1), "ann", &SortRange::All);
    let code = |it: &mut Tracked, query| it.queried(node(1), query).map_err(|failure| failure.code);
    // The right to read one table opens neither its log, nor the indexes of another table.
    let (log, mut other) = (it.tracking().log, query.clone());
    let other_table = it.world.table("other", Default::default());
    other.scan.head.table = other_table;
    assert_eq!(code(&mut it, other), Err(FailureCode::Invalid));
    assert_eq!(
        code(&mut it, QueryIndex { index: log, ..query.clone() }),
        Err(FailureCode::Invalid)
    );
    let long = Scan { from: Bytes::from(vec![1; 9_000]), ..query.scan.clone() };
    assert_eq!(
        code(&mut it, QueryIndex { scan: long, ..query.clone() }),
        Err(FailureCode::Invalid)
    );

    // No sweep ends while a replica is down.
    it.world.crash(node(3), false);
    let tracking =
        vec![TrackingChange::DropIndex("by-user".into()), TrackingChange::CreateIndex(by_user())];
    let change =
        TableChange::Track { name: "t".into(), tracking, since: it.world.record(node(1)).epoch };
    it.world.change_tables(node(1), change);
    let index = it.index_id();
    assert_eq!(index.0, other_table.0 + 1, "the index is replaced once");
    assert_eq!(code(&mut it, query.clone()), Err(FailureCode::Invalid));
    assert_eq!(code(&mut it, QueryIndex { index, ..query }), Err(FailureCode::NotServing));
}
