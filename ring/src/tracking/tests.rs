use serde::Deserialize;

use super::*;
use crate::{
    ClusterId, ClusterRecord, ConflictPolicy, Member, NodeId, RingKey, TableOptions, VnodeCount,
    Zone,
};
use Phase::{Active, Draining, Filling, Preparing};
use TrackingChange::{DisableFeed, DiscardEvents};

const TABLE: TableId = TableId(1);
const NOW: WallTime = WallTime(1_000);

/// A record with one table, which is changed one epoch at a time.
struct History(ClusterRecord);

fn feed() -> TrackingChange {
    TrackingChange::EnableFeed(FeedOptions::default())
}

fn definition(name: &str, is_local: bool) -> IndexDefinition {
    let field = IndexField::Pointer("/field".to_owned());
    let kind = if is_local { IndexKind::Local } else { IndexKind::Global(field.clone()) };
    IndexDefinition::new(name, kind, Some(field))
}

fn index(name: &str) -> TrackingChange {
    TrackingChange::CreateIndex(definition(name, false))
}

fn local(name: &str) -> TrackingChange {
    TrackingChange::CreateIndex(definition(name, true))
}

fn drop_index(name: &str) -> TrackingChange {
    TrackingChange::DropIndex(name.to_owned())
}

impl History {
    fn new(policy: ConflictPolicy) -> Self {
        let member = |id| Member {
            id: NodeId(id),
            address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        };
        let (vnodes, members) =
            (VnodeCount::new(8).expect("a power of two"), (1..=3).map(member).collect());
        let record =
            crate::assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let tables =
            vec![Table::new(TABLE, "t", TableOptions { policy, ..TableOptions::default() })];
        Self(ClusterRecord { tables, table_id_next: TableId(2), ..record.expect("three members") })
    }

    /// A `register` table whose feed and indexes are active.
    fn active(changes: &[TrackingChange]) -> Self {
        let mut it = Self::new(ConflictPolicy::Register);
        it.0.change_tracking(TABLE, changes, true, NOW).expect("valid changes");
        it
    }

    fn try_change(&mut self, changes: &[TrackingChange]) -> Result<(), TrackingError> {
        let mut next = ClusterRecord { epoch: Epoch(self.0.epoch.0 + 1), ..self.0.clone() };
        next.change_tracking(TABLE, changes, false, NOW)?;
        assert_eq!(next.check(), Ok(()));
        self.0 = next;
        Ok(())
    }

    fn change(&mut self, change: TrackingChange) {
        self.try_change(&[change]).expect("a valid change");
    }

    fn take(&mut self, step: &TrackingStep) -> bool {
        self.0.epoch.0 += 1;
        let has_changed = self.0.take_tracking_step(TABLE, step);
        assert_eq!(self.0.check(), Ok(()));
        has_changed
    }

    /// The step of a sweep of this kind that begins now.
    fn begin(&self, kind: SweepKind) -> TrackingStep {
        let sweep =
            self.tracking().sweeps().find(|it| it.kind == kind).expect("the table needs it");
        let omitted = self.tracking().indexes.iter().map(|index| (index.id, 5)).collect();
        TrackingStep::Swept { sweep, began: self.0.epoch, omitted, now: NOW }
    }

    /// Takes the step of a sweep, which has no effect a second time.
    fn sweep(&mut self, kind: SweepKind) {
        let step = self.begin(kind);
        assert!(self.take(&step) && !self.take(&step));
    }

    fn tracking(&self) -> &Tracking {
        self.0.tables[0].tracking.as_ref().expect("the table has had a feed or an index")
    }

    fn phases(&self) -> Vec<Phase> {
        self.tracking().phases().collect()
    }
}

#[test]
fn lanes_are_equal_ranges_of_tokens() {
    for count in [1, 2, 16, 256] {
        let lanes = LaneCount::try_from(count).expect("a power of two");
        let width = (1_u128 << 64) / u128::from(count);
        for lane in lanes.all() {
            let first = u128::from(lane.0) * width;
            for token in [first, first + width - 1] {
                assert_eq!(lanes.lane_of(Token(token.try_into().expect("64 bits"))), lane);
            }
        }
        assert_eq!(lanes.all().count(), usize::from(count));
    }
    for count in [0, 3, 512] {
        assert_eq!(LaneCount::try_from(count), Err(TrackingError::Lanes(count)));
    }
}

