//! Point-in-time recovery: what the nodes tell the job of a restore, and what they let it write.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_core::handshake::{PEER_VERSION, PEER_VERSION_MIN};
use quoit_protocol::change::{ChangeKey, KeyAction, KeyCondition};
use quoit_protocol::feed::lane_partition;
use quoit_protocol::past::{PastPage, PastPart, RESTORING_CONTEXT, ReadPast};
use quoit_protocol::schema::SchemaRefusal;
use quoit_protocol::{ClientResponse, FailureCode, TableChange, WriteId, value_checksum};
use quoit_ring::tracking::{
    History, Lane, LaneCount, Phase, Restore, RestoreState, TRACKED_VALUE_BYTES_MAX, TrackingChange,
};
use quoit_ring::{ConflictPolicy, Epoch, TableId, WallTime};

use crate::feeds::feed;
use crate::transactions::Bank;
use crate::world::{Put, delete, key, node, options, put};

fn history() -> TrackingChange {
    TrackingChange::EnableHistory {
        period_ms: History::PERIOD_MS_MIN,
        lanes: LaneCount::try_from(1).ok(),
    }
}

fn track(name: &str, change: TrackingChange) -> TableChange {
    TableChange::Track { name: name.to_owned(), tracking: vec![change], since: Epoch(0) }
}

impl Bank {
    /// Turns the history of the table on, and waits until it is active.
    fn with_history(mut self) -> Self {
        self.world.change_tables(node(1), track("t", history()));
        let table = self.table;
        self.world.run_until("the history is active", |world| {
            let phase = |id| Some(world.record(id).table_by_id(table)?.history()?.phase);
            world.ids().into_iter().all(|id| phase(id) == Some(Phase::Active))
        });
        self
    }

    /// A time between all earlier and all later writes.
    fn mark(&mut self) -> WallTime {
        let time = self.latest_time().wall();
        self.world.run_ms(300);
        time
    }

    fn restoration(&mut self, at: impl Into<Option<WallTime>>) -> (String, TableChange) {
        self.calls += 1;
        let (name, options) =
            (format!("restored-{}", self.calls), options(ConflictPolicy::Register));
        let tracking = vec![TrackingChange::Restore {
            source: self.table,
            at: at.into(),
            call: (self.calls, 1),
        }];
        (
            name.clone(),
            TableChange::CreateTracked { name, options, datacenters: Vec::new(), tracking },
        )
    }

    /// Begins a restore. No job works on it.
    fn begin_restore(&mut self, at: WallTime) -> (TableId, Restore) {
        let (name, change) = self.restoration(at);
        let id = self.world.table_by(&name, change);
        // The nodes learn from pings that the others follow the record.
        self.world.run_ms(1_500);
        (id, self.restore_of(id))
    }

    /// The time to which a restore goes if it names none.
    fn latest_restorable_time(&mut self) -> WallTime {
        let (name, change) = self.restoration(None);
        let id = self.world.table_by(&name, change);
        self.restore_of(id).at
    }

    fn restore_of(&self, table: TableId) -> Restore {
        let table = self.world.record(node(1)).table_by_id(table);
        table.and_then(|it| it.restore.as_deref()).expect("it comes from a restore").clone()
    }

    fn read_past(&mut self, restore: &Restore, partition: &[u8], part: PastPart) -> PastPage {
        let head = self.world.head(node(1), self.table, partition);
        match self.world.ask(node(1), Box::new(ReadPast { head, ..*ReadPast::new(restore, part) }))
        {
            ClientResponse::PastPage(page) => *page,
            other => panic!("{other:?}"),
        }
    }

    fn read_batch(&mut self, restore: &Restore, number: Option<u64>) -> PastPage {
        let partition = lane_partition(self.table, Lane(0));
        self.read_past(restore, &partition.clone(), PastPart::Batch { partition, number })
    }

