//! Staged changes after which a datacenter or a table would have too few replicas, and changes with a mistyped datacenter.

use super::datacenters::{finished, join_in, planned};
use super::separate::{member_in, two_datacenters};
use super::*;
use crate::{Level, Misspelling, UnmetLevel};

fn remove(id: u64) -> Staged {
    Staged::Remove(NodeId(id))
}

/// n1 to n3 in datacenter a, n4 and n5 in b, and a table with N = 3 or with these numbers.
pub(super) fn three_and_two(numbers: Option<(u8, u8)>, write_level: Level) -> ClusterRecord {
    let members = (1..=5).map(|id| member_in(id, if id <= 3 { "a" } else { "b" }, id)).collect();
    let vnodes = VnodeCount::new(4).expect("a power of two");
    let record = initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
    let mut record = record.and_then(|record| separated(record, 3)).expect("good arguments");
    add_table(&mut record, if numbers.is_some() { 128 } else { 3 });
    record.tables[0].options.write_level = write_level;
    if let Some((a, b)) = numbers {
        record.tables[0].datacenters = vec![("a".to_owned(), a), ("b".to_owned(), b)];
    }
    record
}

/// The record after all moves, the choice of voters and all departures.
pub(super) fn settled(record: ClusterRecord) -> ClusterRecord {
    let mut record = finished(record);
    let voters = Change::Voters(choose_voters(&record, |_| true));
    record = apply(&record, &voters).unwrap_or(record);
    let Layout { leaving, dead, .. } = layout(&record).clone();
    leaving
        .into_iter()
        .chain(dead)
        .fold(record, |record, node| after(&record, &Change::Depart(node)))
}

#[test]
fn the_plan_that_adds_the_second_datacenter_must_leave_enough_members_in_the_first() {
    let too_small =
        |staying| Rejected::DatacenterTooSmall { datacenter: "d1".to_owned(), staying, needed: 3 };
    for going in [leave, remove] {
        refused(&cluster(), &Change::Stage(vec![going(3), join_in(4, "b")]), &too_small(2));
        let staged = vec![going(2), going(3), join_in(4, "b"), join_in(5, "b"), join_in(6, "b")];
        refused(&cluster(), &Change::Stage(staged), &too_small(1));
    }
    // The member was lost before, and its successor stages its own join.
    let recovered = recover(&cluster(), &[NodeId(3)], &[]).expect("two are left");
    let staged = after(&recovered, &Change::Stage(vec![join_in(4, "b")]));
    assert_eq!(plan(&staged, &layout(&staged).staged), Err(too_small(2)));
    // The successor was staged in the right datacenter, and is staged again in a wrong one.
    let staged = after(&cluster(), &Change::Stage(vec![leave(3), join(4, 3)]));
    let staged = after(&staged, &Change::Stage(vec![join_in(4, "b")]));
    refused(&staged, &plan_of(&staged, &[]), &too_small(2));
    planned(&cluster(), vec![leave(3), join(4, 3), join_in(5, "b")]);
}

#[test]
fn replicas_that_change_without_the_configuration_number_are_noticed() {
    let before = after(&cluster_of(4, 3, 2), &Change::Stage(vec![join(4, 4)]));
    let mut next = before.clone();
    next.owners[1].truncate(2);
    assert_eq!(changed_without_number(&before, &next), None, "no table uses the seat");
    next.owners[2].swap(1, 2);
    assert_eq!(changed_without_number(&before, &next), Some(VnodeIndex(2)));
    next.configurations[2].0 += 1;
    assert_eq!(changed_without_number(&before, &next), None);
}

#[test]
fn a_datacenter_cannot_go_if_a_level_needs_its_replicas_after_a_change_of_n() {
    let record = three_and_two(Some((3, 2)), Level::Two);
    let (table, mut datacenters) = (record.tables[0].id, record.tables[0].datacenters.clone());
    datacenters[1].1 = 1;
    let replicas = crate::Replicas { most: 3, datacenters };
    let going = Change::Stage([1, 2, 3].map(remove).to_vec());
    after(&record, &going);
    let staged = after(&record, &Change::StageReplicas(table, replicas.clone()));
    let running = after(&staged, &Change::Rescale(vec![(table, replicas)]));
    let unmet = UnmetLevel { table: "t1".to_owned(), level: Level::Two, replicas: 1 };
    refused(&running, &going, &Rejected::UnmetLevel(unmet));
}