#[test]
fn a_feed_has_the_epochs_from_its_preparation_until_it_is_turned_off() {
    let mut it = History::new(ConflictPolicy::Register);
    it.change(feed());
    assert_eq!((it.phases(), it.tracking().wants_events(it.0.epoch)), (vec![Preparing], false));
    let prepared = it.0.epoch;
    it.sweep(SweepKind::Prepare);
    it.sweep(SweepKind::Feed);
    assert_eq!((it.phases(), it.tracking().sweeps().count()), (vec![Active], 0));
    let last = it.0.epoch;
    it.change(DisableFeed);
    let epochs = [prepared, Epoch(prepared.0 + 1), last, it.0.epoch];
    assert_eq!(epochs.map(|epoch| it.tracking().wants_events(epoch)), [false, true, true, false]);
    assert_eq!(
        (it.phases(), it.try_change(&[feed()])),
        (vec![Draining], Err(TrackingError::Draining))
    );
    it.sweep(SweepKind::Drain);
    let expires = WallTime(NOW.0 + Feed::RETENTION_MS);
    assert_eq!((it.0.tables[0].is_tracked(), it.tracking().ages_at()), (false, Some(expires)));
    it.change(feed());
    assert!(
        !it.take(&TrackingStep::Age(WallTime(expires.0 - 1)))
            && it.take(&TrackingStep::Age(expires))
    );
    assert_eq!((it.tracking().feeds.len(), it.phases()), (1, vec![Preparing]));
}

#[test]
fn the_events_go_with_the_last_feed_unless_a_global_index_uses_the_lanes() {
    for (other, is_dropped) in [(local("a"), true), (index("a"), false)] {
        let mut it = History::active(&[feed(), other]);
        let log = it.tracking().log;
        it.change(DisableFeed);
        it.sweep(SweepKind::Drain);
        assert!(it.take(&TrackingStep::Age(WallTime(NOW.0 + Feed::RETENTION_MS))));
        assert_eq!(it.0.is_dropped(log), is_dropped);
    }
}

#[test]
fn only_tables_that_may_have_blind_writes_are_prepared() {
    let mut latest = History::new(ConflictPolicy::Latest);
    latest.change(feed());
    let mut tracked = History::active(&[feed()]);
    tracked.change(index("a"));
    assert_eq!([latest.phases(), tracked.phases()], [vec![Filling], vec![Active, Filling]]);
}

#[test]
fn a_preparation_counts_only_if_the_table_has_been_tracked_all_the_time() {
    let mut it = History::new(ConflictPolicy::Register);
    it.change(feed());
    let broken = it.begin(SweepKind::Prepare);
    it.change(DisableFeed);
    it.change(feed());
    let unbroken = it.begin(SweepKind::Prepare);
    it.change(index("a"));
    assert!(!it.take(&broken) && it.take(&unbroken));
    assert_eq!(it.phases(), [Filling; 2]);
}

#[test]
fn a_backfill_serves_only_the_indexes_that_it_has_known_from_its_beginning() {
    let mut it = History::active(&[feed()]);
    it.change(index("a"));
    it.change(local("b"));
    let step = it.begin(SweepKind::Indexes);
    it.change(index("c"));
    assert!(it.take(&step) && !it.take(&step));
    let indexes: Vec<_> = it.tracking().indexes.iter().map(|it| (it.phase, it.omitted)).collect();
    assert_eq!(indexes, [(Active, 5), (Active, 5), (Filling, 0)]);
    let step = it.begin(SweepKind::Indexes);
    it.try_change(&[drop_index("c"), index("c")]).expect("valid changes");
    assert!(!it.take(&step));
}

#[test]
fn each_drop_of_a_local_index_needs_a_later_sweep() {
    let mut it = History::active(&[local("a"), local("b"), index("c")]);
    it.change(drop_index("c"));
    assert_eq!((it.tracking().sweeps().count(), it.0.tables.len()), (0, 2));
    it.change(drop_index("a"));
    let step = it.begin(SweepKind::Rows);
    it.change(drop_index("b"));
    assert!(!it.take(&step));
    it.sweep(SweepKind::Rows);
}

