use quoit_admin::sample;
use quoit_ring::backup::BackupPolicy;
use quoit_ring::{Table, TableId, TableOptions};

use super::*;
use crate::part::Distrust;

#[test]
fn a_part_is_due_once_and_only_on_time() {
    let destination = "s3://bucket".parse().expect("a destination");
    let policy = BackupPolicy { destination, interval_seconds: 100, keep_seconds: 1 };
    let schedule =
        Schedule { policy, since: BackupTime(105), requested: BackupTime(211), lineage: None };
    let due = |started, times: &[u64]| {
        let mut timetable = Timetable::new(BackupTime(started));
        let due = times.iter().map(|now| timetable.due(&schedule, BackupTime(*now)));
        due.map(|time| time.map_or(0, |time| time.0)).collect::<Vec<_>>()
    };
    assert_eq!(due(0, &[105, 199, 200, 200, 210, 211, 211]), [0, 0, 200, 0, 0, 211, 0]);
    assert_eq!(due(0, &[230, 230, 230]), [200, 211, 0]);
    assert_eq!(due(0, &[231, 231, 331, 400]), [211, 0, 0, 400], "the node was late");
    assert_eq!(due(212, &[213, 213, 300]), [0, 0, 300], "the node was down");
}

#[test]
fn the_oldest_and_the_newest_pending_parts_stay() {
    assert_eq!(surplus(&[1, 2, 3].map(BackupTime), BackupTime(1)), None);
    assert_eq!(surplus(&[1, 2, 3, 4].map(BackupTime), BackupTime(1)), Some(BackupTime(3)));
    assert_eq!(surplus(&[1, 2, 3, 4].map(BackupTime), BackupTime(3)), Some(BackupTime(2)));
}

/// The choice among parts of these nodes, which follow these records.
fn choice(parts: &[(u64, &ClusterRecord)]) -> (Vec<u64>, bool) {
    choice_under(parts, &[])
}

/// The same if the first parts were made under the holds that began in these epochs.
fn choice_under(parts: &[(u64, &ClusterRecord)], holds: &[u64]) -> (Vec<u64>, bool) {
    let part = |(at, (node, record)): (usize, &(u64, &ClusterRecord))| Part {
        hold: holds.get(at).copied().map(Epoch),
        claim: None,
        time: BackupTime(1),
        node: NodeId(*node),
        record: (*record).clone(),
        distrust: Distrust::default(),
        files: Vec::new(),
    };
    let choice = choose(&parts.iter().enumerate().map(part).collect::<Vec<_>>());
    (choice.nodes.iter().map(|node| node.0).collect(), choice.shortage.is_none())
}

fn next(record: &ClusterRecord, change: impl FnOnce(&mut Vec<Table>)) -> ClusterRecord {
    let mut next = ClusterRecord { epoch: Epoch(record.epoch.0 + 1), ..record.clone() };
    change(&mut next.tables);
    next
}

#[test]
fn a_late_part_takes_no_table_from_a_complete_backup() {
    let first = sample::record();
    let dropped = next(&first, |tables| drop(tables.pop()));
    assert_eq!(choice(&[(1, &first), (2, &first), (3, &dropped)]), (vec![1, 2], true));
    assert_eq!(choice(&[(1, &first), (2, &dropped), (3, &dropped)]), (vec![1, 2, 3], true));
    let kept = next(&first, |tables| tables[0].dropped = Some(quoit_ring::WallTime(1)));
    assert_eq!(choice(&[(1, &first), (2, &first), (3, &kept)]), (vec![1, 2], true));
    let same_tables = next(&first, |_| {});
    assert_eq!(choice(&[(1, &first), (2, &first), (3, &same_tables)]), (vec![1, 2, 3], true));
}

#[test]
fn a_late_part_does_not_make_a_backup_incomplete() {
    let mut first = sample::record();
    // n4 is the only replica of a virtual node in a table that is created later, and makes no part.
    first.members.push(quoit_ring::Member { id: NodeId(4), ..first.members[0].clone() });
    first.owners = vec![vec![0, 1, 2], vec![0, 1, 2], vec![0, 1, 2], vec![3, 0, 1]];
    let options = TableOptions { replication: 1, ..TableOptions::default() };
    let created = next(&first, |tables| tables.push(Table::new(TableId(3), "single", options)));
    assert_eq!(choice(&[(1, &first), (2, &first), (3, &created)]), (vec![1, 2], true));
    assert_eq!(choice(&[(1, &created), (2, &created), (3, &created)]), (vec![1, 2, 3], false));
}

#[test]
fn parts_from_before_n_was_raised_do_not_stand_for_the_only_replica() {
    let mut first = sample::record();
    first.members.push(quoit_ring::Member { id: NodeId(4), ..first.members[0].clone() });
    first.owners = vec![vec![2, 0, 1]; 4];
    first.tables.truncate(1);
    first.tables[0].options.replication = 1;
    let raised = next(&first, |tables| {
        (tables[0].options.replication, tables[0].is_rescaled) = (3, true);
    });
    assert!(!choice(&[(1, &first), (2, &first), (4, &raised)]).1);
    assert!(choice(&[(1, &raised), (2, &raised), (4, &raised)]).1);
}

#[test]
fn a_node_that_is_cut_off_makes_no_complete_backup_of_the_tables_that_it_knows() {
    let without_tables = next(&sample::record(), Vec::clear);
    assert_eq!(choice(&[(3, &without_tables)]), (vec![3], false));
    assert_eq!(choice(&[(2, &without_tables), (3, &without_tables)]), (vec![2, 3], true));
    assert_eq!(choice(&[]), (vec![], false));
}

#[test]
fn with_transactions_only_the_parts_of_one_hold_count() {
    let mut before = sample::record();
    before.tables[0].options.policy = quoit_ring::ConflictPolicy::Register;
    let mut record = next(&before, |_| {});
    assert!(record.enable_transactions(record.tables[0].id));
    let parts = [(1, &record), (2, &record), (3, &record)];
    assert_eq!(choice_under(&parts, &[7, 7, 7]), (vec![1, 2, 3], true));
    assert_eq!(choice_under(&parts, &[7, 7]), (vec![1, 2], true));
    assert_eq!(choice_under(&parts, &[9, 7, 7]), (vec![2, 3], true));
    assert_eq!(choice_under(&parts, &[7, 9]), (vec![1, 2, 3], false));
    assert_eq!(choice_under(&parts, &[]), (vec![1, 2, 3], false));
    assert_eq!(choice(&[(1, &before), (2, &before), (3, &record)]), (vec![1, 2], true));
}
