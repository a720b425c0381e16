use std::num::NonZeroU64;

use proptest::prelude::*;

use super::*;
use crate::tracking::{History, IndexDefinition, IndexField, IndexKind};
use crate::{
    ClusterId, ConflictPolicy, Member, NodeId, RingKey, TableOptions, VnodeCount, Zone, assignment,
};

const NOW: WallTime = WallTime(1_000_000);

/// A record with the plain table `a`, and the tables `b` and `c` with a feed, an index, a history and transactions.
fn record() -> ClusterRecord {
    let member = |id| Member {
        id: NodeId(id),
        address: std::net::SocketAddr::from(([127, 0, 0, 1], 7_000)),
        zone: Zone { datacenter: "d".to_owned(), rack: format!("r{id}") },
        capacity: 1,
    };
    let (vnodes, members) =
        (VnodeCount::new(8).expect("a power of two"), (1..=3).map(member).collect());
    let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
    let mut record = record.expect("three members");
    let field = IndexField::Pointer("/user".to_owned());
    let tracking = [
        TrackingChange::EnableFeed(FeedOptions::default()),
        TrackingChange::EnableHistory { period_ms: History::PERIOD_MS_MIN, lanes: None },
        TrackingChange::CreateIndex(IndexDefinition::new("i", IndexKind::Global(field), None)),
    ];
    let options = TableOptions { policy: ConflictPolicy::Register, ..TableOptions::default() };
    for name in ["a", "b", "c"] {
        let id = record.table_id_next;
        record.table_id_next.0 += 1;
        record.tables.push(Table::new(id, name, options.clone()));
        if name != "a" {
            record.change_tracking(id, &tracking, true, NOW).expect("the changes fit");
            record.enable_transactions(id);
        }
    }
    record
}

fn table(record: &ClusterRecord, name: &str) -> Table {
    record.table(name).expect("the record has the table").clone()
}

#[test]
fn several_names_move_in_one_version_or_none_does() {
    let record = record();
    let [a, b, c] = ["a", "b", "c"].map(|name| table(&record, name));
    let renamings = [Renaming::new(&a, "b").replacing(&b), Renaming::new(&c, "d")];
    let next = record.clone().renamed(&renamings, NOW).expect("both are possible");
    assert_eq!((table(&next, "b").id, table(&next, "d").id), (a.id, c.id));
    assert!(renamings.iter().all(|renaming| renaming.is_done_in(&next)));

    for (renamings, error) in [
        (vec![Renaming::new(&c, "d"), Renaming::new(&a, "b")], RenamingError::Taken("b".into())),
        (vec![Renaming::new(&a, "b").replacing(&c)], RenamingError::Outdated("b".into())),
        (vec![Renaming::new(&a, "d"), Renaming::new(&b, "d")], RenamingError::Repeated("d".into())),
        (vec![Renaming::new(&a, "a").replacing(&a)], RenamingError::Repeated("a".into())),
        // Both tables would live on, so no node could refuse a request that is meant for the other one.
        (
            vec![Renaming::new(&a, "b").replacing(&b), Renaming::new(&b, "a").replacing(&a)],
            RenamingError::Repeated("b".into()),
        ),
    ] {
        assert_eq!(record.clone().renamed(&renamings, NOW), Err(error));
    }
}

#[test]
fn a_truncated_table_is_kept_for_its_window_and_clients_do_not_see_it() {
    let record = record();
    let former = table(&record, "b");
    let mut next = record.truncated(&former, NOW).expect("it is possible");
    let empty = table(&next, "b");
    assert_eq!(empty.tracking_changes(), former.tracking_changes());
    assert!(empty.with_hidden_tables().all(|id| former.with_hidden_tables().all(|it| it != id)));
    let kept = next.table_by_id(former.id).expect("it has a history");
    assert_eq!((kept.role_name(), kept.kept_until()), ("b", Some(WallTime(4_600_000))));
    assert_eq!(next.for_clients().table_by_id(former.id), None);
    assert!(next.is_upgraded());
    assert!(!next.end_keeping(empty.id));
    assert!(next.end_keeping(former.id) && next.is_dropped(former.id));
}