#[test]
fn a_loss_lets_the_feed_and_the_indexes_begin_anew_once_it_has_had_its_effect() {
    use crate::layout::{Change, Loss, Lost, apply, recover};
    let before = History::active(&[feed(), index("a"), local("b")]);
    let recovered = History(recover(&before.0, &[NodeId(3)], &[]).expect("two are left"));
    assert_eq!(recovered.tracking(), before.tracking(), "a minority has no writes of its own");
    let loss = |without: &[NodeId]| Loss {
        node: NodeId(1),
        lost: Lost::Copy { incarnation: 1, era: 1, is_unsynced: false },
        placement: before.0.tables[0].placement(),
        without: without.to_vec(),
        vnodes: before.0.vnodes.all().collect(),
    };
    let accepted =
        |loss| History(apply(&before.0, &Change::AcceptLoss(vec![loss])).expect("valid"));
    assert_eq!(accepted(loss(&[])).tracking(), before.tracking());
    let mut interrupted = accepted(loss(&[NodeId(2)]));
    let [ended, new] = &interrupted.tracking().feeds[..] else { panic!("no new feed") };
    assert!(ended.is_interrupted && ended.began != new.began && ended.label == new.label);
    assert_eq!(interrupted.phases(), [Preparing; 3]);

    let mut waiting = History(interrupted.0.clone());
    let step = waiting.begin(SweepKind::Prepare);
    assert!(!waiting.take(&step));
    waiting.0 = apply(&waiting.0, &Change::EndLoss(vec![loss(&[NodeId(2)])])).expect("valid");
    assert!(waiting.take(&step));

    let mut discarded = History(before.0.clone());
    discarded.change(DiscardEvents);
    assert!(discarded.tracking().feeds.is_empty() && discarded.0.is_dropped(before.tracking().log));
    for it in [&interrupted, &discarded] {
        assert!(it.phases().iter().all(|phase| *phase == Preparing));
        assert!(it.tracking().indexes.iter().all(|index| index.id >= before.0.table_id_next));
        assert!(
            it.0.is_dropped(before.tracking().indexes[0].id)
                && it.tracking().rows_dropped.is_some()
        );
    }
    assert!(interrupted.take(&TrackingStep::Age(NOW)));
    assert_eq!(interrupted.tracking().feeds[0].ended, Some(NOW));
}

#[test]
fn a_power_failure_takes_no_write_from_a_register_table() {
    use crate::layout::{Change, Loss, Lost, apply};
    for (policy, is_spared) in [(ConflictPolicy::Register, true), (ConflictPolicy::Latest, false)] {
        let mut before = History::active(&[feed()]);
        before.0.tables[0].options.policy = policy;
        let loss = Loss {
            node: NodeId(1),
            lost: Lost::Copy { incarnation: 1, era: 1, is_unsynced: true },
            placement: before.0.tables[0].placement(),
            without: vec![NodeId(2)],
            vnodes: before.0.vnodes.all().collect(),
        };
        assert_eq!(loss.interrupts(&before.0.tables[0], &before.0), !is_spared);
        if is_spared {
            let after = apply(&before.0, &Change::AcceptLoss(vec![loss])).expect("valid");
            assert_eq!(after.tables, before.0.tables);
        }
    }
}

#[test]
fn a_history_outlasts_a_loss_with_other_numbers_but_not_the_discard_of_its_events() {
    use crate::layout::{Change, Loss, Lost, apply};
    let mut it =
        History::active(&[TrackingChange::EnableHistory { period_ms: 3_600_000, lanes: None }]);
    let history = |it: &History| it.tracking().history.clone().expect("it is on");
    let (before, placement) = (history(&it), it.0.tables[0].placement());
    let lost = Lost::Copy { incarnation: 1, era: 1, is_unsynced: false };
    let (without, vnodes) = (vec![NodeId(2)], it.0.vnodes.all().collect());
    let loss = Loss { node: NodeId(1), lost, placement, without, vnodes };
    it.0 = apply(&it.0, &Change::AcceptLoss(vec![loss])).expect("valid");
    let after = history(&it);
    assert_eq!((after.id, after.window(NOW)), (before.id, before.window(NOW)));
    let late = WallTime(NOW.0 + 86_400_000);
    assert!(after.breaks.base() > 0 && after.breaks.concern(late));
    assert!(it.take(&TrackingStep::Age(NOW)));
    assert_eq!([NOW, late].map(|at| history(&it).breaks.concern(at)), [true, false]);
    let bytes = rmp_serde::to_vec(&it.0).expect("plain data");
    assert_eq!(rmp_serde::from_slice::<ClusterRecord>(&bytes).expect("valid"), it.0);

    it.change(DiscardEvents);
    assert_ne!(history(&it).id, before.id);
}

