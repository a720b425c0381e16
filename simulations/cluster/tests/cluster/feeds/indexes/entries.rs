//! The writes of a global index's entries: their dates, and their order with the trims.

use quoit_core::Effect;
use quoit_core::peer::{AskPromise, PeerMessage};
use quoit_core::tasks::{KeyTask, PeerTask, PutCondition};
use quoit_protocol::Key;
use quoit_protocol::index::IndexedValue;
use quoit_ring::{ConflictPolicy, HybridTime};

use super::*;
use crate::world::{World, key};

/// Time after which a deletion has been settled and garbage-collected.
const COLLECTED_MS: u64 = 45 * 60_000;

impl Tracked {
    fn entry_key(&self, name: &str, value: &str) -> Key {
        let (key, value) = (key(name), Bytes::copy_from_slice(value.as_bytes()));
        let indexed = IndexedValue::new(&key, &value, false, self.world.record(node(1)).ring_key);
        indexed.entry_key(&by_user()).expect("the value has the fields")
    }

    /// Gives a task to a node as if a peer had sent it, and waits for its end.
    fn deliver(&mut self, to: NodeId, task: Box<PeerTask>) {
        let from = node(to.0 % 3 + 1);
        self.world.tell(from, to, task);
        self.world.run_ms(100);
    }
}

/// Writes and deletes items. After `delay_ms`, the messages that have written their entries arrive once more.
fn repeat_writes_of_entries(delay_ms: u64) -> Vec<String> {
    let world = World::with(5, 3, |config| config.repair_interval_ms = 60_000);
    let mut it = Tracked::in_world(world, ConflictPolicy::Register, tracking(by_user()));
    it.world.seen = Some(Vec::new());
    (0..8).for_each(|number| it.write_now(put(named(number), &order(named(number), 1))));
    it.world.run_ms(500);
    let index = it.index_id();
    let sent = it.world.seen.take().into_iter().flatten().filter_map(|(_, effect)| match effect {
        Effect::ToPeer { to, message: PeerMessage::Task(task), .. } if task.head.table == index => {
            Some((to, task))
        }
        _ => None,
    });
    let sent: Vec<_> = sent.collect();
    assert!(!sent.is_empty(), "the publisher does not coordinate all entries");
    (0..8).for_each(|number| it.write_now(delete(named(number))));
    it.world.run_ms(delay_ms);
    for (to, task) in sent {
        assert_eq!(
            it.world.latest_state(index, &task.key).versions().is_empty(),
            delay_ms == COLLECTED_MS
        );
        it.deliver(to, task);
    }
    it.all_entries()
}

