//! Tracked tables: their events, the publishers of their lanes, and their indexes.

pub mod indexes;
mod overdue;
mod publishing;
mod reserving;
mod states;
mod sweeps;
mod watching;

use bytes::Bytes;
use quoit_core::Effect;
use quoit_core::lane::{Batch, FIRST_NUMBER, LaneId, LaneState};
use quoit_core::peer::PeerMessage;
use quoit_protocol::feed::{EventKind, FeedEvent};
use quoit_protocol::{Key, Sibling, TableChange};
use quoit_ring::tracking::{FeedOptions, Lane, LaneCount, Tracking, TrackingChange};
use quoit_ring::{ConflictPolicy, NodeId, TableId, TableOptions};
use quoit_storage::version::Content;

use crate::world::{World, key, options};

/// A cluster with the tracked table "t".
pub struct Tracked {
    pub world: World,
    pub table: TableId,
}

/// Turns on a feed with this number of lanes.
pub fn feed(lanes: u16) -> TrackingChange {
    let mut options = FeedOptions::default();
    options.lanes = Some(LaneCount::try_from(lanes).expect("a power of two"));
    TrackingChange::EnableFeed(options)
}

/// An event as text: "put k: old -> new".
pub fn shown(event: &FeedEvent) -> String {
    let text = |it: &Sibling| String::from_utf8_lossy(&it.value).into_owned();
    let kind = match event.kind {
        EventKind::Put => "put",
        EventKind::Delete => "delete",
        EventKind::Expire => "expire",
    };
    let (old, new): (Vec<_>, Vec<_>) =
        (event.old.iter().map(text).collect(), event.new.iter().map(text).collect());
    format!(
        "{kind} {}: {} -> {}",
        String::from_utf8_lossy(&event.key.partition),
        old.join(","),
        new.join(",")
    )
}

impl Tracked {
    /// Three nodes, and a `register` table that has this feed and these indexes from the start.
    pub fn new(seed: u64, tracking: Vec<TrackingChange>) -> Self {
        Self::in_world(World::new(seed, 3), ConflictPolicy::Register, tracking)
    }

    pub fn in_world(world: World, policy: ConflictPolicy, tracking: Vec<TrackingChange>) -> Self {
        Self::with_options(world, options(policy), tracking)
    }

    pub fn with_options(
        mut world: World,
        options: TableOptions,
        tracking: Vec<TrackingChange>,
    ) -> Self {
        world.form();
        let (name, datacenters) = ("t".to_owned(), Vec::new());
        let change = TableChange::CreateTracked { name, options, datacenters, tracking };
        Self { table: world.table_by("t", change), world }
    }

    /// The feeds and indexes, as the first running node knows them.
    pub fn tracking(&self) -> Tracking {
        let table = self.world.record(self.world.first_running()).table_by_id(self.table);
        table.and_then(|table| table.tracking.as_deref()).expect("the table is tracked").clone()
    }

    /// The inline value of a key in a hidden table.
    pub fn hidden_value(&mut self, table: TableId, key: &Key) -> Option<Bytes> {
        match &self.world.latest_state(table, key).versions().last()?.content {
            Content::Value { bytes, .. } => Some(bytes.clone()),
            Content::Tombstone => None,
            Content::OutOfLine { .. } => panic!("the batches of these tests are small"),
        }
    }

    pub fn lane_state(&mut self, lane: Lane) -> LaneState {
        let value =
            self.hidden_value(self.tracking().log, &LaneId { table: self.table, lane }.state_key());
        LaneState::decode(value.as_deref()).expect("a state")
    }

    /// The events of the latest feed, lane by lane, from the stored batches. Checks that their numbers have no gaps.
    pub fn stored_events(&mut self) -> Vec<FeedEvent> {
        let (tracking, mut events) = (self.tracking(), Vec::new());
        let feed = tracking.feeds.last().expect("the table has had a feed").id;
        for lane in tracking.lanes.all() {
            let (end, mut next) = (self.lane_state(lane).next_number(feed), FIRST_NUMBER);
            for last in FIRST_NUMBER..end {
                let key = LaneId { table: self.table, lane }.batch_key(feed, last);
                let Some(value) = self.hidden_value(tracking.log, &key) else { continue };
                let batch = Batch::decode(&key.sort, &value).expect("a batch");
                assert_eq!(std::mem::replace(&mut next, last + 1), batch.first);
                events.extend(batch.events);
            }
            assert_eq!(next, end, "all batches of {lane:?} are stored");
        }
        events
    }

    /// [`Tracked::stored_events`] as text.
    pub fn shown_events(&mut self) -> Vec<String> {
        self.stored_events().iter().map(shown).collect()
    }

    /// Number of events in the outbox of a key.
    pub fn outbox_length(&mut self, name: &str) -> usize {
        let state = self.world.latest_state(self.table, &key(name));
        state.versions().last().and_then(|it| it.extension.as_ref()).map_or(0, |it| it.outbox.len())
    }

    /// Waits until a node sends a new state to a replica, and returns that node. [`World::seen`] must be set.
    fn wait_for_proposal(&mut self) -> NodeId {
        let proposer = |world: &World| {
            world.seen.iter().flatten().find_map(|(id, effect)| match effect {
                Effect::ToPeer { message: PeerMessage::AcceptKey(_), .. } => Some(*id),
                _ => None,
            })
        };
        self.world.run_until("the state is proposed", |world| proposer(world).is_some());
        proposer(&self.world).expect("just seen")
    }
}