    /// The values that the keys "a" and "b" had at a time: "absent", "lost", or their text.
    fn past(&mut self, at: WallTime) -> [String; 2] {
        let (_, restore) = self.begin_restore(at);
        let mut pages = Vec::from(
            ["a", "b"]
                .map(|name| self.read_past(&restore, name.as_bytes(), PastPart::Key(key(name)))),
        );
        pages.push(self.read_batch(&restore, None));
        while let Some(number) = pages.last().and_then(|page| page.earlier) {
            pages.push(self.read_batch(&restore, Some(number)));
        }
        let mut found = BTreeMap::new();
        for value in pages.into_iter().flat_map(|page| page.values) {
            let text = value
                .bytes
                .map_or_else(|| "lost".to_owned(), |it| String::from_utf8_lossy(&it).into_owned());
            assert_eq!(found.insert(value.key, text), None, "a key has one value at a time");
        }
        ["a", "b"].map(|name| found.remove(&key(name)).unwrap_or_else(|| "absent".to_owned()))
    }

    /// Writes "a" as the job of a restore does. Returns whether that has changed the key.
    fn write_restored(&mut self, table: TableId, value: &'static str) -> bool {
        let checksum = value_checksum(self.world.record(node(1)).token(b"a"), value.as_bytes());
        let action = KeyAction::Put { value: value.into(), checksum, ttl_ms: None };
        let condition = KeyCondition::Context(Bytes::from_static(RESTORING_CONTEXT));
        let mut change = ChangeKey::new(table, key("a"), condition, action, None);
        self.calls += 1;
        (change.id.write, change.id.begun) = (WriteId(self.calls, 1), self.latest_time());
        change.head = self.world.head(node(1), table, b"a");
        match self.world.ask(node(1), change) {
            ClientResponse::Changed(changed) => changed.is_done,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn each_time_has_its_values_while_feeds_come_and_go() {
    let mut bank = Bank::opened(1).with_history();
    let first = bank.mark();
    bank.world.change_tables(node(1), track("t", feed(1)));
    bank.write("a", "second");
    let second = bank.mark();
    bank.world.put(node(1), bank.table, delete("b")).expect("a majority is up");
    bank.world.change_tables(node(1), track("t", TrackingChange::DisableFeed));
    let third = bank.mark();
    bank.run(node(2), vec![bank.put("a", "fourth"), bank.put("b", "fourth")]);
    let fourth = bank.mark();
    bank.write("b", "fifth");
    assert_eq!(bank.past(first), ["old", "old"]);
    assert_eq!(bank.past(second), ["second", "old"]);
    assert_eq!(bank.past(third), ["second", "absent"]);
    assert_eq!(bank.past(fourth), ["fourth", "fourth"]);
}

#[test]
fn a_transaction_is_whole_at_a_time_between_its_releases() {
    let mut bank = Bank::opened(2).with_history();
    let before = bank.mark();
    let mut it = bank.prepared(8_000);
    it.cut = Some(bank.latest_time().wall());
    assert!(bank.commit(&it));
    bank.release(&it, "a");
    let between = bank.mark();
    bank.release(&it, "b");
    assert_eq!(bank.past(between), ["new", "new"]);
    assert_eq!(bank.past(before), ["old", "old"]);
}

#[test]
fn the_next_write_of_a_key_that_a_transaction_has_read_counts_as_later() {
    let mut bank = Bank::opened(3).with_history();
    let mut it = bank.begin_try(node(1));
    bank.prepare(&mut it, bank.get("a"));
    bank.prepare(&mut it, bank.put("b", "new"));
    // The coordinator of a third key had a clock that was ahead.
    let cut = bank.latest_time().plus_ms(2_000);
    it.cut = Some(cut.wall());
    assert!(bank.commit(&it));
    bank.release(&it, "a");
    bank.write("a", "later");
    bank.release(&it, "b");
    bank.world.run_ms(3_000);
    assert_eq!(bank.past(WallTime(cut.wall().0 - 1)), ["old", "old"]);
    assert_eq!(bank.past(cut.plus_ms(500).wall()), ["later", "new"]);
}

#[test]
fn writes_keep_their_times_while_a_restart_has_put_the_ballots_ahead() {
    let mut bank = Bank::opened(11).with_history();
    let before = bank.mark();
    let began_us = bank.world.time_us();
    let now = |bank: &mut Bank| {
        bank.world.run_ms(100);
        let passed_ms = (bank.world.time_us() - began_us) / 1_000;
        bank.world.run_ms(100);
        WallTime(before.0 + 300 + passed_ms)
    };
    bank.world.ids().into_iter().for_each(|id| bank.world.restart(id, false));
    bank.world.run_ms(1_000);
    bank.write("a", "first");
    let first = now(&mut bank);
    bank.run(node(2), vec![bank.put("a", "second"), bank.put("b", "second")]);
    let second = now(&mut bank);
    bank.write("b", "third");
    assert!(bank.latest_time().wall().0 > second.0 + 1_000, "the ballots are ahead");
    assert_eq!(bank.past(first), ["first", "old"]);
    assert_eq!(bank.past(second), ["second", "second"]);
}

#[test]
fn the_latest_time_is_the_present_while_a_restart_has_put_the_ballots_ahead() {
    let mut bank = Bank::opened(12).with_history();
    let (before, began_us) = (bank.mark(), bank.world.time_us());
    bank.world.ids().into_iter().for_each(|id| bank.world.restart(id, false));
    bank.world.run_ms(1_000);
    for text in ["first", "second"] {
        bank.write("a", text);
        let at = bank.latest_restorable_time();
        let present = before.0 + 300 + (bank.world.time_us() - began_us) / 1_000;
        assert!(at.0 < present + 1_000, "{at:?} is ahead of {present}");
        assert_eq!(bank.past(at), [text, "old"]);
    }
}

#[test]
fn the_latest_time_has_all_writes_although_the_clocks_were_set_back() {
    let mut bank = Bank::opened(13).with_history();
    bank.world.run_ms(10_000);
    bank.write("a", "first");
    bank.world.ids().into_iter().for_each(|id| bank.world.skew(id, -8_000));
    bank.world.run_ms(3_000);
    let first = bank.latest_restorable_time();
    bank.write("a", "second");
    let second = bank.latest_restorable_time();
    assert_eq!(bank.past(first), ["first", "old"]);
    assert_eq!(bank.past(second), ["second", "old"]);
}

#[test]
fn the_latest_time_has_all_writes_although_the_nodes_have_restarted_with_earlier_clocks() {
    let mut bank = Bank::opened(14).with_history();
    bank.world.run_ms(100_000);
    bank.write("a", "first");
    for id in bank.world.ids() {
        bank.world.skew(id, -90_000);
        bank.world.restart(id, false);
    }
    bank.world.run_ms(10_000);
    let at = bank.latest_restorable_time();
    assert_eq!(bank.past(at), ["first", "old"]);
}

#[test]
fn a_value_is_absent_from_its_expiry_on_however_late_it_is_deleted() {
    let mut bank = Bank::opened(9).with_history();
    for name in ["a", "b"] {
        let brief = Put { ttl_ms: Some(1_000), ..put(name, "brief") };
        bank.world.put(node(1), bank.table, brief).expect("a majority is up");
    }
    let live = bank.mark();
    bank.world.run_ms(2_000);
    bank.write("b", "next");
    assert_eq!(bank.past(WallTime(live.0 + 1_100)), ["absent", "absent"]);
    assert_eq!(bank.past(live), ["brief", "brief"]);
}

#[test]
fn a_value_that_was_too_large_for_its_event_is_not_taken_for_absent() {
    let mut bank = Bank::opened_with(4, |config| config.limits.value_bytes_max = 8 << 20);
    bank.write("a", &"x".repeat(TRACKED_VALUE_BYTES_MAX + 1));
    let mut bank = bank.with_history();
    let before = bank.mark();
    bank.write("a", "small");
    assert_eq!(bank.past(before), ["lost", "old"]);
}

#[test]
fn a_restore_reads_only_the_batches_after_its_time_and_notices_one_that_has_expired() {
    let mut bank = Bank::opened(5).with_history();
    let mut marks = Vec::new();
    for text in ["1", "2", "3"] {
        marks.push(bank.mark());
        bank.write("a", text);
        bank.world.run_ms(500);
    }
    let (_, restore) = bank.begin_restore(marks[1]);
    let earlier = [None, Some(3), Some(2)].map(|number| bank.read_batch(&restore, number).earlier);
    assert_eq!(earlier, [Some(3), Some(2), None]);

    let later_ms = History::PERIOD_MS_MIN + History::SPARE_MS;
    bank.world.ids().into_iter().for_each(|id| bank.world.skew(id, later_ms as i64));
    bank.world.run_ms(10_000);
    assert!(bank.read_batch(&restore, Some(2)).is_expired);
    let (_, change) = bank.restoration(marks[1]);
    let ClientResponse::Failure(failure) = bank.world.try_change_tables(node(1), change) else {
        panic!("it has begun")
    };
    assert!(failure.message.contains("can be restored to the times from "), "{failure:?}");
}

/// The previous release would restore values that expire as values that never do.
#[test]
fn no_restore_begins_while_a_member_runs_the_previous_release() {
    let mut bank = Bank::opened(10).with_history();
    let now = bank.mark();
    let (name, change) = bank.restoration(now);
    bank.world.set_peer_version(node(3), PEER_VERSION_MIN);
    let ClientResponse::Failure(failure) = bank.world.try_change_tables(node(1), change.clone())
    else {
        panic!("the restore has begun")
    };
    assert!(failure.message.starts_with("n3 runs an older version"), "{failure:?}");

    // Unlike other new features, a restore needs only majorities.
    bank.world.set_peer_version(node(3), PEER_VERSION);
    bank.world.crash(node(3), false);
    bank.world.change_tables(node(1), change);
    assert!(bank.world.record(node(1)).table(&name).is_some());
}

#[test]
fn only_a_repetition_of_its_own_call_accepts_the_table_of_a_restore() {
    let mut bank = Bank::opened(10).with_history();
    let now = bank.mark();
    let (name, mut change) = bank.restoration(now);
    bank.world.table_by(&name, change.clone());
    bank.world.change_tables(node(2), change.clone());

    let TableChange::CreateTracked { tracking, .. } = &mut change else { unreachable!() };
    tracking[0] = TrackingChange::Restore { source: bank.table, at: None, call: (7, 7) };
    let ClientResponse::Failure(failure) = bank.world.try_change_tables(node(1), change) else {
        panic!("the table has the values of an earlier time")
    };
    assert_eq!(failure.message, SchemaRefusal::Exists.text());
}

#[test]
fn only_the_job_writes_during_a_restore_and_only_users_write_after_it() {
    let mut bank = Bank::opened(6).with_history();
    let now = bank.mark();
    let (table, _) = bank.begin_restore(now);
    let failures = [
        bank.world.put(node(1), table, put("a", "early")).err(),
        bank.world.get(node(1), table, "a").err(),
    ];
    assert!(
        failures
            .iter()
            .all(|it| it.as_ref().is_some_and(|it| it.message.contains("is being restored")))
    );
    assert!(bank.write_restored(table, "old"));
    assert!(!bank.write_restored(table, "again"));

    let name = bank.world.record(node(1)).table_by_id(table).expect("it exists").name.clone();
    bank.world
        .change_tables(node(1), track(&name, TrackingChange::EndRestore { table, failure: None }));
    bank.world.run_ms(500);
    assert_eq!(bank.world.read(node(1), table, "a"), ["old"]);
    bank.world.put(node(1), table, delete("a")).expect("the table is open");
    assert!(!bank.write_restored(table, "late"), "a paused node must not bring the value back");
}

#[test]
fn a_restore_fails_if_its_history_has_ended_meanwhile() {
    let mut bank = Bank::opened(7).with_history();
    let now = bank.mark();
    let (table, _) = bank.begin_restore(now);
    bank.world.change_tables(node(1), track("t", TrackingChange::DiscardEvents));
    let name = bank.world.record(node(1)).table_by_id(table).expect("it exists").name.clone();
    bank.world
        .change_tables(node(1), track(&name, TrackingChange::EndRestore { table, failure: None }));
    assert!(matches!(bank.restore_of(table).state, RestoreState::Failed(_)));
    let failure = bank.world.get(node(1), table, "a").expect_err("the table lacks values");
    assert_eq!(failure.code, FailureCode::Invalid);
}