#[test]
fn a_kept_table_outlasts_its_window_while_a_restore_reads_it() {
    let record = record();
    let source = table(&record, "b");
    let mut record = record.dropping(&source, NOW).expect("it is possible");
    let restore = TrackingChange::Restore { source: source.id, at: None, call: (1, 1) };
    let target = table(&record, "a");
    record.change_tracking(target.id, &[restore], true, NOW).expect("the source is kept");
    assert!(!record.end_keeping(source.id));
    let incomplete = record.clone().renamed(&[Renaming::new(&target, "b")], NOW);
    assert!(matches!(incomplete, Err(RenamingError::Incomplete(_))), "{incomplete:?}");
    let end = TrackingChange::EndRestore { table: target.id, failure: None };
    record.change_tracking(target.id, &[end], false, NOW).expect("it is running");
    assert_eq!(table(&record, "a").refusal_while_restored(), None);
    assert!(record.end_keeping(source.id));
}

#[test]
fn a_quota_stays_with_its_name_and_no_new_name_ends_it() {
    let mut record = record();
    let quota = Quota { bytes_max: NonZeroU64::new(5), ..Quota::default() };
    record.tables[0].quota = quota;
    let [a, b] = ["a", "b"].map(|name| table(&record, name));
    let truncated = record.clone().truncated(&a, NOW).expect("it is possible");
    assert_eq!(table(&truncated, "a").quota, quota);
    let record = record.renamed(&[Renaming::new(&a, "d")], NOW).expect("the name is free");
    let record = record.renamed(&[Renaming::new(&b, "a")], NOW).expect("the name is free");
    assert_eq!((table(&record, "a").quota, table(&record, "d").quota), (quota, quota));
}

#[test]
fn a_client_means_the_table_that_has_its_name_or_has_had_it_last() {
    let record = record();
    let [a, b] = ["a", "b"].map(|name| table(&record, name));
    let meant = |record: &ClusterRecord| record.for_clients().successor_of(&a).map(|it| it.id);
    let truncated = |record: ClusterRecord, name| {
        let doomed = table(&record, name);
        record.truncated(&doomed, NOW).expect("it is possible")
    };
    let renamed = |record: ClusterRecord, name, to| {
        let renaming = Renaming::new(&table(&record, name), to);
        record.renamed(&[renaming], NOW).expect("the name is free")
    };
    let record = truncated(renamed(truncated(truncated(record, "a"), "a"), "a", "d"), "d");
    assert_eq!(meant(&record), Some(table(&record, "d").id));
    let record = renamed(record, "b", "a");
    assert_eq!(meant(&record), Some(b.id));
    assert_eq!(meant(&renamed(record.clone(), "a", "e")), Some(b.id));
    let dropped = record.clone().dropping(&table(&record, "a"), NOW).expect("it is possible");
    assert_eq!(meant(&dropped), None);

    let mut record = record;
    let other = record.tables.iter_mut().find(|it| it.id == b.id).expect("it was renamed");
    other.options.policy = ConflictPolicy::Latest;
    assert_eq!(meant(&record), None);
}

proptest! {
    #[test]
    fn any_changes_of_names_leave_a_record_that_nodes_and_released_clients_accept(
        steps in prop::collection::vec((0..5_u8, 0..4_usize, 0..4_usize), 1..12)
    ) {
        let (mut record, names) = (record(), ["a", "b", "c", "d"]);
        for (kind, from, to) in steps {
            let Some(table) = record.table(names[from]).cloned() else { continue };
            let mut next = record.clone();
            next.epoch.0 += 1;
            let renaming = Renaming { replaces: next.table(names[to]).map(|it| it.id), ..Renaming::new(&table, names[to]) };
            record = match kind {
                0 => next.truncated(&table, NOW).expect("it is possible"),
                1 => next.dropping(&table, NOW).expect("it is possible"),
                2 => {
                    record.kept_tables().take(1).for_each(|kept| assert!(next.end_keeping(kept.id)));
                    next
                }
                _ => next.renamed(&[renaming], NOW).unwrap_or(record),
            };
            prop_assert_eq!(record.check(), Ok(()));
            let shown = record.for_clients();
            prop_assert!(shown.check().is_ok() && shown.tables.iter().all(|it| is_table_name(&it.name)));
            let encoded = rmp_serde::to_vec(&record).expect("plain data");
            prop_assert_eq!(rmp_serde::from_slice::<ClusterRecord>(&encoded).ok(), Some(record.clone()));
        }
    }
}
