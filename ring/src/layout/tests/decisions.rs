//! Tables of decisions and holds, beside the changes of members and of N.

use std::collections::BTreeSet;

use super::rescaling::{course, five, started};
use super::*;
use crate::ConflictPolicy;
use crate::holds::HoldStep;

const TABLE: TableId = TableId(1);
const DECISIONS: TableId = TableId(2);

/// Five members, and a table with three replicas that has had a transaction.
fn with_transactions() -> ClusterRecord {
    let mut record = five();
    record.tables[0].options.policy = ConflictPolicy::Register;
    assert!(record.enable_transactions(TABLE));
    record
}

fn next(record: &ClusterRecord) -> ClusterRecord {
    ClusterRecord { epoch: Epoch(record.epoch.0 + 1), ..record.clone() }
}

/// Checks a record as nodes and clients do that receive it.
#[track_caller]
fn checked(record: ClusterRecord) -> ClusterRecord {
    assert_eq!((record.check(), record.for_clients().check()), (Ok(()), Ok(())));
    let bytes = rmp_serde::to_vec(&record).expect("it encodes");
    assert_eq!(rmp_serde::from_slice::<ClusterRecord>(&bytes).expect("it decodes"), record);
    record
}

#[track_caller]
fn dropped(record: &ClusterRecord) -> ClusterRecord {
    checked(next(record).without_table(&record.tables[0]).expect("numbers are left"))
}

/// The next record; `None` if the step has no effect.
#[track_caller]
fn stepped(record: &ClusterRecord, step: &HoldStep) -> Option<ClusterRecord> {
    let mut next = next(record);
    next.take_hold_step(step).then(|| checked(next))
}

fn retire(record: &ClusterRecord) -> HoldStep {
    HoldStep::Retire { checked: record.epoch, tables: [DECISIONS].into() }
}

#[track_caller]
fn removed(record: &ClusterRecord) -> ClusterRecord {
    let sealed = stepped(record, &retire(record)).expect("it is retired");
    assert!(sealed.is_held(DECISIONS) && sealed.has_decisions());
    stepped(&sealed, &retire(&sealed)).expect("it is sealed")
}

fn begin(snapshot: &str, record: &ClusterRecord) -> HoldStep {
    HoldStep::Begin { snapshot: snapshot.to_owned(), after: record.epoch }
}

fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

#[test]
fn decisions_keep_their_replicas_if_their_table_is_dropped_at_any_stage_of_a_change_of_n() {
    for replicas in [5, 2] {
        for record in course(started(&with_transactions(), replicas)) {
            let retired = dropped(&record);
            assert_eq!(changed_without_number(&record, &retired), None);
            assert!(retired.for_clients().tables.is_empty());
            let is_begun = record.rescaling().is_none_or(|it| it.stage >= Stage::Separating);
            let last = course(retired.clone()).pop().expect("some");
            let wanted = Placement::new(if is_begun { replicas } else { 3 });
            assert_eq!((last.tables[0].id, last.tables[0].placement()), (DECISIONS, wanted));
            let gone = removed(&retired);
            assert!(gone.tables.is_empty() && layout(&gone).rescalings.is_empty());
            assert!(gone.owners.iter().all(|row| row.len() == 3 || replicas == 2));
        }
    }
}

#[test]
fn a_retired_table_keeps_its_seats_and_its_members_until_it_is_removed() {
    let wide = course(started(&with_transactions(), 5)).pop().expect("some");
    let (retired, leaves) = (dropped(&wide), Change::Stage(vec![leave(5)]));
    assert_eq!(retired.owners, wide.owners);
    refused(&retired, &leaves, &Rejected::TooFewMembers { staying: 4, needed: 5 });
    after(&removed(&retired), &leaves);
}

#[test]
fn only_a_retired_table_is_sealed_and_only_a_check_under_the_seal_removes_it() {
    let record = with_transactions();
    assert_eq!(stepped(&record, &retire(&record)), None);
    let retired = dropped(&record);
    let sealed = stepped(&retired, &retire(&retired)).expect("it is retired");
    assert_eq!(stepped(&sealed, &retire(&retired)), None);
    let unsealed = stepped(&sealed, &HoldStep::Unseal).expect("it is sealed");
    assert!(!unsealed.is_held(DECISIONS));
    assert_eq!(stepped(&unsealed, &retire(&sealed)), None);
    let held = stepped(&sealed, &begin("s", &sealed)).expect("no hold lasts");
    assert_eq!(stepped(&held, &retire(&held)), None);
}

#[test]
fn a_snapshot_has_one_hold_and_the_first_end_names_its_parts() {
    let first = with_transactions();
    let held = stepped(&first, &begin("s", &first)).expect("no hold lasts");
    assert!(held.is_held(DECISIONS) && !first.is_held(DECISIONS));
    assert_eq!(stepped(&held, &begin("other", &held)), None);
    let end = |since, parts| HoldStep::End { since, parts: nodes(parts) };
    let mut ended = stepped(&held, &end(held.epoch, &[1, 2])).expect("it lasts");
    assert_eq!(stepped(&ended, &end(held.epoch, &[1, 2, 3])), None);
    assert_eq!(stepped(&ended, &begin("s", &first)), None);
    let hold = ended.holds().of_snapshot("s", first.epoch).expect("it is kept");
    assert_eq!((&hold.parts, ended.is_held(DECISIONS)), (&Some(nodes(&[1, 2])), false));
    for _ in 0..10 {
        let again = stepped(&ended, &begin("s", &ended)).expect("the name is used again");
        assert_eq!(stepped(&again, &end(held.epoch, &[])), None);
        ended = stepped(&again, &end(again.epoch, &[])).expect("it lasts");
    }
}

#[test]
fn a_recovery_ends_a_hold_without_parts_and_keeps_retired_tables() {
    let retired = dropped(&with_transactions());
    let held = stepped(&retired, &begin("s", &retired)).expect("no hold lasts");
    let recovered = recover(&held, &[NodeId(1), NodeId(2), NodeId(3)], &[]).expect("two are left");
    let hold = recovered.holds().of_snapshot("s", retired.epoch).expect("it is kept");
    assert_eq!(hold.parts, Some(nodes(&[])));
    assert!(removed(&recovered).tables.is_empty());
}

#[test]
fn half_of_the_replicas_of_each_virtual_node_meet_all_decisions() {
    let mut record = with_transactions();
    record.owners = vec![vec![0, 1, 2], vec![0, 1, 2], vec![0, 1, 2], vec![2, 3, 4]];
    assert!(record.meets_all_held(&nodes(&[1, 3, 5])));
    assert!(!record.meets_all_held(&nodes(&[1, 2, 3])));
    record.tables.iter_mut().for_each(|table| table.options.replication = 2);
    assert!(record.meets_all_held(&nodes(&[1, 4])));
}