#[test]
fn a_delayed_write_does_not_bring_a_deleted_entry_back() {
    assert_eq!(repeat_writes_of_entries(500), [""; 0]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_delayed_write_does_not_bring_a_garbage_collected_entry_back() {
    assert_eq!(repeat_writes_of_entries(COLLECTED_MS), [""; 0]);
}

#[test]
fn a_date_counts_although_it_is_ahead_of_the_clock_of_the_coordinator() {
    write_under_early_dates(PutCondition::Before);
    write_under_early_dates(PutCondition::OnlyAt);
}

fn write_under_early_dates(condition: fn(HybridTime) -> PutCondition) {
    let mut it = Tracked::new(6, tracking(by_user()));
    let now = it.world.put(node(1), it.table, put("other", "v")).expect("all nodes run").time;
    let (index, entry) = (it.index_id(), it.entry_key("k", &order("ann", 1)));
    let stale = EntryContent { key: key("k"), value: "stale".into() }.encode();
    let dates: [HybridTime; 2] = [now.plus_ms(900), now.plus_ms(800)];
    for (date, value) in dates.into_iter().zip([None, Some(stale)]) {
        let head = it.world.head(node(2), index, &entry.partition);
        let task = KeyTask::Put { value, expires: None, condition: condition(date) };
        it.deliver(node(2), Box::new(PeerTask { head, key: entry.clone(), task }));
    }
    assert_eq!(it.found(node(1), "ann"), [""; 0]);
    // The publisher's next date gets past the entry's ballot.
    it.write_now(put("k", &order("ann", 1)));
    it.world.run_ms(300);
    assert_eq!(it.found(node(1), "ann").len(), 1);
}

#[test]
fn a_date_that_may_be_settled_is_no_ballot() {
    let mut it = Tracked::new(9, tracking(by_user()));
    let (index, entry) = (it.index_id(), it.entry_key("k", &order("ann", 1)));
    let mut is_ballot = |is_promised: bool| {
        let date = it.world.get(node(2), it.table, "k").expect("all nodes run").time;
        it.world.run_ms(100);
        if is_promised {
            let epoch = it.world.record(node(2)).epoch;
            it.world.tell(
                node(1),
                node(2),
                AskPromise { epoch, time: date, until: date, is_clear: false },
            );
        }
        let head = it.world.head(node(2), index, &entry.partition);
        let task =
            KeyTask::Put { value: None, expires: None, condition: PutCondition::OnlyAt(date) };
        it.deliver(node(2), Box::new(PeerTask { head, key: entry.clone(), task }));
        let ballot = it.world.latest_state(index, &entry).ballot().expect("the entry is written");
        assert!(ballot.time >= date);
        ballot.time == date
    };
    assert!(!is_ballot(false), "an earlier process may have promised");
    assert!(is_ballot(false));
    assert!(!is_ballot(true));
}

/// The lag counts the events in outboxes. So it would hide a missing entry if the event were trimmed first.
#[test]
fn an_event_stays_in_its_outbox_until_its_entry_is_written() {
    let mut it = Tracked::new(7, tracking(by_user()));
    for name in (0..20).map(named) {
        let value = order(name, 1);
        let (index, entry) = (it.index_id(), it.entry_key(name, &value));
        it.write_now(put(name, &value));
        for _ in 0..10_000 {
            if it.outbox_length(name) == 0 {
                break;
            }
            it.world.run_us(100);
        }
        assert!(it.hidden_value(index, &entry).is_some(), "{name}");
    }
}

#[test]
fn an_answer_shows_the_age_of_an_event_that_cannot_be_published() {
    let mut it = Tracked::in_world(World::new(8, 5), ConflictPolicy::Register, tracking(by_user()));
    let replicas = |it: &Tracked, partition: &[u8]| -> Vec<NodeId> {
        let record = it.world.record(node(1));
        let placement = record.table_by_id(it.table).expect("it exists").placement();
        record.primaries(record.vnodes.vnode_of(record.token(partition)), placement).collect()
    };
    let of_user = |it: &Tracked, user: &str| replicas(it, &FieldValue::from(user).typed_bytes());
    // Two replicas of one entry are down, so its lane stops. Another entry, and the item, keep their majorities.
    let down = of_user(&it, "ann")[..2].to_vec();
    let is_served =
        |nodes: Vec<NodeId>| nodes.iter().filter(|node| down.contains(node)).count() < 2;
    let name =
        (0..).map(named).find(|name| is_served(replicas(&it, name.as_bytes()))).expect("some key");
    let user = (0..).map(named).find(|user| is_served(of_user(&it, user))).expect("some user");
    let at = replicas(&it, name.as_bytes())
        .into_iter()
        .find(|node| !down.contains(node))
        .expect("a majority");
    down.iter().for_each(|node| it.world.crash(*node, false));
    it.world.run_ms(100);
    it.world.put(at, it.table, put(name, &order("ann", 1))).expect("a majority is up");
    let lag_after = |it: &mut Tracked, wait_ms| {
        it.world.run_ms(wait_ms);
        let request = it.world.send(at, Box::new(it.index_query(at, user, &SortRange::All)));
        it.index_page(request).expect("a majority is up").lag_ms
    };
    let lag_ms = lag_after(&mut it, 8_000);
    assert!((6_000..=8_500).contains(&lag_ms), "{lag_ms}");
    it.world.recover_all();
    assert_eq!((lag_after(&mut it, 15_000), it.found(at, "ann").len()), (0, 1));
}
