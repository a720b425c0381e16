//! Writes during an outage. A key may refuse them only if one of its own index entries, or the log of its lane, has no majority.
//! Afterwards the feed has each write once, and the indexes are right.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::join_all;
use quoit_client::feed::{Scope, Start};
use quoit_client::runtime::unless;
use quoit_client::tracking::{
    FeedOptions, IndexDefinition, IndexField, IndexKind, LaneCount, TrackingChange,
};
use quoit_client::{Key, NewKind, NewTable, Table, TableOptions};
use quoit_core::lane::{FIRST_NUMBER, LaneId};
use quoit_protocol::index::IndexedValue;
use quoit_ring::ConflictPolicy;
use quoit_ring::tracking::Lane;

use super::{Outage, Outcome};
use crate::world::tables::register;

const KEYS: u64 = 8;
/// Number of keys of a table that get large values, and the sizes of these. The last write would find the outbox full.
const FILLED_KEYS: usize = 2;
const FILLING_BYTES: [usize; 4] = [135_000, 135_000, 0, 0];

pub(super) struct Writes {
    /// With a feed and a global index; with a local index; `latest` with a feed; `siblings`.
    tables: [Table; 4],
    /// The times of the acknowledged writes to the first table, by key.
    acknowledged: RefCell<BTreeSet<(Key, u64)>>,
}

impl Writes {
    pub(super) async fn new(outage: &Outage) -> Outcome<Self> {
        let mut feed = FeedOptions::default();
        feed.lanes = LaneCount::try_from(1).ok();
        let (feed, town) =
            (TrackingChange::EnableFeed(feed), IndexField::Pointer("/town".to_owned()));
        let index =
            |kind, sort| TrackingChange::CreateIndex(IndexDefinition::new("towns", kind, sort));
        let create = |name: &str, policy, tracking: Vec<TrackingChange>| {
            outage.create(
                NewTable::new(name, NewKind::Plain, TableOptions { policy, ..register(3) })
                    .tracked(tracking),
            )
        };
        let tables = [
            create(
                "people",
                ConflictPolicy::Register,
                vec![feed.clone(), index(IndexKind::Global(town.clone()), None)],
            )
            .await?,
            create("visits", ConflictPolicy::Register, vec![index(IndexKind::Local, Some(town))])
                .await?,
            create("moods", ConflictPolicy::Latest, vec![feed]).await?,
            create("carts", ConflictPolicy::Siblings, Vec::new()).await?,
        ];
        Ok(Self { tables, acknowledged: RefCell::default() })
    }

    pub(super) async fn load(&self, outage: &Outage) {
        join_all((0..KEYS).map(async |number| {
            while outage.goes_on().await {
                let table = &self.tables[outage.link.pick(&[0, 0, 0, 0, 1, 2, 3])];
                let _ = self.write(outage, table, number, 0).await;
            }
        }))
        .await;
    }

    pub(super) async fn judge(&self, outage: &Outage) {
        join_all(self.tables.iter().map(async |table| {
            let numbers = (0..KEYS).filter(|it| outage.has_majority(table, &key(*it).partition));
            for (place, number) in numbers.enumerate() {
                let what = format!("key {number} of {}", table.name());
                let is_filled = place < FILLED_KEYS && !table.definition().indexes().is_empty();
                for &bytes in if is_filled { &FILLING_BYTES[..] } else { &[0] } {
                    let write = async || self.write(outage, table, number, bytes).await;
                    outage.demand(&what, is_exception(outage, table, number), write).await;
                    outage.link.pause_us(1_000_000).await;
                }
                outage.demand(&what, false, async || table.get(key(number)).await).await;
            }
        }))
        .await;
    }

    async fn write(&self, outage: &Outage, table: &Table, number: u64, bytes: usize) -> Outcome {
        // Each write has another time, also after a refusal that has taken none.
        outage.link.pause_us(1).await;
        let time = outage.link.now_us();
        table.replace(key(number), value(number, time, bytes)).await?;
        if table.name() == self.tables[0].name() {
            self.acknowledged.borrow_mut().insert((key(number), time));
        }
        Ok(())
    }

    pub(super) async fn verify(&self, outage: &Outage) -> Outcome {
        for table in &self.tables[..2] {
            let compare = async || {
                let items = table.export().collect().await?;
                let rows = table.index("towns").await?.scan().collect().await?;
                let mut indexed: Vec<u64> = rows.iter().map(|row| time_of(&row.value)).collect();
                let mut stored: Vec<u64> =
                    items.iter().flat_map(|it| &it.siblings).map(|it| time_of(&it.bytes)).collect();
                indexed.sort_unstable();
                stored.sort_unstable();
                let fault =
                    || format!("{} has {stored:?}, and its index {indexed:?}", table.name()).into();
                (indexed == stored).then_some(()).ok_or_else(fault)
            };
            outage.insist(compare).await?;
        }
        let read_feed = async || {
            let (mut watch, mut counts) =
                (self.tables[0].watch(Scope::Table, Start::Oldest).await?, BTreeMap::new());
            while let Some(event) = unless(outage.link.pause_us(2_000_000), watch.next()).await {
                let event = event?;
                *counts.entry((event.key.clone(), time_of(&event.new[0].bytes))).or_insert(0) += 1;
            }
            let is_whole = self.acknowledged.borrow().iter().all(|it| counts.contains_key(it));
            counts.retain(|_, count| *count > 1);
            let fault = || format!("the feed lacks a write, or repeats these: {counts:?}").into();
            (is_whole && counts.is_empty()).then_some(()).ok_or_else(fault)
        };
        outage.insist(read_feed).await
    }
}

fn is_exception(outage: &Outage, table: &Table, number: u64) -> bool {
    let definition = table.definition();
    let (Some(feed), [index]) = (definition.feed(), definition.indexes()) else { return false };
    let lane = LaneId { table: definition.id, lane: Lane(0) };
    let entry = |time| {
        let (key, value) = (key(number), value(number, time, 0));
        let indexed = IndexedValue::new(&key, &value, false, outage.client.record().ring_key);
        indexed.entry_key(&index.definition).expect("each value has a town")
    };
    let needed = [lane.state_key(), lane.batch_key(feed.id, FIRST_NUMBER), entry(0), entry(1)];
    needed.iter().any(|key| !outage.has_majority(table, &key.partition))
}

fn key(number: u64) -> Key {
    Key { partition: number.to_string().into(), sort: Bytes::new() }
}

/// Each key moves between two towns of its own.
fn value(number: u64, time: u64, bytes: usize) -> Bytes {
    format!(r#"{{"time":{time},"town":"{number}.{}","rest":"{}"}}"#, time % 2, "x".repeat(bytes))
        .into()
}

fn time_of(value: &[u8]) -> u64 {
    let digits =
        value.iter().skip_while(|it| !it.is_ascii_digit()).take_while(|it| it.is_ascii_digit());
    digits.fold(0, |time, digit| 10 * time + u64::from(digit - b'0'))
}