#[test]
fn impossible_changes_are_refused_and_repeated_ones_change_nothing() {
    let mut it = History::active(&[feed(), index("a")]);
    let with = |change: fn(&mut FeedOptions)| {
        let mut options = FeedOptions::default();
        change(&mut options);
        vec![TrackingChange::EnableFeed(options)]
    };
    let many = |count: u8, create: fn(&str) -> TrackingChange| {
        (0..count).map(|it| create(&it.to_string())).collect()
    };
    let refusals: [(Vec<TrackingChange>, TrackingError); 8] = [
        (with(|it| it.retention_ms = Some(Feed::RETENTION_MS_MIN - 1)), TrackingError::Retention),
        (with(|it| it.lanes = Some(LaneCount::MAX)), TrackingError::OtherLanes(16)),
        (with(|it| it.label = "x".repeat(65)), TrackingError::Label),
        (vec![local("a")], TrackingError::IndexExists("a".to_owned())),
        (vec![index("a/b")], TrackingError::IndexName),
        (vec![drop_index("b")], TrackingError::UnknownIndex("b".to_owned())),
        (many(20, index), TrackingError::TooManyIndexes),
        (many(6, local), TrackingError::TooManyIndexes),
    ];
    for (changes, error) in refusals {
        assert_eq!(it.try_change(&changes), Err(error));
    }
    let before = it.0.tables.clone();
    assert_eq!((it.try_change(&[feed(), index("a")]), it.0.tables), (Ok(()), before));
    let refusal = History::new(ConflictPolicy::Siblings).try_change(&[index("a")]);
    assert_eq!(refusal, Err(TrackingError::Policy(ConflictPolicy::Siblings)));
}

#[test]
fn a_record_with_contradicting_feeds_or_indexes_is_refused() {
    let record = History::active(&[feed(), local("a"), local("b")]).0;
    let faults: [fn(&mut Tracking); 8] = [
        |it| it.feeds.push(it.feeds[0].clone()),
        |it| it.feeds[0].phase = Draining,
        |it| it.feeds[0].first = Epoch(99),
        |it| it.feeds[0].retention_ms = 0,
        |it| it.indexes[0].id = TABLE,
        |it| it.indexes[0].id = TableId(99),
        |it| it.indexes[0].phase = Draining,
        |it| it.indexes[0].definition.name = "b".to_owned(),
    ];
    assert_eq!(record.check(), Ok(()));
    for (at, fault) in faults.into_iter().enumerate() {
        let mut faulty = record.clone();
        fault(std::sync::Arc::make_mut(faulty.tables[0].tracking.as_mut().expect("it is tracked")));
        assert!(faulty.check().is_err(), "fault {at}");
    }
    let mut faulty = record;
    faulty.tables[1].options.replication = 2;
    assert!(faulty.check().is_err(), "the log has the N of its owner");
}

#[test]
fn released_clients_skip_feeds_and_indexes_and_get_no_hidden_tables() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct OlderTable {
        id: TableId,
        name: String,
        options: TableOptions,
    }
    let mut latest = History::new(ConflictPolicy::Latest);
    latest.change(feed());
    for History(record) in [latest, History::active(&[feed(), index("a"), local("b")])] {
        let bytes = rmp_serde::to_vec(&record).expect("plain data");
        assert_eq!(rmp_serde::from_slice::<ClusterRecord>(&bytes).expect("a record"), record);
        let shown = record.for_clients();
        assert_eq!((shown.check(), &shown.tables[..]), (Ok(()), &record.tables[..1]));
        let bytes = rmp_serde::to_vec(&shown.tables).expect("plain data");
        let older: Vec<OlderTable> = rmp_serde::from_slice(&bytes).expect("maps");
        assert_eq!(
            older,
            [OlderTable { id: TABLE, name: "t".to_owned(), options: TableOptions::default() }]
        );
    }
}

fn composite(partition: &str, sort: &str) -> IndexDefinition {
    let fields =
        |names: &str| Vec::from_iter(names.chars().map(|it| IndexField::Pointer(format!("/{it}"))));
    IndexDefinition::with_fields("i", fields(partition), fields(sort))
}

#[test]
fn only_a_global_index_has_up_to_four_different_fields_in_each_key() {
    let table = &History::new(ConflictPolicy::Register).0.tables[0];
    for (partition, sort, expected) in [
        ("abcd", "wxyz", Ok(())),
        ("ab", "", Ok(())),
        ("abcde", "", Err(TrackingError::FieldCount)),
        ("a", "vwxyz", Err(TrackingError::FieldCount)),
        ("", "xy", Err(TrackingError::FieldCount)),
        ("ab", "xa", Err(TrackingError::RepeatedField("/a".to_owned()))),
    ] {
        assert_eq!(composite(partition, sort).check(table), expected, "{partition} {sort}");
    }
}

#[test]
fn only_a_composite_index_changes_the_encoding() {
    let released = b"\x94\xa1i\x81\xa6Global\x81\xa7Pointer\xa2/a\x81\xa7Pointer\xa2/x\xa3All";
    let further = b"\x92\x91\x81\xa7Pointer\xa2/b\x90";
    for (partition, bytes) in
        [("a", released.to_vec()), ("ab", [b"\x95", &released[1..], further].concat())]
    {
        let index = composite(partition, "x");
        assert_eq!(rmp_serde::to_vec(&index).expect("plain data"), bytes);
        assert_eq!(rmp_serde::from_slice::<IndexDefinition>(&bytes).expect("a definition"), index);
    }
}