#[test]
fn a_datacenter_cannot_go_if_a_level_needs_its_replicas() {
    let unmet = UnmetLevel { table: "t1".to_owned(), level: Level::Three, replicas: 2 };
    let unmet = Rejected::UnmetLevel(unmet);
    let record = three_and_two(Some((3, 2)), Level::Three);
    for going in [leave, remove] {
        let staged = [1, 2, 3].map(going).to_vec();
        refused(&record, &Change::Stage(staged.clone()), &unmet);
        let replaced = settled(planned(&record, [staged, vec![join_in(6, "c")]].concat()));
        assert_eq!(replaced.unmet_levels(), []);
        assert_eq!(replaced.for_clients().check(), Ok(()));
    }
    let plain = three_and_two(None, Level::Three);
    refused(&plain, &Change::Stage([1, 2, 3].map(remove).to_vec()), &unmet);
}

#[test]
fn the_smaller_datacenter_goes_on_alone() {
    for (numbers, going) in
        [(Some((3, 2)), leave as fn(u64) -> Staged), (Some((3, 2)), remove), (None, remove)]
    {
        let record = three_and_two(numbers, Level::Two);
        let alone = settled(planned(&record, [1, 2, 3].map(going).to_vec()));
        assert_eq!((alone.members.len(), alone.replication_max()), (2, Some(3)));
        assert_eq!(alone.unmet_levels(), []);
        assert_eq!(alone.for_clients().replication_max(), Some(2));
        // Its members can be replaced, but not become fewer.
        assert_eq!(settled(planned(&alone, vec![leave(4), join_in(6, "b")])).members.len(), 2);
        let too_few = Rejected::TooFewMembers { staying: 1, needed: 2 };
        refused(&alone, &Change::Stage(vec![leave(4)]), &too_few);
        // The other datacenter gets its own number again.
        let again = settled(planned(&alone, [6, 7, 8].map(|id| join_in(id, "a")).to_vec()));
        assert_eq!(again.replica_count(VnodeIndex(0), again.tables[0].options.replication), 5);
    }
}

#[test]
fn living_members_do_not_leave_a_table_with_fewer_replicas_than_its_n() {
    let staged = Change::Stage([1, 2, 3].map(leave).to_vec());
    let too_few = Rejected::TooFewMembers { staying: 2, needed: 3 };
    refused(&three_and_two(None, Level::Quorum), &staged, &too_few);
}

#[test]
fn a_member_keeps_its_datacenter_unless_that_gathers_datacenters_that_count_as_one() {
    let set = |id, datacenter| Staged::Set {
        node: NodeId(id),
        capacity: 1,
        zone: member_in(id, datacenter, id).zone,
    };
    refused(&cluster(), &Change::Stage(vec![set(3, "d2")]), &Rejected::OtherDatacenter(NodeId(3)));

    let mut mixed = cluster();
    mixed.members[2].zone.datacenter = "d2".to_owned();
    refused(&mixed, &Change::Stage(vec![set(1, "d3")]), &Rejected::OtherDatacenter(NodeId(1)));
    assert!(planned(&mixed, vec![set(3, "d1"), join_in(4, "b")]).is_separate());
    let too_small =
        Rejected::DatacenterTooSmall { datacenter: "d1".to_owned(), staying: 2, needed: 3 };
    refused(&mixed, &Change::Stage(vec![leave(1), set(3, "d1"), join_in(4, "b")]), &too_small);
}

#[test]
fn a_node_does_not_join_a_datacenter_in_another_spelling() {
    let misspelling = |new: &str, known: &str| {
        Rejected::Misspelling(Misspelling { new: new.to_owned(), known: known.to_owned() })
    };
    refused(&cluster(), &Change::Stage(vec![join_in(4, "D1")]), &misspelling("D1", "d1"));
    let staged = after(&two_datacenters(4, 3), &Change::Stage(vec![join_in(7, "c")]));
    refused(&staged, &Change::Stage(vec![join_in(8, "c.")]), &misspelling("c.", "c"));
    after(&staged, &Change::Stage(vec![join_in(7, "c.")]));
}

#[test]
fn clients_need_not_name_the_only_datacenter_after_a_second_one_was_cancelled() {
    let started = planned(&cluster(), vec![join_in(4, "b")]);
    assert!(started.for_clients().is_separate());
    let alone = settled(after(&started, &Change::Cancel));
    assert!(alone.is_separate() && !alone.for_clients().is_separate());
}
